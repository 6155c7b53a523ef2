//! Stores a directory that is one input. Its item refers to a list of its files, whose names have their paths and times.

use super::source::{File, Member};
use super::upload::{UPLOADS_MAX, upload_failure};
use crate::error::{ErrorKind, Result};
use crate::event::Events;
use crate::hashes::{HashCache, changed};
use crate::input_time;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::retry::Backoff;
use quorate_work_queue::Queue;
use quorate_work_queue::files::Blob;
use quorate_work_queue::internal::MemberName;
use std::collections::HashSet;
use std::path::{Path, PathBuf};

/// The number of times that a file is sent. A short outage must not make a large directory start over.
const TRIES_MAX: usize = 6;

/// The outcome of [`store`].
pub(crate) enum Stored {
    /// The reference for the item.
    List(Blob),
    /// This file no longer has the content that was hashed.
    Changed(PathBuf),
}

/// Returns the references for the files of a directory, given their hashes. They suffice for a forecast, but have no place yet.
pub(crate) fn references(members: &[Member], hashed: impl Iterator<Item = Blob>) -> Vec<Blob> {
    let reference = |(member, file): (&Member, Blob)| {
        let name = MemberName {
            cluster: "-",
            sha256: &file.sha256,
            random: "-",
            rest: &format!("{}/{}", input_time::to_text(member.modified), member.path),
        };
        let uri = name.to_string().into();
        Blob { uri, ..file }
    };
    members.iter().zip(hashed).map(reference).collect()
}

/// Hashes and uploads the files of a directory, and returns the reference for a job.
pub(super) async fn hash_and_store(queue: &Queue, dir: &File) -> Result<Blob> {
    let hashes = HashCache::default();
    let paths: Vec<PathBuf> = dir.contents().into_iter().map(|(path, _)| path).collect();
    let hashed = hashes.hash(&paths, &Events::ignored()).await?;
    let members = dir.members.as_deref().unwrap_or_default();
    let files = references(members, hashed.into_iter());
    match store(queue, dir, files, Some(&hashes)).await? {
        Stored::List(list) => Ok(list),
        Stored::Changed(path) => Err(changed(&path)),
    }
}

/// Stores the list of these [`references`]. With the cache that has hashed them, it also uploads the files.
pub(crate) async fn store(
    queue: &Queue,
    dir: &File,
    mut files: Vec<Blob>,
    hashes: Option<&HashCache>,
) -> Result<Stored> {
    let cluster = queue.blob_store().await?.cluster_id.to_string();
    let paths: Vec<PathBuf> = dir.contents().into_iter().map(|(path, _)| path).collect();
    // The first file remembers the place of the whole directory.
    let last = hashes.and_then(|hashes| hashes.copy_of(paths.first()?));
    let mut is_stored = false;
    if let Some(last) = last.as_deref().and_then(MemberName::parse) {
        place(&mut files, &cluster, last.random);
        is_stored = !queue.reusable_copies(&files).await?.contains(&false);
    }
    if !is_stored {
        let random = format!("{:032x}", rand::random::<u128>());
        place(&mut files, &cluster, &random);
        if let Some(hashes) = hashes
            && let Some(path) = upload_all(queue, &paths, &files, hashes).await?
        {
            hashes.forget(path);
            return Ok(Stored::Changed(path.to_owned()));
        }
    }
    let list = queue.upload_member_list(&files).await;
    Ok(Stored::List(list.map_err(upload_failure)?))
}

fn place(files: &mut [Blob], cluster: &str, random: &str) {
    for file in files {
        if let Some(name) = MemberName::parse(&file.uri) {
            let placed = MemberName {
                cluster,
                random,
                ..name
            };
            file.uri = placed.to_string().into();
        }
    }
}

/// Uploads each content once. Returns the first file that has changed since it was hashed.
async fn upload_all<'a>(
    queue: &Queue,
    paths: &'a [PathBuf],
    files: &[Blob],
    hashes: &HashCache,
) -> Result<Option<&'a Path>> {
    // This fails if the quota is reached.
    queue.blob_folder().await?;
    let mut contents = HashSet::new();
    let mut indexes: Vec<usize> = (0..files.len()).collect();
    indexes.retain(|index| contents.insert(&files[*index].sha256));
    let uploads = stream::iter(indexes).map(|index: usize| async move {
        let is_unchanged = upload(queue, &paths[index], &files[index], hashes).await;
        is_unchanged.map(|is_unchanged| (index, is_unchanged))
    });
    let mut uploads = uploads.buffer_unordered(UPLOADS_MAX);
    while let Some((index, is_unchanged)) = uploads.try_next().await? {
        if !is_unchanged {
            return Ok(Some(&paths[index]));
        }
    }
    if let Some((path, file)) = paths.first().zip(files.first()) {
        hashes.set_copy(path, file);
    }
    Ok(None)
}

async fn upload(queue: &Queue, path: &Path, file: &Blob, hashes: &HashCache) -> Result<bool> {
    let mut backoff = Backoff::default();
    let mut tries = 1;
    loop {
        let uploaded = queue.upload_member(path, file, hashes.checksum_of(path));
        match uploaded.await.map_err(upload_failure) {
            Err(error) if error.kind() == ErrorKind::Temporary && tries < TRIES_MAX => {
                tries += 1;
                tokio::time::sleep(backoff.next(None)).await;
            }
            uploaded => return uploaded,
        }
    }
}
