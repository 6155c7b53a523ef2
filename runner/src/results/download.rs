//! Copies results and their files to a directory, for `quorate jobs outputs` and for the directory of a run.

pub(crate) use super::staging::{Staging, place};

use crate::agent::output_paths;
use crate::error::{Error, Result};
use crate::hashes::stamp::sha256_in_background;
use crate::value::{JsonFile, take_value_file, value_file};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::error::Reason;
use quorate_core::system::sync_dir;
use quorate_work_queue::files::{Blob, Blobs};
use quorate_work_queue::internal::{blocking, is_value_or_command_result};
use quorate_work_queue::pipelines::Item;
use serde_json::{Value, json};
use std::fmt::Display;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Number of files that are fetched at the same time, which hides the latency of a bucket.
pub(crate) const DOWNLOADS_MAX: usize = 8;

/// The content of a file that is to be written.
#[derive(Clone, Copy)]
pub enum Content<'a> {
    /// The payload of an item, or the result of a job.
    Result(&'a [u8]),
    /// A file in the blob store.
    File(&'a Blob),
}

impl Content<'_> {
    /// Whether it is a payload or a result of any size, whose name no command has chosen.
    pub(crate) fn is_value(self) -> bool {
        match self {
            Self::Result(_) => true,
            Self::File(file) => is_value_or_command_result(file),
        }
    }
}

/// Fetches a large payload or result into a temporary file.
pub async fn fetch_json(store: &Blobs, blob: &Blob) -> Result<JsonFile> {
    let unwritable = |error| Error::file(&std::env::temp_dir(), error);
    let file = tempfile::tempfile().map_err(unwritable)?;
    store
        .copy(blob, file.try_clone().map_err(unwritable)?)
        .await?;
    let checked = blocking(move || JsonFile::check(file)).await;
    checked.map_err(|error| Error::refused(format!("cannot read {} as JSON: {error}", blob.uri)))
}

/// Fails without a blob store.
pub fn require_store(store: Option<&Blobs>) -> Result<&Blobs> {
    let advice =
        "the files are in the blob store of the workers; set --blobs (QUORATE_BLOBS) to it";
    store.ok_or_else(|| Error::config(advice).with_reason(Reason::NoBlobStore))
}

/// Returns the failure for a directory that cannot take files.
pub(crate) fn unusable(dir: &Path, error: impl Display) -> Error {
    Error::file(dir, format!("{error}; name a writable directory with --to"))
}

/// Returns a directory and its parents, up to the first that exists.
fn up_to_existing(dir: &Path) -> Vec<PathBuf> {
    let parent_of_missing = |path: &PathBuf| match path.symlink_metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => path.parent().map(Path::to_owned),
        _ => None,
    };
    std::iter::successors(Some(Path::new(".").join(dir)), parent_of_missing).collect()
}

/// Fails unless the directory of `--to` is writable, or can be created. It leaves nothing behind.
pub(crate) fn check_dir(dir: &Path) -> Result<()> {
    let existing = up_to_existing(dir).pop().unwrap_or_default();
    tempfile::tempfile_in(existing)
        .map(drop)
        .map_err(|error| unusable(dir, error.kind()))
}

/// Creates the directory of `--to`.
pub fn create_dir(dir: &Path) -> Result<()> {
    let dirs = up_to_existing(dir);
    std::fs::create_dir_all(dir).map_err(|error| unusable(dir, error))?;
    for parent in dirs.iter().skip(1) {
        // A parent need not be readable.
        let _best_effort = sync_dir(parent);
    }
    Ok(())
}

/// Returns a distinct relative path for a result, unless it is empty, and for each of its files. The paths begin with `index`.
pub fn named<'a>(
    (name, result): (&str, &'a [u8]),
    files: &'a [Blob],
    index: Option<u32>,
) -> impl Iterator<Item = (String, Content<'a>)> + use<'a> {
    let mut blobs = files.to_vec();
    take_value_file(result, &mut blobs);
    let large = value_file(result, files);
    let others = files
        .iter()
        .filter(|file| !large.is_some_and(|large| std::ptr::eq(*file, large)));
    let mut contents: Vec<Content<'_>> = others.map(Content::File).collect();
    if large.is_some() || !result.is_empty() {
        // The result comes first, so that no file takes its name.
        let blob = Blob {
            uri: name.into(),
            sha256: "".into(),
            size: 0,
        };
        blobs.insert(0, blob);
        contents.insert(0, large.map_or(Content::Result(result), Content::File));
    }
    output_paths(&blobs, index).into_iter().zip(contents)
}

/// Returns the files of a job or an item, including those in a list. An error in `store` counts only if there are files.
pub async fn expand(files: &[Blob], store: Result<&Blobs>) -> Result<Vec<Blob>> {
    if files.is_empty() {
        return Ok(Vec::new());
    }
    Ok(store?.expand(files).await?)
}

/// Writes files below `dir`, or nothing if one of them exists with another content. A command that is repeated finds the files that
/// it has written before.
pub async fn write_missing(
    dir: &Path,
    files: Vec<(PathBuf, Content<'_>)>,
    store: Option<&Blobs>,
) -> Result<()> {
    let mut missing = Vec::new();
    for (path, content) in files {
        if !has_content(&dir.join(&path), &content).await {
            check_free(dir, &path)?;
            missing.push((path, content));
        }
    }
    write(dir, &missing, store).await
}

/// Writes files below `dir` that must not exist yet. Each appears only when it is complete.
async fn write(dir: &Path, files: &[(PathBuf, Content<'_>)], store: Option<&Blobs>) -> Result<()> {
    create_dir(dir)?;
    let staging = &Staging::create(dir)?;
    let writes = files.iter().map(|(path, content)| async move {
        let new = staging.fetch(*content, store).await?;
        let path = dir.join(path);
        match path.symlink_metadata() {
            Ok(_) => Err(exists(&path)),
            Err(_) => place(&new, &path),
        }
    });
    // Without the closure, the compiler can prove that this future is `Send`.
    let writes: Vec<_> = writes.collect();
    stream::iter(writes)
        .buffered(DOWNLOADS_MAX)
        .try_collect()
        .await
}

/// Returns the failure for a path that is not free.
fn exists(path: &Path) -> Error {
    let path = path.display();
    Error::config(format!("{path} exists already; choose an empty directory"))
}

/// Fails if a path below `dir` exists, or leads through a file or a link, which could point out of `dir`.
fn check_free(dir: &Path, path: &Path) -> Result<()> {
    for part in path.ancestors().filter(|part| !part.as_os_str().is_empty()) {
        let found = dir.join(part).symlink_metadata();
        if found.is_ok_and(|found| part == path || !found.is_dir()) {
            return Err(exists(&dir.join(part)));
        }
    }
    Ok(())
}

/// Whether a regular file with this content exists.
async fn has_content(path: &Path, content: &Content<'_>) -> bool {
    let Some(found) = path
        .symlink_metadata()
        .ok()
        .filter(std::fs::Metadata::is_file)
    else {
        return false;
    };
    match content {
        Content::Result(bytes) => {
            found.len() == bytes.len() as u64
                && std::fs::read(path).is_ok_and(|content| content == *bytes)
        }
        Content::File(blob) => {
            found.len() == blob.size
                && sha256_in_background(path)
                    .await
                    .is_ok_and(|hash| hash == *blob.sha256)
        }
    }
}

pub(crate) fn payload_name(item: &Item) -> &'static str {
    if item.payload_is_json || value_file(&item.payload, &item.inputs).is_some() {
        "result.json"
    } else {
        "result"
    }
}

/// Returns the name and the content of the file for a payload. Many payloads share a directory, so each is named
/// after the first file or directory of its item, or else after its input.
pub(crate) fn payload_of<'a>(item: &'a Item, files: &[Blob], suffix: &str) -> (String, &'a [u8]) {
    let large = value_file(&item.payload, files);
    let first = files.iter().find(|file| Some(*file) != large);
    let file = first.and_then(|file| output_paths(std::slice::from_ref(file), None).pop());
    let file = file.as_deref().and_then(|path| path.split('/').next());
    let payload = serde_json::from_slice::<Value>(&item.payload).ok();
    // This is the payload of a file in `items/`, which only repeats its name.
    if file.is_some() && payload == Some(json!({"name": file})) {
        return (String::new(), &[]);
    }
    let input = item
        .label(Item::INPUT)
        .and_then(|path| path.rsplit('/').next());
    let name = file.or(input);
    let name = name.map_or_else(|| suffix.to_owned(), |name| format!("{name}.{suffix}"));
    (name, &item.payload)
}
