//! The rows by which users recognize jobs in a list.

use super::filter::Filter;
use super::job::can_cancel;
use super::json::compact;
use crate::machine::{Item, JobView, NewJob, Rule, State};
use askama::Template;
use quorate_core::runtime::dashboard::{Html, Instant as _, Number as _, Visit};
use quorate_core::text::on_one_line;
use std::borrow::Cow;

/// The limit on the characters of a payload, of labels or of a status in a row.
const CELL_CHARS_MAX: usize = 120;

/// The characters of a long error that a row shows from its beginning and from its end. Libraries wrap a cause in their own
/// messages, so it is usually at the end.
const ERROR_HEAD_CHARS: usize = 140;
const ERROR_TAIL_CHARS: usize = 260;

/// The characters before a searched text that a row shows, if that text is beyond the beginning of the payload.
const CONTEXT_CHARS: usize = 30;

#[derive(Template)]
#[template(path = "job-rows.html")]
pub(super) struct Rows<'a> {
    jobs: &'a [JobView],
    filter: &'a Filter,
    shows_queues: bool,
    /// The user, if the rows have checkboxes for the form `selection`.
    selector: Option<&'a Visit>,
}

impl<'a> Rows<'a> {
    /// Returns the rows of the jobs that a filter has selected.
    pub(super) fn new(jobs: &'a [JobView], filter: &'a Filter) -> Self {
        Self {
            jobs,
            filter,
            shows_queues: false,
            selector: None,
        }
    }

    pub(super) fn with_queues(mut self) -> Self {
        self.shows_queues = true;
        self
    }

    pub(super) fn selectable(mut self, visit: &'a Visit) -> Self {
        self.selector = Some(visit);
        self
    }

    pub(super) fn has_checkboxes(&self) -> bool {
        self.jobs.iter().any(|job| self.has_checkbox(job))
    }

    fn has_checkbox(&self, job: &JobView) -> bool {
        self.selector.is_some_and(|visit| can_cancel(visit, job))
    }

    /// Returns the error of a job. The earlier error of a completed job matters only to a search for it.
    fn error<'job>(&self, job: &'job JobView) -> &'job str {
        if job.state != State::Completed || self.filter.error_contains.is_empty() {
            return job.error();
        }
        let mut errors = job.attempts.iter().map(|attempt| &*attempt.error);
        errors.rfind(|error| !error.is_empty()).unwrap_or_default()
    }

    /// Returns each job with its error, or with a reference to that of the previous row.
    fn rows(&self) -> Vec<(&JobView, Html)> {
        let mut previous = "";
        let rows = self.jobs.iter().map(|job| {
            let error = self.error(job);
            let above = std::mem::replace(&mut previous, error);
            (job, error_after((above, "above"), error, excerpt(error)))
        });
        rows.collect()
    }

    /// Returns the part of a payload around the searched text, unless the row shows that text anyway.
    fn found(&self, job: &NewJob) -> Option<String> {
        let text = self.filter.search.to_ascii_lowercase();
        if payload(job).to_ascii_lowercase().contains(&text) {
            return None;
        }
        let whole = unescaped(job, std::str::from_utf8(&job.payload).ok()?);
        let at = whole.to_ascii_lowercase().find(&text)?;
        let before = whole[..at].char_indices().nth_back(CONTEXT_CHARS);
        let start = before.map_or(0, |(start, _)| start);
        Some(format!("…{}", shortened(&whole[start..])))
    }
}

#[derive(Template)]
#[template(path = "job-error.html")]
struct ErrorText {
    text: String,
    /// Where the page shows the earlier error.
    place: &'static str,
    is_same: bool,
    /// Whether it is long, and differs from the error above only in words with digits.
    is_similar: bool,
}

/// Returns the text of an error that follows another, whose place is given. A repetition is left out or folded, so that a new error stands out.
pub(super) fn error_after((above, place): (&str, &'static str), error: &str, text: String) -> Html {
    fn words(error: &str) -> impl Iterator<Item = &str> {
        let words = error.split(|letter: char| !letter.is_alphanumeric());
        words.filter(|word| !word.is_empty() && !word.contains(char::is_numeric))
    }
    Html::of(&ErrorText {
        text,
        place,
        is_same: !error.is_empty() && error == above,
        is_similar: error.len() > CELL_CHARS_MAX && words(error).eq(words(above)),
    })
}

/// Returns an error on one line. Of a long one, it omits the middle.
pub(super) fn excerpt(error: &str) -> String {
    let head = error.char_indices().nth(ERROR_HEAD_CHARS);
    let tail = error.char_indices().nth_back(ERROR_TAIL_CHARS);
    match head.zip(tail) {
        Some(((end, _), (start, _))) if end < start => {
            on_one_line(&format!("{} … {}", &error[..end], &error[start..]))
        }
        _ => on_one_line(error),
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
        && let Some(json) = compact(payload)
    {
        return json.into();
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

/// Returns what a job waits for, where it runs, or from where it has come as a dead letter.
fn status(job: &JobView) -> String {
    let attempt = job.attempts.last();
    let is_letter = job
        .waiting
        .iter()
        .any(|reason| reason.rule == Rule::DeadLetters);
    if let Some(origin) = job.origin.as_ref().filter(|_| is_letter) {
        return format!("from the queue {}", origin.queue);
    }
    shortened(&match (job.state, job.waiting.last(), attempt) {
        (State::Dead, ..) => consequence(job).to_owned(),
        (_, Some(waiting), _) => waiting.detail.clone(),
        (State::Leased | State::Completed, _, Some(attempt)) => match &job.progress {
            Some(progress) => format!("on {}, {progress}", attempt.worker),
            None => format!("on {}", attempt.worker),
        },
        _ if job.moved_to.is_some() => "It has moved to another queue.".to_owned(),
        _ => String::new(),
    })
}
