//! Human-readable output: numbered steps, facts, a table, and a progress bar on terminals. The bar uses standard error,
//! and everything else standard output. Without a terminal, the `progress_log` takes the place of the bar.

pub(crate) mod progress_log;

pub(crate) use quorate_core::text::size;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::fmt::Display;
use std::io::Write as _;
use std::time::Instant;

/// Prints a line on standard output.
pub fn line(what: impl Display) {
    // The output may be closed. The work continues, and the exit code reports the outcome.
    let _closed = writeln!(std::io::stdout().lock(), "{what}");
}

/// Escapes text for HTML and XML, which does not allow control characters.
pub fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('"', "&quot;");
    let text = text.replace('<', "&lt;").replace('>', "&gt;");
    text.replace(char::is_control, " ")
}

/// Formats a time as `4.5 s`, `2:05` or `1:02:05`.
pub(crate) fn clock(seconds: f64) -> String {
    let whole = seconds.round() as u64;
    match whole {
        ..60 => format!("{} s", (seconds * 10.0).round() / 10.0),
        60..3600 => format!("{}:{:02}", whole / 60, whole % 60),
        _ => format!("{}:{:02}:{:02}", whole / 3600, whole / 60 % 60, whole % 60),
    }
}

/// Formats a time with its units.
pub(crate) fn duration(seconds: f64) -> String {
    quorate_core::text::duration((seconds * 1e3).round() as u64)
}

/// Prints the progress of the work.
pub struct Teller {
    step: u32,
    /// The number and the title of the current step.
    heading: String,
    began: Instant,
    bar: ProgressBar,
}

impl Default for Teller {
    fn default() -> Self {
        Self::new()
    }
}

impl Teller {
    /// Starts at step 1.
    pub fn new() -> Self {
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::hidden());
        Self {
            step: 0,
            heading: String::new(),
            began: Instant::now(),
            bar,
        }
    }

    /// Starts the next step.
    pub fn step(&mut self, what: impl Display) {
        self.step += 1;
        let elapsed = self.began.elapsed().as_secs_f64();
        self.heading = format!("[{}] {what}", self.step);
        self.line(format_args!("\n{}  ({elapsed:.1} s)", self.heading));
        progress_log::set(&self.heading);
    }

    /// Prints a fact within a step.
    pub fn fact(&self, what: impl Display) {
        self.line(format_args!("    {what}"));
    }

    /// Prints a line.
    pub fn line(&self, what: impl Display) {
        self.bar.suspend(|| line(what));
    }

    /// Shows a progress bar, if standard error is a terminal.
    pub fn start_bar(&mut self) {
        let bar = ProgressBar::new(1);
        let style = "    {wide_bar} {msg}";
        if let Ok(style) = ProgressStyle::with_template(style) {
            bar.set_style(style);
        }
        self.bar = bar;
    }

    /// Updates the bar. It stays empty while the number of `jobs` is 0, which means unknown.
    pub fn set_bar(&self, done: u64, jobs: u64, message: impl Into<String>) {
        let count = match (done, jobs) {
            (0, 0) => String::new(),
            (_, 0) => format!("{done} done, "),
            _ => format!("{done}/{jobs} jobs done, "),
        };
        self.bar.set_length(jobs.max(1));
        self.bar.set_position(done.min(jobs));
        let message = count + &message.into();
        progress_log::set(format!("{}, {message}", self.heading));
        self.bar.set_message(message);
    }

    /// Removes the bar.
    pub fn end_bar(&mut self) {
        self.bar.finish_and_clear();
        self.bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::hidden());
    }
}

/// Formats a table with text aligned to the left and numbers to the right.
pub fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let widths: Vec<usize> = head
        .iter()
        .enumerate()
        .map(|(column, title)| {
            let cells = rows.iter().filter_map(|row| row.get(column));
            let widest = cells.map(|cell| cell.chars().count()).max().unwrap_or(0);
            widest.max(title.chars().count())
        })
        .collect();
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let padded: Vec<String> = cells
            .zip(&widths)
            .map(|(cell, width)| {
                let number = cell.parse::<f64>().is_ok();
                match number {
                    true => format!("{cell:>width$}"),
                    false => format!("{cell:<width$}"),
                }
            })
            .collect();
        format!("    {}", padded.join("  ")).trim_end().to_owned()
    };
    let mut lines = vec![line(&mut head.iter().copied())];
    lines.extend(
        rows.iter()
            .map(|row| line(&mut row.iter().map(String::as_str))),
    );
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use indicatif::TermLike;
    use std::io;
    use std::sync::mpsc;

    /// A terminal with 50 columns that sends each text that is written.
    #[derive(Debug)]
    struct Narrow(mpsc::Sender<String>);

    #[rustfmt::skip]
    impl TermLike for Narrow {
        fn width(&self) -> u16 { 50 }
        fn write_str(&self, text: &str) -> io::Result<()> { self.0.send(text.to_owned()).map_err(io::Error::other) }
        fn write_line(&self, text: &str) -> io::Result<()> { self.write_str(text) }
        fn move_cursor_up(&self, _: usize) -> io::Result<()> { Ok(()) }
        fn move_cursor_down(&self, _: usize) -> io::Result<()> { Ok(()) }
        fn move_cursor_right(&self, _: usize) -> io::Result<()> { Ok(()) }
        fn move_cursor_left(&self, _: usize) -> io::Result<()> { Ok(()) }
        fn clear_line(&self) -> io::Result<()> { Ok(()) }
        fn flush(&self) -> io::Result<()> { Ok(()) }
    }

    #[test]
    fn the_bar_fits_into_50_columns() {
        let (sender, written) = mpsc::channel();
        let mut teller = Teller::new();
        teller.start_bar();
        teller
            .bar
            .set_draw_target(ProgressDrawTarget::term_like(Box::new(Narrow(sender))));
        teller.set_bar(900, 1_000, "100 running");
        let line = written
            .try_iter()
            .find(|text| text.contains("100 running"))
            .unwrap();
        assert!(line.chars().count() <= 50, "{line}");
    }

    #[test]
    fn a_table_aligns_text_left_and_numbers_right() {
        let rows = vec![
            vec!["chunk 0".into(), "1".into()],
            vec!["join".into(), "12".into()],
        ];
        assert_eq!(
            table(&["job", "attempts"], &rows),
            "    job      attempts\n    chunk 0         1\n    join           12"
        );
    }
}
