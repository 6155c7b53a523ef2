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
use quorate_work_queue::{JobId, JobSelection, Queue, State};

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
        to.queue.delete(&self.queue).await?;
        output.deleted(&self.queue)
    }

    /// Fails if the cluster would refuse the deletion because of unfinished jobs.
    async fn deletion_question(&self, to: &Connection) -> Outcome<String> {
        let queue = &self.queue;
        let view = to.queue.inspect(queue).await?;
        let cluster = cluster_name(&to.settings);
        let states = view.counts.by_state();
        if view.counts.unfinished() > 0 {
            let unfinished = states.into_iter().filter(|(state, _)| !state.is_final());
            return Err(Failure::refused(format!(
                "{cluster} has {} in {queue}, so that queue cannot be deleted. Let its workers finish, or run \
                 `quorate queue purge {queue}`.",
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
