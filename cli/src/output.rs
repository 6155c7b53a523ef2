//! Prints data to stdout in the selected format, and notes to stderr if it is a terminal.
//!
//! Scripts read `-o json` or `-o yaml`, whose fields are those of the REST API. Tables are human-readable and may
//! change.

use crate::advice::Adviser;
use crate::errors::{Failure, Outcome};
use crate::table::Table;
use clap::ValueEnum;
use quorate_core::output::Destination;
use quorate_core::text::printable;
use quorate_runner::{EventKind, Events};
use serde::Serialize;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;

/// Output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable columns
    #[default]
    Table,
    /// One JSON document; one line per document for commands that watch
    Json,
    /// One YAML document
    Yaml,
}

/// Data for scripts.
pub(crate) trait Document: Serialize {
    /// Returns what is printed as JSON or YAML. A type that the REST API also shows returns the fields of that API.
    fn document(&self) -> impl Serialize {
        self
    }
}

/// Data that commands print.
pub(crate) trait Render: Document {
    /// Returns the human-readable table. `adviser` renders the commands that it suggests.
    fn table(&self, adviser: &Adviser) -> Table;
}

/// The reader of stdout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    Present,
    /// It needs no more output, like `head`. This is no failure, and it does not hide one.
    Gone,
}

/// The output streams of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    format: Format,
    notes: bool,
    color: bool,
    /// Width of the terminal in characters, if stdout is one.
    width: Option<usize>,
    adviser: &'static Adviser,
}

impl Output {
    /// Creates the output of this process. Color depends on the terminal and `NO_COLOR` (<https://no-color.org>).
    pub(crate) fn new(format: Format, adviser: Adviser) -> Self {
        let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());

        Self {
            format,
            notes: io::stderr().is_terminal(),
            color: io::stdout().is_terminal() && !no_color,
            width: terminal_width(io::stdout()),
            // A process has one output, which all its tasks copy.
            adviser: Box::leak(Box::new(adviser)),
        }
    }

    /// Returns the renderer of advice for the cluster of this command.
    pub(crate) fn adviser(self) -> &'static Adviser {
        self.adviser
    }

    /// Returns the output format.
    pub(crate) fn format(self) -> Format {
        self.format
    }

    /// Whether a command that watches prints a document for each change.
    pub(crate) fn streams(self) -> bool {
        self.format != Format::Table
    }

    /// Whether stderr is a terminal.
    pub(crate) fn interactive(self) -> bool {
        self.notes
    }

    /// Prints data to stdout.
    pub(crate) fn print(self, data: &impl Render) -> Outcome {
        match self.format {
            Format::Table => self.write_table(data).map(drop),
            _ => self.print_document(&data.document()),
        }
    }

    /// Prints a result that has no table: `text` in place of one, and otherwise the document.
    pub(crate) fn print_text(self, text: &str, document: &impl Serialize) -> Outcome {
        match self.format {
            Format::Table => write_out(text.as_bytes()),
            _ => self.print_document(document),
        }
    }

    /// Prints a document in JSON or YAML, and nothing in place of a table.
    pub(crate) fn print_document(self, document: &impl Serialize) -> Outcome {
        let text = match self.format {
            Format::Table => return Ok(()),
            Format::Json => encoded(serde_json::to_string_pretty(document))? + "\n",
            Format::Yaml => yaml(document)?,
        };
        write_out(text.as_bytes())
    }

    /// Reports that a queue, a schedule or a pipeline is deleted.
    pub(crate) fn deleted(self, name: &str) -> Outcome {
        self.note(format!("{name} is deleted"));
        self.print_document(&serde_json::json!({"name": name, "deleted": true}))
    }

    /// Prints one of several documents: a line of JSON, a YAML document, or a table. It ends the process with success if the
    /// reader needs no more, so it is only for commands that have nothing to do but print.
    pub(crate) fn print_next(self, data: &impl Render) -> Outcome {
        if self.print_change(data)? == Reader::Gone {
            std::process::exit(0);
        }
        Ok(())
    }

    /// Like [`Self::print_next`], for a command whose exit code is not known yet.
    pub(crate) fn print_change(self, data: &impl Render) -> Outcome<Reader> {
        let text = match self.format {
            Format::Table => return self.write_table(data),
            Format::Json => encoded(serde_json::to_string(&data.document()))? + "\n",
            Format::Yaml => format!("---\n{}", yaml(&data.document())?),
        };
        write_printable(text.as_bytes())
    }

    fn write_table(self, data: &impl Render) -> Outcome<Reader> {
        let table = data.table(self.adviser);
        let reader = write(table.to_text(self.color, self.width).as_bytes())?;
        let left_out = table.left_out(self.width).join(", ");
        if !left_out.is_empty() {
            self.notice(format!(
                "The terminal has no room for {left_out}; widen it, or add `| cat`."
            ));
        }
        Ok(reader)
    }

    /// Returns the receiver that prints the events of the runner. Only a terminal shows progress. A script gets the others too,
    /// because it may expect a new run.
    pub(crate) fn events(self) -> Events {
        Events::new(move |event| {
            let mut text = self.adviser.foreign(event.message());
            for hint in event.hints() {
                text = self.adviser.remark(&text, hint);
            }
            match event.kind() {
                EventKind::Progress if !self.notes => {}
                EventKind::Warning => self.warn(text),
                _ => Destination::Stderr.line(text),
            }
        })
    }

    /// Prints a warning, also if stderr is no terminal. It never blocks.
    pub(crate) fn warn(self, text: impl std::fmt::Display) {
        Destination::Stderr.line(printable(&format!("warning: {text}")));
    }

    /// Prints a note if stderr is a terminal.
    pub(crate) fn note(self, text: impl std::fmt::Display) {
        if self.notes {
            self.notice(text);
        }
    }

    /// Prints a note even if stderr is no terminal, because the output would mislead without it. It may quote a server.
    pub(crate) fn notice(self, text: impl std::fmt::Display) {
        let text = self.adviser.foreign(&text.to_string());
        let _ = writeln!(io::stderr(), "{}", printable(&text));
    }

    /// Prints a note like [`Output::note`], but never blocks on the terminal. It is for commands that supervise other processes
    /// and must not stall.
    pub(crate) fn status(self, text: impl std::fmt::Display) {
        if self.notes {
            Destination::Stderr.line(printable(&self.adviser.foreign(&text.to_string())));
        }
    }
}

/// Returns the width in characters, if the stream is a terminal that knows its size.
pub(crate) fn terminal_width(stream: impl AsFd) -> Option<usize> {
    let width = rustix::termios::tcgetwinsize(stream).ok()?.ws_col;
    (width > 0).then_some(width.into())
}

/// Prints bytes to stdout. If stdout is a terminal, control characters are removed. Otherwise, the bytes are unchanged.
pub(crate) fn write_out(bytes: &[u8]) -> Outcome {
    write_printable(bytes).map(drop)
}

fn write_printable(bytes: &[u8]) -> Outcome<Reader> {
    if io::stdout().is_terminal() {
        return write(printable(&String::from_utf8_lossy(bytes)).as_bytes());
    }
    write(bytes)
}

fn write(bytes: &[u8]) -> Outcome<Reader> {
    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Reader::Gone),
        written => encoded(written).map(|()| Reader::Present),
    }
}

fn yaml(data: &impl Serialize) -> Outcome<String> {
    let mut text = encoded(serde_saphyr::to_string(data))?;
    if !text.ends_with('\n') {
        text.push('\n');
    }
    Ok(text)
}

fn encoded<T, E: std::fmt::Display>(result: Result<T, E>) -> Outcome<T> {
    result.map_err(|error| Failure::temporary(format!("cannot write the output: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_quotes_text_that_looks_like_another_type() {
        let document = serde_json::json!({"id": "0001", "no": "no", "count": 1, "line": "a: b\nc"});
        let text = yaml(&document).unwrap();
        assert!(text.contains("count: 1\n"), "{text}");
        assert!(!text.contains("id: 0001\n"), "{text}");
        assert!(!text.contains("no: no\n"), "{text}");
    }
}
