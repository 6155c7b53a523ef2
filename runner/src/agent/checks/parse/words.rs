//! Reads words with their quotes and expansions, and here-documents.

use super::{DELIMITERS, Document, Input, Kind, Parsed, Parser};

/// A word, as it is written.
pub(super) struct Word {
    pub(super) text: String,
    /// The index among the parts of its last `$(…)`.
    pub(super) substitution: Option<usize>,
}

impl Word {
    pub(super) fn is_assignment(&self) -> bool {
        let is_in_name = |next: char| next.is_ascii_alphanumeric() || next == '_';
        let after = self.text.trim_start_matches(is_in_name);
        let has_operator = after.starts_with('=')
            || after.starts_with("+=")
            || (after.starts_with('[') && after.contains("]="));
        has_operator && after.len() < self.text.len()
    }
}

impl Parser {
    pub(super) fn is_at_any_word(&self) -> bool {
        match self.rest() {
            [] => false,
            [b'<' | b'>', b'(', ..] => true,
            [next, ..] => !DELIMITERS.contains(next),
        }
    }

    pub(super) fn word(&mut self) -> Parsed<Word> {
        self.require(self.is_at_any_word())?;
        let start = self.input.next;
        let earlier_parts = self.outline.parts.len();
        while self.is_at_any_word() {
            if self.skip("<(") || self.skip(">(") {
                self.substitution(Kind::Process)?;
                self.expect(")")?;
            } else if self.skip("=(") {
                self.nested(Self::array)?;
            } else if matches!(self.rest(), [b'?' | b'*' | b'+' | b'@' | b'!', b'(', ..]) {
                self.advance(1);
                self.brackets(b'(', b')')?;
            } else {
                self.unquoted()?;
            }
        }
        let text = String::from_utf8_lossy(&self.input.text[start..self.input.next]);
        let last = (earlier_parts..self.outline.parts.len()).next_back();
        Ok(Word {
            text: text.into_owned(),
            substitution: last.filter(|last| self.outline.parts[*last].kind == Kind::Argument),
        })
    }

    fn array(&mut self) -> Parsed {
        self.blank_lines()?;
        while !self.skip(")") {
            self.word()?;
            self.blank_lines()?;
        }
        Ok(())
    }

    /// Whether `((` follows and ends with `))`. Otherwise, its parentheses begin two subshells.
    pub(super) fn is_at_arithmetic(&self) -> bool {
        let Some(inner) = self.rest().strip_prefix(b"((") else {
            return false;
        };
        let mut depth = 1;
        let end = inner.iter().position(|byte| {
            depth += i32::from(*byte == b'(') - i32::from(*byte == b')');
            depth == 0
        });
        end.is_some_and(|end| inner.get(end + 1) == Some(&b')'))
    }

    /// Reads an opening bracket, and all until the one that closes it.
    pub(super) fn brackets(&mut self, open: u8, close: u8) -> Parsed {
        let mut depth = 0;
        loop {
            let next = self.peek();
            depth += i32::from(next == Some(open)) - i32::from(next == Some(close));
            self.unquoted()?;
            if depth == 0 {
                return Ok(());
            }
        }
    }

    /// Reads a character, a quotation or an expansion.
    fn unquoted(&mut self) -> Parsed {
        if self.skip("'") {
            self.until("'", |parser| parser.characters(1))
        } else if self.skip("$'") {
            self.until("'", |parser| {
                parser.characters(1 + usize::from(parser.is_at("\\")))
            })
        } else if self.skip("\"") {
            self.until("\"", |parser| parser.expanded(true))
        } else {
            self.expanded(false)
        }
    }

    /// Reads a character or an expansion.
    fn expanded(&mut self, is_quoted: bool) -> Parsed {
        if self.is_at("\\") || self.is_at("$$") {
            self.characters(2)
        } else if self.skip("`") {
            let input = self.backquoted(is_quoted)?;
            self.within(input, |parser| parser.substitution(Kind::Argument))
        } else if self.skip("$") {
            self.nested(Self::after_dollar)
        } else {
            self.characters(1)
        }
    }

    fn after_dollar(&mut self) -> Parsed {
        if self.is_at_arithmetic() {
            self.brackets(b'(', b')')
        } else if self.is_at("[") {
            self.brackets(b'[', b']')
        } else if self.skip("{") {
            self.until("}", Self::unquoted)
        } else if self.skip("(") {
            self.substitution(Kind::Argument)?;
            self.expect(")")
        } else {
            Ok(())
        }
    }

    fn characters(&mut self, count: usize) -> Parsed {
        self.require(self.peek().is_some())?;
        self.advance(count);
        Ok(())
    }

    fn until(&mut self, end: &str, read: impl Fn(&mut Self) -> Parsed) -> Parsed {
        while !self.skip(end) {
            read(self)?;
        }
        Ok(())
    }

    /// Reads the commands of a substitution.
    fn substitution(&mut self, kind: Kind) -> Parsed {
        // The bodies of earlier documents follow the line in which the substitution ends.
        let mut documents = std::mem::take(&mut self.documents);
        self.blank_lines()?;
        let start = self.position();
        self.last_end = start;
        self.scoped(Self::list)?;
        if self.last_document_end > start {
            self.add_part(Kind::Verbatim, start..self.last_end);
        }
        if self.last_end > start {
            self.add_part(kind, start..self.last_end);
        }
        documents.append(&mut self.documents);
        self.documents = documents;
        Ok(())
    }

    /// Reads the rest of a substitution in backquotes. Returns its commands, without the backslashes that the shell removes first.
    fn backquoted(&mut self, is_quoted: bool) -> Parsed<Input> {
        let mut input = Input::default();
        loop {
            input.origins.push(self.position());
            match *self.rest() {
                [b'`', ..] => return self.expect("`").map(|()| input),
                [b'\\', b'$' | b'`' | b'\\', ..] => self.advance(1),
                [b'\\', b'"', ..] if is_quoted => self.advance(1),
                _ => {}
            }
            input.text.extend(self.peek());
            self.characters(1)?;
        }
    }

    /// Reads the body of a here-document, and its last line.
    pub(super) fn document(&mut self, document: Document) -> Parsed {
        let is_last = |line: &[u8]| {
            let tabs = line.iter().take_while(|byte| **byte == b'\t').count();
            let start = if document.strips_tabs { tabs } else { 0 };
            line[start..] == *document.operator.name.as_bytes()
        };
        let start = self.input.next;
        while self.peek().is_some() && !is_last(self.line()) {
            self.advance(self.line().len() + 1);
        }
        let end = self.input.next;
        self.advance(self.line().len() + 1);
        if !document.is_literal {
            let body = Input {
                text: self.input.text[start..end].to_vec(),
                origins: self.input.origins[start..=end].to_vec(),
                next: 0,
            };
            self.within(body, Self::expansions)?;
            let range = self.input.origins[start]..self.input.origins[end];
            self.outline.documents.push((document.operator, range));
        }
        self.last_end = self.position();
        self.last_document_end = self.last_end;
        Ok(())
    }

    fn expansions(&mut self) -> Parsed {
        while self.peek().is_some() {
            self.expanded(false)?;
        }
        Ok(())
    }
}
