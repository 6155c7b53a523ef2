//! `quorate jobs log`: the output of one attempt.

use super::jobs::job_id;
use crate::connect::Connection;
use crate::errors::{Failure, Outcome};
use crate::output::{Format, Output, write_out};
use bytes::Bytes;
use clap::Args;
use quorate_core::error::Hint;
use quorate_runner::agent::visible_lines;
use quorate_work_queue::files::Blob;
use quorate_work_queue::jobs::{Attempt, AttemptOutcome, JobView};
use quorate_work_queue::{JobId, limits};
use std::io::IsTerminal as _;

/// The limit on the size of a log. The agent stores at most 1 MiB, but other workers can store more.
const BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct JobLog {
    /// The job
    #[arg(value_parser = job_id)]
    job: JobId,
    /// The number of the attempt; by default the one that has completed the job, or else the last failed one with output
    #[arg(long, value_name = "N")]
    attempt: Option<u32>,
}

impl JobLog {
    pub(super) async fn run(&self, to: Connection, output: Output) -> Outcome {
        let job = to.queue.get(self.job).await?;
        let attempt = self.select(&job)?;
        let tail = attempt.log_tail.as_bytes();
        let is_tail_cut = tail.len() + char::MAX.len_utf8() > limits::LOG_TAIL_BYTES_MAX;
        let stored = match &attempt.log {
            Some(file) => Some(read(&to, file).await),
            None => None,
        };
        // A pager can wait for hours, and must not keep a run from starting.
        to.close().await;

        let print = |log: &[u8], is_truncated| print(&job, attempt, log, is_truncated, output);
        match stored {
            Some(Ok(log)) => print(&log, false),
            Some(Err(failure)) if tail.is_empty() => Err(failure),
            Some(Err(failure)) if is_tail_cut => {
                print(tail, true)?;
                Err(failure.within("this is only the end of the log"))
            }
            None if is_tail_cut => {
                output
                    .warn("this is only the end of the log; a worker with a blob store keeps more");
                print(tail, true)
            }
            Some(Err(_)) | None => print(tail, false),
        }
    }

    fn select<'a>(&self, job: &'a JobView) -> Outcome<&'a Attempt> {
        let last_with = |test: &dyn Fn(&Attempt) -> bool| job.attempts.iter().rfind(|it| test(it));
        let found = match self.attempt {
            Some(number) => last_with(&|attempt| attempt.number == number),
            None => last_with(&|attempt| attempt.outcome == Some(AttemptOutcome::Completed))
                .or_else(|| last_with(&|attempt| !attempt.log_tail.is_empty()))
                .or_else(|| last_with(&|attempt| attempt.outcome.is_some()))
                .or(job.attempts.last()),
        };
        let id = job.id.to_string();
        let problem = match (found, self.attempt) {
            (Some(attempt), _) if attempt.outcome.is_some() => return Ok(attempt),
            (Some(attempt), _) => format!(
                "attempt {} of {id} still runs, and its log is stored at its end",
                attempt.number
            ),
            (None, Some(number)) => format!("the history of {id} has no attempt {number}"),
            (None, None) => format!("{id} is {}, and its history has no attempt", job.state),
        };
        let hint = Hint::command("", ["jobs", "get", &id], "lists its attempts");
        Err(Failure::refused(problem).with_hint(hint))
    }
}

fn print(
    job: &JobView,
    attempt: &Attempt,
    log: &[u8],
    is_truncated: bool,
    output: Output,
) -> Outcome {
    let text = String::from_utf8_lossy(log);
    if output.format() != Format::Table {
        return output.print_document(&serde_json::json!({
            "job_id": job.id, "attempt": attempt.number, "log": text, "truncated": is_truncated,
        }));
    }
    if log.is_empty() {
        output.notice(format_args!(
            "Attempt {} has no log: it has printed nothing, its result was cached, or its worker has no blob store.",
            attempt.number
        ));
    } else if std::io::stdout().is_terminal() {
        return write_out((visible_lines(&text).join("\n") + "\n").as_bytes());
    }
    write_out(log)
}

async fn read(to: &Connection, file: &Blob) -> Outcome<Bytes> {
    let Some(store) = to.existing_blobs().await? else {
        let hint = Hint::setting(
            "set --blobs or",
            "blobs",
            "to the blob store of the workers",
        );
        return Err(Failure::config("no blob store is configured").with_hint(hint));
    };
    Ok(store.get(file, BYTES_MAX).await?)
}
