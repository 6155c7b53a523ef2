//! Operations that are retried until they succeed, are rejected, or time out, with exponential backoff and jitter.

use crate::error::{Code, Error, Kind};
use std::future::Future;
use std::time::Duration;
use tokio::time::Instant;

/// The longest timeout of a call. Longer ones are shortened, because `Instant + Duration` and the header
/// `grpc-timeout` panic when they overflow.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The delay after the first failure.
const DELAY_MIN: Duration = Duration::from_millis(50);
/// The longest delay. It bounds the time until clients notice that a cluster has recovered.
const DELAY_MAX: Duration = Duration::from_secs(2);
/// The limit on the delay that a server requests.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);
/// An `over_quota` error whose `retry_after_ms` is below this value reports a short peak of load, and is retried. Any other
/// `over_quota` error reports that a resource is full. So does `storage_full` with such a delay. Without a delay, it concerns only
/// the disk of the leader, which another node may replace.
const PEAK_MS_MAX: u64 = 1_000;
/// The maximum number of different errors that are logged until a call succeeds.
const LOGGED_MAX: usize = 8;

/// Delays that double from 50 ms to 2 s. Each one is random between half and the full value, so that clients that
/// failed together do not retry together.
#[derive(Clone, Debug, Default)]
pub struct Backoff {
    failures: u32,
    /// The errors that were logged since the last success, without digits.
    logged: Vec<String>,
}

impl Backoff {
    /// Resets the delay after a successful call.
    pub fn reset(&mut self) {
        *self = Self::default();
    }

    /// Returns the delay after another failure, like [`Backoff::next`]. Logs each error only once, because the retries would
    /// flood the log. Errors that differ only in numbers, such as addresses and times, count as the same.
    pub fn failed(&mut self, error: &Error, what: &str) -> Duration {
        let mut text = error.to_string();
        text.retain(|letter| !letter.is_ascii_digit());
        if self.logged.len() < LOGGED_MAX && !self.logged.contains(&text) {
            tracing::warn!(%error, "{what}; retrying");
            self.logged.push(text);
        }
        self.next(error.retry_after_ms)
    }

    /// Resets the delay after a successful call, and logs this if failures were logged.
    pub fn succeeded(&mut self, what: &str) {
        if !self.logged.is_empty() {
            tracing::info!("{what}");
        }
        self.reset();
    }

    /// Returns the delay after another failure. It is not shorter than the delay that the server requests, up to 30 s.
    pub fn next(&mut self, retry_after_ms: Option<u64>) -> Duration {
        let whole = DELAY_MIN
            .saturating_mul(1 << self.failures.min(10))
            .min(DELAY_MAX);
        self.failures = self.failures.saturating_add(1);
        let drawn = whole.mul_f64(1.0 - crate::random::draw::<f64>() / 2.0);
        let requested = Duration::from_millis(retry_after_ms.unwrap_or(0)).min(RETRY_AFTER_MAX);
        drawn.max(requested)
    }
}

/// Whether a request was not executed because a queue, the memory or a disk is full, so that its caller can wait for room.
pub fn lacks_room(error: &Error) -> bool {
    matches!(error.code, Code::OverQuota | Code::StorageFull) && error.retryable()
}

/// Which failed attempts are retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryPolicy {
    /// Only attempts that were not executed.
    IfNotExecuted,
    /// Also attempts with an unknown outcome, because a second execution has no effect.
    Always,
}

/// Calls `attempt` until it succeeds, is rejected, or `within` expires. `attempt` receives the time that is left. A full
/// resource, such as a queue, is reported at once, because only the caller can decide whether to wait for room.
///
/// # Errors
/// The last failure, or an earlier one that leaves the outcome unknown.
pub async fn run<T, F>(
    within: Duration,
    policy: RetryPolicy,
    mut attempt: impl FnMut(Duration) -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let end = Instant::now() + within.min(TIMEOUT_MAX);
    let mut backoff = Backoff::default();
    let mut unknown = None;
    loop {
        let begin = Instant::now();
        let error = match attempt(end.saturating_duration_since(begin)).await {
            Ok(result) => return Ok(result),
            Err(error) => error,
        };
        let (outcome, delay) = (error.outcome, backoff.next(error.retry_after_ms));
        let error = error.after(&mut unknown);
        // A retry starts only if the time that it probably needs is left. If the timeout interrupted it, an operation that is
        // known not to be executed would get an unknown outcome. The estimate is the duration of the last attempt, but at most a
        // tenth of the timeout, because a slow attempt may only have waited for a leader.
        let (can_retry, needed) = match outcome {
            Kind::Rejected => (false, Duration::ZERO),
            Kind::Retryable => (true, begin.elapsed().min(within / 10)),
            Kind::Unknown => (policy == RetryPolicy::Always, Duration::ZERO),
        };
        let is_full = match (error.code, error.retry_after_ms) {
            (Code::OverQuota | Code::StorageFull, Some(ms)) => ms >= PEAK_MS_MAX,
            (code, _) => code == Code::OverQuota,
        };
        if !can_retry || is_full || Instant::now() + delay + needed >= end {
            return Err(error);
        }
        tokio::time::sleep(delay).await;
        // After a pause of the process there may be no time left for an attempt.
        if Instant::now() >= end {
            return Err(error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_to_a_bound_stay_jittered_and_follow_the_hint() {
        let mut backoff = Backoff::default();
        for round in 0..20 {
            let whole = DELAY_MIN.saturating_mul(1 << round.min(10)).min(DELAY_MAX);
            let delay = backoff.next(None);
            assert!(
                delay >= whole / 2 && delay <= whole,
                "round {round}: {delay:?}"
            );
        }
        assert!(backoff.next(Some(5_000)) >= Duration::from_secs(5));
        assert!(backoff.next(Some(u64::MAX)) <= RETRY_AFTER_MAX);
        backoff.reset();
        assert!(backoff.next(None) <= DELAY_MIN);
    }

    #[tokio::test(start_paused = true)]
    async fn a_peak_of_load_is_retried_and_a_full_resource_is_not() {
        let quota = |ms| Err(Error::new(Code::OverQuota, "").retry_after_ms(ms));
        let mut ends = [quota(50), quota(1_000), Ok(())].into_iter();
        let attempt = |_| std::future::ready(ends.next().unwrap());
        let result = run(TIMEOUT_MAX, RetryPolicy::Always, attempt).await;
        assert_eq!(result, quota(1_000));
    }

    #[tokio::test(start_paused = true)]
    async fn the_full_disk_of_a_leader_is_retried_and_that_of_the_cluster_is_not() {
        let leader = Error::new(Code::StorageFull, "");
        let cluster = leader.clone().retry_after_ms(1_000);
        let mut ends = [Err(leader), Err(cluster.clone()), Ok(())].into_iter();
        let attempt = |_| std::future::ready(ends.next().unwrap());
        let result = run(TIMEOUT_MAX, RetryPolicy::Always, attempt).await;
        assert!(lacks_room(&cluster));
        assert_eq!(result, Err(cluster));
    }

    /// The reason of a long failure is logged even if it was preceded by another error, and only once.
    #[test]
    fn each_error_is_logged_once_until_a_success() {
        let mut backoff = Backoff::default();
        for attempt in 0..20 {
            for detail in [
                "the server ended the stream".to_owned(),
                format!("10.0.0.{attempt}:7072 requires TLS"),
            ] {
                backoff.failed(&Error::new(Code::NoQuorum, detail), "test");
            }
        }
        assert_eq!(backoff.logged.len(), 2, "{:?}", backoff.logged);
        backoff.succeeded("test");
        assert!(backoff.logged.is_empty());
    }
}
