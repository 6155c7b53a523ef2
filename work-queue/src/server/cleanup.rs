//! The automatic cleanup of files. Only the leader runs it, so that replicas do not repeat each other's work. Concurrent cleanups
//! would be safe too.

use crate::blobs::Blobs;
use crate::node::QueueNode;
use crate::queue::Queue;
use crate::service::Retrying;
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
        // A query would cost a transaction in each second if the log is in a database.
        let view = node.observe(|group, now| {
            let (_, time) = group.leading(now)?;
            Some(group.machine().blob_store_view(&[], time))
        });
        let Some(view) = view.await.flatten() else {
            continue;
        };
        let interval_ms = view.settings.interval_ms;
        if interval_ms == 0
            || !node.is_original().await
            || !is_due(&node, view.measured, interval_ms).await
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

/// Whether this node leads, and the interval has passed since the `last` cleanup. That is a log time, which can be far from the wall clock.
async fn is_due(node: &QueueNode, last: Option<LogTime>, interval_ms: u64) -> bool {
    let now = node.observe(|group, now| group.leading(now).map(|(_, time)| time));
    let now = now.await.flatten();
    now.is_some_and(|now| last.is_none_or(|at| now.saturating_ms_since(at) >= interval_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::clock;
    use quorate_core::node::Config;

    #[tokio::test(start_paused = true)]
    async fn a_cleanup_becomes_due_while_the_log_time_is_ahead() {
        let node = QueueNode::start(Config::in_memory()).await.unwrap();
        node.ready(Duration::from_secs(20)).await.unwrap();
        tokio::time::sleep(CHECK_EVERY).await;
        let last = LogTime(clock::wall_ms());
        clock::use_tokio_time_at(last.0 - 86_400_000);
        assert!(!is_due(&node, Some(last), 1_000).await);
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert!(is_due(&node, Some(last), 1_000).await);
    }
}
