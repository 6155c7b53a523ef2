//! The oldest server that a client supports, and the advice for an older one.

use crate::error::{Code, Error, Hint};

/// The versions that ignore parts of today's requests, such as a filter, instead of rejecting them.
const UNSUPPORTED: [&str; 3] = ["0.1.0", "0.1.1", "0.1.2"];

/// Checks the version that a server, a sidecar or a root reports.
///
/// # Errors
/// `unimplemented` if it could execute another request than the one that it receives.
pub fn check(version: &str) -> Result<(), Error> {
    if !UNSUPPORTED.contains(&version) {
        return Ok(());
    }
    let problem = format!("the server has version {version}, and this client needs at least 0.1.3");
    Err(Error::new(Code::Unimplemented, problem).with_hint(upgrade_servers()))
}

/// Returns the advice for a client whose server is too old.
pub(super) fn upgrade_servers() -> Hint {
    Hint::page(
        "upgrade the servers and sidecars before their clients, as",
        "docs/upgrading.md",
        "describes",
    )
}
