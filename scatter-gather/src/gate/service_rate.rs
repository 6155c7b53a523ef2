//! The rate at which a busy leaf completes requests, which gives the waiting time in the queue.

use std::time::Duration;
use tokio::time::Instant;

/// The weight of a new observation in the averages. It is small, because a leaf with many workers completes requests in bursts.
const WEIGHT: f64 = 1.0 / 64.0;

/// Moving averages of the speed of a leaf. The leaf is *busy* while it has as many requests in flight as the gate allows.
#[derive(Debug, Default)]
pub(super) struct ServiceRate {
    /// The seconds between two completed requests while the leaf was busy.
    interval: Option<f64>,
    /// The latency of the leaf in seconds.
    latency: Option<f64>,
    /// When the last request completed, if the leaf was busy then.
    last: Option<Instant>,
}

impl ServiceRate {
    /// Records a completed request, and whether the leaf was busy until then.
    pub(super) fn completed(&mut self, now: Instant, busy: bool) {
        if busy && let Some(last) = self.last {
            update_average(&mut self.interval, now - last);
        }
        self.last = busy.then_some(now);
    }

    /// Records the latency of an answer.
    pub(super) fn record_latency(&mut self, took: Duration) {
        update_average(&mut self.latency, took);
    }

    /// Returns the latency of the leaf, or zero if it is unknown.
    pub(super) fn latency(&self) -> Duration {
        Duration::from_secs_f64(self.latency.unwrap_or(0.0))
    }

    /// Whether a request at this position of the queue, counted from one, would probably miss its deadline. The expected wait
    /// counts twice, to allow for deviations from the average.
    pub(super) fn is_late(&self, position: usize, remaining: Duration) -> bool {
        let wait = self.interval.unwrap_or(0.0) * position as f64;
        2.0 * wait + self.latency.unwrap_or(0.0) > remaining.as_secs_f64()
    }
}

fn update_average(average: &mut Option<f64>, observed: Duration) {
    let observed = observed.as_secs_f64();
    let before = average.unwrap_or(observed);
    *average = Some(before + (observed - before) * WEIGHT);
}
