//! A film as one run of a pipeline: started, watched, collected.

pub mod baseline;
pub mod history;
mod returns;
pub mod start;
pub mod watch;

use anyhow::Context as _;
use quorate_work_queue::cluster::ClientConfig;
use quorate_work_queue::{Error, Queue};
use std::time::Duration;

/// Connects to a queue. Each operation is repeated for up to a minute, so that a film continues while the queue changes its
/// leader.
pub fn connect(config: &ClientConfig) -> Result<Queue, Error> {
    Ok(Queue::connect_with(config)?.timeout(Duration::from_secs(60)))
}

/// Runs a blocking function on a thread for such functions.
pub async fn blocking<T: Send + 'static, E: Into<anyhow::Error> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> anyhow::Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .context("a helper thread ended early")?
        .map_err(Into::into)
}
