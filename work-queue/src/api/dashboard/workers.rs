//! The list of workers, and the page of a worker.

use super::{ROWS, Visitor, encoded, no_such_action, optional, worker_page};
use crate::machine::{Command, Query, WorkerQueue, WorkerState, WorkerView};
use askama::Template;
use axum::response::Response;
use quorate_core::access::Role;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{Form, Instant as _, Number as _, Visit, sentence};
use quorate_core::runtime::extract::{Path, Query as Params};
use quorate_core::runtime::monitor::Hint;
use quorate_core::types::Name;
use serde::Deserialize;
use std::sync::Arc;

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

/// Selects a page of the workers of one queue, or of all workers.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Filter {
    queue: String,
    page_token: String,
}

#[derive(Template)]
#[template(path = "workers.html")]
struct List<'a> {
    visit: &'a Visit,
    queue: Option<Name>,
    workers: Vec<WorkerView>,
    next: Option<Arc<str>>,
    hints: Vec<Hint>,
}

pub(super) async fn list(
    visit: Visitor,
    Params(filter): Params<Filter>,
) -> Result<Response, Error> {
    let queue: Option<Name> = optional("queue", &filter.queue)?;
    let query = Query::Workers {
        after: (!filter.page_token.is_empty()).then(|| filter.page_token.into()),
        limit: ROWS,
        queue: queue.clone(),
    };
    let (workers, next) = visit.query(query).await?.workers()?;
    let mut hints = visit.hints(None);
    hints.retain(|hint| hint.page.starts_with(&worker_page("")));
    let json = [match &queue {
        Some(queue) => format!("/v1/workers?queue={queue}"),
        None => "/v1/workers".to_owned(),
    }];
    let page = List {
        visit: &visit,
        queue,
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
