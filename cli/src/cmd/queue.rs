//! `quorate queue`: queues and their settings.

use crate::confirm::confirm;
use crate::connect;
use crate::errors::Outcome;
use crate::output::Output;
use crate::parse;
use crate::progress::{print_events, watch_queue};
use crate::view::{AffectedJobs, List};
use clap::{Args, Subcommand};
use quorate_core::error::{Code, Error};
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::text;
use quorate_core::types::Name;
use quorate_work_queue::machine::{Order, Position, Redrive, Settings, State};
use quorate_work_queue::{JobSelection, Queue as Client};
use std::sync::Arc;
use std::time::Duration;

/// Maximum time to find out whether a queue exists.
const QUEUE_CHECK_MAX: Duration = Duration::from_secs(1);

/// Show and configure queues, pause, drain, purge, redrive, move, follow their events
#[derive(Debug, Args)]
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
        /// Watch the queue until no job waits or runs; exits 0 only if no job is dead
        #[arg(long)]
        watch: bool,
    },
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
    #[command(
        after_help = "Example:\n  quorate queue cancel transcode --state delayed --label customer=acme --dry-run"
    )]
    Cancel(CancelOptions),
    /// Reject new jobs until no job waits or runs
    #[command(after_help = "Example:\n  quorate queue drain transcode --watch")]
    Drain {
        #[command(flatten)]
        one: One,
        /// Watch the queue until the drain ends; exits 0 only if no job is dead
        #[arg(long)]
        watch: bool,
    },
    /// Make dead jobs ready again, or move jobs to another queue
    #[command(after_help = "Examples:
  quorate queue redrive transcode --error-contains timeout --rate 10
  quorate queue redrive dead-letters --state ready --to transcode --dry-run")]
    Redrive(Box<RedriveOptions>),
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
struct Confirmed {
    /// The queue
    queue: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
struct CancelOptions {
    #[command(flatten)]
    confirmed: Confirmed,
    /// Only jobs in this state
    #[arg(long, default_value = "ready", value_parser = parse::choice::<State>(&["ready", "delayed", "blocked", "leased", "dead"]))]
    state: State,
    /// Only jobs with this label
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::label)]
    label: Option<(Arc<str>, Arc<str>)>,
    /// Only count the jobs
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
struct RedriveOptions {
    /// The queue
    queue: String,
    /// Only jobs in this state; ready and delayed need --to
    #[arg(long, default_value = "dead", value_parser = parse::choice::<State>(&["dead", "ready", "delayed"]))]
    state: State,
    /// Only jobs with this label
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::label)]
    label: Option<(Arc<str>, Arc<str>)>,
    /// Only jobs whose last error contains this text
    #[arg(long, value_name = "TEXT")]
    error_contains: Option<String>,
    /// Only jobs that died or, in other states, were enqueued at least this long ago
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    older_than: Option<u64>,
    /// Maximum number of jobs
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max: Option<u32>,
    /// Jobs that become ready in each second; by default all at once
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Move the jobs to this queue, where they get new IDs
    #[arg(long, value_name = "QUEUE")]
    to: Option<Name>,
    /// Only count the jobs
    #[arg(long)]
    dry_run: bool,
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
    /// How long final jobs are kept
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    retention: Option<u64>,
    /// How long completed jobs are kept
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    retention_completed: Option<u64>,
    /// How long dead jobs are kept
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    retention_dead: Option<u64>,
    /// How long cancelled jobs are kept
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    retention_cancelled: Option<u64>,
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
        let client = &connect::queue_of(&settings)?;
        let queue = match self.command {
            Command::List { .. } => {
                let queues = client.queues().await?;
                if queues.is_empty() {
                    output.note("There are no queues. The first job of a queue creates it.");
                }
                return output.print(&List(queues));
            }
            Command::Get { one, watch: true } => {
                return watch_queue(client, &one.queue, false, output).await;
            }
            Command::Get { one, .. } => return output.print(&client.inspect(&one.queue).await?),
            Command::Set(set) => {
                set.apply(client).await?;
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
            Command::Purge(Confirmed { queue, yes }) => {
                let counts = client.inspect(&queue).await?.counts;
                let waiting = text::count(counts.waiting(), "waiting job");
                let question = format!("Cancel {waiting} of {queue}?");
                confirm(output, yes, &question)?;
                let count = client.purge(&queue).await?;
                output.note(format!("cancelled {}", text::count(count, "job")));
                queue
            }
            Command::Cancel(options) => {
                let cancelled = options.apply(client, output).await?;
                return output.print(&cancelled);
            }
            Command::Drain { one, watch } => {
                client.drain(&one.queue).await?;
                if watch {
                    return watch_queue(client, &one.queue, true, output).await;
                }
                one.queue
            }
            Command::Redrive(options) => {
                let is_default = options.state == State::Dead;
                let redriven = options.apply(client).await?;
                if redriven.count == 0 && is_default {
                    output.note("The jobs in a dead-letter queue are ready; `--state ready --to QUEUE` moves them.");
                }
                return output.print(&redriven);
            }
            Command::Move(options) => return Box::pin(options.run(settings, output)).await,
            Command::Events { one, after } => {
                return print_events(client.events(&one.queue, after).await?, output).await;
            }
            Command::Delete(Confirmed { queue, yes }) => {
                let question = format!("Delete the queue {queue} and its finished jobs?");
                confirm(output, yes, &question)?;
                client.delete(&queue).await?;
                return output.deleted(&queue);
            }
        };
        let view = client.inspect(&queue).await;
        output.print(&view.map_err(Error::after_execution)?)
    }
}

impl CancelOptions {
    /// Counts the jobs first. Jobs that are enqueued after that are not cancelled.
    async fn apply(self, client: &Client, output: Output) -> Outcome<AffectedJobs> {
        let (Confirmed { queue, yes }, dry_run) = (self.confirmed, self.dry_run);
        let mut selection = JobSelection::default();
        selection.state = self.state;
        selection.label = self.label;
        selection.dry_run = true;
        let preview = client.cancel_jobs(&queue, selection.clone()).await?;
        if preview.has_runs {
            output.note("Jobs of pipelines are among the jobs, and each cancels its whole run.");
        }
        let mut count = preview.count;
        if !dry_run && count > 0 {
            let question = format!("Cancel {} of {queue}?", text::count(count, "job"));
            confirm(output, yes, &question)?;
            selection.through = preview.last;
            selection.dry_run = false;
            count = client.cancel_jobs(&queue, selection).await?.count;
        }
        let action = match dry_run {
            true => "would be cancelled".to_owned(),
            false => "cancelled".to_owned(),
        };
        Ok(AffectedJobs { count, action })
    }
}

impl RedriveOptions {
    async fn apply(self, client: &Client) -> Outcome<AffectedJobs> {
        let action = match (&self.to, self.dry_run) {
            (Some(to), true) => format!("would move to {to}"),
            (Some(to), false) => format!("moved to {to}"),
            (None, true) => "would run again".to_owned(),
            (None, false) => "will run again".to_owned(),
        };
        let mut redrive = Redrive::default();
        redrive.state = Some(self.state);
        redrive.label = self.label;
        redrive.error_contains = self.error_contains.map(Arc::from);
        redrive.older_than_ms = self.older_than.unwrap_or(0);
        redrive.max = self.max;
        redrive.rate = self.rate;
        redrive.to = self.to;
        redrive.dry_run = self.dry_run;
        let count = client.redrive(&self.queue, redrive).await?;
        Ok(AffectedJobs { count, action })
    }
}

impl Set {
    /// Changes the settings that are given. The API replaces all settings, so this starts from the current ones.
    async fn apply(&self, client: &Client) -> Outcome {
        let mut settings = match client.inspect(&self.queue).await {
            Ok(view) => view.settings,
            Err(error) if error.code == Code::NotFound => Settings::for_cluster(),
            Err(error) => return Err(error.into()),
        };
        set(&mut settings.lease_ms, self.lease);
        set(&mut settings.stall_ms, self.stall);
        set(&mut settings.timeout_ms, self.timeout);
        set(&mut settings.max_attempts, self.max_attempts);
        set(&mut settings.backoff.initial_ms, self.backoff_initial);
        set(&mut settings.backoff.max_ms, self.backoff_max);
        set(&mut settings.max_jobs, self.max_jobs);
        set(&mut settings.max_bytes, self.max_bytes);
        set(&mut settings.retention_ms, self.retention.map(Into::into));
        set(
            &mut settings.retention_ms.completed,
            self.retention_completed,
        );
        set(&mut settings.retention_ms.dead, self.retention_dead);
        set(
            &mut settings.retention_ms.cancelled,
            self.retention_cancelled,
        );
        set(&mut settings.order, self.order);
        set(&mut settings.ageing_ms, self.ageing);
        if self.dead_letter.is_some() || self.no_dead_letter {
            settings.dead_letter.clone_from(&self.dead_letter);
        }
        self.sharing.apply(&mut settings);
        Ok(client.configure(&self.queue, settings).await?)
    }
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
fn set<T>(setting: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *setting = value;
    }
}
