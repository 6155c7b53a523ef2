//! Retries, moves and cancels all jobs that match a filter, each after a preview.
//!
//! A request of the API covers a limited number of jobs, so an action repeats it for a limited time.

use super::filter::Filter;
use super::rows::excerpt;
use super::{SEARCH_TIME_MAX, Visitor, optional};
use crate::check::within;
use crate::machine::{Answer, Command, JobId, Query, Redrive, Reply, State};
use crate::queue::JobSelection;
use crate::service::RequestContext;
use askama::Template;
use axum::response::Response;
use quorate_core::access::{Role, Scope};
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{Form, Number as _, Visit};
use quorate_core::runtime::extract::Path;
use quorate_core::types::Name;
use serde::Deserialize;
use std::time::Duration;
use tokio::time::Instant;

/// The time after which an action sends no further request. It is longer than its preview, and shorter than the minute for which
/// proxies wait.
const ACTION_TIME_MAX: Duration = Duration::from_secs(40);

/// The fields of a preview and of an action.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Request {
    #[serde(flatten)]
    filter: Filter,
    page_token: String,
    max: String,
    rate: String,
    to: String,
    /// The last job that the preview has selected.
    through: String,
    /// Requests another preview, which begins after this job.
    later: String,
    dry_run: bool,
}

impl Request {
    /// Gives the state its default, and turns a request for later jobs into a preview that begins there.
    fn completed(mut self, state: State) -> Self {
        self.filter = self.filter.or_state(state);
        if !self.later.is_empty() {
            self.page_token = std::mem::take(&mut self.later);
            self.max.clear();
            self.dry_run = true;
        }
        self
    }

    fn deadline(&self) -> Instant {
        if self.dry_run {
            Instant::now() + SEARCH_TIME_MAX
        } else {
            Instant::now() + ACTION_TIME_MAX
        }
    }
}

/// The sum of the requests of a preview or of an action.
#[derive(Default)]
struct Progress {
    count: u64,
    /// The job at which they have stopped, if they have not examined all.
    next: Option<JobId>,
}

impl Progress {
    /// Adds what an action has already changed to its error.
    fn interrupted(&self, request: &Request, error: Error) -> Error {
        if request.dry_run || self.count == 0 {
            return error;
        }
        let done = format!("the action has stopped after {}", self.count.of("job"));
        within(done, error)
    }

    /// Returns the end of the notice about an action.
    fn rest(&self) -> &'static str {
        match self.next {
            Some(_) => " The action has reached its time limit. Repeat it for the other jobs.",
            None => "",
        }
    }
}

/// The effect of an action, above the button that executes it.
#[derive(Template)]
#[template(path = "preview.html")]
struct Preview<'a> {
    visit: &'a Visit,
    queue: &'a Name,
    /// `Retry`, `Move` or `Cancel`.
    verb: &'static str,
    request: &'a Request,
    progress: Progress,
    /// The error of a job with the cause in the filter, because an ID says nothing.
    example: Option<String>,
    effect: String,
    /// The last selected job of a cancellation.
    through: Option<JobId>,
}

impl Preview<'_> {
    fn page(&self) -> Response {
        self.visit.page(self.verb, "Queues", &[], self)
    }

    fn is_redrive(&self) -> bool {
        self.verb != "Cancel"
    }
}

/// Returns the error of the first job with the cause of a filter. A preview is still right without it.
async fn example(visit: &Visitor, queue: &Name, filter: &Filter) -> Option<String> {
    let filter = filter
        .parsed()
        .ok()
        .filter(|filter| filter.cause.is_some())?;
    let answer = visit.search(Query::jobs(queue.clone(), filter, None, 1));
    let (jobs, _) = answer.await.and_then(Answer::jobs).ok()?;
    Some(excerpt(jobs.first()?.error()))
}

/// Returns the caller for a request that an action repeats. With a key, each repetition would return the first response.
fn repeating(visit: &Visitor) -> RequestContext {
    RequestContext {
        key: None,
        ..visit.caller.clone()
    }
}

/// Returns the redrive of a form. Without another target, dead letters return to the queues from which they have come.
async fn redrive_of(visit: &Visitor, queue: &Name, request: &Request) -> Result<Redrive, Error> {
    let filter = request.filter.parsed()?;
    let to: Option<Name> = optional("to", &request.to)?;
    // A cause of dead letters comes with its origin. Any other cause must not need the role for all origins.
    let may_have_letters = matches!(filter.state, None | Some(State::Ready))
        && (filter.cause.is_none() || visit.caller.may(Role::Producer, Scope::All));
    let to_origin =
        to.is_none() && may_have_letters && visit.queue(queue).await?.is_dead_letter_queue;
    Ok(Redrive {
        to,
        to_origin,
        max: optional("max", &request.max)?,
        rate: optional("rate", &request.rate)?,
        dry_run: request.dry_run,
        ..Redrive::matching(filter)
    })
}

async fn repeat_redrive(
    visit: &Visitor,
    queue: &Name,
    request: &Request,
    mut redrive: Redrive,
) -> Result<Progress, Error> {
    let caller = repeating(visit);
    let deadline = request.deadline();
    let mut progress = Progress {
        count: 0,
        next: optional("page_token", &request.page_token)?,
    };
    loop {
        let command = Command::Redrive {
            queue: queue.clone(),
            redrive: redrive.clone(),
            after: progress.next,
        };
        let reply = visit.api.execute(&caller, command).await;
        let (count, next) = reply
            .and_then(Reply::redriven)
            .map_err(|error| progress.interrupted(request, error))?;
        progress.count += count;
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        redrive.max = redrive.max.map(|max| max.saturating_sub(count));
        progress.next = next.filter(|_| redrive.max != Some(0));
        if progress.next.is_none() || Instant::now() >= deadline {
            return Ok(progress);
        }
    }
}

/// Describes which jobs a redrive selects, where its filter leaves that open, and what becomes of them.
fn effect_of(redrive: &Redrive) -> String {
    let selects_all_failed = redrive.cause.is_some()
        || redrive.payload_contains.is_some()
        || redrive.origin.is_some()
        || redrive.to_origin;
    let selected = match redrive.state {
        None if selects_all_failed => "Only jobs that have failed count. ",
        None => "Only dead jobs count. ",
        Some(State::Delayed) if redrive.to.is_none() => "Only jobs that have failed count. ",
        Some(_) => "",
    };
    let effect = match (&redrive.to, &redrive.origin) {
        (Some(to), _) => format!("They move to the queue {to}, and get new IDs."),
        (None, Some(origin)) => {
            format!("Dead letters return to the queue {origin}, and get new IDs.")
        }
        (None, None) if redrive.to_origin => {
            "Each dead letter returns to the queue from which it came, and gets a new ID."
                .to_owned()
        }
        (None, None) => "They become ready, and their counts of failures are reset.".to_owned(),
    };
    format!("{selected}{effect}")
}

pub(super) async fn redrive(
    visit: Visitor,
    Path(queue): Path<Name>,
    Form(request): Form<Request>,
) -> Result<Response, Error> {
    let request = request.completed(State::Dead);
    let redrive = redrive_of(&visit, &queue, &request).await?;
    let progress = repeat_redrive(&visit, &queue, &request, redrive.clone()).await?;
    if request.dry_run {
        let preview = Preview {
            visit: &visit,
            queue: &queue,
            verb: if redrive.to.is_some() {
                "Move"
            } else {
                "Retry"
            },
            request: &request,
            progress,
            example: example(&visit, &queue, &request.filter).await,
            effect: effect_of(&redrive),
            through: None,
        };
        return Ok(preview.page());
    }
    let jobs = progress.count.of("job");
    let outcome = match &redrive.to {
        Some(to) => format!("Moved {jobs} to the queue {to}."),
        None => format!("Retried {jobs}."),
    };
    let path = if redrive.cause.is_some() {
        format!("/ui/queues/{queue}/causes")
    } else {
        format!("/ui/queues/{queue}")
    };
    Ok(visit.done(outcome + progress.rest(), &path))
}

pub(super) async fn cancel(
    visit: Visitor,
    Path(queue): Path<Name>,
    Form(request): Form<Request>,
) -> Result<Response, Error> {
    let request = request.completed(State::Ready);
    let mut selection = JobSelection::matching(request.filter.parsed()?);
    selection.after = optional("page_token", &request.page_token)?;
    selection.through = optional("through", &request.through)?;
    selection.dry_run = request.dry_run;
    let deadline = request.deadline();
    let mut progress = Progress::default();
    let mut last = None;
    let mut has_runs = false;
    loop {
        let part = visit
            .api
            .cancel_jobs(&visit.caller, &queue, selection.clone());
        let part = part
            .await
            .map_err(|error| progress.interrupted(&request, error))?;
        progress.count += part.count;
        progress.next = part.next;
        last = part.last.or(last);
        has_runs |= part.has_runs;
        selection.after = part.next;
        if part.next.is_none() || Instant::now() >= deadline {
            break;
        }
    }
    if !request.dry_run {
        let outcome = format!("Cancelled {}.{}", progress.count.of("job"), progress.rest());
        let path = if request.filter.cause.is_empty() {
            request.filter.path(&queue)
        } else {
            format!("/ui/queues/{queue}/causes")
        };
        return Ok(visit.done(outcome, &path));
    }
    let states = if request.filter.is_any_state() && request.filter.cause.is_empty() {
        "Jobs that wait, run or are dead count. "
    } else {
        ""
    };
    let runs = if has_runs {
        " Jobs of pipelines are among them, and each cancels its whole run."
    } else {
        ""
    };
    let preview = Preview {
        visit: &visit,
        queue: &queue,
        verb: "Cancel",
        request: &request,
        progress,
        example: example(&visit, &queue, &request.filter).await,
        effect: format!(
            "{states}A cancelled job never runs again.{runs} Jobs that are enqueued after this preview are not selected."
        ),
        through: last,
    };
    Ok(preview.page())
}
