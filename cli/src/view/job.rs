//! Jobs and their attempts.

use super::text::{age, blob, duration, excerpt, file_name, instant, or_dash, or_off, word};
use super::value::{formatted, is_short, unescaped, whole};
use super::{Item, details};
use crate::advice::Adviser;
use crate::output::Render;
use crate::table::{Fit, Table};
use quorate_runner::inputs::input_of;
use quorate_work_queue::machine::{
    Attempt, AttemptOutcome, Dependency, EventKind, JobView, Progress, QueueEvent, State,
};

/// Replaces a value that is damaged, and of which no member has a copy.
const LOST: &str = "(lost)";

/// Returns the payload as `show` prints it.
fn payload(job: &JobView, show: fn(&[u8]) -> String) -> String {
    if job.has_lost("payload") {
        LOST.to_owned()
    } else {
        show(&job.job.payload)
    }
}

/// Returns a text by which users recognize a job: the name of its first input file, or the beginning of its payload.
pub(crate) fn title(job: &JobView) -> String {
    match job.job.inputs.first() {
        Some(file) => file_name(file).to_owned(),
        None => payload(job, excerpt),
    }
}

/// Returns the value of a field, or a reference to the lines below the fields.
fn short_or_below(text: &str) -> &str {
    if is_short(text) { text } else { "(below)" }
}

impl Render for JobView {
    fn table(&self, adviser: &Adviser) -> Table {
        let given = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        let result = self.result.as_deref().filter(|result| !result.is_empty());
        let result = result.map(whole);
        let payload = payload(self, whole);
        let (rules, sharing, origin) = (self.job.rules(), self.job.sharing(), self.origin.as_ref());
        let dependency = |it: &Dependency| format!("{} (on dead: {})", it.id, word(it.on_dead));
        let batch = |(batch, index)| format!("{batch} at {index}");
        let label = |(key, value): &(_, _)| format!("{key}={value}");
        let last = self.attempts.last().map(|attempt| &*attempt.error);
        let own_error = Some(&*self.last_error).filter(|error| !error.is_empty());
        let own_error = own_error.or(last).unwrap_or_default();
        // A job that has moved keeps its error, and the reason of a dead job includes it.
        let origin_error = origin.map(|origin| &*origin.error);
        let origin_error = origin_error.filter(|error| !self.dead_reason.ends_with(error));
        let is_shown = self.dead_reason.ends_with(own_error) || origin_error == Some(own_error);
        let last_error = given(own_error).filter(|_| !is_shown && self.state != State::Completed);
        let table = Table::fields()
            .field("job", self.id)
            .field("queue", &self.queue)
            .field("state", word(self.state))
            .field_if("input path", input_of(&self.job.labels))
            .field("payload", short_or_below(&payload))
            .field_each("lost", &self.lost_values)
            .field("priority", self.job.priority)
            .field("enqueued", instant(self.enqueued))
            .field_if("ready at", self.ready_at.map(instant))
            .field_if("finished", self.finished.map(instant))
            .field_if("deleted at", self.removed_at.map(instant))
            .field_if("deadline", rules.deadline.map(instant))
            .field_if("timeout", rules.timeout_ms.map(|ms| or_off(ms, duration)))
            .field_each(
                "waiting",
                self.waiting
                    .iter()
                    .map(|reason| adviser.foreign(&reason.detail)),
            )
            .field_each("depends on", rules.depends_on.iter().map(dependency))
            .field_if(
                "origin",
                origin.map(|it| format!("{} in {}", it.job, it.queue)),
            )
            .field_if("origin error", origin_error.and_then(given))
            .field_if("moved to", self.moved_to)
            .field_if("dead because", given(&self.dead_reason))
            .field_if("cancel", self.cancel_requested.then_some("requested"))
            .field_if("dedupe key", self.job.dedupe_key.as_ref())
            .field_if("concurrency key", sharing.concurrency_key.as_ref())
            .field_if("fairness key", sharing.fairness_key.as_ref())
            .field_if("weight", sharing.weight)
            .field_if("requires", super::worker::resources(&sharing.requires))
            .field_if("idempotent", sharing.idempotent.then_some(true))
            .field_if("batch", self.job.batch.map(batch))
            .field_each("label", self.job.labels.iter().map(label))
            .field_each("input", self.job.inputs.iter().map(blob))
            .field_each("output", self.outputs.iter().map(blob))
            .field_if("progress", self.progress.as_ref().map(progress))
            .field_if("result", result.as_deref().map(short_or_below))
            .field_if("last error", last_error);
        let mut table = with_attempts(table, self, own_error);
        for (name, text) in [("payload", Some(payload)), ("result", result)] {
            if let Some(text) = text.filter(|text| !is_short(text)) {
                table = table.below(&format!("\n{name}:\n{}", formatted(&text)));
            }
        }
        table
    }
}

/// Adds the attempts and the last output to the fields of a job. They do not repeat `error`, which is among the fields.
fn with_attempts(table: Table, job: &JobView, error: &str) -> Table {
    let stored = job.attempts.len();
    let all = job.attempt_count;
    let shortened = (stored < all as usize)
        .then(|| format!("{all}, of which the shortened history has {stored}"));
    let table = table.field_if("attempts", shortened);
    let is_completed = |attempt: &&Attempt| attempt.outcome == Some(AttemptOutcome::Completed);
    let completed = job.attempts.iter().find(is_completed);
    let Some(last) = completed.or(job.attempts.last()) else {
        return table;
    };
    let error = if completed.is_some() { "" } else { error };
    let table = table
        .field_if("last log", last.log.as_ref().map(blob))
        .then(attempts(&job.attempts, error));
    let output = last.log_tail.trim();
    if output.is_empty() || error.ends_with(&format!(": {output}")) {
        return table;
    }
    table.below("last output:").below(&last.log_tail)
}

impl Item for JobView {
    fn list(jobs: &[Self]) -> Table {
        Table::of(jobs)
            .column("JOB", |job| job.id)
            .column("STATE", |job| word(job.state))
            .column(">TRIES", |job| job.attempt_count)
            .column(">AGE", |job| age(job.enqueued))
            .column("PROGRESS OR REASON", progress_or_reason)
            .fit(Fit::Error)
            .column("PAYLOAD", |job| payload(job, unescaped))
            .column_if_any("RESULT", |job| job.has_lost("result").then_some(LOST))
            .column_if_any("INPUT", |job| input_of(&job.job.labels))
            .build()
    }
}

fn progress_or_reason(job: &JobView) -> String {
    if let Some(copy) = job.moved_to {
        return format!("moved to {copy}");
    }
    match &job.progress {
        Some(running) => progress(running),
        None if !job.error().is_empty() => job.error().to_owned(),
        None if !job.waiting.is_empty() => details(&job.waiting),
        None => "-".to_owned(),
    }
}

impl Render for QueueEvent {
    fn table(&self, _: &Adviser) -> Table {
        let text = match self.kind {
            EventKind::Job(job) => {
                let attempt = Some(job.attempts).filter(|attempts| *attempts > 0);
                let attempt =
                    attempt.map_or_else(String::new, |attempt| format!(" (attempt {attempt})"));
                format!("{}  {}  {}{attempt}", instant(job.at), job.job, job.state)
            }
            EventKind::Reset => "some events are missing; read the present state".to_owned(),
            _ => "waiting for events".to_owned(),
        };
        Table::fields().field(&self.position.to_string(), text)
    }
}

fn progress(progress: &Progress) -> String {
    if progress.total > 0.0 {
        let percent = 100.0 * progress.done / progress.total;
        format!("{percent:.0} %, {progress}")
    } else {
        progress.to_string()
    }
}

fn attempts(attempts: &[Attempt], shown_error: &str) -> Table {
    let reason = |attempt: &Attempt| match (&*attempt.error, attempt.exit_code, attempt.signal) {
        ("", _, Some(signal)) => format!("signal {signal}"),
        ("", Some(code), _) if code != 0 => format!("exit code {code}"),
        ("", ..) if attempt.speculative => "a copy of the previous attempt".to_owned(),
        (error, ..) if !error.is_empty() && error == shown_error => "the error above".to_owned(),
        (error, _, _) => error.to_owned(),
    };
    let time = |it: &Attempt| Some(duration(it.ended?.saturating_ms_since(it.started)));
    let outcome = |it: &Attempt| it.outcome.map_or_else(|| "running".to_owned(), word);
    Table::of(attempts)
        .column(">TRY", |attempt| attempt.number)
        .column("WORKER", |attempt| &attempt.worker)
        .column(">AGE", |attempt| age(attempt.started))
        .column(">TIME", |attempt| or_dash(time(attempt)))
        .column("OUTCOME", outcome)
        .column("REASON", reason)
        .fit(Fit::Error)
        .build()
}
