//! The record of a storm: the course of the outage, and what has become of each accepted job.

use super::plan::Task;
use crate::ledger::{SimTime, Violation};
use crate::workload::Record;
use quorate_core::error::Code;
use quorate_work_queue::machine::{JobView, Lease, LeaseId, Settled, State};
use std::collections::{BTreeMap, BTreeSet};

/// The number of violations after which a report says nothing new.
const VIOLATIONS_MAX: usize = 5;

/// The course of an outage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// The producer builds the backlog.
    #[default]
    Filling,
    /// Each attempt in the queue of the storm fails.
    Failing,
    /// The attempts still fail, and all other faults have ended. The healthy queue must now complete its last jobs.
    Peak,
    /// The service is back.
    Recovered,
}

#[derive(Default)]
pub(crate) struct Ledger {
    pub(super) phase: Phase,
    /// The time at which a worker has noticed the end of the faults.
    pub(super) calm_since: Option<SimTime>,
    /// The number of recorded failures.
    pub(super) failures: u64,
    pub(super) accepted: BTreeSet<Task>,
    /// The completions that were sent, and that the cluster may have recorded.
    sent: BTreeSet<(Task, LeaseId)>,
    /// The completions that the cluster has confirmed.
    completed: BTreeMap<Task, LeaseId>,
    /// The tasks and numbers of the attempts that have shared a worker with the poison when it crashed.
    bystanders: BTreeSet<(Task, u32)>,
    violations: BTreeSet<Violation>,
}

impl Record for Ledger {
    fn report_violation(&mut self, promise: &'static str, what: String) {
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.insert(Violation { promise, what });
        }
    }

    fn violations(&self) -> Vec<Violation> {
        self.violations.iter().cloned().collect()
    }

    fn summary(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("accepted", self.accepted.len() as u64),
            ("failures", self.failures),
            ("completions", self.completed.len() as u64),
        ]
    }
}

impl Ledger {
    /// Checks a lease that a worker has received, and returns its task.
    pub(super) fn leased(&mut self, lease: &Lease) -> Option<Task> {
        let Some(task) = Task::of(&lease.payload) else {
            self.report_violation("P1", format!("job {} has a wrong payload", lease.job));
            return None;
        };
        let checkpoint = lease.checkpoint.as_ref();
        if checkpoint.is_some_and(|checkpoint| *checkpoint != lease.payload) {
            self.report_violation("P5", format!("{task:?} has a wrong checkpoint"));
        }
        Some(task)
    }

    pub(super) fn completion_sent(&mut self, task: Task, lease: LeaseId) {
        self.sent.insert((task, lease));
    }

    pub(super) fn completion_answered(&mut self, task: Task, lease: LeaseId, outcome: &Settled) {
        match outcome {
            Ok(()) => {
                let earlier = self.completed.insert(task, lease);
                if earlier.is_some_and(|earlier| earlier != lease) {
                    self.report_violation("P6", format!("{task:?} was completed twice"));
                }
            }
            // An earlier copy of the request may have completed the job, which was then evicted or has lost its history.
            Err(error) if error.code == Code::NotFound => {}
            Err(_) => {
                self.sent.remove(&(task, lease));
            }
        }
    }

    /// Records an attempt that has ended because the poison has crashed its worker.
    pub(super) fn crashed_with_poison(&mut self, task: Task, lease: &Lease) {
        self.bystanders.insert((task, lease.attempt));
    }

    fn may_be_completed(&self, task: Task) -> bool {
        let leases = (task, LeaseId(0))..=(task, LeaseId(u64::MAX));
        self.sent.range(leases).next().is_some()
    }

    /// Returns the number of accepted healthy tasks that no worker has finished.
    pub(super) fn healthy_left(&self) -> usize {
        let tasks = Task::Healthy(0)..=Task::Healthy(u32::MAX);
        let healthy = self.accepted.range(tasks);
        healthy
            .filter(|task| !self.may_be_completed(**task))
            .count()
    }

    /// Checks that each accepted task is completed, unless it is among the dead jobs of the queue with the poison.
    pub(super) fn check_tasks(&mut self, fragile: &[JobView]) {
        let mut dead = BTreeSet::new();
        for job in fragile.iter().filter(|job| job.state == State::Dead) {
            let Some(task) = Task::of(&job.job.payload) else {
                continue;
            };
            dead.insert(task);
            // Other faults also lose leases, so a harmless job can die. The poison must not be the cause.
            let last_attempt = job.failures + job.losses + job.releases;
            if self.bystanders.contains(&(task, last_attempt)) {
                let what = format!("{task:?} is dead, because another job has crashed its worker");
                self.report_violation("P32", what);
            }
        }
        for task in self.accepted.clone() {
            if !dead.contains(&task) && !self.may_be_completed(task) {
                self.report_violation("P5", format!("{task:?} was accepted, and is lost"));
            }
        }
    }
}
