//! Elections without a cluster. A *store*, which is Kubernetes or PostgreSQL, keeps one record for each election, and the
//! candidates change it with compare-and-swap. See `docs/stores.md`.
//!
//! `rules` contains all logic and is pure. `driver` does its I/O, and `service` offers it as an
//! [`ElectionService`](crate::service::ElectionService).

mod driver;
mod retryable;
pub mod rules;
mod service;
#[cfg(all(test, feature = "testing"))]
mod tests;

pub use service::StoreService;

use crate::Election;
use quorate_core::error::{Error, Reason};
use quorate_core::retry::Backoff;
use quorate_core::store::LeaseStore;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The default length of a session. A leader writes three times in it, and survives an outage of the store for two thirds of it.
pub(crate) const TTL: Duration = Duration::from_secs(10);

/// The time that a store gets for a new connection. A database that wakes up can need much longer than one request may take.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits for the first response of the store, at the start of a program that then runs through outages.
///
/// # Errors
/// The read of the election fails, or the store is silent for a minute.
pub async fn first_contact(handle: &Election, election: &str) -> Result<(), Error> {
    let (begin, mut backoff) = (Instant::now(), Backoff::default());
    loop {
        match handle.get(election).await {
            Err(error)
                if error.reason() == Some(Reason::StoreSilent)
                    && begin.elapsed() < LOGIN_TIMEOUT =>
            {
                sleep(backoff.failed(&error, "the store is not available yet")).await;
            }
            result => return result.map(drop),
        }
    }
}

/// Returns the store at a URL. It connects with the first call.
///
/// # Errors
/// `invalid_argument` if the URL is not valid, or if this build lacks the store.
pub fn open(url: &str, password_file: Option<&Path>) -> Result<Arc<dyn LeaseStore>, Error> {
    let feature = match url.split_once("://").map_or(url, |(scheme, _)| scheme) {
        "kubernetes" if password_file.is_some() => {
            return Err(Error::invalid(
                "Kubernetes takes no password; remove QUORATE_STORE_PASSWORD_FILE",
            ));
        }
        "kubernetes" => "kubernetes",
        "postgres" | "postgresql" => "postgres",
        _ => {
            return Err(Error::invalid(
                "the store is not known; write kubernetes, kubernetes://NAMESPACE or postgres://USER@HOST/DATABASE",
            ));
        }
    };
    #[cfg(feature = "kubernetes")]
    if feature == "kubernetes" {
        let store = quorate_store_kubernetes::KubernetesStore::open(url)?;
        return Ok(Arc::new(store));
    }
    #[cfg(feature = "postgres")]
    if feature == "postgres" {
        let store = quorate_store_postgres::PostgresStore::open(url, password_file)?;
        return Ok(Arc::new(store));
    }
    Err(Error::invalid(format!(
        "this program was built without that store; build it with the feature {feature}"
    )))
}
