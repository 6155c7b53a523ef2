//! Creates the connection pool from the settings. Roots, gates and the command line use it to call leaves and roots.

use crate::pool::{Admission, AdmissionCaps, Hosts, LeafUrl};
use quorate_core::runtime::{Failure, Settings};
use std::sync::Arc;

/// Returns a connection pool with the TLS settings. `url` is the name of a setting and the URL in it, which the pool must be
/// able to call.
///
/// # Errors
/// Files that cannot be used, or `https://` without a certificate authority.
pub fn hosts(settings: &Settings, url: Option<(&str, &LeafUrl)>) -> Result<Arc<Hosts>, Failure> {
    let mut caps = AdmissionCaps::default();
    // In a small container, the responses of leaves would otherwise end the process before they reach their limit.
    caps.bytes = caps.bytes.min(settings.available_memory() / 2);
    let admission = Admission::new(caps);
    match settings.servers_tls() {
        Some(files) => Ok(Hosts::secured(admission, &files)?),
        None => match url.filter(|(_, url)| url.is_secure()) {
            Some((field, _)) => Err(Failure::config(format!(
                "{field}: https:// needs a certificate authority: set QUORATE_SERVERS_CA (--servers-ca)"
            ))),
            None => Ok(Hosts::new(admission)),
        },
    }
}
