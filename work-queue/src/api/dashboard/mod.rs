//! The pages of the work queue in the dashboard. Like REST, they reach the service only through `authorized`.
//!
//! A page shows counts and at most one page of a list, so its cost does not depend on the number of jobs. Only a search and
//! the causes examine many jobs. They have a time limit, and the updates of an open page do not repeat them.

mod attention;
mod batches;
mod bulk;
mod causes;
mod dead;
mod filter;
mod find;
mod job;
mod jobs;
mod json;
mod pipelines;
mod queues;
mod rows;
mod scan;
mod schedules;
mod selection;
mod workers;

pub(crate) use attention::{DEAD_JOBS, DEAD_LETTERS};
pub(crate) use causes::{dead_letters, deletion};

use super::Api;
use crate::machine::{Answer, Command, Counts, PipelineView, Query, QueueView, Reply, State};
use crate::service::RequestContext;
use axum::Router;
use axum::extract::FromRequestParts;
use axum::routing::{get, post};
use http::header::ACCEPT;
use http::request::Parts;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{Dashboard, Visit};
use quorate_core::types::Name;
use serde::Deserialize;
use std::fmt::Display;
use std::ops::Deref;
use std::str::FromStr;
use std::time::Duration;

/// The number of rows in a list.
const ROWS: u32 = 100;

/// The time after which a search, a grouping or a preview sends no further query, and says where it has stopped. Few users would
/// wait longer.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(20);

/// The limit on one query that examines many jobs. The leader spends about three seconds on it.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

impl Api {
    /// Returns the pages of this API.
    pub fn dashboard(&self) -> Dashboard {
        let routes = Router::new()
            .route("/ui", get(queues::overview))
            .route("/ui/find", get(find::find))
            .route("/ui/queues", get(queues::list))
            .route("/ui/queues/{queue}", get(queues::show))
            .route("/ui/queues/{queue}/{action}", post(queues::act))
            .route("/ui/queues/{queue}/jobs", get(jobs::list))
            .route("/ui/queues/{queue}/redrive", post(bulk::redrive))
            .route("/ui/queues/{queue}/cancel", post(bulk::cancel))
            .route("/ui/queues/{queue}/causes", get(causes::show))
            .route("/ui/selection", post(selection::act))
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
            "a name, an ID or a text",
        )
    }
}

/// A visit of a page, with access to the API on behalf of its user. It dereferences to the [`Visit`].
struct Visitor {
    api: Api,
    visit: Visit,
    /// Whether the request is an update of a page that the browser already shows.
    is_update: bool,
}

impl FromRequestParts<Api> for Visitor {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Error> {
        let accepted = parts.headers.get(ACCEPT);
        let is_update = accepted.is_some_and(|kind| kind == "text/event-stream");
        Ok(Self {
            api: api.clone(),
            visit: Visit::from_request_parts(parts, api).await?,
            is_update,
        })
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

    /// Executes a query that may examine many jobs.
    async fn search(&self, query: Query) -> Result<Answer, Error> {
        let caller = RequestContext {
            timeout: SEARCH_TIMEOUT,
            ..self.caller.clone()
        };
        self.api.query(&caller, query).await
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
