//! Writes a backup to a file.

use super::BackupHeader;
use super::check::checked;
use crate::draft::{self, Draft};
use crate::error::{Code, Error};
use crate::service::BackupStream;
use crate::types::ClusterId;
use futures::TryStreamExt as _;
use std::io;
use std::path::{Path, PathBuf};
use tokio::fs::{self, File};
use tokio::io::AsyncWriteExt as _;

/// The prefix of the file names of incomplete backups.
pub(super) const INCOMPLETE: &str = ".quorate-incomplete-";

/// The suffix of the names that are generated for backups in a directory or a bucket.
pub(super) const SUFFIX: &str = ".backup";

/// The number of bytes between syncs. A single sync of a large file would block a log on the same disk.
const SYNC_AFTER_BYTES: usize = 4 << 20;

/// Returns the prefix of the file names of a cluster's backups. The time of the backup in milliseconds follows the prefix.
pub(super) fn prefix(pattern: &str, cluster: ClusterId) -> String {
    let pattern = pattern.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    format!("{pattern}-{cluster}-")
}

/// Returns the generated name of a backup.
pub(super) fn name(header: &BackupHeader) -> String {
    let prefix = prefix(&header.pattern, header.cluster);
    format!("{prefix}{}{SUFFIX}", header.time.0)
}

/// Splits a generated name into its [`prefix`] and its time in milliseconds.
pub(super) fn split_name(name: &str) -> Option<(&str, u64)> {
    let stem = name.strip_suffix(SUFFIX).filter(|it| !it.contains('/'))?;
    let (prefix, time) = stem.split_at(stem.rfind('-')? + 1);
    Some((prefix, time.parse().ok()?))
}

/// Converts an error of the file system.
pub(super) fn unwritable(path: &Path, error: &io::Error) -> Error {
    let problem = format!("cannot write a backup to {}: {error}", path.display());
    match error.kind() {
        io::ErrorKind::StorageFull => {
            Error::new(Code::StorageFull, format!("{problem}; free space there"))
        }
        _ => Error::invalid(format!(
            "{problem}; name a directory that exists and that this user can write"
        )),
    }
}

/// Writes a backup to the file `target`, or to a new file in it if it is a directory. Only the owner can read the file. It is
/// written under a temporary name, and renamed after it is synced and its checksums are verified. Returns its path and its
/// header.
///
/// # Errors
/// The backup is incomplete, or the file cannot be written. An existing file is then unchanged. If the backup
/// [lacks damaged data](BackupHeader::lacks), it is stored with `.partial` after its name, and the error is `data_lost`.
pub async fn save(backup: BackupStream, target: &Path) -> Result<(PathBuf, BackupHeader), Error> {
    let failed = |error: io::Error| unwritable(target, &error);
    let is_directory = match fs::metadata(target).await {
        Ok(found) if !found.is_file() && !found.is_dir() => {
            return Err(failed(io::Error::other(
                "it is neither a file nor a directory",
            )));
        }
        found => found.is_ok_and(|found| found.is_dir()),
    };
    let target = std::path::absolute(target).map_err(failed)?;
    let dir = target.parent().filter(|_| !is_directory).unwrap_or(&target);
    let temporary = dir.join(format!("{INCOMPLETE}{:016x}", rand::random::<u64>()));
    let draft = Draft::create(&temporary, draft::PRIVATE).map_err(failed)?;
    let mut file = File::from_std(draft.file().try_clone().map_err(failed)?);
    let (header, mut backup) = checked(backup).await?;
    let mut unsynced = 0;
    while let Some(chunk) = backup.try_next().await? {
        file.write_all(&chunk).await.map_err(failed)?;
        unsynced += chunk.len();
        if unsynced >= SYNC_AFTER_BYTES {
            sync(&mut file).await.map_err(failed)?;
            unsynced = 0;
        }
    }
    sync(&mut file).await.map_err(failed)?;

    let mut path = if is_directory {
        dir.join(name(&header))
    } else {
        target.clone()
    };
    path.as_mut_os_string().push(header.name_suffix());
    let to = path.clone();
    let renamed = tokio::task::spawn_blocking(move || draft.rename(&to)).await;
    renamed
        .map_err(|error| failed(error.into()))?
        .map_err(failed)?;
    let dir = File::open(dir).await.map_err(failed)?;
    dir.sync_all().await.map_err(failed)?;
    header.stored_at(path)
}

/// Syncs a file. It is flushed first, because only `flush` reports the failure of the last write.
async fn sync(file: &mut File) -> io::Result<()> {
    file.flush().await?;
    file.sync_data().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use futures::{StreamExt as _, stream};

    #[tokio::test]
    async fn an_incomplete_backup_leaves_the_earlier_file_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, "earlier").unwrap();
        let chunk = || Ok(Bytes::from_static(b"QFR"));
        for chunks in [
            vec![chunk()],
            vec![chunk(), Err(Error::invalid("interrupted"))],
        ] {
            save(stream::iter(chunks).boxed(), &path).await.unwrap_err();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), "earlier");
            assert_eq!(dir.path().read_dir().unwrap().count(), 1);
        }
    }
}
