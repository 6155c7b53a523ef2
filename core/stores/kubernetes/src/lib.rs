#![doc = include_str!("../README.md")]

mod errors;
#[doc(hidden)]
pub mod lease;

use async_trait::async_trait;
use errors::{Attempt, Errors};
use futures::StreamExt as _;
use quorate_core::kubernetes::{Event, Kubernetes};
use quorate_core::store::{LeaseStore, Record, Stored, Versions};
use quorate_core::types::{LogTime, Name};
use quorate_core::{Error, clock};
use serde::de::IgnoredAny;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::sync::Mutex;

/// The default of client-go.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The server ends a watch after this time. The client ends it a little later, in case the connection was lost silently.
const WATCH_SECONDS: u64 = 120;

/// The number of Leases in one response.
const PAGE: usize = 500;

/// The Leases of one namespace.
#[derive(Debug)]
pub struct KubernetesStore {
    /// The namespace in the URL, or else that of the first client.
    namespace: OnceLock<String>,
    kubeconfig: Option<PathBuf>,
    client: Mutex<Option<Kubernetes>>,
    errors: Errors,
}

impl KubernetesStore {
    /// Returns the store for `kubernetes://NAMESPACE`, or for `kubernetes`, which means the namespace of the pod or of the kubeconfig's
    /// context. The first request reads the credentials.
    ///
    /// # Errors
    /// `invalid_argument` if the URL has another form.
    pub fn open(url: &str) -> Result<Self, Error> {
        let namespace = match url.strip_prefix("kubernetes://") {
            None if url == "kubernetes" => None,
            Some(it) if is_label(it) && it.len() <= 63 => Some(it.to_owned()),
            // The URL is not quoted, because it may contain a password.
            _ => {
                return Err(Error::invalid(
                    "the store is not valid: use `kubernetes` or `kubernetes://NAMESPACE`, where the namespace has 1 to 63 of \
                     a-z, 0-9 and '-', and begins and ends with a letter or a digit",
                ));
            }
        };
        Ok(Self {
            namespace: namespace.map(OnceLock::from).unwrap_or_default(),
            kubeconfig: None,
            client: Mutex::default(),
            errors: Errors::default(),
        })
    }

    /// Uses this kubeconfig instead of the environment, which a test cannot change.
    #[doc(hidden)]
    #[must_use]
    pub fn with_kubeconfig(mut self, path: impl Into<PathBuf>) -> Self {
        self.kubeconfig = Some(path.into());
        self
    }

    /// Returns the client. It is replaced after its credentials were rejected, because kube renews only some kinds of them.
    async fn client(&self) -> Result<Kubernetes, Error> {
        let mut current = self.client.lock().await;
        current.take_if(|_| self.errors.take_unauthenticated());
        if let Some(client) = &*current {
            return Ok(client.clone());
        }
        let client = match &self.kubeconfig {
            Some(path) => Box::pin(Kubernetes::of_kubeconfig(Some(path))).await,
            None => Box::pin(Kubernetes::of_environment()).await,
        };
        let client = client.map_err(|error| Error::invalid(error.to_string()))?;
        Ok(current.insert(client).clone())
    }

    /// Returns the client, the path of the namespace's Leases, and the description of a request for its errors.
    async fn prepare<'a>(
        &'a self,
        verb: &'static str,
        election: Option<&'a Name>,
    ) -> Result<(Kubernetes, String, Attempt<'a>), Error> {
        election.map_or(Ok(()), check_name)?;
        let client = self.client().await?;
        let namespace = self.namespace.get_or_init(|| client.namespace().to_owned());
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases");
        let attempt = Attempt {
            verb,
            namespace,
            election,
        };
        Ok((client, path, attempt))
    }
}

#[async_trait]
impl LeaseStore for KubernetesStore {
    fn poll_interval(&self) -> Duration {
        POLL_INTERVAL
    }

    async fn ping(&self) -> Result<(), Error> {
        // Everyone may read this path, but invalid credentials are rejected.
        let result = self.client().await?.get::<IgnoredAny>("/version").await;
        result.map_err(|error| self.errors.explain(&error, None))?;
        Ok(())
    }

    async fn get(&self, election: &Name) -> Result<Option<Stored>, Error> {
        let (client, leases, attempt) = self.prepare("get", Some(election)).await?;
        let found = client.get(&format!("{leases}/{election}")).await;
        let found = found.map_err(|error| self.errors.explain(&error, Some(attempt)))?;
        Ok(found.map(lease::stored))
    }

    async fn swap(
        &self,
        election: &Name,
        expected: Option<&Stored>,
        record: &Record,
    ) -> Result<Option<Stored>, Error> {
        let (client, leases, mut attempt) = self.prepare("update", Some(election)).await?;
        let next = lease::next(election, expected, record, LogTime(clock::wall_ms()))?;
        // PUT also creates a Lease. Unlike POST, it has the name in its path, so a Role can be limited to that name.
        let error = match client.put(&format!("{leases}/{election}"), &next).await {
            Ok(written) => return Ok(Some(lease::stored(written))),
            Err(error) => error,
        };
        let mentions = |text| error.to_string().contains(text);
        match (error.status, expected) {
            (Some(409), _) => return Ok(None),
            // The Lease exists, so the server requires its version.
            (Some(422), None) if mentions("metadata.resourceVersion") => return Ok(None),
            // The server checks `update` first, and then `create`, which its message does not name.
            (Some(403), None) if !mentions("cannot update") => attempt.verb = "create",
            _ => {}
        }
        Err(self.errors.explain(&error, Some(attempt)))
    }

    async fn watch(&self, election: &Name) -> Result<Versions, Error> {
        let (client, leases, attempt) = self.prepare("watch", Some(election)).await?;
        // With the version 0, the server begins with the Lease in its cache, and does not ask etcd.
        let path = format!(
            "{leases}?watch=true&fieldSelector=metadata.name%3D{election}&resourceVersion=0&timeoutSeconds={WATCH_SECONDS}"
        );
        let events = client.watch::<Value>(&path).await;
        let events = events.map_err(|error| self.errors.explain(&error, Some(attempt)))?;
        let versions = events.scan((), |(), event| {
            std::future::ready(match event {
                Ok(Event::Changed(it)) => Some(lease::version(&it)),
                Ok(Event::Deleted(_)) => Some("".into()),
                Err(error) => {
                    tracing::debug!(%error, "the watch of a Lease has ended");
                    None
                }
            })
        });
        let overdue = tokio::time::sleep(Duration::from_secs(WATCH_SECONDS + 5));
        Ok(versions.take_until(overdue).boxed())
    }

    async fn list(
        &self,
        prefix: &str,
        after: Option<&Name>,
        max: usize,
    ) -> Result<Vec<(Name, Record)>, Error> {
        let (client, leases, attempt) = self.prepare("list", None).await?;
        let is_wanted = |name: &Name| name.as_str().starts_with(prefix) && Some(name) > after;
        // The API promises no order, so each page may contain one of the first names.
        let mut first = BTreeMap::new();
        let mut position = String::new();
        loop {
            let path = format!("{leases}?limit={PAGE}&continue={position}");
            let page = client.get::<Value>(&path).await;
            let page = page.map_err(|error| self.errors.explain(&error, Some(attempt)))?;
            let page = page.unwrap_or_default();
            for item in page["items"].as_array().into_iter().flatten() {
                let name = item["metadata"]["name"].as_str().unwrap_or_default();
                if let Some(name) = Name::new(name).ok().filter(is_wanted) {
                    first.insert(name, lease::record(item));
                }
                if first.len() > max {
                    first.pop_last();
                }
            }
            // The server encodes the position with the alphabet of base64 for URLs.
            match page["metadata"]["continue"].as_str() {
                None | Some("") => return Ok(first.into_iter().collect()),
                Some(next) => next.clone_into(&mut position),
            }
        }
    }
}

/// Whether a text is a label of RFC 1123, apart from its length.
fn is_label(text: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '-';
    !text.is_empty() && text.chars().all(is_allowed) && text.trim_matches('-') == text
}

fn check_name(election: &Name) -> Result<(), Error> {
    if election.as_str().split('.').all(is_label) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "Kubernetes does not allow a Lease with the name \"{election}\": rename the election with only a-z, 0-9, '-' and '.', \
         and with a letter or a digit at both ends and next to each '.'"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_at_most_a_namespace() {
        for (url, namespace) in [("kubernetes", None), ("kubernetes://a-1", Some("a-1"))] {
            let store = KubernetesStore::open(url).unwrap();
            assert_eq!(store.namespace.get().map(String::as_str), namespace);
        }
        let long = format!("://{}", "a".repeat(64));
        for rest in [
            "s",
            "://",
            "://A",
            "://a/b",
            "://-a",
            "://u:secret@a",
            &long,
        ] {
            let error = KubernetesStore::open(&format!("kubernetes{rest}")).unwrap_err();
            assert!(!error.detail.contains("secret"), "{error}");
        }
    }

    #[test]
    fn a_name_is_a_dns_subdomain() {
        let check = |name| check_name(&Name::new(name).unwrap());
        for name in ["a", "0", "a-b.c--d"] {
            assert_eq!(check(name), Ok(()));
        }
        for name in ["a_b", "a-", "a.", "a..b", "a.-b", "a-.b"] {
            assert!(check(name).is_err(), "{name}");
        }
    }
}
