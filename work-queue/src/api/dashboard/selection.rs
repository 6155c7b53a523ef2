//! Retries or cancels the jobs whose checkboxes are set, after a preview.

use super::filter::{ANY, Filter};
use super::job::{can_cancel, can_retry, retry};
use super::rows::Rows;
use super::scan::JOBS_MAX;
use super::{Visitor, no_such_action, optional};
use crate::check::within;
use crate::machine::{Command, JobId, JobView, Query};
use askama::Template;
use axum::response::Response;
use quorate_core::error::{Code, Error};
use quorate_core::runtime::dashboard::{Form, Html, Number as _, Visit};
use quorate_core::types::Name;
use std::collections::BTreeSet;

/// The fields of the form, in which `job` is repeated.
#[derive(Default)]
struct Request {
    /// `retry` or `cancel`.
    verb: String,
    jobs: BTreeSet<JobId>,
    is_confirmed: bool,
    /// The queue of the list, unless that has the dead jobs of all queues.
    queue: Option<Name>,
    /// The query of the URL of the list.
    list: String,
}

impl Request {
    fn parse(fields: Vec<(String, String)>) -> Result<Self, Error> {
        let mut request = Self::default();
        for (name, value) in fields {
            match &*name {
                "verb" => request.verb = value,
                "job" => request.jobs.extend(optional::<JobId>("job", &value)?),
                "confirmed" => request.is_confirmed = true,
                "queue" => request.queue = optional("queue", &value)?,
                "list" => request.list = value,
                _ => {}
            }
        }
        ensure!(
            request.jobs.len() <= JOBS_MAX as usize,
            InvalidArgument,
            "job: select at most {JOBS_MAX} jobs, or use the action for all that match a filter"
        );
        ensure!(
            request.list.bytes().all(|byte| byte.is_ascii_graphic()),
            InvalidArgument,
            "list: the value is not the query of a URL"
        );
        Ok(request)
    }

    /// Returns the path of the list.
    fn back(&self) -> String {
        match &self.queue {
            Some(queue) => format!("/ui/queues/{queue}/jobs?{}", self.list),
            None => format!("/ui/dead?{}", self.list),
        }
    }
}

#[derive(Template)]
#[template(path = "selection.html")]
struct Preview<'a> {
    visit: &'a Visit,
    request: &'a Request,
    /// The selected jobs to which the action applies.
    jobs: &'a [JobView],
    rows: Html,
}

impl Preview<'_> {
    fn has_runs(&self) -> bool {
        self.jobs.iter().any(|job| job.stage.is_some())
    }
}

pub(super) async fn act(
    visit: Visitor,
    Form(fields): Form<Vec<(String, String)>>,
) -> Result<Response, Error> {
    let request = Request::parse(fields)?;
    let is_retry = match &*request.verb {
        "retry" => true,
        "cancel" => false,
        _ => return Err(no_such_action()),
    };
    let mut jobs = Vec::new();
    for &job in &request.jobs {
        let view = match visit.query(Query::Job { job }).await {
            // The job was removed after its list was shown.
            Err(error) if error.code == Code::NotFound => continue,
            answer => answer?.job()?,
        };
        let applies = if is_retry {
            can_retry(&visit, &view).await?
        } else {
            can_cancel(&visit, &view)
        };
        if applies {
            jobs.push(view);
        }
    }
    if !request.is_confirmed {
        let any = Filter::default().in_state(ANY);
        let preview = Preview {
            visit: &visit,
            request: &request,
            jobs: &jobs,
            rows: Html::of(&Rows::new(&jobs, &any).with_queues()),
        };
        return Ok(visit.page("Selected jobs", "Queues", &[], &preview));
    }
    for (done, job) in jobs.iter().enumerate() {
        let outcome = if is_retry {
            retry(&visit, job).await
        } else {
            let cancel = Command::CancelJob { job: job.id };
            visit.execute(cancel).await.map(drop)
        };
        let stopped = format!("the action has stopped after {}", done.of("job"));
        outcome.map_err(|error| within(stopped, error))?;
    }
    let verb = if is_retry { "Retried" } else { "Cancelled" };
    let mut outcome = format!("{verb} {}.", jobs.len().of("job"));
    if jobs.len() < request.jobs.len() {
        outcome += " The other selected jobs have changed since the preview.";
    }
    Ok(visit.done(outcome, &request.back()))
}
