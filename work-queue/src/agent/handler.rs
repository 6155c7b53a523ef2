//! Handles one leased job: runs the command or calls the endpoint, and shows the job on the display.

use super::attempt::Attempt;
use super::display::ProgressDisplay;
use super::files::name_blob_setting;
use super::http::Endpoint;
use super::setup::Setup;
use super::{Config, JobExecutor, StartError};
use crate::blobs::{BlobError, Blobs, is_value, is_value_or_command_result};
use crate::machine::{Lease, Settlement};
use crate::queue::Queue;
use crate::worker::{Context, Handler};
use async_trait::async_trait;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Runs the jobs of an agent.
pub(super) struct JobHandler {
    pub(super) queue: Queue,
    runner: Runner,
    display: Arc<ProgressDisplay>,
}

enum Runner {
    Command(Box<Setup>),
    Http(Box<Endpoint>),
}

impl JobHandler {
    pub(super) async fn new(
        queue: &Queue,
        config: &Config,
        display: Arc<ProgressDisplay>,
        shutdown: &CancellationToken,
    ) -> Result<Self, StartError> {
        let runner = match &config.task {
            JobExecutor::Http(url) => Runner::Http(Box::new(Endpoint::new(url)?)),
            JobExecutor::Command(argv) => Runner::Command(Box::new(Setup::new(config, argv)?)),
        };
        let blobs = match &runner {
            Runner::Command(setup) => setup.blobs.clone(),
            Runner::Http(_) => config.blobs.as_deref().map(Blobs::open).transpose()?,
        };
        if let Some(blobs) = &blobs {
            match shutdown.run_until_cancelled(blobs.check()).await {
                // The worker starts, and requests jobs once the store is back.
                None | Some(Err(BlobError::Unavailable { .. })) => {}
                Some(checked) => checked?,
            }
        }
        let queue = blobs.map_or_else(|| queue.clone(), |blobs| queue.clone().blobs(blobs));
        Ok(Self {
            queue,
            runner,
            display,
        })
    }
}

#[async_trait]
impl Handler for JobHandler {
    async fn handle(&self, mut lease: Lease, context: Context) -> Settlement {
        // A command finds the large `result.json` of an earlier command among its input files. An endpoint receives no files.
        let is_payload = match self.runner {
            Runner::Command(_) => is_value,
            Runner::Http(_) => is_value_or_command_result,
        };
        let loaded = self.queue.load_payload(&mut lease, is_payload).await;
        let entry = self.display.begin(context.slot(), &lease);
        let result = match (loaded, &self.runner) {
            (Err(failure), _) => Err(name_blob_setting(failure)),
            (Ok(()), Runner::Command(setup)) => {
                let attempt = Attempt {
                    setup,
                    queue: &self.queue,
                    entry: &entry,
                    lease: &lease,
                    context: &context,
                };
                Box::pin(attempt.run()).await
            }
            (Ok(()), Runner::Http(endpoint)) => endpoint.call(&self.queue, &lease, &context).await,
        };
        let settlement = result.unwrap_or_else(Settlement::Fail);
        entry.end(&settlement, &context);
        if matches!(&settlement, Settlement::Fail(failure) if failure.is_release()) {
            context.pause_before_return().await;
        }
        settlement
    }
}
