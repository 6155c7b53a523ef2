//! Records how the workers of a stage differ, so that the client of a run can name the cause.
//!
//! A worker *declines* a job if it can run no job of that stage in that run, for example because its scripts differ. It still
//! leases further ones, because it may be corrected at any time. The *recipe* of a completed job is a list of hashes, separated by
//! dots, whose meaning only workers know.

use super::pipeline::StageRow;
use crate::machine::levels;
use crate::machine::state::rows::PAIR_MEMORY;
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{JobId, RunId, SessionId, Settlement, Stage, WorkerState};
use quorate_core::types::LogTime;
use quorate_core::{fixed_words, hash};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of declining workers that a stage records, and of characters of each reason.
const DECLINES_MAX: usize = 64;
const REASON_CHARS_MAX: usize = 512;

/// The time within which a worker declines its next job. One that keeps a job for longer has begun to run it.
const DECLINE_MS: u64 = 5_000;

/// The time within which an idle worker leases a declined job. One that does not was probably killed, and only its session remains.
const TAKEOVER_MS: u64 = 15_000;

/// How the workers of a stage in a run differ. It is empty below machine level 5.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct Differences {
    /// The workers whose last settlement has declined a job, by name.
    declines: BTreeMap<Arc<str>, Decline>,
    /// A hash of each part of the first recipe.
    recipe: Vec<u64>,
    /// One bit for each part in which a later recipe differs.
    pub(super) mixed_parts: u32,
}

/// The last job that a worker has declined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Decline {
    /// It no longer applies when this session has ended.
    session: SessionId,
    at: LogTime,
    reason: String,
}

impl Differences {
    /// Returns the approximate memory in bytes.
    pub(super) fn memory(&self) -> usize {
        let declines = self.declines.iter();
        let declines =
            declines.map(|(worker, last)| PAIR_MEMORY + worker.len() + last.reason.len());
        declines.sum::<usize>() + size_of_val(&*self.recipe)
    }

    fn add_recipe(&mut self, recipe: &str) {
        let parts = recipe.splitn(u32::BITS as usize, '.');
        let parts: Vec<u64> = parts.map(|part| hash::of_text(part.bytes())).collect();
        if self.recipe.is_empty() {
            self.recipe = parts;
            return;
        }
        for index in 0..parts.len().max(self.recipe.len()) {
            if parts.get(index) != self.recipe.get(index) {
                self.mixed_parts |= 1 << index;
            }
        }
    }
}

impl QueueStateMachine {
    /// Records what the valid settlement of a running job shows about its worker.
    pub(in crate::machine) fn record_differences(
        &mut self,
        ctx: &Ctx<'_>,
        (id, session): (JobId, SessionId),
        settlement: &Settlement,
    ) {
        let Some(link) = self.job(id).stage() else {
            return;
        };
        if !levels::records_differences(ctx.level) || self.pipelines.runs.get(&link.run).is_none() {
            return;
        }
        let place = (link.run, link.stage);
        let worker = Arc::clone(self.worker_of(session));
        match settlement {
            Settlement::Complete(done) => self.change_differences(place, |differences| {
                differences.declines.remove(&worker);
                if let Some(note) = &done.cache {
                    differences.add_recipe(&note.key.recipe);
                }
            }),
            Settlement::Fail(failure) => match fixed_words::declined_for(&failure.error) {
                Some(reason) => {
                    let decline = Decline {
                        session,
                        at: ctx.time,
                        reason: reason.chars().take(REASON_CHARS_MAX).collect(),
                    };
                    self.add_decline(place, worker, decline);
                }
                None => self.change_differences(place, |differences| {
                    differences.declines.remove(&worker);
                }),
            },
            Settlement::Release => {}
        }
    }

    /// Records a decline. At the limit, it replaces the oldest one.
    fn add_decline(&mut self, place: (RunId, usize), worker: Arc<str>, decline: Decline) {
        self.change_differences(place, |Differences { declines, .. }| {
            declines.insert(worker, decline);
            if declines.len() > DECLINES_MAX {
                let oldest = declines.iter().min_by_key(|(_, decline)| decline.at);
                if let Some(name) = oldest.map(|(name, _)| Arc::clone(name)) {
                    declines.remove(&name);
                }
            }
        });
    }

    /// Forgets which workers have declined the jobs of a run.
    pub(super) fn forget_declines(&mut self, id: RunId) {
        for stage in 0..self.pipelines.run(id).stages.len() {
            if !self.pipelines.run(id).stages[stage]
                .differences
                .declines
                .is_empty()
            {
                self.change_differences((id, stage), |differences| differences.declines.clear());
            }
        }
    }

    /// Forgets all differences in a run.
    pub(super) fn forget_differences(&mut self, id: RunId) {
        for stage in 0..self.pipelines.run(id).stages.len() {
            if self.pipelines.run(id).stages[stage].differences != Differences::default() {
                self.change_differences((id, stage), |all| *all = Differences::default());
            }
        }
    }

    fn change_differences(
        &mut self,
        (id, stage): (RunId, usize),
        edit: impl FnOnce(&mut Differences),
    ) {
        let differences = &mut self.run_mut(id).stages[stage].differences;
        let before = differences.memory() as u64;
        edit(differences);
        let after = differences.memory() as u64;
        self.memory = self.memory + after - before;
    }

    /// Returns the workers that still decline the jobs of a stage, each with its reason.
    pub(super) fn declining_workers(
        &self,
        row: &StageRow,
        now: LogTime,
    ) -> BTreeMap<String, String> {
        let is_busy = |worker: &Arc<str>| {
            let usage = self.usage.get(worker).zip(row.queue);
            usage.is_some_and(|(usage, queue)| usage.running(queue) > 0)
        };
        let declines = row.differences.declines.iter().filter(|(worker, last)| {
            let is_recent = now.saturating_ms_since(last.at) < DECLINE_MS;
            self.sessions.get(&last.session).is_some() && (is_recent || !is_busy(worker))
        });
        let reasons = declines.map(|(worker, last)| (worker.to_string(), last.reason.clone()));
        reasons.collect()
    }

    /// Whether a stage has unfinished jobs, and each running worker that could lease them is among the `declining` ones.
    pub(super) fn is_declined_by_all(
        &self,
        stage: &Stage,
        row: &StageRow,
        declining: &BTreeMap<String, String>,
        now: LogTime,
    ) -> bool {
        let is_possible = !declining.is_empty() && row.counts.unfinished() > 0;
        let Some(queue) = row.queue.filter(|_| is_possible) else {
            return false;
        };
        let can_lease = |name: &&Arc<str>| {
            self.workers.get(*name).is_some_and(|worker| {
                let state = worker.queues.get(&queue).map(|record| record.state);
                worker.sessions > 0
                    && state != Some(WorkerState::Quarantined)
                    && worker.provides.cover(&stage.job.requires, &BTreeMap::new())
            })
        };
        let mut workers = self.index(queue).workers.iter().filter(can_lease);
        let is_long_ago = |time| now.saturating_ms_since(time) >= TAKEOVER_MS;
        let is_overdue = row.counts.ready > 0
            && declining
                .keys()
                .all(|worker| is_long_ago(row.differences.declines[worker.as_str()].at));
        if !is_overdue {
            return workers.all(|name| declining.contains_key(&**name));
        }

        let sessions = self.sessions.iter().map(|(_, session)| session);
        let recent = sessions.filter(|session| !is_long_ago(session.used));
        let recent: BTreeSet<&Arc<str>> = recent.map(|session| &session.worker).collect();
        let is_active =
            |name: &&Arc<str>| recent.contains(*name) || self.usage.get(*name).is_some();
        workers
            .filter(is_active)
            .all(|name| declining.contains_key(&**name))
    }
}
