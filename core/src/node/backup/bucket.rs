//! Backups in a bucket. This crate has no client for buckets, so a program that has one calls [`enable_buckets`].

use super::check::checked;
use super::{BackupHeader, file};
use crate::error::Error;
use crate::service::BackupStream;
use async_trait::async_trait;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// Selects objects by their names.
pub type NameFilter<'a> = &'a (dyn for<'name> Fn(&'name str) -> bool + Sync);

/// A folder in a bucket. All names are relative to it.
#[async_trait]
pub trait Bucket: std::fmt::Debug + Send + Sync {
    /// Stores an object, which appears only if `content` ends without an error. Otherwise its parts are discarded.
    async fn write(&self, name: &str, content: BackupStream) -> Result<(), Error>;

    /// Returns the content of an object. It continues after a broken connection.
    async fn read(&self, name: &str) -> Result<BackupStream, Error>;

    /// Returns the names that begin with `prefix`.
    async fn list(&self, prefix: &str) -> Result<Vec<String>, Error>;

    /// Deletes an object if it exists.
    async fn delete(&self, name: &str) -> Result<(), Error>;

    /// Discards the incomplete uploads whose names begin with `prefix` and are selected.
    async fn discard_uploads(&self, prefix: &str, select: NameFilter<'_>) -> Result<(), Error>;
}

/// Opens the folder at a URL without a request, or returns the problem of the URL or of a variable.
type OpenBucket = fn(&str) -> Result<Arc<dyn Bucket>, String>;

static OPEN: OnceLock<OpenBucket> = OnceLock::new();

/// Lets this process use buckets for backups.
pub fn enable_buckets(open: OpenBucket) {
    OPEN.get_or_init(|| open);
}

/// An object or a folder in a bucket.
#[derive(Debug)]
pub struct BucketLocation {
    pub(super) bucket: Arc<dyn Bucket>,
    /// The URL of the folder, with a slash at its end.
    folder: String,
    /// The name of the object, or `None` for the folder.
    name: Option<String>,
}

impl BucketLocation {
    /// Opens a URL without a request. It names a folder if it has no key or ends with a slash. Returns `None` for a path.
    ///
    /// # Errors
    /// The URL or a variable is invalid, or this program cannot use buckets.
    pub fn open(location: &Path) -> Result<Option<Self>, String> {
        let url = location.to_str().unwrap_or_default();
        if !crate::buckets::is_url(url) {
            return Ok(None);
        }
        let open = OPEN.get().ok_or(
            "this program cannot use a bucket; name a directory, or run `quorate serve`, which the image quorate contains",
        )?;
        Self::open_with(url, open).map(Some)
    }

    /// Like [`BucketLocation::open`], for a URL that always names a folder.
    ///
    /// # Errors
    /// The errors of that function.
    pub fn open_folder(location: &Path) -> Result<Option<Self>, String> {
        Self::open(&location.join(""))
    }

    /// Like [`BucketLocation::open`], with another client.
    ///
    /// # Errors
    /// The error of `open`.
    pub fn open_with(
        url: &str,
        open: impl FnOnce(&str) -> Result<Arc<dyn Bucket>, String>,
    ) -> Result<Self, String> {
        // The first two slashes follow the scheme.
        let has_key = url.matches('/').count() > 2;
        let (folder, name) = url
            .rsplit_once('/')
            .filter(|_| has_key)
            .unwrap_or((url, ""));
        Ok(Self {
            bucket: open(folder)?,
            folder: format!("{folder}/"),
            name: (!name.is_empty()).then(|| name.to_owned()),
        })
    }

    fn url(&self, name: &str) -> PathBuf {
        format!("{}{name}", self.folder).into()
    }

    /// Checks that the bucket exists and can be listed. It writes nothing.
    ///
    /// # Errors
    /// The bucket rejects the request, or does not respond.
    pub async fn check(&self) -> Result<(), Error> {
        // With a prefix that no object has, the listing needs one request.
        self.bucket.list(file::INCOMPLETE).await.map(drop)
    }

    /// Like [`save`](super::save). It returns the URL of the object.
    ///
    /// # Errors
    /// The backup is incomplete, or the bucket fails. An existing object is then unchanged.
    pub async fn save(&self, backup: BackupStream) -> Result<(PathBuf, BackupHeader), Error> {
        let (header, backup) = checked(backup).await?;
        let name = self.name.clone().unwrap_or_else(|| file::name(&header)) + header.name_suffix();
        self.bucket.write(&name, backup).await?;
        header.stored_at(self.url(&name))
    }

    /// Returns the URL and the bytes of the object, or of the newest backup of these patterns in the folder.
    ///
    /// # Errors
    /// There is no such object, the folder has backups of several clusters, or the bucket fails.
    pub async fn read(&self, patterns: &[&str]) -> Result<(PathBuf, BackupStream), Error> {
        let name = match &self.name {
            Some(name) => name.clone(),
            None => self.newest(patterns).await?,
        };
        Ok((self.url(&name), self.bucket.read(&name).await?))
    }

    async fn newest(&self, patterns: &[&str]) -> Result<String, Error> {
        let mut names = Vec::new();
        for pattern in patterns {
            names.extend(self.bucket.list(&format!("{pattern}-")).await?);
        }
        let mut backups = Vec::from_iter(
            names
                .iter()
                .filter_map(|it| Some((file::split_name(it)?, it))),
        );
        backups.sort_unstable();
        // The last backup of each cluster replaces the earlier ones.
        let newest = BTreeMap::from_iter(backups.into_iter().map(|(it, name)| (it.0, &**name)));
        let folder = &self.folder;
        match Vec::from_iter(newest.into_values())[..] {
            [name] => Ok(name.to_owned()),
            [] => Err(Error::invalid(format!(
                "{folder} contains no backup of {} with a generated name; name the object, or another folder",
                patterns.join(" or ")
            ))),
            ref several => Err(Error::invalid(format!(
                "{folder} contains the backups of several clusters; add the name of one. The newest of each are {}",
                several.join(", ")
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_without_a_client_rejects_a_bucket_and_accepts_a_path() {
        let error = BucketLocation::open_folder(Path::new("s3://bucket")).unwrap_err();
        assert!(error.contains("run `quorate serve`"), "{error}");
        for path in ["backups", "/mnt/s3://bucket"] {
            assert!(BucketLocation::open(Path::new(path)).unwrap().is_none());
        }
    }
}
