//! The pages of fan-outs in the dashboard. They change nothing.

mod hints;

use super::Api;
use crate::definition::FanoutSpec;
use crate::pool::{TargetHealth, TargetView};
use crate::root::{ShardView, TargetsView};
use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::response::{Redirect, Response};
use axum::routing::get;
use quorate_core::access::Role;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{Dashboard, Html, Number, Plot, Shape, Visit, chart, spark};
use quorate_core::runtime::extract::{Path, Query};
use quorate_core::runtime::monitor::{Hint, MINUTES, Sampler, Series, last};
use quorate_core::types::Name;
use serde::Deserialize;
use std::sync::Arc;

/// The largest number of shards that a page shows. If there are more, those with a problem come first.
const SHARDS_MAX: usize = 100;

/// The minutes over which rates and shares are computed.
const RECENT_MINUTES: usize = 5;

impl Api {
    /// Returns the pages and the sampler of this API.
    pub fn dashboard(&self) -> Dashboard {
        let routes = Router::new()
            .route("/ui", get(list))
            .route("/ui/find", get(find))
            .route("/ui/fanouts/{fanout}", get(show))
            .with_state(self.clone());
        let root = Arc::clone(&self.root);
        let sample = move || {
            let views = Vec::from_iter(root.fanouts().iter().map(|fanout| fanout.targets()));
            std::future::ready(Ok(views))
        };
        let sampler = Sampler::new(hints::KINDS, sample, |views, history| {
            hints::examine(views, history)
        });
        Dashboard::new(routes, &[("Fan-outs", "/ui")], "a fan-out").with_sampler(sampler)
    }
}

/// The recent requests of a fan-out.
struct Traffic(Option<Arc<Series>>);

impl Traffic {
    fn of(visit: &Visit, fanout: &Name) -> Self {
        Self(visit.series("fanout", Some(fanout.as_str())).pop())
    }

    fn sum(&self, column: &str) -> u64 {
        (self.0.as_ref()).map_or(0, |it| it.sum(column, last(RECENT_MINUTES)))
    }

    fn requests(&self) -> u64 {
        self.sum("complete") + self.sum("partial") + self.sum("failed")
    }

    fn per_second(&self) -> String {
        let ms = self
            .0
            .as_ref()
            .map(|it| it.sampled_ms(last(RECENT_MINUTES)));
        format!(
            "{:.1}",
            self.requests() as f64 * 1000.0 / ms.unwrap_or(1).max(1) as f64
        )
    }

    fn share(&self, column: &str) -> String {
        self.sum(column).share_of(self.requests())
    }

    fn rates(&self, column: &str) -> Vec<Option<f64>> {
        (self.0.as_ref()).map_or(vec![None; MINUTES], |it| it.rates(column))
    }

    /// Returns a column in percent of the sum of others, for each minute.
    fn percents(&self, column: &str, of: &[&str]) -> Vec<Option<f64>> {
        let percent = |minute| {
            let series = self.0.as_ref()?;
            let total: u64 = of.iter().filter_map(|it| series.value(it, minute)).sum();
            Some(series.value(column, minute)? as f64 * 100.0 / total.max(1) as f64)
        };
        (0..MINUTES).map(percent).collect()
    }

    fn spark(&self) -> Html {
        spark(&self.rates("calls"))
    }
}

struct Row {
    name: Name,
    class: &'static str,
    shards: usize,
    traffic: Traffic,
}

#[derive(Template)]
#[template(path = "fanouts.html")]
struct List<'a> {
    visit: &'a Visit,
    rows: Vec<Row>,
    hints: Vec<Hint>,
}

async fn list(State(api): State<Api>, visit: Visit) -> Response {
    let (mut fanouts, hints) = (api.root.fanouts(), visit.hints(None));
    fanouts.retain(|fanout| visit.may(Role::Reader, fanout.name().as_str()));
    let rows = fanouts.iter().map(|fanout| Row {
        name: fanout.name().clone(),
        class: match hints.iter().any(|hint| hint.name == fanout.name().as_str()) {
            true => "warn",
            false => "held",
        },
        shards: fanout.spec().shards.len(),
        traffic: Traffic::of(&visit, fanout.name()),
    });
    let list = List {
        visit: &visit,
        rows: rows.collect(),
        hints,
    };
    let json = ["/v1/fanouts", "/v1/hints", "/v1/history?kind=fanout"].map(String::from);
    visit.page("Fan-outs", "Fan-outs", &json, &list)
}

#[derive(Deserialize)]
struct Find {
    q: String,
}

async fn find(Query(Find { q }): Query<Find>) -> Result<Redirect, Error> {
    let name = Name::new(q.trim())?;
    Ok(Redirect::to(&format!("/ui/fanouts/{name}")))
}

#[derive(Template)]
#[template(path = "fanout.html")]
struct Page<'a> {
    visit: &'a Visit,
    spec: &'a FanoutSpec,
    view: &'a TargetsView,
    /// The shards that the page shows, and whether each is slow.
    shards: Vec<(&'a ShardView, bool)>,
    traffic: Traffic,
    hints: Vec<Hint>,
}

impl Page<'_> {
    /// Returns the position of a latency in percent. The axis is logarithmic, from 0.1 ms to twice the timeout.
    fn x(&self, us: impl Number) -> f64 {
        let decades = |us: f64| (us / 100.0).max(1.0).log10();
        let share = decades(us.whole() as f64) / decades(self.timeout_us().max(1000) as f64 * 2.0);
        (share.min(1.0) * 10_000.0).round() / 100.0
    }

    fn timeout_us(&self) -> u64 {
        self.spec.timeout_ms.saturating_mul(1000)
    }

    /// Returns the powers of ten on the axis.
    fn ticks(&self) -> Vec<(f64, String)> {
        let powers = (3..9).map(|power| 10_u64.pow(power));
        let shown = powers.filter(|us| *us <= self.timeout_us());
        shown.map(|us| (self.x(us), us.micros())).collect()
    }

    fn charts(&self) -> [Html; 2] {
        let percents = |column| {
            self.traffic
                .percents(column, &["complete", "partial", "failed"])
        };
        let incomplete = [
            Plot("partial", "f-warn", Shape::Bars, percents("partial")),
            Plot("failed", "f-dead", Shape::Bars, percents("failed")),
        ];
        let hedges = self.traffic.percents("hedges", &["calls"]);
        let budget = hedges
            .iter()
            .map(|it| it.map(|_| self.view.hedge_budget * 100.0));
        let hedges = [
            Plot("budget", "l-ink", Shape::Line, budget.collect()),
            Plot("hedges", "f-ready", Shape::Area, hedges),
        ];
        [
            chart("Incomplete answers", "%", &incomplete),
            chart("Hedged calls", "%", &hedges),
        ]
    }
}

/// Returns the class and the text of the state of a replica.
fn health(replica: &TargetView, is_slow: &bool) -> (&'static str, &'static str) {
    match replica.health {
        TargetHealth::Healthy if *is_slow => ("warn", "slow"),
        TargetHealth::Healthy => ("held", "healthy"),
        TargetHealth::Failing => ("warn", "failing"),
        TargetHealth::Ejected => ("dead", "ejected"),
    }
}

/// Returns a part of a definition as it is written.
fn written(part: &impl serde::Serialize) -> String {
    let text = serde_json::to_string(part).unwrap_or_default();
    text.trim_matches('"').to_owned()
}

async fn show(
    State(api): State<Api>,
    visit: Visit,
    Path(name): Path<Name>,
) -> Result<Response, Error> {
    let fanout = api.read(&visit.caller, &name).await?;
    let view = fanout.targets();
    let slow = hints::stragglers(&view);
    let slow = std::collections::BTreeSet::from_iter(slow.iter().map(|it| &it.0.shard));
    let mut shards = Vec::from_iter(view.shards.iter().map(|it| (it, slow.contains(&it.shard))));
    if shards.len() > SHARDS_MAX {
        let is_healthy = |replica: &TargetView| replica.health == TargetHealth::Healthy;
        shards.sort_by_key(|(shard, is_slow)| !is_slow && shard.replicas.iter().all(is_healthy));
        shards.truncate(SHARDS_MAX);
    }
    let page = Page {
        visit: &visit,
        spec: fanout.spec(),
        view: &view,
        shards,
        traffic: Traffic::of(&visit, &name),
        hints: visit.hints(Some(name.as_str())),
    };
    let json = [
        format!("/v1/fanouts/{name}/targets"),
        format!("/v1/history?name={name}"),
    ];
    Ok(visit.page(name.as_str(), "Fan-outs", &json, &page))
}
