//! The list of workers, and the page of a worker.

use super::{ROWS, Visitor, encoded, no_such_action, optional, worker_page};
use crate::machine::{
    Command, Query, Resources, Stage, WorkerQueue, WorkerState, WorkerView, limits,
};
use askama::Template;
use axum::response::Response;
use quorate_core::access::Role;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{Form, Instant as _, Number as _, Visit, sentence};
use quorate_core::runtime::extract::{Path, Query as Params};
use quorate_core::runtime::monitor::Hint;
use quorate_core::types::Name;
use serde::Deserialize;
use std::borrow::Borrow;
use std::sync::Arc;

/// The limit on the rows of one worker in the list. Its page has all its queues.
const QUEUES_MAX: usize = 10;

/// Returns the CSS class and the name of the state of a worker in a queue.
pub(super) fn state(worker: &WorkerView, record: &WorkerQueue) -> (&'static str, &'static str) {
    match record.state {
        WorkerState::Quarantined => ("dead", "quarantined"),
        WorkerState::Probation => ("warn", "on probation"),
        WorkerState::Active if record.running > 0 => ("leased", "busy"),
        WorkerState::Active if worker.sessions == 0 => ("cancelled", "stopped"),
        WorkerState::Active => ("ready", "idle"),
    }
}

fn has_stopped(worker: &WorkerView) -> bool {
    worker.sessions == 0 && worker.jobs.is_empty()
}

/// Returns the resources of a worker for a list, without the hashes of its commands.
pub(super) fn resources(worker: &WorkerView) -> Resources {
    let all = worker.provides.clone().into_iter();
    all.filter(|(name, _)| &**name != Stage::COMMANDS).collect()
}

/// Selects a page of the active or the stopped workers, either of one queue or of all.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Filter {
    queue: String,
    stopped: bool,
    page_token: String,
}

#[derive(Template)]
#[template(path = "workers.html")]
struct List<'a> {
    visit: &'a Visit,
    queue: Option<Name>,
    shows_stopped: bool,
    /// The numbers of active and of stopped workers, if all were read.
    counts: Option<(usize, usize)>,
    workers: Vec<WorkerView>,
    next: Option<Arc<str>>,
    hints: Vec<Hint>,
}

impl List<'_> {
    /// Returns the path of the list of the stopped or the active workers.
    fn path(&self, stopped: impl Borrow<bool>) -> String {
        let (queue, stopped) = (
            self.queue.as_ref().map_or("", Name::as_str),
            stopped.borrow(),
        );
        format!("/ui/workers?queue={queue}&stopped={stopped}")
    }
}

pub(super) async fn list(
    visit: Visitor,
    Params(filter): Params<Filter>,
) -> Result<Response, Error> {
    let queue: Option<Name> = optional("queue", &filter.queue)?;
    let is_first = filter.page_token.is_empty();
    // The page reads more workers than it shows, because most may have stopped.
    let query = Query::Workers {
        after: (!is_first).then(|| filter.page_token.into()),
        limit: limits::PAGE_MAX,
        queue: queue.clone(),
    };
    let (mut workers, mut next) = visit.query(query).await?.workers()?;
    let stopped = workers.iter().filter(|it| has_stopped(it)).count();
    let counts = (is_first && next.is_none()).then_some((workers.len() - stopped, stopped));
    workers.retain(|worker| has_stopped(worker) == filter.stopped);
    if workers.len() > ROWS as usize {
        workers.truncate(ROWS as usize);
        next = workers.last().map(|worker| Arc::clone(&worker.name));
    }
    let mut hints = visit.hints(None);
    hints.retain(|hint| hint.page.starts_with(&worker_page("")));
    let json = [match &queue {
        Some(queue) => format!("/v1/workers?queue={queue}"),
        None => "/v1/workers".to_owned(),
    }];
    let page = List {
        visit: &visit,
        queue,
        shows_stopped: filter.stopped,
        counts,
        workers,
        next,
        hints,
    };
    Ok(visit.page("Workers", "Workers", &json, &page))
}

#[derive(Template)]
#[template(path = "worker.html")]
struct Page<'a> {
    visit: &'a Visit,
    worker: &'a WorkerView,
    hints: Vec<Hint>,
}

impl Page<'_> {
    /// Returns the number of its running jobs. The view of a worker lists only the first ones.
    fn running(&self) -> usize {
        let records = self.worker.queues.iter();
        records.map(|record| record.running as usize).sum()
    }

    /// Returns the queues that the user operates, and whether the worker is active in each.
    fn operated(&self) -> Vec<(&WorkerQueue, bool)> {
        let records = self.worker.queues.iter();
        let records = records.filter(|it| self.visit.may(Role::Operator, it.queue.as_str()));
        records
            .map(|it| (it, it.state == WorkerState::Active))
            .collect()
    }
}

#[derive(Deserialize)]
pub(super) struct Named {
    name: String,
}

pub(super) async fn show(
    visit: Visitor,
    Params(Named { name }): Params<Named>,
) -> Result<Response, Error> {
    let json = [format!("/v1/workers/{}", encoded(&name))];
    let query = Query::Worker {
        worker: name.into(),
    };
    let worker = visit.query(query).await?.worker()?;
    let mut hints = visit.hints(None);
    hints.retain(|hint| hint.page == worker_page(&worker.name));
    let page = Page {
        visit: &visit,
        worker: &worker,
        hints,
    };
    Ok(visit.page(&worker.name, "Workers", &json, &page))
}

#[derive(Deserialize)]
pub(super) struct InQueue {
    name: String,
    queue: Name,
}

pub(super) async fn act(
    visit: Visitor,
    Path(action): Path<String>,
    Form(InQueue { name, queue }): Form<InQueue>,
) -> Result<Response, Error> {
    let (path, worker) = (worker_page(&name), Arc::from(name));
    let (outcome, command) = match &*action {
        "quarantine" => (
            format!("The worker receives no more jobs of {queue}."),
            Command::QuarantineWorker {
                queue,
                worker,
                reason: "".into(),
            },
        ),
        "release" => (
            format!("The worker receives jobs of {queue} again."),
            Command::ReleaseWorker { queue, worker },
        ),
        _ => return Err(no_such_action()),
    };
    visit.execute(command).await?;
    Ok(visit.done(outcome, &path))
}
