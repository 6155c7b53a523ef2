//! The parameters of libpq that have no effect here. A value is refused only if it demands something that would not hold.

use super::parameters::Parameters;
use super::{Host, Url, invalid};
use quorate_core::Error;
use tokio_postgres::config::ChannelBinding;

const HARMLESS: &[&str] = &[
    // The driver always uses UTF-8 and the oldest protocol.
    "client_encoding",
    "max_protocol_version",
    // These only serve speed and debugging.
    "sslcompression",
    "sslkeylogfile",
    // A login that needs one of these fails with its own error.
    "gssdelegation",
    "gsslib",
    "krbsrvname",
    "oauth_client_id",
    "oauth_client_secret",
    "oauth_issuer",
    "oauth_scope",
    "scram_client_key",
    "scram_server_key",
    "sslpassword",
];

const HARMLESS_VALUES: &[(&str, &[&str])] = &[
    ("gssencmode", &["disable", "prefer"]),
    ("min_protocol_version", &["3.0"]),
    ("replication", &["", "0", "false", "no", "off"]),
    // The store always chooses the primary, which the other values exclude.
    (
        "target_session_attrs",
        &["any", "primary", "read-write", "prefer-standby"],
    ),
];

/// The values of `require_auth`. The driver supports the first four.
const METHODS: &[&str] = &[
    "scram-sha-256",
    "md5",
    "password",
    "none",
    "gss",
    "sspi",
    "oauth",
];

pub(super) fn check(parameters: &mut Parameters, url: &Url) -> Result<(), Error> {
    for key in HARMLESS {
        parameters.take(key);
    }
    for (key, values) in HARMLESS_VALUES {
        parameters.choice(
            key,
            &Vec::from_iter(values.iter().map(|value| (*value, ()))),
        )?;
    }
    for key in ["sslcrl", "sslcrldir"] {
        if parameters.text(key).is_some() && url.tls.verifies() {
            return Err(invalid(format!(
                "revocation lists are not supported; remove {key}, or check them in a proxy"
            )));
        }
    }
    if parameters.text("requirepeer").is_some() && url.hosts.iter().any(Host::is_socket) {
        return Err(invalid(
            "requirepeer is not supported; remove it, and put the socket into a directory in which only the server can write",
        ));
    }
    let must_bind = url.config.get_channel_binding() == ChannelBinding::Require;
    let possible = if must_bind {
        &METHODS[..1]
    } else {
        &METHODS[..4]
    };
    match parameters.text("require_auth") {
        Some(list) if !allows_all(&list, possible) => Err(invalid(
            "this require_auth cannot be enforced; use require_auth=scram-sha-256 with channel_binding=require, or remove it",
        )),
        _ => Ok(()),
    }
}

/// Whether a value of `require_auth` is valid and allows each of the methods. Either all its items are negated, or none.
fn allows_all(list: &str, methods: &[&str]) -> bool {
    let is_negated = list.starts_with('!');
    let prefix = if is_negated { "!" } else { "" };
    let listed = Vec::from_iter(
        list.split(',')
            .map(|item| item.strip_prefix(prefix).unwrap_or_default()),
    );
    listed.iter().all(|item| METHODS.contains(item))
        && methods
            .iter()
            .all(|method| listed.contains(method) != is_negated)
}
