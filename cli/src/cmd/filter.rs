//! The options that select jobs, which `jobs list`, `queue retry` and `queue cancel` share.

use crate::output::Output;
use crate::parse;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use quorate_core::error::Hint;
use quorate_work_queue::Queue;
use quorate_work_queue::jobs::{JobFilter, State};
use quorate_work_queue::queues::Name;
use std::sync::Arc;

/// The number of hexadecimal digits in the ID of a cause.
const CAUSE_ID_DIGITS: usize = 12;

#[derive(Clone, Debug, Args)]
pub(super) struct FilterOptions {
    /// Only jobs in this state
    #[arg(long, value_parser = parse::state())]
    pub(super) state: Option<State>,
    /// Only jobs whose payload contains this text; case is ignored
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    payload_contains: Option<String>,
    /// Only jobs whose last error contains this text; case matters
    #[arg(long, value_name = "TEXT")]
    error_contains: Option<String>,
    /// Only the failed jobs of this cause, as `queue causes` shows it
    #[arg(long, value_name = "ID", value_parser = cause_id)]
    cause: Option<String>,
    /// Only jobs with this label
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::label)]
    label: Option<(Arc<str>, Arc<str>)>,
    /// Only jobs that have moved here from this queue
    #[arg(long, value_name = "QUEUE")]
    pub(super) origin: Option<Name>,
}

impl FilterOptions {
    /// Returns the filter of the API.
    pub(super) fn filter(&self) -> JobFilter {
        let mut filter = JobFilter::default();
        filter.state = self.state;
        filter.payload_contains = self.payload_contains.as_deref().map(Arc::from);
        filter.error_contains = self.error_contains.as_deref().map(Arc::from);
        filter.cause = self.cause.as_deref().map(Arc::from);
        filter.label = self.label.clone();
        filter.origin = self.origin.clone();
        filter
    }

    /// Prints a notice if no job of the queue has the given cause. Commands call it after they have selected no job.
    pub(super) async fn report_unknown_cause(&self, client: &Queue, queue: &str, output: Output) {
        let Some(cause) = &self.cause else {
            return;
        };
        let mut filter = JobFilter::default();
        filter.cause = Some(cause.as_str().into());
        if client
            .jobs(queue, filter, 1)
            .await
            .is_ok_and(|jobs| jobs.is_empty())
        {
            let hint = Hint::command("", ["queue", "causes", queue], "shows the current ones");
            let statement = format!("{queue} has no cause {cause}");
            output.notice(output.adviser().remark(&statement, &hint) + ".");
        }
    }

    /// Returns the options that select by the content of a job, for a suggested command.
    pub(super) fn content_options(&self) -> Vec<String> {
        let label = self.label.as_ref();
        let label = label.map(|(key, value)| format!("{key}={value}"));
        let options = [
            ("payload-contains", &self.payload_contains),
            ("error-contains", &self.error_contains),
            ("cause", &self.cause),
            ("label", &label),
        ];
        let mut arguments = Vec::new();
        for (name, value) in options {
            match value {
                // As a separate argument, this value would be taken for a flag.
                Some(value) if value.starts_with('-') => {
                    arguments.push(format!("--{name}={value}"));
                }
                Some(value) => arguments.extend([format!("--{name}"), value.clone()]),
                None => {}
            }
        }
        arguments
    }
}

/// Parses the ID of a cause, in either case and with any spaces around it.
fn cause_id(text: &str) -> Result<String, String> {
    let id = text.trim().to_ascii_lowercase();
    if id.len() != CAUSE_ID_DIGITS || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(format!(
            "the ID of a cause has {CAUSE_ID_DIGITS} hexadecimal digits; copy it from `quorate queue causes`, or select by a \
             text with --error-contains"
        ));
    }
    Ok(id)
}
