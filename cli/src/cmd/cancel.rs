//! `quorate queue cancel`, `purge` and `delete`: the commands that lose jobs, and their questions.

use super::filter::FilterOptions;
use crate::confirm::{cluster_name, confirm};
use crate::connect::Connection;
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::parse;
use crate::view::{AffectedJobs, by_state};
use clap::Args;
use quorate_core::error::Hint;
use quorate_core::text::count;
use quorate_work_queue::errors::Kind;
use quorate_work_queue::jobs::{JobSelection, State};
use quorate_work_queue::{JobId, Queue};

#[derive(Debug, Args)]
pub(super) struct Confirmed {
    /// The queue
    pub(super) queue: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[command(mut_arg("state", |state| state
    .value_parser(parse::choice::<State>(&["ready", "delayed", "blocked", "leased", "dead"]))
    .help("Only jobs in this state [default: ready], or any with a filter other than --label")
))]
pub(super) struct CancelOptions {
    #[command(flatten)]
    confirmed: Confirmed,
    #[command(flatten)]
    filter: FilterOptions,
    /// Only count the jobs
    #[arg(long)]
    dry_run: bool,
}

/// The jobs that a cancellation selects.
#[derive(Default)]
struct Preview {
    counts: Vec<(State, u64)>,
    last: Option<JobId>,
    has_runs: bool,
}

impl CancelOptions {
    /// Counts the jobs first. Jobs that are enqueued after that are not cancelled.
    pub(super) async fn run(self, to: &Connection, output: Output) -> Outcome {
        let Confirmed { queue, yes } = &self.confirmed;
        let mut filter = self.filter.filter();
        if !filter.needs_search() {
            filter.state.get_or_insert(State::Ready);
        }
        let preview = self.preview(&to.queue, filter.state).await?;
        if preview.has_runs {
            output.notice("Jobs of pipelines are among the jobs, and each cancels its whole run.");
        }
        let mut jobs = preview.counts.iter().map(|(_, jobs)| jobs).sum();
        if jobs == 0 {
            self.explain_empty_selection(&to.queue, output).await;
        }
        let states = by_state(preview.counts);
        if self.dry_run {
            let action = match jobs {
                0 => "would be cancelled".to_owned(),
                _ => format!("would be cancelled: {states}"),
            };
            return output.print(&AffectedJobs::new(jobs, action));
        }
        if jobs > 0 {
            let cluster = cluster_name(&to.settings);
            let all = count(jobs, "job");
            let question = format!("{cluster} loses {states}. Cancel {all} of {queue}?");
            confirm(output, *yes, &question)?;
            let mut selection = JobSelection::matching(filter);
            selection.through = preview.last;
            jobs = to.queue.cancel_jobs(queue, selection).await?.count;
        }
        output.print(&AffectedJobs::new(jobs, "cancelled".to_owned()))
    }

    /// Prints why no job is selected, if a list of the jobs does not show it.
    async fn explain_empty_selection(&self, client: &Queue, output: Output) {
        let queue = &self.confirmed.queue;
        self.filter
            .report_unknown_cause(client, queue, output)
            .await;
        if self.filter.state != Some(State::Dead) {
            return;
        }
        if let Ok(view) = client.inspect(queue).await
            && view.counts.dead > 0
            && view.held_dead == 0
        {
            let letters = view.settings.dead_letter.as_ref();
            let letters = letters.map_or("QUEUE", |letters| letters.as_str());
            let mut arguments = ["queue", "cancel", letters].map(str::to_owned).to_vec();
            arguments.extend(self.filter.content_options());
            arguments.extend(["--origin".to_owned(), queue.clone()]);
            let cancel = output.adviser().command(arguments);
            output.notice(format!("All dead jobs of {queue} have moved to a dead-letter queue; {cancel} cancels them there."));
        }
    }

    /// Counts the selected jobs of one state, or of each that can be cancelled.
    async fn preview(&self, client: &Queue, state: Option<State>) -> Outcome<Preview> {
        use State::{Blocked, Dead, Delayed, Leased, Ready};
        let states = state.map_or(vec![Ready, Delayed, Blocked, Leased, Dead], |one| vec![one]);
        let mut preview = Preview::default();
        for state in states {
            let mut filter = self.filter.filter();
            filter.state = Some(state);
            let mut selection = JobSelection::matching(filter);
            selection.dry_run = true;
            let found = client.cancel_jobs(&self.confirmed.queue, selection).await?;
            preview.counts.push((state, found.count));
            preview.last = preview.last.max(found.last);
            preview.has_runs |= found.has_runs;
        }
        Ok(preview)
    }
}

impl Confirmed {
    /// Cancels all waiting jobs.
    pub(super) async fn purge(&self, to: &Connection, output: Output) -> Outcome {
        let queue = &self.queue;
        let counts = to.queue.inspect(queue).await?.counts;
        let states = counts.by_state().into_iter();
        let question = format!(
            "{} loses {}. Cancel {} of {queue}?",
            cluster_name(&to.settings),
            by_state(states.filter(|(state, _)| state.is_waiting())),
            count(counts.waiting(), "waiting job")
        );
        confirm(output, self.yes, &question)?;
        let jobs = to.queue.purge(queue).await?;
        output.note(format!("cancelled {}", count(jobs, "job")));
        Ok(())
    }

    /// Deletes the queue with its final jobs.
    pub(super) async fn delete(&self, to: &Connection, output: Output) -> Outcome {
        if !self.yes {
            confirm(output, false, &self.deletion_question(to).await?)?;
        }
        if let Err(error) = to.queue.delete(&self.queue).await {
            let is_rejected = error.code.kind() == Kind::Rejected;
            let failure = Failure::from(error);
            if is_rejected && self.has_waiting_letters(&to.queue).await {
                return Err(self.with_letter_hints(failure));
            }
            return Err(failure);
        }
        output.deleted(&self.queue)
    }

    /// Whether dead letters wait in the queue. A failed request only costs the advice.
    async fn has_waiting_letters(&self, client: &Queue) -> bool {
        let view = client.inspect(&self.queue).await;
        if !view.is_ok_and(|view| view.is_dead_letter_queue) {
            return false;
        }
        let causes = client.causes(&self.queue).await;
        causes.is_ok_and(|causes| causes.items.iter().any(|cause| cause.dead_letters > 0))
    }

    fn with_letter_hints(&self, failure: Failure) -> Failure {
        let queue = self.queue.as_str();
        failure
            .with_line(format!("Dead letters wait in {queue}."))
            .with_hint(Hint::command(
                "",
                ["queue", "retry", queue, "--to-origin"],
                "returns them to their queues",
            ))
            .with_hint(Hint::command(
                "",
                ["queue", "purge", queue],
                "discards them",
            ))
    }

    /// Fails if the cluster would refuse the deletion because of unfinished jobs.
    async fn deletion_question(&self, to: &Connection) -> Outcome<String> {
        let queue = &self.queue;
        let view = to.queue.inspect(queue).await?;
        let cluster = cluster_name(&to.settings);
        let states = view.counts.by_state();
        if view.counts.unfinished() > 0 {
            let unfinished = states.into_iter().filter(|(state, _)| !state.is_final());
            let failure = Failure::refused(format!(
                "{cluster} has {} in {queue}, so that queue cannot be deleted.",
                by_state(unfinished)
            ));
            if self.has_waiting_letters(&to.queue).await {
                return Err(self.with_letter_hints(failure));
            }
            let hint = Hint::command(
                "let its workers finish, or run",
                ["queue", "purge", queue],
                "",
            );
            return Err(failure.with_hint(hint));
        }
        let moved = match view.counts.dead.saturating_sub(view.held_dead) {
            0 => String::new(),
            moved => format!(" A dead-letter queue has received {moved} of the dead jobs."),
        };
        let lost = by_state(states);
        Ok(format!(
            "{cluster} loses {lost}.{moved} Delete the queue {queue}?"
        ))
    }
}
