//! Splits a shell script into its commands, as far as the search for dependencies needs that. It accepts any text.

use std::path::Path;

const SHELLS: [&str; 6] = ["ash", "bash", "dash", "ksh", "sh", "zsh"];
/// The words after which the name of a command follows.
const KEYWORDS: [&str; 9] = [
    "!", "{", "do", "elif", "else", "if", "then", "until", "while",
];
/// The commands whose arguments can be assignments.
const DECLARATIONS: [&str; 5] = ["declare", "env", "export", "local", "readonly"];
/// Maximum number of nested substitutions, each of which needs room on the stack.
const DEPTH_MAX: usize = 32;

/// Whether a program is a shell.
pub(super) fn is_shell(program: &str) -> bool {
    let name = Path::new(program).file_name().unwrap_or_default();
    SHELLS.iter().any(|shell| name == *shell)
}

/// Returns the position of the script in a command such as `sh -c SCRIPT`.
pub(super) fn script_index(command: &[String]) -> Option<usize> {
    let is_option =
        |word: &String| word.starts_with('-') && !word.starts_with("--") && word.ends_with('c');
    let index = command.iter().position(is_option)? + 1;
    (is_shell(&command[0]) && index < command.len()).then_some(index)
}

/// The parts of a script, including those in its substitutions.
#[derive(Debug, Default)]
pub(super) struct ShellScript {
    /// The words of each command, from its name on, without its redirections. They have no quotes, and each substitution of a
    /// command is `$()`.
    pub(super) commands: Vec<Vec<String>>,
    /// The name and the value of each variable that the script sets.
    pub(super) assignments: Vec<(String, String)>,
    /// The words after `<`, and those after `>`.
    pub(super) read: Vec<String>,
    pub(super) written: Vec<String>,
    pub(super) here_documents: Vec<String>,
    pub(super) without_comments: String,
}

impl ShellScript {
    pub(super) fn parse(text: &str) -> Self {
        let mut script = Self::default();
        script.add_text(text, 0);
        script
    }

    /// Returns the script that consists of one command.
    pub(super) fn of_command(command: &[String]) -> Self {
        let mut script = Self::default();
        script.add_command(command.to_vec(), 0);
        script
    }

    fn add_text(&mut self, text: &str, depth: usize) {
        let mut parser = Parser {
            rest: text,
            uncopied: text,
            here_documents: Vec::new(),
            depth,
            script: self,
        };
        parser.commands(None);
        parser.script.without_comments += parser.uncopied;
    }

    /// Adds a command, and the script that it passes to a shell.
    fn add_command(&mut self, mut words: Vec<String>, depth: usize) {
        let shell = words.iter().position(|word| is_shell(word));
        let index = shell.and_then(|shell| Some(shell + script_index(&words[shell..])?));
        let text = index
            .filter(|_| depth < DEPTH_MAX)
            .map(|index| words.remove(index));
        if words
            .first()
            .is_some_and(|name| DECLARATIONS.contains(&name.as_str()))
        {
            let assignments = words.iter().filter_map(|word| assignment(word));
            self.assignments.extend(assignments);
            words.retain(|word| assignment(word).is_none());
        }
        if !words.is_empty() {
            self.commands.push(words);
        }
        if let Some(text) = text {
            self.add_text(&text, depth + 1);
        }
    }

    /// Whether a command has this name.
    pub(super) fn runs(&self, program: &str) -> bool {
        self.commands.iter().any(|words| words[0] == program)
    }
}

struct Parser<'a> {
    rest: &'a str,
    /// The text after the last comment.
    uncopied: &'a str,
    /// The last lines of the here-documents that begin after the current line.
    here_documents: Vec<String>,
    depth: usize,
    script: &'a mut ShellScript,
}

impl Parser<'_> {
    /// Reads commands until the character `end`.
    fn commands(&mut self, end: Option<char>) {
        let mut words: Vec<String> = Vec::new();
        // Whether the text is a pattern of `case`, in which `|` and parentheses have another meaning.
        let mut is_pattern = false;
        while let Some(next) = self.rest.chars().next() {
            if next == '#' {
                self.comment();
            } else if self.skip("<<<") || self.skip("\\\n") {
                continue;
            } else if self.skip("<<-") || self.skip("<<") {
                let last_line = self.operand(end);
                self.here_documents.push(last_line);
            } else if [">>", ">|", ">&", ">", "<>"]
                .iter()
                .any(|sign| self.skip(sign))
            {
                let target = self.operand(end);
                self.script.written.push(target);
            } else if self.skip("<&") || self.skip("<") {
                let source = self.operand(end);
                self.script.read.push(source);
            } else if self.skip(";;") {
                self.finish(&mut words);
                is_pattern = true;
            } else if self.skip("||") {
                self.finish(&mut words);
            } else if is_operator(next) || Some(next) == end {
                self.next();
                match next {
                    ' ' | '\t' => continue,
                    '(' | '|' if is_pattern => continue,
                    ')' if is_pattern => is_pattern = false,
                    _ if Some(next) == end => break,
                    '(' => self.nested(|parser| parser.commands(Some(')'))),
                    '\n' => self.read_here_documents(),
                    _ => {}
                }
                self.finish(&mut words);
            } else {
                let word = self.word(end);
                if word == "esac" && words.is_empty() {
                    is_pattern = false;
                } else if word == "in" && words.len() == 2 && words[0] == "case" {
                    self.finish(&mut words);
                    is_pattern = true;
                } else if !is_pattern {
                    self.add_word(word, &mut words);
                }
            }
        }
        self.finish(&mut words);
    }

    /// Adds the word that has just been read to those of its command, unless it is something else.
    fn add_word(&mut self, word: String, words: &mut Vec<String>) {
        let is_descriptor = self.rest.starts_with(['<', '>']) && word.parse::<u8>().is_ok();
        let is_keyword = words.is_empty() && KEYWORDS.contains(&word.as_str());
        if let Some(assignment) = assignment(&word).filter(|_| words.is_empty()) {
            self.script.assignments.push(assignment);
        } else if !is_descriptor && !is_keyword {
            words.push(word);
        }
    }

    fn finish(&mut self, words: &mut Vec<String>) {
        self.script.add_command(std::mem::take(words), self.depth);
    }

    /// Reads the word after the sign of a redirection.
    fn operand(&mut self, end: Option<char>) -> String {
        self.rest = self.rest.trim_start_matches([' ', '\t']);
        self.word(end)
    }

    fn comment(&mut self) {
        let before = self.uncopied.len() - self.rest.len();
        self.script.without_comments += &self.uncopied[..before];
        self.rest = &self.rest[self.rest.find('\n').unwrap_or(self.rest.len())..];
        self.uncopied = self.rest;
    }

    fn read_here_documents(&mut self) {
        for last_line in std::mem::take(&mut self.here_documents) {
            let mut text = String::new();
            while !self.rest.is_empty() {
                let line = self.until('\n');
                if line.trim_start_matches('\t') == last_line {
                    break;
                }
                text.extend([line, "\n"]);
            }
            self.script.here_documents.push(text);
        }
    }

    fn word(&mut self, end: Option<char>) -> String {
        let mut word = String::new();
        let mut is_quoted = false;
        while let Some(next) = self.rest.chars().next() {
            if !is_quoted && (is_operator(next) || Some(next) == end) {
                break;
            }
            self.next();
            match next {
                '"' => is_quoted = !is_quoted,
                '\'' if !is_quoted => word += self.until('\''),
                '\\' => word.extend(self.next().filter(|escaped| *escaped != '\n')),
                '$' if self.rest.starts_with("((") => word += &self.expansion('(', ')'),
                '$' if self.rest.starts_with('{') => word += &self.expansion('{', '}'),
                '$' if self.skip("(") => word += self.substitution(')'),
                '`' => word += self.substitution('`'),
                _ => word.push(next),
            }
        }
        word
    }

    fn substitution(&mut self, end: char) -> &'static str {
        self.nested(|parser| parser.commands(Some(end)));
        "$()"
    }

    /// Reads the brackets after a `$` that contain no commands.
    fn expansion(&mut self, open: char, close: char) -> String {
        let mut text = String::from("$");
        let mut depth = 0;
        while let Some(next) = self.next() {
            text.push(next);
            depth += i32::from(next == open) - i32::from(next == close);
            if depth == 0 {
                break;
            }
        }
        text
    }

    fn nested(&mut self, read: impl FnOnce(&mut Self)) {
        if self.depth < DEPTH_MAX {
            self.depth += 1;
            read(self);
            self.depth -= 1;
        }
    }

    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Returns the text before the next `end`, and continues after that character.
    fn until(&mut self, end: char) -> &str {
        let (text, rest) = self.rest.split_once(end).unwrap_or((self.rest, ""));
        self.rest = rest;
        text
    }
}

fn is_operator(character: char) -> bool {
    " \t\n;&|()<>".contains(character)
}

/// Splits a word of the form `NAME=VALUE`.
fn assignment(word: &str) -> Option<(String, String)> {
    let (name, value) = word.split_once('=')?;
    let is_name = !name.is_empty() && name.chars().all(is_in_name);
    is_name.then(|| (name.to_owned(), value.to_owned()))
}

/// Whether the name of a variable can have a character.
pub(super) fn is_in_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_found_wherever_it_runs() {
        for script in [
            "a || c 2>&1 |\n b",
            "echo \"it's $(a | b)\"",
            "n=`a | b`",
            "(a; >x X=1 b)",
            "# don't\nb",
            "cat <<-'E'\n\tit's\n\tE\nb",
            "case $1 in a|c) b ;; esac",
            "diff <(a) <(b)",
            "flock x sh -c 'a; b'",
        ] {
            assert!(ShellScript::parse(script).runs("b"), "{script}");
        }
        for script in ["a 'x; b' # b", "cat <<E\nb\nE", "case $1 in a|b) c ;; esac"] {
            assert!(!ShellScript::parse(script).runs("b"), "{script}");
        }
    }

    #[test]
    fn incomplete_and_deep_scripts_end() {
        for part in [
            "$(", "(", "\"`", "'", "<<", "${", "\\", ")", "ü#", "`<<`", ">", "sh -c ",
        ] {
            assert!(
                !ShellScript::parse(&part.repeat(10_001)).runs("b"),
                "{part}"
            );
        }
    }
}
