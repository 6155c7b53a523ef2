//! The pages of the work queue in the dashboard. Like REST, they reach the service only through `authorized`.
//!
//! A page shows counts and at most one page of a list, so its cost does not depend on the number of jobs.

mod attention;
mod batches;
mod dead;
mod job;
mod jobs;
mod pipelines;
mod queues;
mod rows;
mod scan;
mod schedules;
mod workers;

use super::Api;
use crate::machine::{
    Answer, BatchId, Command, Counts, JobId, PipelineView, Query, QueueView, Reply, RunId, State,
};
use axum::Router;
use axum::extract::FromRequestParts;
use axum::response::Redirect;
use axum::routing::{get, post};
use http::request::Parts;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_core::access::Role;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{Dashboard, Visit};
use quorate_core::runtime::extract::Query as Params;
use quorate_core::types::Name;
use serde::Deserialize;
use std::fmt::Display;
use std::ops::Deref;
use std::str::FromStr;
use std::sync::Arc;

/// The number of rows in a list.
const ROWS: u32 = 100;

/// The key and the value of a label.
type Label = (Arc<str>, Arc<str>);

impl Api {
    /// Returns the pages of this API.
    pub fn dashboard(&self) -> Dashboard {
        let routes = Router::new()
            .route("/ui", get(queues::overview))
            .route("/ui/find", get(find))
            .route("/ui/queues", get(queues::list))
            .route("/ui/queues/{queue}", get(queues::show))
            .route("/ui/queues/{queue}/{action}", post(queues::act))
            .route("/ui/queues/{queue}/jobs", get(jobs::list))
            .route("/ui/queues/{queue}/redrive", post(jobs::redrive))
            .route("/ui/queues/{queue}/cancel", post(jobs::cancel))
            .route("/ui/dead", get(dead::list))
            .route("/ui/jobs/{job}", get(job::show))
            .route("/ui/jobs/{job}/logs/{attempt}", get(job::log))
            .route("/ui/jobs/{job}/{action}", post(job::act))
            .route("/ui/schedules", get(schedules::list))
            .route("/ui/workers", get(workers::list))
            .route("/ui/worker", get(workers::show))
            .route("/ui/worker/{action}", post(workers::act))
            .route("/ui/batches", get(batches::list))
            .route("/ui/batches/{batch}", get(batches::show))
            .route("/ui/batches/{batch}/cancel", post(batches::cancel))
            .route("/ui/pipelines", get(pipelines::list))
            .route("/ui/pipelines/{pipeline}", get(pipelines::show))
            .route(
                "/ui/pipelines/{pipeline}/runs/{run}",
                get(pipelines::show_run),
            )
            .route(
                "/ui/pipelines/{pipeline}/runs/{run}/{action}",
                post(pipelines::act),
            );
        let sections = [
            ("Overview", "/ui"),
            ("Queues", "/ui/queues"),
            ("Workers", "/ui/workers"),
            ("Batches", "/ui/batches"),
            ("Pipelines", "/ui/pipelines"),
            ("Schedules", "/ui/schedules"),
        ];
        Dashboard::new(
            routes.with_state(self.clone()),
            &sections,
            "a name or an ID",
        )
    }
}

/// A visit of a page, with access to the API on behalf of its user. It dereferences to the [`Visit`].
struct Visitor {
    api: Api,
    visit: Visit,
}

impl FromRequestParts<Api> for Visitor {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Error> {
        let (visit, api) = (Visit::from_request_parts(parts, api).await?, api.clone());
        Ok(Self { api, visit })
    }
}

impl Deref for Visitor {
    type Target = Visit;

    fn deref(&self) -> &Visit {
        &self.visit
    }
}

impl Visitor {
    async fn query(&self, query: Query) -> Result<Answer, Error> {
        self.api.query(&self.caller, query).await
    }

    async fn execute(&self, command: Command) -> Result<Reply, Error> {
        self.api.execute(&self.caller, command).await
    }

    async fn queue(&self, name: &Name) -> Result<QueueView, Error> {
        let queue = name.clone();
        self.query(Query::Queue { queue }).await?.queue()
    }

    async fn pipeline(&self, name: &Name, version: Option<u64>) -> Result<PipelineView, Error> {
        let pipeline = name.clone();
        let query = Query::Pipeline { pipeline, version };
        self.query(query).await?.pipeline()
    }
}

/// Selects a page of a list.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Paging {
    page_token: String,
}

/// Parses a field that may be empty.
fn optional<T: FromStr<Err: Display>>(field: &str, text: &str) -> Result<Option<T>, Error> {
    let value = Some(text.trim()).filter(|text| !text.is_empty());
    let value = value.map(str::parse).transpose();
    value.map_err(|error| Error::invalid(format!("{field}: {error}")))
}

/// Percent-encodes a text for use in a URL.
fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// Returns the path of the page of a worker. Its name is in the query, because it can be any text, such as `..`.
pub(crate) fn worker_page(name: &str) -> String {
    format!("/ui/worker?name={}", encoded(name))
}

/// Returns the counts in the order in which the pages show them.
fn by_state(counts: &Counts) -> [(State, u64); 7] {
    [
        (State::Ready, counts.ready),
        (State::Delayed, counts.delayed),
        (State::Blocked, counts.blocked),
        (State::Leased, counts.leased),
        (State::Dead, counts.dead),
        (State::Completed, counts.completed),
        (State::Cancelled, counts.cancelled),
    ]
}

/// Returns the name of a value in the API, in separate words.
fn word(value: &impl serde::Serialize) -> String {
    let name = serde_json::to_string(value).unwrap_or_default();
    name.trim_matches('"').replace('_', " ")
}

/// Returns the CSS class for the state of a batch, run or stage.
fn class(state: &impl serde::Serialize) -> &'static str {
    match &*word(state) {
        "running" | "joining" => "leased",
        "held" => "warn",
        "completed" => "completed",
        "dead" => "dead",
        "cancelled" => "cancelled",
        _ => "ready",
    }
}

fn no_such_action() -> Error {
    Error::not_found("there is no such action")
}

#[derive(Deserialize)]
struct Find {
    q: String,
}

async fn find(visit: Visitor, Params(Find { q }): Params<Find>) -> Result<Redirect, Error> {
    let text = q.trim();
    let path = if let Ok(job) = text.parse::<JobId>() {
        format!("/ui/jobs/{job}")
    } else if let Ok(batch) = text.parse::<BatchId>() {
        format!("/ui/batches/{batch}")
    } else if let Ok(run) = text.parse::<RunId>() {
        let pipeline = pipelines::of_run(&visit, run).await?;
        format!("/ui/pipelines/{pipeline}/runs/{run}")
    } else if let Ok(name) = Name::new(text) {
        match is_only_a_pipeline(&visit, &name).await {
            true => format!("/ui/pipelines/{name}"),
            false => format!("/ui/queues/{name}"),
        }
    } else {
        return Err(Error::invalid(
            "enter the name of a queue or pipeline, or the ID of a job, batch or run",
        ));
    };
    Ok(Redirect::to(&path))
}

/// Whether the user can read a pipeline with this name, but no queue. Errors are left to the page that the search opens.
async fn is_only_a_pipeline(visit: &Visitor, name: &Name) -> bool {
    visit.may(Role::Reader, name.as_str())
        && visit.pipeline(name, None).await.is_ok()
        && visit.queue(name).await.is_err()
}
