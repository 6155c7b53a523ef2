//! The queries behind a search and behind the causes of a queue. Each examines a limited number of jobs, so that the leader keeps
//! serving. The node that has received the request repeats them, and compares the payloads.

use super::cause;
use crate::machine::jobs::backoff;
use crate::machine::state::rows::{Job, QueueId};
use crate::machine::state::store::QueueStateMachine;
use crate::machine::types::{Answer, Cause, Causes, JobFilter, JobId, State, limits};
use bytes::Bytes;
use quorate_core::types::{LogTime, Name};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of jobs that one query examines. This takes a few milliseconds.
pub(super) const SCAN_MAX: usize = 5_000;

/// The size of the errors after which a query examines no further job, for the same reason.
const ERROR_BYTES_MAX: usize = 256 << 10;

/// The way in which a job has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    Dead,
    Retrying,
    DeadLetter,
}

/// Finds the causes of jobs, of which neighbors often have the same error.
#[derive(Default)]
struct Classifier {
    /// The previous error with its origin, and their cause.
    previous: Option<(Arc<str>, Option<Name>, Cause)>,
    /// The size of the errors that were reduced so far.
    error_bytes: usize,
}

impl Classifier {
    /// Returns the cause of a failed job, with no jobs and times.
    fn classify(&mut self, id: JobId, job: &Job, standing: Standing) -> &Cause {
        let error = job.error().unwrap_or_default();
        let origin = job
            .origin_queue()
            .filter(|_| standing == Standing::DeadLetter);
        self.previous
            .take_if(|(known, from, _)| *known != error || from.as_ref() != origin);
        let (_, _, cause) = self.previous.get_or_insert_with(|| {
            self.error_bytes += error.len();
            let text = cause::text_of(&error);
            let cause = Cause {
                id: cause::id_of(&text, origin).into(),
                text: text.into(),
                origin: origin.cloned(),
                dead: 0,
                retrying: 0,
                dead_letters: 0,
                example: id,
                example_error: error.clone(),
                first: LogTime(0),
                last: LogTime(0),
            };
            (error, origin.cloned(), cause)
        });
        cause
    }
}

impl Job {
    pub(in crate::machine) fn origin_queue(&self) -> Option<&Name> {
        Some(&self.links()?.origin.as_ref()?.queue)
    }

    /// Whether the last error from a worker, or one of the reasons that a list can show, contains a text.
    fn mentions(&self, text: &str) -> bool {
        self.last_error().is_some_and(|error| error.contains(text))
            || self.error().is_some_and(|error| error.contains(text))
            || self.dead_reason().contains(text)
    }
}

impl QueueStateMachine {
    /// Returns how a job has failed, or `None` if it has no cause.
    fn standing(&self, job: &Job) -> Option<Standing> {
        match (job.state, &job.execution) {
            (State::Dead, _) => job.moved_to().is_none().then_some(Standing::Dead),
            (State::Ready | State::Delayed, Some(execution)) => {
                let has_failed = execution.failures + execution.losses > 0
                    || (execution.releases > 0 && job.own_error().is_some());
                has_failed.then_some(Standing::Retrying)
            }
            (State::Ready | State::Delayed, None) => {
                let is_letter =
                    job.origin_queue().is_some() && self.is_dead_letter_queue(job.queue);
                is_letter.then_some(Standing::DeadLetter)
            }
            _ => None,
        }
    }

    /// Returns the time of the last failure of a job. For a shortened job that waits, it follows from the backoff.
    fn failed_at(&self, id: JobId, job: &Job, now: LogTime) -> LogTime {
        if let Some((ended, _)) = job.decisive_attempt().and_then(|attempt| attempt.ended) {
            return ended;
        }
        match &job.execution {
            _ if job.state == State::Dead => job.at,
            None => job.enqueued,
            Some(execution) => {
                let backoff = self.queue(job.queue).settings.backoff;
                let delay_ms = backoff::delay_ms(backoff, id, execution.failures);
                LogTime(job.at.0.saturating_sub(delay_ms))
                    .min(now)
                    .max(job.enqueued)
            }
        }
    }

    /// Passes the next jobs of a queue to `visit`, until it returns false or [`SCAN_MAX`] is reached. Returns the last one if more
    /// follow.
    fn examine(
        &self,
        (queue, state): (QueueId, Option<State>),
        after: Option<JobId>,
        mut visit: impl FnMut(JobId, &Job) -> bool,
    ) -> Option<JobId> {
        let ids = self
            .index(queue)
            .page(state, after.unwrap_or_default(), SCAN_MAX + 1);
        for (place, id) in ids.iter().enumerate() {
            let has_room = visit(*id, self.job(*id));
            if !has_room || place + 1 == SCAN_MAX {
                return ids.get(place + 1).map(|_| *id);
            }
        }
        None
    }

    /// Answers `Query::Scan`.
    pub(in crate::machine) fn scan(
        &self,
        queue: QueueId,
        filter: &JobFilter,
        only_failed: bool,
        after: Option<JobId>,
    ) -> Answer {
        let mut classifier = Classifier::default();
        let mut found = Vec::new();
        let mut payload_bytes = 0;
        let next = self.examine((queue, filter.state), after, |id, job| {
            let mut has_cause = |accepts: &dyn Fn(&Cause) -> bool| {
                let standing = self.standing(job);
                standing.is_some_and(|standing| accepts(classifier.classify(id, job, standing)))
            };
            let is_match = filter
                .label
                .as_ref()
                .is_none_or(|label| job.has_label(label))
                && filter
                    .origin
                    .as_ref()
                    .is_none_or(|origin| job.origin_queue() == Some(origin))
                && (!only_failed || self.standing(job).is_some())
                && filter
                    .cause
                    .as_ref()
                    .is_none_or(|id| has_cause(&|cause| cause.id == *id))
                && filter.error_contains.as_deref().is_none_or(|text| {
                    // A user may have copied the text from a cause.
                    job.mentions(text)
                        || (text.contains(cause::MASK)
                            && has_cause(&|cause| cause.text.contains(text)))
                });
            if is_match && filter.payload_contains.is_some() {
                payload_bytes += job.payload.len();
                found.push((id, self.values.show(&job.payload)));
            } else if is_match {
                found.push((id, Bytes::new()));
            }
            payload_bytes < limits::ANSWER_BYTES_MAX && classifier.error_bytes < ERROR_BYTES_MAX
        });
        Answer::Scanned(found, next)
    }

    /// Answers `Query::Causes`.
    pub(in crate::machine) fn causes(
        &self,
        queue: QueueId,
        after: Option<JobId>,
        now: LogTime,
    ) -> Answer {
        let mut classifier = Classifier::default();
        let mut by_id: BTreeMap<Arc<str>, Cause> = BTreeMap::new();
        let next = self.examine((queue, None), after, |id, job| {
            let Some(standing) = self.standing(job) else {
                return true;
            };
            let at = self.failed_at(id, job, now);
            let cause = Cause {
                dead: u64::from(standing == Standing::Dead),
                retrying: u64::from(standing == Standing::Retrying),
                dead_letters: u64::from(standing == Standing::DeadLetter),
                example: id,
                first: at,
                last: at,
                ..classifier.classify(id, job, standing).clone()
            };
            match by_id.get_mut(&cause.id) {
                Some(known) => known.add(cause),
                None => drop(by_id.insert(cause.id.clone(), cause)),
            }
            by_id.len() < limits::CAUSES_MAX && classifier.error_bytes < ERROR_BYTES_MAX
        });
        let causes = Causes {
            items: by_id.into_values().collect(),
            other_jobs: 0,
        };
        Answer::Causes(causes, next)
    }
}
