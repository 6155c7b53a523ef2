//! Lets a job count as cached although its files are no longer in the blob store.
//!
//! Only the client of a run knows which files its directory of results has, and which ones no job will read. It lists their hashes
//! for the run. A worker *restores* an entry whose files are all listed: it completes the job as if its own attempt had written
//! them. Only the files that the client has uploaded for a later stage then exist.

use quorate_work_queue::files::{BlobError, Blobs};
use quorate_work_queue::internal::{
    FileList, OWN, file_name, is_value_or_command_result, tree_path,
};
use quorate_work_queue::machine::{Blob, Completion, Item, limits};
use quorate_work_queue::{Error, Queue};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The limit on the size of a list, which suffices for millions of files.
const BYTES_MAX: u64 = 512 << 20;

/// The files that a run does not need in the blob store.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct AbsentFiles {
    pub(crate) hashes: BTreeSet<Arc<str>>,
    /// The copies of those that a job will read, by their hashes.
    pub(crate) uploads: BTreeMap<Arc<str>, Blob>,
}

/// Returns all files of a completion and of the items that its job has emitted.
pub(in crate::agent) fn files_of<'a>(
    done: &'a Completion,
    items: &'a [Item],
) -> impl Iterator<Item = &'a Blob> {
    let emitted = items.iter().flat_map(|item| &item.inputs);
    done.outputs.iter().chain(emitted)
}

/// Returns what follows `quorate/CLUSTER/jobs/JOB/TOKEN` in the name of a file that an attempt has written.
pub(in crate::agent) fn within_attempt(file: &Blob) -> Option<&str> {
    let parts: Vec<&str> = file.uri.strip_prefix(OWN)?.splitn(4, '/').collect();
    let [_, "jobs", _, rest] = parts[..] else {
        return None;
    };
    Some(rest.trim_start_matches(|next: char| next.is_ascii_digit()))
}

impl AbsentFiles {
    pub(crate) async fn store(&self, queue: &Queue) -> Result<Blob, Error> {
        let json = serde_json::to_vec(self).expect("strings and numbers serialize");
        Box::pin(queue.upload_bytes("absent-files.json", json.into())).await
    }

    /// Returns `None` if the list is gone or damaged. The jobs that would need it then run.
    pub(crate) async fn load(blobs: &Blobs, list: &Blob) -> Result<Option<Self>, BlobError> {
        match blobs.get(list, BYTES_MAX).await {
            Ok(json) => Ok(serde_json::from_slice(&json).ok()),
            Err(error @ BlobError::Unavailable { .. }) => Err(error),
            Err(_) => Ok(None),
        }
    }

    pub(super) fn covers(&self, done: &Completion, items: &[Item]) -> bool {
        files_of(done, items)
            .all(|file| within_attempt(file).is_some() && self.hashes.contains(&file.sha256))
    }

    /// Returns the references with which the attempt with this prefix passes on files that the list covers.
    pub(super) async fn restore(
        &self,
        blobs: &Blobs,
        prefix: &str,
        mut files: Vec<Blob>,
    ) -> Result<Vec<Blob>, BlobError> {
        let needs_list = files.len() > limits::INPUTS_MAX;
        for file in &mut files {
            let name = format!("{prefix}{}", within_attempt(file).unwrap_or_default());
            // The place of such a file tells its readers more than its name.
            let needs_place =
                needs_list || tree_path(&file.uri).is_some() || is_value_or_command_result(file);
            match self.uploads.get(&file.sha256) {
                None => file.uri = name.into(),
                Some(upload) if needs_place || file_name(&upload.uri) != file_name(&name) => {
                    *file = blobs.duplicate(upload, &name).await?;
                }
                Some(upload) if blobs.contains(upload).await? => file.clone_from(upload),
                Some(_) => file.uri = name.into(),
            }
        }
        if !needs_list {
            return Ok(files);
        }
        let own = prefix.split("/jobs/").next().unwrap_or_default();
        let list = FileList::new(own, files, 0).map_err(BlobError::Request)?;
        Box::pin(list.store(blobs)).await
    }
}
