//! Finds the primary among the hosts of a URL and the addresses of each host.
//!
//! Each failure leads to the next address. libpq stops at a rejected login, but a standby may not have a new password yet.

mod cancel;
mod connection;
mod credentials;

pub(crate) use connection::{Connection, Notify};

use crate::errors;
use crate::url::{Host, Url};
use credentials::Credentials;
use quorate_core::{Error, background};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::net::lookup_host;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

pub(crate) struct Connector {
    pub(crate) url: Url,
    password_file: Option<PathBuf>,
    /// The index of the host with which the next attempt begins.
    first_host: AtomicUsize,
    /// For each host, the index of the address with which the next attempt begins.
    first_addresses: Vec<AtomicUsize>,
}

impl Connector {
    /// Checks the URL and the files that it needs.
    pub(crate) fn new(url: &str, password_file: Option<&Path>) -> Result<Self, Error> {
        let url = Url::parse(url)?;
        if password_file.is_some() && url.config.get_password().is_some() {
            return Err(Error::invalid(
                "PostgreSQL has a password in the URL and one in a file; remove one of them",
            ));
        }
        Credentials::load(&url, password_file).map_err(Error::invalid)?;
        let random = || AtomicUsize::new(rand::random::<u16>().into());
        Ok(Self {
            password_file: password_file.map(Path::to_owned),
            first_host: if url.is_balanced {
                random()
            } else {
                AtomicUsize::new(0)
            },
            first_addresses: url.hosts.iter().map(|_| random()).collect(),
            url,
        })
    }

    /// The connection belongs to the background runtime, so a busy application does not delay the renewals that share it.
    pub(crate) async fn connect(
        self: &Arc<Self>,
        notify: Option<Notify>,
    ) -> Result<Connection, Error> {
        let task = background::spawn(Arc::clone(self).connect_to_any(notify));
        AbortOnDropHandle::new(task).await.map_err(interrupted)?
    }

    async fn connect_to_any(self: Arc<Self>, notify: Option<Notify>) -> Result<Connection, Error> {
        let this = Arc::clone(&self);
        let load = move || Credentials::load(&this.url, this.password_file.as_deref());
        let loaded = tokio::task::spawn_blocking(load).await;
        // The files were valid at first, so they are probably being replaced.
        let credentials = loaded.map_err(interrupted)?.map_err(Error::no_quorum)?;

        let mut failures = Vec::new();
        for index in rotate(&self.first_host, self.url.hosts.len()) {
            match self
                .connect_to_host(index, &credentials, notify.as_ref())
                .await
            {
                Ok(connection) => {
                    self.first_host.store(index, Relaxed);
                    return Ok(connection);
                }
                Err(error) => failures.push(error),
            }
        }
        Err(combine(failures))
    }

    async fn connect_to_host(
        &self,
        host_index: usize,
        credentials: &Credentials,
        notify: Option<&Notify>,
    ) -> Result<Connection, Error> {
        let addresses = self.resolve(&self.url.hosts[host_index]).await?;
        let first = &self.first_addresses[host_index];
        let has_other_hosts = self.url.hosts.len() > 1;
        let has_choice = has_other_hosts || addresses.len() > 1;
        let mut failures = Vec::new();
        for index in rotate(first, addresses.len()) {
            let host = &addresses[index];
            let attempt =
                Box::pin(self.connect_to_address(host, credentials, notify.cloned(), has_choice));
            let failure = match timeout(self.url.connect_timeout, attempt).await {
                Ok(Ok(Found::Primary(connection))) => {
                    first.store(index, Relaxed);
                    return Ok(connection);
                }
                // The role may only observe. Otherwise its write fails, and the next attempt begins with another address.
                Ok(Ok(Found::ReadOnly(connection))) if !has_other_hosts => return Ok(connection),
                Ok(Ok(Found::ReadOnly(_) | Found::Standby)) => errors::standby(host),
                Ok(Err(error)) => errors::of_login(&error, host, self.url.user()),
                Err(_) => errors::unavailable(host, "it did not respond within connect_timeout"),
            };
            failures.push(failure);
        }
        Err(combine(failures))
    }

    /// Returns the host once for each of its addresses, in an order that does not change between lookups.
    async fn resolve(&self, host: &Host) -> Result<Vec<Host>, Error> {
        if host.is_socket() || host.address.is_some() {
            return Ok(vec![host.clone()]);
        }
        let lookup = lookup_host((host.name.clone(), host.port));
        let found = timeout(self.url.connect_timeout, lookup)
            .await
            .map_err(|_| {
                errors::unavailable(host, "its name was not resolved within connect_timeout")
            })?
            .map_err(|error| errors::unavailable(host, error))?;
        let addresses = BTreeSet::from_iter(found.map(|it| Some(it.ip())));
        Ok(Vec::from_iter(addresses.into_iter().map(|address| Host {
            address,
            ..host.clone()
        })))
    }

    async fn connect_to_address(
        &self,
        host: &Host,
        credentials: &Credentials,
        notify: Option<Notify>,
        has_choice: bool,
    ) -> Result<Found, tokio_postgres::Error> {
        let connection = Box::pin(Connection::open(
            host,
            self.url.tls.mode,
            credentials,
            notify,
        ))
        .await?;
        Ok(if connection.is_standby().await? {
            Found::Standby
        } else if has_choice && connection.is_read_only().await? {
            Found::ReadOnly(connection)
        } else {
            Found::Primary(connection)
        })
    }
}

/// The server at an address.
enum Found {
    Primary(Connection),
    /// A former primary may only be set to read-only.
    ReadOnly(Connection),
    Standby,
}

/// Yields each index below `count`, beginning with `first`, and moves `first` past it. If a server is silent, another attempt
/// therefore begins with the next one.
fn rotate(first: &AtomicUsize, count: usize) -> impl Iterator<Item = usize> + Send {
    let start = first.load(Relaxed);
    (0..count).map(move |offset| {
        let index = (start + offset) % count;
        first.store(index + 1, Relaxed);
        index
    })
}

/// Returns the first rejection, or else a retryable error with all the causes.
fn combine(failures: Vec<Error>) -> Error {
    let details = Vec::from_iter(failures.iter().map(|error| error.detail.as_str())).join(". ");
    let rejection = failures.into_iter().find(|error| !error.retryable());
    rejection.unwrap_or_else(|| Error::no_quorum(details))
}

fn interrupted(error: impl std::fmt::Display) -> Error {
    Error::no_quorum(format!("connecting to PostgreSQL was interrupted: {error}"))
}
