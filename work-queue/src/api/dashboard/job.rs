//! The page of a job, with its logs and its actions.

use super::rows::{consequence, input, is_awaited};
use super::{Visitor, encoded, no_such_action, optional, word, worker_page};
use crate::api::rest::download;
use crate::machine::{
    Attempt, AttemptOutcome, Command, DependencyId, JobId, JobView, Query, RunId, State,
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

/// The limit on the different logs whose ends the page shows.
const LOGS_MAX: usize = 3;

/// The number of lines at the end of a log that appear with the last error.
const ERROR_LINES: usize = 8;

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
                Ok(text) => ("", printable(text)),
                Err(_) => (
                    ", in base64",
                    base64::engine::general_purpose::STANDARD.encode(bytes),
                ),
            };
            texts.push((title, format!("{}{form}", bytes.len().size()), text));
        }
        texts
    }

    /// Returns the last attempt with an error, unless the job has been completed since.
    fn last_failure(&self) -> Option<&Attempt> {
        let failure = self.job.attempts.iter().rfind(|it| !it.error.is_empty());
        failure.filter(|_| self.job.state != State::Completed)
    }

    /// Returns the numbers of attempts and the end of their log, latest first. Equal logs appear once.
    fn logs(&self) -> Vec<(String, String)> {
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
            let text = printable(&equal.first()?.log_tail);
            (!text.is_empty()).then_some((numbers, text))
        });
        logs.take(LOGS_MAX).collect()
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

/// Returns the last lines of the log of an attempt.
fn last_lines(attempt: &Attempt) -> String {
    let log = attempt.log_tail.trim_end();
    let start = log.rmatch_indices('\n').nth(ERROR_LINES - 1);
    printable(start.map_or(log, |(at, _)| &log[at + 1..]))
}

fn dependency_page(id: &DependencyId) -> String {
    match id {
        DependencyId::Job(job) => format!("/ui/jobs/{job}"),
        DependencyId::Batch(batch) => format!("/ui/batches/{batch}"),
    }
}

pub(super) async fn show(visit: Visitor, Path(id): Path<JobId>) -> Result<Response, Error> {
    let job = visit.query(Query::Job { job: id }).await?.job()?;
    let can_act = visit.may(Role::Producer, job.queue.as_str()) && job.moved_to.is_none();
    let page = Page {
        visit: &visit,
        job: &job,
        now: LogTime(clock::wall_ms()),
        can_cancel: can_act
            && !job.cancel_requested
            && !matches!(job.state, State::Completed | State::Cancelled),
        can_retry: can_act && matches!(job.state, State::Dead | State::Delayed),
        can_skip: can_act && is_awaited(&job),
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
        "retry" => (Command::RetryJob { job }, "The job runs again."),
        "skip" => (Command::SkipChild { job }, "The job is skipped."),
        _ => return Err(no_such_action()),
    };
    let pipeline: Option<Name> = optional("pipeline", &form.pipeline)?;
    let path = match pipeline.zip(optional::<RunId>("run", &form.run)?) {
        Some((pipeline, run)) => format!("/ui/pipelines/{pipeline}/runs/{run}"),
        None => format!("/ui/jobs/{job}"),
    };
    visit.execute(command).await?;
    Ok(visit.done(outcome.to_owned(), &path))
}
