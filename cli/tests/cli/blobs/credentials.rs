//! The sources of credentials. The proxy of the bucket also plays their issuer.

use super::Site;
use super::bucket::{Bucket, Fault, SECRET, Service, TOKEN};
use crate::support::text;

/// A response with the fields of all issuers that use JSON.
const JSON: &str = r#"{"AccessKeyId":"key","SecretAccessKey":"canary-secret-key-0123456789",
    "Token":"canary-session-token-0123456789","Expiration":"2100-01-01T00:00:00Z",
    "access_token":"canary-session-token-0123456789","expires_in":3600,"expires_on":"4102444800"}"#;

const STS: &str = "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
    <AccessKeyId>key</AccessKeyId><SecretAccessKey>canary-secret-key-0123456789</SecretAccessKey>\
    <SessionToken>canary-session-token-0123456789</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>\
    </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>";

/// Returns the response of an issuer, or `None` for a request to the bucket.
fn issued(head: &str) -> Option<&'static str> {
    match head.split(' ').nth(1)? {
        path if path.contains("AssumeRoleWithWebIdentity") => Some(STS),
        "/issuer/latest/api/token" | "/issuer/latest/meta-data/iam/security-credentials/" => {
            Some("name")
        }
        path if path.starts_with("/issuer") || path.starts_with("/computeMetadata") => Some(JSON),
        _ => None,
    }
}

/// Proves for each issuer that its first failure is retried, and that its refusal is named with the status and without a secret.
#[test]
#[ignore = "needs moto"]
fn an_outage_of_an_issuer_is_retried_and_a_refusal_is_named() {
    let site = Site::start(Vec::new());
    std::fs::write(site.dev.path("in"), "x").unwrap();
    std::fs::write(site.dev.path("token"), SECRET).unwrap();
    let sts = "AWS_ROLE_ARN=role AWS_WEB_IDENTITY_TOKEN_FILE=token";
    let pod = "AWS_CONTAINER_CREDENTIALS_FULL_URI=URL AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=token";
    let entra = "AZURE_CLIENT_ID=c AZURE_TENANT_ID=t AZURE_FEDERATED_TOKEN_FILE=token";
    let secret = format!("AZURE_CLIENT_ID=c AZURE_TENANT_ID=t AZURE_CLIENT_SECRET={SECRET}");
    for (service, name, variables, issuer) in [
        (Service::S3, "sts", sts, "from STS"),
        (Service::S3, "pod", pod, "the container"),
        (Service::S3, "instance", "", "of EC2"),
        (Service::Google, "metadata", "", "of Google Cloud"),
        (Service::Azure, "entra", entra, "Entra ID"),
        (Service::Azure, "secret", secret.as_str(), "Entra ID"),
        (Service::Azure, "managed", "", "managed identity of Azure"),
    ] {
        let bucket = Bucket::of(service, name);
        let submit = || {
            let mut command = site.command(&["submit", "q", "--glob", "in"]);
            command.envs(bucket.addresses()).env("RUST_LOG", "trace");
            for (name, value) in variables.split(' ').filter_map(|it| it.split_once('=')) {
                command.env(name, value.replace("URL", &bucket.issuer()));
            }
            let output = command.output().unwrap();
            let printed = text(&output.stderr);
            assert!(!printed.contains(SECRET) && !printed.contains(TOKEN));
            (output.status.code(), printed)
        };
        bucket.inject(|_| Fault::Error(403, "AccessDenied"));
        let (code, printed) = submit();
        let is_named = |line: &str| line.contains(issuer) && line.contains("with 403");
        assert!(
            code == Some(78) && printed.lines().any(is_named),
            "{name}: {printed}"
        );

        // The client of Google tries two addresses.
        let mut outage = vec![Fault::Error(503, "ServiceUnavailable"); 2];
        bucket.inject(move |head| match issued(head) {
            Some(body) => outage.pop().unwrap_or(Fault::Body(body)),
            None => Fault::None,
        });
        let (code, printed) = submit();
        assert_eq!(code, Some(0), "{name}: {printed}");
        assert!(bucket.requests(TOKEN) > 0, "{name}");
    }
}

/// Proves that the key of a service account of Google and the key of an account of Azure sign requests without an issuer.
#[test]
#[ignore = "needs moto"]
fn a_key_needs_no_issuer() {
    let site = Site::start(Vec::new());
    std::fs::write(site.dev.path("in"), "x").unwrap();
    for (service, name, header) in [
        (Service::Google, "gs-key", "authorization: Bearer ey"),
        (
            Service::Azure,
            "az-key",
            "authorization: SharedKey account:",
        ),
    ] {
        let bucket = Bucket::of(service, name);
        let account = bucket.python("stand_ins.service_account()");
        std::fs::write(site.dev.path("account.json"), account.to_string()).unwrap();
        let mut submit = site.command(&["submit", "q", "--glob", "in"]);
        submit.envs(bucket.addresses()).envs([
            ("GOOGLE_APPLICATION_CREDENTIALS", "account.json"),
            ("AZURE_STORAGE_ACCOUNT_KEY", "a2V5"),
        ]);
        let output = submit.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert_eq!(
            (bucket.requests(header), bucket.requests("HTTP/1.1")),
            (2, 2)
        );
    }
}
