//! Decides when a silent server is given up, and for how long a request is repeated.

use quorate_core::error::{Code, Error};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time without data after which a server counts as lost.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(20);
/// The time for which a request is repeated. It outlasts the replacement of a pod.
const OUTAGE_MAX: Duration = Duration::from_secs(120);
/// The pause before a request is repeated.
pub(super) const PAUSE: Duration = Duration::from_millis(500);

/// The failures of one request.
pub(super) struct Retries {
    pub(super) idle_max: Duration,
    outage_max: Duration,
    first_failure: Option<Instant>,
}

impl Retries {
    pub(super) fn long() -> Self {
        Self {
            idle_max: IDLE_MAX,
            outage_max: OUTAGE_MAX,
            first_failure: None,
        }
    }

    /// Returns the limits for the first request of a command, which has no work to lose.
    pub(super) fn short() -> Self {
        Self {
            idle_max: IDLE_MAX / 4,
            outage_max: IDLE_MAX,
            first_failure: None,
        }
    }

    /// Returns a future that ends when the next try has waited long enough.
    pub(super) fn timeout(&self) -> impl Future<Output = Error> + Send + use<> {
        silence(self.idle_max)
    }

    /// Waits for the next try, or returns the error if there is none.
    pub(super) async fn after(&mut self, error: Error) -> Result<(), Error> {
        let since = *self.first_failure.get_or_insert_with(Instant::now);
        if !is_temporary(&error) || since.elapsed() >= self.outage_max {
            return Err(error);
        }
        tracing::debug!(%error, "repeating a request for a file");
        sleep(PAUSE).await;
        Ok(())
    }
}

/// Waits, and returns the error of a server that was silent for this time.
pub(super) async fn silence(limit: Duration) -> Error {
    sleep(limit).await;
    let detail = format!("no data was transferred for {} s", limit.as_secs());
    Error::new(Code::DeadlineExceeded, detail)
}

/// Whether a later try or another server may succeed.
pub(super) fn is_temporary(error: &Error) -> bool {
    match error.code {
        Code::NoQuorum | Code::OutcomeUnknown | Code::DeadlineExceeded => true,
        // A limit on load states a delay, and the quota of the store does not.
        _ => error.retryable() && error.retry_after_ms.is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn retries_outlast_a_minute_and_end_and_a_full_store_gets_none() {
        let (mut retries, begin) = (Retries::long(), Instant::now());
        assert!(
            retries
                .after(Error::new(Code::OverQuota, ""))
                .await
                .is_err()
        );
        while retries.after(Error::no_quorum("")).await.is_ok() {}
        assert!(begin.elapsed() > Duration::from_secs(60));
    }
}
