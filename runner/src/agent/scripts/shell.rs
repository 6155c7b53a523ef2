//! Splits a shell script into its commands, as far as warnings need that. It accepts any text, and no key depends on it.

use quorate_work_queue::machine::Stage;
use std::path::Path;

const SHELLS: [&str; 6] = ["ash", "bash", "dash", "ksh", "sh", "zsh"];
/// The words after which the name of a command follows.
const KEYWORDS: [&str; 9] = [
    "!", "{", "do", "elif", "else", "if", "then", "until", "while",
];
/// Maximum number of nested substitutions, each of which needs room on the stack.
const DEPTH_MAX: usize = 32;

/// Whether the `shell` of a stage has a pipe that hides the failure of a command.
pub(crate) fn has_unchecked_pipe(stage: &Stage) -> bool {
    let script = ShellScript::parse(stage.script_for(Stage::SHELL).unwrap_or_default());
    let sets_pipefail = |words: &Vec<String>| {
        let is_option = |pair: &[String]| pair[0].starts_with('-') && pair[1] == "pipefail";
        words[0] == "set" && words.windows(2).any(is_option)
    };
    script.has_pipe && !script.commands.iter().any(sets_pipefail)
}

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
    /// The words of each command, from its name on. They have no quotes, and each substitution of a command is `$()`.
    pub(super) commands: Vec<Vec<String>>,
    pub(super) without_comments: String,
    has_pipe: bool,
}

impl ShellScript {
    pub(super) fn parse(text: &str) -> Self {
        let mut parser = Parser {
            rest: text,
            uncopied: text,
            here_documents: Vec::new(),
            depth: 0,
            script: Self::default(),
        };
        parser.commands(None);
        parser.script.without_comments += parser.uncopied;
        parser.script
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
    script: ShellScript,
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
            } else if self.skip("<<<") || self.skip("\\\n") || self.skip(">|") || self.skip(">&") {
                continue;
            } else if self.skip("<<-") || self.skip("<<") {
                self.rest = self.rest.trim_start_matches([' ', '\t']);
                let last_line = self.word(end);
                self.here_documents.push(last_line);
            } else if self.skip(";;") {
                self.finish(&mut words);
                is_pattern = true;
            } else if self.skip("||") {
                self.finish(&mut words);
            } else if is_operator(next) || Some(next) == end {
                self.next();
                match next {
                    ' ' | '\t' | '<' | '>' => continue,
                    '(' | '|' if is_pattern => continue,
                    ')' if is_pattern => is_pattern = false,
                    _ if Some(next) == end => break,
                    '(' => self.nested(|parser| parser.commands(Some(')'))),
                    '|' => self.script.has_pipe = true,
                    '\n' => self.skip_here_documents(),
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
                } else if !is_pattern && (!words.is_empty() || !precedes_name(&word)) {
                    words.push(word);
                }
            }
        }
        self.finish(&mut words);
    }

    fn finish(&mut self, words: &mut Vec<String>) {
        if !words.is_empty() {
            self.script.commands.push(std::mem::take(words));
        }
    }

    fn comment(&mut self) {
        let before = self.uncopied.len() - self.rest.len();
        self.script.without_comments += &self.uncopied[..before];
        self.rest = &self.rest[self.rest.find('\n').unwrap_or(self.rest.len())..];
        self.uncopied = self.rest;
    }

    fn skip_here_documents(&mut self) {
        for last_line in std::mem::take(&mut self.here_documents) {
            while !self.rest.is_empty() && self.until('\n').trim_start_matches('\t') != last_line {}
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

/// Whether a word at the beginning of a command is a keyword or an assignment.
fn precedes_name(word: &str) -> bool {
    KEYWORDS.contains(&word) || word.contains('=')
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::Name;
    use quorate_work_queue::machine::StageKind;

    fn is_reported(script: &str) -> bool {
        let mut stage = Stage::new(Name::new("a").unwrap(), StageKind::Map);
        stage.command = ["sh", "-eu", "-c", script].map(String::from).into();
        has_unchecked_pipe(&stage)
    }

    #[test]
    fn a_pipe_is_found_wherever_it_runs() {
        for script in [
            "a|b",
            "a || b 2>&1 |\n c",
            "echo \"it's $(a | b)\"",
            "n=`a | b`",
            "(a | b)",
            "echo $(($(a) + 1)) ${#n} a#b | c",
            "# don't\na | b",
            "cat <<E | b\nx\nE",
            "cat <<-'E'\n\tit's\n\tE\na | b",
            "case $1 in a|b) c | d ;; esac",
            "case $1 in a) b ;; esac | c",
            "n=$(case $1 in a) b; esac); c | d",
            "set +o pipefail; a | b",
            "echo set -o pipefail | b",
        ] {
            assert!(is_reported(script), "{script}");
        }
    }

    #[test]
    fn other_bars_are_no_pipes() {
        for script in [
            "a || b",
            "grep 'a|b' \"c|$(d \"e|f\")\" g\\|h",
            "a # b | c",
            "a >| b",
            "echo $((1 | (2 << 3))) ${a%|*}",
            "cat <<E <<\"F\"\na | b\nE\nc | d\nF\n",
            "case $1 in a|b) c ;; (d | e) f ;;\n# g\n*.h|*.i)\n j\nesac",
            "if a; then case $(b) in\nc|d) case $1 in e|f) ;; esac ;; g|h) ;; esac; fi",
            "set -euo pipefail; a | b",
            "(set -o pipefail) 2>/dev/null && set -o pipefail\na | b",
        ] {
            assert!(!is_reported(script), "{script}");
        }
    }

    #[test]
    fn incomplete_and_deep_scripts_end() {
        for part in ["$(", "(", "\"`", "'", "<<", "${", "\\", ")", "ü#", "`<<`"] {
            assert!(!is_reported(&part.repeat(10_001)), "{part}");
        }
    }
}
