//! Aggregates statsd lines, `NAME:VALUE|TYPE|@RATE|#TAG:VALUE,…`, to Prometheus metrics.

use super::series::{self, SERIES_BYTES_MAX, SERIES_MAX, Skipped, canonical_labels, snake_case};
use quorate_core::metrics::Format;
use quorate_core::metrics::exposition::{write_bucket, write_header, write_sample, write_totals};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::{Duration, Instant};

/// The upper bounds of the buckets of timers, in seconds.
const BUCKETS: [f64; 15] = [
    0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0,
];
/// The limits on values and sample rates, which keep all sums finite.
const VALUE_MAX: f64 = 1e20;
const RATE_MIN: f64 = 1e-9;
/// The limit on the members of all sets together.
const MEMBERS_MAX: usize = 100_000;
/// The minimum time between two searches for stale series, so that a flood of new names stays cheap.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The metrics that an application has sent.
#[derive(Debug, Default)]
pub struct Registry {
    /// The names of the metrics of other sources.
    reserved_names: BTreeSet<String>,
    max_age: Duration,
    /// The type and the series of each metric, by name and by labels.
    metrics: BTreeMap<String, (Kind, BTreeMap<String, Series>)>,
    /// The number of series that Prometheus stores for `metrics`.
    size: usize,
    received: Option<Instant>,
    swept: Option<Instant>,
    /// The number of members in all sets, or more if a set was removed since they were counted.
    members: usize,
    members_swept: Option<Instant>,
    pub(crate) skipped: Skipped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Counter,
    Gauge,
    /// Durations in milliseconds.
    Timer,
    /// Values without a known unit, for which no buckets are suitable.
    Distribution,
    /// Texts, of which the different ones are counted.
    Set,
}

impl Kind {
    /// Returns the number of series that Prometheus stores for one set of labels.
    fn size(self) -> usize {
        match self {
            Self::Counter | Self::Gauge | Self::Set => 1,
            Self::Timer => BUCKETS.len() + 3,
            Self::Distribution => 2,
        }
    }

    /// Returns the name of a metric by the conventions of Prometheus.
    fn name(self, name: &str) -> String {
        let without = |suffix: &str| name.strip_suffix(suffix);
        let name = match self {
            Self::Counter => format!("{}_total", without("_total").unwrap_or(name)),
            Self::Timer => {
                let base = without("_ms").or(without("_seconds"));
                format!("{}_seconds", base.unwrap_or(name))
            }
            _ if series::has_histogram_suffix(name) || name.ends_with("_total") => {
                format!("{name}_value")
            }
            _ => name.to_owned(),
        };
        match series::is_free_name(&name) {
            true => name,
            false => format!("app_{name}"),
        }
    }
}

#[derive(Debug)]
struct Series {
    updated: Instant,
    /// The value of a counter or a gauge, or the sum of the observations.
    value: f64,
    /// The estimated number of observations, which has a fraction if they are sampled.
    count: f64,
    /// The number of observations up to each bound.
    buckets: [f64; BUCKETS.len()],
    /// The time at which each member of a set was last received, by its hash.
    members: BTreeMap<u64, Instant>,
}

/// A valid line.
struct Line {
    name: String,
    kind: Kind,
    labels: String,
    /// The values, and whether each has a sign. A sign changes a gauge instead of setting it.
    values: Vec<(f64, bool)>,
    /// The hash of the text for a set, whose line has no other values.
    member: Option<u64>,
    /// The number of events that one value represents.
    weight: f64,
}

impl Line {
    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split('|');
        let (name, values) = fields.next()?.split_once(':')?;
        let kind = match fields.next()? {
            "c" => Kind::Counter,
            "g" => Kind::Gauge,
            "ms" => Kind::Timer,
            "h" | "d" => Kind::Distribution,
            "s" if !values.is_empty() => Kind::Set,
            _ => return None,
        };
        // Telegraf appends tags to the name, and DogStatsD has a field for them.
        let (name, tags) = name.split_once(',').unwrap_or((name, ""));
        let mut tags = Vec::from_iter(tags.split(',').filter_map(|tag| tag.split_once('=')));
        let mut rate = 1.0;
        let is_sampled = !matches!(kind, Kind::Gauge | Kind::Set);
        for field in fields {
            if let Some(text) = field.strip_prefix('@').filter(|_| is_sampled) {
                rate = text.parse().ok().filter(|r| (RATE_MIN..=1.0).contains(r))?;
            } else if let Some(list) = field.strip_prefix('#') {
                tags.extend(list.split(',').filter_map(|tag| tag.split_once(':')));
            }
        }
        let label = |name: String| match series::is_free_label(&name) {
            true => name,
            false => format!("tag_{name}"),
        };
        let names = Vec::from_iter(tags.iter().map(|(name, _)| label(snake_case(name))));
        let labels = names.iter().zip(&tags);
        let value = |text: &str| {
            let value: f64 = text.parse().ok()?;
            let may_be_negative = matches!(kind, Kind::Gauge | Kind::Distribution);
            let is_valid = value.abs() <= VALUE_MAX && (value >= 0.0 || may_be_negative);
            is_valid.then(|| (value, text.starts_with(['+', '-'])))
        };
        Some(Self {
            name: kind.name(&Some(snake_case(name)).filter(|name| !name.is_empty())?),
            kind,
            labels: canonical_labels(labels.map(|(name, tag)| (name.as_str(), tag.1))),
            values: match kind {
                Kind::Set => Vec::new(),
                _ => values.split(':').map(value).collect::<Option<_>>()?,
            },
            member: (kind == Kind::Set).then(|| hash(values)),
            weight: 1.0 / rate,
        })
    }
}

fn hash(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
}

impl Series {
    fn add(&mut self, line: &Line, (value, has_sign): (f64, bool)) {
        match line.kind {
            Kind::Counter => self.value += value * line.weight,
            Kind::Gauge if has_sign => self.value += value,
            Kind::Gauge => self.value = value,
            Kind::Set => {}
            Kind::Timer | Kind::Distribution => {
                let unit = if line.kind == Kind::Timer { 1e3 } else { 1.0 };
                let (value, count) = (value / unit, line.weight);
                self.value += value * count;
                self.count += count;
                let first = BUCKETS.partition_point(|bound| *bound < value);
                for bucket in &mut self.buckets[first..] {
                    *bucket += count;
                }
            }
        }
    }

    fn write(
        &self,
        text: &mut String,
        name: &str,
        kind: Kind,
        labels: &str,
        is_current: impl Fn(Instant) -> bool,
    ) {
        if matches!(kind, Kind::Counter | Kind::Gauge) {
            return write_sample(text, name, labels, self.value);
        }
        if kind == Kind::Set {
            let current = self.members.values().filter(|at| is_current(**at));
            return write_sample(text, name, labels, current.count());
        }
        // OpenMetrics requires whole counts. Only the totals are rounded, so that the errors do not add up.
        if kind == Kind::Timer {
            for (bound, count) in BUCKETS.iter().zip(self.buckets) {
                write_bucket(text, name, labels, &bound.to_string(), count.round());
            }
            write_bucket(text, name, labels, "+Inf", self.count.round());
        }
        write_totals(text, name, labels, self.value, self.count.round());
    }
}

impl Registry {
    /// Creates a registry that rejects the reserved names. A series is stale after `max_age` without an update.
    pub fn new(reserved_names: BTreeSet<String>, max_age: Duration) -> Self {
        Self {
            reserved_names,
            max_age,
            ..Self::default()
        }
    }

    /// Adds the lines of a datagram.
    pub fn receive(&mut self, datagram: &[u8], now: Instant) {
        let datagram = String::from_utf8_lossy(datagram);
        for line in datagram
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
        {
            match Line::parse(line) {
                Some(line) => self.add(&line, now),
                None => self.skipped.invalid += 1,
            }
        }
    }

    fn add(&mut self, line: &Line, now: Instant) {
        let metric = self.metrics.get(&line.name);
        if metric.is_some_and(|(kind, _)| *kind != line.kind)
            || self.reserved_names.contains(&line.name)
        {
            self.skipped.invalid += 1;
            return;
        }
        self.received = Some(now);
        if !metric.is_some_and(|(_, series)| series.contains_key(&line.labels)) {
            let is_short = line.name.len() + line.labels.len() <= SERIES_BYTES_MAX;
            if !is_short || !self.reserve(line.kind.size(), now) {
                self.skipped.limit += 1;
                return;
            }
        }
        let has_room = line.member.is_some() && self.has_room_for_member(now);
        let metric = self.metrics.entry(line.name.clone());
        let (_, series) = metric.or_insert((line.kind, BTreeMap::new()));
        let series = series.entry(line.labels.clone()).or_insert(Series {
            updated: now,
            value: 0.0,
            count: 0.0,
            buckets: Default::default(),
            members: BTreeMap::new(),
        });
        series.updated = now;
        for value in &line.values {
            series.add(line, *value);
        }
        match line.member {
            Some(member) if has_room || series.members.contains_key(&member) => {
                self.members += usize::from(series.members.insert(member, now).is_none());
            }
            Some(_) => self.skipped.limit += 1,
            None => {}
        }
    }

    /// Whether a set can get another member. At the limit, stale members are removed.
    fn has_room_for_member(&mut self, now: Instant) -> bool {
        let may_sweep = (self.members_swept).is_none_or(|swept| now - swept >= SWEEP_INTERVAL);
        if self.members == MEMBERS_MAX && may_sweep {
            (self.members_swept, self.members) = (Some(now), 0);
            for series in self.metrics.values_mut().flat_map(|it| it.1.values_mut()) {
                series.members.retain(|_, at| now - *at <= self.max_age);
                self.members += series.members.len();
            }
        }
        self.members < MEMBERS_MAX
    }

    /// Reserves space for new series. Stale series are removed only for this purpose, because a rare counter must keep its value.
    fn reserve(&mut self, size: usize, now: Instant) -> bool {
        let may_sweep = self.swept.is_none_or(|swept| now - swept >= SWEEP_INTERVAL);
        if self.size + size > SERIES_MAX && may_sweep {
            (self.swept, self.size) = (Some(now), 0);
            self.metrics.retain(|_, (kind, series)| {
                series.retain(|_, series| now - series.updated <= self.max_age);
                self.size += kind.size() * series.len();
                !series.is_empty()
            });
        }
        let has_space = self.size + size <= SERIES_MAX;
        if has_space {
            self.size += size;
        }
        has_space
    }

    /// Whether a valid line has arrived recently.
    pub(crate) fn is_up(&self, now: Instant) -> bool {
        self.received.is_some_and(|at| now - at <= self.max_age)
    }

    /// Appends the metrics, without stale gauges. A stale set is empty, and totals do not become stale.
    pub fn write(&self, text: &mut String, now: Instant) {
        let is_current = |at: Instant| now - at <= self.max_age;
        for (name, (kind, series)) in &self.metrics {
            let type_name = match kind {
                Kind::Counter => "counter",
                Kind::Gauge | Kind::Set => "gauge",
                Kind::Timer => "histogram",
                Kind::Distribution => "summary",
            };
            let current = (series.iter())
                .filter(|(_, series)| *kind != Kind::Gauge || is_current(series.updated));
            for (index, (labels, series)) in current.enumerate() {
                if index == 0 {
                    let help = "A metric that the application sends with statsd.";
                    write_header(text, Format::Prometheus, name, type_name, help);
                }
                series.write(text, name, *kind, labels, is_current);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_AGE: Duration = Duration::from_secs(60);

    fn registry(lines: &str, now: Instant) -> Registry {
        let mut registry = Registry::new(["taken".to_owned()].into(), MAX_AGE);
        registry.receive(lines.as_bytes(), now);
        registry
    }

    fn samples(registry: &Registry, now: Instant) -> Vec<String> {
        let mut text = String::new();
        registry.write(&mut text, now);
        let samples = text.lines().filter(|line| !line.starts_with('#'));
        samples.map(str::to_owned).collect()
    }

    #[test]
    fn lines_are_aggregated_under_valid_names() {
        let now = Instant::now();
        for (lines, expected) in [
            ("a.bC:1|c\na.b-c.total:2|c|@0.1", "a_b_c_total 21"),
            ("g:9|g\ng:5|g\r\ng:-2|g\ng:+1|g|@0.5", "g 4"),
            ("g:1|g|#b:2,a:x:y,c:,d", r#"g{a="x:y",b="2"} 1"#),
            ("c,le=1:1|c\nc:1|c|#le:1|c:id", r#"c_total{tag_le="1"} 2"#),
            ("quorate.ready:1|g", "app_quorate_ready 1"),
            ("5xx.count:1|g", "app_5xx_count_value 1"),
            ("g:1|g|@0\ng:+1|g ", "g 2"),
            ("users:a:1|s\nusers:a:2|s|@0.5\nusers:a:1|s", "users 2"),
            ("size:3:4|h", "size_sum 7|size_count 2"),
        ] {
            let registry = registry(lines, now);
            assert_eq!(samples(&registry, now).join("|"), expected);
            assert_eq!(registry.skipped, Skipped::default(), "{lines}");
        }
        let timer = samples(&registry("t_ms:5|ms\nt:500000|ms|@0.5", now), now);
        assert_eq!(timer[0], r#"t_seconds_bucket{le="0.001"} 0"#);
        assert_eq!(timer[1], r#"t_seconds_bucket{le="0.005"} 1"#);
        let last = [
            r#"t_seconds_bucket{le="300"} 1"#,
            r#"t_seconds_bucket{le="+Inf"} 3"#,
            "t_seconds_sum 1000.005",
            "t_seconds_count 3",
        ];
        assert_eq!(timer[14..], last);
    }

    #[test]
    fn a_sampled_value_stands_for_the_inverse_of_its_rate() {
        let now = Instant::now();
        // Each case has the lines that a client sends for 300 events.
        for (rate, lines) in [(0.75, 225), (0.4, 120), (0.3, 90), (0.01, 3)] {
            let lines = format!("t:5|ms|@{rate}\nh:2|h|@{rate}\n").repeat(lines);
            let samples = samples(&registry(&lines, now), now);
            let value = |name: &str| {
                let value = samples.iter().find_map(|it| it.strip_prefix(name));
                value.unwrap().trim().parse::<f64>().unwrap()
            };
            let bucket = r#"t_seconds_bucket{le="0.005"}"#;
            let counts = ["h_count", "t_seconds_count", bucket].map(value);
            assert_eq!(counts, [300.0; 3], "{rate}");
            assert!((value("h_sum") - 600.0).abs() < 1e-6, "{samples:?}");
        }
    }

    #[test]
    fn a_set_counts_its_recent_members_and_stale_ones_make_space() {
        let now = Instant::now();
        let lines = String::from_iter((0..=MEMBERS_MAX).map(|n| format!("s:{n}|s\n")));
        let mut registry = registry(&lines, now);
        registry.receive(b"s:0|s", now + MAX_AGE);
        assert_eq!(
            samples(&registry, now + MAX_AGE),
            [format!("s {MEMBERS_MAX}")]
        );
        let later = now + 2 * MAX_AGE;
        assert_eq!(samples(&registry, later), ["s 1"]);
        registry.receive(b"s:new|s", later);
        assert_eq!(samples(&registry, later), ["s 2"]);
        assert_eq!(registry.skipped.limit, 1);
    }

    #[test]
    fn invalid_lines_are_counted_and_change_nothing() {
        let now = Instant::now();
        let lines =
            "g:1|g x x:1 x:|c .:1|c x:-1|c x:nan|g x:1e99|g x:|s x:1|c|@0 x:1|c|@2 g:1|h taken:1|g";
        let registry = registry(&lines.replace(' ', "\n"), now);
        assert_eq!(samples(&registry, now), ["g 1"]);
        assert_eq!(registry.skipped.invalid, 12);
    }

    #[test]
    fn stale_gauges_are_hidden_and_stale_series_make_space() {
        let (now, long) = (Instant::now(), "x".repeat(SERIES_BYTES_MAX));
        let gauges = String::from_iter((0..SERIES_MAX).map(|n| format!("g:1|g|#n:{n}\n")));
        let mut registry = registry(&format!("{long}:1|c\nc:1|c\n{gauges}c:1|c"), now);
        assert_eq!(samples(&registry, now + MAX_AGE).len(), SERIES_MAX);
        assert_eq!(registry.skipped.limit, 2);
        let later = now + 2 * MAX_AGE;
        assert!(registry.is_up(now) && !registry.is_up(later));
        assert_eq!(samples(&registry, later), ["c_total 2"]);
        registry.receive(b"c:1|c\nnew:1|g", later);
        assert_eq!(samples(&registry, later), ["c_total 3", "new 1"]);
    }
}
