//! Plain aligned columns without frames, as `kubectl` and `docker` print them, so that `awk` and `cut` can read them. On a
//! terminal, a table fits into its width.

use quorate_core::text::on_one_line;
use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr};

/// Space between two columns.
const GAP: &str = "  ";
/// The minimum width to which a column is shortened.
const COLUMN_MIN: usize = 10;
/// Without a terminal, a wider cell does not widen its column, so that one large payload does not pad all rows.
const ALIGNED_MAX: usize = 200;

/// How a column is fitted into a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    /// It has errors. It keeps twice the width of other columns, and a cell keeps its cause.
    Error,
    /// It is the last column, and the terminal wraps it.
    Whole,
}

/// Rows of text below headings, or a list of names and values.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    heads: Vec<&'static str>,
    rows: Vec<Vec<String>>,
    /// The columns that are not simply cut at their end.
    fits: BTreeMap<usize, Fit>,
    /// Texts and tables below this one.
    parts: Vec<Part>,
}

#[derive(Clone, Debug)]
enum Part {
    /// Text, such as logs.
    Text(String),
    /// Another table, after an empty line.
    Table(Table),
}

/// Builds a table with one row for each item, column by column.
pub(crate) struct Columns<'a, T> {
    items: &'a [T],
    table: Table,
}

impl<'a, T> Columns<'a, T> {
    /// Adds a column. `>` before its heading aligns it to the right.
    pub(crate) fn column<C: Display>(
        mut self,
        head: &'static str,
        cell: impl Fn(&'a T) -> C,
    ) -> Self {
        self.table.heads.push(head);
        for (row, item) in self.table.rows.iter_mut().zip(self.items) {
            row.push(on_one_line(&cell(item).to_string()));
        }
        self
    }

    /// Sets how the column that was added last is fitted into a terminal.
    pub(crate) fn fit(mut self, fit: Fit) -> Self {
        let column = self.table.heads.len().saturating_sub(1);
        self.table.fits.insert(column, fit);
        self
    }

    /// Adds a column unless no item has a value for it.
    pub(crate) fn column_if_any(
        self,
        head: &'static str,
        cell: impl Fn(&'a T) -> Option<&'a str>,
    ) -> Self {
        if self.items.iter().all(|item| cell(item).is_none()) {
            return self;
        }
        self.column(head, |item| cell(item).unwrap_or("-"))
    }

    pub(crate) fn build(self) -> Table {
        self.table
    }
}

impl Table {
    /// Begins a table with one row for each item.
    pub(crate) fn of<T>(items: &[T]) -> Columns<'_, T> {
        let table = Self {
            rows: vec![Vec::new(); items.len()],
            ..Self::default()
        };
        Columns { items, table }
    }

    /// Creates a table with these headings. `>` before a heading aligns its column to the right.
    pub(crate) fn new(heads: &[&'static str]) -> Self {
        Self {
            heads: heads.to_vec(),
            ..Self::default()
        }
    }

    /// Creates a list of names and values without headings.
    pub(crate) fn fields() -> Self {
        Self::default()
    }

    /// Adds a row. Control characters are removed from the cells, because names and payloads must not control the
    /// terminal.
    pub(crate) fn row<const N: usize>(&mut self, cells: [&dyn Display; N]) -> &mut Self {
        self.rows
            .push(cells.map(|cell| on_one_line(&cell.to_string())).into());
        self
    }

    /// Adds a name and a value.
    pub(crate) fn field(mut self, name: &str, value: impl Display) -> Self {
        self.row([&name, &value]);
        self
    }

    /// Adds a name and a value, unless the value is `None`.
    pub(crate) fn field_if(self, name: &str, value: Option<impl Display>) -> Self {
        self.field_each(name, value)
    }

    /// Adds the name once for each value.
    pub(crate) fn field_each(self, name: &str, values: impl IntoIterator<Item: Display>) -> Self {
        values
            .into_iter()
            .fold(self, |table, value| table.field(name, value))
    }

    /// Adds text below the table.
    pub(crate) fn below(mut self, text: &str) -> Self {
        let lines = text.lines().map(|line| on_one_line(line) + "\n");
        self.parts.push(Part::Text(lines.collect()));
        self
    }

    /// Adds another table below this one, after an empty line.
    pub(crate) fn then(mut self, table: Self) -> Self {
        self.parts.push(Part::Table(table));
        self
    }

    /// Returns the text. With `color`, the headings are bold. `width` is that of the terminal, if there is one.
    pub(crate) fn to_text(&self, color: bool, width: Option<usize>) -> String {
        let widths = self.widths(width);
        let mut text = String::new();
        if !self.heads.is_empty() {
            let heads: Vec<String> = self.titles().map(str::to_owned).collect();
            let line = self.line(&heads, &widths, width.is_some());
            if color {
                let _ = writeln!(text, "\x1b[1m{line}\x1b[0m");
            } else {
                let _ = writeln!(text, "{line}");
            }
        }
        for row in &self.rows {
            let _ = writeln!(text, "{}", self.line(row, &widths, width.is_some()));
        }
        for part in &self.parts {
            match part {
                Part::Text(part) => text.push_str(part),
                Part::Table(table) => {
                    let _ = write!(text, "\n{}", table.to_text(color, width));
                }
            }
        }
        text
    }

    /// Returns the headings of the columns for which a terminal of this width has no room.
    pub(crate) fn left_out(&self, width: Option<usize>) -> Vec<&str> {
        let mut titles: Vec<&str> = self.titles().skip(self.widths(width).len()).collect();
        for part in &self.parts {
            if let Part::Table(table) = part {
                titles.extend(table.left_out(width));
            }
        }
        titles
    }

    /// Returns the widths of the columns that fit into `max` characters. The widest columns are shortened first. Right-aligned
    /// columns are never shortened, and neither is the first one, because users copy IDs from it. If this is not sufficient,
    /// the last columns are left out.
    fn widths(&self, max: Option<usize>) -> Vec<usize> {
        let widest = ALIGNED_MAX.max(max.unwrap_or(0));
        let mut widths: Vec<usize> = self.titles().map(UnicodeWidthStr::width).collect();
        for row in &self.rows {
            widths.resize(widths.len().max(row.len()), 0);
            for (column, (width, cell)) in widths.iter_mut().zip(row).enumerate() {
                if self.fits.get(&column) != Some(&Fit::Whole) {
                    *width = cell.width().min(widest).max(*width);
                }
            }
        }
        // A list of names and values has no headings and is not shortened. The terminal wraps its long values.
        let Some(max) = max.filter(|_| !self.heads.is_empty()) else {
            return widths;
        };
        loop {
            let mut fitted = widths.clone();
            let mut excess = fitted.iter().map(|width| width + GAP.len()).sum::<usize>();
            excess = excess.saturating_sub(max + GAP.len());
            while excess > 0
                && let Some(widest) = (1..fitted.len())
                    .filter(|column| !self.is_right(*column) && fitted[*column] > COLUMN_MIN)
                    .max_by_key(|column| match self.fits.get(column) {
                        Some(Fit::Error) => fitted[*column] / 2,
                        _ => fitted[*column],
                    })
            {
                fitted[widest] -= 1;
                excess -= 1;
            }
            if excess == 0 || widths.len() == 1 {
                return fitted;
            }
            widths.pop();
        }
    }

    fn is_right(&self, column: usize) -> bool {
        self.heads
            .get(column)
            .is_some_and(|head| head.starts_with('>'))
    }

    fn titles(&self) -> impl Iterator<Item = &str> {
        self.heads.iter().map(|head| head.trim_start_matches('>'))
    }

    fn line(&self, cells: &[String], widths: &[usize], is_terminal: bool) -> String {
        let mut line = String::new();
        for (column, (cell, width)) in cells.iter().zip(widths).enumerate() {
            let cell = match self.fits.get(&column) {
                _ if !is_terminal || self.heads.is_empty() || column == 0 => cell.clone(),
                Some(Fit::Whole) => cell.clone(),
                Some(Fit::Error) => shortened_error(cell, *width),
                None => shortened(cell, *width),
            };
            let pad = " ".repeat(width.saturating_sub(cell.width()));
            if column > 0 {
                line.push_str(GAP);
            }
            if self.is_right(column) {
                line.push_str(&pad);
                line.push_str(&cell);
            } else {
                line.push_str(&cell);
                line.push_str(&pad);
            }
        }
        line.truncate(line.trim_end().len());
        line
    }
}

/// Returns a text that is at most `width` characters wide. An absolute path loses its beginning, because its end names the
/// file.
fn shortened(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    if text.starts_with('/') {
        return end_of(text, width);
    }
    fitting(text.chars(), width).chain(['…']).collect()
}

/// Returns an error that is at most `width` characters wide. Its cause is the part after the last colon.
fn shortened_error(error: &str, width: usize) -> String {
    match error.rsplit_once(": ") {
        _ if error.width() <= width => error.to_owned(),
        Some((_, cause)) if cause.width() < width => end_of(error, width),
        Some((_, cause)) => shortened(&format!("…{cause}"), width),
        None => shortened(error, width),
    }
}

/// Returns an ellipsis and the end of a text.
fn end_of(text: &str, width: usize) -> String {
    let end: Vec<char> = fitting(text.chars().rev(), width).collect();
    std::iter::once('…').chain(end.into_iter().rev()).collect()
}

/// Returns the first characters that fit into `width` next to an ellipsis.
fn fitting(chars: impl Iterator<Item = char>, width: usize) -> impl Iterator<Item = char> {
    let mut left = width.saturating_sub(1);
    chars.take_while(move |next| {
        let rest = left.checked_sub(next.width().unwrap_or(0));
        rest.map(|rest| left = rest).is_some()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_numbers_are_on_the_right() {
        let mut table = Table::new(&["NAME", ">READY"]);
        table.row([&"encode", &7]).row([&"größe", &12345]);
        assert_eq!(
            table.to_text(false, None),
            "NAME    READY\nencode      7\ngröße   12345\n"
        );
    }

    #[test]
    fn text_of_users_cannot_control_the_terminal() {
        let table = Table::fields()
            .field("error", "\x1b[31mred\x07\tend")
            .below("a\x1b]0;title\x07\nb");
        assert_eq!(
            table.to_text(false, None),
            "error  [31mred end\na]0;title\nb\n"
        );
    }

    #[test]
    fn a_narrow_table_keeps_causes_and_advice_and_names_what_it_leaves_out() {
        let error = "the command exited with code 1: payments is down";
        let table = |fit| {
            let columns = Table::of(&[()]).column("JOB", |()| "j1");
            columns.column("REASON", |()| error).fit(fit).build()
        };
        for (fit, width, cell) in [
            (Fit::Error, 25, "…1: payments is down"),
            (Fit::Error, 18, "…payments is…"),
            (Fit::Whole, 18, error),
        ] {
            let text = table(fit).to_text(false, Some(width));
            assert_eq!(text, format!("JOB  REASON\nj1   {cell}\n"));
        }
        assert_eq!(table(Fit::Error).left_out(Some(8)), ["REASON"]);
        assert!(table(Fit::Error).left_out(None).is_empty());
    }

    #[test]
    fn a_table_fits_into_its_terminal() {
        let mut table = Table::new(&["JOB", ">TRIES", "REASON", "FILE"]);
        table.row([
            &"j1000000001",
            &1,
            &"the command exited with code 1",
            &"/photos/summer/größe.jpg",
        ]);
        for (width, last) in [
            (
                80,
                "j1000000001      1  the command exited with code 1  /photos/summer/größe.jpg",
            ),
            (
                60,
                "j1000000001      1  the command exited…  …s/summer/größe.jpg",
            ),
            (44, "j1000000001      1  the comman…  …/größe.jpg"),
            (39, "j1000000001      1  the command exited…"),
            (20, "j1000000001      1"),
            (5, "j1000000001"),
        ] {
            let text = table.to_text(false, Some(width));
            assert_eq!(text.lines().last(), Some(last), "{width}");
        }
    }
}
