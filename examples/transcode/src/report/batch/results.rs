//! The table of the results. A cell with a figure also has it as a plain number, by which `results.js` sorts.

use super::pictures::Pair;
use crate::batch::tally::{Facts, Row, State};
use crate::report::html;
use crate::say::{clock, escape, size};
use quorate_core::text::count;
use std::collections::BTreeMap;

/// The columns after the pictures.
const COLUMNS: [&str; 8] = [
    "Film", "Picture", "Length", "Source", "Result", "Change", "SSIM", "Checks",
];

pub(super) fn section(rows: &[Row], pictures: &BTreeMap<usize, Pair>) -> String {
    let line = |(at, row): (usize, &Row)| Some(line(row, row.facts()?, pictures.get(&at)));
    let lines: Vec<String> = rows.iter().enumerate().filter_map(line).collect();
    if lines.is_empty() {
        return String::new();
    }
    let head: String = COLUMNS
        .map(|name| format!("<th><button>{name}</button>"))
        .concat();
    let table = format!(
        "<table id=\"results\"><thead><tr><th>Before and after{head}<tbody>\n{}</table><script>\n{}</script>",
        lines.join("\n"),
        include_str!("results.js")
    );
    let grown = rows.iter().filter(|row| has_grown(row)).count();
    html::section(
        "Results",
        &introduction(grown, lines.len() - pictures.len()),
        &table,
    )
}

fn introduction(grown: usize, without_pictures: usize) -> String {
    let mut text = "The checks have compared the frames, times, sound, subtitles and tags of each result with its source. \
                    Click a heading to sort, or a picture to enlarge it."
        .to_owned();
    if without_pictures > 0 {
        let films = count(without_pictures as u64, "film");
        text += &format!(" To limit its size and time, this report has no pictures of {films}.");
    }
    if grown > 0 {
        let results = count(grown as u64, "result");
        text += &format!(r#"<br><b class="warn">▲ Larger than the source: {results}</b>"#);
    }
    text
}

fn has_grown(row: &Row) -> bool {
    row.facts().is_some_and(|facts| facts.bytes > row.bytes)
}

fn line(row: &Row, facts: &Facts, pair: Option<&Pair>) -> String {
    let note = |note: &String| format!("<br><b>{}</b>", escape(note));
    let notes: String = facts.notes.iter().map(note).collect();
    let name = format!(
        r#"<td><span class="long">{}<br><small>→ {}{notes}</small></span>"#,
        escape(&row.source),
        escape(&row.result)
    );
    let ssim = match facts.ssim {
        Some(ssim) => figure(ssim, &format!("{ssim:.4}")),
        None => r#"<td data-value="">not measured"#.to_owned(),
    };
    let when = match row.state {
        State::Unchanged(_) => "<br><small>in an earlier run</small>",
        _ => "",
    };
    let cells = [
        format!("<td>{}", pair.map(Pair::html).unwrap_or_default()),
        name,
        figure(
            pixels(&facts.renditions),
            &escape(&facts.renditions).replace(", ", "<br>"),
        ),
        figure(facts.length_s, &clock(facts.length_s)),
        figure(row.bytes as f64, &size(row.bytes)),
        figure(facts.bytes as f64, &size(facts.bytes)),
        change(row, facts),
        ssim,
        figure(
            facts.checks as f64,
            &format!("all {} passed{when}", facts.checks),
        ),
    ];
    let class = if has_grown(row) {
        r#" class="grown""#
    } else {
        ""
    };
    format!("<tr{class}>{}", cells.concat())
}

fn change(row: &Row, facts: &Facts) -> String {
    let percent = 100.0 * (facts.bytes as f64 / row.bytes as f64 - 1.0);
    let text = if has_grown(row) {
        format!(r#"<b class="warn">▲ +{percent:.0}%<br>grown</b>"#)
    } else if percent > -0.5 {
        "0%".to_owned()
    } else {
        format!("−{:.0}%", -percent)
    };
    figure(percent, &text)
}

/// Returns the pixels of the first of [`Facts::renditions`].
fn pixels(renditions: &str) -> f64 {
    let sides = renditions.split([',', '×']).take(2);
    sides.map(|side| side.parse().unwrap_or(0.0)).product()
}

fn figure(value: f64, html: &str) -> String {
    format!(r#"<td data-value="{value}">{html}"#)
}
