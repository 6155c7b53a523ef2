//! `quorate jobs`: jobs and their outcomes.

use super::filter::FilterOptions;
use super::job_log::JobLog;
use super::outputs::Outputs;
use crate::connect::Target;
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::progress::{print_events, watch_job};
use crate::values::Values;
use crate::view::Page;
use clap::{Args, Subcommand};
use quorate_core::error::Hint;
use quorate_core::text::{on_one_line, shell_word};
use quorate_work_queue::machine::{JobId, Position};

/// List, show, cancel and retry jobs; fetch their results
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate jobs list transcode --state dead
  quorate jobs get j10000000000000007")]
pub(crate) struct Jobs {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the jobs of a queue, oldest first
    #[command(after_help = "Examples:
  quorate jobs list transcode --state dead
  quorate jobs list orders --payload-contains A-24321

`quorate queue causes` groups the failed jobs by their errors.")]
    List {
        /// The queue
        queue: String,
        #[command(flatten)]
        filter: FilterOptions,
        /// Maximum number of jobs; stderr and `truncated` in JSON show whether there are more
        #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
        limit: u32,
        /// List all jobs that match
        #[arg(long, conflicts_with = "limit")]
        all: bool,
    },
    /// Show jobs with their attempts, progress and results
    #[command(after_help = "Example:\n  quorate jobs get j10000000000000007")]
    Get(JobIds),
    /// Print the output of an attempt, also of a successful one
    #[command(after_help = "Examples:
  quorate jobs log j10000000000000007
  quorate jobs log j10000000000000007 --attempt 1 --local

A worker stores the last 1 MiB in the blob store when the attempt ends. Without a blob store, a failed attempt has its last 4 KiB.")]
    Log(JobLog),
    /// Cancel jobs; a running job is asked to stop within a quarter of its lease
    #[command(
        after_help = "Example:\n  quorate jobs cancel j10000000000000007\n\n`quorate queue cancel` cancels the jobs that match a filter."
    )]
    Cancel(JobIds),
    /// Make dead or delayed jobs ready now, and count their failures from 0
    #[command(
        after_help = "Example:\n  quorate jobs retry j10000000000000007\n\n`quorate queue retry` retries the jobs that match a filter."
    )]
    Retry(JobIds),
    /// Let a run or the join of a batch continue without these dead jobs
    #[command(after_help = "Example:\n  quorate jobs skip j10000000000000007")]
    Skip(JobIds),
    /// Copy the files and results of a job, or of all jobs of a batch, to a directory
    #[command(after_help = "Example:
  quorate jobs outputs b10000000000000003 --to thumbnails --blobs file:///srv/blobs

The files of a batch are called INDEX-NAME. Those of its join job keep their names. The result of a job is in result.json.
Existing files are not replaced. The command fails if a job is not completed, after it has copied the others.")]
    Outputs(Outputs),
    /// Watch a job until it is final or waits for a dead one; exits 0 only if it was completed
    #[command(after_help = "Example:\n  quorate jobs watch j10000000000000007 && echo done")]
    Watch {
        /// The job
        #[arg(value_parser = job_id)]
        job: JobId,
    },
    /// Print each change of the state of a job, until it is completed, cancelled or moved to another queue
    #[command(after_help = "Example:\n  quorate jobs events j10000000000000007 -o json")]
    Events {
        /// The job
        #[arg(value_parser = job_id)]
        job: JobId,
        /// Continue after the event with this ID
        #[arg(long, value_name = "ID")]
        after: Option<Position>,
    },
}

#[derive(Debug, Args)]
struct JobIds {
    /// The jobs, as `submit` and `jobs list` print them
    #[arg(required = true, value_name = "JOB", value_parser = job_id)]
    jobs: Vec<JobId>,
}

/// Parses the ID of a job. Users often pass an ID of their own instead, which is in the payload.
pub(super) fn job_id(text: &str) -> Result<JobId, String> {
    text.parse().map_err(|_| {
        format!(
            "this is not a job ID, which looks like j10000000000000007. To find a job by a text in its payload, run \
             `quorate jobs list QUEUE --payload-contains={}`",
            shell_word(&on_one_line(text))
        )
    })
}

impl Jobs {
    pub(crate) async fn run(self, output: Output) -> Outcome {
        if matches!(self.command, Command::Watch { .. } | Command::Events { .. }) {
            self.target.check_watchable()?;
        }
        let to = match self.command {
            Command::Cancel(_) | Command::Retry(_) | Command::Skip(_) => {
                self.target.connect().await?
            }
            _ => self.target.connect_to_read().await?,
        };
        let client = &to.queue;
        let jobs = match &self.command {
            Command::Get(args)
            | Command::Cancel(args)
            | Command::Retry(args)
            | Command::Skip(args) => &args.jobs,
            Command::Log(log) => return log.run(to, output).await,
            Command::Outputs(outputs) => {
                return outputs.run(&to, output).await;
            }
            Command::Watch { job } => {
                // `watch_job` retries during an outage, so this request comes first to report a wrong address.
                client.get(*job).await?;
                return watch_job(&to, *job, output).await;
            }
            Command::Events { job, after } => {
                return print_events(client.job_events(*job, *after).await?, output).await;
            }
            Command::List {
                queue,
                filter,
                limit,
                all,
            } => {
                let limit = if *all { u32::MAX } else { *limit };
                let jobs = async |limit| client.jobs(queue, filter.filter(), limit).await;
                let page = Page::read(limit, jobs).await?;
                page.print(output, "add --all, or raise --limit")?;
                if page.items.is_empty() {
                    filter.report_unknown_cause(client, queue, output).await;
                }
                let hint = Hint::command(
                    "",
                    ["queue", "causes", queue],
                    "groups the failed jobs by their whole errors.",
                );
                if page.items.iter().any(|job| !job.error().is_empty())
                    && let Some(note) = output.adviser().hint(&hint)
                {
                    output.note(note);
                }
                return Ok(());
            }
        };
        let mut failed: Option<Failure> = None;
        for &job in jobs {
            let done = match self.command {
                Command::Cancel(_) => client.cancel(job).await,
                Command::Retry(_) => client.retry(job).await,
                Command::Skip(_) => client.skip(job).await,
                _ => Ok(()),
            };
            if let Err(error) = done {
                let failure = Failure::from(error).within(job);
                // The loop continues with the other jobs, and all failures are reported together.
                failed = Some(match failed {
                    Some(first) => {
                        let both = first.with_line(failure.message);
                        failure.hints.into_iter().fold(both, Failure::with_hint)
                    }
                    None => failure,
                });
            }
        }
        if let Some(failure) = failed {
            return Err(failure);
        }
        for &job in jobs {
            let mut view = client.get(job).await.map_err(|error| match self.command {
                Command::Get(_) => error,
                _ => error.after_execution(),
            })?;
            // Only a completed job has a result, and the other commands do not act on one.
            let loaded = Values::new(&to).load_job(&mut view).await;
            if jobs.len() == 1 {
                output.print(&view)?;
            } else {
                output.print_next(&view)?;
            }
            loaded?;
        }
        Ok(())
    }
}
