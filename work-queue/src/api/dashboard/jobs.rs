//! The list of the jobs of a queue, with its bulk actions.

use super::rows::Rows;
use super::scan::Scan;
use super::{Label, Visitor, by_state, encoded, optional};
use crate::JobSelection;
use crate::api::rest::label;
use crate::machine::{Command, JobId, JobView, QueueView, Redrive, State};
use askama::Template;
use axum::response::Response;
use http::HeaderMap;
use quorate_core::access::Role;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{Form, Html, Number as _, Visit};
use quorate_core::runtime::extract::{Path, Query as Params};
use quorate_core::types::Name;
use serde::Deserialize;
use std::sync::Arc;

/// The jobs of a queue in one state, below tabs for all states.
#[derive(Template)]
#[template(path = "job-table.html")]
pub(super) struct Table<'a> {
    pub(super) queue: &'a QueueView,
    pub(super) state: State,
    pub(super) label: &'a str,
    pub(super) search: &'a str,
    pub(super) jobs: &'a [JobView],
}

impl Table<'_> {
    fn is_current(&self, state: &State) -> bool {
        self.state == *state
    }

    fn rows(&self) -> Html {
        Rows::of_one_queue(self.jobs)
    }
}

/// The fields of the list, of a preview and of a bulk action.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Filter {
    state: Option<State>,
    label: String,
    /// A text in the payload or the input. It applies only to the list.
    search: String,
    page_token: String,
    error_contains: String,
    max: String,
    rate: String,
    to: String,
    /// The last job that the preview has selected.
    through: String,
    /// Requests another preview, which begins after this job.
    later: String,
    dry_run: bool,
}

impl Filter {
    /// Turns a request for later jobs into a preview that begins there.
    fn continued(mut self) -> Self {
        if !self.later.is_empty() {
            self.page_token = std::mem::take(&mut self.later);
            self.dry_run = true;
        }
        self
    }

    fn parsed_label(&self) -> Result<Option<Label>, Error> {
        (!self.label.is_empty())
            .then(|| label(&self.label))
            .transpose()
    }

    /// Returns the path of the list with this filter.
    fn path(&self, queue: &Name, state: State) -> String {
        format!(
            "/ui/queues/{queue}/jobs?state={state}&label={}",
            encoded(&self.label)
        )
    }
}

#[derive(Template)]
#[template(path = "jobs.html")]
struct List<'a> {
    visit: &'a Visit,
    queue: &'a Name,
    state: State,
    label: &'a str,
    search: &'a str,
    table: Html,
    end: Html,
    can_redrive: bool,
    can_cancel: bool,
}

impl List<'_> {
    fn is_dead(&self) -> bool {
        self.state == State::Dead
    }
}

pub(super) async fn list(
    visit: Visitor,
    Path(name): Path<Name>,
    Params(filter): Params<Filter>,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let queue = visit.queue(&name).await?;
    let state = filter.state.unwrap_or(State::Ready);
    let (label, search) = (&filter.label, filter.search.trim());
    let mut scan = Scan::new(search, state, filter.parsed_label()?, &headers);
    let after = optional("page_token", &filter.page_token)?;
    let next = scan.read(&visit, &name, after).await?;
    let jobs = &scan.jobs;
    // A bulk action would also affect the jobs that a search hides.
    let can_act = visit.may(Role::Operator, name.as_str())
        && search.is_empty()
        && (!jobs.is_empty() || next.is_some());
    let have_all_moved = next.is_none() && jobs.iter().all(|job| job.moved_to.is_some());
    let stop = next.map(|job| {
        let path = format!("{}&page_token={job}", filter.path(&name, state));
        (format!("after job {job}"), path)
    });
    let page = List {
        visit: &visit,
        queue: &name,
        state,
        label,
        search,
        table: Html::of(&Table {
            queue: &queue,
            state,
            label,
            search,
            jobs,
        }),
        end: scan.end(stop),
        can_redrive: can_act
            && !have_all_moved
            && matches!(state, State::Dead | State::Ready | State::Delayed),
        can_cancel: can_act && !matches!(state, State::Completed | State::Cancelled),
    };
    let mut json = format!("/v1/queues/{name}/jobs?state={state}");
    if !label.is_empty() {
        json = format!("{json}&label={}", encoded(label));
    }
    Ok(visit.page(&format!("Jobs of {name}"), "Queues", &[json], &page))
}

/// The effect of a bulk action, above the button that executes it.
#[derive(Template)]
#[template(path = "preview.html")]
struct Preview<'a> {
    visit: &'a Visit,
    queue: &'a Name,
    /// `Redrive` or `Cancel`.
    action: &'static str,
    filter: &'a Filter,
    state: State,
    count: u64,
    /// The job at which the preview has stopped, if it has not examined all.
    next: Option<JobId>,
    effect: String,
    /// The field that limits the action to what the preview has found.
    limit: (&'static str, String),
}

impl Preview<'_> {
    fn page(&self) -> Response {
        self.visit.page(self.action, "Queues", &[], self)
    }

    fn back(&self) -> String {
        self.filter.path(self.queue, self.state)
    }
}

pub(super) async fn redrive(
    visit: Visitor,
    Path(queue): Path<Name>,
    Form(filter): Form<Filter>,
) -> Result<Response, Error> {
    let filter = filter.continued();
    let rate = optional("rate", &filter.rate)?;
    let state = filter.state.unwrap_or(State::Dead);
    let to: Option<Name> = optional("to", &filter.to)?;
    let redrive = Redrive {
        state: Some(state),
        to: to.clone(),
        label: filter.parsed_label()?,
        error_contains: Some(&*filter.error_contains)
            .filter(|it| !it.is_empty())
            .map(Arc::from),
        max: optional("max", &filter.max)?,
        rate,
        dry_run: filter.dry_run,
        ..Redrive::default()
    };
    let command = Command::Redrive {
        queue: queue.clone(),
        redrive,
        after: optional("page_token", &filter.page_token)?,
    };
    let (count, next) = visit.execute(command).await?.redriven()?;
    if !filter.dry_run {
        let outcome = match to {
            Some(to) => format!("Moved {} to the queue {to}.", count.of("job")),
            None => format!("Returned {} to the queue.", count.of("dead job")),
        };
        return Ok(visit.done(outcome, &format!("/ui/queues/{queue}")));
    }
    let when = match rate {
        Some(rate) => format!(
            "within {}",
            (count * 1000 / u64::from(rate.max(1))).duration()
        ),
        None => "at once".to_owned(),
    };
    let effect = match to {
        Some(to) => format!(
            "They move to the queue {to}, and get new IDs. They become ready {when}, unless they are delayed."
        ),
        None => format!("They become ready {when}, and their counts of failures are reset."),
    };
    let preview = Preview {
        visit: &visit,
        queue: &queue,
        action: "Redrive",
        filter: &filter,
        state,
        count,
        next,
        effect,
        limit: ("max", count.to_string()),
    };
    Ok(preview.page())
}

pub(super) async fn cancel(
    visit: Visitor,
    Path(queue): Path<Name>,
    Form(filter): Form<Filter>,
) -> Result<Response, Error> {
    let filter = filter.continued();
    let state = filter.state.unwrap_or(State::Ready);
    let selection = JobSelection {
        state,
        label: filter.parsed_label()?,
        after: optional("page_token", &filter.page_token)?,
        through: optional("through", &filter.through)?,
        dry_run: filter.dry_run,
        ..JobSelection::default()
    };
    let cancelled = visit
        .api
        .cancel_jobs(&visit.caller, &queue, selection)
        .await?;
    if !filter.dry_run {
        let outcome = format!("Cancelled {}.", cancelled.count.of("job"));
        return Ok(visit.done(outcome, &filter.path(&queue, state)));
    }
    let runs = match cancelled.has_runs {
        true => " Jobs of pipelines are among them, and each cancels its whole run.",
        false => "",
    };
    let preview = Preview {
        visit: &visit,
        queue: &queue,
        action: "Cancel",
        filter: &filter,
        state,
        count: cancelled.count,
        next: cancelled.next,
        effect: format!(
            "A cancelled job never runs again.{runs} Jobs that are enqueued after this preview are not selected."
        ),
        limit: ("through", cancelled.last.unwrap_or_default().to_string()),
    };
    Ok(preview.page())
}
