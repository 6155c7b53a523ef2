//! `quorate queue`: queues and their settings.

use super::cancel::{CancelOptions, Confirmed};
use super::causes::CausesOptions;
use super::retention::RetentionOptions;
use super::retry::RetryOptions;
use crate::connect::{self, Connection};
use crate::errors::Outcome;
use crate::output::Output;
use crate::parse;
use crate::progress::{print_events, watch_queue};
use crate::view::{List, failed_note};
use clap::{Args, Subcommand};
use quorate_core::error::{Code, Error};
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::types::Name;
use quorate_work_queue::Queue as Client;
use quorate_work_queue::machine::{Order, Position, Retention, Settings, limits};
use std::time::Duration;

/// Maximum time to find out whether a queue exists.
const QUEUE_CHECK_MAX: Duration = Duration::from_secs(1);

/// Show, configure and pause queues; retry their failed jobs
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate queue list
  quorate queue causes transcode
  quorate queue set transcode --max-attempts 3")]
pub(crate) struct Queue {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List all queues
    #[command(after_help = "Example:\n  quorate queue list")]
    List {
        /// List the queues of all clusters in the contexts file, with their workers; exits 1 if one cannot be asked
        #[arg(long)]
        all_contexts: bool,
    },
    /// Show a queue: its settings, its jobs by state, and the reason if none of them runs
    #[command(after_help = "Example:\n  quorate queue get transcode --watch && echo done")]
    Get {
        #[command(flatten)]
        one: One,
        /// Watch the queue until no job can progress; exits 0 only if no job is dead or unfinished
        #[arg(long)]
        watch: bool,
    },
    /// Group the dead and retrying jobs by their errors, with the commands that retry or cancel each group
    #[command(
        visible_alias = "errors",
        after_help = "Example:\n  quorate queue causes transcode"
    )]
    Causes(CausesOptions),
    /// Create a queue or change its settings; settings that are not given stay unchanged
    #[command(
        after_help = "Example:\n  quorate queue set transcode --lease 1m --max-attempts 3 --stall 5m"
    )]
    Set(Box<Set>),
    /// Stop leasing jobs; current leases continue
    #[command(after_help = "Example:\n  quorate queue pause transcode")]
    Pause(One),
    /// End a pause or a drain
    #[command(after_help = "Example:\n  quorate queue resume transcode")]
    Resume(One),
    /// Cancel all waiting jobs
    #[command(after_help = "Example:\n  quorate queue purge transcode --yes")]
    Purge(Confirmed),
    /// Cancel the jobs that match a filter
    #[command(after_help = "Examples:
  quorate queue cancel transcode --state delayed --label customer=acme --dry-run
  quorate queue cancel transcode --error-contains 'no video stream'")]
    Cancel(Box<CancelOptions>),
    /// Reject new jobs until no job waits or runs
    #[command(after_help = "Example:\n  quorate queue drain transcode --watch")]
    Drain {
        #[command(flatten)]
        one: One,
        /// Watch the queue until the drain ends; exits 0 only if no job is dead or unfinished
        #[arg(long)]
        watch: bool,
    },
    /// Retry failed jobs, return dead letters to their queues, or move jobs to another queue
    #[command(
        visible_alias = "retry",
        after_help = "Examples:
  quorate queue retry transcode --error-contains timeout --rate 10
  quorate queue retry transcode --state delayed
  quorate queue retry dead-letters --to-origin --dry-run
  quorate queue redrive transcode --state ready --to transcode-v2

`--state delayed` ends the backoff of the jobs that have failed, and leaves those that were only scheduled for later."
    )]
    Redrive(Box<RetryOptions>),
    /// Move the waiting jobs, their files and the settings to another cluster; the queue stays paused here
    #[command(after_help = "Examples:
  quorate queue move transcode --context east --to-context west --dry-run
  quorate queue move transcode --context east --to-context west --follow")]
    Move(super::move_queue::Options),
    /// Print each change of the state of a job, until Ctrl-C
    #[command(after_help = "Example:\n  quorate queue events transcode -o json")]
    Events {
        #[command(flatten)]
        one: One,
        /// Continue after the event with this ID
        #[arg(long, value_name = "ID")]
        after: Option<Position>,
    },
    /// Delete a queue without waiting or leased jobs
    #[command(after_help = "Example:\n  quorate queue delete transcode --yes")]
    Delete(Confirmed),
}

#[derive(Debug, Args)]
struct One {
    /// The queue
    queue: String,
}

#[derive(Debug, Args)]
struct Set {
    /// The queue
    queue: String,
    /// Duration of leases; workers can request another one
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    lease: Option<u64>,
    /// Revoke a lease if its progress does not change for this long; 0 disables the check
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    stall: Option<u64>,
    /// Stop and fail an attempt after this time, unless its job or stage has another limit; 0 for no limit
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    timeout: Option<u64>,
    /// Failed attempts before a job is dead
    #[arg(long, value_name = "N")]
    max_attempts: Option<u32>,
    /// Delay after the first failed attempt; each further one doubles it
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    backoff_initial: Option<u64>,
    /// Maximum delay after a failed attempt
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    backoff_max: Option<u64>,
    /// Maximum number of jobs that are waiting, leased or dead; final jobs of batches count too
    #[arg(long, value_name = "N")]
    max_jobs: Option<u64>,
    /// Maximum size of their payloads
    #[arg(long, value_name = "BYTES", value_parser = parse::bytes)]
    max_bytes: Option<u64>,
    #[command(flatten)]
    retention: RetentionOptions,
    /// Order within a priority: as enqueued, or the earliest deadline first
    #[arg(long, value_parser = parse::choice::<Order>(&["fifo", "deadline"]))]
    order: Option<Order>,
    /// A job gains one priority for each such period since it was enqueued; 0 makes priorities strict
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    ageing: Option<u64>,
    /// Move dead jobs to this queue
    #[arg(long, value_name = "QUEUE")]
    dead_letter: Option<Name>,
    /// Keep dead jobs in their queue
    #[arg(long, conflicts_with = "dead_letter")]
    no_dead_letter: bool,
    #[command(flatten, next_help_heading = "Limits, fairness and workers")]
    sharing: super::sharing::QueueOptions,
}

impl Queue {
    pub(crate) async fn run(self, output: Output) -> Outcome {
        if let Command::List { all_contexts: true } = self.command {
            return crate::contexts::queues::list(&self.client, output).await;
        }
        let settings = connect::settings(&self.client)?;
        let to = &Connection::of_cluster(settings.clone())?;
        let client = &to.queue;
        let queue = match self.command {
            Command::List { .. } => {
                let queues = client.queues().await?;
                if queues.is_empty() {
                    output.note("There are no queues. The first job of a queue creates it.");
                }
                let note = failed_note(&queues, output.adviser());
                output.print(&List(queues))?;
                if let Some(note) = note {
                    output.note(note);
                }
                return Ok(());
            }
            Command::Get { one, watch: true } => {
                return watch_queue(client, &one.queue, false, output).await;
            }
            Command::Get { one, .. } => return output.print(&client.inspect(&one.queue).await?),
            Command::Set(set) => {
                Box::pin(set.apply(to, output)).await?;
                set.queue
            }
            Command::Pause(One { queue }) => {
                client.pause(&queue).await?;
                queue
            }
            Command::Resume(One { queue }) => {
                client.resume(&queue).await?;
                queue
            }
            Command::Purge(options) => {
                options.purge(to, output).await?;
                options.queue
            }
            Command::Causes(options) => return options.run(client, output).await,
            Command::Cancel(options) => return Box::pin(options.run(to, output)).await,
            Command::Drain { one, watch } => {
                client.drain(&one.queue).await?;
                if watch {
                    return watch_queue(client, &one.queue, true, output).await;
                }
                one.queue
            }
            Command::Redrive(options) => return Box::pin(options.run(to, output)).await,
            Command::Move(options) => return Box::pin(options.run(settings, output)).await,
            Command::Events { one, after } => {
                return print_events(client.events(&one.queue, after).await?, output).await;
            }
            Command::Delete(options) => return options.delete(to, output).await,
        };
        let view = client.inspect(&queue).await;
        output.print(&view.map_err(Error::after_execution)?)
    }
}

impl Set {
    /// Changes the settings that are given. The API replaces all settings, so this starts from the current ones.
    async fn apply(&self, to: &Connection, output: Output) -> Outcome {
        let client = &to.queue;
        let view = match client.inspect(&self.queue).await {
            Ok(view) => Some(view),
            Err(error) if error.code == Code::NotFound => None,
            Err(error) => return Err(error.into()),
        };
        let old = view
            .as_ref()
            .map_or_else(new_settings, |view| view.settings.clone());
        let mut settings = old.clone();
        set(&mut settings.lease_ms, self.lease);
        set(&mut settings.stall_ms, self.stall);
        set(&mut settings.timeout_ms, self.timeout);
        set(&mut settings.max_attempts, self.max_attempts);
        set(&mut settings.backoff.initial_ms, self.backoff_initial);
        set(&mut settings.backoff.max_ms, self.backoff_max);
        set(&mut settings.max_jobs, self.max_jobs);
        set(&mut settings.max_bytes, self.max_bytes);
        self.retention.apply(&mut settings);
        set(&mut settings.order, self.order);
        set(&mut settings.ageing_ms, self.ageing);
        if self.dead_letter.is_some() || self.no_dead_letter {
            settings.dead_letter.clone_from(&self.dead_letter);
        }
        self.sharing.apply(&mut settings);
        if let Some(notice) = self.retention.replaced_default(&old, &settings) {
            output.notice(notice);
        }
        if let Some(view) = &view {
            self.retention
                .confirm_loss(to, view, &settings, output)
                .await?;
        }
        // A retention of one day for all states counts as unset, so only `dead_retention_ms` can select that day.
        if let Some(ms) = self.retention.retention_dead
            && settings.retention_ms == Retention::default()
        {
            settings.set_dead_retention_ms(ms);
        }
        Ok(client.configure(&self.queue, settings).await?)
    }
}

/// Returns the settings that a new queue reports.
fn new_settings() -> Settings {
    let mut settings = Settings::default();
    settings.set_dead_retention_ms(limits::DEAD_RETENTION_MS);
    settings
}

/// Returns the note "created queue …" if the queue does not exist yet. Commands that create a queue implicitly print it, so
/// that the user notices a mistyped name.
pub(super) async fn note_if_queue_is_new(client: &Client, queue: &str) -> Option<String> {
    let quick = client.clone().timeout(QUEUE_CHECK_MAX);
    let is_missing =
        matches!(quick.inspect(queue).await, Err(error) if error.code == Code::NotFound);
    is_missing.then(|| format!("created queue {queue}"))
}

/// Replaces a setting if there is a new value.
pub(super) fn set<T>(setting: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *setting = value;
    }
}
