//! The process and its host: clocks, threads, memory, files, signals, child processes and traces.

pub mod background;
#[doc(hidden)]
pub mod buckets;
pub mod clock;
#[doc(hidden)]
pub mod encoding;
pub mod files;
#[cfg(any(feature = "replica", feature = "server"))]
pub(crate) mod memory;
pub mod output;
#[doc(hidden)]
pub mod random;
#[cfg(unix)]
pub mod signals;
pub mod standalone;
#[cfg(feature = "supervisor")]
pub mod supervisor;
#[doc(hidden)]
#[allow(
    missing_docs,
    reason = "the file for Linux describes the names of all systems"
)]
pub mod system;
pub mod trace;
