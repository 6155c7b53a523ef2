//! Helpers for local files that work on each system.

use std::io;

/// The beginning of the names of temporary files.
const TEMPORARY: &str = ".quorate-";

/// Returns a random name for a temporary file.
pub(crate) fn temporary_name() -> String {
    format!("{TEMPORARY}{:016x}", rand::random::<u64>())
}

/// Whether a name is that of a temporary file.
#[cfg(unix)]
pub(crate) fn is_temporary(name: &str) -> bool {
    name.starts_with(TEMPORARY)
}

/// Runs an operation that can block, for example on a network file system.
pub async fn blocking<T: Send + 'static>(
    operation: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(operation)
        .await
        .map_err(io::Error::other)?
}
