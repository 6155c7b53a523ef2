//! The page of a job, with its logs and its actions.

use super::json::formatted;
use super::rows::{consequence, error_after, input, is_awaited};
use super::{Visitor, encoded, no_such_action, optional, word, worker_page};
use crate::api::rest::download;
use crate::machine::{
    Answer, Attempt, AttemptOutcome, Command, DependencyId, JobId, JobView, Query, Redrive, RunId,
    State,
};
use askama::Template;
use axum::response::Response;
use base64::Engine as _;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use quorate_core::access::Role;
use quorate_core::clock;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{
    Axis, Form, Html, Instant as _, Number as _, Visit, bar, sentence,
};
use quorate_core::runtime::extract::Path;
use quorate_core::text::{on_one_line, printable};
use quorate_core::types::{LogTime, Name};
use serde::Deserialize;

#[derive(Template)]
#[template(path = "job.html")]
struct Page<'a> {
    visit: &'a Visit,
    job: &'a JobView,
    now: LogTime,
    can_cancel: bool,
    can_retry: bool,
    can_skip: bool,
    /// Whether this process has a blob store.
    has_blobs: bool,
}

impl Page<'_> {
    fn axis(&self) -> Axis {
        let first = self.job.attempts.first().map(|attempt| attempt.started);
        let ends = self
            .job
            .attempts
            .iter()
            .map(|it| it.ended.unwrap_or(self.now));
        Axis::new(first.unwrap_or(self.now), ends.max().unwrap_or(self.now))
    }

    /// Returns the position and the width of an attempt in percent.
    fn period(&self, attempt: &Attempt) -> (f64, f64) {
        self.axis()
            .period(attempt.started, attempt.ended.unwrap_or(self.now))
    }

    fn lasted(&self, attempt: &Attempt) -> String {
        let end = attempt.ended.unwrap_or(self.now);
        end.saturating_ms_since(attempt.started).duration()
    }

    fn running(&self) -> Option<&Attempt> {
        self.job
            .attempts
            .iter()
            .rfind(|attempt| attempt.ended.is_none())
    }

    /// Returns the bar of the progress, if its total is known.
    fn progress_bar(&self) -> Option<Html> {
        let progress = self.job.progress.as_ref().filter(|it| it.total > 0.0)?;
        Some(bar(progress.done / progress.total * 1000.0, 1000_u64))
    }

    /// Returns the titles, the sizes and the texts of the payload and the result, unless they are empty.
    fn texts(&self) -> Vec<(&'static str, String, String)> {
        let (payload, result) = (Some(&self.job.job.payload), self.job.result.as_ref());
        let mut texts = Vec::new();
        for (title, bytes) in [("Payload", payload), ("Result", result)] {
            let Some(bytes) = bytes.filter(|it| !it.is_empty()) else {
                continue;
            };
            let (form, text) = match std::str::from_utf8(bytes) {
                Ok(text) => ("", printable(formatted(text).as_deref().unwrap_or(text))),
                Err(_) => (
                    ", in base64",
                    base64::engine::general_purpose::STANDARD.encode(bytes),
                ),
            };
            texts.push((title, format!("{}{form}", bytes.len().size()), text));
        }
        texts
    }

    /// Returns the error that the page shows prominently, and nowhere else. A completed job has none.
    fn error(&self) -> &str {
        self.job.error()
    }

    /// Returns the last attempt with an error, unless the job has been completed since.
    fn last_failure(&self) -> Option<&Attempt> {
        let failure = self.job.attempts.iter().rfind(|it| !it.error.is_empty());
        failure.filter(|_| !self.error().is_empty())
    }

    /// Returns the reason why the job is dead, without the error at its end.
    fn death(&self) -> String {
        let reason = &*self.job.dead_reason;
        let without_error = reason.strip_suffix(self.error());
        match without_error.filter(|_| !self.error().is_empty()) {
            _ if reason.is_empty() => String::new(),
            Some("") => String::new(),
            Some(start) => sentence(&format!(
                "{} the error below",
                start.trim_end_matches([':', ' '])
            )),
            None => sentence(reason),
        }
    }

    /// Returns the error of an attempt, without repeating that of the job or else that of the previous attempt.
    fn error_of(&self, attempt: &Attempt) -> Html {
        let mut attempts = self.job.attempts.iter();
        let previous = attempts.rfind(|other| other.number < attempt.number);
        let above = match self.error() {
            "" => (previous.map_or("", |previous| &previous.error), "above"),
            error => (error, "at the top"),
        };
        error_after(above, &attempt.error, on_one_line(&attempt.error))
    }

    /// Returns the number of attempts that the cluster has counted, but not kept.
    fn omitted_attempts(&self) -> usize {
        (self.job.attempt_count as usize).saturating_sub(self.job.attempts.len())
    }

    /// Returns the numbers of attempts and the end of their log, latest first. Equal logs appear once, and that of the last
    /// failure appears with its error instead.
    fn logs(&self) -> Vec<(String, String)> {
        let shown = self.last_failure().map(|attempt| &attempt.log_tail);
        let attempts = self.job.attempts.chunk_by(|a, b| a.log_tail == b.log_tail);
        let logs = attempts.rev().filter_map(|equal| {
            let numbers = match equal {
                [only] => format!("attempt {}", only.number),
                _ => format!(
                    "attempts {} to {}",
                    equal.first()?.number,
                    equal.last()?.number
                ),
            };
            let log = &equal.first()?.log_tail;
            (!log.is_empty() && Some(log) != shown).then(|| (numbers, printable(log)))
        });
        logs.collect()
    }

    /// Returns the path of the whole log of an attempt, if this process can serve it.
    fn log_page(&self, attempt: &Attempt) -> Option<String> {
        let path = format!("/ui/jobs/{}/logs/{}", self.job.id, attempt.number);
        (self.has_blobs && attempt.log.is_some()).then_some(path)
    }

    /// Returns the inputs, the outputs, and the whole logs that have no link.
    fn files(&self) -> Vec<(&'static str, &crate::machine::Blob)> {
        let inputs = self.job.job.inputs.iter().map(|file| ("Input", file));
        let outputs = self.job.outputs.iter().map(|file| ("Output", file));
        let logs = self
            .job
            .attempts
            .iter()
            .filter(|_| !self.has_blobs)
            .filter_map(|it| Some(("Whole log", it.log.as_ref()?)));
        let files = inputs.chain(outputs).map(|(kind, file)| match kind {
            _ if !crate::file_list::is_list(&file.uri) => (kind, file),
            "Input" => ("List of inputs", file),
            _ => ("List of outputs", file),
        });
        files.chain(logs).collect()
    }

    fn trace(&self) -> Option<(String, Option<String>)> {
        self.visit.trace(self.job.job.traceparent.as_deref()?)
    }
}

/// Returns the CSS class and the name of the outcome of an attempt.
fn outcome(attempt: &Attempt) -> (&'static str, String) {
    let class = match attempt.outcome {
        None => return ("leased", "running".to_owned()),
        Some(AttemptOutcome::Completed) => "completed",
        Some(AttemptOutcome::Failed | AttemptOutcome::Lost | AttemptOutcome::Stalled) => "dead",
        Some(_) => "cancelled",
    };
    (class, word(&attempt.outcome))
}

fn dependency_page(id: &DependencyId) -> String {
    match id {
        DependencyId::Job(job) => format!("/ui/jobs/{job}"),
        DependencyId::Batch(batch) => format!("/ui/batches/{batch}"),
    }
}

fn can_act(visit: &Visit, job: &JobView) -> bool {
    visit.may(Role::Producer, job.queue.as_str()) && job.moved_to.is_none()
}

pub(super) fn can_cancel(visit: &Visit, job: &JobView) -> bool {
    can_act(visit, job)
        && !job.cancel_requested
        && !matches!(job.state, State::Completed | State::Cancelled)
}

/// Returns the queue from which a job came, if it is a dead letter. A job that has returned from a dead-letter queue has an origin
/// too.
async fn sender<'a>(visit: &Visitor, job: &'a JobView) -> Result<Option<&'a Name>, Error> {
    let is_untouched = job.state == State::Ready && job.attempt_count == 0;
    let Some(origin) = job.origin.as_ref().filter(|_| is_untouched) else {
        return Ok(None);
    };
    let queue = visit.queue(&job.queue).await?;
    Ok(queue.is_dead_letter_queue.then_some(&origin.queue))
}

pub(super) async fn can_retry(visit: &Visitor, job: &JobView) -> Result<bool, Error> {
    Ok(match sender(visit, job).await? {
        Some(origin) => {
            visit.may(Role::Operator, job.queue.as_str())
                && visit.may(Role::Producer, origin.as_str())
        }
        None => can_act(visit, job) && matches!(job.state, State::Dead | State::Delayed),
    })
}

/// Makes a job ready, or returns a dead letter to the queue from which it came.
pub(super) async fn retry(visit: &Visitor, job: &JobView) -> Result<(), Error> {
    let command = match sender(visit, job).await? {
        None => Command::RetryJob { job: job.id },
        // Only a redrive moves a job. It begins at this one, which the caller has just read.
        Some(origin) => Command::Redrive {
            queue: job.queue.clone(),
            redrive: Redrive {
                state: Some(State::Ready),
                origin: Some(origin.clone()),
                max: Some(1),
                ..Redrive::default()
            },
            after: Some(JobId(job.id.0 - 1)),
        },
    };
    visit.execute(command).await.map(drop)
}

pub(super) async fn show(visit: Visitor, Path(id): Path<JobId>) -> Result<Response, Error> {
    let job = visit.query(Query::Job { job: id }).await?.job()?;
    let page = Page {
        visit: &visit,
        job: &job,
        now: LogTime(clock::wall_ms()),
        can_cancel: can_cancel(&visit, &job),
        can_retry: can_retry(&visit, &job).await?,
        can_skip: can_act(&visit, &job) && is_awaited(&job),
        has_blobs: visit.api.blobs.is_some(),
    };
    let json = [format!("/v1/jobs/{id}")];
    Ok(visit.page(&format!("Job of {}", job.queue), "Queues", &json, &page))
}

/// Returns the whole log of an attempt as plain text. It needs the same role as a download over REST.
pub(super) async fn log(
    visit: Visitor,
    Path((id, number)): Path<(JobId, u32)>,
) -> Result<Response, Error> {
    let job = visit.query(Query::Job { job: id }).await?.job()?;
    let attempt = job.attempts.iter().rfind(|it| it.number == number);
    let Some(log) = attempt.and_then(|attempt| attempt.log.as_ref()) else {
        bail!(
            NotFound,
            "no log of attempt {number} is stored; the page of job {id} links those that are"
        );
    };
    let mut response = download(&visit.api, &visit.caller, &log.uri, None, 0).await?;
    let text = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, text);
    Ok(response)
}

/// The run to whose page an action returns, if it has come from there.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Return {
    pipeline: String,
    run: String,
}

pub(super) async fn act(
    visit: Visitor,
    Path((job, action)): Path<(JobId, String)>,
    Form(form): Form<Return>,
) -> Result<Response, Error> {
    let (command, outcome) = match &*action {
        "cancel" => (Command::CancelJob { job }, "The job is cancelled."),
        "retry" => (Command::RetryJob { job }, "The job is retried."),
        "skip" => (Command::SkipChild { job }, "The job is skipped."),
        _ => return Err(no_such_action()),
    };
    let pipeline: Option<Name> = optional("pipeline", &form.pipeline)?;
    let path = match pipeline.zip(optional::<RunId>("run", &form.run)?) {
        Some((pipeline, run)) => format!("/ui/pipelines/{pipeline}/runs/{run}"),
        None => format!("/ui/jobs/{job}"),
    };
    let view = if action == "retry" {
        let answer = visit.query(Query::Job { job }).await;
        answer.and_then(Answer::job).ok()
    } else {
        None
    };
    match view {
        Some(view) => retry(&visit, &view).await?,
        // The command reports why the job cannot be read.
        None => drop(visit.execute(command).await?),
    }
    Ok(visit.done(outcome.to_owned(), &path))
}
