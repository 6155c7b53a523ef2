//! The report of a batch, as one HTML file without links. Its only script sorts the results and enlarges their pictures.

pub(crate) mod pictures;
mod results;

use super::html::{SIGNATURE, cards, page, section, table};
use crate::batch::summary;
use crate::batch::tally::{Row, State, Tally, Totals};
use crate::destination::check_report;
use crate::film::cause;
use crate::film::settings::Settings;
use crate::say::{duration, escape, size};
use anyhow::{Context as _, ensure};
use pictures::Pair;
use quorate_core::text::count;
use std::collections::BTreeMap;
use std::path::Path;

const UNTOUCHED: &str = "Their sources and earlier results are untouched.";

/// Fails unless a report can be written to `file` without replacing anything but an earlier report.
pub(crate) fn check(file: &Path) -> anyhow::Result<()> {
    check_report(Path::new(""), &std::path::absolute(file)?)?;
    let is_report = |text: String| text.is_empty() || text.contains(SIGNATURE);
    ensure!(
        !file.exists() || std::fs::read_to_string(file).is_ok_and(is_report),
        "{} exists and is no report; name another file with --report",
        file.display()
    );
    Ok(())
}

/// `pictures` are those of some rows, by their numbers.
pub(crate) fn write(
    tally: &Tally,
    settings: &Settings,
    pictures: &BTreeMap<usize, Pair>,
    file: &Path,
) -> anyhow::Result<()> {
    check(file)?;
    let (rows, all) = (&tally.rows, Totals::of(&tally.rows));
    let title = count(rows.len() as u64, "film");
    let verdict = match all.failed + all.waiting {
        0 => r#"<b class="good">✓ All passed their checks</b>"#.to_owned(),
        missing => format!(r#"<b class="bad">✗ {missing} without a result</b>"#),
    };
    let length_s = rows
        .iter()
        .filter_map(Row::facts)
        .fold(0.0, |sum, it| sum + it.length_s);
    let change = match all.result_bytes <= all.source_bytes {
        true => "Saved",
        false => "Grown by",
    };
    let body = [
        format!("<header><h1>{title}</h1>{verdict}</header>"),
        format!(
            "<p>{} · {}, preset {}</p>",
            tally.counts(),
            settings.codec.name(),
            settings.preset
        ),
        cards(&[
            ("Length".to_owned(), duration(length_s)),
            ("Size of the results".to_owned(), size(all.result_bytes)),
            (
                change.to_owned(),
                size(all.source_bytes.abs_diff(all.result_bytes)),
            ),
            (
                "Time of this run".to_owned(),
                duration(tally.took.as_secs_f64()),
            ),
        ]),
        failures(rows),
        unfinished(rows),
        losses(rows),
        results::section(rows, pictures),
    ];
    std::fs::write(file, page(&title, &body, ""))
        .with_context(|| format!("cannot write {}", file.display()))
}

/// Returns a section for each cause.
fn failures(rows: &[Row]) -> String {
    let section = |(cause, group): (cause::Cause, summary::Group<'_>)| {
        let heading = format!(
            "{} {}",
            count(group.len() as u64, "film"),
            summary::verdict(cause, group.len())
        );
        let rows = group.iter().map(|(row, detail)| {
            let lines: Vec<String> = cause.reason(detail).lines().map(escape).collect();
            vec![
                failed_name(row),
                format!(r#"<span class="long">{}</span>"#, lines.join("<br>")),
            ]
        });
        listing(&heading, UNTOUCHED, &["Film", "Reason"], rows.collect())
    };
    summary::groups(rows).into_iter().map(section).collect()
}

fn unfinished(rows: &[Row]) -> String {
    let rows = rows
        .iter()
        .filter(|row| matches!(row.state, State::Waiting(_)));
    let rows = rows.map(|row| vec![failed_name(row)]);
    listing(
        "The batch stopped before these films were finished",
        UNTOUCHED,
        &["Film"],
        rows.collect(),
    )
}

fn failed_name(row: &Row) -> String {
    format!(r#"<b class="bad long">{}</b>"#, escape(&row.source))
}

fn losses(rows: &[Row]) -> String {
    let counts = summary::left_out(rows).into_iter();
    let rows = counts.map(|(lost, films)| vec![escape(lost.description()), films.to_string()]);
    let text = "Only the sources have this. The list of the results names it for each film.";
    listing("Left out", text, &["What", "Films"], rows.collect())
}

fn listing(heading: &str, text: &str, head: &[&str], rows: Vec<Vec<String>>) -> String {
    match rows.is_empty() {
        true => String::new(),
        false => section(heading, text, &table(head, rows.into_iter())),
    }
}
