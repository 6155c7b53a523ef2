//! Copies results and their files to a directory, for `quorate jobs outputs` and `quorate pipeline results`.

use crate::errors::{Failure, Outcome};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_work_queue::agent::output_names;
use quorate_work_queue::{Blob, Blobs};
use std::path::Path;

/// Number of files that are fetched at the same time, which hides the latency of a bucket.
const DOWNLOADS_MAX: usize = 8;

/// The content of a file that is to be written.
pub(crate) enum Content<'a> {
    Result(&'a [u8]),
    File(&'a Blob),
}

/// Fails without a blob store.
pub(crate) fn require_store(store: Option<&Blobs>) -> Outcome<&Blobs> {
    let advice =
        "the files are in the blob store of the workers; set --blobs (QUORATE_BLOBS) to it";
    store.ok_or_else(|| Failure::config(advice))
}

/// Creates the directory of `--to`, or one below it.
pub(crate) fn create_dir(dir: &Path) -> Outcome {
    let advice = "name a writable directory with --to";
    std::fs::create_dir_all(dir).map_err(|error| Failure::file(dir, format!("{error}; {advice}")))
}

/// Returns a distinct file name for a result, unless it is empty, and for each of its files. The names begin with `index`.
pub(crate) fn named<'a>(
    (name, result): (&str, &'a [u8]),
    files: &'a [Blob],
    index: Option<u32>,
) -> impl Iterator<Item = (String, Content<'a>)> {
    let mut blobs = files.to_vec();
    let mut contents = Vec::from_iter(files.iter().map(Content::File));
    if !result.is_empty() {
        // The result comes first, so that no file takes its name.
        let blob = Blob {
            uri: name.into(),
            sha256: "".into(),
            size: 0,
        };
        blobs.insert(0, blob);
        contents.insert(0, Content::Result(result));
    }
    output_names(&blobs, index).into_iter().zip(contents)
}

/// Returns the files of a job or an item, including those in a list. An error in `store` counts only if there are files.
pub(crate) async fn expand(files: &[Blob], store: Outcome<&Blobs>) -> Outcome<Vec<Blob>> {
    if files.is_empty() {
        return Ok(Vec::new());
    }
    Ok(store?.expand(files).await?)
}

/// Writes files that must not exist yet. `store` is called only for content in the blob store.
pub(crate) async fn write<'a>(
    dir: &Path,
    files: Vec<(String, Content<'_>)>,
    store: impl Fn() -> Outcome<&'a Blobs>,
) -> Outcome {
    let writes = stream::iter(files).map(|(name, content)| content.write(dir, name, store()));
    writes.buffered(DOWNLOADS_MAX).try_collect().await
}

/// Returns the failure for a path that is not free.
pub(crate) fn exists(path: &Path) -> Failure {
    let path = path.display();
    Failure::config(format!("{path} exists already; choose an empty directory"))
}

impl Content<'_> {
    async fn write(self, dir: &Path, name: String, store: Outcome<&Blobs>) -> Outcome {
        let path = dir.join(name);
        if path.symlink_metadata().is_ok() {
            return Err(exists(&path));
        }
        match self {
            Self::Result(bytes) => {
                std::fs::write(&path, bytes).map_err(|error| Failure::file(dir, error))
            }
            Self::File(file) => Ok(store?.fetch(file, &path).await.map(drop)?),
        }
    }
}
