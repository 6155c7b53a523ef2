//! The API of Kubernetes.
//!
//! Callers name paths and declare the few fields that they need, because the complete types would enlarge each image.

mod slices;

pub use slices::{Conditions, Endpoint, Metadata, Slice, SliceList, slices_path};

use futures::{Stream, StreamExt as _};
use http::Request;
use kube::api::WatchEvent;
use kube::client::AuthError;
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use std::error::Error;
use std::path::Path;
use std::time::Duration;

/// The limit on the duration of a request, except for the events of a watch.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A failed request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the API of Kubernetes: {problem}")]
pub struct ApiError {
    /// The HTTP status, if the server has responded.
    pub status: Option<u16>,
    problem: String,
}

impl ApiError {
    fn new(problem: String) -> Self {
        Self {
            status: None,
            problem,
        }
    }
}

impl From<kube::Error> for ApiError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self {
                status: Some(status.code),
                problem: status.message,
            },
            error => {
                let causes = std::iter::successors(Some(&error as &dyn Error), |it| (*it).source());
                // These errors quote the arguments, the variables and the output of the plugin.
                let is_of_plugin = |cause: &(dyn Error + 'static)| {
                    let failure = cause.downcast_ref();
                    matches!(
                        failure,
                        Some(AuthError::AuthExecRun { .. } | AuthError::AuthExecParse(_))
                    )
                };
                if causes.clone().any(is_of_plugin) {
                    let problem = "the command that the kubeconfig names for credentials has failed; `kubectl version` shows why";
                    return Self::new(problem.to_owned());
                }
                // The outer errors of a failed connection say only that it has failed.
                Self::new(causes.last().map(ToString::to_string).unwrap_or_default())
            }
        }
    }
}

impl From<http::Error> for ApiError {
    fn from(error: http::Error) -> Self {
        Self::new(format!("a name is invalid: {error}"))
    }
}

/// An event of a watch.
#[derive(Debug)]
pub enum Event<T> {
    /// The object is new or has changed.
    Changed(T),
    /// The object was deleted.
    Deleted(T),
}

#[derive(Deserialize)]
struct StatefulSet {
    spec: StatefulSetSpec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StatefulSetSpec {
    replicas: u16,
    service_name: String,
}

/// A client.
#[derive(Clone)]
pub struct Kubernetes(kube::Client);

impl std::fmt::Debug for Kubernetes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Kubernetes")
    }
}

impl Kubernetes {
    /// Returns a client with the credentials of this pod. Call it inside a tokio runtime.
    ///
    /// # Errors
    /// This process is not in a pod that has the token of a service account.
    pub fn of_pod() -> Result<Self, ApiError> {
        let config = kube::Config::incluster().map_err(|error| {
            ApiError::new(format!(
                "{error}; run this in a pod with automountServiceAccountToken: true"
            ))
        })?;
        Self::of_config(config)
    }

    /// Returns a client with the current context of the kubeconfig, as `kubectl` finds it, or else with the credentials of this pod.
    ///
    /// # Errors
    /// There is neither, or the kubeconfig cannot be used.
    pub async fn of_environment() -> Result<Self, ApiError> {
        let home = std::env::home_dir().map(|home| home.join(".kube/config"));
        let is_named = std::env::var_os("KUBECONFIG").is_some_and(|it| !it.is_empty());
        if !is_named && !home.is_some_and(|path| path.exists()) {
            return Self::of_pod()
                .map_err(|error| ApiError::new(format!("{}, or set KUBECONFIG", error.problem)));
        }
        Self::of_kubeconfig(None).await
    }

    /// Returns a client with the current context of this kubeconfig, or of the one that `kubectl` would use.
    ///
    /// # Errors
    /// The file cannot be used.
    pub async fn of_kubeconfig(path: Option<&Path>) -> Result<Self, ApiError> {
        let unusable = |error| {
            let problem = match error {
                // The parser quotes the file, which contains credentials.
                KubeconfigError::Parse(_) => "it is not valid YAML for a kubeconfig".to_owned(),
                error => error.to_string(),
            };
            ApiError::new(format!(
                "the kubeconfig cannot be used: {problem}; check it with `kubectl config view`"
            ))
        };
        let file = path.map_or_else(Kubeconfig::read, Kubeconfig::read_from);
        let options = KubeConfigOptions::default();
        let config = kube::Config::from_custom_kubeconfig(file.map_err(unusable)?, &options);
        let mut config = config.await.map_err(unusable)?;
        // kube takes this from HTTPS_PROXY, whatever NO_PROXY says, and then fails without its feature for proxies.
        config.proxy_url = None;
        Self::of_config(config)
    }

    fn of_config(config: kube::Config) -> Result<Self, ApiError> {
        crate::tls::provider::install_default().map_err(|error| ApiError::new(error.0))?;
        Ok(Self(config.try_into()?))
    }

    /// Returns the namespace of this pod or of the context.
    pub fn namespace(&self) -> &str {
        self.0.default_namespace()
    }

    async fn send<T: DeserializeOwned>(&self, request: Request<Vec<u8>>) -> Result<T, ApiError> {
        let response = tokio::time::timeout(TIMEOUT, self.0.request(request)).await;
        let silent = "no response; check that the network policy allows its address and port";
        Ok(response.map_err(|_| ApiError::new(silent.to_owned()))??)
    }

    /// Returns the object or the list at a path, or `None` if it does not exist.
    ///
    /// # Errors
    /// The server does not respond, or rejects the request.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, ApiError> {
        match self.send(Request::get(path).body(Vec::new())?).await {
            Err(error) if error.status == Some(404) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Creates the object at a path, or replaces the fields that an earlier call has set.
    ///
    /// # Errors
    /// The server does not respond, or rejects the request.
    pub async fn apply(&self, path: &str, object: &serde_json::Value) -> Result<(), ApiError> {
        let request = Request::patch(format!("{path}?fieldManager=quorate&force=true"))
            .header(http::header::CONTENT_TYPE, "application/apply-patch+yaml")
            .body(object.to_string().into_bytes())?;
        self.send::<IgnoredAny>(request).await.map(drop)
    }

    /// Replaces the object at a path, and returns it as it was stored.
    ///
    /// # Errors
    /// The server does not respond, or rejects the request.
    pub async fn put<T: DeserializeOwned>(
        &self,
        path: &str,
        object: &serde_json::Value,
    ) -> Result<T, ApiError> {
        let request = Request::put(format!("{path}?fieldManager=quorate"))
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(object.to_string().into_bytes())?;
        self.send(request).await
    }

    /// Returns the events of a path whose query has `watch=true`. After an error, the caller must list the objects again.
    ///
    /// # Errors
    /// The server does not respond.
    pub async fn watch<T: Clone + DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<impl Stream<Item = Result<Event<T>, ApiError>> + use<T>, ApiError> {
        let request = Request::get(path).body(Vec::new())?;
        let events = self.0.request_events::<T>(request).await?;
        Ok(events.filter_map(|event| {
            std::future::ready(match event {
                Ok(WatchEvent::Added(it) | WatchEvent::Modified(it)) => {
                    Some(Ok(Event::Changed(it)))
                }
                Ok(WatchEvent::Deleted(it)) => Some(Ok(Event::Deleted(it))),
                Ok(WatchEvent::Bookmark(_)) => None,
                Ok(WatchEvent::Error(status)) => Some(Err(kube::Error::Api(status).into())),
                Err(error) => Some(Err(error.into())),
            })
        }))
    }

    /// Returns the host names of the pods that a StatefulSet in this namespace should have, or `None` if it does not exist.
    ///
    /// # Errors
    /// The server does not respond, or rejects the request.
    pub async fn pods_of(&self, name: &str) -> Result<Option<Vec<String>>, ApiError> {
        let namespace = self.namespace();
        let path = format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}");
        Ok(self.get(&path).await?.map(|StatefulSet { spec }| {
            let host = |ordinal| format!("{name}-{ordinal}.{}", spec.service_name);
            (0..spec.replicas).map(host).collect()
        }))
    }
}
