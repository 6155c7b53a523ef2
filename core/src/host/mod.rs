//! The process and its host: clocks, threads, memory, files, signals, child processes and traces.

pub mod background;
pub mod buckets;
pub mod clock;
pub mod draft;
pub mod encoding;
pub mod files;
#[cfg(any(feature = "replica", feature = "server"))]
pub(crate) mod memory;
pub mod output;
pub mod random;
#[cfg(unix)]
pub mod signals;
pub mod standalone;
#[cfg(feature = "supervisor")]
pub mod supervisor;
#[allow(
    missing_docs,
    reason = "the file for Linux describes the names of all systems"
)]
pub mod system;
pub mod trace;
