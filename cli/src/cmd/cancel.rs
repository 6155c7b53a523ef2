//! `quorate queue cancel`, `purge` and `delete`: the commands that lose jobs, and their questions.

use super::filter::{FilterOptions, search_failure};
use crate::confirm::{cluster_name, confirm};
use crate::connect::Connection;
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::parse;
use crate::view::{AffectedJobs, by_state};
use clap::Args;
use quorate_core::text::count;
use quorate_work_queue::{JobId, JobSelection, Kind, Queue, State};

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
            output.notice(format!(
                "All dead jobs of {queue} have moved to a dead-letter queue; `quorate queue cancel {letters}{} --origin {queue}` \
                 cancels them there.",
                self.filter.content_options()
            ));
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
            let found = client.cancel_jobs(&self.confirmed.queue, selection).await;
            let found = found.map_err(search_failure)?;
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
            let mut failure = Failure::from(error);
            if is_rejected && let Some(letters) = self.waiting_letters(&to.queue).await {
                failure.message += &format!("\n{letters}");
            }
            return Err(failure);
        }
        output.deleted(&self.queue)
    }

    /// Returns the sentence about the dead letters that wait in the queue, if there are any.
    async fn waiting_letters(&self, client: &Queue) -> Option<String> {
        let queue = &self.queue;
        let view = client.inspect(queue).await.ok()?;
        if !view.is_dead_letter_queue {
            return None;
        }
        let causes = client.causes(queue).await.ok()?;
        let has_letters = causes.items.iter().any(|cause| cause.dead_letters > 0);
        has_letters.then(|| {
            format!(
                "Dead letters wait in {queue}; `quorate queue retry {queue} --to-origin` returns them to their queues, and \
                 `quorate queue purge {queue}` discards them."
            )
        })
    }

    /// Fails if the cluster would refuse the deletion because of unfinished jobs.
    async fn deletion_question(&self, to: &Connection) -> Outcome<String> {
        let queue = &self.queue;
        let view = to.queue.inspect(queue).await?;
        let cluster = cluster_name(&to.settings);
        let states = view.counts.by_state();
        if view.counts.unfinished() > 0 {
            let unfinished = states.into_iter().filter(|(state, _)| !state.is_final());
            let remedy = self.waiting_letters(&to.queue).await;
            let remedy = remedy.unwrap_or_else(|| {
                format!("Let its workers finish, or run `quorate queue purge {queue}`.")
            });
            return Err(Failure::refused(format!(
                "{cluster} has {} in {queue}, so that queue cannot be deleted. {remedy}",
                by_state(unfinished)
            )));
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
