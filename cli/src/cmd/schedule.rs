//! `quorate schedule`: jobs at the ticks of a cron expression.

use crate::connect;
use crate::errors::Outcome;
use crate::output::Output;
use crate::parse;
use crate::view::List;
use clap::{Args, Subcommand};
use quorate_core::error::Error;
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::types::Name;
use quorate_runner::inputs::job_of;
use quorate_work_queue::jobs::{JobRules, NewJob};
use quorate_work_queue::schedules::{Missed, Overlap, Schedule};
use std::sync::Arc;

/// Add jobs at fixed times, like cron
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate schedule set report --cron @daily --queue mail
  quorate schedule list")]
pub(crate) struct Schedules {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List all schedules
    #[command(after_help = "Example:\n  quorate schedule list")]
    List,
    /// Show a schedule with its next and last ticks
    #[command(after_help = "Example:\n  quorate schedule get report")]
    Get(One),
    /// Create a schedule or replace it
    #[command(after_help = "Example:
  quorate schedule set report --cron '30 6 * * MON-FRI' --timezone Europe/Berlin --queue mail '{\"to\":\"all\"}'

Each job has the labels schedule and tick, which a command of `quorate work` finds in WORK_SCHEDULE and WORK_TICK.")]
    Set(Box<Set>),
    /// Stop the ticks of a schedule; they are not made up later
    #[command(after_help = "Example:\n  quorate schedule pause report")]
    Pause(One),
    /// Continue a paused schedule with its next tick
    #[command(after_help = "Example:\n  quorate schedule resume report")]
    Resume(One),
    /// Delete a schedule; its jobs are not affected
    #[command(after_help = "Example:\n  quorate schedule delete report")]
    Delete(One),
}

#[derive(Debug, Args)]
struct One {
    /// The schedule
    name: String,
}

#[derive(Debug, Args)]
struct Set {
    /// The schedule
    name: String,
    /// Payload of each job: JSON, or any text
    #[arg(default_value = "{}")]
    payload: String,
    /// Minute, hour, day, month and weekday, optionally after the second; or a name such as @daily
    #[arg(long, value_name = "EXPRESSION")]
    cron: String,
    /// Time zone of the expression, such as Europe/Berlin
    #[arg(long, value_name = "ZONE", default_value = "UTC")]
    timezone: String,
    /// Queue of the jobs
    #[arg(long)]
    queue: Name,
    /// Which ticks run if they are more than a minute late: none, the last one, or all
    #[arg(long, default_value = "one", value_parser = parse::choice::<Missed>(&["skip", "one", "all"]))]
    missed: Missed,
    /// The action of a tick while the previous job is not final
    #[arg(long, default_value = "allow", value_parser = parse::choice::<Overlap>(&["allow", "hold", "skip"]))]
    overlap: Overlap,
    /// 0 (first) to 15
    #[arg(long, value_name = "N", default_value_t = NewJob::PRIORITY_DEFAULT)]
    priority: u8,
    /// Failed attempts before a job is dead; by default the setting of the queue
    #[arg(long, value_name = "N")]
    max_attempts: Option<u32>,
    /// Time limit of each attempt, or 0 for none; by default the setting of the queue
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    timeout: Option<u64>,
    /// Label of each job; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::label)]
    label: Vec<(Arc<str>, Arc<str>)>,
    #[command(flatten, next_help_heading = "Limits, fairness and resources")]
    sharing: super::sharing::JobOptions,
}

impl Schedules {
    pub(crate) async fn run(self, output: Output) -> Outcome {
        let client = &connect::queue(&self.client)?;
        let pauses = matches!(self.command, Command::Pause(_));
        let name = match self.command {
            Command::List => {
                let schedules = client.schedules().await?;
                if schedules.is_empty() {
                    let set = output.adviser().command(["schedule", "set"]);
                    output.note(format!("There are no schedules. {set} creates one."));
                }
                return output.print(&List(schedules));
            }
            Command::Get(One { name }) => return output.print(&client.schedule(&name).await?),
            Command::Delete(One { name }) => {
                client.delete_schedule(&name).await?;
                return output.deleted(&name);
            }
            Command::Pause(One { name }) | Command::Resume(One { name }) => {
                let mut schedule = client.schedule(&name).await?.schedule;
                schedule.paused = pauses;
                client.put_schedule(&name, schedule).await?;
                name
            }
            Command::Set(set) => {
                let mut job = job_of(&set.payload);
                job.priority = set.priority;
                job.max_attempts = set.max_attempts;
                let mut rules = JobRules::default();
                rules.timeout_ms = set.timeout;
                job.rules = rules.boxed();
                set.sharing.apply(&mut job)?;
                job.labels = set.label;
                let mut schedule = Schedule::new(&set.cron, set.queue, job);
                schedule.timezone = set.timezone.into();
                schedule.missed = set.missed;
                schedule.overlap = set.overlap;
                client.set_schedule(&set.name, schedule).await?;
                set.name
            }
        };
        let view = client.schedule(&name).await;
        output.print(&view.map_err(Error::after_execution)?)
    }
}
