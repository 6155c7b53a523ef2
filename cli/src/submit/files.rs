//! Uploads files to the blob store, from which workers fetch them.

use super::source::{File, Item};
use quorate_work_queue::Blobs;
use quorate_work_queue::machine::Blob;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

/// Folder of the copies in the store.
const FOLDER: &str = "submitted";

/// Uploads the files of these items. Files that are already in the store are not copied.
pub(crate) async fn upload_files(store: Option<&Blobs>, items: &mut [Item]) -> Result<(), String> {
    for file in items.iter_mut().filter_map(|item| item.file.as_mut()) {
        let Some(store) = store else {
            return Err(
                "workers fetch files from a blob store: set --blobs (QUORATE_BLOBS) to file:///DIR, a \
                 directory that workers share; files in it are not copied"
                    .to_owned(),
            );
        };
        file.blob = Some(blob(store, file).await?);
    }
    Ok(())
}

async fn blob(store: &Blobs, file: &File) -> Result<Blob, String> {
    let path = file
        .path
        .canonicalize()
        .map_err(|error| format!("{}: {error}", file.path.display()))?;
    if let Ok(name) = path.strip_prefix(store.root()) {
        return Ok(Blob {
            uri: Arc::from(name.to_string_lossy()),
            // The hash is left empty, because reading all files before the first job starts would take too long.
            sha256: Arc::from(""),
            size: file.size,
        });
    }
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let copy = format!("{FOLDER}/{}/{name}", version(file));
    store
        .store(&path, &copy)
        .await
        .map_err(|error| error.to_string())
}

/// Returns a hash of the path, size and modification time of a file, which names the folder of its copy. If an unchanged file
/// is submitted again, it replaces its own copy. A changed file gets a new one.
fn version(file: &File) -> String {
    const BYTES: usize = 8;
    let modified = std::fs::metadata(&file.path)
        .and_then(|metadata| metadata.modified())
        .ok()
        .and_then(|time| time.duration_since(UNIX_EPOCH).ok())
        .unwrap_or_default();
    let mut hash = Sha256::new();
    hash.update(file.path.as_os_str().as_encoded_bytes());
    hash.update(file.size.to_le_bytes());
    hash.update(modified.as_nanos().to_le_bytes());
    let hash = hash.finalize();
    hash.iter()
        .take(BYTES)
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn item(path: &Path) -> Item {
        Item {
            index: 0,
            text: path.display().to_string(),
            is_json: false,
            file: Some(File {
                path: path.to_owned(),
                size: 4,
                blob: None,
            }),
        }
    }

    #[tokio::test]
    async fn files_outside_the_store_are_copied_with_their_checksums() {
        let (shared, own) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let store = Blobs::open(&format!("file://{}", shared.path().display())).unwrap();
        let (inside, outside) = (
            shared.path().join("a b%.mp4"),
            own.path().join("new\nline.mp4"),
        );
        for path in [&inside, &outside] {
            std::fs::write(path, "film").unwrap();
        }
        let mut items = [item(&inside), item(&outside), item(&outside)];
        upload_files(Some(&store), &mut items).await.unwrap();
        let blobs: Vec<Blob> = items
            .into_iter()
            .map(|item| item.file.unwrap().blob.unwrap())
            .collect();

        assert_eq!(blobs[0].size, 4);
        assert!(blobs[0].sha256.is_empty() && !blobs[1].sha256.is_empty());
        assert_eq!(blobs[1], blobs[2], "an unchanged file has one copy");
        for blob in &blobs[..2] {
            // Workers use the same function.
            let to = own.path().join("fetched");
            store.fetch(blob, &to).await.unwrap();
            assert_eq!(std::fs::read(&to).unwrap(), b"film", "{}", blob.uri);
        }
        assert!(
            upload_files(None, &mut [item(&inside)])
                .await
                .unwrap_err()
                .contains("--blobs")
        );
    }
}
