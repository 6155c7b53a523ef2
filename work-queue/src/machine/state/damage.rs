//! What happens to jobs whose values the leader cannot read. Nothing here is replicated behavior: the leader settles their leases
//! as a worker would.

use super::store::QueueStateMachine;
use crate::machine::types::{
    Answer, Command, Failure, JobView, Lease, LeaseId, Reply, Settle, Settlement,
};
use quorate_core::error::{Code, Error};
use quorate_core::fixed_words::{NOT_DELIVERED, is_not_delivered};
use quorate_core::value::{Lack, Ranges, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// The delay after a withheld lease is this time multiplied by the square of the attempt, up to the maximum. A job thus reaches its
/// limit of releases only after five weeks.
const DELAY_MS: u64 = 250;
const DELAY_MS_MAX: u64 = 3_600_000;

/// Implements `StateMachine::withhold`.
pub(in crate::machine) fn withhold(reply: &mut Reply, lacks: &[Option<Lack>]) -> Option<Command> {
    let (mut lacks, mut settle) = (lacks.iter().copied(), Vec::new());
    leases_in(reply)?.retain(|lease| {
        let fields = [
            Some("payload"),
            lease.checkpoint.as_ref().map(|_| "checkpoint"),
        ];
        let lacking = fields.into_iter().flatten();
        let worst = lacking
            .filter_map(|field| Some((lacks.next()??, field)))
            .max();
        settle.extend(worst.map(|(lack, field)| Settle {
            lease: lease.id,
            session: None,
            settlement: Settlement::Fail(failure(lack, field, lease.attempt)),
        }));
        worst.is_none()
    });
    Some(Command::Settle { settle, then: None })
}

fn leases_in(reply: &mut Reply) -> Option<&mut Vec<Lease>> {
    match reply {
        Reply::Settled { leased, .. } => leased.as_mut().map(|(_, leases)| leases),
        _ => None,
    }
}

fn failure(lack: Lack, field: &str, attempt: u32) -> Failure {
    match lack {
        Lack::Lost => Failure::dead(format!(
            "{NOT_DELIVERED}its {field} is lost, because a disk has damaged the only copy; enqueue the job again"
        )),
        Lack::ForNow => Failure {
            delay_ms: Some(
                u64::from(attempt)
                    .pow(2)
                    .saturating_mul(DELAY_MS)
                    .min(DELAY_MS_MAX),
            ),
            ..Failure::new(format!(
                "{NOT_DELIVERED}the leader could not read its {field}"
            ))
            .uncounted()
        },
    }
}

/// For each live lease, the number of replies that may deliver it, unless that is one. A lease may end before its time only if the
/// number is zero, because its worker could otherwise run the job next to the following one.
#[derive(Debug, Default)]
pub(in crate::machine) struct Copies(BTreeMap<LeaseId, u32>);

impl Copies {
    pub(in crate::machine) fn forget(&mut self, lease: LeaseId) {
        self.0.remove(&lease);
    }

    /// Implements `LeaderState::reply_repeated`.
    pub(in crate::machine) fn add(&mut self, machine: &QueueStateMachine, reply: &mut Reply) {
        let Some(leases) = leases_in(reply) else {
            return;
        };
        leases.retain(|lease| {
            if machine.live_grant(lease.id).is_some() {
                let copies = self.0.entry(lease.id).or_insert(1);
                *copies = copies.saturating_add(u32::from(*copies > 0));
                return *copies > 0;
            }
            let attempt = machine
                .jobs
                .get(&lease.job)
                .and_then(|job| job.attempt(lease.id));
            let failure = attempt.and_then(|it| it.failure.as_ref());
            failure.is_none_or(|it| !is_not_delivered(&it.error))
        });
    }

    /// Implements `LeaderState::withdraw`.
    pub(in crate::machine) fn remove(
        &mut self,
        machine: &QueueStateMachine,
        command: Command,
    ) -> Option<Command> {
        let Command::Settle { mut settle, then } = command else {
            return None;
        };
        settle.retain(|it| machine.live_grant(it.lease).is_some());
        settle.retain(|it| {
            let copies = self.0.entry(it.lease).or_insert(1);
            *copies = copies.saturating_sub(1);
            *copies == 0
        });
        (!settle.is_empty()).then_some(Command::Settle { settle, then })
    }
}

/// Implements `StateMachine::mark_lost`. Whoever asks for a result gets an error, because an empty one would look like a success.
pub(in crate::machine) fn mark_lost(answer: &mut Answer, is_lost: &[bool]) -> Result<(), Error> {
    let mut fields = is_lost.iter();
    let mut is_next_lost = || fields.next() == Some(&true);
    let without_result = match answer {
        Answer::Job(job) => mark_job(job, &mut is_next_lost).then_some(job.id),
        Answer::Jobs(jobs, _) => {
            for job in jobs {
                mark_job(job, &mut is_next_lost);
            }
            None
        }
        Answer::BatchResults(children, _) => {
            let mut children = children.iter().filter(|it| it.result.is_some());
            children.find(|_| is_next_lost()).map(|it| it.job)
        }
        // A lost payload is empty, and contains no text.
        Answer::Scanned(..) => None,
        // The job runs again, and replaces the entry.
        Answer::CacheEntry(found) => {
            found.entry = None;
            found.evicted = None;
            None
        }
        _ => return Err(lost("the payload of an item")),
    };
    without_result.map_or(Ok(()), |job| {
        Err(lost(format_args!("the result of job {job}")))
    })
}

/// Returns whether the result is lost.
fn mark_job(job: &mut JobView, is_next_lost: &mut impl FnMut() -> bool) -> bool {
    let payload = is_next_lost();
    let result = job.result.take_if(|_| is_next_lost()).is_some();
    let log_tail = job.attempts.iter().filter(|_| is_next_lost()).count() > 0;
    job.job.payload_is_json &= !payload;
    job.result_is_json &= !result;
    let fields = [
        (payload, "payload"),
        (result, "result"),
        (log_tail, "log_tail"),
    ];
    job.lost_values = fields
        .iter()
        .filter(|it| it.0)
        .map(|it| it.1.into())
        .collect();
    result
}

fn lost(what: impl Display) -> Error {
    let detail =
        format!("{what} is lost, because a disk has damaged the only copy; repeat that work");
    Error::new(Code::DataLost, detail)
}

impl QueueStateMachine {
    /// Implements `StateMachine::owners_of`.
    pub(in crate::machine) fn name_owners(&self, addresses: &Ranges) -> Vec<String> {
        let is_among =
            |value: &Value| matches!(value, Value::Stored(it) if addresses.overlaps(&it.range()));
        let jobs = self.jobs.iter().filter(|(_, job)| {
            is_among(&job.payload)
                || job
                    .execution
                    .iter()
                    .flat_map(|it| it.values())
                    .any(is_among)
        });
        let items = self
            .pipelines
            .items
            .iter()
            .filter(|(_, it)| is_among(&it.payload));
        let runs = BTreeSet::from_iter(items.map(|(key, _)| key.run));
        let runs = runs.iter().map(|run| format!("run {run}"));
        runs.chain(jobs.map(|(id, _)| format!("job {id}")))
            .collect()
    }
}
