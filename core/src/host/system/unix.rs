//! The functions that Linux and macOS have in common.

use super::Stamp;
use crate::output::Destination;
use crate::types::MonoInstant;
use rustix::fs::StatVfsMountFlags;
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};
use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

pub(super) fn read_clock(clock: ClockId) -> MonoInstant {
    let t = clock_gettime(clock);
    let seconds = u64::try_from(t.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(t.tv_nsec).unwrap_or(0);
    MonoInstant(seconds.saturating_mul(1_000_000_000).saturating_add(nanos))
}

/// Reads the clock of a leader's timers.
pub(crate) fn timer_clock() -> MonoInstant {
    read_clock(ClockId::Monotonic)
}

/// Returns the name of this host.
pub fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

/// Writes without the lock and the buffer of the standard library, which a blocked thread would hold. Returns the number of bytes
/// that it has written, or `None` if the reader has closed the pipe or the terminal.
pub(crate) fn write_output(to: Destination, text: &[u8]) -> Option<usize> {
    let written = match to {
        Destination::Stdout => rustix::io::write(io::stdout(), text),
        Destination::Stderr => rustix::io::write(io::stderr(), text),
    };
    match written {
        Err(Errno::PIPE | Errno::IO | Errno::BADF) => None,
        written => Some(written.unwrap_or(0)),
    }
}

impl AsRawFd for Destination {
    fn as_raw_fd(&self) -> RawFd {
        match self {
            Self::Stdout => io::stdout().as_raw_fd(),
            Self::Stderr => io::stderr().as_raw_fd(),
        }
    }
}

/// Returns the inode, the change time and the size. The inode is needed because Kubernetes updates a secret by replacing the file
/// behind a symbolic link.
pub(crate) fn stamp(file: &Metadata) -> Stamp {
    let changed = i128::from(file.ctime()) * 1_000_000_000 + i128::from(file.ctime_nsec());
    (file.ino(), changed, file.len())
}

/// Whether every user can read a file, although its owner could change that.
pub(crate) fn is_public(path: &Path) -> bool {
    match (std::fs::metadata(path), rustix::fs::statvfs(path)) {
        (Ok(file), Ok(mount)) => is_public_on(file.mode(), mount.f_flag),
        _ => false,
    }
}

/// A read-only mount is an exception, because the mode cannot be changed there. Kubernetes mounts a Secret like that, with the
/// mode 0644, and only into the containers that need it.
fn is_public_on(mode: u32, mount: StatVfsMountFlags) -> bool {
    mode & 0o004 != 0 && !mount.contains(StatVfsMountFlags::RDONLY)
}

/// Makes the names in a directory durable.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    super::sync_all(&File::open(path)?)
}

/// Returns the path of a `file:` URL, from the decoded bytes that begin with its third slash.
pub fn url_path(bytes: Vec<u8>) -> Option<PathBuf> {
    Some(OsString::from_vec(bytes).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_public_only_on_a_writable_mount() {
        let (writable, read_only) = (StatVfsMountFlags::NOSUID, StatVfsMountFlags::RDONLY);
        assert!(is_public_on(0o644, writable));
        assert!(!is_public_on(0o640, writable));
        assert!(!is_public_on(0o644, writable | read_only));
    }
}
