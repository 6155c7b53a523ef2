//! The options that select jobs, which `jobs list`, `queue retry` and `queue cancel` share.

use crate::errors::Failure;
use crate::output::Output;
use crate::parse;
use crate::pipeline::watch::release::quoted;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use quorate_work_queue::{Code, Error, JobFilter, Name, Queue, State};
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
            output.notice(format!(
                "{queue} has no cause {cause}; `quorate queue causes {queue}` shows the current ones."
            ));
        }
    }

    /// Returns the options that select by the content of a job, for a suggested command. Each follows a space.
    pub(super) fn content_options(&self) -> String {
        let label = self.label.as_ref();
        let label = label.map(|(key, value)| format!("{key}={value}"));
        let options = [
            ("payload-contains", &self.payload_contains),
            ("error-contains", &self.error_contains),
            ("cause", &self.cause),
            ("label", &label),
        ];
        let mut text = String::new();
        for (name, value) in options {
            if let Some(value) = value {
                let separator = if value.starts_with('-') { '=' } else { ' ' };
                text += &format!(" --{name}{separator}{}", quoted(value));
            }
        }
        text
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

/// Returns the failure of a search. Servers of earlier versions do not know the request, and give no reason.
pub(super) fn search_failure(error: Error) -> Failure {
    if error.code != Code::Unimplemented {
        return error.into();
    }
    Failure::refused(
        "these servers cannot search or group jobs; upgrade them, and run `quorate cluster upgrade`. Until then, \
         `quorate jobs list QUEUE --all | grep TEXT` searches the errors and the payloads",
    )
}
