//! `quorate queue retry`, or `redrive`: makes failed jobs ready again, or moves jobs to another queue.

use super::filter::FilterOptions;
use super::origins;
use crate::advice::Adviser;
use crate::confirm::{can_ask, cluster_name, confirm};
use crate::connect::Connection;
use crate::errors::{Exit, Failure, Outcome};
use crate::output::Output;
use crate::parse;
use crate::view::AffectedJobs;
use clap::Args;
use quorate_core::text::count;
use quorate_work_queue::errors::Code;
use quorate_work_queue::jobs::{Redrive, State};
use quorate_work_queue::queues::{Name, QueueView};
use quorate_work_queue::{Error, Queue};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Args)]
#[command(mut_arg("state", |state| state
    .value_parser(parse::choice::<State>(&["dead", "ready", "delayed"]))
    .help("Only jobs in this state [default: dead], or all failed jobs with --cause, --payload-contains, --origin or --to-origin")
))]
pub(super) struct RetryOptions {
    /// The queue
    queue: String,
    #[command(flatten)]
    filter: FilterOptions,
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
    /// Return each dead letter to the queue from which it came; --origin without --to implies this
    #[arg(long, conflicts_with = "to")]
    to_origin: bool,
    /// Only count the jobs
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before --to moves jobs that came from other queues
    #[arg(long)]
    yes: bool,
}

impl RetryOptions {
    pub(super) async fn run(self, to: &Connection, output: Output) -> Outcome {
        let client = &to.queue;
        if let Some(target) = self.to.as_ref().filter(|_| self.filter.origin.is_none()) {
            self.warn_of_other_origins(to, target, output).await?;
        }
        // The retry does not depend on the requests for advice, which a role may not allow.
        let mut source = None;
        if self.to.is_none() && (self.to_origin || self.filter.origin.is_some()) {
            source = client.inspect(&self.queue).await.ok();
        }
        let jobs = match client.redrive(&self.queue, self.redrive()).await {
            Ok(jobs) => jobs,
            Err(error) => {
                if let Some(source) = source.filter(|_| error.code == Code::NotFound) {
                    self.report_deleted_origins(client, &source, output).await;
                }
                return Err(error.into());
            }
        };
        // Outside a dead-letter queue, only waiting jobs return, and only if their state is given.
        let has_returned = jobs > 0 && self.filter.state.is_some_and(State::is_waiting);
        let is_ordinary_queue = source
            .as_ref()
            .is_some_and(|source| !source.is_dead_letter_queue);
        let stays = is_ordinary_queue && !has_returned;
        output.print(&AffectedJobs::new(jobs, self.action(stays)))?;
        if stays {
            output.notice(format!(
                "{} is not a dead-letter queue, so no job returns to another queue.",
                self.queue
            ));
        }
        let mut deleted = Vec::new();
        if let Some(source) = &source {
            deleted = self.report_deleted_origins(client, source, output).await;
        }
        if jobs == 0 {
            self.filter
                .report_unknown_cause(client, &self.queue, output)
                .await;
        }
        if let Ok(Some(advice)) = self.jobs_left_out(client, jobs, output.adviser()).await {
            output.notice(advice);
        }
        let has_reached_max = self.max.is_some_and(|max| jobs >= u64::from(max));
        let filter = self.filter.filter();
        if !has_reached_max && origins::has_letters(client, &self.queue, filter, deleted).await {
            return Err(Failure::silent(Exit::Refused));
        }
        Ok(())
    }

    fn redrive(&self) -> Redrive {
        let mut redrive = Redrive::matching(self.filter.filter());
        redrive.older_than_ms = self.older_than.unwrap_or(0);
        redrive.max = self.max;
        redrive.rate = self.rate;
        redrive.to = self.to.clone();
        redrive.to_origin = self.to_origin;
        redrive.dry_run = self.dry_run;
        redrive
    }

    /// Returns the effect on the jobs. `stays` says that none can return to an origin.
    fn action(&self, stays: bool) -> String {
        let moved = if self.dry_run { "would move" } else { "moved" };
        match self.to.as_ref().or(self.filter.origin.as_ref()) {
            Some(to) if !stays => format!("{moved} to {to}"),
            None if self.to_origin && !stays => format!("{moved} back to the original queues"),
            _ if self.dry_run => "would run again".to_owned(),
            _ => "will run again".to_owned(),
        }
    }

    /// Prints and returns each origin that no longer exists, with the command that moves its letters.
    async fn report_deleted_origins(
        &self,
        client: &Queue,
        source: &QueueView,
        output: Output,
    ) -> Vec<Name> {
        let deleted = origins::deleted(client, &self.queue, self.filter.origin.as_ref()).await;
        let deleted = deleted.unwrap_or_default();
        // After the deletion of its last origin, a queue is no dead-letter queue, and only their state selects its letters.
        let state: &[&str] = if source.is_dead_letter_queue {
            &[]
        } else {
            &["--state", "ready"]
        };
        for origin in &deleted {
            let options = [state, &["--origin", origin.as_str(), "--to", "QUEUE"]].concat();
            let command = self.command(output.adviser(), &self.queue, &options);
            output.notice(format!(
                "The queue {origin} no longer exists, so its dead letters stay in {}; {command} moves them.",
                self.queue
            ));
        }
        deleted
    }

    /// Returns the number of jobs that the redrive would select after a change of its options.
    async fn count(&self, client: &Queue, change: impl FnOnce(&mut Redrive)) -> Result<u64, Error> {
        let mut redrive = self.redrive();
        redrive.dry_run = true;
        change(&mut redrive);
        client.redrive(&self.queue, redrive).await
    }

    /// Returns this command for a queue, with `options` in place of the state and the target.
    fn command(&self, adviser: &Adviser, queue: &str, options: &[&str]) -> String {
        let mut arguments = ["queue", "retry", queue].map(str::to_owned).to_vec();
        arguments.extend(self.filter.content_options());
        arguments.extend(options.iter().map(|option| (*option).to_owned()));
        let limits = [
            ("--older-than", self.older_than.map(|ms| format!("{ms}ms"))),
            ("--max", self.max.map(|max| max.to_string())),
            ("--rate", self.rate.map(|rate| rate.to_string())),
        ];
        for (flag, value) in limits {
            if let Some(value) = value {
                arguments.extend([flag.to_owned(), value]);
            }
        }
        arguments.extend(self.dry_run.then(|| "--dry-run".to_owned()));
        adviser.command(arguments)
    }

    /// Returns the command for the failed jobs that the user may have meant too. `jobs` is the number of the selected ones.
    async fn jobs_left_out(
        &self,
        client: &Queue,
        jobs: u64,
        adviser: &Adviser,
    ) -> Result<Option<String>, Error> {
        if self.filter.state.is_some() || self.to_origin || self.filter.origin.is_some() {
            return Ok(None);
        }
        let queue = &self.queue;
        let view = client.inspect(queue).await?;
        let mut lines = Vec::new();
        if jobs == 0 && view.counts.ready > 0 && view.is_dead_letter_queue {
            let command = self.command(adviser, queue, &["--to-origin"]);
            lines.push(format!(
                "{queue} is a dead-letter queue; {command} returns each job to the queue from which it came."
            ));
        }
        if let Some(letters) = &view.settings.dead_letter
            && view.counts.dead > view.held_dead
        {
            let command = self.command(adviser, letters.as_str(), &["--origin", queue]);
            lines.push(format!(
                "The dead jobs of {queue} move to {letters}; {command} returns them."
            ));
        }
        let filter = self.filter.filter();
        let is_only_dead = filter.cause.is_none() && filter.payload_contains.is_none();
        if is_only_dead && self.to.is_none() && view.counts.delayed > 0 {
            let delayed = |redrive: &mut Redrive| redrive.state = Some(State::Delayed);
            if let Ok(delayed @ 1..) = self.count(client, delayed).await {
                lines.push(format!(
                    "This leaves out {} in a backoff, which {} ends.",
                    count(delayed, "job"),
                    self.command(adviser, queue, &["--state", "delayed"])
                ));
            }
        }
        Ok((!lines.is_empty()).then(|| lines.join("\n")))
    }

    /// Warns if the workers of `target` would get the jobs of other queues. A terminal also asks; a script continues.
    async fn warn_of_other_origins(
        &self,
        to: &Connection,
        target: &Name,
        output: Output,
    ) -> Outcome {
        // A role may allow the retry, but not these requests.
        let origins = self.origins(&to.queue, target).await.unwrap_or_default();
        if origins.is_empty() {
            return Ok(());
        }
        let describe = |(origin, jobs)| format!("{jobs} from {origin}");
        let origins: Vec<String> = origins.into_iter().map(describe).collect();
        output.notice(format!(
            "warning: the workers of {target} get jobs of other queues: {}. In place of --to, --to-origin returns each job \
             to its own queue, and --origin {target} only those of {target}.",
            origins.join(", ")
        ));
        if self.dry_run || !can_ask(output) {
            return Ok(());
        }
        let cluster = cluster_name(&to.settings);
        let question = format!("{cluster} will run them in {target}. Move them there?");
        confirm(output, self.yes, &question)
    }

    /// Returns the origins of the selected jobs other than `target`, each with the text of their number.
    async fn origins(
        &self,
        client: &Queue,
        target: &Name,
    ) -> Result<BTreeMap<Name, String>, Error> {
        let causes = client.causes(&self.queue).await?.items.into_iter();
        let known: BTreeSet<Name> = causes.filter_map(|cause| cause.origin).collect();
        let filter = self.filter.filter();
        let selects_failed = filter.cause.is_some() || filter.payload_contains.is_some();
        let state = filter.state.or((!selects_failed).then_some(State::Dead));
        let mut origins = BTreeMap::new();
        for origin in known.into_iter().filter(|origin| origin != target) {
            let of_origin = |redrive: &mut Redrive| {
                redrive.state = state;
                redrive.origin = Some(origin.clone());
            };
            if let jobs @ 1.. = self.count(client, of_origin).await? {
                origins.insert(origin, count(jobs, "job"));
            }
        }
        Ok(origins)
    }
}
