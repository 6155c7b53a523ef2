//! Reads a script of POSIX sh or bash, to find its pipes and substitutions. The grammar is that of POSIX.1-2024, "Shell Command
//! Language", with the additions of bash 5.

mod commands;
mod words;

use super::outline::{Guard, Kind, Outline, Part, Use};
use std::ops::Range;

/// Maximum number of nested commands and expansions, each of which needs room on the stack.
const DEPTH_MAX: usize = 64;
/// The characters that end a word.
const DELIMITERS: &[u8] = b" \t\n;&|()<>";

/// The position at which a script breaks the grammar.
#[derive(Debug)]
pub(super) struct SyntaxError(pub(super) usize);

type Parsed<T = ()> = Result<T, SyntaxError>;

/// Returns the outline of a script.
pub(super) fn outline(script: &str) -> Parsed<Outline> {
    let mut parser = Parser {
        input: Input {
            text: script.into(),
            origins: (0..=script.len()).collect(),
            next: 0,
        },
        ..Parser::default()
    };
    parser.list()?;
    parser.expect_end()?;
    Ok(parser.outline)
}

/// The script, a here-document, or the text between backquotes without its escapes.
#[derive(Default)]
struct Input {
    text: Vec<u8>,
    /// The position in the script of each byte, and of the end.
    origins: Vec<usize>,
    next: usize,
}

/// The effect of the earlier `set` commands, in the order of the text.
#[derive(Clone, Copy, Default)]
struct Options {
    is_errexit_off: bool,
    is_pipefail_off: bool,
}

/// A here-document whose body begins after the current line.
struct Document {
    operator: Use,
    strips_tabs: bool,
    is_literal: bool,
}

#[derive(Default)]
struct Parser {
    input: Input,
    options: Options,
    documents: Vec<Document>,
    /// The end of the last command, or of the here-document after it.
    last_end: usize,
    /// The end of the last here-document.
    last_document_end: usize,
    depth: usize,
    outline: Outline,
}

impl Parser {
    fn position(&self) -> usize {
        self.input.origins[self.input.next]
    }

    fn rest(&self) -> &[u8] {
        &self.input.text[self.input.next..]
    }

    fn peek(&self) -> Option<u8> {
        self.rest().first().copied()
    }

    fn advance(&mut self, count: usize) {
        self.input.next += count.min(self.rest().len());
    }

    fn is_at(&self, prefix: &str) -> bool {
        self.rest().starts_with(prefix.as_bytes())
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let is_found = self.is_at(prefix);
        if is_found {
            self.advance(prefix.len());
        }
        is_found
    }

    fn is_at_word(&self, word: &str) -> bool {
        let after = self.rest().get(word.len());
        self.is_at(word) && after.is_none_or(|next| DELIMITERS.contains(next) || *next == b'\\')
    }

    fn skip_word(&mut self, word: &str) -> bool {
        self.is_at_word(word) && self.skip(word)
    }

    fn require(&self, condition: bool) -> Parsed {
        if condition {
            Ok(())
        } else {
            Err(SyntaxError(self.position()))
        }
    }

    fn expect(&mut self, prefix: &str) -> Parsed {
        let is_found = self.skip(prefix);
        self.require(is_found)
    }

    fn expect_end(&self) -> Parsed {
        self.require(self.rest().is_empty())
    }

    /// Skips the spaces and the comment of the current line.
    fn spaces(&mut self) {
        while self.skip(" ") || self.skip("\t") || self.skip("\\\n") {}
        if self.is_at("#") {
            self.advance(self.line().len());
        }
    }

    /// Skips spaces, comments, line ends, and the here-documents after those.
    fn blank_lines(&mut self) -> Parsed {
        self.spaces();
        while self.skip("\n") {
            for document in std::mem::take(&mut self.documents) {
                self.document(document)?;
            }
            self.spaces();
        }
        Ok(())
    }

    fn line(&self) -> &[u8] {
        let mut lines = self.rest().split(|byte| *byte == b'\n');
        lines.next().unwrap_or_default()
    }

    /// Reads a nested construct.
    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        self.require(self.depth < DEPTH_MAX)?;
        self.depth += 1;
        let parsed = read(self);
        self.depth -= 1;
        parsed
    }

    /// Reads commands whose `set` has no effect after them.
    fn scoped(&mut self, read: impl FnOnce(&mut Self) -> Parsed) -> Parsed {
        let outer = self.options;
        read(self)?;
        self.options = outer;
        Ok(())
    }

    /// Reads all of another input.
    fn within(&mut self, input: Input, read: impl FnOnce(&mut Self) -> Parsed) -> Parsed {
        let outer = std::mem::replace(&mut self.input, input);
        read(self)?;
        self.expect_end()?;
        self.input = outer;
        Ok(())
    }

    fn guard(&self) -> Guard {
        if self.options.is_errexit_off {
            Guard::Unchecked
        } else {
            Guard::None
        }
    }

    fn add_part(&mut self, kind: Kind, range: Range<usize>) {
        let guard = if kind == Kind::Writer && self.options.is_pipefail_off {
            Guard::Ignored
        } else {
            self.guard()
        };
        self.outline.parts.push(Part { kind, range, guard });
    }

    /// Applies a guard to the commands that were read since `start`.
    fn add_guard(&mut self, start: usize, guard: Guard) {
        self.outline.guards.push((start..self.position(), guard));
    }

    fn use_at(&self, position: usize, name: String) -> Use {
        Use {
            name,
            position,
            guard: self.guard(),
        }
    }
}
