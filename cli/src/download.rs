//! Copies results and their files to a directory, for `quorate jobs outputs` and `quorate pipeline results`.

use crate::errors::{Failure, Outcome};
use quorate_work_queue::agent::output_names;
use quorate_work_queue::{Blob, Blobs};
use std::path::Path;

/// The content of a file that is to be written.
pub(crate) enum Content<'a> {
    Result(&'a [u8]),
    File(&'a Blob),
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

impl Content<'_> {
    /// Writes a file that must not exist yet. An error in `store` counts only if the content is in the blob store.
    pub(crate) async fn write(self, dir: &Path, name: &str, store: Outcome<&Blobs>) -> Outcome {
        let path = dir.join(name);
        if path.symlink_metadata().is_ok() {
            let path = path.display();
            let text = format!("{path} exists already; choose an empty directory");
            return Err(Failure::config(text));
        }
        match self {
            Self::Result(bytes) => {
                std::fs::write(&path, bytes).map_err(|error| Failure::file(dir, error))
            }
            Self::File(file) => Ok(store?.fetch(file, &path).await.map(drop)?),
        }
    }
}
