//! The automatic cleanup of files. Only the leader runs it, so that replicas do not repeat each other's work. Concurrent cleanups
//! would be safe too.

use crate::blobs::Blobs;
use crate::node::QueueNode;
use crate::queue::Queue;
use crate::service::{QueueService as _, Retrying};
use quorate_core::clock;
use quorate_core::types::LogTime;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The interval at which the leader reads the settings.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Runs a cleanup whenever the last one in the cluster is older than the configured interval. Never returns.
pub(super) async fn run(node: QueueNode, blobs: Blobs) {
    let queue = Queue::from_service(Arc::new(Retrying::new(node.clone()))).blobs(blobs);
    // A cleanup that fails is not recorded in the cluster, so this variable delays the next try.
    let mut last_try: Option<Instant> = None;
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if !node.cluster().await.is_ok_and(|info| info.leads()) {
            continue;
        }
        let Ok(view) = queue.blob_store().await else {
            continue;
        };
        let interval_ms = view.settings.interval_ms;
        let is_old = |at| LogTime(clock::wall_ms()).saturating_ms_since(at) >= interval_ms;
        if interval_ms == 0
            || !view.measured.is_none_or(is_old)
            || last_try.is_some_and(|at| at.elapsed() < Duration::from_millis(interval_ms))
        {
            continue;
        }
        match queue.collect_blobs(false).await {
            Ok(usage) if usage.deleted_files == 0 => {}
            Ok(usage) => tracing::info!(
                files = usage.deleted_files,
                bytes = usage.deleted_bytes,
                "deleted unused files"
            ),
            Err(error) => tracing::warn!(%error, "the cleanup of files failed"),
        }
        last_try = Some(Instant::now());
    }
}
