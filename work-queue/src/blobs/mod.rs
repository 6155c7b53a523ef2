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
mod checksum;
mod digest;
#[cfg_attr(windows, path = "no_directory.rs")]
mod directory;
mod error;
mod local_file;
mod member;
#[cfg(feature = "server")]
pub(crate) mod remote;
mod source;
mod stand_in;
mod value;

#[cfg(all(feature = "node", feature = "s3"))]
pub use bucket::backups::BackupBucket;
pub use checksum::Checksum;
pub use digest::{Digest, Hashes};
pub use error::BlobError;
pub use error::disk_hint;
pub use member::MemberName;
pub use source::Source;
pub use stand_in::StandIns;
pub use value::{is_value, is_value_or_command_result};

use crate::file_io::{blocking, temporary_name};
use crate::machine::Blob;
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use percent_encoding::percent_decode_str;
use quorate_core::draft::{self, Draft};
use std::fmt;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

/// Number of bytes that are read, hashed and written at a time.
const CHUNK_BYTES: usize = 1 << 20;

/// The prefix of the blob names that Quorate generates.
pub const OWN: &str = "quorate/";

/// The file that [`Blobs::check_writable`] writes. The name is fixed, so a store that forbids deletions keeps only one such file.
const PROBE: &str = ".quorate-probe";

/// A blob store: a directory or a bucket for large data, which all producers and workers share. Cheap to clone.
///
/// If the future of an operation is dropped, the file that it writes appears either completely or not at all.
#[derive(Clone, Debug)]
pub struct Blobs {
    store: Arc<dyn Store>,
    stand_ins: Option<Arc<dyn StandIns>>,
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
pub struct Content {
    /// Size in bytes.
    pub(crate) size: u64,
    pub stream: Chunks,
}

/// The operations of a directory, a bucket or the servers. [`Blobs`] has checked all names. `Display` shows the location.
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

    /// See [`Blobs::remote`].
    #[cfg(feature = "server")]
    fn remote(&self) -> Option<&remote::Remote> {
        None
    }

    /// See [`Blobs::check`].
    async fn check(&self) -> Result<(), BlobError>;

    /// See [`Blobs::check_again`]. A bucket is checked only if it is known to be down, because writes are retried during an outage.
    async fn check_again(&self) -> Result<(), BlobError> {
        if self.is_down() {
            self.check().await?;
        }
        Ok(())
    }

    /// Returns the content from the byte `offset` on, and a text that changes when the file is replaced.
    async fn read_from(&self, name: &str, offset: u64) -> Result<(Content, String), BlobError>;

    async fn read(&self, name: &str) -> Result<Content, BlobError> {
        Ok(self.read_from(name, 0).await?.0)
    }

    async fn size(&self, name: &str) -> Result<u64, BlobError> {
        Ok(self.read(name).await?.size)
    }

    /// Reads a file. A bucket fails unless the file has this [`BlobEntry::version`].
    async fn read_version(&self, name: &str, _version: &str) -> Result<Content, BlobError> {
        self.read(name).await
    }

    /// Writes the file `name` to `to`, and verifies it against `expected`. Returns its actual size and hash.
    async fn copy(
        &self,
        name: &str,
        expected: &Blob,
        to: std::fs::File,
    ) -> Result<Blob, BlobError> {
        Blobs::copy_chunks(self.read(name).await?.stream, expected, to).await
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
    fn of(store: Arc<dyn Store>) -> Self {
        Self {
            store,
            stand_ins: None,
        }
    }

    /// Opens the store at the URL `file:///absolute/path`, `s3://bucket/prefix`, `gs://bucket/prefix` or
    /// `az://container/prefix`. The last three need the features `s3`, `gcs` and `azure`.
    ///
    /// A directory is created if it does not exist, and must be writable. A bucket is configured by the usual `AWS_*`, `GOOGLE_*`
    /// or `AZURE_*` variables of the process, and is not contacted before the first operation.
    ///
    /// # Errors
    /// Fails if the URL or a variable is invalid, or if the directory cannot be used.
    pub fn open(url: &str) -> Result<Self, BlobError> {
        Self::open_with(url, |name| quorate_core::buckets::variable(url, name))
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
            return Ok(Self::of(store));
        }
        drop(variable);
        let root = url_path(url).ok_or_else(|| BlobError::not_a_store(url))?;
        let store = directory::create(&root)?;
        Ok(Self::of(store))
    }

    /// Opens an existing store like [`Blobs::open`], but writes nothing. Use it to read a store without write access.
    ///
    /// # Errors
    /// Fails if the URL or a variable is invalid, or if the directory does not exist.
    pub fn open_existing(url: &str) -> Result<Self, BlobError> {
        Self::open_existing_with(url, |name| quorate_core::buckets::variable(url, name))
    }

    /// Opens a store like [`Blobs::open_existing`], but calls `variable` instead of reading the environment.
    ///
    /// # Errors
    /// See [`Blobs::open_existing`].
    #[doc(hidden)]
    pub fn open_existing_with(
        url: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, BlobError> {
        let url = url.trim();
        #[cfg(feature = "s3")]
        if let Some(bucket) = bucket::Bucket::open(url, &variable, bucket::Access::Read)? {
            let store = Arc::new(bucket);
            return Ok(Self::of(store));
        }
        drop(variable);
        let root = url_path(url).ok_or_else(|| BlobError::not_a_store(url))?;
        let store = directory::existing(&root)?;
        Ok(Self::of(store))
    }

    /// Checks that the store exists and can be written to. A bucket must also enforce conditional writes.
    ///
    /// # Errors
    /// Fails if the store cannot be used.
    pub async fn check(&self) -> Result<(), BlobError> {
        self.store.check().await
    }

    /// Like [`Blobs::check`], but cheap enough for each job.
    #[doc(hidden)]
    pub async fn check_again(&self) -> Result<(), BlobError> {
        self.store.check_again().await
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
    #[doc(hidden)]
    pub fn is_down(&self) -> bool {
        self.store.is_down()
    }

    /// Returns a handle whose requests outlast a long outage, for results that would otherwise be lost.
    #[doc(hidden)]
    pub fn with_long_retries(&self) -> Self {
        let store = self.store.with_long_retries();
        Self {
            store: store.unwrap_or_else(|| Arc::clone(&self.store)),
            stand_ins: self.stand_ins.clone(),
        }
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
        // Only the servers know the location of their store.
        #[cfg(feature = "server")]
        if self.remote().is_some() && is_url(uri) {
            return Ok(uri.to_owned());
        }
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
            .map(|name| {
                MemberName::parse(&name)
                    .map(|member| member.stored())
                    .unwrap_or(name)
            })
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

    /// Returns the size and the version of an object in a bucket, if it exists.
    #[doc(hidden)]
    pub async fn entry(&self, name: &str) -> Result<Option<BlobEntry>, BlobError> {
        match self.store.read_from(&self.resolve(name)?, 0).await {
            Ok((Content { size, .. }, version)) => Ok(Some(BlobEntry {
                size,
                version,
                ..BlobEntry::named(name)
            })),
            Err(BlobError::Missing { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Deletes an entry of a listing.
    #[doc(hidden)]
    pub async fn delete(&self, entry: &BlobEntry) -> Result<(), BlobError> {
        self.store.delete(entry).await
    }

    /// Returns the content of a blob.
    ///
    /// # Errors
    /// Fails if the blob does not exist, or if the store fails.
    #[doc(hidden)]
    pub async fn read(&self, uri: &str) -> Result<Content, BlobError> {
        self.store.read(&self.resolve(uri)?).await
    }

    /// See [`Store::read_from`].
    #[cfg(feature = "server")]
    pub(crate) async fn read_from(
        &self,
        uri: &str,
        offset: u64,
    ) -> Result<(Content, String), BlobError> {
        self.store.read_from(&self.resolve(uri)?, offset).await
    }

    /// Returns the content of a blob for a write to another store. It is requested with its first chunk.
    #[cfg(all(feature = "agent", feature = "server"))]
    pub(crate) fn source(&self, blob: &Blob) -> Source {
        let (blobs, uri) = (self.clone(), Arc::clone(&blob.uri));
        let content = stream::once(async move { blobs.read(&uri).await.map(|it| it.stream) });
        Source::new(content.try_flatten().boxed(), Some(blob.size))
    }

    /// Returns the size of a blob in bytes.
    pub(crate) async fn size(&self, uri: &str) -> Result<u64, BlobError> {
        self.store.size(&self.resolve(uri)?).await
    }

    /// Whether the store has a file with the name and the size of a reference. Its content is not read.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn contains(&self, blob: &Blob) -> Result<bool, BlobError> {
        match self.size(&blob.uri).await {
            Ok(size) => Ok(size == blob.size),
            Err(BlobError::Missing { .. }) => Ok(self.stand_in(blob).await?.is_some()),
            Err(BlobError::Special(_) | BlobError::Elsewhere { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Writes a blob to the file `to`, which appears only when it is complete. Verifies the size and hash that `blob`
    /// states, and returns the actual ones.
    ///
    /// Fails if the blob does not exist or has another size or hash, or if the store or the file fails.
    pub async fn fetch(&self, blob: &Blob, to: &Path) -> Result<Blob, BlobError> {
        let part = to.with_file_name(temporary_name());
        let failed = |error| BlobError::failed(to.display().to_string(), error);
        let draft = Draft::create(&part, draft::ORDINARY).map_err(failed)?;
        let file = draft.file().try_clone().map_err(failed)?;
        let found = self.copy(blob, file).await?;
        let target = to.to_owned();
        blocking(move || draft.rename(&target))
            .await
            .map_err(failed)?;
        Ok(found)
    }

    /// Writes a blob to an open file. Verifies it like [`Blobs::fetch`].
    #[doc(hidden)]
    pub async fn copy(&self, blob: &Blob, to: std::fs::File) -> Result<Blob, BlobError> {
        let name = self.resolve(&blob.uri)?;
        if self.stand_ins.is_none() {
            return self.store.copy(&name, blob, to).await;
        }
        let failed = |error| BlobError::failed(format!("copying {name}"), error);
        match self
            .store
            .copy(&name, blob, to.try_clone().map_err(failed)?)
            .await
        {
            Err(missing @ BlobError::Missing { .. }) => {
                let path = self.stand_in(blob).await?.ok_or(missing)?;
                self.copy_stand_in(path, blob.clone(), to).await
            }
            copied => copied,
        }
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
        Ok(source.end()?.blob(&blob.uri))
    }

    /// Returns the content of a small blob, at most `bytes_max` bytes. Verifies its size and hash.
    ///
    /// # Errors
    /// Fails like [`Blobs::fetch`], or if the blob is larger.
    pub async fn get(&self, blob: &Blob, bytes_max: u64) -> Result<Bytes, BlobError> {
        let content = match self.read(&blob.uri).await {
            Err(missing @ BlobError::Missing { .. }) => {
                stand_in::read(&self.stand_in(blob).await?.ok_or(missing)?)?
            }
            content => content?,
        };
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
    #[doc(hidden)]
    pub async fn store_file(&self, file: std::fs::File, name: &str) -> Result<Blob, BlobError> {
        let source = Source::file(file, format!("copying a file to {name}"));
        self.write(name, source).await
    }

    /// Copies a blob to another name in this store, and returns the reference to the copy.
    ///
    /// # Errors
    /// Fails if the blob does not exist or is damaged, or if the store fails.
    pub async fn duplicate(&self, blob: &Blob, name: &str) -> Result<Blob, BlobError> {
        let Content { size, stream } = self.read(&blob.uri).await?;
        let source = Source::new(stream, Some(size)).expecting(blob.clone());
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
pub(crate) fn is_plain(name: &str) -> bool {
    !name.contains('\0') && !name.split('/').any(|part| matches!(part, "" | "." | ".."))
}

/// Whether a reference is a URL that can point into a blob store.
pub(crate) fn is_url(uri: &str) -> bool {
    uri.starts_with("file://") || quorate_core::buckets::is_url(uri)
}

/// Returns the last segment of a reference, without the escapes of a URL.
pub fn file_name(uri: &str) -> String {
    let path = url_path(uri);
    let path = path.as_deref().unwrap_or(Path::new(uri)).to_string_lossy();
    path.rsplit('/').next().unwrap_or_default().to_owned()
}

/// Returns the path in the URL `file:///path`, in which any character may be escaped as `%XX`. A general parser of URLs would
/// drop line breaks, and everything after a question mark.
pub(crate) fn url_path(url: &str) -> Option<PathBuf> {
    let path = url
        .strip_prefix("file://")
        .filter(|path| path.starts_with('/'))?;
    quorate_core::system::url_path(percent_decode_str(path).collect())
}

#[cfg(test)]
#[cfg(unix)]
mod tests;
