//! A blob store in a directory, local or shared between hosts. It is opened for each operation, because it may be mounted later.
//! Only regular files are read, and symbolic links are not followed.

use super::{BlobEntry, BlobError, Content, Listing, OWN, Source, Store, chunks_of, url_path};
use crate::dir::{Dir, Walk};
use crate::file_io::{blocking, is_temporary};
use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use rustix::fs::Stat;
use std::fmt;
use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// Number of entries that a listing reads at a time.
const LISTED_AT_ONCE: usize = 1_000;

/// Number of tries to create a file. The cleanup can remove an empty directory that a writer has just opened.
const CREATE_TRIES: usize = 3;

#[derive(Debug)]
struct Directory {
    root: PathBuf,
}

/// Opens a directory and checks that it can be written to. Creates it if it does not exist.
pub(super) fn create(root: &Path) -> Result<Arc<dyn Store>, BlobError> {
    let opened = Dir::open(root).and_then(|dir| probe(&dir, root));
    match opened.and_then(|()| root.canonicalize()) {
        Ok(root) => Ok(Arc::new(Directory { root })),
        Err(error) => Err(unusable(root, error)),
    }
}

pub(super) fn existing(root: &Path) -> Result<Arc<dyn Store>, BlobError> {
    let failed = |error| BlobError::failed(format!("the blob store {}", root.display()), error);
    let root = root.canonicalize().map_err(failed)?;
    Ok(Arc::new(Directory { root }))
}

/// Opens a regular file below any directory.
pub(super) fn open_below(dir: &Path, file: &str) -> io::Result<File> {
    Dir::existing(dir)?.open_file(file)
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.root.display().fmt(f)
    }
}

#[async_trait]
impl Store for Directory {
    fn url(&self, name: &str) -> String {
        const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
            .remove(b'/')
            .remove(b'-')
            .remove(b'_')
            .remove(b'.');
        let path = self.root.join(name);
        format!(
            "file://{}",
            percent_encode(path.as_os_str().as_bytes(), ESCAPED)
        )
    }

    fn name_of(&self, url: &str) -> Option<String> {
        let path = url_path(url)?;
        Some(path.strip_prefix(&self.root).ok()?.to_str()?.to_owned())
    }

    fn root(&self) -> Option<&Path> {
        Some(&self.root)
    }

    async fn check(&self) -> Result<(), BlobError> {
        let root = self.root.clone();
        let checked = blocking(move || probe(&Dir::existing(&root)?, &root)).await;
        checked.map_err(|error| unusable(&self.root, error))
    }

    async fn read_from(&self, name: &str, offset: u64) -> Result<(Content, String), BlobError> {
        let (root, path) = (self.root.clone(), name.to_owned());
        let opened = blocking(move || {
            let mut file = Dir::existing(&root)?.open_file(&path)?;
            let metadata = file.metadata()?;
            file.seek(SeekFrom::Start(offset.min(metadata.len())))?;
            Ok((metadata, file))
        });
        let what = format!("reading {name}");
        let (metadata, file) = opened.await.map_err(|error| match error.kind() {
            _ if is_missing(&error) => BlobError::Missing {
                uri: name.to_owned(),
                store: self.to_string(),
            },
            io::ErrorKind::InvalidData => BlobError::Special(name.to_owned()),
            _ => BlobError::failed(&what, error),
        })?;
        let stream = chunks_of(file, what);
        let size = metadata.len().saturating_sub(offset);
        // The inode can differ between the hosts that mount the directory.
        let version = format!(
            "{}.{}-{}",
            metadata.mtime(),
            metadata.mtime_nsec(),
            metadata.len()
        );
        Ok((Content { size, stream }, version))
    }

    async fn write(&self, name: &str, source: &mut Source) -> Result<bool, BlobError> {
        let failed = |error| BlobError::failed(format!("writing {name}"), error);
        let named = |error: io::Error| match error.kind() {
            io::ErrorKind::NotADirectory
            | io::ErrorKind::IsADirectory
            | io::ErrorKind::InvalidFilename => BlobError::Special(name.to_owned()),
            _ => failed(error),
        };
        let (root, path) = (self.root.clone(), name.to_owned());
        let created = blocking(move || {
            let dir = Dir::existing(&root)?;
            (1..CREATE_TRIES).fold(dir.replace_file(&path), |created, _| match created {
                Err(error) if error.kind() == io::ErrorKind::NotFound => dir.replace_file(&path),
                created => created,
            })
        });
        let (replacement, file) = created.await.map_err(named)?;
        let file = source.write_to(file, failed).await?;
        // The file and its name are synced before its reference is returned.
        blocking(move || file.sync_all()).await.map_err(failed)?;
        let is_once = name.starts_with(OWN);
        let finished = blocking(move || {
            if is_once {
                return replacement.finish_if_new();
            }
            replacement.finish().map(|()| true)
        });
        finished.await.map_err(named)
    }

    fn list(
        &self,
        prefix: &str,
        what: Listing,
    ) -> BoxStream<'static, Result<BlobEntry, BlobError>> {
        let (root, prefix) = (self.root.clone(), prefix.to_owned());
        let operation = format!("listing {}/{prefix}", root.display());
        // The cleanup lists `Everything`. It must fail at an unreadable directory, because it would otherwise report too low a
        // usage.
        let skips_unreadable = what == Listing::Files;
        let opened =
            blocking(
                move || match Dir::existing(&root)?.walk(&prefix, skips_unreadable) {
                    Err(error) if is_missing(&error) => Ok(Walk::default()),
                    walk => walk,
                },
            );
        let next_page = |mut walk: Walk| {
            blocking(move || {
                let page = walk.by_ref().take(LISTED_AT_ONCE);
                let page = page.collect::<io::Result<Vec<_>>>()?;
                Ok((!page.is_empty()).then_some((page, walk)))
            })
        };
        let entries = move |page: Vec<(String, Stat)>| {
            let is_listed = move |(name, _): &(String, Stat)| {
                let last = name.rsplit('/').next().unwrap_or_default();
                what == Listing::Everything || !(last.is_empty() || is_temporary(last))
            };
            stream::iter(Vec::from_iter(
                page.into_iter().filter(is_listed).map(entry),
            ))
            .map(io::Result::Ok)
        };
        stream::once(opened)
            .map_ok(move |walk| stream::try_unfold(walk, next_page))
            .try_flatten()
            .map_ok(entries)
            .try_flatten()
            .map_err(move |error| BlobError::failed(&operation, error))
            .boxed()
    }

    async fn delete(&self, entry: &BlobEntry) -> Result<(), BlobError> {
        let (root, name) = (self.root.clone(), entry.name.clone());
        match blocking(move || Dir::existing(&root)?.remove_with_parents(&name)).await {
            Err(error) if !is_missing(&error) => {
                Err(BlobError::failed(format!("deleting {}", entry.name), error))
            }
            _ => Ok(()),
        }
    }
}

fn entry((name, stat): (String, Stat)) -> BlobEntry {
    let (seconds, nanos) = crate::dir::modified(&stat);
    let modified =
        Duration::from_secs(u64::try_from(seconds).unwrap_or(0)) + Duration::from_nanos(nanos);
    let size = u64::try_from(stat.st_size)
        .ok()
        .filter(|_| !name.ends_with('/'))
        .unwrap_or(0);
    BlobEntry {
        name,
        size,
        modified: UNIX_EPOCH + modified,
        version: format!("{:x}-{:x}-{size:x}", stat.st_ino, modified.as_nanos()),
        upload: None,
    }
}

/// Whether an error means that no file has the name. No file can have a name that is too long.
fn is_missing(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidFilename, NotADirectory, NotFound};
    matches!(error.kind(), NotFound | NotADirectory | InvalidFilename)
}

fn unusable(root: &Path, error: io::Error) -> BlobError {
    let path = root.to_owned();
    BlobError::Unusable { path, error }
}

/// Fails if a directory is read-only. A kill cannot leave a file without a name behind, but not each file system has those.
fn probe(dir: &Dir, path: &Path) -> io::Result<()> {
    if takes_unnamed_file(path) {
        return Ok(());
    }
    dir.replace_file("probe").map(drop)
}

#[cfg(target_os = "linux")]
fn takes_unnamed_file(dir: &Path) -> bool {
    use rustix::fs::{Mode, OFlags, open};
    open(
        dir,
        OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC,
        Mode::WUSR,
    )
    .is_ok()
}

#[cfg(not(target_os = "linux"))]
fn takes_unnamed_file(_: &Path) -> bool {
    false
}
