//! Checkpoints: the files that a command leaves in `WORK_CHECKPOINT_DIR` for the next attempt.
//!
//! A command writes a file under another name and then renames it, so that the agent sees only complete files. Small
//! files are part of the checkpoint itself. The others go to the blob store under the prefix of the attempt, and the
//! checkpoint contains their references.

use super::files::{LocalFile, fetch, io_failure, list, open, read};
use super::workdir::CHECKPOINT;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_work_queue::files::{BlobError, Blobs};
use quorate_work_queue::internal::Dir;
use quorate_work_queue::machine::{Blob, Failure, limits};
use serde::{Deserialize, Serialize};
use std::io::Write as _;
use std::path::Path;

/// Maximum number of files in a checkpoint.
const FILES_MAX: usize = 32;
/// Maximum size of the files within the checkpoint itself. It leaves room for base64 and names.
const INLINE_BYTES_MAX: u64 = limits::RESULT_BYTES_MAX as u64 / 2;
/// The same without a blob store. Base64 needs a quarter of the checkpoint, and each name a kibibyte.
const WITHOUT_STORE_BYTES_MAX: u64 = (limits::INLINE_BYTES_MAX / 4 * 3 - FILES_MAX * 1024) as u64;
/// Suffixes of files that are still being written.
const UNFINISHED: [&str; 2] = [".tmp", ".part"];

#[derive(Serialize, Deserialize)]
struct Packed {
    version: u32,
    files: Vec<PackedFile>,
    /// In edition 2 of pipelines: the key of the job that has written the files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct PackedFile {
    name: String,
    #[serde(flatten)]
    content: Content,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Content {
    Base64(String),
    Blob(Blob),
}

const VERSION: u32 = 1;

/// The checkpoints of one attempt.
#[derive(Debug)]
pub(crate) struct Checkpoints {
    /// The directory of the attempt.
    dir: Dir,
    prefix: String,
    /// The files of the last checkpoint that the queue has stored.
    saved: Vec<LocalFile>,
    /// The files at the previous call of `changed`.
    seen: Vec<LocalFile>,
    /// The files and the content of a checkpoint that the queue has not confirmed. A retry does not copy these files again.
    unconfirmed: Option<(Vec<LocalFile>, Bytes)>,
    /// Counts the calls of `pack`, so that each stores its blobs under new names.
    number: u32,
    /// The key with which the checkpoints are marked, see [`has_key`].
    pub(super) key: Option<String>,
}

impl Checkpoints {
    /// Returns the checkpoints of an attempt whose blobs are stored under `prefix`. Call it after [`restore`].
    pub(crate) async fn new(dir: &Dir, prefix: &str) -> Self {
        let saved = finished_files(dir).await.unwrap_or_default();
        Self {
            seen: saved.clone(),
            saved,
            ..Self::empty(dir, prefix)
        }
    }

    /// Like [`Checkpoints::new`], for an attempt that had no checkpoint to restore.
    pub(crate) fn empty(dir: &Dir, prefix: &str) -> Self {
        Self {
            dir: dir.clone(),
            prefix: format!("{prefix}.checkpoint"),
            seen: Vec::new(),
            saved: Vec::new(),
            unconfirmed: None,
            number: 0,
            key: None,
        }
    }

    /// Returns the checkpoint to save, if the files changed since the last one. Unless `last` is set, the files must also be
    /// unchanged since the previous call, because a running command may still be writing them.
    pub(crate) async fn changed(
        &mut self,
        blobs: Option<&Blobs>,
        last: bool,
    ) -> Result<Option<Bytes>, Failure> {
        let current = finished_files(&self.dir).await?;
        let is_stable = current == self.seen;
        self.seen.clone_from(&current);
        if current == self.saved || !(is_stable || last) {
            return Ok(None);
        }
        if let Some((files, packed)) = &self.unconfirmed
            && *files == current
        {
            return Ok(Some(packed.clone()));
        }
        self.number += 1;
        let prefix = format!("{}/{}", self.prefix, self.number);
        let packed = self.pack(&current, blobs, &prefix).await?;
        self.unconfirmed = Some((current, packed.clone()));
        Ok(Some(packed))
    }

    /// Records that the queue has stored the last result of `changed`. Until then, `changed` returns it again.
    pub(crate) fn confirm(&mut self) {
        if let Some((files, _)) = self.unconfirmed.take() {
            self.saved = files;
        }
    }

    async fn pack(
        &self,
        files: &[LocalFile],
        blobs: Option<&Blobs>,
        prefix: &str,
    ) -> Result<Bytes, Failure> {
        let mut packed = Packed {
            version: VERSION,
            files: Vec::with_capacity(files.len()),
            key: self.key.clone(),
        };
        let mut left = blobs.map_or(WITHOUT_STORE_BYTES_MAX, |_| INLINE_BYTES_MAX);
        for LocalFile { name, .. } in files {
            let (file, size) = open(&self.dir, CHECKPOINT, name).await?;
            let content = if size <= left {
                left -= size;
                let bytes = read(file, size).await.map_err(io_failure(name))?;
                Content::Base64(STANDARD.encode(bytes))
            } else {
                let blobs = blobs.ok_or(BlobError::NoStore)?;
                Content::Blob(blobs.store_file(file, &format!("{prefix}/{name}")).await?)
            };
            let name = name.clone();
            packed.files.push(PackedFile { name, content });
        }
        // Strings and numbers always serialize.
        let bytes = serde_json::to_vec(&packed).unwrap_or_default();
        Ok(Bytes::from(bytes))
    }
}

/// Returns the files that are not being written.
async fn finished_files(dir: &Dir) -> Result<Vec<LocalFile>, Failure> {
    let mut files = list(dir, CHECKPOINT, FILES_MAX).await?;
    files.retain(|file| !UNFINISHED.iter().any(|end| file.name.ends_with(end)));
    Ok(files)
}

/// Whether a checkpoint was written under this key. Any other one contains the work of another command, script or parameter.
pub(super) fn has_key(data: &[u8], key: &str) -> bool {
    serde_json::from_slice::<Packed>(data).is_ok_and(|packed| packed.key.as_deref() == Some(key))
}

/// Restores the checkpoint of an earlier attempt in the directory of this one. A checkpoint in another format, for example
/// from a Rust worker, becomes the single file `checkpoint`.
pub(crate) async fn restore(data: &Bytes, dir: &Dir, blobs: Option<&Blobs>) -> Result<(), Failure> {
    let path = |name: &str| format!("{CHECKPOINT}/{name}");
    let write = |name: &str, bytes: &[u8]| {
        let file = dir.create_file(&path(name));
        let written = file.and_then(|mut file| file.write_all(bytes));
        written.map_err(io_failure(name))
    };
    let packed = match serde_json::from_slice::<Packed>(data) {
        Ok(packed) if packed.version == VERSION => packed,
        _ => return write("checkpoint", data),
    };
    for file in packed.files.into_iter().take(FILES_MAX) {
        let mut parts = file.name.split('/');
        if parts.any(|part| matches!(part, "" | "." | "..")) {
            continue;
        }
        match file.content {
            Content::Base64(text) => {
                write(&file.name, &STANDARD.decode(text).unwrap_or_default())?;
            }
            Content::Blob(blob) => {
                let blobs = blobs.ok_or(BlobError::NoStore)?;
                fetch(blobs, &blob, dir, &path(&file.name)).await?;
            }
        }
    }
    Ok(())
}

/// Restores a checkpoint in an empty directory without a blob store, for the fuzzer.
#[doc(hidden)]
pub async fn restore_checkpoint(data: &Bytes, dir: &Path) -> Result<(), String> {
    let dir = Dir::open(dir).map_err(|error| error.to_string())?;
    let restored = restore(data, &dir, None).await;
    restored.map_err(|failure| failure.error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    /// Returns the checkpoint directory and the directory of an attempt.
    fn attempt(parent: &tempfile::TempDir, name: &str) -> (PathBuf, Dir) {
        let path = parent.path().join(name);
        let dir = Dir::open(&path).unwrap();
        dir.create_dir(CHECKPOINT).unwrap();
        (path.join(CHECKPOINT), dir)
    }

    #[tokio::test]
    async fn the_next_attempt_receives_small_and_large_files_and_only_changes_are_saved() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::open(&format!("file://{}/store", dir.path().display())).unwrap();
        let (one, first) = attempt(&dir, "one");
        let (two, second) = attempt(&dir, "two");
        let mut checkpoints = Checkpoints::new(&first, "jobs/j/1").await;
        assert_eq!(checkpoints.changed(Some(&blobs), true).await.unwrap(), None);
        std::fs::write(one.join("small"), "s").unwrap();
        std::fs::create_dir(one.join("sub")).unwrap();
        std::fs::write(one.join("sub/large"), vec![9; 200_000]).unwrap();
        std::fs::write(one.join("half.tmp"), "x").unwrap();
        assert_eq!(
            checkpoints.changed(Some(&blobs), false).await.unwrap(),
            None,
            "it may still be written to"
        );
        let data = checkpoints
            .changed(Some(&blobs), false)
            .await
            .unwrap()
            .unwrap();
        assert!(data.len() <= limits::RESULT_BYTES_MAX);
        let again = checkpoints.changed(Some(&blobs), true).await.unwrap();
        assert_eq!(
            again.as_ref(),
            Some(&data),
            "the queue may not have stored it"
        );
        checkpoints.confirm();
        assert_eq!(checkpoints.changed(Some(&blobs), true).await.unwrap(), None);

        restore(&data, &second, Some(&blobs)).await.unwrap();
        assert_eq!(std::fs::read(two.join("small")).unwrap(), b"s");
        assert_eq!(
            std::fs::read(two.join("sub/large")).unwrap(),
            vec![9; 200_000]
        );
        assert!(!two.join("half.tmp").exists());
    }

    #[tokio::test]
    async fn a_checkpoint_in_another_format_becomes_a_file_and_no_name_leaves_the_directory() {
        let dir = tempfile::tempdir().unwrap();
        let (inner, attempt) = attempt(&dir, "inner");
        let raw = Bytes::from_static(b"raw");
        restore(&raw, &attempt, None).await.unwrap();
        assert_eq!(std::fs::read(inner.join("checkpoint")).unwrap(), raw);
        let evil = r#"{"version":1,"files":[{"name":"../evil","base64":"eA==","size":1},{"name":"/evil2","base64":"eA==","size":1}]}"#;
        restore(&Bytes::from(evil), &attempt, None).await.unwrap();
        assert!(
            !dir.path().join("inner/evil").exists() && !std::path::Path::new("/evil2").exists()
        );
    }

    #[tokio::test]
    async fn without_a_blob_store_the_files_can_fill_the_largest_checkpoint() {
        let dir = tempfile::tempdir().unwrap();
        let (path, attempt) = attempt(&dir, "one");
        let mut checkpoints = Checkpoints::new(&attempt, "").await;
        std::fs::write(path.join("a"), vec![9; WITHOUT_STORE_BYTES_MAX as usize]).unwrap();
        let data = checkpoints.changed(None, true).await.unwrap().unwrap();
        assert!(data.len() <= limits::INLINE_BYTES_MAX);
        std::fs::write(path.join("b"), "b").unwrap();
        let failure = checkpoints.changed(None, true).await.unwrap_err();
        assert!(failure.error.contains("QUORATE_BLOBS"), "{failure:?}");
    }

    /// Proves that a file that is replaced after it was listed is saved completely.
    #[tokio::test]
    async fn a_file_that_is_replaced_after_the_listing_is_not_truncated() {
        let dir = tempfile::tempdir().unwrap();
        let (one, first) = attempt(&dir, "one");
        let (two, second) = attempt(&dir, "two");
        let checkpoints = Checkpoints::new(&first, "jobs/j/1").await;
        std::fs::write(one.join("state"), "old").unwrap();
        let listed = finished_files(&first).await.unwrap();
        std::fs::write(one.join("state.tmp"), "new and longer").unwrap();
        std::fs::rename(one.join("state.tmp"), one.join("state")).unwrap();
        let data = checkpoints.pack(&listed, None, "x").await.unwrap();
        restore(&data, &second, None).await.unwrap();
        assert_eq!(std::fs::read(two.join("state")).unwrap(), b"new and longer");
    }
}
