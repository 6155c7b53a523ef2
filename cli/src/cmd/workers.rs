//! `quorate workers`: workers and their quarantine.

use crate::connect;
use crate::errors::Outcome;
use crate::output::Output;
use crate::view::List;
use clap::{Args, Subcommand};
use quorate_core::error::Error;
use quorate_core::runtime::settings::ClientFlags;

/// List the connected workers; keep jobs away from a faulty one
///
/// `quorate work` starts a worker.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate workers list
  quorate workers quarantine transcode gpu-3")]
pub(crate) struct Workers {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the workers that run, or have stopped within the last hour
    #[command(after_help = "Example:\n  quorate workers list")]
    List,
    /// Show a worker with its resources, jobs, outcomes and quarantines
    #[command(after_help = "Example:\n  quorate workers get gpu-3")]
    Get {
        /// The name of the worker
        worker: String,
    },
    /// Stop granting the jobs of a queue to a worker until it is released; its leases continue
    #[command(
        after_help = "Example:\n  quorate workers quarantine transcode gpu-3 --reason 'new driver'"
    )]
    Quarantine {
        #[command(flatten)]
        one: One,
        /// Text for other operators
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// End the quarantine or the probation of a worker
    #[command(after_help = "Example:\n  quorate workers release transcode gpu-3")]
    Release(One),
}

#[derive(Debug, Args)]
struct One {
    /// The queue
    queue: String,
    /// The name of the worker
    worker: String,
}

impl Workers {
    pub(crate) async fn run(self, output: Output) -> Outcome {
        let client = &connect::queue(&self.client)?;
        let worker = match self.command {
            Command::List => {
                let workers = client.workers(usize::MAX).await?;
                if workers.is_empty() {
                    let work = output.adviser().command(["work"]);
                    output.note(format!("There are no workers. {work} starts one."));
                }
                return output.print(&List(workers));
            }
            Command::Get { worker } => return output.print(&client.worker(&worker).await?),
            Command::Quarantine { one, reason } => {
                client
                    .quarantine_worker(&one.queue, &one.worker, &reason.unwrap_or_default())
                    .await?;
                one.worker
            }
            Command::Release(One { queue, worker }) => {
                client.release_worker(&queue, &worker).await?;
                worker
            }
        };
        let view = client.worker(&worker).await;
        output.print(&view.map_err(Error::after_execution)?)
    }
}
