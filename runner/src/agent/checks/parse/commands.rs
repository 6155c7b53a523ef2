//! Reads lists, pipes and commands.

use super::words::Word;
use super::{DELIMITERS, Document, Guard, Kind, Options, Parsed, Parser};

/// The reserved words that end a list.
const LIST_ENDS: [&str; 8] = ["}", "do", "done", "elif", "else", "esac", "fi", "then"];
/// The beginnings of the commands that only answer a question.
const TESTS: [&str; 4] = ["[ ", "[[ ", "test ", "grep -q"];
/// The operators of redirections. Each precedes those with which it begins.
const REDIRECTIONS: [&str; 12] = [
    "<<<", "<<-", "<<", "<&", "<>", "<", ">>", ">&", ">|", ">", "&>>", "&>",
];

impl Parser {
    /// Reads commands until something follows that cannot begin one.
    pub(super) fn list(&mut self) -> Parsed {
        loop {
            self.blank_lines()?;
            if matches!(self.peek(), None | Some(b')' | b';'))
                || LIST_ENDS.iter().any(|word| self.is_at_word(word))
            {
                return Ok(());
            }
            let start = self.position();
            self.and_or()?;
            if self.skip("&") {
                self.add_guard(start, Guard::Chained);
                self.last_end = self.position();
            } else if !self.is_at(";;") && !self.is_at(";&") {
                self.skip(";");
            }
        }
    }

    fn and_or(&mut self) -> Parsed {
        let start = self.position();
        // The end of the tests with which the list begins, as long as it has no `||`.
        let mut test_end = None;
        let mut has_only_tests = true;
        loop {
            has_only_tests &= self.is_at_test();
            self.pipeline()?;
            let end = self.position();
            let is_alternative = self.skip("||");
            if !is_alternative && !self.skip("&&") {
                if let Some(test_end) = test_end.filter(|_| !has_only_tests) {
                    self.add_part(Kind::Optional { test_end }, start..self.last_end);
                }
                return Ok(());
            }
            if is_alternative {
                has_only_tests = false;
                test_end = None;
            } else if has_only_tests {
                test_end = Some(self.last_end);
            }
            self.blank_lines()?;
            let guard = if !is_alternative {
                Guard::Chained
            } else if self.is_at_word("true") || self.is_at_word(":") {
                Guard::Ignored
            } else {
                Guard::Tested
            };
            self.outline.guards.push((start..end, guard));
        }
    }

    /// Whether a command follows that only answers a question, with the exit code 1 for no.
    fn is_at_test(&self) -> bool {
        TESTS.iter().any(|test| self.is_at(test))
    }

    fn pipeline(&mut self) -> Parsed {
        if self.skip_word("!") {
            let start = self.position();
            self.spaces();
            self.nested(Self::pipeline)?;
            self.add_guard(start, Guard::Tested);
            return Ok(());
        }
        let first = self.position();
        loop {
            let start = self.position();
            let can_fail = self.nested(Self::command)?;
            let range = start..self.last_end;
            self.spaces();
            if !self.is_at("||") && (self.skip("|&") || self.skip("|")) {
                self.add_part(Kind::Writer, range);
                self.blank_lines()?;
                continue;
            }
            if start != first {
                self.add_part(Kind::Reader, range);
            }
            if can_fail || start != first {
                self.add_part(Kind::Step, first..self.last_end);
            }
            return Ok(());
        }
    }

    /// Reads a command. Returns whether `set -e` examines its own exit code, and not only those of the commands in it.
    fn command(&mut self) -> Parsed<bool> {
        self.skip_prefix();
        let is_subshell = self.is_at("(");
        if !self.compound_command()? {
            return self.simple_command();
        }
        self.last_end = self.position();
        self.spaces();
        while self.redirection()? {
            self.last_end = self.position();
            self.spaces();
        }
        Ok(is_subshell)
    }

    /// Skips `time` or `coproc`, which a compound command can follow.
    fn skip_prefix(&mut self) {
        if self.skip_word("time") {
            self.spaces();
            self.skip_word("-p");
        } else if self.skip_word("coproc") {
            self.spaces();
            let name = self.rest().iter();
            let length = name.take_while(|byte| !DELIMITERS.contains(byte)).count();
            if matches!(self.rest()[length..], [b' ', b'{' | b'(', ..]) {
                self.advance(length);
            }
        }
        self.spaces();
    }

    /// Reads a command that begins with a reserved word or a parenthesis, if one follows.
    fn compound_command(&mut self) -> Parsed<bool> {
        if self.is_at_arithmetic() {
            self.brackets(b'(', b')')?;
        } else if self.skip("(") {
            self.scoped(|parser| parser.list_until(")"))?;
        } else if self.skip_word("{") {
            self.list_until("}")?;
        } else if self.skip_word("if") {
            self.if_clause()?;
        } else if self.skip_word("while") || self.skip_word("until") {
            self.condition("do")?;
            self.list_until("done")?;
        } else if self.skip_word("for") || self.skip_word("select") {
            self.for_clause()?;
        } else if self.skip_word("case") {
            self.case_clause()?;
        } else if self.skip_word("[[") {
            self.extended_test()?;
        } else if self.skip_word("function") {
            self.spaces();
            let name = self.word()?;
            self.function(name.text)?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn list_until(&mut self, end: &str) -> Parsed {
        self.list()?;
        self.expect(end)
    }

    fn condition(&mut self, end: &str) -> Parsed {
        let start = self.position();
        self.list()?;
        self.add_guard(start, Guard::Tested);
        self.expect(end)
    }

    fn if_clause(&mut self) -> Parsed {
        loop {
            self.condition("then")?;
            self.list()?;
            if !self.skip_word("elif") {
                self.skip_word("else");
                return self.list_until("fi");
            }
        }
    }

    fn for_clause(&mut self) -> Parsed {
        self.spaces();
        if self.is_at("((") {
            self.brackets(b'(', b')')?;
        } else {
            self.word()?;
        }
        self.blank_lines()?;
        if self.skip_word("in") {
            self.spaces();
            while !matches!(self.peek(), Some(b';' | b'\n')) {
                self.word()?;
                self.spaces();
            }
        }
        self.skip(";");
        self.blank_lines()?;
        if self.skip_word("{") {
            return self.list_until("}");
        }
        self.expect("do")?;
        self.list_until("done")
    }

    fn case_clause(&mut self) -> Parsed {
        self.spaces();
        self.word()?;
        self.blank_lines()?;
        self.expect("in")?;
        self.blank_lines()?;
        while !self.skip_word("esac") {
            self.skip("(");
            loop {
                self.spaces();
                self.word()?;
                self.spaces();
                if !self.skip("|") {
                    break;
                }
            }
            self.expect(")")?;
            self.list()?;
            if self.skip(";;&") || self.skip(";;") || self.skip(";&") {
                self.blank_lines()?;
            }
        }
        Ok(())
    }

    /// Reads the rest of `[[ … ]]`, in which operators such as `|` have other meanings.
    fn extended_test(&mut self) -> Parsed {
        let mut words = Vec::new();
        while !self.skip_word("]]") {
            if self.peek().is_some_and(|next| DELIMITERS.contains(&next)) {
                self.advance(1);
            } else if !self.skip("\\\n") {
                words.push(self.word()?);
            }
        }
        self.mark_probes(&words);
        Ok(())
    }

    /// Reads a definition after its name.
    fn function(&mut self, name: String) -> Parsed {
        self.spaces();
        let after = self.rest().strip_prefix(b"(");
        if after.is_some_and(|after| after.trim_ascii_start().starts_with(b")")) {
            self.advance(1);
            self.spaces();
            self.expect(")")?;
        }
        self.blank_lines()?;
        let start = self.position();
        self.scoped(|parser| {
            // The options of each call apply.
            parser.options = Options::default();
            parser.nested(Self::command).map(drop)
        })?;
        self.outline.functions.push((name, start..self.last_end));
        Ok(())
    }

    /// Reads a simple command, or the definition of a function. Returns whether it was the former.
    fn simple_command(&mut self) -> Parsed<bool> {
        let start = self.position();
        let mut words: Vec<Word> = Vec::new();
        loop {
            if !self.redirection()? {
                if !self.is_at_any_word() {
                    break;
                }
                words.push(self.word()?);
            }
            self.last_end = self.position();
            self.spaces();
        }
        self.require(self.position() > start)?;
        if self.is_at("(") {
            self.require(words.len() == 1)?;
            self.function(words.remove(0).text)?;
            return Ok(false);
        }
        match words.iter().position(|word| !word.is_assignment()) {
            Some(name) => self.call(start, &words[name..]),
            None => self.mark(
                words.iter().rev().find_map(|word| word.substitution),
                Kind::Assigned,
            ),
        }
        Ok(true)
    }

    /// Notes a simple command, whose first word is its name.
    fn call(&mut self, position: usize, words: &[Word]) {
        let name = &words[0].text;
        self.outline.calls.push(self.use_at(position, name.clone()));
        match name.as_str() {
            "set" => self.set(&words[1..]),
            "test" => self.mark_probes(&words[1..]),
            "[" if words.len() > 1 => self.mark_probes(&words[1..words.len() - 1]),
            _ => {}
        }
    }

    fn set(&mut self, arguments: &[Word]) {
        let mut arguments = arguments.iter().map(|word| word.text.as_str());
        while let Some(flags) = arguments.next() {
            if !flags.starts_with(['-', '+']) || flags == "--" {
                return;
            }
            let is_off = flags.starts_with('+');
            let name = flags.contains('o').then(|| arguments.next()).flatten();
            if flags.contains('e') || name == Some("errexit") {
                self.options.is_errexit_off = is_off;
            }
            if name == Some("pipefail") {
                self.options.is_pipefail_off = is_off;
            }
        }
    }

    /// Marks the substitutions that are the only operand of a test, or that of an operator such as `-n`.
    fn mark_probes(&mut self, operands: &[Word]) {
        let is_unary =
            |word: &Word| matches!(word.text.as_bytes(), [b'-', letter] if !b"ao".contains(letter));
        let operands: Vec<&Word> = operands.iter().filter(|word| word.text != "!").collect();
        for (index, word) in operands.iter().enumerate() {
            if operands.len() == 1 || (index > 0 && is_unary(operands[index - 1])) {
                self.mark(word.substitution, Kind::Probe);
            }
        }
    }

    fn mark(&mut self, substitution: Option<usize>, kind: Kind) {
        if let Some(index) = substitution {
            self.outline.parts[index].kind = kind;
        }
    }

    /// Reads a redirection, if one follows.
    fn redirection(&mut self) -> Parsed<bool> {
        let position = self.position();
        let length = descriptor_length(self.rest());
        let after = &self.rest()[length..];
        let mut operators = REDIRECTIONS.iter();
        let operator = operators.find(|operator| after.starts_with(operator.as_bytes()));
        let is_process = matches!(after, [b'<' | b'>', b'(', ..]);
        let Some(operator) = operator.filter(|_| !is_process) else {
            return Ok(false);
        };
        self.advance(length + operator.len());
        self.spaces();
        let target = self.word()?.text;
        if matches!(*operator, "<<" | "<<-") {
            let delimiter = target.replace(['\'', '"', '\\'], "");
            self.documents.push(Document {
                is_literal: delimiter != target,
                strips_tabs: *operator == "<<-",
                operator: self.use_at(position, delimiter),
            });
        }
        Ok(true)
    }
}

/// Returns the length of the `2` or `{name}` with which a redirection can begin.
fn descriptor_length(text: &[u8]) -> usize {
    let Some(name) = text.strip_prefix(b"{") else {
        return text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    };
    let is_in_name = |byte: &&u8| byte.is_ascii_alphanumeric() || **byte == b'_';
    let length = name.iter().take_while(is_in_name).count();
    if name.get(length) == Some(&b'}') {
        length + 2
    } else {
        0
    }
}
