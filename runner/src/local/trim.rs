//! Keeps the results of a local run within `cache_max_bytes`, although the run and its jobs still refer to all of them.

use super::LocalHost;
use crate::error::Result;
use futures::TryStreamExt as _;
use quorate_core::types::Slot;
use quorate_work_queue::internal::{OWN, StandIns as _, blocking};
use quorate_work_queue::{Blob, BlobEntry, JobId, PipelineSpec};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Returns the job that has written a file of the store.
fn writer(name: &str) -> Option<JobId> {
    let parts: Vec<&str> = name.strip_prefix(OWN)?.splitn(4, '/').collect();
    let [_, "jobs", job, _] = parts[..] else {
        return None;
    };
    job.parse().ok()
}

impl LocalHost {
    /// Deletes the oldest of these results that have a stand-in, until the files of their pipeline fit into its cache.
    pub(crate) async fn trim(&self, spec: &PipelineSpec, results: Vec<Blob>) -> Result<()> {
        let Some(max) = spec.cache_max_bytes else {
            return Ok(());
        };
        // The ID of a job contains the slot of its queue.
        let queues = spec.stages.iter().filter_map(|stage| stage.queue.as_ref());
        let slots: BTreeSet<Slot> = queues.map(Slot::of).collect();
        let mut stored: Vec<BlobEntry> = self.blobs.list(OWN).try_collect().await?;
        stored.retain(|file| {
            writer(&file.name).is_some_and(|job| slots.contains(&Slot::of_id(job.0)))
        });
        let mut bytes: u64 = stored.iter().map(|file| file.size).sum();
        if bytes <= max {
            return Ok(());
        }

        let results = self.blobs.expand(&results).await?;
        let mut results: BTreeMap<Arc<str>, Blob> = results
            .into_iter()
            .map(|file| (Arc::clone(&file.uri), file))
            .collect();
        stored.sort_by_key(|file| file.modified);
        for file in stored {
            if bytes <= max {
                break;
            }
            let Some(result) = results.remove(file.name.as_str()) else {
                continue;
            };
            let files = Arc::clone(&self.files);
            let has_stand_in = blocking(move || Ok(matches!(files.find(&result), Ok(Some(_)))));
            if has_stand_in.await.unwrap_or_default() {
                self.blobs.delete(&file).await?;
                bytes -= file.size;
            }
        }
        Ok(())
    }
}
