//! The hedging policies that the experiments compare, in simulated time and over sockets, and their results.

use super::Latency;
use crate::output::{columns, row};
use quorate_scatter_gather::gather::{HedgePolicy, Share};
use serde::Serialize;
use std::time::Duration;

/// Percentiles of response times in milliseconds, and hedges per call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Row {
    pub(crate) p50: f64,
    pub(crate) p95: f64,
    pub(crate) p99: f64,
    pub(crate) p999: f64,
    /// Hedges per other call.
    pub(crate) extra: f64,
}

/// The results of one policy.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Line {
    pub(crate) policy: String,
    pub(crate) measured: Row,
    /// The closed form for the distribution of latencies.
    pub(crate) closed: Option<Row>,
    /// The published values. Unpublished ones are zero.
    pub(crate) published: Option<Row>,
}

/// The results of one experiment.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Table {
    pub(crate) title: String,
    pub(crate) lines: Vec<Line>,
}

impl Row {
    /// Creates a row from a function that returns the time at a quantile.
    pub(crate) fn new(at: impl Fn(f64) -> f64, extra: f64) -> Self {
        Self {
            p50: at(0.5),
            p95: at(0.95),
            p99: at(0.99),
            p999: at(0.999),
            extra,
        }
    }
}

/// Returns a quantile of sorted values, or zero if there are none.
pub(crate) fn quantile(sorted: &[f64], q: f64) -> f64 {
    let index = ((q * sorted.len() as f64).ceil() as usize).saturating_sub(1);
    let index = index.min(sorted.len().saturating_sub(1));
    sorted.get(index).copied().unwrap_or(0.0)
}

/// Formats published, computed and measured values as columns.
pub(crate) fn table(tables: &[Table]) -> String {
    let mut rows = vec![row![
        "hedge", "", "p50 ms", "p95 ms", "p99 ms", "p99.9 ms", "extra"
    ]];
    for table in tables {
        rows.push(row![table.title]);
        for line in &table.lines {
            let kinds = [
                ("published", line.published),
                ("closed form", line.closed),
                ("measured", Some(line.measured)),
            ];
            for (kind, values) in kinds {
                let Some(values) = values else { continue };
                let ms = |ms: f64| {
                    if ms > 0.0 {
                        format!("{ms:.1}")
                    } else {
                        "–".to_owned()
                    }
                };
                rows.push(row![
                    format!("  {}", line.policy),
                    kind,
                    ms(values.p50),
                    ms(values.p95),
                    ms(values.p99),
                    ms(values.p999),
                    format!("{:.2} %", values.extra * 100.0)
                ]);
            }
        }
    }
    columns(2, &rows)
}

/// One policy of an experiment.
#[derive(Clone, Debug)]
pub(crate) struct Policy {
    name: String,
    pub(crate) hedge: Option<HedgePolicy>,
    /// Hedges per call.
    pub(crate) budget: Share,
    /// The maximum number of hedges in a burst.
    pub(crate) burst: u32,
    /// Times of the hedges, for the closed form.
    hedges_ms: Vec<f64>,
    published: Option<Row>,
}

impl Policy {
    /// Returns four policies for the leaves of [`Latency::paper`]: no hedges, a hedge after 10 ms, and hedges at two
    /// quantiles. The paper has values for 1,000 shards.
    pub(crate) fn paper(shards: u32) -> Vec<Self> {
        let latency = Latency::paper();
        let (p95, p99) = (latency.quantile(0.95), latency.quantile(0.99));
        let at = |ppm| Some(HedgePolicy::quantile(Share::ppm(ppm)));
        let published = |p999, extra| {
            let row = Row {
                p999,
                extra,
                ..Row::default()
            };
            (shards == 1_000).then_some(row)
        };
        let policy = |name: String, hedge, hedges_ms, published| Self {
            name,
            hedge,
            // More than any policy needs, so that the budget does not change the results.
            budget: Share::ppm(150_000),
            burst: 10_000,
            hedges_ms,
            published,
        };
        let fixed = Some(HedgePolicy::delay(Duration::from_millis(10)));
        vec![
            policy("none".to_owned(), None, vec![], published(1_800.0, 0.0)),
            policy(
                "fixed 10 ms".to_owned(),
                fixed,
                vec![10.0],
                published(74.0, 0.02),
            ),
            policy(format!("p95 ({p95:.1} ms)"), at(950_000), vec![p95], None),
            policy(format!("p99 ({p99:.1} ms)"), at(990_000), vec![p99], None),
        ]
    }

    /// Returns two policies for the leaves of [`Latency::stragglers`]: no hedges, and up to two within a budget of 8 %.
    /// The published values are those of bhope/hedge.
    pub(crate) fn stragglers() -> Vec<Self> {
        let threshold = Latency::stragglers().quantile(0.93);
        let policy =
            |name: String, hedge, hedges_ms, [p50, p95, p99, p999, extra]: [f64; 5]| Self {
                name,
                hedge,
                budget: Share::ppm(80_000),
                burst: 10,
                hedges_ms,
                published: Some(Row {
                    p50,
                    p95,
                    p99,
                    p999,
                    extra,
                }),
            };
        let twice = HedgePolicy {
            hedges_max: 2,
            ..HedgePolicy::quantile(Share::ppm(930_000))
        };
        let none = [5.1, 18.8, 65.0, 103.8, 0.0];
        vec![
            policy("none".to_owned(), None, vec![], none),
            policy(
                format!("p93 ({threshold:.1} ms), twice"),
                Some(twice),
                vec![threshold, 2.0 * threshold],
                [5.0, 12.3, 17.3, 63.5, 0.089],
            ),
        ]
    }

    /// Combines the measured values with those of the closed form for all of `shards` shards.
    pub(crate) fn line(self, latency: &Latency, shards: u32, measured: Row) -> Line {
        let at = |q| latency.all_quantile(shards, &self.hedges_ms, q);
        Line {
            closed: Some(Row::new(at, latency.extra(&self.hedges_ms))),
            policy: self.name,
            measured,
            published: self.published,
        }
    }
}
