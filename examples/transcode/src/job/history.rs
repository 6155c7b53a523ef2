//! The jobs of a film and their attempts, as the queue recorded them.

use super::start::{Film, LABEL};
use crate::item::payload::Payload;
use crate::item::{ENCODE, EXIT_UNREADABLE, Piece, SPLIT};
use quorate_core::error::Error;
use quorate_core::fixed_words;
use quorate_work_queue::jobs::{Attempt, AttemptOutcome, JobFilter, JobView, State};

/// Maximum length of a reason, in characters.
const REASON_MAX: usize = 600;

/// The work of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It splits the film.
    Split,
    /// It encodes a chunk.
    Chunk,
    /// It encodes an audio track, or passes on the subtitles.
    Tracks,
    /// It joins the film.
    Join,
}

impl Film {
    /// Returns the jobs of the run without its join, which has no label, in the order in which they were enqueued. With
    /// `state`, returns only the jobs in this state.
    pub async fn jobs(&self, state: Option<State>) -> Result<Vec<JobView>, Error> {
        let mut filter = JobFilter::default();
        filter.state = state;
        filter.label = Some((LABEL.into(), self.key.as_str().into()));
        let mut jobs = self.queue.jobs(&self.name, filter, usize::MAX).await?;
        // A cancelled run can have the same key.
        jobs.retain(|job| (job.stage.as_ref()).is_some_and(|stage| stage.run == self.run.id()));
        Ok(jobs)
    }
}

/// Returns the work of a job.
pub fn kind(view: &JobView) -> Kind {
    describe(view).0
}

/// Returns a human-readable name for a job.
pub fn name(view: &JobView) -> String {
    describe(view).1
}

fn describe(view: &JobView) -> (Kind, String) {
    let stage = view.stage.as_ref().map(|stage| stage.name.as_str());
    let piece = serde_json::from_slice::<Payload<Piece>>(&view.job.payload);
    match (stage, piece.map(|piece| piece.content)) {
        (Some(SPLIT), _) => (Kind::Split, "split".to_owned()),
        (Some(ENCODE), Ok(Piece::Chunk { number, .. })) => (Kind::Chunk, format!("chunk {number}")),
        (Some(ENCODE), Ok(Piece::Audio { number, .. } | Piece::CopiedAudio { number, .. })) => {
            (Kind::Tracks, format!("sound {number}"))
        }
        (Some(ENCODE), _) => (Kind::Tracks, "extras".to_owned()),
        _ => (Kind::Join, "join".to_owned()),
    }
}

/// Returns the seconds from the start of the first attempt to the end of the last.
pub fn span_s<'a>(jobs: impl IntoIterator<Item = &'a JobView, IntoIter: Clone>) -> f64 {
    let attempts = jobs.into_iter().flat_map(|job| &job.attempts);
    let first = attempts.clone().map(|attempt| attempt.started).min();
    let both = first.zip(attempts.filter_map(|attempt| attempt.ended).max());
    both.map_or(0.0, |(first, last)| {
        last.saturating_ms_since(first) as f64 / 1e3
    })
}

/// Returns the number of recorded completions, which is one for a completed job.
pub fn completions(view: &JobView) -> usize {
    outcomes(view, AttemptOutcome::Completed)
}

/// Returns the number of attempts with this outcome.
pub fn outcomes(view: &JobView, outcome: AttemptOutcome) -> usize {
    let ended = |attempt: &&Attempt| attempt.outcome == Some(outcome);
    view.attempts.iter().filter(ended).count()
}

/// Returns the duration of an attempt in seconds, by the clock of the queue.
pub fn seconds(attempt: &Attempt) -> Option<f64> {
    Some(attempt.ended?.saturating_ms_since(attempt.started) as f64 / 1e3)
}

/// Returns why a worker has refused the input of a job, if it has.
pub(crate) fn refusal(view: &JobView) -> Option<&str> {
    let Some(last) = view.attempts.last() else {
        // The leader has shortened the history, so only the error shows the exit code.
        return fixed_words::refusal_in(&view.last_error);
    };
    let said = last.log_tail.trim().lines().last().unwrap_or(&last.error);
    (last.exit_code == Some(EXIT_UNREADABLE.into())).then_some(said)
}

/// Returns the last error of a dead job.
pub fn reason(view: &JobView) -> String {
    let last = view.attempts.last();
    let said = last.map_or("", |attempt| attempt.log_tail.trim());
    let error = last
        .map_or(&view.last_error, |attempt| &attempt.error)
        .trim();
    let text = match (said.lines().last(), error) {
        (Some(line), "") => line.to_owned(),
        (Some(line), error) if error.contains(line) => error.to_owned(),
        (Some(line), error) => format!("{error}: {line}"),
        (None, "") => view.dead_reason.to_string(),
        (None, error) => error.to_owned(),
    };
    text.chars().take(REASON_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_work_queue::JobId;
    use quorate_work_queue::jobs::NewJob;
    use quorate_work_queue::queues::{LogTime, Name};

    fn shortened(last_error: &str) -> JobView {
        let view = serde_json::json!({
            "id": JobId::from(1), "queue": Name::new("q").unwrap(), "state": State::Dead, "job": NewJob::default(),
            "enqueued": LogTime(0), "failures": 1, "losses": 0, "releases": 0, "attempts": [], "result_is_json": false,
            "outputs": [], "waiting": [], "cancel_requested": false, "dead_reason": "it has died", "last_error": last_error,
        });
        serde_json::from_str(&view.to_string()).unwrap()
    }

    #[test]
    fn a_job_without_its_attempts_keeps_its_refusal_and_its_reason() {
        let refused = shortened(&format!(
            "{}: no video stream",
            fixed_words::NO_ATTEMPT_CAN_SUCCEED
        ));
        assert_eq!(refusal(&refused), Some("no video stream"));
        let failed = shortened("disk full");
        assert_eq!(refusal(&failed), None);
        assert_eq!(reason(&failed), "disk full");
        assert_eq!(reason(&shortened("")), "it has died");
    }
}
