//! Lets a failure anywhere in the script of `shell` or `bash` fail its job.
//!
//! The options of a shell cannot do that. None notices a failure in `echo "$(…)"`, and with `pipefail`, `if gzip -dc big.gz | grep -q x`
//! is false just because `grep` has stopped reading. The agent therefore parses the script once ([`parse`]), and inserts a check around
//! each command of a pipe and each substitution ([`rewrite`]). A check notes a failure in a file, from which the agent concludes how
//! the job has ended ([`verdict`]). The stored command, and so the key of a job, contain nothing of this.

mod launch;
mod outline;
mod parse;
mod rewrite;
#[cfg(test)]
mod tests;
mod verdict;

pub(super) use verdict::Verdict;

use launch::{Field, Launch};
use quorate_core::text::{on_one_line, shell_word};
use quorate_work_queue::internal::Dir;
use quorate_work_queue::machine::Stage;
use rewrite::{Check, NOTES};
use std::ffi::{OsStr, OsString};
use std::io::{self, Read as _, Seek as _, SeekFrom};

/// The end of the notes that is read. A failure that ends the script is among the last.
const NOTES_BYTES_MAX: u64 = 64 << 10;
/// The length at which an error cuts the text of a command.
const NAME_CHARS_MAX: usize = 100;

/// A script with its checks.
#[derive(Debug)]
pub(super) struct CheckedScript {
    /// The command that runs it.
    pub(super) argv: Vec<OsString>,
    text: String,
    checks: Vec<Check>,
}

impl CheckedScript {
    /// Returns `None` unless `command` is one as `shell` and `bash` store it. `program` is the path of its first word.
    ///
    /// # Errors
    /// Returns the reason why the script cannot be checked.
    pub(super) fn new(
        command: &[OsString],
        program: &OsStr,
        is_in_container: bool,
    ) -> Result<Option<Self>, String> {
        let (field, script) = match command {
            [shell @ .., script] if shell == Stage::SHELL => (Field::Shell, script),
            [shell @ .., script] if shell == Stage::BASH => (Field::Bash, script),
            _ => return Ok(None),
        };
        let text = script.to_str().ok_or("the script is not UTF-8")?;
        let checks = checks_of(text)?;
        let launch = Launch {
            field,
            program,
            is_in_container,
        };
        Ok(Some(Self {
            argv: launch.command(&rewrite::with_checks(text, &checks), &checks)?,
            text: text.to_owned(),
            checks,
        }))
    }

    /// Reads and removes the notes that the checks have left in the directory of an attempt.
    pub(super) fn take_notes(&self, dir: &Dir) -> io::Result<String> {
        if self.checks.is_empty() {
            return Ok(String::new());
        }
        let mut file = match dir.open_file(NOTES) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
            opened => opened?,
        };
        let start = file.metadata()?.len().saturating_sub(NOTES_BYTES_MAX);
        file.seek(SeekFrom::Start(start))?;
        let mut notes = String::new();
        file.take(NOTES_BYTES_MAX).read_to_string(&mut notes)?;
        dir.remove_with_parents(NOTES)?;
        let cut_line = notes.find('\n').filter(|_| start > 0);
        Ok(notes.split_off(cut_line.unwrap_or(0)))
    }

    /// Returns the command for a person's shell, where no agent reads the notes. If a check has ended the script, it names the failed
    /// command and exits with its code.
    pub(super) fn standalone(&self) -> Vec<OsString> {
        if self.checks.is_empty() {
            return self.argv.clone();
        }
        let name = |(number, check)| format!("{number}) name={};; ", shell_word(&self.name(check)));
        let names: String = self.checks.iter().enumerate().map(name).collect();
        let script = format!(
            r#"notes=${{WORK_ITEM_FILE%/*}}/{NOTES}; : > "$notes"; exec 3>&2 2> /dev/null; (exec "$@" 2>&3 3>&-); code=$?
            [ $code -gt 128 ] && [ "$(kill -l $code)" = USR1 ] || exit $code
            while read -r number last; do case $number in {names} esac; code=$last; done < "$notes"
            printf '%s failed\n' "$name" >&3; exit $code"#
        );
        let start = ["/bin/sh", "-c", &script, "sh"].map(OsString::from);
        [&start[..], &self.argv].concat()
    }

    /// Returns the text of a part, for a message.
    fn name(&self, check: &Check) -> String {
        let words = self.text[check.part.range.clone()].split_whitespace();
        let words: Vec<&str> = words.filter(|word| *word != "\\").collect();
        let mut text = on_one_line(&words.join(" "));
        if let Some((end, _)) = text.char_indices().nth(NAME_CHARS_MAX) {
            text.replace_range(end.., "…");
        }
        format!("`{text}`")
    }
}

fn checks_of(script: &str) -> Result<Vec<Check>, String> {
    let marks = ["|", "`", "$(", "<(", ">("];
    if !marks.iter().any(|mark| script.contains(mark)) {
        return Ok(Vec::new());
    }
    let outline = parse::outline(script).map_err(|error| {
        let lines = script.as_bytes()[..error.0].split(|byte| *byte == b'\n');
        format!(
            "the script has a syntax error in line {}, so its pipes and substitutions cannot be checked; correct it, or move the \
             script to a file",
            lines.count()
        )
    })?;
    let parts = outline.into_parts().into_iter();
    Ok(parts.filter_map(|part| Check::of(part, script)).collect())
}
