//! `GET /v1/hints` and `GET /v1/history`.

use super::{Hint, MINUTE_MS, MINUTES, Monitor, Series, events};
use crate::access::{Role, Scope};
use crate::error::Error;
use crate::runtime::api::QueryCaller;
use crate::runtime::dashboard::Instant as _;
use crate::runtime::extract::Query;
use crate::types::LogTime;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tokio_util::sync::CancellationToken;
use utoipa::{IntoParams, ToSchema};

/// The number of series in a response, which then has about half a megabyte at most.
const PAGE_LEN: usize = 100;

/// The OpenAPI description of these calls, which each pattern merges into its own.
#[derive(Debug, utoipa::OpenApi)]
#[openapi(paths(hints, events::hint_events, history))]
pub struct ApiDoc;

/// Returns the routes. Their streams end when `drain` is cancelled.
pub(in crate::runtime) fn router(monitor: Monitor, drain: CancellationToken) -> Router {
    let stream = get(events::hint_events).with_state((monitor.clone(), drain));
    Router::new()
        .route("/v1/hints/events", stream)
        .route("/v1/hints", get(hints))
        .route("/v1/history", get(history))
        .with_state(monitor)
}

/// An anomaly with its evidence.
#[derive(Serialize, ToSchema)]
#[schema(as = Hint)]
pub(super) struct HintView {
    /// The name of the rule. Later versions add rules.
    kind: &'static str,
    /// The queue, election or fan-out that it concerns. Empty for nodes and certificates.
    name: String,
    /// The thing that behaves strangely.
    subject: String,
    /// Human-readable description, which continues the subject.
    problem: String,
    /// The evidence in a sentence.
    detail: String,
    /// The advice for an operator.
    remedy: &'static str,
    /// The numbers that the rule has compared.
    #[schema(value_type = BTreeMap<String, u64>)]
    evidence: BTreeMap<&'static str, u64>,
    /// The time at which this process has found it.
    since: String,
}

impl From<Hint> for HintView {
    fn from(hint: Hint) -> Self {
        Self {
            kind: hint.kind,
            name: hint.name,
            subject: hint.subject,
            problem: hint.problem,
            detail: hint.detail,
            remedy: hint.remedy,
            evidence: hint.evidence.into_iter().collect(),
            since: hint.since.rfc3339(),
        }
    }
}

/// All hints on one page.
#[derive(Serialize, ToSchema)]
struct Hints {
    items: Vec<HintView>,
    next_page_token: Option<String>,
}

/// Returns the anomalies that this process has found in its last sample, oldest first.
#[utoipa::path(get, path = "/v1/hints", tag = "container", responses((status = 200, body = Hints)))]
async fn hints(
    State(monitor): State<Monitor>,
    QueryCaller(caller): QueryCaller,
) -> Result<Json<Hints>, Error> {
    caller.require("get_hints", Role::Reader, Scope::Any)?;
    Ok(Json(Hints {
        items: monitor
            .hints(&caller)
            .into_iter()
            .map(HintView::from)
            .collect(),
        next_page_token: None,
    }))
}

/// Selects series.
#[derive(Default, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct HistoryQuery {
    /// Only series of this kind: `queue`, `worker`, `fanout` or `node`.
    kind: Option<String>,
    /// Only the series of this queue or fan-out.
    name: Option<String>,
    /// An opaque string: the `next_page_token` of the previous page.
    page_token: String,
}

/// The numbers of a queue, a worker in a queue, a fan-out or a node. Each list has 60 minutes, from the oldest to the present one.
#[derive(Serialize, ToSchema)]
#[schema(as = Series)]
struct SeriesView {
    kind: &'static str,
    /// The queue or fan-out. Empty for a node.
    name: String,
    /// The name of the worker, or the ID of the node. Otherwise empty.
    part: String,
    /// The time that the samples of each minute cover.
    sampled_ms: Vec<u64>,
    /// For a counter, its increase in each minute. Otherwise, the last value of each minute. Null without a sample.
    #[schema(value_type = BTreeMap<String, Vec<Option<u64>>>)]
    values: BTreeMap<&'static str, Vec<Option<u64>>>,
}

impl From<&Series> for SeriesView {
    fn from(series: &Series) -> Self {
        let column = |name| {
            (
                name,
                (0..MINUTES).map(|at| series.value(name, at)).collect(),
            )
        };
        Self {
            kind: series.key.kind,
            name: series.key.name.clone(),
            part: series.key.part.clone(),
            sampled_ms: Vec::from_iter((0..MINUTES).map(|at| series.sampled_ms(at..at + 1))),
            values: series.columns().map(column).collect(),
        }
    }
}

/// A page of series.
#[derive(Serialize, ToSchema)]
struct HistoryPage {
    /// The start of this process, before which it has no samples.
    started_at: String,
    /// The beginning of the oldest minute.
    first_minute: String,
    items: Vec<SeriesView>,
    /// An opaque string, which is the `page_token` of the next request; null on the last page.
    next_page_token: Option<String>,
}

/// Returns the last hour as this process has sampled it, with one value for each minute. A sidecar takes no samples.
#[utoipa::path(get, path = "/v1/history", tag = "container", params(HistoryQuery), responses((status = 200, body = HistoryPage)))]
async fn history(
    State(monitor): State<Monitor>,
    QueryCaller(caller): QueryCaller,
    Query(query): Query<HistoryQuery>,
) -> Result<Json<HistoryPage>, Error> {
    caller.require("get_history", Role::Reader, Scope::Any)?;
    let mut after = query.page_token.splitn(3, '/');
    let after = [(); 3].map(|()| after.next().unwrap_or_default());
    let (all, now) = monitor.series(&caller, |key| {
        query.kind.as_ref().is_none_or(|kind| kind == key.kind)
            && query.name.as_ref().is_none_or(|name| *name == key.name)
            && [key.kind, key.name.as_str(), key.part.as_str()] > after
    });
    let last = all.get(PAGE_LEN).map(|_| &all[PAGE_LEN - 1].key);
    let first = (now.0 / MINUTE_MS).saturating_sub(MINUTES as u64 - 1);
    Ok(Json(HistoryPage {
        started_at: monitor.started().rfc3339(),
        first_minute: LogTime(first * MINUTE_MS).rfc3339(),
        items: Vec::from_iter(all.iter().take(PAGE_LEN).map(|it| SeriesView::from(&**it))),
        next_page_token: last.map(|key| format!("{}/{}/{}", key.kind, key.name, key.part)),
    }))
}
