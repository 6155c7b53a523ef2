//! The reasons why work waits.

use super::queue::dead_remark;
use super::text::{age, instant, joined, or_dash, word};
use super::{Item, QUOTA_PROBLEM, bar_line, quota_hint, unskipped_dead};
use crate::advice::Adviser;
use crate::output::Document;
use crate::table::{Fit, Table};
use quorate_core::error::Hint;
use quorate_core::text::count;
use quorate_runner::inputs::input_of;
use quorate_work_queue::api::rest as api;
use quorate_work_queue::batches::{BatchState, BatchView};
use quorate_work_queue::files::BlobStoreView;
use quorate_work_queue::jobs::{JobView, Rule, Waiting};
use quorate_work_queue::pipelines::{RunState, RunView};
use quorate_work_queue::queues::{Name, QueueView};
use quorate_work_queue::schedules::ScheduleView;
use serde::{Serialize, Serializer};
use std::fmt::Display;

/// A rule that holds back a queue, a job, a batch, a run or a schedule. If no rule applies, `waiting` is an `Err` with a description
/// of the current state.
pub(crate) struct Reason {
    kind: &'static str,
    name: String,
    waiting: Result<Waiting, String>,
}

/// Returns the explanations of all rules in one text.
pub(crate) fn details(waiting: &[Waiting]) -> String {
    joined(waiting.iter().map(|waiting| &waiting.detail), "; ")
}

impl Reason {
    fn all(
        kind: &'static str,
        name: &dyn Display,
        waiting: Vec<Waiting>,
        otherwise: String,
    ) -> Vec<Self> {
        let state = waiting.is_empty().then_some(Err(otherwise));
        let reasons = waiting.into_iter().map(Ok).chain(state);
        reasons
            .map(|waiting| Self {
                kind,
                name: name.to_string(),
                waiting,
            })
            .collect()
    }

    pub(crate) fn of_queue(queue: QueueView, adviser: &Adviser) -> Vec<Self> {
        let counts = queue.counts;
        let mut state = match counts.unfinished() {
            0 => "no job waits or runs".to_owned(),
            _ => format!("{} running, {} waiting", counts.leased, counts.waiting()),
        };
        let moved_dead = counts.dead.saturating_sub(queue.held_dead);
        let pause = match &queue.moved_to {
            Some(target) => format!("the queue has moved to {target}"),
            None => "the queue is paused".to_owned(),
        };
        for (applies, text) in [
            (
                moved_dead > 0,
                format!(
                    "{} moved to a dead-letter queue",
                    count(moved_dead, "dead job")
                ),
            ),
            (queue.paused, pause),
            (
                queue.draining,
                "the queue is draining and rejects new jobs".to_owned(),
            ),
        ] {
            state.extend(applies.then(|| format!("; {text}")));
        }
        let mut dead = count(queue.held_dead, "dead job");
        if let Some(remark) = dead_remark(&queue, adviser) {
            dead += &format!("; {remark}");
        }
        let mut reasons = Self::all("queue", &queue.name, queue.waiting, state);
        if queue.held_dead > 0 {
            reasons.push(Self::remark("queue", &queue.name, &dead));
        }
        reasons
    }

    pub(crate) fn of_job(job: JobView) -> Vec<Self> {
        let mut state = match job
            .attempts
            .iter()
            .find(|attempt| attempt.outcome.is_none())
        {
            Some(attempt) if !job.state.is_final() => {
                format!("running on {} for {}", attempt.worker, age(attempt.started))
            }
            _ if job.dead_reason.is_empty() => word(job.state),
            _ => format!("dead: {}", job.dead_reason),
        };
        if job.cancel_requested && !job.state.is_final() {
            state
                .push_str("; it is cancelled, and ends when its worker stops or its lease expires");
        }
        state.extend(
            job.moved_to
                .map(|moved| format!("; moved to another queue as {moved}")),
        );
        state.extend(input_of(&job.job.labels).map(|input| format!("; its input is {input}")));
        Self::all("job", &job.id, job.waiting, state)
    }

    pub(crate) fn of_batch(batch: &BatchView, adviser: &Adviser) -> Self {
        let state = match batch.state {
            BatchState::Open => adviser.remark(
                "not sealed",
                &Hint::command("", ["batch", "seal"], "lets it end"),
            ),
            BatchState::Running => format!(
                "{} running, {} waiting",
                batch.counts.leased,
                batch.counts.waiting()
            ),
            _ => bar_line(batch),
        };
        Self {
            kind: "batch",
            name: batch.id.to_string(),
            waiting: Err(state),
        }
    }

    pub(crate) fn of_run(run: &RunView) -> Self {
        let stages = || run.stages.iter();
        let running: u64 = stages().map(|it| it.counts.leased).sum();
        let waiting: u64 = stages().map(|it| it.counts.waiting()).sum();
        let dead = unskipped_dead(run);
        let jobs = format!("{running} running, {waiting} waiting");
        let state = match run.state {
            RunState::Open => format!("waits for the rest of its input; {jobs}"),
            RunState::Running => jobs,
            RunState::Held => format!(
                "held by {} to retry or skip; {jobs}",
                count(dead, "dead job")
            ),
            state => state.to_string(),
        };
        Self {
            kind: "run",
            name: run.id.to_string(),
            waiting: Err(state),
        }
    }

    /// Returns a remark that belongs to no rule.
    pub(crate) fn remark(kind: &'static str, name: &dyn Display, text: &str) -> Self {
        Self {
            kind,
            name: name.to_string(),
            waiting: Err(text.to_owned()),
        }
    }

    /// `shown` is the number of the unfinished runs that the report describes.
    pub(crate) fn of_pipeline(
        name: &Name,
        unfinished: usize,
        shown: usize,
        adviser: &Adviser,
    ) -> Self {
        let mut state = count(unfinished as u64, "unfinished run");
        if shown < unfinished {
            let runs = adviser.command(["pipeline", "runs", name.as_str()]);
            state += &format!(", of which the first {shown} follow; {runs} lists more");
        }
        Self::remark("pipeline", name, &state)
    }

    pub(crate) fn of_schedule(view: ScheduleView) -> Vec<Self> {
        let next = view
            .next
            .first()
            .map_or_else(|| "unknown".to_owned(), |next| instant(*next));
        Self::all(
            "schedule",
            &view.name,
            view.waiting,
            format!("the next tick is at {next}"),
        )
    }

    /// Returns the state of the cluster's files if they have reached their quota.
    pub(crate) fn of_files(store: &BlobStoreView, adviser: &Adviser) -> Option<Self> {
        store.is_full().then(|| Self {
            kind: "cluster",
            name: store.cluster_id.to_string(),
            waiting: Err(adviser.remark(QUOTA_PROBLEM, &quota_hint())),
        })
    }

    /// Makes the commands in the explanation of a rule, which a server has written, act on the selected cluster.
    pub(crate) fn render_advice(&mut self, adviser: &Adviser) {
        if let Ok(waiting) = &mut self.waiting {
            waiting.detail = adviser.foreign(&waiting.detail);
        }
    }

    /// Returns the name and the rule, without the text, which changes as time passes. `quorate why --watch` prints again when
    /// they change.
    pub(crate) fn identity(&self) -> (String, Option<Rule>) {
        (self.name.clone(), self.rule())
    }

    /// Returns the rule that holds the subject back.
    pub(crate) fn rule(&self) -> Option<Rule> {
        self.waiting.as_ref().ok().map(|waiting| waiting.rule)
    }
}

impl Document for Reason {}

impl Serialize for Reason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut document = match &self.waiting {
            Ok(waiting) => super::rest::to_value(api::Waiting::from(waiting.clone())),
            Err(state) => serde_json::json!({ "rule": null, "detail": state, "since": null }),
        };
        document[self.kind] = self.name.clone().into();
        document.serialize(serializer)
    }
}

impl Item for Reason {
    fn list(reasons: &[Self]) -> Table {
        Table::of(reasons)
            .column("SUBJECT", |reason| {
                format!("{} {}", reason.kind, reason.name)
            })
            .column("RULE", |reason| or_dash(reason.rule()))
            .column(">FOR", |reason| {
                or_dash(reason.waiting.as_ref().ok().map(|it| age(it.since)))
            })
            .column("REASON", |reason| match &reason.waiting {
                Ok(waiting) => &*waiting.detail,
                Err(state) => state.as_str(),
            })
            .fit(Fit::Whole)
            .build()
    }
}
