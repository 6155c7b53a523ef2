//! Charts as inline SVG. The outer `svg` uses percentages, so that text is never scaled. An inner one is stretched, and has the
//! units of the data. Charts contain only numbers and constant texts, so nothing in them is escaped.

use super::format::{Html, Instant as _, Number};
use crate::clock;
use crate::runtime::monitor::{MINUTE_MS, MINUTES};
use crate::types::LogTime;

/// A chart shows at least this number of minutes. It grows to an hour as samples arrive.
const MINUTES_MIN: usize = 5;

/// The shape of a plot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// An area, which lies on top of the earlier areas.
    Area,
    /// A line.
    Line,
    /// Bars, which stand on top of the earlier bars.
    Bars,
}

/// A label, a CSS class, a shape, and a value for each minute of the last hour.
#[derive(Clone, Debug)]
pub struct Plot(
    pub &'static str,
    pub &'static str,
    pub Shape,
    pub Vec<Option<f64>>,
);

/// Returns the first minute that a chart of these values shows.
fn first_minute(values: &[Option<f64>]) -> usize {
    let first = values.iter().position(Option::is_some);
    first.unwrap_or(MINUTES).min(MINUTES - MINUTES_MIN)
}

/// Returns the share of the present minute that has passed.
fn passed() -> f64 {
    (clock::wall_ms() % MINUTE_MS) as f64 / MINUTE_MS as f64
}

/// Returns the path through the tops of the minutes, which breaks at gaps. With `is_filled`, each part is closed along zero.
/// The last minute is as wide as its share `passed`, so that a steady trend stays straight.
fn outline(values: &[Option<f64>], is_filled: bool, passed: f64) -> String {
    let mut path = String::new();
    for (at, value) in values.iter().enumerate() {
        let Some(value) = value else { continue };
        if at == 0 || values[at - 1].is_none() {
            path += &match is_filled {
                true => format!("M{at} 0V{value:.2}"),
                false => format!("M{at} {value:.2}"),
            };
        }
        let width = if at + 1 == values.len() { passed } else { 1.0 };
        path += &format!("L{:.2} {value:.2}", at as f64 + width);
        if is_filled && values.get(at + 1).is_none_or(Option::is_none) {
            path += "V0Z";
        }
    }
    path
}

/// Returns an inner `svg` whose y axis points up.
fn canvas(attributes: &str, first: usize, top: f64, paths: &str) -> String {
    let width = MINUTES - first;
    format!(
        r#"<svg {attributes} viewBox="{first} 0 {width} {top}" preserveAspectRatio="none"><g transform="matrix(1 0 0 -1 0 {top})">{paths}</g></svg>"#
    )
}

/// Returns a chart of the last hour with its heading. The legend has the present values, each followed by `unit`.
pub fn chart(title: &'static str, unit: &'static str, plots: &[Plot]) -> Html {
    let first = plots.iter().map(|plot| first_minute(&plot.3)).min();
    let first = first.unwrap_or(0);
    let (mut stack, mut highest) = ([0.0; MINUTES], 0.0_f64);
    let (mut paths, mut legend) = (String::new(), String::new());
    for Plot(label, class, shape, values) in plots {
        let top = |(value, below): (&Option<f64>, &mut f64)| {
            if *shape == Shape::Line {
                return *value;
            }
            *below += (*value)?;
            Some(*below)
        };
        let tops = Vec::from_iter(values.iter().zip(&mut stack).map(top));
        highest = tops.iter().flatten().fold(highest, |a, b| a.max(*b));
        let column = |(at, top): (usize, &Option<f64>)| {
            let width = 0.8 * if at + 1 == MINUTES { passed() } else { 1.0 };
            Some(format!("M{at}.1 0V{:.2}h{width:.2}V0z", (*top)?))
        };
        let path = match shape {
            Shape::Bars => tops.iter().enumerate().filter_map(column).collect(),
            _ => outline(&tops, *shape == Shape::Area, passed()),
        };
        // The lower parts of a stack are painted last.
        let path = format!(r#"<path class="{class}" d="{path}"/>"#);
        match shape {
            Shape::Line => paths += &path,
            _ => paths.insert_str(0, &path),
        }
        let now = values.iter().rev().take(2).flatten().next();
        let now = now.map_or_else(String::new, |now| format!(" {}{unit}", short(*now)));
        let key = if *shape == Shape::Line {
            "M0 5H10"
        } else {
            "M0 0H10V10H0Z"
        };
        legend += &format!(
            r#"<span><svg aria-hidden="true"><path class="{class}" d="{key}"/></svg>{label}{now}</span> "#
        );
    }
    let head = format!(r#"<div class="head"><h2>{title}</h2><p class="key">{legend}</p></div>"#);
    if plots.iter().all(|plot| plot.3.iter().all(Option::is_none)) {
        return Html(head + r#"<p class="blank">There are no samples yet.</p>"#);
    }
    let magnitude = 10_f64.powf(highest.max(2.0).log10().floor());
    let tops = [2.0, 3.0, 4.0, 6.0, 8.0, 10.0].map(|factor| factor * magnitude);
    let top = tops.into_iter().find(|top| *top >= highest);
    let top = top.unwrap_or(highest);
    let mut axes = String::new();
    for (y, value) in [(0, top), (50, top / 2.0), (100, 0.0)] {
        let (class, value) = (if y == 100 { "zero" } else { "grid" }, short(value));
        axes += &format!(
            r#"<line class="{class}" x2="100%" y1="{y}%" y2="{y}%"/><text class="y" x="-8" y="{y}%" dy="4">{value}{unit}</text>"#
        );
    }
    for (class, x, text) in Axis::of_minutes(first).ticks() {
        axes += &format!(r#"<text class="{class}" x="{x:.2}%" y="100%" dy="18">{text}</text>"#);
    }
    let canvas = canvas("", first, top, &paths);
    Html(format!(
        r#"{head}<svg class="chart" role="img" aria-label="{title}, last {} minutes">{axes}{canvas}</svg>"#,
        MINUTES - first
    ))
}

/// Returns a number with few digits.
fn short(value: f64) -> String {
    match value {
        ..10.0 => ((value * 10.0).round() / 10.0).to_string(),
        ..100_000.0 => value.number(),
        ..1_000_000.0 => format!("{}k", (value / 1e3).round()),
        _ => format!("{}M", (value / 1e5).round() / 10.0),
    }
}

/// Returns a small chart of the last hour for a row of a table.
pub fn spark(values: &[Option<f64>]) -> Html {
    let top = values.iter().flatten().fold(1.0_f64, |a, b| a.max(*b));
    let (area, line) = (
        outline(values, true, passed()),
        outline(values, false, passed()),
    );
    let paths = format!(r#"<path d="{area}"/><path d="{line}"/>"#);
    let attributes = r#"class="spark" aria-hidden="true""#;
    Html(canvas(attributes, first_minute(values), top, &paths))
}

/// Returns a bar that is filled to the share `done` of `total`.
pub fn bar(done: impl Number, total: impl Number) -> Html {
    let share = done.whole().min(total.whole()).share_of(total);
    Html(format!(
        r#"<svg class="bar" role="img" aria-label="{share}"><rect width="100%" height="100%"/><rect width="{share}" height="100%"/></svg>"#
    ))
}

/// A time axis that the rows of a table share.
#[derive(Clone, Copy, Debug)]
pub struct Axis {
    from: LogTime,
    span_ms: u64,
}

impl Axis {
    /// Returns the axis between two times.
    pub fn new(from: LogTime, to: LogTime) -> Self {
        let span_ms = to.saturating_ms_since(from).max(1);
        Self { from, span_ms }
    }

    /// Returns the axis from a minute of the last hour to the end of the present one.
    fn of_minutes(first: usize) -> Self {
        let end = (clock::wall_ms() / MINUTE_MS + 1) * MINUTE_MS;
        let from = end.saturating_sub((MINUTES - first) as u64 * MINUTE_MS);
        Self::new(LogTime(from), LogTime(end))
    }

    /// Returns the position of a time in percent.
    pub fn x(&self, time: LogTime) -> f64 {
        let ms = time.saturating_ms_since(self.from).min(self.span_ms);
        (ms as f64 * 10_000.0 / self.span_ms as f64).round() / 100.0
    }

    /// Returns the position and the width of a period in percent. The shortest one is still visible.
    pub fn period(&self, from: LogTime, to: LogTime) -> (f64, f64) {
        (self.x(from), (self.x(to) - self.x(from)).max(0.4))
    }

    /// Returns the class, the position and the text of at most seven round times.
    fn ticks(&self) -> Vec<(&'static str, f64, String)> {
        const DAY_S: u64 = 86_400;
        const STEPS_S: [u64; 15] = [
            1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1_200, 3_600, 7_200, 21_600, 43_200,
        ];
        let least = self.span_ms.div_ceil(7_000);
        let step = STEPS_S.into_iter().find(|step| *step >= least);
        let step = step.unwrap_or(least.next_multiple_of(DAY_S));
        let text = match step {
            ..60 => 11..19,
            60..DAY_S => 11..16,
            _ => 5..10,
        };
        let first = self.from.0.div_ceil(step * 1000);
        let times = (first..first + 8).map(|n| LogTime(n.saturating_mul(step * 1000)));
        let times = times.filter(|time| (3.0..=97.0).contains(&self.x(*time)));
        let tick = |(at, time): (usize, LogTime)| {
            let class = if at % 2 == 0 { "x" } else { "x wide" };
            (class, self.x(time), time.rfc3339()[text.clone()].to_owned())
        };
        times.enumerate().map(tick).collect()
    }

    /// Returns the head of the column. Its rows draw the grid with `<use href="#ticks"/>`.
    pub fn head(&self) -> Html {
        let (mut lines, mut texts) = (String::new(), String::new());
        for (class, x, text) in self.ticks() {
            lines += &format!(r#"<line x1="{x}%" x2="{x}%" y1="-6" y2="46"/>"#);
            texts += &format!(r#"<text class="{class}" x="{x}%" y="14">{text}</text>"#);
        }
        Html(format!(
            r#"<svg aria-hidden="true"><defs><g id="ticks">{lines}</g></defs>{texts}</svg>"#
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minute_without_a_sample_is_a_gap_and_not_a_zero() {
        let values = [Some(1.0), None, Some(2.0), Some(3.0)];
        assert_eq!(
            outline(&values, false, 0.5),
            "M0 1.00L1.00 1.00M2 2.00L3.00 2.00L3.50 3.00"
        );
    }
}
