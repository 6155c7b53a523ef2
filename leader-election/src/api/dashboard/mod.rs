//! The pages of elections in the dashboard. Like REST, they reach the service only through `authorized`.

mod hints;

use super::Api;
use crate::machine::{
    Cause, Command, ElectionPage, ElectionSummary, ElectionView, Leaderships, Phase, Query, Tenure,
    TransferStarted,
};
use crate::service::RequestContext;
use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::response::{Redirect, Response};
use axum::routing::{get, post};
use quorate_core::access::Role;
use quorate_core::error::{Code, Error};
use quorate_core::runtime::dashboard::{
    Axis, Dashboard, Form, Html, Instant as _, Number as _, Visit, bar,
};
use quorate_core::runtime::extract::{Path, Query as Parameters};
use quorate_core::runtime::monitor::{Hint, Sampler};
use quorate_core::types::{FencingToken, LogTime, Name};
use serde::Deserialize;
use std::collections::BTreeMap;

/// The limit on the leaderships in the timeline and in the table of a page.
const TENURES_MAX: usize = 20;

impl Api {
    /// Returns the pages and the sampler of this API.
    pub fn dashboard(&self) -> Dashboard {
        let routes = Router::new()
            .route("/ui", get(list))
            .route("/ui/find", get(find))
            .route("/ui/elections/{election}", get(show))
            .route("/ui/elections/{election}/transfer", post(transfer))
            .with_state(self.clone());
        let api = self.clone();
        let sample = move || {
            let api = api.clone();
            async move {
                let query = Query::Leaderships {
                    election: None,
                    within_ms: hints::WINDOW_MS,
                };
                let answer = api.service.query(&RequestContext::default(), query).await?;
                Leaderships::try_from(answer)
            }
        };
        Dashboard::new(routes, &[("Elections", "/ui")], "an election").with_sampler(Sampler::new(
            hints::KINDS,
            sample,
            hints::examine,
        ))
    }

    async fn page(&self, visit: &Visit, query: &ListQuery) -> Result<ElectionPage, Error> {
        let query = Query::Elections {
            page_token: query.page_token.clone(),
            prefix: query.prefix.as_str().into(),
            page_size: 0,
        };
        self.service.query(&visit.caller, query).await?.try_into()
    }
}

/// Returns the reason why a leadership has ended, as a clause.
fn explain(cause: Cause) -> &'static str {
    match cause {
        Cause::Resigned => "the leader resigned",
        Cause::Drained => "the leader stopped on request",
        Cause::Left => "the leader left the election",
        Cause::Closed => "the session was closed",
        Cause::Expired => "the session expired",
        Cause::Revoked => "the lease was revoked",
        Cause::Forced => "an operator ended it by force",
    }
}

/// Returns the CSS class of the state of an election in a list.
fn class(item: &ElectionSummary, hints: &[Hint]) -> &'static str {
    match item.leader.as_ref().map(|leader| &leader.phase) {
        _ if hints.iter().any(|hint| hint.name == item.election.as_str()) => "warn",
        Some(Phase::Leading) => "held",
        Some(_) => "delayed",
        None => "vacant",
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ListQuery {
    page_token: Option<Name>,
    #[serde(alias = "q")]
    prefix: String,
}

#[derive(Template)]
#[template(path = "elections.html")]
struct List<'a> {
    visit: &'a Visit,
    prefix: &'a str,
    page: ElectionPage,
    hints: Vec<Hint>,
    cluster: Html,
}

async fn list(
    State(api): State<Api>,
    visit: Visit,
    Parameters(query): Parameters<ListQuery>,
) -> Result<Response, Error> {
    let (page, cluster) = futures::join!(api.page(&visit, &query), visit.cluster_summary());
    let list = List {
        visit: &visit,
        prefix: &query.prefix,
        page: page?,
        hints: visit.hints(None),
        cluster,
    };
    let json = ["/v1/elections", "/v1/hints"].map(String::from);
    Ok(visit.page("Elections", "Elections", &json, &list))
}

async fn find(
    State(api): State<Api>,
    visit: Visit,
    Parameters(mut query): Parameters<ListQuery>,
) -> Result<Redirect, Error> {
    query.prefix = query.prefix.trim().to_owned();
    let prefix = Name::new(&query.prefix).map_err(|error| Error::invalid(error.to_string()))?;
    Ok(Redirect::to(
        &match &api.page(&visit, &query).await?.items[..] {
            [only] => format!("/ui/elections/{}", only.election),
            _ => format!("/ui?prefix={prefix}"),
        },
    ))
}

#[derive(Template)]
#[template(path = "election.html")]
struct Page<'a> {
    visit: &'a Visit,
    view: ElectionView,
    /// The recent leaderships. `None` in a sidecar, which cannot read them.
    recent: Option<Leaderships>,
    /// The first page of all elections.
    others: ElectionPage,
    hints: Vec<Hint>,
    own_hints: Vec<Hint>,
}

impl Page<'_> {
    /// Returns the recent leaderships, newest first, each with the time without a leader that has preceded it.
    fn tenures(&self) -> Vec<(&Tenure, Option<u64>)> {
        let items = self.recent.as_ref().map_or(&[][..], |it| &it.items);
        let vacant_ms = |at: usize| {
            Some(
                items[at]
                    .since
                    .saturating_ms_since(items.get(at + 1)?.ended?.0),
            )
        };
        Vec::from_iter((0..items.len().min(TENURES_MAX)).map(|at| (&items[at], vacant_ms(at))))
    }

    fn end(&self, tenure: &Tenure) -> LogTime {
        tenure.ended.map_or(self.view.as_of, |(end, _)| end)
    }

    fn lasted_ms(&self, tenure: &Tenure) -> u64 {
        self.end(tenure).saturating_ms_since(tenure.since)
    }

    fn axis(&self) -> Axis {
        let first = self.tenures().last().map(|(tenure, _)| tenure.since);
        Axis::new(first.unwrap_or_default(), self.view.as_of)
    }

    /// Returns the rows of the timeline: a candidate, its time as the leader, and the class, position and width of each bar.
    fn lanes(&self) -> Vec<Lane<'_>> {
        let (axis, mut lanes) = (self.axis(), BTreeMap::new());
        for (tenure, _) in self.tenures() {
            let lane = lanes.entry(&tenure.candidate).or_insert_with(|| Lane {
                candidate: &tenure.candidate,
                led_ms: 0,
                bars: Vec::new(),
            });
            let (x, width) = axis.period(tenure.since, self.end(tenure));
            let cause = tenure.ended.map(|(_, cause)| cause);
            lane.led_ms += self.lasted_ms(tenure);
            lane.bars.push(Period {
                class: cause.map_or("solid", |_| "past"),
                x,
                width,
                is_lost: cause.is_some_and(|cause| !cause.is_voluntary()),
            });
        }
        lanes.into_values().collect()
    }

    /// Returns the state of a transfer or revocation.
    fn phase(&self) -> Option<String> {
        match &self.view.leader.as_ref()?.phase {
            Phase::Leading => None,
            Phase::Draining { to, .. } => {
                Some(format!("It finishes its work, and then {to} leads."))
            }
            Phase::Revoking { .. } => {
                Some("Its lease is revoked, and cannot be renewed.".to_owned())
            }
        }
    }

    fn leads(&self, candidate: &Name) -> bool {
        (self.view.leader.as_ref()).is_some_and(|leader| leader.candidate == *candidate)
    }

    fn can_transfer(&self) -> bool {
        self.view.candidates.len() > 1
            && self.visit.may(Role::Operator, self.view.election.as_str())
    }
}

struct Lane<'a> {
    candidate: &'a Name,
    led_ms: u64,
    bars: Vec<Period>,
}

struct Period {
    class: &'static str,
    x: f64,
    width: f64,
    is_lost: bool,
}

async fn show(
    State(api): State<Api>,
    visit: Visit,
    Path(election): Path<Name>,
) -> Result<Response, Error> {
    let state = Query::Election {
        election: election.clone(),
    };
    let view = api.service.query(&visit.caller, state).await?.try_into()?;
    let recent = match api.leaderships(&visit.caller, election.clone()).await {
        Err(error) if error.code == Code::Unimplemented => None,
        recent => Some(recent?),
    };
    let page = Page {
        visit: &visit,
        view,
        recent,
        others: api.page(&visit, &ListQuery::default()).await?,
        hints: visit.hints(None),
        own_hints: visit.hints(Some(election.as_str())),
    };
    let json = ["", "/leaderships"].map(|end| format!("/v1/elections/{election}{end}"));
    Ok(visit.page(election.as_str(), "Elections", &json, &page))
}

#[derive(Deserialize)]
struct Transfer {
    to: Name,
    drain_s: u64,
    /// The leadership that the page has shown.
    fencing_token: u64,
}

async fn transfer(
    State(api): State<Api>,
    visit: Visit,
    Path(election): Path<Name>,
    Form(form): Form<Transfer>,
) -> Result<Response, Error> {
    let path = format!("/ui/elections/{election}");
    let transfer = Command::Transfer {
        election,
        to: form.to,
        drain_ms: form.drain_s.saturating_mul(1000),
        token: Some(FencingToken(form.fencing_token)),
    };
    let executed = api.service.execute(&visit.caller, transfer).await?;
    let TransferStarted { from, to, .. } = executed.reply.try_into()?;
    Ok(visit.done(
        format!("The transfer from {from} to {to} has begun."),
        &path,
    ))
}
