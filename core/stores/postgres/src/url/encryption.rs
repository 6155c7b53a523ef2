//! Reads the parameters for TLS.

use super::invalid;
use super::parameters::Parameters;
use crate::tls::{Mode, Tls};
use quorate_core::Error;
use rustls::SupportedProtocolVersion;
use rustls::version::{TLS12, TLS13};
use std::path::PathBuf;
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, SslNegotiation};

const SWITCH: &[(&str, bool)] = &[
    ("", false),
    ("0", false),
    ("1", true),
    ("false", false),
    ("true", true),
];
const BINDINGS: &[(&str, ChannelBinding)] = &[
    ("disable", ChannelBinding::Disable),
    ("prefer", ChannelBinding::Prefer),
    ("require", ChannelBinding::Require),
];
/// The values of `sslcertmode`, and whether there must or must not be a client certificate.
const CERT_MODES: &[(&str, Option<bool>)] = &[
    ("disable", Some(false)),
    ("allow", None),
    ("require", Some(true)),
];
/// The versions of TLS with their minor numbers.
const VERSIONS: &[(&str, Option<u8>)] = &[
    ("", None),
    ("TLSv1", Some(0)),
    ("TLSv1.1", Some(1)),
    ("TLSv1.2", Some(2)),
    ("TLSv1.3", Some(3)),
];

pub(super) fn read(parameters: &mut Parameters, config: &mut Config) -> Result<Tls, Error> {
    let mut tls = Tls {
        mode: Mode::default(),
        roots: parameters.text("sslrootcert").map(PathBuf::from),
        cert: parameters.text("sslcert").map(PathBuf::from),
        key: parameters.text("sslkey").map(PathBuf::from),
        sends_name: parameters.choice("sslsni", SWITCH)?.unwrap_or(true),
        versions: versions(parameters)?,
    };
    match parameters.choice("sslcertmode", CERT_MODES)?.flatten() {
        Some(false) => (tls.cert, tls.key) = (None, None),
        // That the server asks for the certificate would prove nothing, so it is not checked.
        Some(true) if tls.cert.is_none() => {
            return Err(invalid(
                "sslcertmode=require needs a client certificate; add sslcert and sslkey",
            ));
        }
        _ => {}
    }
    tls.set_mode(parameters.choice("sslmode", Mode::NAMES)?)
        .map_err(invalid)?;
    if parameters.choice("requiressl", SWITCH)? == Some(true) {
        tls.mode = tls.mode.max(Mode::Require);
    }
    if parameters.choice("sslnegotiation", &[("postgres", false), ("direct", true)])? == Some(true)
    {
        if tls.mode < Mode::Require {
            return Err(invalid(
                "sslnegotiation=direct needs TLS; add sslmode=require",
            ));
        }
        config.ssl_negotiation(SslNegotiation::Direct);
    }
    if let Some(binding) = parameters.choice("channel_binding", BINDINGS)? {
        config.channel_binding(binding);
    }
    Ok(tls)
}

fn versions(parameters: &mut Parameters) -> Result<Vec<&'static SupportedProtocolVersion>, Error> {
    let min = parameters.choice("ssl_min_protocol_version", VERSIONS)?;
    let max = parameters.choice("ssl_max_protocol_version", VERSIONS)?;
    match (min.flatten(), max.flatten()) {
        (_, Some(0 | 1)) | (Some(3), Some(2)) => Err(invalid(
            "ssl_max_protocol_version is below TLSv1.2 or below ssl_min_protocol_version; raise it",
        )),
        (_, Some(2)) => Ok(vec![&TLS12]),
        (Some(3), _) => Ok(vec![&TLS13]),
        _ => Ok(rustls::DEFAULT_VERSIONS.to_vec()),
    }
}
