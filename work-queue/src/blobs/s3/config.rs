//! The address of a bucket, its TLS and its credentials, from the variables that the tools of AWS use.

use super::super::is_plain;
use crate::dir::blocking;
use async_trait::async_trait;
use object_store::aws::{AmazonS3Builder, AwsCredential, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientOptions, CredentialProvider, RetryConfig};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use std::io::Read as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The limit on the time to open a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit on the size of a credentials file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The variables of roles, with which `object_store` obtains temporary credentials.
const ROLE_VARIABLES: [&str; 7] = [
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_ENDPOINT_URL_STS",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];

pub(super) const CREDENTIALS_REMEDY: &str =
    "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_SHARED_CREDENTIALS_FILE";

type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(super) struct Config {
    /// `s3://bucket/prefix/`.
    pub(super) location: String,
    /// The prefix of all keys. It is empty or ends with a slash.
    pub(super) prefix: String,
    /// The HTTP URL of the bucket, without a slash at its end.
    pub(super) endpoint: String,
    pub(super) region: String,
    pub(super) attempts_max: u32,
    pub(super) http: reqwest::Client,
    pub(super) credentials: AwsCredentialProvider,
}

impl Config {
    /// Returns the configuration of `bucket/prefix`. Errors never quote a value, because it could be a misplaced secret.
    pub(super) fn new(location: &str, variables: Variables<'_>) -> Result<Self, String> {
        let get =
            |name: &str| Some(variables(name)?.trim().to_owned()).filter(|value| !value.is_empty());
        let is_label = |text: &str| {
            let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
            is_plain(text) && text.bytes().all(is_valid)
        };
        let location = location.trim_end_matches('/');
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        if !is_label(bucket) || !is_plain(location) {
            return Err("the URL of the blob store is invalid; write s3://bucket/prefix".into());
        }
        let region = get("AWS_REGION").or_else(|| get("AWS_DEFAULT_REGION"));
        let region = region.unwrap_or_else(|| "us-east-1".into());
        if !is_label(&region) {
            return Err("AWS_REGION is invalid; write a region such as eu-west-1".into());
        }
        let custom = get("AWS_ENDPOINT_URL_S3").or_else(|| get("AWS_ENDPOINT_URL"));
        let is_virtual = match get("AWS_VIRTUAL_HOSTED_STYLE_REQUEST").as_deref() {
            Some("true" | "1") => true,
            Some("false" | "0") => false,
            Some(_) => return Err("AWS_VIRTUAL_HOSTED_STYLE_REQUEST must be true or false".into()),
            // The certificate of AWS does not cover a host name that contains a bucket with dots.
            None => custom.is_none() && !bucket.contains('.'),
        };
        let service = custom.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let endpoint = endpoint(&service, bucket, is_virtual).ok_or(
            "AWS_ENDPOINT_URL is invalid; write https://host:port or http://host:port, without credentials",
        )?;
        let attempts_max = get("AWS_MAX_ATTEMPTS").map_or(Some(u32::MAX), |text| text.parse().ok());
        let attempts_max = attempts_max.filter(|attempts| *attempts > 0);
        let http = client(get("AWS_CA_BUNDLE"), &endpoint)?;
        Ok(Self {
            location: format!("s3://{location}/"),
            prefix: if prefix.is_empty() {
                String::new()
            } else {
                format!("{prefix}/")
            },
            endpoint,
            attempts_max: attempts_max.ok_or("AWS_MAX_ATTEMPTS must be a positive number")?,
            credentials: credentials(&get, bucket, &region, &http)?,
            region,
            http,
        })
    }
}

fn endpoint(service: &str, bucket: &str, is_virtual: bool) -> Option<String> {
    let (scheme, rest) = service.trim_end_matches('/').split_once("://")?;
    let url = match scheme {
        _ if rest.contains(['@', '?', '#']) => return None,
        "http" | "https" if is_virtual => format!("{scheme}://{bucket}.{rest}"),
        "http" | "https" => format!("{scheme}://{rest}/{bucket}"),
        _ => return None,
    };
    let url = reqwest::Url::parse(&url).ok()?;
    Some(url.as_str().trim_end_matches('/').to_owned())
}

fn client(bundle: Option<String>, endpoint: &str) -> Result<reqwest::Client, String> {
    let mut roots = rustls::RootCertStore::empty();
    if let Some(bundle) = bundle {
        let certificates = CertificateDer::pem_file_iter(bundle).into_iter().flatten();
        roots.add_parsable_certificates(certificates.flatten());
        if roots.is_empty() {
            return Err("AWS_CA_BUNDLE must name a readable PEM file with certificates".into());
        }
    } else {
        roots = quorate_core::tls::system_roots();
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let mut client = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT);
    // A proxy would see the session token of requests without TLS.
    if endpoint.starts_with("http://") {
        client = client.no_proxy();
    }
    client.build().map_err(|error| error.to_string())
}

/// Chooses the source of the credentials: keys in variables, a file, or the role of the pod, the container or the host.
fn credentials(
    get: Variables<'_>,
    bucket: &str,
    region: &str,
    http: &reqwest::Client,
) -> Result<AwsCredentialProvider, String> {
    let (key, secret) = (get("AWS_ACCESS_KEY_ID"), get("AWS_SECRET_ACCESS_KEY"));
    if key.is_some() || secret.is_some() {
        let credential = credential(key, secret, get("AWS_SESSION_TOKEN"));
        let credential = credential.ok_or(format!(
            "the credentials are incomplete or invalid; {CREDENTIALS_REMEDY}"
        ))?;
        return Ok(Arc::new(object_store::StaticCredentialProvider::new(
            credential,
        )));
    }
    let role = Vec::from_iter(
        ROLE_VARIABLES
            .iter()
            .filter_map(|name| Some((name, get(name)?))),
    );
    let default = get("HOME").map(|home| PathBuf::from(home).join(".aws/credentials"));
    let default = default.filter(|path| role.is_empty() && path.exists());
    if let Some(path) = get("AWS_SHARED_CREDENTIALS_FILE")
        .map(PathBuf::from)
        .or(default)
    {
        let profile = get("AWS_PROFILE").unwrap_or_else(|| "default".into());
        let file = CredentialsFile { path, profile };
        file.read().map_err(|error| error.to_string())?;
        return Ok(Arc::new(file));
    }
    let has_metadata =
        !get("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    if role.is_empty() && !has_metadata {
        return Err(format!(
            "there are no credentials for the blob store; {CREDENTIALS_REMEDY}"
        ));
    }
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(region)
        .with_http_connector(Connector(http.clone()))
        // The request that needs the credentials is retried.
        .with_retry(RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        });
    let failed = |error: object_store::Error| error.to_string();
    for (name, value) in role {
        builder = builder.with_config(name.to_lowercase().parse().map_err(failed)?, value);
    }
    Ok(Arc::clone(builder.build().map_err(failed)?.credentials()))
}

/// Returns the credential if it is complete and can be sent in headers.
fn credential(
    key: Option<String>,
    secret: Option<String>,
    token: Option<String>,
) -> Option<AwsCredential> {
    let is_valid = key
        .iter()
        .chain(&token)
        .all(|text| text.bytes().all(|byte| byte.is_ascii_graphic()));
    is_valid.then_some(AwsCredential {
        key_id: key?,
        secret_key: secret?,
        token,
    })
}

/// A profile in a credentials file of AWS. It is read for each request, so that rotated keys apply at once.
#[derive(Clone, Debug)]
struct CredentialsFile {
    path: PathBuf,
    profile: String,
}

impl CredentialsFile {
    fn read(&self) -> std::io::Result<AwsCredential> {
        let mut text = String::new();
        let file = std::fs::File::open(&self.path);
        file.and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text))
            .map_err(|error| {
                std::io::Error::other(format!("cannot read AWS_SHARED_CREDENTIALS_FILE: {error}"))
            })?;
        let header = format!("[{}]", self.profile);
        let value = |name: &str| {
            let lines = text
                .lines()
                .map(str::trim)
                .skip_while(|line| *line != header)
                .skip(1);
            let mut pairs = lines
                .take_while(|line| !line.starts_with('['))
                .filter_map(|line| line.split_once('='));
            let (_, value) = pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
            Some(value.trim().to_owned())
        };
        let (key, secret) = (value("aws_access_key_id"), value("aws_secret_access_key"));
        credential(key, secret, value("aws_session_token")).ok_or_else(|| {
            std::io::Error::other(format!(
                "{} has no valid aws_access_key_id and aws_secret_access_key in the profile of AWS_PROFILE, or in [default]",
                self.path.display()
            ))
        })
    }
}

#[async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let file = self.clone();
        let read = blocking(move || file.read()).await;
        read.map(Arc::new)
            .map_err(|error| object_store::Error::Generic {
                store: "S3",
                source: error.into(),
            })
    }
}

/// Lets `object_store` fetch credentials with our TLS settings.
#[derive(Debug)]
struct Connector(reqwest::Client);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(location: &str, variables: &str) -> Result<Config, String> {
        let pairs = Vec::from_iter(variables.split(' ').filter_map(|pair| pair.split_once('=')));
        let get = |name: &str| Some(pairs.iter().find(|pair| pair.0 == name)?.1.to_owned());
        Config::new(location, &get)
    }

    #[test]
    fn the_endpoint_follows_from_the_region_and_the_style() {
        for (location, variables, endpoint) in [
            ("b", "", "https://b.s3.us-east-1.amazonaws.com"),
            (
                "a.b/p",
                "AWS_REGION=eu-west-1",
                "https://s3.eu-west-1.amazonaws.com/a.b",
            ),
            (
                "b/p/",
                "AWS_ENDPOINT_URL=http://s3:9000/",
                "http://s3:9000/b",
            ),
            (
                "b",
                "AWS_ENDPOINT_URL=http://x AWS_ENDPOINT_URL_S3=https://y AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true",
                "https://b.y",
            ),
        ] {
            assert_eq!(config(location, variables).unwrap().endpoint, endpoint);
        }
    }

    #[test]
    fn an_invalid_setting_is_named_but_not_quoted() {
        for (location, variables, says) in [
            ("key:canary@b", "", "s3://bucket/prefix"),
            ("b/../canary", "", "s3://bucket/prefix"),
            (
                "b",
                "AWS_ENDPOINT_URL=https://key:canary@x",
                "AWS_ENDPOINT_URL",
            ),
            ("b", "AWS_REGION=canary/", "AWS_REGION"),
            ("b", "AWS_MAX_ATTEMPTS=canary", "AWS_MAX_ATTEMPTS"),
            ("b", "AWS_CA_BUNDLE=canary", "AWS_CA_BUNDLE"),
            ("b", "AWS_SECRET_ACCESS_KEY=canary", "incomplete"),
            (
                "b",
                "AWS_ACCESS_KEY_ID=can\nary AWS_SECRET_ACCESS_KEY=canary",
                "invalid",
            ),
            ("b", "AWS_SHARED_CREDENTIALS_FILE=canary", "cannot read"),
            ("b", "AWS_EC2_METADATA_DISABLED=true", "no credentials"),
        ] {
            let error = config(location, variables).err().unwrap();
            assert!(error.contains(says) && !error.contains("canary"), "{error}");
        }
    }

    #[tokio::test]
    async fn the_keys_of_a_profile_can_be_rotated() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let write = |key| {
            let profile = |name, key| {
                format!("[{name}]\naws_access_key_id = {key}\naws_secret_access_key=s=\n")
            };
            let text =
                profile("default", "no") + &profile("p", key) + "[q]\naws_session_token = no";
            std::fs::write(&file, text).unwrap();
        };
        write("old");
        let variables = format!(
            "AWS_PROFILE=p AWS_SHARED_CREDENTIALS_FILE={}",
            file.path().display()
        );
        let credentials = config("b", &variables).unwrap().credentials;
        write("new");
        let expected = credential(Some("new".into()), Some("s=".into()), None);
        assert_eq!(
            *credentials.get_credential().await.unwrap(),
            expected.unwrap()
        );
    }
}
