//! Copies the files of jobs into the folder of the target. Even in a shared store, the cleanup of the source would delete its own.

use super::{Bug, Cluster};
use crate::blobs::{BlobError, Blobs, OWN, file_name, is_url, is_value_or_command_result};
use crate::file_list::{self, FileList, TRANSFERS_MAX, is_list, tree_path};
use crate::machine::{Blob, Folder, JobId, JobView};
use crate::queue::large::store_error;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::error::{Code, Error};
use quorate_core::planted::is_active;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// A step starts the files of no further job after this number, or this size, so that jobs keep arriving.
const STEP_FILES: usize = 256;
const STEP_BYTES: u64 = 256 << 20;
/// The number of copies that are remembered for further jobs with the same files.
const REMEMBERED_MAX: usize = 10_000;
/// The time in which the servers of the target can show that they lack a file.
const SERVED_MAX: Duration = Duration::from_secs(10);

/// The name and the hash in a reference.
type Key = (Arc<str>, Arc<str>);

fn key(file: &Blob) -> Key {
    (Arc::clone(&file.uri), Arc::clone(&file.sha256))
}

/// Where a file of a job is.
enum Place {
    /// Outside the store of the source.
    Outside,
    /// Among the user's own files in a store that both clusters use, with this name.
    Shared(Arc<str>),
    /// In the store of the source. The reference has the size of the file.
    Stored(Blob),
    /// The reference stands for these files.
    List(Vec<Blob>),
}

#[derive(Debug)]
pub(super) struct FileCopier {
    source: Cluster,
    target: Cluster,
    /// Each copy, with the newest job that existed before it was made. A later job may mean a newer file of the same name.
    copies: HashMap<Key, (Blob, JobId)>,
    newest: JobId,
    /// The token in the names of copied trees, which no lease has.
    token: u64,
    /// Whether the servers of the target were asked for a file, and did not lack it.
    is_store_checked: AtomicBool,
    /// One of the references that point outside the store.
    pub(super) outside: Option<Arc<str>>,
}

impl FileCopier {
    pub(super) fn new(source: Cluster, mut target: Cluster) -> Self {
        if let Ok(Some(blobs)) = &target.blobs {
            target.client = target.client.blobs(blobs.clone());
        }
        Self {
            source,
            target,
            copies: HashMap::new(),
            newest: JobId::default(),
            token: rand::random::<u64>() | 1 << 63,
            is_store_checked: false.into(),
            outside: None,
        }
    }

    /// Fails unless the files of these jobs exist and can be copied.
    pub(super) async fn check(&mut self, jobs: &[JobView]) -> Result<(), Error> {
        self.newest = jobs.iter().fold(self.newest, |id, job| id.max(job.id));
        let mut seen = HashSet::new();
        let files = jobs
            .iter()
            .flat_map(|job| job.job.inputs.iter().map(|file| (job.id, file)));
        let files = files.filter(|(_, file)| seen.insert(key(file)));
        let checks = files.map(async |(job, file)| {
            let outside = self.check_file(file).await;
            outside.map_err(|error| failure(job, error))
        });
        let checks = stream::iter(checks).buffered(TRANSFERS_MAX);
        let outside: Vec<_> = checks.try_collect().await?;
        self.outside = self.outside.take().or(outside.into_iter().flatten().next());
        Ok(())
    }

    /// Returns the reference to a file outside the store, if there is one.
    async fn check_file(&self, file: &Blob) -> Result<Option<Arc<str>>, BlobError> {
        let files = match self.place(file).await? {
            Place::Outside => return Ok(Some(Arc::clone(&file.uri))),
            Place::Shared(name) => return self.check_served(&name).await.map(|()| None),
            Place::Stored(_) => Vec::new(),
            Place::List(files) => files,
        };
        self.folder().await?;
        let places = stream::iter(files.iter().map(|file| self.place(file)));
        let places: Vec<_> = places.buffered(TRANSFERS_MAX).try_collect().await?;
        let outside = places.iter().position(|it| matches!(it, Place::Outside));
        Ok(outside.map(|index| Arc::clone(&files[index].uri)))
    }

    /// Returns the inputs for the copy of a job, if all its files are copied.
    pub(super) fn inputs(&self, job: &JobView) -> Option<Vec<Blob>> {
        let copy = |file| self.copy_for(job.id, file).cloned();
        job.job.inputs.iter().map(copy).collect()
    }

    fn copy_for(&self, job: JobId, file: &Blob) -> Option<&Blob> {
        let (copy, newest) = self.copies.get(&key(file))?;
        (job <= *newest).then_some(copy)
    }

    /// Copies the files of the first jobs, and at least those of one.
    pub(super) async fn copy_next(&mut self, jobs: &[JobView]) -> Result<(), Error> {
        self.newest = jobs.iter().fold(self.newest, |id, job| id.max(job.id));
        if self.copies.len() > REMEMBERED_MAX {
            self.copies.clear();
        }
        let (mut files, mut bytes) = (HashMap::new(), 0_u64);
        for job in jobs {
            for file in &job.job.inputs {
                if self.copy_for(job.id, file).is_none()
                    && files.insert(key(file), (job.id, file)).is_none()
                {
                    bytes = bytes.saturating_add(file.size);
                }
            }
            if files.len() >= STEP_FILES || bytes >= STEP_BYTES {
                break;
            }
        }
        let copies = files.into_iter().map(async |(key, (job, file))| {
            let copy = self.copy(file).await.map_err(|error| failure(job, error));
            copy.map(|copy| (key, (copy, self.newest)))
        });
        let mut done = Vec::new();
        let copies = stream::iter(copies).buffer_unordered(TRANSFERS_MAX);
        let result = copies.map_ok(|copy| done.push(copy)).try_collect().await;
        self.copies.extend(done);
        result
    }

    async fn copy(&self, file: &Blob) -> Result<Blob, BlobError> {
        match self.place(file).await? {
            Place::Outside => Ok(file.clone()),
            Place::Shared(name) => self.check_served(&name).await.map(|()| file.clone()),
            _ if is_active(Bug::FilesNotCopied) => Ok(file.clone()),
            Place::List(files) => Box::pin(self.copy_list(files)).await,
            Place::Stored(file) => {
                let copy = Box::pin(self.copy_file(file)).await?;
                self.check_served(&copy.uri).await.map(|()| copy)
            }
        }
    }

    /// Fails if the servers of the target lack a file that is in the store of its context. Their workers would lack it too.
    /// `name` must not be a list, which servers do not return.
    async fn check_served(&self, name: &str) -> Result<(), BlobError> {
        let served = self.target.served.as_ref();
        let Some(served) = served.filter(|_| !self.is_store_checked.load(Relaxed)) else {
            return Ok(());
        };
        // Other errors prove nothing. For example, the caller may have no role to read files.
        let size = tokio::time::timeout(SERVED_MAX, served.size(name)).await;
        if let Ok(Err(BlobError::Missing { .. })) = size {
            let to = &self.target.name;
            let detail = format!(
                "the servers of {to} use another blob store than its context; correct `blobs` in the context {to}, or remove it"
            );
            return Err(BlobError::Request(Error::new(Code::NotEmpty, detail)));
        }
        self.is_store_checked.store(true, Relaxed);
        Ok(())
    }

    async fn copy_file(&self, file: Blob) -> Result<Blob, BlobError> {
        let (from, to) = (store(&self.source)?, store(&self.target)?);
        if tree_path(&file.uri).is_some() {
            let dir = self.attempt_dir(0).await?;
            return file_list::copy(from, to, &dir, 0, file).await;
        }
        let name = &file_name(&file.uri);
        let kind = if is_value_or_command_result(&file) {
            "values"
        } else {
            "submitted"
        };
        let (client, open) = (&self.target.client, || Ok(from.source(&file)));
        let content = match file.sha256.is_empty() {
            true => from.source(&file).finish(name).await?,
            false => file.clone(),
        };
        match Box::pin(client.store_hashed(to, kind, name, content, open)).await {
            Err(BlobError::Request(error)) => {
                self.target.named(Err(error)).map_err(BlobError::Request)
            }
            stored => stored,
        }
    }

    async fn copy_list(&self, files: Vec<Blob>) -> Result<Blob, BlobError> {
        let (from, to) = (store(&self.source)?, store(&self.target)?);
        let unique = rand::random::<u128>();
        let dir = match files.iter().any(|file| tree_path(&file.uri).is_some()) {
            true => self.attempt_dir(unique).await?,
            false => format!(
                "{}/submitted/{unique:064x}/{unique:032x}/files",
                self.folder().await?
            ),
        };
        let copies = files.into_iter().enumerate().map(async |(index, file)| {
            match self.place(&file).await? {
                Place::Stored(file) => {
                    let copy = file_list::copy(from, to, &dir, index, file).await?;
                    self.check_served(&copy.uri).await.map(|()| copy)
                }
                Place::Shared(name) => self.check_served(&name).await.map(|()| file),
                Place::Outside | Place::List(_) => Ok(file),
            }
        });
        let copies = stream::iter(copies)
            .buffered(TRANSFERS_MAX)
            .try_collect()
            .await?;
        Ok(FileList::at(dir, copies).store(to).await?.remove(0))
    }

    async fn folder(&self) -> Result<Arc<str>, BlobError> {
        let folder = self.target.named(self.target.client.blob_folder().await);
        folder.map_err(BlobError::Request)
    }

    /// Returns a directory like that of an attempt, because only there can files keep their paths.
    async fn attempt_dir(&self, unique: u128) -> Result<String, BlobError> {
        let (folder, token) = (self.folder().await?, self.token);
        Ok(format!(
            "{folder}/jobs/{}/{token}.files/{unique:032x}",
            JobId(token)
        ))
    }

    async fn place(&self, file: &Blob) -> Result<Place, BlobError> {
        let mut is_own = file.uri.starts_with(OWN);
        Folder::of_reference(&file.uri, |_| is_own = true);
        let has_no_store = matches!(&self.source.blobs, Ok(None));
        if file.uri.contains("://") && (!is_url(&file.uri) || has_no_store && !is_own) {
            return Ok(Place::Outside);
        }
        let (from, mut file) = (store(&self.source)?, file.clone());
        from.make_relative(std::slice::from_mut(&mut file));
        if is_list(&file.uri) || tree_path(&file.uri).is_some() {
            self.check_direct_access()?;
        }
        if is_list(&file.uri) {
            return Ok(Place::List(from.expand(&[file]).await?));
        }
        let size = match from.size(&file.uri).await {
            Err(BlobError::Elsewhere { .. }) if !is_own => return Ok(Place::Outside),
            size => size?,
        };
        if ![0, size].contains(&file.size) {
            return Err(BlobError::Damaged {
                uri: file.uri.to_string(),
                found: format!("{size} bytes"),
                expected: file.size.to_string(),
            });
        }
        let is_shared = !is_own && is_same_file(from, store(&self.target)?, &file.uri).await?;
        Ok(match is_shared {
            true => Place::Shared(file.uri),
            false => Place::Stored(Blob { size, ..file }),
        })
    }

    fn check_direct_access(&self) -> Result<(), BlobError> {
        if store(&self.target)?.remote().is_none() {
            return Ok(());
        }
        let detail = format!(
            "servers accept no list or directory of files; set `blobs` in the context {} to its blob store",
            self.target.name
        );
        Err(BlobError::Request(Error::new(Code::Unimplemented, detail)))
    }
}

/// Whether a name leads to one file in both stores. Equal URLs do not prove that, because buckets can have different endpoints.
async fn is_same_file(one: &Blobs, other: &Blobs, name: &str) -> Result<bool, BlobError> {
    let has_same_url = one.remote().is_none() && one.url("") == other.url("");
    Ok(has_same_url && one.entry(name).await? == other.entry(name).await?)
}

fn store(cluster: &Cluster) -> Result<&Blobs, BlobError> {
    let blobs = cluster.blobs.as_ref().map_err(Error::clone);
    let missing =
        "the servers offer no blob store; set `blobs` in the context to the store of its workers";
    let blobs = blobs.and_then(|it| it.as_ref().ok_or_else(|| Error::not_found(missing)));
    cluster.named(blobs).map_err(BlobError::Request)
}

fn failure(job: JobId, error: BlobError) -> Error {
    let mut error = match error {
        BlobError::Missing { .. } | BlobError::Damaged { .. } | BlobError::Elsewhere { .. } => {
            Error::not_found(format!(
                "{error}; check `blobs` in the context of the source, restore the file, or run `quorate jobs cancel {job}`"
            ))
        }
        BlobError::Rejected { .. } => Error::new(Code::Forbidden, error.to_string()),
        error => store_error(error),
    };
    error.detail = format!("cannot copy the files of job {job}: {}", error.detail);
    error
}
