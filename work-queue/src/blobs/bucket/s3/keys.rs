//! The credentials for S3: keys in variables, a file, or the role of the pod, the container or the instance.

use super::super::Fault;
use super::super::credentials::{Credentials, Origin};
use super::super::settings::{Variables, base_url, check_url, is_token, read_file};
use super::super::transport::{Transport, no_retries};
use crate::file_io::blocking;
use async_trait::async_trait;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use object_store::{CredentialProvider, StaticCredentialProvider};
use std::path::PathBuf;
use std::sync::Arc;

const REMEDY: &str =
    "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_SHARED_CREDENTIALS_FILE";

const KEYS: Origin = Origin::configured("the variables", REMEDY);
const FILE: Origin = Origin::configured("the credentials file", REMEDY);
const STS: Origin = Origin::configured(
    "STS",
    "check AWS_ROLE_ARN, the trust policy of the role, and the connection to STS",
);
const CONTAINER: Origin = Origin::configured(
    "the agent of the container",
    "check the role of the pod or task, and the AWS_CONTAINER_* variables",
);
const INSTANCE: Origin = Origin::fallback("the metadata service of EC2", REMEDY);

const WEB_TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const ROLE_ARN: &str = "AWS_ROLE_ARN";
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";

/// A source of temporary credentials, and the settings of `object_store` for it.
type Role = (Origin, Vec<(Key, String)>);

pub(super) fn credentials(
    get: Variables<'_>,
    region: &str,
    transport: &Transport,
) -> Result<Credentials<AwsCredential>, String> {
    let (key, secret) = (get("AWS_ACCESS_KEY_ID"), get("AWS_SECRET_ACCESS_KEY"));
    if key.is_some() || secret.is_some() {
        let credential = credential(key, secret, get("AWS_SESSION_TOKEN"));
        let credential = credential.ok_or(format!(
            "the credentials are incomplete or invalid; {REMEDY}"
        ))?;
        let provider = Arc::new(StaticCredentialProvider::new(credential));
        return Ok(Credentials::new(provider, KEYS));
    }
    let role = configured_role(get);
    let default = get("HOME").map(|home| PathBuf::from(home).join(".aws/credentials"));
    let default = default.filter(|path| matches!(role, Ok(None)) && path.exists());
    let path = get("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from);
    if let Some(path) = path.or(default) {
        let profile = get("AWS_PROFILE").unwrap_or_else(|| "default".into());
        let file = CredentialsFile { path, profile };
        file.read()?;
        return Ok(Credentials::new(Arc::new(file), FILE));
    }
    let (origin, settings) = role?.map_or_else(|| instance_role(get), Ok)?;
    // The name of the bucket is required, but only the provider of credentials is used.
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name("unused")
        .with_region(region)
        .with_http_connector(transport.clone())
        .with_retry(no_retries());
    if let Some(url) = instance_url(get)? {
        builder = builder.with_metadata_endpoint(url);
    }
    for (key, value) in settings {
        check_token_file(key, &value)?;
        builder = builder.with_config(key, value);
    }
    let store = builder.build().map_err(|error| error.to_string())?;
    Ok(Credentials::new(Arc::clone(store.credentials()), origin))
}

/// Returns the role that the variables name. Fails if they are incomplete, because `object_store` would then use the role of the
/// instance, which has other permissions.
fn configured_role(get: Variables<'_>) -> Result<Option<Role>, String> {
    if let (Some(file), Some(arn)) = (get(WEB_TOKEN_FILE), get(ROLE_ARN)) {
        let mut settings = vec![(Key::WebIdentityTokenFile, file), (Key::RoleArn, arn)];
        settings.extend(get("AWS_ROLE_SESSION_NAME").map(|name| (Key::RoleSessionName, name)));
        if let Some(url) = get("AWS_ENDPOINT_URL_STS") {
            check_url("AWS_ENDPOINT_URL_STS", &url)?;
            settings.push((Key::StsEndpoint, url));
        }
        return Ok(Some((STS, settings)));
    }
    if let Some(path) = get(RELATIVE_URI) {
        if !path.starts_with('/') || path.parse::<http::Uri>().is_err() {
            return Err(format!("{RELATIVE_URI} must be the path of a URL"));
        }
        let settings = vec![(Key::ContainerCredentialsRelativeUri, path)];
        return Ok(Some((CONTAINER, settings)));
    }
    if let (Some(url), Some(file)) = (get(FULL_URI), get(TOKEN_FILE)) {
        check_url(FULL_URI, &url)?;
        let settings = vec![
            (Key::ContainerCredentialsFullUri, url),
            (Key::ContainerAuthorizationTokenFile, file),
        ];
        return Ok(Some((CONTAINER, settings)));
    }
    let needs = [
        (WEB_TOKEN_FILE, ROLE_ARN),
        (ROLE_ARN, WEB_TOKEN_FILE),
        (FULL_URI, TOKEN_FILE),
        (TOKEN_FILE, FULL_URI),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN", FULL_URI),
    ];
    match needs.iter().find(|(given, _)| get(given).is_some()) {
        Some((given, missing)) => Err(format!(
            "{given} is set without {missing}; set both or neither"
        )),
        None => Ok(None),
    }
}

fn instance_role(get: Variables<'_>) -> Result<Role, String> {
    if get("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err(format!("there are no credentials for the bucket; {REMEDY}"));
    }
    Ok((INSTANCE, Vec::new()))
}

fn instance_url(get: Variables<'_>) -> Result<Option<String>, String> {
    let name = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
    get(name).map(|url| base_url(name, &url)).transpose()
}

/// Fails if a setting names a file without a usable token.
fn check_token_file(key: Key, path: &str) -> Result<(), String> {
    match key {
        Key::WebIdentityTokenFile => read_file(WEB_TOKEN_FILE, path).map(drop),
        // `object_store` panics if the content cannot be a header.
        Key::ContainerAuthorizationTokenFile => {
            let header = http::HeaderValue::from_str(&read_file(TOKEN_FILE, path)?);
            header
                .map(drop)
                .map_err(|_| format!("{TOKEN_FILE} must contain a token without a line break"))
        }
        _ => Ok(()),
    }
}

/// Returns the credential if it is complete and can be sent in headers.
fn credential(
    key: Option<String>,
    secret: Option<String>,
    token: Option<String>,
) -> Option<AwsCredential> {
    let is_valid = key.iter().chain(&token).all(|text| is_token(text));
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
    fn read(&self) -> Result<AwsCredential, String> {
        let text = read_file("AWS_SHARED_CREDENTIALS_FILE", &self.path)?;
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
            format!(
                "{} has no valid aws_access_key_id and aws_secret_access_key in the profile of AWS_PROFILE, or in [default]",
                self.path.display()
            )
        })
    }
}

#[async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let file = self.clone();
        let read = blocking(move || file.read().map_err(std::io::Error::other)).await;
        let credential = read.map_err(|error| Fault::temporary(error.to_string()))?;
        Ok(Arc::new(credential))
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::settings::variables;
    use super::*;

    #[test]
    fn the_variables_of_a_role_must_be_complete() {
        let origin = |text: &str| {
            let get = variables(text);
            let role = configured_role(&get)?.map_or_else(|| instance_role(&get), Ok);
            role.map(|(origin, _)| origin)
        };
        let url = format!("{FULL_URI}=http://127.0.0.1/canary");
        for (text, expected) in [
            (format!("{ROLE_ARN}=a {WEB_TOKEN_FILE}=f"), STS),
            (format!("{RELATIVE_URI}=/a"), CONTAINER),
            (format!("{url} {TOKEN_FILE}=f"), CONTAINER),
            ("AWS_ROLE_SESSION_NAME=a".into(), INSTANCE),
        ] {
            assert_eq!(origin(&text), Ok(expected));
        }
        for (text, says) in [
            (format!("{ROLE_ARN}=canary"), WEB_TOKEN_FILE),
            (format!("{WEB_TOKEN_FILE}=canary"), ROLE_ARN),
            (url.clone(), TOKEN_FILE),
            (
                format!("{url} AWS_CONTAINER_AUTHORIZATION_TOKEN=canary"),
                TOKEN_FILE,
            ),
            (format!("{TOKEN_FILE}=canary"), FULL_URI),
            (format!("{FULL_URI}=canary {TOKEN_FILE}=f"), "is invalid"),
            (format!("{RELATIVE_URI}=canary"), "the path"),
            (
                "AWS_ROLE_SESSION_NAME=a AWS_EC2_METADATA_DISABLED=true".into(),
                "no credentials",
            ),
        ] {
            let error = origin(&text).unwrap_err();
            assert!(error.contains(says) && !error.contains("canary"), "{error}");
        }
    }

    /// Chooses the source. The metadata service is a closed port of this host.
    fn source(text: &str) -> Result<Credentials<AwsCredential>, String> {
        let text = format!("{text} AWS_EC2_METADATA_SERVICE_ENDPOINT=http://127.0.0.1:1");
        let transport = Transport::new(rustls::RootCertStore::empty(), "http://127.0.0.1")?;
        credentials(&variables(&text), "region", &transport)
    }

    #[test]
    fn invalid_keys_are_not_quoted() {
        for (text, says) in [
            ("AWS_SECRET_ACCESS_KEY=canary", "incomplete"),
            (
                "AWS_ACCESS_KEY_ID=can\nary AWS_SECRET_ACCESS_KEY=canary",
                "invalid",
            ),
            ("AWS_SHARED_CREDENTIALS_FILE=canary", "cannot read"),
        ] {
            let error = source(text).unwrap_err();
            assert!(error.contains(says) && !error.contains("canary"), "{error}");
        }
    }

    #[test]
    fn a_token_file_must_be_usable() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "token\n").unwrap();
        let path = file.path().to_str().unwrap();
        check_token_file(Key::WebIdentityTokenFile, path).unwrap();
        check_token_file(Key::WebIdentityTokenFile, &format!("{path}/none")).unwrap_err();
        check_token_file(Key::ContainerAuthorizationTokenFile, path).unwrap_err();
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
        let path = file.path().display();
        let source = source(&format!("AWS_PROFILE=p AWS_SHARED_CREDENTIALS_FILE={path}")).unwrap();
        write("new");
        let expected = credential(Some("new".into()), Some("s=".into()), None);
        assert_eq!(*source.get().await.unwrap(), expected.unwrap());
    }
}
