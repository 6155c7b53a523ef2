//! `quorate batch`: jobs that belong together, and the job that follows them.

use super::queue::note_if_queue_is_new;
use crate::connect::{self, Connection};
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::progress::watch_batch;
use crate::values::Values;
use crate::view::Page;
use clap::{Args, Subcommand, ValueEnum};
use quorate_core::runtime::settings::ClientFlags;
use quorate_runner::inputs::job_of;
use quorate_work_queue::Queue;
use quorate_work_queue::batches::Batch as Handle;
use quorate_work_queue::machine::{BatchId, BatchView, OnDead, limits};

/// Manage batches: groups of jobs that are tracked together
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate batch list
  quorate batch watch b10000000000000003")]
pub(crate) struct Batch {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List batches, oldest first
    #[command(after_help = "Example:\n  quorate batch list")]
    List {
        /// Maximum number of batches
        #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
        limit: u32,
    },
    /// Show a batch: its state, its jobs by state, and the time left
    #[command(after_help = "Example:\n  quorate batch get b10000000000000003")]
    Get(One),
    /// Show the jobs of a batch with their results, by index
    #[command(after_help = "Example:\n  quorate batch results b10000000000000003 -o json")]
    Results {
        /// The batch
        batch: BatchId,
        /// Maximum number of jobs
        #[arg(long, value_name = "N", default_value_t = limits::BATCH_JOBS_MAX, value_parser = clap::value_parser!(u32).range(1..=i64::from(limits::BATCH_JOBS_MAX)))]
        limit: u32,
    },
    /// Create a batch; `submit --batch` also adds its jobs and seals it
    #[command(
        after_help = "Example:\n  quorate batch create chunks --join films --join-payload '{\"film\":7}'"
    )]
    Create {
        /// The queue of its jobs
        queue: String,
        #[command(flatten)]
        options: Options,
    },
    /// Declare a batch complete, so that the join runs when all jobs are final
    #[command(after_help = "Example:\n  quorate batch seal b10000000000000003 12")]
    Seal {
        /// The batch
        batch: BatchId,
        /// Number of its jobs, whose indexes have no gap
        expected: u32,
    },
    /// Cancel a batch and its jobs
    #[command(after_help = "Example:\n  quorate batch cancel b10000000000000003")]
    Cancel(One),
    /// Watch a batch until it is final or waits for dead jobs; exits 0 only if it was completed, and no job was cancelled
    #[command(after_help = "Example:\n  quorate batch watch b10000000000000003 && echo done")]
    Watch(One),
}

#[derive(Debug, Args)]
struct One {
    /// The batch
    batch: BatchId,
}

/// The options of a new batch.
#[derive(Debug, Args)]
pub(super) struct Options {
    /// Run a job in this queue when all jobs of the batch are final
    #[arg(long, value_name = "QUEUE")]
    join: Option<String>,
    /// Its payload: JSON, or any text
    #[arg(long, value_name = "PAYLOAD")]
    join_payload: Option<String>,
    /// Action if a job is dead [default: hold]
    #[arg(long, value_enum)]
    on_dead: Option<OnDeadArg>,
    /// If a batch with this key exists, use it instead of creating another
    #[arg(long, value_name = "KEY")]
    pub(super) key: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum OnDeadArg {
    /// Hold the join until the job is retried or skipped
    Hold,
    /// Run the join without the job
    Join,
    /// Cancel the batch
    Cancel,
}

impl Options {
    /// Creates the batch, or returns the existing batch that has the same key.
    pub(super) async fn create(&self, client: &Queue, queue: &str) -> Outcome<Handle> {
        let on_dead = self.on_dead().unwrap_or(OnDead::Hold);
        let mut batch = client.batch(queue).on_dead(on_dead);
        if let Some(key) = &self.key {
            batch = batch.key(key);
        }
        if let Some(join) = &self.join {
            let payload = self.join_payload.as_deref().unwrap_or("{}");
            batch = batch.join_job(join, job_of(payload));
        }
        let batch = batch.create().await?;
        if batch.is_existing() {
            self.check_same(&batch.view().await?)?;
        }
        Ok(batch)
    }

    fn on_dead(&self) -> Option<OnDead> {
        self.on_dead.map(|action| match action {
            OnDeadArg::Hold => OnDead::Hold,
            OnDeadArg::Join => OnDead::Join,
            OnDeadArg::Cancel => OnDead::Cancel,
        })
    }

    /// Fails if the batch that has the key was created with other options, which these cannot change.
    fn check_same(&self, existing: &BatchView) -> Outcome {
        let is_other_join = |join: &String| match &existing.join_queue {
            Some(queue) => queue.as_str() != join,
            // The queue is unknown once the join job is no longer stored.
            None => existing.join.is_none(),
        };
        let option = if self.join.as_ref().is_some_and(is_other_join) {
            "--join"
        } else if self
            .on_dead()
            .is_some_and(|given| given != existing.on_dead)
        {
            "--on-dead"
        } else {
            return Ok(());
        };
        Err(Failure::refused(format!(
            "the batch {} has this key, and was created without this {option}; use another key, or repeat its options",
            existing.id
        )))
    }
}

impl Batch {
    pub(crate) async fn run(self, output: Output) -> Outcome {
        let to = &Connection::of_cluster(connect::settings(&self.client)?)?;
        let client = &to.queue;
        let batch = match self.command {
            Command::List { limit } => {
                let page = Page::read(limit, async |limit| client.batches(limit).await).await?;
                return page.print(output, "raise --limit");
            }
            Command::Results { batch, limit } => {
                let batch = client.open_batch(batch);
                let mut page = Page::read(limit, async |limit| batch.children(limit).await).await?;
                let mut values = Values::new(to);
                for child in &mut page.items {
                    values.load_child(child).await?;
                }
                return page.print(output, "raise --limit");
            }
            Command::Watch(One { batch }) => {
                let batch = client.open_batch(batch);
                // `watch_batch` retries during an outage, so this request comes first to report a wrong address.
                let _ = batch.view().await?;
                return watch_batch(client, &batch, output).await;
            }
            Command::Get(One { batch }) => {
                return output.print(&client.open_batch(batch).view().await?);
            }
            Command::Create { queue, options } => {
                let new_queue_note = note_if_queue_is_new(client, &queue).await;
                let batch = options.create(client, &queue).await?;
                if let Some(note) = new_queue_note {
                    output.notice(note);
                }
                if batch.is_existing() {
                    output.note("a batch with this key exists already");
                }
                batch
            }
            Command::Seal { batch, expected } => {
                let batch = client.open_batch(batch);
                batch.seal(expected).await?;
                batch
            }
            Command::Cancel(One { batch }) => {
                let batch = client.open_batch(batch);
                batch.cancel().await?;
                batch
            }
        };
        let view = batch.view().await.map_err(|error| {
            let failure = Failure::from(error.after_execution());
            failure.within(batch.id())
        })?;
        output.print(&view)
    }
}
