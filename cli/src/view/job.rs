//! Jobs and their attempts.

use super::text::{age, blob, duration, excerpt, file_name, instant, word};
use super::{Item, details, rest};
use crate::output::{Document, Render};
use crate::table::Table;
use quorate_work_queue::api::rest as api;
use quorate_work_queue::machine::{
    Attempt, AttemptOutcome, EventKind, JobView, Progress, QueueEvent,
};
use serde::Serialize;

/// Returns a text by which users recognize a job: the name of its first input file, or the beginning of its payload.
pub(crate) fn title(job: &JobView) -> String {
    match job.job.inputs.first() {
        Some(file) => file_name(file).to_owned(),
        None => excerpt(&job.job.payload),
    }
}

impl Document for JobView {
    fn document(&self) -> impl Serialize {
        rest::<api::Job, _>(self)
    }
}

impl Render for JobView {
    fn table(&self) -> Table {
        let given = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        let result = self.result.as_deref().filter(|result| !result.is_empty());
        let mut table = Table::fields();
        table
            .field("job", &self.id)
            .field("queue", &self.queue)
            .field("state", &word(self.state))
            .field("payload", &excerpt(&self.job.payload))
            .field("priority", &self.job.priority)
            .field("enqueued", &instant(self.enqueued))
            .field_if("ready at", self.ready_at.map(instant))
            .field_if("finished", self.finished.map(instant))
            .field_if("deadline", self.job.rules().deadline.map(instant));
        for waiting in &self.waiting {
            table.field("waiting", &waiting.detail);
        }
        for dependency in &self.job.rules().depends_on {
            table.field(
                "depends on",
                &format!("{} (on dead: {})", dependency.id, word(dependency.on_dead)),
            );
        }
        if let Some(origin) = &self.origin {
            table
                .field("origin", &format!("{} in {}", origin.job, origin.queue))
                .field_if("origin error", given(&origin.error));
        }
        table
            .field_if("moved to", self.moved_to)
            .field_if("dead because", given(&self.dead_reason))
            .field_if("cancel", self.cancel_requested.then_some("requested"))
            .field_if("dedupe key", self.job.dedupe_key.as_ref());
        let sharing = self.job.sharing();
        table
            .field_if("concurrency key", sharing.concurrency_key.as_ref())
            .field_if("fairness key", sharing.fairness_key.as_ref())
            .field_if("weight", sharing.weight)
            .field_if("requires", super::worker::resources(&sharing.requires))
            .field_if("idempotent", sharing.idempotent.then_some(true));
        if let Some((batch, index)) = self.job.batch {
            table.field("batch", &format!("{batch} at {index}"));
        }
        for (key, value) in &self.job.labels {
            table.field("label", &format!("{key}={value}"));
        }
        for input in &self.job.inputs {
            table.field("input", &blob(input));
        }
        for output in &self.outputs {
            table.field("output", &blob(output));
        }
        table
            .field_if("progress", self.progress.as_ref().map(progress))
            .field_if("result", result.map(excerpt));
        let is_completed = |attempt: &&Attempt| attempt.outcome == Some(AttemptOutcome::Completed);
        if let Some(last) = self
            .attempts
            .iter()
            .find(is_completed)
            .or(self.attempts.last())
        {
            // The last error also gets a separate line, because the table of attempts shortens it on a narrow terminal.
            let error = given(&last.error).filter(|_| self.dead_reason.is_empty());
            table
                .field_if("last error", error)
                .field_if("last log", last.log.as_ref().map(blob));
            table.then(&attempts(&self.attempts));
            if !last.log_tail.is_empty() {
                table.below("last output:").below(&last.log_tail);
            }
        }
        table
    }
}

impl Item for JobView {
    const HEADS: &'static [&'static str] = &[
        "JOB",
        "STATE",
        ">TRIES",
        ">AGE",
        "PROGRESS OR REASON",
        "PAYLOAD",
    ];

    fn row(&self, table: &mut Table) {
        let note = match &self.progress {
            Some(running) => progress(running),
            None if !self.waiting.is_empty() => details(&self.waiting),
            None if !self.dead_reason.is_empty() => self.dead_reason.to_string(),
            None => "-".to_owned(),
        };
        table.row([
            &self.id,
            &word(self.state),
            &self.attempts.last().map_or(0, |attempt| attempt.number),
            &age(self.enqueued),
            &note,
            &excerpt(&self.job.payload),
        ]);
    }
}

impl Document for QueueEvent {
    fn document(&self) -> impl Serialize {
        rest::<api::Event, _>(self)
    }
}

impl Render for QueueEvent {
    fn table(&self) -> Table {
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
        let mut table = Table::fields();
        table.row([&self.position, &text]);
        table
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

fn attempts(attempts: &[Attempt]) -> Table {
    let mut table = Table::new(&[">TRY", "WORKER", ">AGE", ">TIME", "OUTCOME", "REASON"]);
    for attempt in attempts {
        let reason = match (&*attempt.error, attempt.exit_code, attempt.signal) {
            ("", _, Some(signal)) => format!("signal {signal}"),
            ("", Some(code), _) if code != 0 => format!("exit code {code}"),
            ("", ..) if attempt.speculative => "a copy of the previous attempt".to_owned(),
            (error, _, _) => error.to_owned(),
        };
        let time = attempt
            .ended
            .map(|ended| duration(ended.saturating_ms_since(attempt.started)));
        table.row([
            &attempt.number,
            &attempt.worker,
            &age(attempt.started),
            &time.unwrap_or_else(|| "-".to_owned()),
            &attempt.outcome.map_or_else(|| "running".to_owned(), word),
            &reason,
        ]);
    }
    table
}
