//! Prints reports to stdout and notes to stderr.

use clap::ValueEnum;
use serde::Serialize;
use std::io::{IsTerminal as _, Write as _};

/// Output format of a report.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable columns
    #[default]
    Table,
    /// One JSON document
    Json,
    /// One YAML document
    Yaml,
}

impl Format {
    /// Prints a report, of which `table` returns the human-readable form.
    pub(crate) fn print<T: Serialize>(
        self,
        report: &T,
        table: impl Fn(&T) -> String,
    ) -> anyhow::Result<()> {
        let text = match self {
            Self::Table => table(report),
            Self::Json => serde_json::to_string_pretty(report)?,
            Self::Yaml => serde_saphyr::to_string(report)?,
        };
        writeln!(std::io::stdout(), "{}", text.trim_end())?;
        Ok(())
    }
}

/// Prints a note if stderr is a terminal.
pub(crate) fn note(text: impl std::fmt::Display) {
    if std::io::stderr().is_terminal() {
        let _ = writeln!(std::io::stderr(), "{text}");
    }
}

/// Returns a size in whole MiB.
pub(crate) fn mib(bytes: u64) -> u64 {
    bytes >> 20
}

/// Makes a row for [`columns`] out of values that can be displayed.
macro_rules! row {
    ($($cell:expr),* $(,)?) => { vec![$($cell.to_string()),*] };
}
pub(crate) use row;

/// Aligns rows in columns: the first `left` columns to the left, the others to the right. A row with a single cell is a
/// title, which may be wider than its column.
pub(crate) fn columns(left: usize, rows: &[Vec<String>]) -> String {
    let count = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        let cells = rows.iter().filter(|row| row.len() > 1);
        let cells = cells.filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..count).map(width).collect();
    let mut text = String::new();
    for row in rows {
        let cells = row.iter().zip(&widths).enumerate();
        let cells = cells.map(|(column, (cell, &width))| {
            if column < left {
                format!("{cell:<width$}")
            } else {
                format!("{cell:>width$}")
            }
        });
        text += cells.collect::<Vec<_>>().join("  ").trim_end();
        text.push('\n');
    }
    text
}

/// Aligns rows whose last cell is the project's aim for the result. That column is left out unless `aims` is set.
pub(crate) fn columns_with_aims(aims: bool, rows: &[Vec<String>]) -> String {
    let mut rows = rows.to_vec();
    if !aims {
        for row in &mut rows {
            row.pop();
        }
    }
    columns(1, &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_aligned_to_the_left_and_numbers_to_the_right() {
        let rows = [
            row!["", "jobs/s"],
            row!["enqueue", 7],
            row!["größe", 12_345],
        ];
        assert_eq!(
            columns(1, &rows),
            "         jobs/s\nenqueue       7\ngröße     12345\n"
        );
    }

    #[test]
    fn aims_are_shown_only_on_request() {
        let rows = [row!["", "ms", "aim"], row!["start", 12, 100]];
        assert_eq!(columns_with_aims(false, &rows), "       ms\nstart  12\n");
        assert_eq!(columns_with_aims(true, &rows), columns(1, &rows));
    }
}
