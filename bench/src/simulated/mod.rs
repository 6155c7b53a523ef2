//! The experiments of *The Tail at Scale* (Dean and Barroso, CACM 2/2013) with the gather engine in simulated time.
//!
//! The engine is the one that production runs. Only the leaves, the clock and the balancer are simulated, so the
//! results follow from the seed and are the same on every machine.

mod latency;
mod policies;
mod run;
pub(crate) mod tied;

pub(crate) use latency::Latency;
pub(crate) use policies::{Line, Policy, Row, Table, quantile, table};

use crate::output::{columns, row};
use quorate_scatter_gather::gather::HedgePolicy;
use run::{Setting, run};
use serde::Serialize;
use std::time::Duration;

/// The results of `quorate bench scatter simulated`.
#[derive(Debug, Serialize)]
pub(crate) struct Simulated {
    pub(crate) tables: Vec<Table>,
    pub(crate) all_slower: Overload,
}

/// Measures each policy in the same setting.
fn compare(policies: Vec<Policy>, setting: &Setting) -> Vec<Line> {
    let measure = |policy: Policy| {
        let results = run(&Setting {
            hedge: policy.hedge,
            budget: policy.budget,
            burst: policy.burst,
            ..setting.clone()
        });
        let row = Row::new(
            |q| quantile(&results.times_ms, q),
            results.extra(0..usize::MAX),
        );
        policy.line(&setting.latency, setting.shards, row)
    };
    policies.into_iter().map(measure).collect()
}

/// The example of the paper: `shards` shards with two replicas on 100 servers.
pub(crate) fn tail_at_scale(shards: u32, requests: u32, seed: u64) -> Table {
    let setting = Setting {
        shards,
        servers: 100.min(shards),
        replicas: 2,
        gap: Duration::from_millis(20),
        // Each server must respond a few thousand times before the measurement.
        warm_up: 500,
        requests,
        ..Setting::new(Latency::paper(), seed)
    };
    Table {
        title: format!("The Tail at Scale: all of {shards} shards, {requests} requests"),
        lines: compare(Policy::paper(shards), &setting),
    }
}

/// The benchmark of bhope/hedge: single calls with 5 % stragglers and at most two hedges, each to a different replica
/// of three.
pub(crate) fn stragglers(requests: u32, seed: u64) -> Table {
    let setting = Setting {
        servers: 3,
        replicas: 3,
        gap: Duration::from_millis(5),
        warm_up: 2_000,
        requests,
        ..Setting::new(Latency::stragglers(), seed)
    };
    Table {
        title: format!("Stragglers, compared with bhope/hedge: {requests} single calls"),
        lines: compare(Policy::stragglers(), &setting),
    }
}

/// Hedges per call while all leaves become ten times slower and stay so.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Overload {
    /// In the ten seconds before.
    before: f64,
    /// In the first two seconds.
    first_two_seconds: f64,
    /// In the next eight seconds.
    until_ten_seconds: f64,
    /// In the ten seconds after these, when the new latency has become the expected one.
    ten_seconds_later: f64,
    /// The maximum of any ten consecutive seconds, including saved hedges.
    most_in_ten_seconds: f64,
}

/// Seconds of simulated time before all leaves become slower.
const CALM_SECONDS: usize = 20;

/// Simulates 100 shards and 50 requests per second with the default policy and budget.
pub(crate) fn all_slower(seed: u64) -> Overload {
    let results = run(&Setting {
        shards: 100,
        servers: 100,
        replicas: 2,
        hedge: Some(HedgePolicy::default()),
        gap: Duration::from_millis(20),
        warm_up: 1_000,
        requests: 2_500,
        slower: Some((Duration::from_secs(CALM_SECONDS as u64), 10.0)),
        ..Setting::new(Latency::paper(), seed)
    });
    let extra = |from: usize, to: usize| results.extra(CALM_SECONDS + from..CALM_SECONDS + to);
    let windows = 0..results.seconds.len().saturating_sub(9);
    let windows = windows.map(|second| results.extra(second..second + 10));
    Overload {
        before: results.extra(CALM_SECONDS - 10..CALM_SECONDS),
        first_two_seconds: extra(0, 2),
        until_ten_seconds: extra(2, 10),
        ten_seconds_later: extra(10, 20),
        most_in_ten_seconds: windows.fold(0.0, f64::max),
    }
}

/// Formats the results as columns.
pub(crate) fn results(results: &Simulated) -> String {
    let slower = &results.all_slower;
    let rows = [
        ("ten seconds before", slower.before),
        ("first two seconds", slower.first_two_seconds),
        ("next eight seconds", slower.until_ten_seconds),
        ("next ten seconds", slower.ten_seconds_later),
        ("maximum of any ten seconds", slower.most_in_ten_seconds),
    ];
    let rows = rows.map(|(when, extra)| row![when, format!("{:.2} %", extra * 100.0)]);
    format!(
        "{}\nhedges per call while all leaves become ten times slower\n{}",
        table(&results.tables),
        columns(1, &rows)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn near(what: &str, a: f64, b: f64, within: f64) {
        assert!((a / b - 1.0).abs() <= within, "{what}: {a} should be {b}");
    }

    /// Proves that the engine behaves as the closed form predicts, within the noise of a short run.
    #[test]
    #[ignore = "takes minutes without optimization; `make soak` runs it"]
    fn soak_the_tail_at_scale_in_small() {
        let results = tail_at_scale(100, 10_000, 1);
        // Each server responds once per request. Too few responses are above the 99th percentile for an exact
        // threshold, so only the load of the last policy is checked.
        for line in &results.lines[..3] {
            let closed = line.closed.unwrap();
            near(&line.policy, line.measured.p50, closed.p50, 0.05);
            near(&line.policy, line.measured.p95, closed.p95, 0.05);
            near(&line.policy, line.measured.p99, closed.p99, 0.15);
            let extra = line.measured.extra - closed.extra;
            assert!(extra.abs() < 0.003, "{line:?}");
        }
        assert!(results.lines[3].measured.extra < 0.02, "{results:?}");
    }

    /// Proves that two hedges within a budget of 8 % reduce the tail of the stragglers to the published values.
    #[test]
    fn stragglers_are_hedged_within_the_budget() {
        let hedged = stragglers(20_000, 1).lines[1].measured;
        assert!(hedged.extra <= 0.08, "{hedged:?}");
        assert!(hedged.p99 <= 17.5 && hedged.p999 <= 45.0, "{hedged:?}");
    }

    /// Proves that hedges stay within the budget when all leaves are slow, and nearly stop until the new latency has
    /// become the expected one.
    #[test]
    fn slowness_of_all_leaves_adds_no_load() {
        let results = all_slower(1);
        assert!(results.most_in_ten_seconds <= 0.052, "{results:?}");
        assert!(results.until_ten_seconds <= 0.005, "{results:?}");
        assert!(
            results.ten_seconds_later > 0.02,
            "hedging resumes: {results:?}"
        );
    }
}
