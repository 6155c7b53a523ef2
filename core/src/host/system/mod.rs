//! Everything that differs between Linux, macOS and Windows. The file of each system has the same names.
//!
//! Windows has only what clients need. `make portability` compiles the files of the other systems, and docs/platforms.md lists
//! the guarantees that they lack.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(target_os = "macos")]
pub use macos::*;
#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;

#[cfg(not(any(target_os = "linux", target_os = "macos", windows)))]
compile_error!("Quorate supports Linux, macOS and Windows");

/// Identifies a version of a file.
pub(crate) type Stamp = (u64, i128, u64);
