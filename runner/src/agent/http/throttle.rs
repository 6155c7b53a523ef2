//! Decides how many jobs a worker may give to its endpoint, from what the earlier requests have shown.
//!
//! There are three reasons for fewer jobs than slots: the port is closed, the endpoint refuses each job, or it may still run
//! requests that the worker has stopped. A local run does not wait long for the first two to end.

use quorate_work_queue::machine::JobId;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// The number of refused jobs and suspect responses in a row after which the delays begin.
pub(super) const REFUSALS_MAX: u32 = 10;
const DELAY_FIRST: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(30);
/// The interval of probes while the port is closed.
const PROBE_CLOSED_EVERY: Duration = Duration::from_millis(500);
/// The interval of probes while the port is open and the worker is idle.
const PROBE_OPEN_EVERY: Duration = Duration::from_secs(5);
/// The longest rest of a slot, unless the grace period is longer.
const REST_MAX: Duration = Duration::from_secs(60);
/// The number of jobs whose reset connection is remembered.
const RESETS_MAX: usize = 1024;
/// The time for which a local run continues while its endpoint refuses each job.
const LOCAL_REFUSED_MAX: Duration = Duration::from_secs(5);
/// The time for which a local run waits for a closed port. The application may be starting.
const LOCAL_BLOCKED_MAX: Duration = Duration::from_secs(30);

/// What a response says about the setup of the worker and its endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The setup works, whatever has become of the job.
    Regular,
    /// Either the setup or the job is at fault.
    Suspect,
    /// The request has not reached the code for jobs.
    Refused,
    /// The same, for a job that has been tried before. It causes no delay, so that such jobs cannot hold back all others.
    RefusedAgain,
}

/// A change of the state, for the log.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    FirstRefusal,
    DelayGrown(Duration),
    DelayEnded,
}

/// The refusals since the last regular response.
#[derive(Debug)]
struct Refusals {
    first_at: Instant,
    last_at: Instant,
    last_problem: String,
}

/// What a worker knows about its endpoint.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// The time of the last connection or probe.
    checked_at: Option<Instant>,
    /// Why that connection has failed.
    unreachable: Option<String>,
    /// When the first job has returned since the port was last open. Until then the worker takes jobs, because a cache may have
    /// their results.
    blocked_since: Option<Instant>,
    /// The number of requests of running jobs.
    pub(super) calls: usize,
    /// The number of requests whose jobs have ended, and which the application may still run.
    pub(super) abandoned: usize,
    refusals: Option<Refusals>,
    /// The number of responses in a row that count toward the delays.
    streak: u32,
    /// The length and the end of the last delay.
    delay: Option<(Duration, Instant)>,
    /// The last rest of each slot, since the last response.
    rests: BTreeMap<usize, Duration>,
    resets: VecDeque<JobId>,
}

impl Throttle {
    /// Returns the number of jobs that may run now.
    pub(super) fn usable_slots(&self, slots: usize, now: Instant) -> usize {
        let usable = match self.delay {
            _ if self.blocked_since.is_some() => 0,
            Some((_, until)) => usize::from(now >= until),
            None => slots,
        };
        usable.min(slots.saturating_sub(self.abandoned))
    }

    /// Returns why the worker is not ready.
    pub(super) fn problem(&self) -> Option<&str> {
        match self.checked_at {
            Some(_) => self.unreachable.as_deref(),
            None => Some("the endpoint is not checked yet"),
        }
    }

    /// Whether to probe the port now. `is_watched` says whether anyone reads the readiness. A busy application is not probed,
    /// because one with a single thread accepts no connection meanwhile.
    pub(super) fn needs_probe(&self, is_watched: bool, now: Instant) -> bool {
        let interval = match self.unreachable {
            Some(_) => PROBE_CLOSED_EVERY,
            None => PROBE_OPEN_EVERY,
        };
        let is_due = self.checked_at.is_none_or(|at| now >= at + interval);
        let is_idle = self.calls + self.abandoned == 0;
        is_due && (self.blocked_since.is_some() || (is_watched && is_idle))
    }

    /// Notes the result of a connection or a probe. Returns whether the port has opened or closed.
    pub(super) fn checked(&mut self, unreachable: Option<String>, now: Instant) -> bool {
        let has_changed = self.unreachable.is_some() != unreachable.is_some();
        self.blocked_since = self.blocked_since.filter(|_| unreachable.is_some());
        self.unreachable = unreachable;
        self.checked_at = Some(now);
        has_changed
    }

    /// Notes that a job has not reached the application. No other job runs until a probe succeeds.
    pub(super) fn block(&mut self, now: Instant) {
        self.blocked_since.get_or_insert(now);
    }

    /// Returns the reason for which a local run stops waiting.
    pub(super) fn lasting_problem(&self, now: Instant) -> Option<&str> {
        if let Some(since) = self.blocked_since
            && now >= since + LOCAL_BLOCKED_MAX
        {
            return self.unreachable.as_deref();
        }
        let refusals = self.refusals.as_ref()?;
        let has_lasted = refusals.last_at >= refusals.first_at + LOCAL_REFUSED_MAX;
        // The application may still work on other jobs.
        (has_lasted && self.calls == 0).then_some(refusals.last_problem.as_str())
    }

    /// Notes that the connection of a job was reset. Returns whether this is the first time, because an application or a proxy can
    /// also reset each connection of a job that it has read.
    pub(super) fn is_first_reset(&mut self, job: JobId) -> bool {
        if self.resets.contains(&job) {
            return false;
        }
        if self.resets.len() == RESETS_MAX {
            self.resets.pop_front();
        }
        self.resets.push_back(job);
        true
    }

    /// Notes a response. `problem` describes one that is not regular.
    pub(super) fn responded(
        &mut self,
        verdict: Verdict,
        problem: &str,
        now: Instant,
    ) -> Option<Change> {
        self.rests.clear();
        match verdict {
            Verdict::Regular => {
                self.refusals = None;
                self.streak = 0;
                self.delay.take().map(|_| Change::DelayEnded)
            }
            Verdict::Suspect => self.extend_streak(now),
            Verdict::Refused => {
                let first = self.note_refusal(problem, now);
                self.extend_streak(now).or(first)
            }
            Verdict::RefusedAgain => self.note_refusal(problem, now),
        }
    }

    fn note_refusal(&mut self, problem: &str, now: Instant) -> Option<Change> {
        let first_at = self.refusals.as_ref().map(|refusals| refusals.first_at);
        self.refusals = Some(Refusals {
            first_at: first_at.unwrap_or(now),
            last_at: now,
            last_problem: problem.to_owned(),
        });
        first_at.is_none().then_some(Change::FirstRefusal)
    }

    fn extend_streak(&mut self, now: Instant) -> Option<Change> {
        self.streak = self.streak.saturating_add(1);
        let length = match self.delay {
            None if self.streak < REFUSALS_MAX => return None,
            None => DELAY_FIRST,
            // The request is older than the delay.
            Some((_, until)) if now < until => return None,
            Some((length, _)) => DELAY_MAX.min(length * 2),
        };
        self.delay = Some((length, now + length));
        Some(Change::DelayGrown(length))
    }

    /// Returns how long a slot rests after it has stopped a request whose end it cannot see. The time doubles until the next
    /// response.
    pub(super) fn next_rest(&mut self, slot: usize, grace: Duration) -> Duration {
        let rest = match self.rests.get(&slot) {
            Some(last) => last.saturating_mul(2).min(REST_MAX).max(grace),
            None => grace,
        };
        self.rests.insert(slot, rest);
        rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_refusals_in_a_row_cause_delays_that_grow_to_30_s() {
        let (mut throttle, mut now) = (Throttle::default(), Instant::now());
        for verdict in [Verdict::Suspect, Verdict::Regular, Verdict::Refused] {
            for _ in 0..9 {
                throttle.responded(verdict, "", now);
                assert_eq!(throttle.usable_slots(4, now), 4);
            }
        }
        for delay in [1, 2, 4, 8, 16, 30, 30].map(Duration::from_secs) {
            let change = throttle.responded(Verdict::Refused, "", now);
            assert_eq!(change, Some(Change::DelayGrown(delay)));
            let change = throttle.responded(Verdict::Refused, "", now);
            assert_eq!(change, None, "it was in flight");
            assert_eq!(throttle.usable_slots(4, now + delay / 2), 0);
            now += delay;
            throttle.responded(Verdict::RefusedAgain, "", now);
            assert_eq!(throttle.usable_slots(4, now), 1);
        }
        let change = throttle.responded(Verdict::Regular, "", now);
        assert_eq!(change, Some(Change::DelayEnded));
        let change = throttle.responded(Verdict::Refused, "", now);
        assert_eq!(change, Some(Change::FirstRefusal));
        assert_eq!(throttle.usable_slots(4, now), 4);
    }

    #[test]
    fn refusals_and_a_closed_port_become_a_lasting_problem_unless_they_end() {
        let mut throttle = Throttle::default();
        let start = Instant::now();
        let later = start + LOCAL_BLOCKED_MAX;
        throttle.responded(Verdict::Refused, "first", start);
        assert_eq!(throttle.lasting_problem(later), None);
        throttle.responded(Verdict::RefusedAgain, "last", start + LOCAL_REFUSED_MAX);
        throttle.calls = 1;
        assert_eq!(throttle.lasting_problem(later), None);
        throttle.calls = 0;
        assert_eq!(throttle.lasting_problem(later), Some("last"));
        throttle.responded(Verdict::Regular, "", later);
        assert_eq!(throttle.lasting_problem(later), None);

        throttle.checked(Some("closed".into()), start);
        throttle.block(start);
        assert_eq!(throttle.lasting_problem(start), None);
        assert_eq!(throttle.lasting_problem(later), Some("closed"));
        throttle.checked(None, later);
        assert_eq!(throttle.lasting_problem(later), None);
    }

    #[test]
    fn a_closed_port_stops_the_jobs_once_one_has_returned() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        assert!(throttle.problem().is_some() && throttle.needs_probe(true, now));
        assert!(!throttle.needs_probe(false, now));
        assert!(throttle.checked(Some("refused".into()), now));
        assert_eq!(throttle.problem(), Some("refused"));
        assert_eq!(throttle.usable_slots(4, now), 4);
        throttle.block(now);
        assert_eq!(throttle.usable_slots(4, now), 0);
        assert!(throttle.needs_probe(false, now + PROBE_CLOSED_EVERY));
        assert!(throttle.checked(None, now));
        assert_eq!(
            (throttle.problem(), throttle.usable_slots(4, now)),
            (None, 4)
        );
        assert!(throttle.needs_probe(true, now + PROBE_OPEN_EVERY));
        throttle.calls = 1;
        assert!(!throttle.needs_probe(true, now + PROBE_OPEN_EVERY));
    }

    #[test]
    fn the_rest_of_a_slot_doubles_until_the_next_response() {
        let (mut throttle, grace) = (Throttle::default(), Duration::from_secs(5));
        let rests = [0, 0, 1, 0, 0, 0, 0].map(|slot| throttle.next_rest(slot, grace).as_secs());
        assert_eq!(rests, [5, 10, 5, 20, 40, 60, 60]);
        throttle.responded(Verdict::Regular, "", Instant::now());
        assert_eq!(throttle.next_rest(0, grace), grace);
    }
}
