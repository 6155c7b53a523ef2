//! Draws the speedups of the model as SVG. The picture has its own background, so that it is readable on a dark page.

use super::Series;

/// The numbers of workers at which the curves have points.
const WORKERS: [usize; 15] = [1, 2, 3, 4, 6, 8, 12, 16, 24, 32, 40, 48, 64, 96, 128];
/// The values with a line of the grid, on both axes.
const GRID: [usize; 8] = [1, 2, 4, 8, 16, 32, 64, 128];
/// The number of workers whose speedups are marked, and named in the legend.
const MARKED: usize = 32;
/// The colors of a batch and of one film, which people with color blindness can tell apart.
const COLORS: [&str; 2] = ["#0072b2", "#d55e00"];

// The edges of the plot, in pixels.
const LEFT: f64 = 60.0;
const RIGHT: f64 = 690.0;
const TOP: f64 = 50.0;
const BOTTOM: f64 = 380.0;
/// The height of a line of the legend.
const LINE: f64 = 20.0;

const HEAD: &str = r##"<svg xmlns="http://www.w3.org/2000/svg" width="720" height="440" viewBox="0 0 720 440" font-family="Helvetica, Arial, sans-serif" font-size="13" fill="#1f2328">
<title>The simulated speedup of transcoding over one worker</title>
<rect x="0.5" y="0.5" width="719" height="439" rx="8" fill="#fff" stroke="#d1d9e0"/>
<text x="20" y="28" font-weight="bold" font-size="16">Simulated speedup over one worker, with 2 cores for the client</text>
<text x="375" y="422" text-anchor="middle">Workers, each with one core</text>"##;

pub(super) fn svg(series: &[Series<'_>]) -> String {
    let mut lines = vec![HEAD.to_owned()];
    for value in GRID {
        let (x, y) = point(value, value as f64);
        lines.push(format!(
            r##"<path d="M{x:.1} {TOP}V{BOTTOM}M{LEFT} {y:.1}H{RIGHT}" stroke="#e4e8ec"/>"##
        ));
        lines.push(format!(
            r#"<text x="{x:.1}" y="{}" text-anchor="middle">{value}</text>"#,
            BOTTOM + LINE
        ));
        lines.push(format!(
            r#"<text x="{}" y="{y:.1}" dy="4" text-anchor="end">{value}×</text>"#,
            LEFT - 8.0
        ));
    }
    let ideal = WORKERS.map(|workers| workers as f64);
    lines.push(curve(0, "ideal", ideal, "#818b98", "2 3"));
    for (at, series) in series.iter().enumerate() {
        let workload = series.workload;
        let one_worker_s = workload.seconds(1);
        let speedups = WORKERS.map(|workers| one_worker_s / workload.seconds(workers));
        let color = COLORS[usize::from(workload.films == 1)];
        let dashes = if workload.link_bits_per_s.is_some() {
            "7 4"
        } else {
            "none"
        };
        let marked = workload.speedup(MARKED);
        let label = format!("{}: {marked:.1}× at {MARKED}", series.name);
        lines.push(curve(at + 1, &label, speedups, color, dashes));
        let (x, y) = point(MARKED, marked);
        lines.push(format!(
            r#"<circle cx="{x:.1}" cy="{y:.1}" r="3" fill="{color}"/>"#
        ));
    }
    lines.push("</svg>\n".to_owned());
    lines.join("\n")
}

/// Returns a curve, and its entry in this row of the legend.
fn curve(
    row: usize,
    label: &str,
    speedups: [f64; WORKERS.len()],
    color: &str,
    dashes: &str,
) -> String {
    let points = WORKERS.into_iter().zip(speedups).map(|(workers, speedup)| {
        let (x, y) = point(workers, speedup);
        format!("{x:.1} {y:.1}")
    });
    let path = points.collect::<Vec<_>>().join("L");
    let x = LEFT + 12.0;
    let y = TOP + LINE * (row as f64 + 0.7);
    format!(
        r#"<path d="M{path}M{x} {y}h25" fill="none" stroke="{color}" stroke-width="2" stroke-dasharray="{dashes}"/>
<text x="{x}" y="{y}" dx="32" dy="4">{label}</text>"#
    )
}

/// Returns the position of a speedup. Both axes are logarithmic.
fn point(workers: usize, speedup: f64) -> (f64, f64) {
    let share = |value: f64| value.log2() / (GRID.len() - 1) as f64;
    let x = LEFT + (RIGHT - LEFT) * share(workers as f64);
    let y = BOTTOM - (BOTTOM - TOP) * share(speedup);
    (x, y)
}
