//! Authorizes the requests of a listener before routing, for REST and gRPC alike.
//!
//! On loopback every process of the host may send requests, but web pages may not. A web page reaches 127.0.0.1 with a
//! foreign host name (DNS rebinding), with an `Origin` header, or, for images and links, with `Sec-Fetch-Site`. All such requests
//! are rejected. There is no CORS. A listener with a token file or a roles file requires credentials for every request. The
//! only exception is the gRPC health check. For KEDA's scaler, a certificate can replace the token.
//! The dashboard has its own rule for web pages, and uses the other checks.

use crate::access::Permissions;
use crate::error::{Code, Error};
use crate::runtime::exit::Failure;
use crate::runtime::roles::{RolesFile, token_hash};
use crate::runtime::settings::{Pattern, Settings};
use crate::runtime::token::Tokens;
use crate::standalone::Setting;
use crate::types::Principal;
use http::header::{AUTHORIZATION, HOST, ORIGIN};
use http::{HeaderMap, Uri};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// The only path that needs no token, because probes cannot send one. It returns only whether the container is ready.
const OPEN_PATH: &str = "/grpc.health.v1.Health/Check";

/// The methods of KEDA's external scaler. KEDA cannot send a token, so its certificate is enough for them.
const SCALER_PREFIX: &str = "/externalscaler.ExternalScaler/";

const ALLOWED_HOSTS: Setting = Setting("QUORATE_ALLOWED_HOSTS", "ApiConfig::with_allowed_hosts");

/// The rules of one listener.
#[derive(Clone, Debug)]
pub struct Guard {
    hosts: Option<Hosts>,
    rejects_web_pages: bool,
    /// Whether any verified certificate may use the scaler. With a roles file, only those that it lists may.
    opens_scaler: bool,
    tokens: Option<Arc<Tokens>>,
    roles: Option<Arc<RolesFile>>,
    anonymous: Principal,
}

/// The sender of a request.
#[derive(Clone, Debug)]
pub(in crate::runtime) struct Identity {
    pub(in crate::runtime) principal: Principal,
    /// The roles of the sender. `None` allows everything.
    pub(in crate::runtime) permissions: Option<Arc<Permissions>>,
    /// Names the credential that the request has used, for [`Guard::validator`].
    pub(in crate::runtime) credential: Option<Principal>,
}

#[derive(Clone, Debug)]
struct Hosts {
    loopback: bool,
    names: Vec<String>,
}

impl Guard {
    /// Returns the rules of an API listener.
    ///
    /// # Errors
    /// The token file or the roles file cannot be used.
    pub(in crate::runtime) fn api(
        address: SocketAddr,
        settings: &Settings,
    ) -> Result<Self, Failure> {
        let tokens = match &settings.token_file {
            Some(path) => Some(Arc::new(Tokens::open(path)?)),
            None => None,
        };
        let roles = settings.roles_file.as_deref();
        let roles = roles.map(|path| RolesFile::open(path, settings.token_file.as_deref()));
        let roles = roles.transpose()?.map(Arc::new);
        let loopback = address.ip().is_loopback();
        // Web pages must be rejected unless each request needs a token. A browser never adds a token by itself, but it presents
        // its client certificate on behalf of any page.
        let needs_token = match roles {
            Some(_) => settings.tls_ca.is_none(),
            None => tokens.is_some(),
        };
        Ok(Self {
            hosts: Hosts::of(loopback, settings),
            rejects_web_pages: loopback || !needs_token,
            // Only the work queue has a scaler. A gate of scatter/gather would forward these paths to its leaf without a token.
            opens_scaler: settings.pattern == Pattern::WorkQueue && roles.is_none(),
            tokens,
            roles,
            anonymous: Principal::anonymous(),
        })
    }

    /// Returns the rules of a listener that changes nothing and therefore needs no token. Probes use any address of the host, so
    /// a listener on a non-loopback address accepts every host name.
    pub fn ops(address: SocketAddr, settings: &Settings) -> Self {
        let loopback = address.ip().is_loopback();
        Self {
            hosts: Hosts::of(loopback, settings).filter(|_| loopback),
            rejects_web_pages: loopback,
            opens_scaler: false,
            tokens: None,
            roles: None,
            anonymous: Principal::anonymous(),
        }
    }

    /// Whether requests need a token, or a certificate in the roles file.
    pub(in crate::runtime) fn requires_credentials(&self) -> bool {
        self.tokens.is_some() || self.roles.is_some()
    }

    /// Returns a test of whether a [credential](Identity::credential) is still valid, with the same roles.
    pub(in crate::runtime) fn validator(&self) -> impl Fn(&Principal) -> bool {
        let roles = self.roles.as_ref().map(|roles| roles.get());
        move |credential| {
            roles.as_ref().is_some_and(|it| it.contains(credential))
                || (self.tokens.as_ref()).is_some_and(|it| it.contains(credential))
        }
    }

    /// Returns the sender of a request, or the reason why it is rejected. `certified` is the principal that the certificate of
    /// the connection names.
    pub(in crate::runtime) fn check(
        &self,
        uri: &Uri,
        headers: &HeaderMap,
        certified: Option<&Principal>,
    ) -> Result<Identity, Error> {
        self.check_host(uri, headers)?;
        if self.rejects_web_pages && is_from_foreign_page(headers) {
            return Err(Error::forbidden(
                "the request has an Origin or Sec-Fetch-Site header of a web page, but web pages may not use this \
                 listener; send the request from a program, or enter the address in the browser",
            ));
        }
        let is_scaler = || {
            let has_certificate_only = certified.is_some() && !headers.contains_key(AUTHORIZATION);
            self.opens_scaler && has_certificate_only && uri.path().starts_with(SCALER_PREFIX)
        };
        match uri.path() == OPEN_PATH || is_scaler() {
            true => Ok(self.without_credential(certified)),
            false => self.identify(headers, certified),
        }
    }

    /// Rejects a request for a host name that is not one of this listener.
    pub(in crate::runtime) fn check_host(
        &self,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Result<(), Error> {
        self.hosts.iter().try_for_each(|it| it.check(uri, headers))
    }

    fn without_credential(&self, certified: Option<&Principal>) -> Identity {
        Identity {
            principal: certified.unwrap_or(&self.anonymous).clone(),
            permissions: None,
            credential: None,
        }
    }

    /// Returns the owner of the token or the certificate of a request.
    pub(in crate::runtime) fn identify(
        &self,
        headers: &HeaderMap,
        certified: Option<&Principal>,
    ) -> Result<Identity, Error> {
        if !self.requires_credentials() {
            return Ok(self.without_credential(certified));
        }
        // A token identifies the client better than the certificate of the connection, which may belong to a proxy.
        let identity = match headers.contains_key(AUTHORIZATION) {
            true => bearer(headers).and_then(|token| self.owner_of(token)),
            false => certified.and_then(|certified| self.listed(|| certified.0.to_string())),
        };
        identity.ok_or_else(|| {
            let problem = match bearer(headers) {
                Some(_) => "the token was rejected; send one",
                None => "send `Authorization: Bearer TOKEN` with a token",
            };
            let source = match self.roles {
                Some(_) => "or a certificate that the roles file of this listener lists",
                None => "from the token file of this listener",
            };
            Error::new(
                Code::Unauthenticated,
                format!("{problem} {source} (for clients: QUORATE_SERVERS_TOKEN_FILE)"),
            )
        })
    }

    /// Whether [`Guard::owner_of`] would still return this identity for the token with this hash.
    pub(in crate::runtime) fn is_current(&self, identity: &Identity, hash: &str) -> bool {
        identity.credential.as_ref().is_some_and(self.validator())
            && (identity.permissions.is_some()
                || !self.roles.as_ref().is_some_and(|it| it.has_listed(hash)))
    }

    /// Returns the owner of a token. A token that the roles file has listed since the start is not accepted from the token file,
    /// whose tokens may do everything.
    pub(in crate::runtime) fn owner_of(&self, token: &[u8]) -> Option<Identity> {
        self.listed(|| token_hash(token)).or_else(|| {
            let principal = self.tokens.as_ref()?.principal(token)?;
            let has_listed = |roles: &RolesFile| roles.has_listed(&token_hash(token));
            if self.roles.as_deref().is_some_and(has_listed) {
                return None;
            }
            Some(Identity {
                credential: Some(principal.clone()),
                principal,
                permissions: None,
            })
        })
    }

    /// Returns the client in the roles file that has the credential with this key.
    fn listed(&self, key: impl FnOnce() -> String) -> Option<Identity> {
        let roles = self.roles.as_ref()?.get();
        let credential = roles.credential(&key())?;
        Some(Identity {
            principal: credential.client.principal.clone(),
            permissions: Some(Arc::clone(&credential.client.permissions)),
            credential: Some(credential.version.clone()),
        })
    }
}

impl Hosts {
    fn of(loopback: bool, settings: &Settings) -> Option<Self> {
        let names = settings.allowed_hosts.clone().map(|hosts| hosts.0);
        (loopback || names.is_some()).then(|| Self {
            loopback,
            names: names.unwrap_or_default(),
        })
    }

    fn check(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), Error> {
        let in_uri = uri.authority().map(http::uri::Authority::as_str);
        if in_uri.is_none() && !headers.contains_key(HOST) {
            return Err(Error::forbidden("the request has no Host header; send one"));
        }
        let in_headers = headers.get_all(HOST).iter();
        let in_headers = in_headers.map(|value| value.to_str().unwrap_or_default());
        for authority in in_uri.into_iter().chain(in_headers) {
            if !host_of(authority).is_some_and(|host| self.allows(host)) {
                let shown: String = authority.chars().take(100).collect();
                return Err(Error::forbidden(format!(
                    "the host {shown:?} is not a name of this listener; use the address that it listens on, or add \
                     the host to {ALLOWED_HOSTS}"
                )));
            }
        }
        Ok(())
    }

    fn allows(&self, host: &str) -> bool {
        // The DNS of an attacker can map a name to this host, but not an IP address.
        let local = host.eq_ignore_ascii_case("localhost")
            || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        (self.loopback && local)
            || self
                .names
                .iter()
                .any(|name| host.eq_ignore_ascii_case(name))
    }
}

/// Whether a browser sends the request on behalf of a foreign web page. `Sec-Fetch-Site: none` stands for an address that the
/// user has entered (<https://www.w3.org/TR/fetch-metadata/>).
fn is_from_foreign_page(headers: &HeaderMap) -> bool {
    let mut sites = headers.get_all("sec-fetch-site").iter();
    headers.contains_key(ORIGIN) || sites.any(|site| site != "none" && site != "same-origin")
}

/// Returns the host in `host`, `host:port`, `[v6]` or `[v6]:port`, and `None` for anything else.
fn host_of(authority: &str) -> Option<&str> {
    let (host, port) = match authority.strip_prefix('[') {
        Some(rest) => rest.split_once(']')?,
        None => match authority.find(':') {
            Some(colon) => authority.split_at(colon),
            None => (authority, ""),
        },
    };
    let is_valid_port = port.is_empty()
        || port
            .strip_prefix(':')
            .is_some_and(|digits| digits.is_empty() || digits.parse::<u16>().is_ok());
    (is_valid_port && !host.is_empty() && !host.contains('@')).then_some(host)
}

fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let mut all = headers.get_all(AUTHORIZATION).iter();
    let value = all.next()?.as_bytes();
    if all.next().is_some() {
        return None;
    }
    let (scheme, token) = value.split_at_checked(7)?;
    scheme
        .eq_ignore_ascii_case(b"bearer ")
        .then(|| token.trim_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::settings::FlagValues;
    use http::HeaderValue;

    fn guard(address: &str, variables: &[(&str, &str)]) -> Guard {
        let settings =
            Settings::load_from(Pattern::WorkQueue, &FlagValues::new(), variables).unwrap();
        Guard::api(address.parse().unwrap(), &settings).unwrap()
    }

    fn ask(guard: &Guard, uri: &str, headers: &[(&'static str, &str)]) -> Result<Principal, Code> {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, HeaderValue::from_str(value).unwrap());
        }
        guard
            .check(&uri.parse().unwrap(), &map, None)
            .map(|identity| identity.principal)
            .map_err(|error| error.code)
    }

    #[test]
    fn loopback_accepts_only_its_own_host_names() {
        let guard = guard("127.0.0.1:7072", &[]);
        for good in [
            "localhost",
            "LOCALHOST:7072",
            "127.0.0.1:1",
            "127.0.0.1",
            "[::1]",
            "[::1]:7072",
        ] {
            assert!(ask(&guard, "/v1/info", &[("host", good)]).is_ok(), "{good}");
        }
        for bad in [
            "evil.example",
            "evil.example:7072",
            "localhost.evil.example",
            "127.0.0.1.evil.example",
            "evil.example@127.0.0.1",
            "127.0.0.1@evil.example",
            "",
            "[::1",
            "::1",
            "127.0.0.1:x",
            "10.0.0.1",
            "localhost, evil.example",
            "0.0.0.0",
        ] {
            assert_eq!(
                ask(&guard, "/v1/info", &[("host", bad)]),
                Err(Code::Forbidden),
                "{bad}"
            );
        }
        assert_eq!(ask(&guard, "/v1/info", &[]), Err(Code::Forbidden));
        let both = [("host", "localhost"), ("host", "evil.example")];
        assert_eq!(ask(&guard, "/v1/info", &both), Err(Code::Forbidden));
        // HTTP/2 requests contain the host in the URI.
        assert!(ask(&guard, "http://127.0.0.1:7072/v1/info", &[]).is_ok());
        assert!(ask(&guard, "http://evil.example/v1/info", &[]).is_err());
        assert!(
            ask(
                &guard,
                "http://127.0.0.1/v1/info",
                &[("host", "evil.example")]
            )
            .is_err()
        );
    }

    #[test]
    fn web_pages_are_rejected_on_loopback() {
        let guard = guard("[::1]:7072", &[]);
        for origin in ["http://evil.example", "null", "http://127.0.0.1:7072"] {
            let headers = [("host", "[::1]:7072"), ("origin", origin)];
            assert_eq!(ask(&guard, "/", &headers), Err(Code::Forbidden), "{origin}");
        }
        for (site, good) in [
            ("none", true),
            ("same-origin", true),
            ("same-site", false),
            ("cross-site", false),
        ] {
            let headers = [("host", "[::1]:7072"), ("sec-fetch-site", site)];
            assert_eq!(ask(&guard, "/", &headers).is_ok(), good, "{site}");
        }
    }

    #[test]
    fn non_loopback_listeners_need_a_list_of_host_names() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "s".repeat(40)).unwrap();
        let path = file.path().to_str().unwrap();
        let bearer = format!("Bearer {}", "s".repeat(40));
        let open = guard("0.0.0.0:7072", &[("QUORATE_TOKEN_FILE", path)]);
        assert!(
            ask(
                &open,
                "/",
                &[("host", "any.example"), ("authorization", &bearer)]
            )
            .is_ok()
        );
        let named = guard(
            "0.0.0.0:7072",
            &[
                ("QUORATE_TOKEN_FILE", path),
                ("QUORATE_ALLOWED_HOSTS", "queue.example,[fd00::1]"),
            ],
        );
        for (host, good) in [
            ("queue.example:80", true),
            ("[fd00::1]:1", true),
            ("other.example", false),
        ] {
            let headers = [("host", host), ("authorization", bearer.as_str())];
            assert_eq!(ask(&named, "/", &headers).is_ok(), good, "{host}");
        }
    }

    #[test]
    fn every_path_except_the_health_check_requires_a_token() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "s".repeat(40)).unwrap();
        let guard = guard(
            "127.0.0.1:1",
            &[("QUORATE_TOKEN_FILE", file.path().to_str().unwrap())],
        );
        let good = format!("bearer {}", "s".repeat(40));
        for path in [
            "/",
            "/v1/info",
            "/healthz",
            "/v1/jobs/grpc.health.v1.Health/Check",
            "/grpc.health.v1.Health/Check/",
            "/grpc.health.v1.Health/Watch",
        ] {
            let refused = ask(&guard, path, &[("host", "localhost")]);
            assert_eq!(refused, Err(Code::Unauthenticated), "{path}");
            let principal = ask(
                &guard,
                path,
                &[("host", "localhost"), ("authorization", &good)],
            );
            assert!(principal.unwrap().0.starts_with("token:"));
        }
        assert!(ask(&guard, OPEN_PATH, &[("host", "localhost")]).is_ok());
        for bad in [
            "",
            "Bearer",
            "Bearer ",
            "Basic c3M=",
            "Bearer wrong",
            &"s".repeat(40),
        ] {
            let headers = [("host", "localhost"), ("authorization", bad)];
            assert_eq!(
                ask(&guard, "/", &headers),
                Err(Code::Unauthenticated),
                "{bad:?}"
            );
        }
        let twice = [
            ("host", "localhost"),
            ("authorization", good.as_str()),
            ("authorization", good.as_str()),
        ];
        assert_eq!(ask(&guard, "/", &twice), Err(Code::Unauthenticated));
    }

    #[test]
    fn a_certificate_replaces_the_token_only_for_the_scaler_of_a_queue() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "s".repeat(40)).unwrap();
        let variables = [("QUORATE_TOKEN_FILE", file.path().to_str().unwrap())];
        let (scaler, keda) = (
            format!("{SCALER_PREFIX}IsActive"),
            Principal("cert:keda".into()),
        );
        let passes = |pattern, path: &str, certified| {
            let settings = Settings::load_from(pattern, &FlagValues::new(), &variables).unwrap();
            let guard = Guard::api("0.0.0.0:1".parse().unwrap(), &settings).unwrap();
            guard
                .check(&path.parse().unwrap(), &HeaderMap::new(), certified)
                .is_ok()
        };
        assert!(passes(Pattern::WorkQueue, &scaler, Some(&keda)));
        assert!(!passes(Pattern::WorkQueue, &scaler, None));
        assert!(!passes(Pattern::WorkQueue, "/v1/queues", Some(&keda)));
        assert!(!passes(Pattern::ScatterGather, &scaler, Some(&keda)));
    }

    #[test]
    fn a_certificate_counts_only_if_the_roles_file_lists_it_and_there_is_no_token() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let hash = token_hash(b"t");
        let text = format!("[app]\ncertificates = ['app']\n[user]\ntokens = ['{hash}']");
        std::fs::write(file.path(), text).unwrap();
        let path = file.path().to_str().unwrap();
        let variables =
            ["ROLES_FILE", "TLS_CERT", "TLS_KEY", "TLS_CA"].map(|it| format!("QUORATE_{it}"));
        let guard = guard(
            "0.0.0.0:1",
            &variables.each_ref().map(|name| (&**name, path)),
        );
        let who = |certificate: &str, header: Option<(http::HeaderName, &str)>| {
            let header = header.map(|(name, value)| (name, value.parse().unwrap()));
            let (headers, certified) =
                (HeaderMap::from_iter(header), Principal(certificate.into()));
            match guard.check(&Uri::default(), &headers, Some(&certified)) {
                Ok(identity) => identity.principal.0.to_string(),
                Err(error) => error.code.to_string(),
            }
        };
        assert_eq!(who("cert:app", None), "client:app");
        assert_eq!(who("cert:other", None), "unauthenticated");
        assert_eq!(
            who("cert:app", Some((AUTHORIZATION, "Bearer t"))),
            "client:user"
        );
        for bad in [
            "Bearer wrong",
            "Basic t",
            "Bearer cert:app",
            &format!("Bearer {hash}"),
        ] {
            assert_eq!(
                who("cert:app", Some((AUTHORIZATION, bad))),
                "unauthenticated"
            );
        }
        assert_eq!(
            who("cert:app", Some((ORIGIN, "https://evil.example"))),
            "forbidden"
        );
    }

    proptest::proptest! {
        #[test]
        fn nothing_but_loopback_passes_for_loopback(host in "[a-z0-9.:@\\[\\]]{0,24}") {
            // No header causes a panic, and only localhost and loopback addresses are accepted.
            let guard = guard("127.0.0.1:7072", &[]);
            if ask(&guard, "/", &[("host", &host)]).is_ok() {
                let name = host_of(&host).unwrap();
                proptest::prop_assert!(name == "localhost" || name.starts_with("127.") || name == "::1"
                    || name.parse::<std::net::Ipv6Addr>().is_ok_and(|ip| ip.is_loopback()));
            }
        }
    }
}
