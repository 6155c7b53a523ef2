//! Binds listeners and enforces the bind rules.
//!
//! All listeners bind to loopback by default. The *bind rules* forbid a listener on a non-loopback address if anyone could change
//! data through it. An API therefore needs authentication there, and a listener for replicas needs TLS. Otherwise, the container
//! does not start.

use crate::connections::{self, BACKLOG};
use crate::runtime::exit::Failure;
use crate::runtime::settings::{Address, Settings};
use crate::standalone::Setting;
use std::io::ErrorKind;
use std::net::SocketAddr;
use tokio::net::TcpListener;

/// The settings that encrypt the connections of the API.
const TLS: Setting = Setting(
    "QUORATE_TLS_CERT and QUORATE_TLS_KEY",
    "ApiConfig::with_tls",
);

/// The settings with which the API authenticates its clients.
const TOKEN_FILE: Setting = Setting(
    "QUORATE_TOKEN_FILE (--token-file)",
    "ApiConfig::with_token_file",
);
const CLIENT_CA: Setting = Setting("QUORATE_TLS_CA", "CertFiles::ca in ApiConfig::with_tls");

/// The reaction to a listener that violates the bind rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BindPolicy {
    /// The container does not start.
    Enforce,
    /// The container logs a warning. For `quorate dev`.
    Warn,
}

impl BindPolicy {
    fn violated(self, reason: String) -> Result<(), Failure> {
        match self {
            Self::Enforce => Err(Failure::config(reason)),
            Self::Warn => {
                tracing::warn!("{reason}");
                Ok(())
            }
        }
    }
}

/// Checks the rule for the address of the API listener.
pub(in crate::runtime) fn check_api(
    api: SocketAddr,
    settings: &Settings,
    policy: BindPolicy,
) -> Result<(), Failure> {
    if api.ip().is_loopback() || settings.tls_ca.is_some() {
        return Ok(());
    }
    if settings.requires_credentials() {
        if settings.tls_cert.is_none() {
            tracing::warn!(
                %api,
                "tokens are sent without encryption; set {TLS} unless only trusted hosts are on that network"
            );
        }
        return Ok(());
    }
    policy.violated(format!(
        "listen is {api}, a non-loopback address, where anyone could change anything; set {TOKEN_FILE} \
         to a file with a secret token or {CLIENT_CA} to the certificate authority of your clients, or listen on 127.0.0.1"
    ))
}

/// Checks the rule for the address of the listener between replicas.
#[cfg(feature = "replica")]
pub(in crate::runtime) fn check_peer(
    peer: SocketAddr,
    settings: &Settings,
    policy: BindPolicy,
) -> Result<(), Failure> {
    if peer.ip().is_loopback() || settings.insecure_peers || settings.peer_tls().is_some() {
        return Ok(());
    }
    policy.violated(format!(
        "peer_listen is {peer}, a non-loopback address, without TLS between replicas; set QUORATE_PEER_TLS_CERT, _KEY and \
         _CA (`quorate cluster certs` creates the files), or QUORATE_INSECURE_PEERS=1 if only the replicas can reach that \
         network, or listen on 127.0.0.1"
    ))
}

/// Resolves the address in the setting `name`. If a host name has several addresses, the first one is used.
pub(in crate::runtime) fn resolve(name: &str, address: &Address) -> Result<SocketAddr, Failure> {
    address.resolve().map_err(|error| {
        Failure::unavailable(format!(
            "{name}: cannot resolve {address}: {error}; use an IP address, or 0.0.0.0 for all interfaces"
        ))
    })
}

/// Returns a listener and its local address. Uses `bound` if it is given, and otherwise binds `address`, the value of the setting
/// `name`.
pub(in crate::runtime) fn open(
    name: &str,
    bound: Option<std::net::TcpListener>,
    address: &Address,
) -> Result<(SocketAddr, TcpListener), Failure> {
    let unusable = |error: std::io::Error| Failure::unavailable(format!("{name}: {error}"));
    let listener = match bound {
        Some(listener) => {
            let socket = socket2::SockRef::from(&listener);
            socket.listen(BACKLOG.into()).map_err(unusable)?;
            listener.set_nonblocking(true).map_err(unusable)?;
            TcpListener::from_std(listener).map_err(unusable)?
        }
        None => bind(name, resolve(name, address)?)?,
    };
    Ok((listener.local_addr().map_err(unusable)?, listener))
}

/// Binds a listener for the setting `name`.
///
/// # Errors
/// The address is in use or not available.
pub fn bind(name: &str, address: SocketAddr) -> Result<TcpListener, Failure> {
    connections::listen(address).map_err(|error| {
        let reason = why_unavailable(address, &error);
        Failure::unavailable(format!(
            "cannot listen on {address}: {reason}; set QUORATE_{} (--{}) to another address",
            name.to_uppercase(),
            name.replace('_', "-")
        ))
    })
}

/// Explains the error of binding an address.
pub(in crate::runtime) fn why_unavailable(address: SocketAddr, error: &std::io::Error) -> String {
    let port = address.port();
    match error.kind() {
        ErrorKind::AddrInUse => format!(
            "port {port} is in use by another process (`ss -ltnp 'sport = :{port}'` shows it)"
        ),
        ErrorKind::PermissionDenied => {
            format!("this user may not bind port {port}; ports from 1024 need no privileges")
        }
        ErrorKind::AddrNotAvailable => format!("{} is not an address of this host", address.ip()),
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::exit::Exit;
    use crate::runtime::settings::{FlagValues, Pattern};

    fn settings(variables: &[(&str, &str)]) -> Settings {
        Settings::load_from(Pattern::WorkQueue, &FlagValues::new(), variables).unwrap()
    }

    #[test]
    fn an_unprotected_api_is_rejected_with_the_reason() {
        let open: SocketAddr = "0.0.0.0:7072".parse().unwrap();
        let local: SocketAddr = "127.0.0.1:7072".parse().unwrap();
        let plain = settings(&[]);
        let refusal = check_api(open, &plain, BindPolicy::Enforce).unwrap_err();
        assert_eq!(refusal.exit, Exit::Config);
        assert!(refusal.message.contains("with_token_file"), "{refusal}");
        assert!(check_api(open, &plain, BindPolicy::Warn).is_ok());
        assert!(check_api(local, &plain, BindPolicy::Enforce).is_ok());
        let token = settings(&[("QUORATE_TOKEN_FILE", "/run/token")]);
        assert!(check_api(open, &token, BindPolicy::Enforce).is_ok());
    }

    #[cfg(feature = "replica")]
    #[test]
    fn unprotected_peers_need_an_explicit_setting() {
        let open: SocketAddr = "10.0.0.1:7272".parse().unwrap();
        assert!(check_peer(open, &settings(&[]), BindPolicy::Enforce).is_err());
        let insecure = settings(&[("QUORATE_INSECURE_PEERS", "1")]);
        assert!(check_peer(open, &insecure, BindPolicy::Enforce).is_ok());
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_burst_of_connections_waits_in_the_queue_of_each_listener() {
        let limit = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
        let burst = limit.trim().parse::<usize>().unwrap().min(200);
        let given = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        for bound in [Some(given), None] {
            let any_port = settings(&[("QUORATE_LISTEN", "127.0.0.1:0")]).listen;
            let (address, _listener) = open("listen", bound, &any_port).unwrap();
            // Nothing accepts, so a connection that does not fit into the queue is never established.
            for _ in 0..burst {
                let limit = std::time::Duration::from_secs(20);
                std::net::TcpStream::connect_timeout(&address, limit).unwrap();
            }
        }
    }

    #[tokio::test]
    async fn a_port_in_use_names_the_setting_to_change() {
        let first = bind("listen", "127.0.0.1:0".parse().unwrap()).unwrap();
        let refusal = bind("listen", first.local_addr().unwrap()).unwrap_err();
        assert_eq!(refusal.exit, Exit::Unavailable);
        assert!(refusal.message.contains("in use"), "{refusal}");
        assert!(
            refusal.message.contains("QUORATE_LISTEN (--listen)"),
            "{refusal}"
        );
    }
}
