//! A file on a disk or in a bucket, and whether it still has a known content.

use crate::job::blocking;
use anyhow::{Context as _, ensure};
use quorate_core::text::{hex, is_control};
use quorate_runner::FileHash;
use quorate_work_queue::files::{BlobEntry, Blobs};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::path::{Component, Path, PathBuf};
use std::time::SystemTime;

#[derive(Clone, Debug)]
pub(super) enum File {
    Local(PathBuf),
    Object(Blobs, BlobEntry),
}

/// Identifies the content of a file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Content {
    pub(super) size: u64,
    pub(super) sha256: String,
    /// While the file has this [version](File::version), it need not be read again.
    pub(super) version: Option<String>,
}

impl File {
    /// Returns the path or the URL.
    pub(super) fn location(&self) -> PathBuf {
        match self {
            Self::Local(path) => path.clone(),
            Self::Object(bucket, entry) => bucket.url(&entry.name).into(),
        }
    }

    pub(super) fn size(&self) -> anyhow::Result<u64> {
        match self {
            Self::Local(path) => {
                let metadata = path.metadata().with_context(|| self.unreadable())?;
                ensure!(metadata.is_file(), "{} is not a regular file", shown(path));
                Ok(metadata.len())
            }
            Self::Object(_, entry) => Ok(entry.size),
        }
    }

    pub(super) fn modified(&self) -> anyhow::Result<SystemTime> {
        match self {
            Self::Local(path) => {
                let time = path.metadata().and_then(|metadata| metadata.modified());
                time.with_context(|| self.unreadable())
            }
            Self::Object(_, entry) => Ok(entry.modified),
        }
    }

    /// Returns the path of a film. One in a bucket is first copied to `dir`.
    pub(super) async fn on_disk(&self, dir: &Path) -> anyhow::Result<PathBuf> {
        let Self::Object(_, entry) = self else {
            return Ok(self.location());
        };
        let extension = Path::new(&entry.name).extension().unwrap_or_default();
        let copy = dir.join("source").with_extension(extension);
        self.copy_to(&copy).await?;
        Ok(copy)
    }

    pub(super) async fn copy_to(&self, copy: &Path) -> anyhow::Result<()> {
        let failed = || format!("cannot write {}", shown(copy));
        let mut target = std::fs::File::create(copy).with_context(failed)?;
        match self {
            Self::Local(path) => {
                let mut file = std::fs::File::open(path).with_context(|| self.unreadable())?;
                blocking(move || std::io::copy(&mut file, &mut target))
                    .await
                    .with_context(failed)?;
            }
            Self::Object(bucket, entry) => _ = bucket.copy_entry(entry, target).await?,
        }
        Ok(())
    }

    /// Returns a text that each later change of the file changes too, if there is one.
    pub(super) fn version(&self) -> Option<String> {
        match self {
            Self::Local(path) => FileHash::version_of(path),
            Self::Object(_, entry) => Some(entry.version.clone()).filter(|it| !it.is_empty()),
        }
    }

    /// Reads the whole file.
    pub(super) async fn content(&self) -> anyhow::Result<Content> {
        let size = self.size()?;
        match self.clone() {
            Self::Local(path) => {
                let read = blocking(move || FileHash::read(&path)).await;
                let hash = read.with_context(|| self.unreadable())?;
                Ok(Content {
                    size: hash.size,
                    sha256: hash.sha256,
                    version: hash.version,
                })
            }
            Self::Object(bucket, entry) => {
                let nowhere = std::fs::File::options().write(true).open("/dev/null")?;
                let copy = bucket.copy_entry(&entry, nowhere).await?;
                Ok(Content {
                    size,
                    sha256: copy.sha256.to_string(),
                    version: self.version(),
                })
            }
        }
    }

    /// Whether the file has this content. If so, `known` receives its version.
    pub(super) async fn has(&self, known: &mut Content) -> anyhow::Result<bool> {
        if self.size()? != known.size {
            return Ok(false);
        }
        if known.version.is_none() || known.version != self.version() {
            let content = self.content().await?;
            if content.sha256 != known.sha256 {
                return Ok(false);
            }
            *known = content;
        }
        Ok(true)
    }

    pub(super) async fn remove(&self) -> anyhow::Result<()> {
        let removed = match self {
            Self::Local(path) => std::fs::remove_file(path).map_err(anyhow::Error::from),
            Self::Object(bucket, entry) => bucket.delete(entry).await.map_err(Into::into),
        };
        removed.with_context(|| format!("cannot delete {}", shown(&self.location())))
    }

    fn unreadable(&self) -> String {
        format!("cannot read {}", shown(&self.location()))
    }
}

/// Returns an argument that names a place in a bucket, without a final slash.
pub(super) fn bucket_url(argument: &Path) -> Option<&str> {
    let url = argument.to_str()?;
    quorate_core::buckets::is_url(url).then(|| url.trim_end_matches('/'))
}

/// Returns the absolute path without links for a file that need not exist. A URL stays as it is.
pub(super) fn resolve(path: &Path) -> std::io::Result<PathBuf> {
    if let Some(url) = bucket_url(path) {
        return Ok(url.into());
    }
    let mut real = PathBuf::new();
    for part in std::path::absolute(path)?.components() {
        match part {
            Component::ParentDir => _ = real.pop(),
            part => real.push(part),
        }
        if real.is_symlink() {
            real = real.canonicalize().unwrap_or(real);
        }
    }
    Ok(real.canonicalize().unwrap_or(real))
}

/// Returns the absolute path with its links. A URL stays as it is.
pub(super) fn as_named(path: &Path) -> std::io::Result<PathBuf> {
    match bucket_url(path) {
        Some(url) => Ok(url.into()),
        None => std::path::absolute(path),
    }
}

/// Returns a path from the current directory, if it is below that.
pub(super) fn from_here(path: &Path) -> &Path {
    let below = std::env::current_dir().map(|it| path.strip_prefix(it));
    below
        .ok()
        .and_then(Result::ok)
        .filter(|it| *it != Path::new(""))
        .unwrap_or(path)
}

/// Returns a path as one line that cannot control a terminal.
pub(super) fn shown(path: &Path) -> String {
    let mut text = String::new();
    for chunk in from_here(path).as_os_str().as_encoded_bytes().utf8_chunks() {
        for letter in chunk.valid().chars() {
            match is_control(letter) {
                true => text.extend(letter.escape_default()),
                false => text.push(letter),
            }
        }
        text += &chunk.invalid().escape_ascii().to_string();
    }
    text
}

pub(super) fn short_hash(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes)[..16])
}
