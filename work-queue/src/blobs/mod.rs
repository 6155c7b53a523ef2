//! The blob store: files outside the queue, for the library, the worker agent, the command line and REST.
//!
//! A store is a directory (`file:///path`, with special characters as `%XX`) or a prefix in a bucket (`s3://`, `gs://`, `az://`).
//! Each stored blob gets a reference relative to the store, such as `in/film.mp4`, so that references stay valid when the store
//! moves. Users may also pass URLs within the store. Nothing outside the store is read, so that a payload cannot make a worker
//! publish files of its host or of another bucket.
//!
//! The files that Quorate names itself are below `quorate/`. They are written once: the first writer of a name wins.

#[cfg(feature = "s3")]
mod bucket;
mod directory;
mod error;
mod source;

#[cfg(all(feature = "node", feature = "s3"))]
pub use bucket::backups::BackupBucket;
pub use error::BlobError;
#[cfg(feature = "agent")]
pub(crate) use error::disk_hint;
pub(crate) use source::Source;

use crate::dir::{blocking, temporary_name};
use crate::machine::Blob;
use async_trait::async_trait;
use bytes::Bytes;
use directory::Directory;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use percent_encoding::percent_decode_str;
use std::ffi::OsString;
use std::fmt;
use std::io::Read as _;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

/// Number of bytes that are read, hashed and written at a time.
const CHUNK_BYTES: usize = 1 << 20;

/// The prefix of the blob names that Quorate generates.
pub(crate) const OWN: &str = "quorate/";

/// The file that [`Blobs::check_writable`] writes. The name is fixed, so a store that forbids deletions keeps only one such file.
const PROBE: &str = ".quorate-probe";

/// A blob store: a directory or a bucket for large data, which all producers and workers share. Cheap to clone.
///
/// If the future of an operation is dropped, the file that it writes appears either completely or not at all.
#[derive(Clone, Debug)]
pub struct Blobs {
    store: Arc<dyn Store>,
}

/// A file in a listing of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BlobEntry {
    /// The name in the store, which is valid as [`Blob::uri`].
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// The time of the last change, by the clock of the store.
    pub modified: SystemTime,
    /// An opaque text that changes with the content. In a bucket, it is the ETag.
    pub version: String,
    /// For an incomplete upload to S3, its ID.
    pub(crate) upload: Option<String>,
}

impl BlobEntry {
    /// Returns the entry with which a complete file is deleted.
    fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            size: 0,
            modified: SystemTime::UNIX_EPOCH,
            version: String::new(),
            upload: None,
        }
    }
}

/// The kinds of entries in a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listing {
    Files,
    /// Also incomplete uploads, temporary files, and empty directories, whose names end with a slash.
    Everything,
}

/// The content of a file in chunks.
pub(crate) type Chunks = BoxStream<'static, Result<Bytes, BlobError>>;

/// The content of a blob.
pub(crate) struct Content {
    /// Size in bytes.
    pub(crate) size: u64,
    pub(crate) stream: Chunks,
}

/// The operations of a directory or a bucket. [`Blobs`] has checked all names. `Display` shows the location.
#[async_trait]
trait Store: fmt::Debug + fmt::Display + Send + Sync {
    /// Returns the URL of a name.
    fn url(&self, name: &str) -> String;

    /// Returns the rest of a URL that begins with the location of the store.
    fn name_of(&self, url: &str) -> Option<String>;

    /// See [`Blobs::root`].
    fn root(&self) -> Option<&Path> {
        None
    }

    /// See [`Blobs::is_down`].
    fn is_down(&self) -> bool {
        false
    }

    /// Returns the same store with long retries, or `None` if it does not retry.
    fn with_long_retries(&self) -> Option<Arc<dyn Store>> {
        None
    }

    /// See [`Blobs::check`].
    async fn check(&self) -> Result<(), BlobError>;

    async fn read(&self, name: &str) -> Result<Content, BlobError>;

    /// Reads a file. A bucket fails unless the file has this [`BlobEntry::version`].
    async fn read_version(&self, name: &str, _version: &str) -> Result<Content, BlobError> {
        self.read(name).await
    }

    /// Stores a file. Returns false if another write, or an earlier try of this one, may have stored the name instead. The caller
    /// must then compare the stored content.
    async fn write(&self, name: &str, source: &mut Source) -> Result<bool, BlobError>;

    /// Lists the names that begin with `prefix`, which is empty or ends with a slash.
    fn list(&self, prefix: &str, what: Listing)
    -> BoxStream<'static, Result<BlobEntry, BlobError>>;

    /// Deletes a file or an incomplete upload, if it still exists.
    async fn delete(&self, entry: &BlobEntry) -> Result<(), BlobError>;
}

impl Blobs {
    /// Opens the store at the URL `file:///absolute/path`, `s3://bucket/prefix`, `gs://bucket/prefix` or
    /// `az://container/prefix`. The last three need the features `s3`, `gcs` and `azure`.
    ///
    /// A directory is created if it does not exist, and must be writable. A bucket is configured by the usual `AWS_*`, `GOOGLE_*`
    /// or `AZURE_*` variables of the process, and is not contacted before the first operation.
    ///
    /// # Errors
    /// Fails if the URL or a variable is invalid, or if the directory cannot be used.
    pub fn open(url: &str) -> Result<Self, BlobError> {
        Self::open_with(url, |name| std::env::var(name).ok())
    }

    /// Opens a store like [`Blobs::open`], but calls `variable` instead of reading the environment.
    ///
    /// # Errors
    /// See [`Blobs::open`].
    pub fn open_with(
        url: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, BlobError> {
        // A URL that was read from a file often ends with a line break.
        let url = url.trim();
        #[cfg(feature = "s3")]
        if let Some(bucket) = bucket::Bucket::open(url, &variable, bucket::Access::Write)? {
            let store = Arc::new(bucket);
            return Ok(Self { store });
        }
        drop(variable);
        let root = url_path(url).ok_or_else(|| BlobError::not_a_store(url))?;
        let store = Arc::new(Directory::create(&root)?);
        Ok(Self { store })
    }

    /// Opens an existing store like [`Blobs::open`], but writes nothing. Use it to read a store without write access.
    ///
    /// # Errors
    /// Fails if the URL or a variable is invalid, or if the directory does not exist.
    pub fn open_existing(url: &str) -> Result<Self, BlobError> {
        let url = url.trim();
        #[cfg(feature = "s3")]
        if let Some(bucket) =
            bucket::Bucket::open(url, &|name| std::env::var(name).ok(), bucket::Access::Read)?
        {
            let store = Arc::new(bucket);
            return Ok(Self { store });
        }
        let root = url_path(url).ok_or_else(|| BlobError::not_a_store(url))?;
        let store = Arc::new(Directory::existing(&root)?);
        Ok(Self { store })
    }

    /// Checks that the store exists and can be written to. A bucket must also enforce conditional writes.
    ///
    /// # Errors
    /// Fails if the store cannot be used.
    pub async fn check(&self) -> Result<(), BlobError> {
        self.store.check().await
    }

    /// Checks only that the store accepts writes, for a store that receives results and is not used by a queue. Unlike
    /// [`Blobs::check`], it needs no conditional writes. It writes the empty file `.quorate-probe`, and deletes it if the store
    /// permits that.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub async fn check_writable(&self) -> Result<(), BlobError> {
        self.put(PROBE, Bytes::new()).await?;
        // A writer does not need the permission to delete.
        let _best_effort = self.delete(&BlobEntry::named(PROBE)).await;
        Ok(())
    }

    /// Returns the directory of the store, or `None` for a bucket.
    pub fn root(&self) -> Option<&Path> {
        self.store.root()
    }

    /// Returns the absolute URL of a name in this store.
    pub fn url(&self, name: &str) -> String {
        self.store.url(name)
    }

    /// Whether requests to the store have kept failing. A background task then probes it, and only a successful probe ends this
    /// state.
    pub(crate) fn is_down(&self) -> bool {
        self.store.is_down()
    }

    /// Returns a handle whose requests outlast a long outage, for results that would otherwise be lost.
    pub(crate) fn with_long_retries(&self) -> Self {
        let store = self.store.with_long_retries();
        store.map_or_else(|| self.clone(), |store| Self { store })
    }

    /// Replaces the name in each reference by its absolute URL.
    #[cfg(feature = "server")]
    pub(crate) fn make_absolute(&self, blobs: &mut [Blob]) {
        for blob in blobs {
            if is_plain(&blob.uri) {
                blob.uri = self.url(&blob.uri).into();
            }
        }
    }

    /// Replaces each URL that points into the store by the name relative to the store.
    pub(crate) fn make_relative(&self, blobs: &mut [Blob]) {
        for blob in blobs {
            if let Some(name) = self.name_of(&blob.uri) {
                blob.uri = name.into();
            }
        }
    }

    /// Returns the name for a URL that begins with the location of the store.
    pub fn name_of(&self, url: &str) -> Option<String> {
        self.store.name_of(url).filter(|name| is_plain(name))
    }

    /// Returns the name within the store that a reference stands for.
    fn resolve(&self, uri: &str) -> Result<String, BlobError> {
        let through_link = || {
            let given = url_path(uri)?;
            let real = given.canonicalize().ok()?;
            let name = real.strip_prefix(self.root()?).ok()?.to_str()?;
            // The cleanup recognizes references by their text, so a link must not hide the name of a file that it may delete.
            (!name.starts_with(OWN) || given.to_str()?.ends_with(&format!("/{name}")))
                .then(|| name.to_owned())
        };
        let name = if uri.contains("://") {
            self.name_of(uri).or_else(through_link)
        } else {
            Some(uri.to_owned())
        };
        name.filter(|name| is_plain(name))
            .ok_or_else(|| BlobError::Elsewhere {
                uri: uri.to_owned(),
                store: self.store.to_string(),
            })
    }

    /// Lists the complete files below the folder `prefix`, at any depth and in no defined order. An empty prefix lists the whole
    /// store. Files that appear or disappear meanwhile may be missing. The stream ends with the first error.
    pub fn list(&self, prefix: &str) -> BoxStream<'static, Result<BlobEntry, BlobError>> {
        self.entries(prefix, Listing::Files)
    }

    /// Lists a folder like [`Blobs::list`].
    pub(crate) fn entries(
        &self,
        prefix: &str,
        what: Listing,
    ) -> BoxStream<'static, Result<BlobEntry, BlobError>> {
        match prefix.trim_end_matches('/') {
            "" => self.store.list("", what),
            folder => match self.resolve(folder) {
                Ok(folder) => self.store.list(&format!("{folder}/"), what),
                Err(error) => stream::iter([Err(error)]).boxed(),
            },
        }
    }

    /// Deletes an entry of a listing.
    pub(crate) async fn delete(&self, entry: &BlobEntry) -> Result<(), BlobError> {
        self.store.delete(entry).await
    }

    /// Returns the content of a blob.
    ///
    /// # Errors
    /// Fails if the blob does not exist, or if the store fails.
    pub(crate) async fn read(&self, uri: &str) -> Result<Content, BlobError> {
        self.store.read(&self.resolve(uri)?).await
    }

    /// Writes a blob to the file `to`, which appears only when it is complete. Verifies the size and hash that `blob`
    /// states, and returns the actual ones.
    ///
    /// Fails if the blob does not exist or has another size or hash, or if the store or the file fails.
    pub async fn fetch(&self, blob: &Blob, to: &Path) -> Result<Blob, BlobError> {
        let part = to.with_file_name(temporary_name());
        let failed = |error| BlobError::failed(to.display().to_string(), error);
        let file = std::fs::File::create(&part).map_err(failed)?;
        // The guard also runs if the future is dropped. After the rename, it finds no file.
        scopeguard::defer! { _ = std::fs::remove_file(&part); }
        let found = self.copy(blob, file).await?;
        tokio::fs::rename(&part, to).await.map_err(failed)?;
        Ok(found)
    }

    /// Writes a blob to an open file. Verifies it like [`Blobs::fetch`].
    pub(crate) async fn copy(&self, blob: &Blob, to: std::fs::File) -> Result<Blob, BlobError> {
        Self::copy_chunks(self.read(&blob.uri).await?.stream, blob, to).await
    }

    /// Writes a file of a listing to an open file, and returns its size and hash.
    ///
    /// # Errors
    /// Fails like [`Blobs::fetch`]. In a bucket, it also fails if the object no longer has the version that was listed.
    pub async fn copy_entry(
        &self,
        entry: &BlobEntry,
        to: std::fs::File,
    ) -> Result<Blob, BlobError> {
        let name = self.resolve(&entry.name)?;
        let content = self.store.read_version(&name, &entry.version).await?;
        let blob = Blob {
            uri: name.into(),
            sha256: "".into(),
            size: entry.size,
        };
        Self::copy_chunks(content.stream, &blob, to).await
    }

    async fn copy_chunks(
        content: Chunks,
        blob: &Blob,
        to: std::fs::File,
    ) -> Result<Blob, BlobError> {
        let mut source = Source::new(content, None).expecting(blob.clone());
        let failed = |error| BlobError::failed(format!("copying {}", blob.uri), error);
        source.write_to(to, failed).await?;
        Ok(source.blob(&blob.uri))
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
        let bytes: Vec<Bytes> = content.stream.try_collect().await?;
        let bytes = Bytes::from(bytes.concat());
        let source = Source::bytes(bytes.clone()).expecting(blob.clone());
        source.finish(&blob.uri).await?;
        Ok(bytes)
    }

    /// Stores the content of `source` as `name`. The blob appears only when it is complete. It replaces an earlier one with the
    /// same name, except below `quorate/`, where only a repetition with the same content succeeds.
    ///
    /// # Errors
    /// Returns the error of the source, or fails if the store fails.
    pub(crate) async fn write(&self, name: &str, mut source: Source) -> Result<Blob, BlobError> {
        let is_stored = self.store.write(&self.resolve(name)?, &mut source).await?;
        let blob = source.finish(name).await?;
        if !is_stored {
            let Content { size, stream } = self.read(name).await?;
            if size != blob.size || Source::new(stream, None).finish(name).await? != blob {
                return Err(BlobError::Exists(name.to_owned()));
            }
        }
        Ok(blob)
    }

    /// Stores the file `from` as `name`. Unless the name begins with `quorate/`, this replaces an earlier blob with that name, and
    /// Quorate never deletes the file, unlike one from [`Queue::upload`](crate::Queue::upload).
    ///
    /// # Errors
    /// Fails if the file or the store fails.
    pub async fn store(&self, from: &Path, name: &str) -> Result<Blob, BlobError> {
        self.write(name, Source::open(from)?).await
    }

    /// Stores a file like [`Blobs::store`]. In a bucket, `media_type` becomes the `Content-Type` of the object.
    ///
    /// # Errors
    /// Fails if the file or the store fails.
    pub async fn store_with_type(
        &self,
        from: &Path,
        name: &str,
        media_type: &str,
    ) -> Result<Blob, BlobError> {
        let mut source = Source::open(from)?;
        source.media_type = Some(media_type.to_owned());
        self.write(name, source).await
    }

    /// Stores the content of an open file as `name`.
    #[cfg(feature = "agent")]
    pub(crate) async fn store_file(
        &self,
        file: std::fs::File,
        name: &str,
    ) -> Result<Blob, BlobError> {
        let source = Source::file(file, format!("copying a file to {name}"));
        self.write(name, source).await
    }

    /// Stores bytes as `name`, like [`Blobs::store`].
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<Blob, BlobError> {
        self.write(name, Source::bytes(bytes)).await
    }
}

/// Returns the content of a file. `what` names the operation in errors.
fn chunks_of(file: std::fs::File, what: String) -> Chunks {
    // A file of tokio would copy each chunk again, and need a buffer of the full size for the smallest file.
    let read = |file: std::fs::File| {
        let size = file.metadata()?.len().min(CHUNK_BYTES as u64);
        let mut chunk = Vec::with_capacity(size as usize);
        (&file).take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
        let rest = (chunk.len() == CHUNK_BYTES).then_some(file);
        Ok((!chunk.is_empty()).then(|| (Bytes::from(chunk), rest)))
    };
    let chunks = stream::try_unfold(Some(file), move |rest| async move {
        match rest {
            Some(file) => blocking(move || read(file)).await,
            None => Ok(None),
        }
    });
    let failed = move |error| BlobError::failed(&what, error);
    chunks.map_err(failed).boxed()
}

/// Whether a name stays within the store, and is the only spelling of its file.
fn is_plain(name: &str) -> bool {
    !name.contains('\0') && !name.split('/').any(|part| matches!(part, "" | "." | ".."))
}

/// Whether a reference is a URL that can point into a blob store.
pub(crate) fn is_url(uri: &str) -> bool {
    matches!(
        uri.split_once("://"),
        Some(("file" | "s3" | "gs" | "az", _))
    )
}

/// Returns the path in the URL `file:///path`, in which any character may be escaped as `%XX`. A general parser of URLs would
/// drop line breaks, and everything after a question mark.
pub(crate) fn url_path(url: &str) -> Option<PathBuf> {
    let path = url.strip_prefix("file://")?;
    let bytes = percent_decode_str(path).collect();
    path.starts_with('/')
        .then(|| OsString::from_vec(bytes).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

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
    async fn files_that_end_near_the_end_of_a_chunk_are_copied_completely() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::open(&format!("file://{}/store", dir.path().display())).unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        for size in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1] {
            std::fs::write(&from, vec![7; size]).unwrap();
            let stored = blobs.store(&from, "file").await.unwrap();
            blobs.fetch(&stored, &to).await.unwrap();
            assert!(std::fs::read(&to).unwrap() == vec![7; size], "{size}");
        }
    }

    #[tokio::test]
    async fn a_cancelled_fetch_leaves_no_file() {
        let (store, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::write(store.path().join("large"), vec![7; 12_000_000]).unwrap();
        let blobs = Blobs::open(&format!("file://{}", store.path().display())).unwrap();
        let (blob, file) = (blob("large"), to.path().join("large"));
        let fetched = futures::FutureExt::now_or_never(blobs.fetch(&blob, &file));
        let left = std::fs::read_dir(to.path()).unwrap().count();
        assert_eq!(left, usize::from(fetched.is_some()));
    }

    #[tokio::test]
    async fn the_check_for_writes_leaves_no_file_and_fails_without_a_store() {
        let dir = tempfile::tempdir().unwrap();
        let store = dir.path().join("store");
        let blobs = Blobs::open(&format!("file://{}", store.display())).unwrap();
        blobs.check_writable().await.unwrap();
        // Only an empty directory can be removed.
        std::fs::remove_dir(store).unwrap();
        blobs.check_writable().await.unwrap_err();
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
            "gs://bucket/x".to_owned(),
            "az://container/x".to_owned(),
            String::new(),
        ] {
            let error = blobs.fetch(&blob(&uri), &to).await.unwrap_err();
            assert!(
                matches!(error, BlobError::Elsewhere { .. }),
                "{uri}: {error}"
            );
            // A worker with another store may find it.
            assert_eq!(error.is_transient(), uri.contains("://"));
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

    #[tokio::test]
    async fn a_name_of_quorate_is_written_once_and_cannot_hide_behind_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let (store, url) = (
            dir.path().join("store"),
            format!("file://{}", dir.path().display()),
        );
        let blobs = Blobs::open(&format!("{url}/store")).unwrap();
        let first = blobs.put("quorate/c/a", "1".into()).await.unwrap();
        assert_eq!(blobs.put("quorate/c/a", "1".into()).await.unwrap(), first);
        let error = blobs.put("quorate/c/a", "2".into()).await.unwrap_err();
        assert!(matches!(error, BlobError::Exists(_)), "{error}");
        let changed = Source::bytes("2".into()).expecting(first);
        let error = blobs.write("quorate/c/b", changed).await.unwrap_err();
        assert!(matches!(error, BlobError::Damaged { .. }), "{error}");
        assert_eq!(
            std::fs::read_dir(store.join("quorate/c")).unwrap().count(),
            1
        );

        std::os::unix::fs::symlink(&store, dir.path().join("root")).unwrap();
        std::os::unix::fs::symlink(store.join("quorate/c"), dir.path().join("short")).unwrap();
        let whole = blob(&format!("{url}/root/quorate/c/a"));
        assert_eq!(blobs.get(&whole, 1).await.unwrap(), "1");
        let hidden = blobs.get(&blob(&format!("{url}/short/a")), 1).await;
        assert!(matches!(hidden, Err(BlobError::Elsewhere { .. })));
    }

    #[tokio::test]
    async fn a_listing_contains_complete_files_at_any_depth_and_follows_no_link() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::open(&format!("file://{}", dir.path().display())).unwrap();
        for name in ["a/1", "a/b/c/2", "ab", "a/.quorate-0123456789abcdef"] {
            blobs.put(name, "xy".into()).await.unwrap();
        }
        std::fs::create_dir(dir.path().join("a/empty")).unwrap();
        std::os::unix::fs::symlink(dir.path(), dir.path().join("a/loop")).unwrap();
        let names = async |prefix, what| {
            let names = blobs.entries(prefix, what).map_ok(|entry| entry.name);
            let mut names: Vec<String> = names.try_collect().await.unwrap();
            names.sort();
            names.join(" ")
        };
        assert_eq!(names("", Listing::Files).await, "a/1 a/b/c/2 ab");
        assert_eq!(names("none/", Listing::Files).await, "");
        assert_eq!(
            names("a", Listing::Everything).await,
            "a/.quorate-0123456789abcdef a/1 a/b/c/2 a/empty/"
        );
        let before = blobs.list("a/b").try_next().await.unwrap().unwrap();
        blobs.put("a/b/c/2", "yx".into()).await.unwrap();
        let after = blobs.list("a/b").try_next().await.unwrap().unwrap();
        assert!(after.size == 2 && before.version != after.version);
    }

    #[test]
    fn the_error_for_an_unusable_store_contains_the_remedy() {
        for (url, says) in [
            ("ftp://host/x", "file:///absolute/path"),
            ("https://key:secret@host/x?sig=secret", "\"https://host/x\""),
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
