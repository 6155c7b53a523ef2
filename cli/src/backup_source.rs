//! Reads a backup from a file or from a bucket, in one pass and without a local copy.

use crate::errors::{Failure, Outcome};
use crate::runtime::{cannot_start, on_this_thread};
use bytes::Bytes;
use futures::TryStreamExt as _;
use quorate_core::error::{Error, Kind};
use quorate_core::node::backup::{Backup, BucketLocation, RestoreError};
use quorate_core::service::BackupStream;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use tokio::runtime::Runtime;

/// Passes the backup at a location to `consume`. Returns its result, and the path or the URL of the backup. The URL of a folder
/// stands for its newest backup of these patterns.
pub(crate) fn read<T>(
    location: &Path,
    patterns: &[&str],
    consume: impl FnOnce(Backup) -> Result<T, RestoreError>,
) -> Outcome<(T, PathBuf)> {
    let Some(bucket) = BucketLocation::open(location).map_err(Failure::config)? else {
        let consumed = Backup::open(location).and_then(consume);
        return Ok((consumed?, location.to_owned()));
    };
    let runtime = on_this_thread().map_err(cannot_start)?;
    let opened = runtime.block_on(bucket.read(patterns));
    let (url, chunks) = opened.map_err(|error| failure_of(&error))?;
    let error = Arc::new(OnceLock::new());
    let download = Download {
        chunks,
        runtime,
        rest: Bytes::new(),
        error: Arc::clone(&error),
    };
    let consumed = Backup::new(url.display().to_string(), download).and_then(consume);
    match error.get() {
        Some(error) => Err(failure_of(error)),
        None => Ok((consumed?, url)),
    }
}

/// An outage has its own exit code, so that a script does not mistake it for a bad backup or setting.
pub(crate) fn failure_of(error: &Error) -> Failure {
    match error.outcome {
        Kind::Rejected => Failure::config(&error.detail),
        Kind::Retryable | Kind::Unknown => Failure::temporary(&error.detail),
    }
}

struct Download {
    chunks: BackupStream,
    runtime: Runtime,
    /// The part of the last chunk that is not read yet.
    rest: Bytes,
    error: Arc<OnceLock<Error>>,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self.runtime.block_on(self.chunks.try_next()) {
                Ok(Some(chunk)) => self.rest = chunk,
                Ok(None) => return Ok(0),
                Err(error) => {
                    return Err(io::Error::other(
                        self.error.get_or_init(|| error).to_string(),
                    ));
                }
            }
        }
        let taken = self.rest.split_to(buffer.len().min(self.rest.len()));
        buffer[..taken.len()].copy_from_slice(&taken);
        Ok(taken.len())
    }
}
