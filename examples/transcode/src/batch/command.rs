//! Writes the commands that the summary advises: that of the user, with other options or other films.

use super::file::from_here;
use quorate_core::text::{is_control, shell_word};
use std::ffi::{OsStr, OsString};
use std::path::Path;

/// The options that apply to one run, and would repeat its work.
const ONE_TIME: [&str; 4] = ["--again", "--dry-run", "--renew", "--retry"];

/// The words of a command, from its program on.
#[derive(Clone, Debug)]
pub(super) struct Command(Vec<OsString>);

impl Command {
    pub(super) fn new(words: impl IntoIterator<Item = impl Into<OsString>>) -> Self {
        Self(words.into_iter().map(Into::into).collect())
    }

    /// Returns the command of this process.
    pub(super) fn of_user() -> Self {
        Self::new(std::env::args_os().filter(|word| !ONE_TIME.iter().any(|option| word == option)))
    }

    /// Adds options, before a `--` that ends them.
    pub(super) fn with(mut self, options: impl IntoIterator<Item = impl Into<OsString>>) -> Self {
        let end = self
            .0
            .iter()
            .position(|word| word == "--")
            .unwrap_or(self.0.len());
        self.0.splice(end..end, options.into_iter().map(Into::into));
        self
    }

    /// Removes an option that has a value.
    pub(super) fn without(mut self, option: &str) -> Self {
        // The value can be a part of the word.
        let joined = if option.starts_with("--") {
            format!("{option}=")
        } else {
            option.to_owned()
        };
        let mut is_value = false;
        self.0.retain(|word| {
            let was_value = std::mem::replace(&mut is_value, word == option);
            !was_value && !is_value && !word.as_encoded_bytes().starts_with(joined.as_bytes())
        });
        self
    }

    /// Removes the arguments that name these inputs.
    pub(super) fn without_inputs(mut self, inputs: &[impl AsRef<OsStr>]) -> Self {
        for input in inputs {
            // The program and `run` come first.
            let position = self
                .0
                .iter()
                .skip(2)
                .position(|word| word == input.as_ref());
            if let Some(position) = position {
                self.0.remove(position + 2);
            }
        }
        self
    }

    /// Appends files, which no program takes for options.
    pub(super) fn with_files<'a>(mut self, files: impl IntoIterator<Item = &'a Path>) -> Self {
        self.0.extend(files.into_iter().map(argument));
        self
    }
}

/// Returns a path as an argument that does not look like an option.
pub(super) fn argument(path: &Path) -> OsString {
    let path = from_here(path);
    if path.as_os_str().as_encoded_bytes().starts_with(b"-") {
        Path::new(".").join(path).into()
    } else {
        path.into()
    }
}

impl std::fmt::Display for Command {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let words: Vec<String> = self.0.iter().map(|word| quoted(word)).collect();
        out.write_str(&words.join(" "))
    }
}

/// Returns a word as a shell needs it, on one line.
fn quoted(word: &OsStr) -> String {
    let bytes = word.as_encoded_bytes();
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_./=,:".contains(byte);
    match word.to_str() {
        // The output often goes to a log, and the URL of a database can have a password.
        Some(text) if text.contains("postgres") && text.contains("://") => {
            format!("{}URL", text.split_once("postgres").unwrap_or_default().0)
        }
        Some(text) if !text.is_empty() && bytes.iter().all(is_plain) => text.to_owned(),
        Some(text) if !text.contains(is_control) => shell_word(text),
        _ => format!("$'{}'", bytes.escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_each_word_as_it_was() {
        let words = ["a b", "it's", "$(x)", "", "line\nbreak'", "ü*"];
        let script = Command::new(["printf", "[%s]"]).with(words).to_string();
        assert!(!script.contains('\n'));
        let output = std::process::Command::new("bash")
            .args(["-c", &script])
            .output()
            .unwrap();
        let expected: String = words.iter().map(|word| format!("[{word}]")).collect();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), expected);
    }

    #[test]
    fn options_and_inputs_are_replaced() {
        let typed =
            "transcode run -oout --codec av1 --drop=none --store=postgres://a:secret@b -- run in";
        let command = Command::new(typed.split(' '))
            .without("-o")
            .without("--codec")
            .without("--drop");
        let command = command
            .without_inputs(&["run", "in"])
            .with(["--retry"])
            .with_files([Path::new("-a")]);
        assert_eq!(
            command.to_string(),
            "transcode run --store=URL --retry -- ./-a"
        );
    }
}
