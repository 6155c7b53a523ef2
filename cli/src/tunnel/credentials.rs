//! Reads the certificate authority and the token from the Secrets of a release.

use super::Kubectl;
use crate::errors::{Failure, Outcome};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::HeaderValue;
use quorate_core::runtime::Settings;
use serde_json::Value;

/// Returns the authority and the header `Authorization`, each only if the settings name no file for it.
pub(super) async fn read(
    kubectl: &Kubectl,
    settings: &Settings,
) -> Outcome<(Option<String>, Option<HeaderValue>)> {
    from_secrets(kubectl, settings).await.map_err(|failure| {
        let remedy = "With --servers-ca and --servers-token-file, no Secret is read.";
        failure.with_line(remedy)
    })
}

async fn from_secrets(
    kubectl: &Kubectl,
    settings: &Settings,
) -> Outcome<(Option<String>, Option<HeaderValue>)> {
    let (mut ca, mut authorization) = (None, None);
    if settings.servers_ca.is_some() && settings.servers_token_file.is_some() {
        return Ok((ca, authorization));
    }
    let name = format!("{}-work-queue-client", kubectl.release.name);
    let secret = kubectl.get("secrets", &name).await?;
    if settings.servers_token_file.is_none() {
        let missing = || Failure::config(format!("the Secret {name} has no valid token"));
        authorization = Some(bearer(&secret).ok_or_else(missing)?);
    }
    if settings.servers_ca.is_none() {
        ca = file(&secret, "ca.crt");
        if ca.is_none() {
            // cert-manager writes the authority next to the certificate of the API.
            let other = format!("{}-work-queue-api-tls", kubectl.release.name);
            let secret = kubectl.get("secrets", &other).await?;
            let missing =
                || Failure::config(format!("the Secrets {name} and {other} have no ca.crt"));
            ca = Some(file(&secret, "ca.crt").ok_or_else(missing)?);
        }
    }
    Ok((ca, authorization))
}

/// Returns the header for the first token of a Secret, which has two during a rotation.
fn bearer(secret: &Value) -> Option<HeaderValue> {
    let tokens = file(secret, "token")?;
    let token = tokens.split_whitespace().next()?;
    let mut header = HeaderValue::try_from(format!("Bearer {token}")).ok()?;
    header.set_sensitive(true);
    Some(header)
}

fn file(secret: &Value, key: &str) -> Option<String> {
    let bytes = BASE64_STANDARD.decode(secret["data"][key].as_str()?).ok()?;
    String::from_utf8(bytes)
        .ok()
        .filter(|text| !text.is_empty())
}
