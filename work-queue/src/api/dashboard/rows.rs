//! The rows by which users recognize jobs in a list.

use crate::machine::{Item, JobView, NewJob, Rule, State};
use askama::Template;
use quorate_core::runtime::dashboard::{Html, Instant as _, Number as _};
use quorate_core::text::on_one_line;
use std::borrow::Cow;

/// The limit on the characters of a payload, of labels or of an error in a row.
const CELL_CHARS_MAX: usize = 120;

#[derive(Template)]
#[template(path = "job-rows.html")]
pub(super) struct Rows<'a> {
    jobs: &'a [JobView],
    shows_queues: bool,
}

impl Rows<'_> {
    pub(super) fn of_one_queue(jobs: &[JobView]) -> Html {
        let shows_queues = false;
        Html::of(&Rows { jobs, shows_queues })
    }

    pub(super) fn of_all_queues(jobs: &[JobView]) -> Html {
        let shows_queues = true;
        Html::of(&Rows { jobs, shows_queues })
    }
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(CELL_CHARS_MAX) {
        Some((end, _)) => on_one_line(&text[..end]) + "…",
        None => on_one_line(text),
    }
}

/// Returns the path of the input from which a job comes, or else the names of its input files.
pub(super) fn inputs(job: &NewJob) -> Vec<&str> {
    if let Some((_, path)) = job.labels.iter().find(|(key, _)| &**key == Item::INPUT) {
        return vec![&**path];
    }
    let files = job.inputs.iter();
    let files = files.filter(|file| !crate::file_list::is_list(&file.uri));
    Vec::from_iter(files.filter_map(|file| file.uri.rsplit('/').next()))
}

/// Returns the first of the inputs, or an empty text.
pub(super) fn input(job: &NewJob) -> String {
    on_one_line(inputs(job).first().copied().unwrap_or_default())
}

/// Returns JSON with letters in place of escapes such as `\u00fc`, which Python writes by default.
pub(super) fn unescaped<'a>(job: &NewJob, payload: &'a str) -> Cow<'a, str> {
    if job.payload_is_json
        && payload.contains("\\u")
        && let Ok(value) = serde_json::from_str::<serde_json::Value>(payload)
    {
        return value.to_string().into();
    }
    payload.into()
}

/// Returns the beginning of a payload, or its size if it is not text.
pub(super) fn payload(job: &NewJob) -> String {
    match std::str::from_utf8(&job.payload) {
        Ok(text) => shortened(&unescaped(job, text)),
        Err(_) => format!("{} of binary data", job.payload.len().size()),
    }
}

/// Returns the labels, except those that describe the input.
fn labels(job: &NewJob) -> String {
    let labels = job.labels.iter();
    let labels = labels.filter(|(key, _)| !key.starts_with(Item::INPUT));
    let labels = labels.map(|(key, value)| format!("{key}={value}"));
    shortened(&Vec::from_iter(labels).join(" "))
}

/// Whether the run or the batch of a dead job waits until it is retried or skipped.
pub(super) fn is_awaited(job: &JobView) -> bool {
    job.waiting.iter().any(|it| it.rule == Rule::Batch)
}

/// Returns the consequence of the death of a job, or an empty text.
pub(super) fn consequence(job: &JobView) -> &'static str {
    match (job.stage.is_some(), is_awaited(job)) {
        _ if job.state != State::Dead => "",
        _ if job.moved_to.is_some() => "It has moved to another queue.",
        (true, true) => "It holds its run.",
        (false, true) => "It holds its batch.",
        (true, false) => "Its run does not wait for it.",
        (false, false) => "",
    }
}

/// Returns what a job waits for, where it runs, or how it has ended.
pub(super) fn status(job: &JobView) -> String {
    let attempt = job.attempts.last();
    shortened(&match (job.state, job.waiting.last(), attempt) {
        (State::Dead, _, Some(attempt)) if !attempt.error.is_empty() => attempt.error.to_string(),
        (State::Dead, ..) => job.dead_reason.to_string(),
        (_, Some(waiting), _) => waiting.detail.clone(),
        (State::Leased | State::Completed, _, Some(attempt)) => match &job.progress {
            Some(progress) => format!("on {}, {progress}", attempt.worker),
            None => format!("on {}", attempt.worker),
        },
        _ => String::new(),
    })
}
