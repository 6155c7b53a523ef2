//! The parsers of the adapters.

use super::targets::outcome;
use quorate::parsers::{self, config::Config};
use regex_lite::Regex;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime};

pub(super) fn page_seeds() -> Vec<Vec<u8>> {
    let nginx = include_str!("../../../examples/nginx/adapters.toml");
    let json = "health = { file = 'f', pointer = '/a', equals = 1 }\nstatus.s.file = 'f'\n\
        status.s.metrics = { a_total = { pointer = '/b/{k}/{l=n}/v', scale = 2.0 }, b.regex = '(?<k>.):(\\d)' }";
    let pages = [
        (
            nginx,
            "Active connections: 1\n 2 2 3\nReading: 0 Writing: 1",
        ),
        (
            json,
            r#"{"a":1,"b":{"x\"":[{"n":"y","v":2},{"n":3,"v":"4"}]}}"#,
        ),
    ];
    pages
        .map(|(file, page)| format!("{file}\0{page}").into())
        .into()
}

/// Applies an adapters file to the page after it.
pub(super) fn pages(input: &[u8]) -> String {
    let input = String::from_utf8_lossy(input);
    let (file, page) = input.split_once('\0').unwrap_or((&input, ""));
    let converted = Config::parse(file).and_then(|config| {
        for (_, metrics) in config.status.values() {
            check_samples(&parsers::page::convert(
                metrics,
                page,
                &mut Default::default(),
            )?);
        }
        let check = config.health.and_then(|(_, check)| check);
        check.map_or(Ok(()), |check| check.apply(page))
    });
    // An error of TOML quotes the input before its last line.
    outcome(converted).lines().last().unwrap_or_default().into()
}

pub(super) fn statsd(input: &[u8]) -> String {
    let mut registry = parsers::statsd::Registry::new(BTreeSet::new(), Duration::MAX);
    registry.receive(input, Instant::now());
    let mut text = String::new();
    registry.write(&mut text, Instant::now());
    check_samples(&text);
    format!("{} {}", text.lines().count(), text.contains('\\'))
}

/// Each line must be one JSON object that is marked as the application's.
pub(super) fn logs(mut input: &[u8]) -> String {
    let mut converter = parsers::lines::Converter::new("stdout", Vec::new());
    let (mut keys, now) = (BTreeSet::new(), SystemTime::now());
    while let Some(line) = converter
        .next(&mut input, now)
        .or_else(|| converter.finish(now))
    {
        assert!(!line.contains(quorate_core::text::is_control), "{line}");
        let members: BTreeMap<String, &RawValue> = serde_json::from_str(&line).expect("an object");
        assert_eq!(members["target"].get(), "\"application\"");
        keys.extend(members.into_keys().map(|key| key.starts_with("app_")));
    }
    format!("{keys:?}")
}

/// Each sample must be well formed, have a finite value, and differ from the others in its name or labels.
fn check_samples(text: &str) {
    static SERIES: LazyLock<Regex> = LazyLock::new(|| {
        let label = r#"[a-z][a-z0-9_]*="(?:[^"\\]|\\["\\])+""#;
        let series = format!(r"^[a-z][a-z0-9_]*(?:\{{{label}(?:,{label})*\}})?$");
        Regex::new(&series).expect("a valid expression")
    });
    let mut seen = BTreeSet::new();
    for line in text.lines().filter(|line| !line.starts_with("# ")) {
        let (series, value) = line.rsplit_once(' ').expect("a value");
        assert!(SERIES.is_match(series) && seen.insert(series), "{line}");
        assert!(value.parse().is_ok_and(f64::is_finite), "{line}");
        assert!(!series.starts_with("quorate_"), "{line}");
    }
}
