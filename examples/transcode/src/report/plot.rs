//! Plots as inline SVG. Their colors are the classes of `style.css`.

use crate::say::{clock, escape};

/// The width of every plot.
const WIDTH: f64 = 960.0;
/// The margin for the labels on the left.
const LEFT: f64 = 64.0;
/// The margin for the labels of rows, on both sides.
const ROW_MARGIN: f64 = 130.0;
/// The height of the area of a plot over time.
const HEIGHT: f64 = 200.0;
/// The height of a row of bars.
const ROW: f64 = 26.0;
/// Characters of the label of a row that fit into its margin.
const LABEL_CHARS_MAX: usize = 17;

/// A value or a bar that lasts from `start_s` to `end_s`.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub start_s: f64,
    pub end_s: f64,
    /// Its height in a plot of steps.
    pub value: f64,
    /// The class that sets its color.
    pub class: String,
    /// The text under the pointer.
    pub title: String,
    /// Whether a step has a dot.
    pub is_marked: bool,
}

/// Draws each series as a line of steps. `target` is a dashed line.
pub(super) fn steps(name: &str, series: &[Vec<Span>], target: Option<f64>, zero: bool) -> String {
    let spans = || series.iter().flatten();
    let values = || spans().map(|it| it.value).chain(target);
    let low = values().fold(if zero { 0.0 } else { f64::MAX }, f64::min);
    let high = values().fold(low, f64::max);
    let step = round_step((high - low).max(high * 1e-3) / 4.0);
    let (low, high) = ((low / step).floor(), (high / step).floor() + 1.0);
    let end_s = spans().map(|it| it.end_s).fold(1e-3, f64::max);
    let x = |s: f64| LEFT + s / end_s * (WIDTH - LEFT - 16.0);
    let y = |value: f64| 8.0 + (high - value / step) / (high - low) * HEIGHT;
    let rule = |class: &str, value: f64| {
        let (x, y) = (x(end_s), y(value));
        format!(r#"<path class="{class}" d="M{LEFT} {y:.1}H{x:.1}"/>"#)
    };
    let decimals = (-step.log10().floor()).max(0.0) as usize;
    let mut svg = time_axis(end_s, x, HEIGHT + 8.0);
    for value in (low as i64..=high as i64).map(|at| at as f64 * step) {
        svg += &rule("grid", value);
        svg += &text(LEFT - 8.0, y(value), "end", &format!("{value:.decimals$}"));
    }
    svg.extend(target.map(|value| rule("target", value)));
    for spans in series {
        let point = |it: &Span| {
            let (start, end, y) = (x(it.start_s), x(it.end_s), y(it.value));
            format!("{start:.1},{y:.1} {end:.1},{y:.1} ")
        };
        let class = spans.first().map_or("", |it| &it.class);
        let points: String = spans.iter().map(point).collect();
        svg += &format!(r#"<polyline class="{class}" points="{points}"/>"#);
        for span in spans {
            let (x, y) = (x(span.start_s.midpoint(span.end_s)), y(span.value));
            let hidden = if span.is_marked { "" } else { " hidden" };
            svg += &format!(
                r#"<circle class="{class}{hidden}" cx="{x:.1}" cy="{y:.1}" r="4"><title>{}</title></circle>"#,
                escape(&span.title)
            );
        }
    }
    frame(name, HEIGHT + 32.0, &svg)
}

/// Draws rows of bars, each with a label on the left and one on the right. The bars of a row are in the order of their
/// starts, and those that overlap get further lines.
pub(super) fn bars(name: &str, rows: &[([String; 2], Vec<Span>)]) -> String {
    let ends = rows.iter().flat_map(|(_, spans)| spans).map(|it| it.end_s);
    let end_s = ends.fold(1e-3, f64::max);
    let x = |s: f64| ROW_MARGIN + s / end_s * (WIDTH - 2.0 * ROW_MARGIN);
    let (mut svg, mut top) = (String::new(), 4.0);
    for ([left, right], spans) in rows {
        let left: String = left.chars().take(LABEL_CHARS_MAX).collect();
        svg += &text(x(0.0) - 8.0, top + ROW / 2.0, "end", &left);
        svg += &text(x(end_s) + 8.0, top + ROW / 2.0, "start", right);
        let mut lines: Vec<f64> = Vec::new();
        for span in spans {
            let free = lines.iter().position(|end_s| *end_s <= span.start_s);
            let line = free.unwrap_or(lines.len());
            lines.resize(lines.len().max(line + 1), 0.0);
            lines[line] = span.end_s;
            svg += &format!(
                r#"<rect class="{}" x="{:.1}" y="{}" width="{:.1}" height="20" rx="2"><title>{}</title></rect>"#,
                span.class,
                x(span.start_s),
                top + line as f64 * ROW + 3.0,
                (x(span.end_s) - x(span.start_s) - 1.0).max(1.0),
                escape(&span.title)
            );
        }
        top += lines.len() as f64 * ROW;
    }
    frame(name, top + 24.0, &(time_axis(end_s, x, top) + &svg))
}

fn time_axis(end_s: f64, x: impl Fn(f64) -> f64, bottom: f64) -> String {
    let step = match end_s / 10.0 {
        least @ ..=10.0 => round_step(least.max(0.1)),
        least @ ..=30.0 => (least / 15.0).ceil() * 15.0,
        least => round_step(least / 60.0).max(1.0) * 60.0,
    };
    let times = (0..=(end_s / step) as u32).map(|at| f64::from(at) * step);
    let tick = |s| {
        let line = format!(r#"<path class="grid" d="M{:.1} 8V{bottom}"/>"#, x(s));
        line + &text(x(s), bottom + 14.0, "middle", &clock(s))
    };
    times.map(tick).collect()
}

/// Rounds up to 1, 2 or 5 times a power of ten.
fn round_step(least: f64) -> f64 {
    let least = least.max(1e-6);
    let power = 10_f64.powf(least.log10().floor());
    let factor = [1.0, 2.0, 5.0].into_iter().find(|it| it * power >= least);
    factor.unwrap_or(10.0) * power
}

fn text(x: f64, y: f64, anchor: &str, content: &str) -> String {
    let content = escape(content);
    format!(r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{content}</text>"#)
}

fn frame(name: &str, height: f64, content: &str) -> String {
    format!(r#"<svg viewBox="0 0 {WIDTH} {height}" role="img" aria-label="{name}">{content}</svg>"#)
}
