//! The catalog of metrics matches the source code, the reference, the dashboards and the alerts.

use quorate_core::metrics::catalog::{self, AREAS, Kind, Metric, Values};
use std::collections::BTreeSet;
use std::fmt::Write as _;

const HEAD: &str = "# Metrics

This page is generated from `core/src/pure/metrics/catalog.rs`. [Observability](observability.md) describes how to collect the metrics,
which replica reports what, and how the labels `queue`, `election`, `fanout`, `shard` and `replica` are bounded.
";

/// The macros of the crate `metrics`, and the methods of `Scrape`, with the types for which they can be used.
const CALLS: [(&str, &[&str]); 7] = [
    ("counter!(", &["counter"]),
    ("gauge!(", &["gauge"]),
    ("histogram!(", &["histogram"]),
    ("scrape.add(", &["counter", "gauge"]),
    ("scrape.raise(", &["gauge"]),
    ("scrape.observe(", &["histogram"]),
    ("scrape.declare(", &["counter", "gauge", "histogram"]),
];

/// The files in which the name of a metric may be a variable.
const DYNAMIC: &[&str] = &["core/src/runtime/ops/metrics.rs"];

fn all() -> impl Iterator<Item = &'static Metric> {
    AREAS.iter().flat_map(|area| area.metrics)
}

fn reference() -> String {
    let mut text = HEAD.to_owned();
    let code = |words: &[&str]| Vec::from_iter(words.iter().map(|it| format!("`{it}`"))).join(", ");
    for area in AREAS {
        let (title, processes) = (area.title, code(area.processes));
        write!(text, "\n## {title}\n\nReported by: {processes}.\n\n").unwrap();
        text += "| Metric | Type | Unit | Labels | Meaning | If it is high |\n| --- | --- | --- | --- | --- | --- |\n";
        for metric in area.metrics {
            let labels = metric.labels.iter().map(|label| match label.values {
                Values::Listed(values) => format!("`{}`: {}", label.name, values.join(", ")),
                Values::Objects => format!("`{}`", label.name),
                Values::Bounded(bound) => format!("`{}`: {bound}", label.name),
            });
            let kind = match metric.kind {
                Kind::Histogram([first, .., last]) => format!("histogram, {first} to {last}"),
                kind => kind.as_str().to_owned(),
            };
            let Metric {
                name, help, action, ..
            } = metric;
            let unit = catalog::unit(name.trim_end_matches("_max")).unwrap_or_default();
            let labels = Vec::from_iter(labels).join("<br>");
            writeln!(
                text,
                "| `{name}` | {kind} | {unit} | {labels} | {help} | {action} |"
            )
            .unwrap();
        }
    }
    text
}

#[test]
fn the_metrics_reference_matches_the_catalog() {
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(
            format!("{}/docs/metrics.md", quorate_tidy::ROOT),
            reference(),
        )
        .unwrap();
    }
    assert!(
        quorate_tidy::read("docs/metrics.md") == reference(),
        "docs/metrics.md is stale: UPDATE_DOCS=1 cargo test --test integration metrics"
    );
}

#[test]
fn names_are_unique_in_open_metrics_and_only_counters_end_with_total() {
    let mut families = BTreeSet::new();
    for metric in all() {
        let family = metric.name.trim_end_matches("_total");
        assert!(families.insert(family), "{family} is defined twice");
        assert_eq!(
            family != metric.name,
            metric.kind == Kind::Counter,
            "{family}"
        );
    }
}

/// Returns the problems of the calls in a source text, and adds the metrics that it records to `used`.
fn check(source: &str, is_dynamic: bool, used: &mut BTreeSet<&'static str>) -> Vec<String> {
    let source = String::from_iter(source.split_whitespace());
    let mut problems = Vec::new();
    for (call, kinds) in CALLS {
        for rest in source.split(call).skip(1) {
            let mut depth = 1;
            let end = rest.find(|letter| {
                depth += i32::from(letter == '(') - i32::from(letter == ')');
                depth == 0
            });
            let arguments = &rest[..end.unwrap_or(0)];
            let name = arguments
                .strip_prefix('"')
                .and_then(|it| it.split('"').next());
            let Some(metric) = name.and_then(catalog::find) else {
                if name.is_some() || !is_dynamic {
                    problems.push(format!("{call}{arguments}) is not in the catalog"));
                }
                continue;
            };
            used.insert(metric.name);
            let labels = arguments
                .split_inclusive("\"=>")
                .filter_map(|part| part.strip_suffix("\"=>")?.rsplit('"').next());
            let has_labels =
                !call.contains('!') || labels.eq(metric.labels.iter().map(|it| it.name));
            if !has_labels || !kinds.contains(&metric.kind.as_str()) {
                problems.push(format!(
                    "{call}{arguments}) has another type or other labels in the catalog"
                ));
            }
        }
    }
    problems
}

#[test]
fn the_source_code_records_exactly_the_metrics_of_the_catalog() {
    let (mut used, mut problems) = (BTreeSet::new(), Vec::new());
    for path in quorate_tidy::files("") {
        if path.ends_with(".rs") && !path.contains("tests") && !path.starts_with("examples") {
            let is_dynamic = DYNAMIC.iter().any(|start| path.starts_with(start));
            let found = check(&quorate_tidy::production(&path), is_dynamic, &mut used);
            problems.extend(found.iter().map(|problem| format!("{path}: {problem}")));
        }
    }
    let unused = all().filter(|metric| !used.contains(metric.name));
    problems.extend(unused.map(|metric| format!("nothing records {}", metric.name)));
    assert!(
        problems.is_empty(),
        "see core/src/pure/metrics/catalog.rs:\n{}",
        problems.join("\n")
    );
    for wrong in [
        r#"counter!("quorate_new_total")"#,
        r#"counter!(name)"#,
        r#"counter!("quorate_ready", "pattern" => f(a))"#,
        r#"gauge!("quorate_ready", "pattern" => f(a), "job" => id)"#,
        r#"scrape.observe("quorate_ready", &[], &it)"#,
    ] {
        assert_eq!(check(wrong, false, &mut used).len(), 1, "{wrong}");
    }
}

#[test]
fn docs_dashboards_and_alerts_name_only_metrics_of_the_catalog() {
    let mut unknown = BTreeSet::new();
    let mut files = [quorate_tidy::files("docs"), quorate_tidy::files("deploy")].concat();
    files.retain(|path| {
        [".md", ".json", ".yml", ".yaml"]
            .iter()
            .any(|end| path.ends_with(end))
    });
    for path in files {
        let text = quorate_tidy::read(&path);
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        for word in words.filter(|word| word.starts_with("quorate_")) {
            let stems = ["", "_bucket", "_sum", "_count"].map(|end| word.strip_suffix(end));
            let crates = [
                "core",
                "work_queue",
                "leader_election",
                "scatter_gather",
                "proto",
                // This is the table of elections in PostgreSQL.
                "elections",
                // These are two wheels, a fixture for pytest, and a command for Django.
                "cli",
                "client",
                "server",
                "worker",
            ];
            if !stems
                .into_iter()
                .flatten()
                .any(|name| catalog::find(name).is_some())
                && !crates.contains(&&word["quorate_".len()..])
            {
                unknown.insert(format!("{path}: {word}"));
            }
        }
    }
    assert!(unknown.is_empty(), "these are no metrics: {unknown:#?}");
}
