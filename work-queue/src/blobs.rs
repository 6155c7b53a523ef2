//! The blob store: files outside the queue, for the library, the worker agent, the command line and REST.
//!
//! A store is a directory, local or shared between hosts. Its URL is `file:///path`, with special characters as `%XX`.
//! Each stored blob gets a reference relative to the store, such as `jobs/j1…/7/film.mp4`, so that references stay valid
//! when the store moves. Users may also pass `file:` URLs. Only regular files within the store are read, and symbolic
//! links are not followed, so that a payload cannot make a worker publish files of its host.

use crate::dir::{Dir, blocking, temporary_name};
use crate::machine::Blob;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use percent_encoding::percent_decode_str;
use sha2::{Digest as _, Sha256};
use std::ffi::OsString;
use std::fmt::Write as _;
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use tokio::io::AsyncWriteExt as _;
use tokio_util::io::ReaderStream;

/// Number of bytes that are read, hashed and written at a time.
const CHUNK_BYTES: usize = 1 << 20;

/// An error while a blob was read or stored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BlobError {
    /// This build cannot open the store.
    #[error(
        "{0:?} is not a blob store that this build can open; use file:///absolute/path, a directory that all hosts share"
    )]
    NotAStore(String),
    /// The store's directory cannot be used.
    #[error(
        "the blob store {path}: {error}; create it, or give this user the right to write there"
    )]
    Unusable {
        /// The directory.
        path: PathBuf,
        /// The error of the system.
        error: io::Error,
    },
    /// The reference does not name a file of the store.
    #[error(
        "{uri:?} is not in the blob store {store}; copy it there and enqueue the job with that address, or use the \
         store that contains it"
    )]
    Elsewhere {
        /// The reference.
        uri: String,
        /// The directory of the store.
        store: PathBuf,
    },
    /// No store is configured.
    #[error("the job has files, but this worker has no blob store; configure one")]
    NoStore,
    /// The file does not exist.
    #[error(
        "{uri:?} is not in the blob store {store}; it was deleted or not written yet, or its writer uses another directory"
    )]
    Missing {
        /// The reference.
        uri: String,
        /// The directory of the store.
        store: PathBuf,
    },
    /// The name belongs to a directory, a link, or another special file, or cannot be the name of a file.
    #[error(
        "{0:?} cannot be the name of a blob, because a directory, a link or another special file has it, or it is too \
         long; use another name, and copy files into the blob store instead of linking them"
    )]
    Special(String),
    /// The file is not the one that the reference describes.
    #[error("{uri:?} has {found} and should have {expected}; it was changed or damaged")]
    Damaged {
        /// The reference.
        uri: String,
        /// The actual size or hash.
        found: String,
        /// The expected size or hash.
        expected: String,
    },
    /// The store or a local file failed.
    #[error("{what}: {error}{}", disk_hint(error))]
    Failed {
        /// The operation that failed.
        what: String,
        /// The error of the store or the system.
        error: io::Error,
    },
}

impl BlobError {
    fn failed(what: impl Into<String>, error: io::Error) -> Self {
        let what = what.into();
        Self::Failed { what, error }
    }

    /// Whether another attempt may succeed, possibly on a worker with another store. This is false if the reference or the URL of
    /// the store is invalid.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::NotAStore(_) | Self::Special(_) => false,
            Self::Elsewhere { uri, .. } => uri.starts_with("file:"),
            _ => true,
        }
    }

    /// Whether a disk is full.
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Failed { error, .. } if !disk_hint(error).is_empty())
    }
}

/// Returns advice for the end of an error message if a disk is full.
pub(crate) fn disk_hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            " (the disk is full: free space, or give the worker another directory)"
        }
        _ => "",
    }
}

/// A blob store: a directory for large data, which all producers and workers share. It is opened for each operation,
/// because it may be mounted later.
///
/// If the future of an operation is dropped, the file that it writes appears either completely or not at all.
#[derive(Clone, Debug)]
pub struct Blobs {
    root: PathBuf,
}

/// The content of a blob.
pub(crate) struct Content {
    /// Size in bytes.
    pub(crate) size: u64,
    /// The content in chunks.
    pub(crate) stream: BoxStream<'static, io::Result<Bytes>>,
}

impl Blobs {
    /// Opens the store at the URL `file:///absolute/path` and checks that it can be written to. Creates its directory if it
    /// does not exist.
    ///
    /// # Errors
    /// Fails if the URL does not name a directory, or if the directory cannot be used.
    pub fn open(url: &str) -> Result<Self, BlobError> {
        let root = root_of(url)?;
        let unusable = |error| BlobError::Unusable {
            path: root.clone(),
            error,
        };
        let dir = Dir::open(&root).map_err(unusable)?;
        probe(&dir).map_err(unusable)?;
        let root = root.canonicalize().map_err(unusable)?;
        Ok(Self { root })
    }

    /// Opens an existing store like [`Blobs::open`], but writes nothing. Use it to read a store without write access.
    ///
    /// # Errors
    /// Fails if the URL does not name an existing directory.
    pub fn open_existing(url: &str) -> Result<Self, BlobError> {
        let root = root_of(url)?;
        let failed = |error| BlobError::failed(format!("the blob store {}", root.display()), error);
        let root = root.canonicalize().map_err(failed)?;
        Ok(Self { root })
    }

    /// Checks that the store still exists and can be written to.
    #[cfg(feature = "agent")]
    pub(crate) async fn check(&self) -> Result<(), BlobError> {
        let root = self.root.clone();
        let checked = blocking(move || probe(&Dir::existing(&root)?)).await;
        checked.map_err(|error| BlobError::Unusable {
            path: self.root.clone(),
            error,
        })
    }

    /// Returns the directory, for commands that read blobs in place.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Replaces the name in each reference by its absolute `file:` URL.
    #[cfg(feature = "server")]
    pub(crate) fn make_absolute(&self, blobs: &mut [Blob]) {
        use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
        const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
            .remove(b'/')
            .remove(b'-')
            .remove(b'_')
            .remove(b'.');
        for blob in blobs.iter_mut().filter(|blob| !blob.uri.contains("://")) {
            if let Ok(name) = self.path(&blob.uri) {
                let path = self.root.join(name).into_os_string().into_vec();
                blob.uri = format!("file://{}", percent_encode(&path, ESCAPED)).into();
            }
        }
    }

    /// Replaces each `file:` URL that points into the store by the name relative to the store.
    #[cfg(feature = "server")]
    pub(crate) fn make_relative(&self, blobs: &mut [Blob]) {
        for blob in blobs {
            if let Some(name) = self.name_of(&blob.uri) {
                blob.uri = name.into();
            }
        }
    }

    /// Returns the name for a URL that begins with the directory of the store.
    #[cfg(feature = "server")]
    pub(crate) fn name_of(&self, url: &str) -> Option<String> {
        let is_inside = url_path(url)?.starts_with(&self.root);
        is_inside.then(|| self.path(url).ok())?
    }

    /// Returns the path within the store that a reference names.
    fn path(&self, uri: &str) -> Result<String, BlobError> {
        let elsewhere = || BlobError::Elsewhere {
            uri: uri.to_owned(),
            store: self.root.clone(),
        };
        let name = if uri.contains("://") {
            let path = url_path(uri).ok_or_else(elsewhere)?;
            let inside = match path.strip_prefix(&self.root) {
                Ok(inside) => inside.to_owned(),
                // The URL may lead to the store through a symbolic link.
                Err(_) => {
                    let path = path.canonicalize().map_err(|_| elsewhere())?;
                    let inside = path.strip_prefix(&self.root).map_err(|_| elsewhere())?;
                    inside.to_owned()
                }
            };
            inside.to_str().ok_or_else(elsewhere)?.to_owned()
        } else {
            uri.to_owned()
        };
        let is_plain = |part: &str| !matches!(part, "" | "." | "..");
        if !name.split('/').all(is_plain) || name.contains('\0') {
            return Err(elsewhere());
        }
        Ok(name)
    }

    /// Returns the content of a blob.
    ///
    /// # Errors
    /// Fails if the blob does not exist, or if the store fails.
    pub(crate) async fn read(&self, uri: &str) -> Result<Content, BlobError> {
        let (root, path) = (self.root.clone(), self.path(uri)?);
        let opened = blocking(move || {
            let file = Dir::existing(&root)?.open_file(&path)?;
            Ok((file.metadata()?.len(), file))
        });
        let (size, file) = opened.await.map_err(|error| match error.kind() {
            // No blob can have a name that is too long.
            io::ErrorKind::NotFound
            | io::ErrorKind::NotADirectory
            | io::ErrorKind::InvalidFilename => BlobError::Missing {
                uri: uri.to_owned(),
                store: self.root.clone(),
            },
            io::ErrorKind::InvalidData => BlobError::Special(uri.to_owned()),
            _ => BlobError::failed(format!("reading {uri}"), error),
        })?;
        let file = tokio::fs::File::from_std(file);
        let stream = ReaderStream::with_capacity(file, CHUNK_BYTES).boxed();
        Ok(Content { size, stream })
    }

    /// Writes a blob to the file `to`, which appears only when it is complete. Verifies the size and hash that `blob`
    /// states, and returns the actual ones.
    ///
    /// Fails if the blob does not exist or has another size or hash, or if the store or the file fails.
    pub async fn fetch(&self, blob: &Blob, to: &Path) -> Result<Blob, BlobError> {
        let part = to.with_file_name(temporary_name());
        let failed = |error| BlobError::failed(to.display().to_string(), error);
        let file = std::fs::File::create(&part).map_err(failed)?;
        let fetched = match self.copy(blob, file).await {
            Ok(found) => {
                let renamed = tokio::fs::rename(&part, to).await;
                renamed.map(|()| found).map_err(failed)
            }
            Err(error) => Err(error),
        };
        if fetched.is_err() {
            let _ = tokio::fs::remove_file(&part).await;
        }
        fetched
    }

    /// Writes a blob to an open file. Verifies it like [`Blobs::fetch`].
    pub(crate) async fn copy(&self, blob: &Blob, to: std::fs::File) -> Result<Blob, BlobError> {
        let mut content = self.read(&blob.uri).await?.stream;
        let failed = |error| BlobError::failed(format!("copying {}", blob.uri), error);
        let mut to = tokio::fs::File::from_std(to);
        let mut hash = Hash::default();
        while let Some(chunk) = content.next().await {
            let chunk = chunk.map_err(failed)?;
            hash.update(&chunk);
            to.write_all(&chunk).await.map_err(failed)?;
        }
        to.flush().await.map_err(failed)?;
        hash.checked(blob)
    }

    /// Returns the content of a small blob, at most `bytes_max` bytes. Verifies its size and hash.
    ///
    /// # Errors
    /// Fails like [`Blobs::fetch`], or if the blob is larger.
    pub async fn get(&self, blob: &Blob, bytes_max: u64) -> Result<Bytes, BlobError> {
        let content = self.read(&blob.uri).await?;
        if content.size > bytes_max {
            return Err(BlobError::Damaged {
                uri: blob.uri.to_string(),
                found: format!("{} bytes", content.size),
                expected: format!("at most {bytes_max}"),
            });
        }
        let bytes: Vec<Bytes> = content
            .stream
            .try_collect()
            .await
            .map_err(|error| BlobError::failed(format!("reading {}", blob.uri), error))?;
        let bytes = Bytes::from(bytes.concat());
        let mut hash = Hash::default();
        hash.update(&bytes);
        hash.checked(blob)?;
        Ok(bytes)
    }

    /// Stores the content of `stream` as `name`. The blob appears only when it is complete, and replaces an earlier one
    /// with the same name.
    ///
    /// # Errors
    /// Returns the error of the stream, or fails if the store fails.
    pub(crate) async fn write<E: From<BlobError>>(
        &self,
        name: &str,
        stream: impl Stream<Item = Result<Bytes, E>>,
    ) -> Result<Blob, E> {
        let failed = |error| BlobError::failed(format!("writing {name}"), error);
        let (root, path) = (self.root.clone(), self.path(name)?);
        let created = blocking(move || Dir::existing(&root)?.replace_file(&path)).await;
        let named = |error: io::Error| match error.kind() {
            io::ErrorKind::NotADirectory
            | io::ErrorKind::IsADirectory
            | io::ErrorKind::InvalidFilename => BlobError::Special(name.to_owned()),
            _ => failed(error),
        };
        let (replacement, file) = created.map_err(named)?;
        let mut file = tokio::fs::File::from_std(file);
        let mut hash = Hash::default();
        let mut stream = pin!(stream);
        while let Some(chunk) = stream.next().await {
            let chunk = chunk?;
            hash.update(&chunk);
            file.write_all(&chunk).await.map_err(failed)?;
        }
        // Tokio writes in the background. Without a flush, an error of the last write would be lost.
        file.flush().await.map_err(failed)?;
        // The file and its name are synced before its reference is returned.
        file.sync_all().await.map_err(failed)?;
        let finished = blocking(move || replacement.finish()).await;
        finished.map_err(named)?;
        Ok(hash.blob(name))
    }

    /// Stores the file `from` as `name`.
    ///
    /// # Errors
    /// Fails if the file or the store fails.
    pub async fn store(&self, from: &Path, name: &str) -> Result<Blob, BlobError> {
        let failed = |error| BlobError::failed(from.display().to_string(), error);
        let file = std::fs::File::open(from).map_err(failed)?;
        self.store_file(file, name).await
    }

    /// Stores the content of an open file as `name`.
    pub(crate) async fn store_file(
        &self,
        file: std::fs::File,
        name: &str,
    ) -> Result<Blob, BlobError> {
        let file = tokio::fs::File::from_std(file);
        let chunks = ReaderStream::with_capacity(file, CHUNK_BYTES);
        let failed = |error| BlobError::failed(format!("copying a file to {name}"), error);
        self.write(name, chunks.map_err(failed)).await
    }

    /// Stores bytes as `name`.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<Blob, BlobError> {
        self.write(name, stream::iter([Ok::<_, BlobError>(bytes)]))
            .await
    }

    /// Stores bytes as `values/HASH/name`, where `HASH` is their SHA-256, so that a repeated call needs no more space.
    pub(crate) async fn put_by_hash(&self, name: &str, bytes: Bytes) -> Result<Blob, BlobError> {
        let mut hash = Hash::default();
        hash.update(&bytes);
        let name = format!("values/{}/{name}", hash.blob(name).sha256);
        self.put(&name, bytes).await
    }
}

/// Returns the path in the URL `file:///path`, in which any character may be escaped as `%XX`. A general parser of URLs would
/// drop line breaks, and everything after a question mark.
pub(crate) fn url_path(url: &str) -> Option<PathBuf> {
    let path = url.strip_prefix("file://")?;
    let bytes = percent_decode_str(path).collect();
    path.starts_with('/')
        .then(|| OsString::from_vec(bytes).into())
}

/// Returns the directory of the store with this URL.
fn root_of(url: &str) -> Result<PathBuf, BlobError> {
    // A URL that was read from a file often ends with a line break.
    url_path(url.trim()).ok_or_else(|| BlobError::NotAStore(url.to_owned()))
}

/// Fails if a directory is read-only.
fn probe(dir: &Dir) -> io::Result<()> {
    dir.replace_file("probe").map(drop)
}

/// Computes the size and SHA-256 of a stream.
#[derive(Default)]
struct Hash {
    sha: Sha256,
    size: u64,
}

impl Hash {
    fn update(&mut self, bytes: &[u8]) {
        self.sha.update(bytes);
        self.size += bytes.len() as u64;
    }

    /// Returns the reference to this content.
    fn blob(self, uri: &str) -> Blob {
        let mut hex = String::with_capacity(64);
        for byte in self.sha.finalize() {
            // Writing to a String cannot fail.
            let _ = write!(hex, "{byte:02x}");
        }
        Blob {
            uri: Arc::from(uri),
            sha256: Arc::from(hex),
            size: self.size,
        }
    }

    /// Returns the reference to this content if it matches `expected`. References from users may omit size and hash.
    fn checked(self, expected: &Blob) -> Result<Blob, BlobError> {
        let found = self.blob(&expected.uri);
        let damaged = |found: String, expected_text: String| BlobError::Damaged {
            uri: expected.uri.to_string(),
            found,
            expected: expected_text,
        };
        if expected.size != 0 && expected.size != found.size {
            let size = format!("{} bytes", found.size);
            return Err(damaged(size, expected.size.to_string()));
        }
        if !expected.sha256.is_empty() && expected.sha256 != found.sha256 {
            let hash = format!("SHA-256 {}", found.sha256);
            return Err(damaged(hash, expected.sha256.to_string()));
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blob(uri: &str) -> Blob {
        Blob {
            uri: Arc::from(uri),
            sha256: Arc::from(""),
            size: 0,
        }
    }

    /// Workers on several hosts, or in containers, open the same directory at the same time.
    #[test]
    fn a_store_may_be_opened_by_many_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let url = format!("file://{}/blobs", dir.path().display());
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| (0..200).for_each(|_| drop(Blobs::open(&url).unwrap())));
            }
        });
        let left = std::fs::read_dir(dir.path().join("blobs")).unwrap();
        assert_eq!(left.count(), 0);
    }

    #[tokio::test]
    async fn a_stored_blob_is_returned_unchanged_and_damage_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("a b%ü\n?#");
        let url = |path: &Path| format!("file://{}", path.display()).replace('%', "%25");
        let blobs = Blobs::open(&url(&root)).unwrap();
        let from = dir.path().join("from");
        let content: Vec<u8> = (0..12_000_000_u32).map(|i| (i % 251) as u8).collect();
        std::fs::write(&from, &content).unwrap();
        let stored = blobs.store(&from, "x/ü\n1%20.bin").await.unwrap();
        assert_eq!((&*stored.uri, stored.size), ("x/ü\n1%20.bin", 12_000_000));
        let to = dir.path().join("to");
        assert_eq!(blobs.fetch(&stored, &to).await.unwrap(), stored);
        assert_eq!(std::fs::read(&to).unwrap(), content);
        // The URL names the same file.
        let file = root.canonicalize().unwrap().join("x/ü\n1%20.bin");
        let by_url = Blob {
            uri: Arc::from(url(&file)),
            ..stored.clone()
        };
        assert_eq!(blobs.fetch(&by_url, &to).await.unwrap(), by_url);

        std::fs::remove_file(&to).unwrap();
        std::fs::write(file, vec![7; 12_000_000]).unwrap();
        let error = blobs.fetch(&stored, &to).await.unwrap_err();
        assert!(matches!(error, BlobError::Damaged { .. }), "{error}");
        assert!(!to.exists() && !dir.path().join("to.part").exists());
    }

    #[tokio::test]
    async fn files_outside_the_store_are_never_read() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("secret"), "s").unwrap();
        let base = format!("file://{}/store", dir.path().display());
        let blobs = Blobs::open(&base).unwrap();
        let to = dir.path().join("to");
        for uri in [
            "file:///etc/passwd".to_owned(),
            format!("{base}/../secret"),
            format!("{base}/%2e%2e/secret"),
            format!("{base}/x%2F..%2F..%2Fsecret"),
            format!("{base}/"),
            "../secret".to_owned(),
            "/etc/passwd".to_owned(),
            "s3://bucket/x".to_owned(),
            String::new(),
        ] {
            let error = blobs.fetch(&blob(&uri), &to).await.unwrap_err();
            assert!(
                matches!(error, BlobError::Elsewhere { .. }),
                "{uri}: {error}"
            );
            // A worker with another store may find it.
            assert_eq!(error.is_transient(), uri.starts_with("file:"));
        }
        let error = blobs.fetch(&blob("nothing"), &to).await.unwrap_err();
        assert!(matches!(error, BlobError::Missing { .. }) && error.is_transient());
    }

    #[tokio::test]
    async fn special_files_and_odd_names_are_errors_with_a_reason() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("secret"), "s").unwrap();
        let store = dir.path().join("store");
        let blobs = Blobs::open(&format!("file://{}", store.display())).unwrap();
        std::os::unix::fs::symlink(dir.path(), store.join("up")).unwrap();
        std::os::unix::fs::symlink(dir.path().join("secret"), store.join("link")).unwrap();
        let special = blobs.read("link").await.err().unwrap();
        assert!(matches!(special, BlobError::Special(_)) && !special.is_transient());
        let long = "x".repeat(255);
        for missing in ["up/secret", "none", "a/none", &format!("{long}x")] {
            let error = blobs.read(missing).await.err().unwrap();
            assert!(
                matches!(error, BlobError::Missing { .. }),
                "{missing}: {error}"
            );
        }
        // Each name is stored as it is, whatever other names exist.
        for name in [&*long, "a", "a.part", "a#1"] {
            blobs.put(name, Bytes::from(name.to_owned())).await.unwrap();
        }
        for name in [&*long, "a", "a.part", "a#1"] {
            assert_eq!(blobs.get(&blob(name), 999).await.unwrap(), name);
        }
        for occupied in ["a/b", "up/new", &format!("{long}x")] {
            let error = blobs.put(occupied, Bytes::new()).await.unwrap_err();
            assert!(
                matches!(error, BlobError::Special(_)),
                "{occupied}: {error}"
            );
        }
        blobs.put("b/c", Bytes::new()).await.unwrap();
        let error = blobs.put("b", Bytes::new()).await.unwrap_err();
        assert!(matches!(error, BlobError::Special(_)), "{error}");
        assert!(!dir.path().join("new").exists());
        let left = std::fs::read_dir(&store).unwrap();
        let left =
            left.filter(|entry| entry.as_ref().unwrap().file_name().as_encoded_bytes()[0] == b'.');
        assert_eq!(left.count(), 0, "no unfinished file is left");
    }

    #[test]
    fn the_error_for_an_unusable_store_contains_the_remedy() {
        for (url, says) in [
            ("s3://bucket/x", "file:///absolute/path"),
            ("/tmp/x", "file:///absolute/path"),
            ("file://relative", "file:///absolute/path"),
            ("file:///proc/none/x", "create it"),
        ] {
            let error = Blobs::open(url).unwrap_err().to_string();
            assert!(error.contains(says), "{url}: {error}");
        }
    }

    #[test]
    fn the_error_for_a_full_disk_contains_the_remedy() {
        for (kind, is_full) in [
            (io::ErrorKind::StorageFull, true),
            (io::ErrorKind::NotFound, false),
        ] {
            let error = BlobError::failed("x", kind.into());
            assert_eq!(error.is_full(), is_full);
            assert_eq!(error.to_string().contains("free space"), is_full);
        }
    }
}
