//! The errors of a data directory, with their remedies.

use super::frame::Broken;
use crate::codec::CodecError;
use crate::planted;
use crate::standalone::{NEEDS_API, REPLACE_NODE};
use crate::types::{LogIndex, NodeId};
use crate::value::DiskBug;
use rustix::io::Errno;
use std::io;

/// The `owner` in [`LogError::InUse`] if this process has the lock.
pub const THIS_PROCESS: &str = " in this process";

/// Names the user of a directory, and says how to end it.
fn describe_user(owner: &str) -> String {
    if owner == THIS_PROCESS {
        format!(
            "another replica{owner}; call shutdown() on its queue or election, or drop all handles and workers of it"
        )
    } else {
        format!("another process{owner}; stop that process")
    }
}

/// A failure of the log on disk.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// Another process uses the directory, or another node in this one.
    #[error("the data directory {dir} is in use by {}, or give this node a separate directory", describe_user(.owner))]
    InUse {
        /// The directory.
        dir: String,
        /// The process, if it is known: " (pid 7)".
        owner: String,
    },
    /// The directory contains foreign files, which are files that Quorate did not create.
    #[error(
        "the data directory contains {file:?}, which does not belong to Quorate; give this node an empty directory or its previous one"
    )]
    Foreign {
        /// The first foreign file.
        file: String,
    },
    /// Synced data is damaged or missing.
    #[error("{file} is corrupt at byte {offset}: {what}; {REPLACE_NODE}{NEEDS_API}")]
    Corrupt {
        /// The file.
        file: String,
        /// The offset of the damage.
        offset: u64,
        /// The kind of damage.
        what: String,
    },
    /// A newer version wrote the file.
    #[error("{file} cannot be read: {source}")]
    Newer {
        /// The file.
        file: String,
        /// The value that this version cannot decode.
        source: CodecError,
    },
    /// The directory belongs to another node.
    #[error(
        "the data directory belongs to node {found}, but this is node {configured}; use the directory of node {configured}, or set the node ID to {found}"
    )]
    OtherNode {
        /// The owner of the directory.
        found: NodeId,
        /// This node.
        configured: NodeId,
    },
    /// The directory belongs to another state machine.
    #[error(
        "the data directory belongs to {found}, but this node runs {configured}; give each pattern a separate directory"
    )]
    OtherMachine {
        /// The state machine of the directory.
        found: String,
        /// The state machine of this node.
        configured: &'static str,
    },
    /// The disk is full. Some file systems report this only when a file is synced or renamed. Earlier writes are unaffected,
    /// and the caller can retry.
    #[error("the disk is full ({what}); free space on the volume of the data directory")]
    Full {
        /// The operation.
        what: String,
    },
    /// There is no snapshot with this index. A newer one may have replaced it.
    #[error("there is no snapshot up to {index}; a newer one has probably replaced it")]
    NoSnapshot {
        /// The last index of the snapshot.
        index: LogIndex,
    },
    /// A write violates an invariant of raft, which is a bug. The log ignores the write.
    #[error("invalid write to the log: {what}; this is a bug in Quorate, please report it")]
    Invalid {
        /// The violated invariant.
        what: String,
    },
    /// The file system failed. The state of the disk is unknown.
    #[error(
        "{what}: {source}; check the disk (kernel log, SMART) and the permissions of the data directory"
    )]
    Io {
        /// The operation.
        what: String,
        /// The error of the system.
        source: io::Error,
    },
    /// An earlier write or sync failed, and the process must exit.
    #[error(
        "the log is closed because of an earlier failure ({first}); the process must restart and recover the log"
    )]
    Poisoned {
        /// The first failure.
        first: String,
    },
}

impl LogError {
    /// Whether the process must exit. It can continue after [`LogError::Full`] and [`LogError::NoSnapshot`].
    pub fn is_fatal(&self) -> bool {
        !matches!(self, Self::Full { .. } | Self::NoSnapshot { .. })
    }

    /// Whether a read has failed because of the process, and not because of its file.
    pub(super) fn is_temporary(&self) -> bool {
        let Self::Io { source, .. } = self else {
            return false;
        };
        let passing = [
            Errno::MFILE,
            Errno::NFILE,
            Errno::NOMEM,
            Errno::INTR,
            Errno::AGAIN,
        ];
        Errno::from_io_error(source).is_some_and(|it| passing.contains(&it))
            || (source.kind() == io::ErrorKind::PermissionDenied
                && planted::is_active(DiskBug::OpenErrorRetried))
    }

    /// Converts an error of the file system during the operation `what`.
    pub(super) fn io(what: impl Into<String>, source: io::Error) -> Self {
        let what = what.into();
        if matches!(
            source.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        ) {
            Self::Full { what }
        } else {
            Self::Io { what, source }
        }
    }

    /// Returns the error for damage in `file`.
    pub(super) fn corrupt(file: &str, offset: u64, what: impl Into<String>) -> Self {
        Self::Corrupt {
            file: file.to_owned(),
            offset,
            what: what.into(),
        }
    }

    /// Returns the error for bytes that are not a valid frame.
    pub(super) fn broken(file: &str, offset: u64, broken: Broken) -> Self {
        match broken {
            Broken::Damaged(what) => Self::corrupt(file, offset, what),
            Broken::Newer(error) => Self::undecodable(file, offset, error),
        }
    }

    /// Returns the error for the body of a valid frame that cannot be decoded.
    pub(super) fn undecodable(file: &str, offset: u64, error: CodecError) -> Self {
        match error {
            CodecError::Malformed(_) => {
                let what = format!(
                    "{error}, although its checksum is correct; if another version wrote it, run that one"
                );
                Self::corrupt(file, offset, what)
            }
            source => Self::Newer {
                file: file.to_owned(),
                source,
            },
        }
    }
}
