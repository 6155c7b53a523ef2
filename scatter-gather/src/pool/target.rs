//! One replica of one shard of one fan-out: its URL, its latency and its health.
//!
//! After five failures in a row, a replica is *ejected* for five seconds, which means that the balancer avoids it. Each further
//! ejection without a success in between lasts twice as long, up to a minute. A replica that returns gets one call at a
//! time until one succeeds, and a single failure ejects it again. [`super::Replicas`] ejects a replica only if another replica
//! of its shard is healthy.
//!
//! A call is *late* when it has run long enough to be hedged.

use super::address::LeafUrl;
use super::call::{Call, CallError, Reply};
use super::host::Host;
use super::tie::Tie;
use crate::clock::monotonic;
use crate::gather::{LatencyHistogram, Reason, Share};
use http::uri::PathAndQuery;
use quorate_core::lock;
use quorate_core::types::MonoInstant;
use serde::Serialize;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The time constant of the moving average.
const DECAY: Duration = Duration::from_secs(10);
/// A failure raises the average latency to at least this value, so that a replica that fails fast does not look fast.
const PENALTY_US: f64 = 1e6;
const PENALTY_MAX_US: f64 = 60e6;
/// A failure multiplies the average latency by this factor, within the two limits above.
const PENALTY_FACTOR: f64 = 10.0;
/// The initial average latency of a new replica.
const INITIAL_US: f64 = 1e3;
/// The number of failures in a row that eject a replica, as in Envoy's outlier detection.
const FAILURES_MAX: u32 = 5;
/// The duration of the first ejection.
const EJECTED_FOR: Duration = Duration::from_secs(5);
const EJECTED_FOR_MAX: Duration = Duration::from_secs(60);
/// A cancelled call counts as a failure if the replica has not responded for at least `HUNG_MIN`, and at least `HUNG_FACTOR`
/// times its median.
const HUNG_MIN: Duration = Duration::from_millis(100);
const HUNG_FACTOR: u32 = 10;

/// One replica.
#[derive(Debug)]
pub struct Target {
    url: LeafUrl,
    /// The URL as text.
    name: Arc<str>,
    /// The path of the URL.
    path: PathAndQuery,
    host: Arc<Host>,
    stats: Mutex<Stats>,
}

#[derive(Debug)]
struct Stats {
    in_flight: u32,
    calls: u64,
    failures: u64,
    /// The moving average of the latency, including penalties for failures.
    average_us: f64,
    /// When the average last changed.
    changed: MonoInstant,
    histogram: LatencyHistogram,
    /// Whether the histogram has changed since the quantiles were computed.
    stale: bool,
    /// The median, the 95th and 99th percentiles, and the latency after which a call is late.
    quantiles: [Option<Duration>; 4],
    /// The latency after which a call is late at the slowest of the other replicas.
    late_elsewhere: Option<Duration>,
    /// When the first call was cancelled that lasted longer than `late_elsewhere`. A call that ends resets it.
    silent_since: Option<MonoInstant>,
    failures_in_a_row: u32,
    ejected_until: Option<MonoInstant>,
    ejections: u64,
    /// The number of ejections since the last success.
    ejections_in_a_row: u32,
}

/// The state of a replica that a balancer uses.
#[derive(Clone, Copy, Debug)]
pub(super) struct TargetState {
    pub(super) health: TargetHealth,
    /// Whether it gets a call only if no other replica is left.
    pub(super) is_avoided: bool,
    /// The average latency, multiplied by the number of calls in flight plus one.
    pub(super) cost: f64,
    pub(super) p50: Duration,
    pub(super) late_after: Option<Duration>,
}

/// Whether a replica gets calls.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = Condition))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TargetHealth {
    /// It gets calls.
    Healthy,
    /// Its last calls failed. It still gets calls if its shard has no other replica.
    Failing,
    /// It gets no calls for a while, unless its shard has no other replica.
    Ejected,
}

/// The state of a replica.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct TargetView {
    /// The URL.
    pub url: String,
    /// Whether it gets calls.
    pub health: TargetHealth,
    /// The number of failures since the last success.
    pub failures_in_a_row: u32,
    /// The number of ejections.
    pub ejections: u64,
    /// The number of calls in flight.
    pub in_flight: u32,
    /// The number of calls that have ended and were not cancelled.
    pub calls: u64,
    /// The number of failed calls.
    pub failures: u64,
    /// The moving average of the latency, including penalties for failures.
    pub average_us: u64,
    /// The median latency. Null: there are too few calls.
    pub p50_us: Option<u64>,
    /// The 95th percentile of the latency.
    pub p95_us: Option<u64>,
    /// The 99th percentile of the latency.
    pub p99_us: Option<u64>,
    /// The time after which a call is late, by the quantile of the fan-out.
    pub late_after_us: Option<u64>,
    /// The number of open connections to the host.
    pub connections: usize,
}

impl Target {
    /// Returns a replica without statistics.
    pub fn new(url: LeafUrl, host: Arc<Host>) -> Self {
        Self {
            name: url.to_string().into(),
            path: url.path(),
            url,
            host,
            stats: Mutex::new(Stats::new(monotonic())),
        }
    }

    /// Returns the URL.
    pub fn url(&self) -> &LeafUrl {
        &self.url
    }

    /// Whether it is a leaf of this process.
    pub(crate) fn is_local(&self) -> bool {
        self.host.is_local()
    }

    /// Returns the host, whose connections use one protocol.
    pub(crate) fn host(&self) -> &Arc<Host> {
        &self.host
    }

    /// Returns the URL as text.
    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Returns the path of the URL.
    pub fn path(&self) -> &PathAndQuery {
        &self.path
    }

    fn stats(&self) -> MutexGuard<'_, Stats> {
        lock(&self.stats)
    }

    pub(super) fn state(&self, now: MonoInstant) -> TargetState {
        self.stats().state(now)
    }

    /// Calls the replica, and records the time since `sent` and the result, also if the future is dropped. A successful
    /// response changes the health only through [`Self::record_merged_answer`] or [`Self::record_invalid_answer`].
    pub async fn call(&self, call: &Call, sent: MonoInstant) -> Result<Reply, CallError> {
        self.stats().in_flight += 1;
        let mut timing = Timing {
            target: self,
            sent,
            tie: call.tie.as_deref(),
            result: None,
        };
        let reply = self.host.call(call).await;
        timing.result = Some(match &reply {
            Ok(reply) if reply.status.is_success() => Ok(()),
            Ok(reply) => Err(Reason::of_status(reply.status.as_u16())),
            Err(error) => Err(error.reason),
        });
        reply
    }

    /// Records that an answer was merged, which resets the count of failures in a row.
    pub fn record_merged_answer(&self) {
        self.stats().succeed();
    }

    /// Records that a successful response could not be read, which is a failure.
    pub fn record_invalid_answer(&self) {
        self.stats().fail(monotonic());
    }

    /// Computes the quantiles and ends an ejection that has lasted long enough. `late` is the quantile after which a
    /// call is late.
    pub(super) fn upkeep(&self, late: Share, now: MonoInstant) {
        self.stats().upkeep(late, now);
    }

    /// Returns the latency after which a call is late, by the calls to this replica alone.
    pub(super) fn late_after(&self) -> Option<Duration> {
        self.stats().quantiles[3]
    }

    pub(super) fn set_late_elsewhere(&self, late: Option<Duration>) {
        self.stats().late_elsewhere = late;
    }

    pub(super) fn eject(&self, now: MonoInstant) {
        self.stats().eject(now);
    }

    /// Returns the state of the replica.
    pub fn view(&self) -> TargetView {
        let connections = self.host.connections();
        let stats = self.stats();
        let us = |latency: Duration| u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let [p50_us, p95_us, p99_us, late_after_us] = stats.quantiles.map(|q| q.map(us));
        let average_us = stats.average_us(monotonic()) as u64;
        TargetView {
            url: self.url.to_string(),
            health: stats.health(),
            failures_in_a_row: stats.failures_in_a_row,
            ejections: stats.ejections,
            in_flight: stats.in_flight,
            calls: stats.calls,
            failures: stats.failures,
            average_us,
            p50_us,
            p95_us,
            p99_us,
            late_after_us,
            connections,
        }
    }
}

impl Stats {
    fn new(now: MonoInstant) -> Self {
        Self {
            in_flight: 0,
            calls: 0,
            failures: 0,
            average_us: INITIAL_US,
            changed: now,
            histogram: LatencyHistogram::new(LatencyHistogram::WINDOW, now),
            stale: false,
            quantiles: [None; 4],
            late_elsewhere: None,
            silent_since: None,
            failures_in_a_row: 0,
            ejected_until: None,
            ejections: 0,
            ejections_in_a_row: 0,
        }
    }

    fn state(&self, now: MonoInstant) -> TargetState {
        let health = self.health();
        let is_on_trial = self.ejections_in_a_row > 0;
        TargetState {
            health,
            is_avoided: health == TargetHealth::Ejected
                || is_on_trial && (self.in_flight > 0 || health == TargetHealth::Failing),
            cost: self.average_us(now) * (f64::from(self.in_flight) + 1.0),
            p50: self.quantiles[0].unwrap_or_default(),
            // A replica that hangs from its first call never gets a quantile of its own, and would never be hedged.
            late_after: self.quantiles[3].or(self.late_elsewhere),
        }
    }

    fn health(&self) -> TargetHealth {
        match self.ejected_until {
            Some(_) => TargetHealth::Ejected,
            None if self.failures_in_a_row >= FAILURES_MAX => TargetHealth::Failing,
            None => TargetHealth::Healthy,
        }
    }

    /// Returns the average, which decays without calls, so that a slow replica is tried again.
    fn average_us(&self, now: MonoInstant) -> f64 {
        self.average_us * self.decay_factor(now)
    }

    /// Returns the factor by which the average has decayed since its last change.
    fn decay_factor(&self, now: MonoInstant) -> f64 {
        (-now.saturating_duration_since(self.changed).as_secs_f64() / DECAY.as_secs_f64()).exp()
    }

    /// Adds a latency to the average. A latency above the average moves the average halfway toward it, so that a slowdown shows
    /// quickly.
    fn observe(&mut self, took: Duration, now: MonoInstant) {
        let took_us = took.as_secs_f64() * 1e6;
        let keep = if took_us > self.average_us {
            0.5
        } else {
            self.decay_factor(now).min(0.98)
        };
        self.average_us = self.average_us * keep + took_us * (1.0 - keep);
        self.changed = now;
    }

    fn penalize(&mut self, now: MonoInstant) {
        let penalty = PENALTY_US.max(self.average_us * PENALTY_FACTOR);
        self.average_us = self.average_us.max(penalty.min(PENALTY_MAX_US));
        self.changed = now;
    }

    fn fail(&mut self, now: MonoInstant) {
        self.penalize(now);
        self.failures += 1;
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
    }

    fn succeed(&mut self) {
        self.failures_in_a_row = 0;
        self.ejections_in_a_row = 0;
    }

    /// Records the result of a call.
    fn ended(&mut self, took: Duration, result: Result<(), Reason>, now: MonoInstant) {
        self.calls += 1;
        self.silent_since = None;
        match result {
            Ok(()) => {
                self.observe(took, now);
                self.histogram.record(took, now);
                self.stale = true;
            }
            // These failures are not caused by the replica.
            Err(Reason::Status(..=499)) => self.succeed(),
            Err(Reason::TooLarge | Reason::RequestBytes | Reason::ProcessBytes) => {}
            // An overloaded replica gets fewer calls but is not ejected.
            Err(Reason::Pushback) => {
                self.failures += 1;
                self.penalize(now);
            }
            Err(_) => self.fail(now),
        }
    }

    /// Records a cancelled call, which would have taken longer.
    fn cancelled(&mut self, lasted: Duration, now: MonoInstant) {
        self.histogram.record_censored(lasted, now);
        self.stale = true;
        let mut silence = Duration::ZERO;
        if lasted.as_secs_f64() * 1e6 > self.average_us(now) {
            self.observe(lasted, now);
            silence = lasted;
        }
        // Hedges end the calls to a hung replica so early that it looks no slower than they are.
        if self.late_elsewhere.is_some_and(|late| lasted > late) {
            let since = *self.silent_since.get_or_insert(now);
            silence = silence.max(now.saturating_duration_since(since));
        }
        let p50 = self.quantiles[0].unwrap_or_default();
        if silence >= HUNG_MIN && silence >= p50 * HUNG_FACTOR {
            self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        }
    }

    /// Records a call that was cancelled in the queue of a gate.
    fn waited(&mut self, lasted: Duration, now: MonoInstant) {
        if lasted.as_secs_f64() * 1e6 > self.average_us(now) {
            self.observe(lasted, now);
        }
    }

    fn upkeep(&mut self, late: Share, now: MonoInstant) {
        if std::mem::take(&mut self.stale) {
            let [p50, p95, p99] = [500_000, 950_000, 990_000].map(Share::ppm);
            self.quantiles = self.histogram.quantiles([p50, p95, p99, late]);
        }
        if self.ejected_until.is_some_and(|until| now >= until) {
            self.ejected_until = None;
            self.failures_in_a_row = FAILURES_MAX - 1;
            // Resets the average, because the penalties in it would keep the balancer from choosing the replica.
            (self.average_us, self.changed) = (INITIAL_US, now);
        }
    }

    fn eject(&mut self, now: MonoInstant) {
        let factor = 2_u32.pow(self.ejections_in_a_row.min(8));
        self.ejected_until = Some(now + (EJECTED_FOR * factor).min(EJECTED_FOR_MAX));
        self.ejections_in_a_row += 1;
        self.ejections += 1;
    }
}

/// Records a call when it is dropped.
struct Timing<'a> {
    target: &'a Target,
    sent: MonoInstant,
    tie: Option<&'a Tie>,
    /// `None` for a cancelled call.
    result: Option<Result<(), Reason>>,
}

impl Drop for Timing<'_> {
    fn drop(&mut self) {
        let now = monotonic();
        let took = now.saturating_duration_since(self.sent);
        let mut stats = self.target.stats();
        stats.in_flight -= 1;
        match self.result {
            Some(result) => stats.ended(took, result, now),
            // The gate responds, and its leaf has not received the call. The replica is busy, but does not hang.
            None if self.tie.is_some_and(Tie::is_queued) => stats.waited(took, now),
            None => stats.cancelled(took, now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> MonoInstant {
        MonoInstant(seconds * 1_000_000_000)
    }

    /// Five failures in a row lead to an ejection. Each ejection is longer than the one before, until a call succeeds.
    #[test]
    fn ejections_get_longer_until_a_success() {
        let late = Share::ppm(950_000);
        let mut stats = Stats::new(at(0));
        let fail = |stats: &mut Stats, times: u32| {
            for _ in 0..times {
                stats.ended(Duration::ZERO, Err(Reason::Reset), at(0));
            }
        };
        fail(&mut stats, 4);
        stats.succeed();
        fail(&mut stats, 4);
        assert_eq!(stats.health(), TargetHealth::Healthy);
        for (start, end) in [(0, 5), (5, 15), (15, 35)] {
            fail(&mut stats, 1);
            assert_eq!(stats.health(), TargetHealth::Failing);
            stats.eject(at(start));
            assert_eq!(stats.health(), TargetHealth::Ejected);
            stats.upkeep(late, at(end - 1));
            assert_eq!(stats.health(), TargetHealth::Ejected);
            stats.upkeep(late, at(end));
            assert_eq!(stats.health(), TargetHealth::Healthy);
        }
        stats.succeed();
        stats.eject(at(35));
        stats.upkeep(late, at(40));
        let health = stats.health();
        assert_eq!(health, TargetHealth::Healthy, "a success starts again");
    }

    #[test]
    fn a_replica_that_has_never_responded_is_late_after_the_time_of_another_one() {
        use crate::gather::{CallKind, Replica, ReplicaSet};
        let shard = crate::pool::tests::replicas(2);
        let (took, now) = (Duration::from_millis(5), monotonic());
        for _ in 0..LatencyHistogram::COUNT_MIN {
            shard.targets()[1].stats().ended(took, Ok(()), now);
        }
        shard.upkeep_at(Share::ppm(950_000), now);
        let late_after = |excluded| {
            let excluded = ReplicaSet::EMPTY.with(Replica(excluded));
            let choice = shard.choose(excluded, CallKind::Primary, now);
            choice.unwrap().late_after.unwrap()
        };
        assert_eq!(late_after(1), late_after(0));
    }

    /// Each call lasts 20 ms, far less than `HUNG_MIN`. A replica that responds in between is only slow, and so is one whose calls
    /// are cancelled before another replica would have responded.
    #[test]
    fn a_replica_whose_calls_are_all_replaced_by_hedges_is_ejected() {
        let ms = Duration::from_millis;
        for (other, responds, health) in [
            (ms(5), false, TargetHealth::Ejected),
            (ms(5), true, TargetHealth::Healthy),
            (ms(50), false, TargetHealth::Healthy),
        ] {
            let shard = crate::pool::tests::replicas(2);
            let (late, mut now) = (Share::ppm(950_000), monotonic());
            for _ in 0..LatencyHistogram::COUNT_MIN {
                shard.targets()[1].stats().ended(other, Ok(()), now);
            }
            shard.upkeep_at(late, now);
            let silent = &shard.targets()[0];
            for _ in 0..10 {
                now = now + ms(30);
                silent.stats().cancelled(ms(20), now);
                if responds {
                    silent.stats().ended(ms(4), Ok(()), now);
                }
            }
            shard.upkeep_at(late, now);
            assert_eq!(silent.state(now).health, health, "{other:?} {responds}");
        }
    }

    /// Its average is reset, so it would otherwise get all calls of its shard although it may still hang.
    #[test]
    fn a_replica_that_returns_gets_one_call_at_a_time() {
        let mut stats = Stats::new(at(0));
        let is_avoided = |stats: &mut Stats, in_flight| {
            stats.in_flight = in_flight;
            stats.state(at(5)).is_avoided
        };
        stats.eject(at(0));
        assert!(is_avoided(&mut stats, 0));
        stats.upkeep(Share::ppm(950_000), at(5));
        assert!(!is_avoided(&mut stats, 0) && is_avoided(&mut stats, 1));
        stats.fail(at(5));
        assert!(is_avoided(&mut stats, 0));
        stats.succeed();
        assert!(!is_avoided(&mut stats, 1));
    }

    /// Otherwise, the balancer would give all calls to a replica that never responds.
    #[test]
    fn a_cancelled_call_raises_an_average_that_has_decayed() {
        for record in [Stats::cancelled, Stats::waited] {
            let mut stats = Stats::new(at(0));
            stats.penalize(at(0));
            assert!(stats.average_us(at(80)) < 1e3);
            record(&mut stats, Duration::from_millis(20), at(80));
            assert!(stats.average_us(at(80)) > 19e3);
        }
    }

    /// A call that hung is a failure. One that was a little slower than its hedge is not.
    #[test]
    fn a_hung_call_is_a_failure() {
        let mut stats = Stats::new(at(0));
        stats.cancelled(Duration::from_millis(99), at(0));
        stats.quantiles[0] = Some(Duration::from_millis(60));
        stats.cancelled(Duration::from_millis(500), at(0));
        assert_eq!(stats.failures_in_a_row, 0);
        stats.cancelled(Duration::from_millis(600), at(0));
        assert_eq!(stats.failures_in_a_row, 1);
    }
}
