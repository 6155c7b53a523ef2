//! The settings and credentials for Google Cloud Storage.

use super::super::credentials::{Credentials, Origin};
use super::super::service::Service;
use super::super::settings::{Location, Variables, base_url, is_token, read_file};
use super::super::transport::{Transport, no_retries};
use super::Cloud;
use super::filter::Filter;
use object_store::gcp::{GcpCredentialProvider, GoogleCloudStorageBuilder};
use std::sync::Arc;

const KEY_FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

const TOKEN: Origin = Origin::configured("GOOGLE_BEARER_TOKEN", "renew the token");
const FILE: Origin = Origin::configured(
    "the credentials file of Google",
    "check GOOGLE_APPLICATION_CREDENTIALS, or log in with gcloud again",
);
const METADATA: Origin = Origin::fallback(
    "the metadata server of Google Cloud",
    "set GOOGLE_APPLICATION_CREDENTIALS, or attach a service account",
);

pub(in super::super) fn connect(
    location: &Location,
    get: Variables<'_>,
) -> Result<Box<dyn Service>, String> {
    let endpoint = get("GOOGLE_BASE_URL");
    let endpoint = endpoint.as_deref();
    let endpoint = endpoint.unwrap_or("https://storage.googleapis.com");
    let endpoint = base_url("GOOGLE_BASE_URL", endpoint)?;
    let transport = Transport::new(quorate_core::tls::system_roots(), &endpoint)?;
    let builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(&location.bucket)
        .with_base_url(&endpoint)
        .with_retry(no_retries());
    let credentials = credentials(builder.clone().with_http_connector(transport.clone()), get)?;
    // Without this encoding, Google decompresses an object that was stored with gzip.
    let encoding = "gzip";
    let builder = builder
        .with_credentials(credentials)
        .with_http_connector(Filter {
            transport,
            encoding,
        });
    let build = move |options| builder.clone().with_client_options(options).build();
    let cloud = Cloud::new(Box::new(build)).map_err(|_| "the settings for Google are invalid")?;
    Ok(Box::new(cloud))
}

/// Without a token or a file, `object_store` reads these variables itself, and ignores those of `Blobs::open_with`.
const METADATA_VARIABLES: &[&str] = &["GCE_METADATA_HOST", "GCE_METADATA_IP"];

/// Whether `object_store` would take other credentials from the environment than the service account that `get` selects.
fn conflicts_with_environment(get: Variables<'_>) -> bool {
    let differs = |name: &&str| {
        get(name).unwrap_or_default().trim() != std::env::var(name).unwrap_or_default().trim()
    };
    METADATA_VARIABLES.iter().any(differs) || default_file(std::env::var("HOME").ok()).is_some()
}

/// Returns the file that `gcloud auth application-default login` writes, if it exists.
fn default_file(home: Option<String>) -> Option<String> {
    home.map(|home| format!("{home}/.config/gcloud/application_default_credentials.json"))
        .filter(|path| std::path::Path::new(path).exists())
}

/// Chooses the source of the credentials: a token, a file, or the service account of the host or pod.
fn credentials(
    builder: GoogleCloudStorageBuilder,
    get: Variables<'_>,
) -> Result<GcpCredentialProvider, String> {
    let default = default_file(get("HOME"));
    let (builder, origin) = match (get(TOKEN.name), get(KEY_FILE).or(default)) {
        (Some(token), _) if is_token(&token) => (builder.with_bearer_token(token), TOKEN),
        (Some(_), _) => return Err(format!("{} is not an access token", TOKEN.name)),
        (None, Some(path)) => {
            read_file(KEY_FILE, &path)?;
            (builder.with_application_credentials(path), FILE)
        }
        (None, None) if conflicts_with_environment(get) => {
            return Err(format!(
                "set {} or {KEY_FILE}; the other credentials of Google come only from the environment",
                TOKEN.name
            ));
        }
        (None, None) => (builder, METADATA),
    };
    // The text of this error can quote the file.
    let client = builder.build().map_err(|_| {
        format!(
            "{KEY_FILE} must name a valid JSON file of the type service_account or authorized_user"
        )
    })?;
    let provider = Arc::clone(client.credentials());
    Ok(Arc::new(Credentials::new(provider, origin)))
}
