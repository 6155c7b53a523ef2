//! What happens to a job whose payload a worker cannot decode.
//!
//! During a deployment, an old worker can receive a job that only the new code understands. It returns the job with a delay that
//! doubles, which gives the new workers about ten minutes.

use super::{Dead, JobError, Retry};
use crate::machine::{Attempt, JobId};
use crate::queue::Queue;
use std::time::Duration;

/// The job is dead when no attempt could decode it for this time.
const UNDECODED_MS_MAX: u64 = 600_000;

/// The first attempt that can follow after the delays of that time. An earlier one need not read the history of the job.
const ATTEMPTS_MIN: u32 = 16;

const DELAY_MAX: Duration = Duration::from_secs(60);

/// The beginning of the error of such an attempt.
const ERROR: &str = "the payload does not decode as this worker expects it";

/// Returns the outcome of an attempt that could not decode its payload.
pub(crate) async fn verdict(
    queue: &Queue,
    job: JobId,
    attempt: u32,
    error: serde_json::Error,
) -> JobError {
    let error = format!("{ERROR}: {error}");
    // A job can have many attempts that did decode it, for example if it waits for a rate limit.
    let history = if attempt < ATTEMPTS_MIN {
        None
    } else {
        queue.get(job).await.ok()
    };
    if history.is_some_and(|view| undecoded_ms(&view.attempts) >= Some(UNDECODED_MS_MAX)) {
        let advice =
            "enqueue it again in the right format, or retry it with a worker that understands it";
        return Dead(format!("{error}; {advice}")).into();
    }
    let delay = Duration::from_secs(2_u64.saturating_pow(attempt.saturating_sub(1)));
    tracing::warn!(error, "the job waits for a worker that understands it");
    Retry::after(delay.min(DELAY_MAX), error).into()
}

/// Returns for how long no attempt has decoded the job, up to the current one. An attempt without an error, such as a release,
/// proves nothing.
fn undecoded_ms(attempts: &[Attempt]) -> Option<u64> {
    let failed = attempts.iter().filter(|attempt| !attempt.error.is_empty());
    let undecoded = failed
        .rev()
        .take_while(|attempt| attempt.error.starts_with(ERROR));
    Some(
        attempts
            .last()?
            .started
            .saturating_ms_since(undecoded.last()?.started),
    )
}

/// Returns the outcome at once if the payload has `null` for a float. `Queue::enqueue` writes that for NaN and infinity, so no newer
/// worker would understand the job either. `Queue::push` refuses these numbers instead.
pub(super) fn lost_number(error: &serde_json::Error) -> Option<JobError> {
    let error = error.to_string();
    let types = ["f32", "f64"].map(|name| format!("invalid type: null, expected {name}"));
    let is_lost = types.iter().any(|text| error.starts_with(text));
    let advice = "JSON has no NaN or infinity, so use an Option or a string";
    is_lost.then(|| Dead(format!("{ERROR}: {error}; {advice}")).into())
}
