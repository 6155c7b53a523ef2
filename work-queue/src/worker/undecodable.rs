//! What happens to a job whose payload a worker cannot decode.
//!
//! During a deployment, an old worker can receive a job that only the new code understands. It returns the job with a delay that
//! doubles, which gives the new workers about ten minutes.

use super::{Dead, JobError, Retry};
use crate::machine::{Attempt, JobId};
use crate::queue::Queue;
use std::time::Duration;

/// The job is dead when this many attempts in a row could not decode it. The queue keeps that many in its history.
const ATTEMPTS_MAX: u32 = 16;

const DELAY_MAX: Duration = Duration::from_secs(60);

/// The beginning of the error of such an attempt.
const ERROR: &str = "the payload does not decode as this worker expects it";

/// Returns the outcome of an attempt that could not decode its payload.
pub(super) async fn verdict(
    queue: &Queue,
    job: JobId,
    attempt: u32,
    error: serde_json::Error,
) -> JobError {
    let error = format!("{ERROR}: {error}");
    // A job can have many attempts that did decode it, for example if it waits for a rate limit.
    let history = if attempt < ATTEMPTS_MAX {
        None
    } else {
        queue.get(job).await.ok()
    };
    if history.is_some_and(|view| has_never_decoded_lately(&view.attempts)) {
        let advice =
            "enqueue it again in the right format, or retry it with a worker that understands it";
        return Dead(format!("{error}; {advice}")).into();
    }
    let delay = Duration::from_secs(2_u64.saturating_pow(attempt.saturating_sub(1)));
    tracing::warn!(error, "the job waits for a worker that understands it");
    Retry::after(delay.min(DELAY_MAX), error).into()
}

/// Whether the last attempts that have ended could not decode the job. One without an error, such as a release, proves nothing.
fn has_never_decoded_lately(attempts: &[Attempt]) -> bool {
    let errors = attempts.iter().rev().map(|attempt| &attempt.error);
    errors
        .filter(|error| !error.is_empty())
        .take(ATTEMPTS_MAX as usize - 1)
        .all(|error| error.starts_with(ERROR))
}
