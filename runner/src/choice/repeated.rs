//! Finds out whether a new local run would only repeat a completed one. That run then serves the request, so that a command which
//! cron starts every minute adds nothing to the state.

use super::lost::lacks_any;
use crate::agent::{Outlook, output_paths};
use futures::TryStreamExt as _;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::pipelines::{Item, ItemView, PipelineSpec, Run, RunState, RunView};
use std::time::UNIX_EPOCH;

/// Whether each job of a run was cached, would be cached again, and would give the same results. Only a local forecast is exact.
pub(super) async fn is_repeated(
    (run, view): (&Run, &RunView),
    outlook: &Outlook,
    spec: &PipelineSpec,
    store: &Blobs,
) -> bool {
    // The results must outlast this command, and a new run must renew the entries of the cache before they expire.
    let lifetime_ms = spec
        .retention_ms
        .min(spec.cache_retention_ms)
        .unwrap_or_default();
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    let is_recent = now_ms.abs_diff(view.created.0.into()) < u128::from(lifetime_ms / 2);
    let was_cached = view
        .stages
        .iter()
        .all(|stage| stage.cached == stage.counts.completed && stage.skipped == 0);
    let is_cached = outlook.stages.iter().all(|stage| stage.run == 0);
    if !(is_recent && is_cached && was_cached && view.state == RunState::Completed) {
        return false;
    }

    let Ok(results) = run.results().try_collect::<Vec<ItemView>>().await else {
        return false;
    };
    for (old, new) in results.iter().zip(&outlook.results) {
        if !has_content_of(&old.item, &new.item, store).await {
            return false;
        }
    }
    let files: Vec<_> = results
        .iter()
        .flat_map(|result| result.item.inputs.clone())
        .collect();
    results.len() == outlook.results.len() && !lacks_any(store, &files).await
}

/// Another run may have replaced an entry, and a command need not be deterministic.
async fn has_content_of(old: &Item, new: &Item, store: &Blobs) -> bool {
    let (Ok(old_files), Ok(new_files)) = (
        store.expand(&old.inputs).await,
        store.expand(&new.inputs).await,
    ) else {
        return false;
    };
    old.payload == new.payload
        && output_paths(&old_files, None) == output_paths(&new_files, None)
        && old_files
            .iter()
            .zip(&new_files)
            .all(|(old, new)| old.sha256 == new.sha256)
}
