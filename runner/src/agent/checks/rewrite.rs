//! Decides what the failure of each part means, and inserts the calls that enforce it.
//!
//! A checked part runs in a subshell of its own, whose parent examines its exit code:
//!
//! ```text
//! gzip -dc a.gz | head   becomes   { _quorate_check 0 write && :; ( gzip -dc a.gz ); } | …
//! ```
//!
//! No line break is inserted, so the messages of the shell have the line numbers of the original.

use super::outline::{Guard, Kind, Part};
use std::cmp::Reverse;

/// The file in the directory of an attempt that has a line `CHECK CODE` for each failure.
pub(super) const NOTES: &str = ".failed-commands";

/// Takes the number of a check, its action, and perhaps an option of the shell. It keeps `$?` for the part.
const CHECK: &str = r#"_quorate_check() { set ${3+"$3"} -- "$?" "$1 $2"; WAIT trap "_quorate_end $2" EXIT; return "$1"; }; "#;
/// Lets the parent wait for a part that handles SIGTERM, as the shell of the script would.
const WAIT: &str = "trap : TERM;";
/// Runs after a part. 141 stands for SIGPIPE, which is harmless only if it came from the standard output. A write shows that.
const END: &str = concat!(
    r#"_quorate_end() { set -- "$?" "$1" "$2"; "#,
    r#"case $1$3 in 0* | 141read) exit "$1";; 141*) (command echo) 2> /dev/null || exit 0;; esac; "#,
    r#"case $3 in ignore) exit "$1";; esac; "#,
    r#"command echo "$2 $1" >> "${WORK_ITEM_FILE%/*}/NOTES" || kill -s USR1 "$$"; "#,
    r#"case $3${_quorate_no_pipefail-} in stop* | write1) kill -s USR1 "$$";; esac; exit "$1"; }; "#,
);
/// An exported function contains the calls.
const EXPORT: &str = "export -f _quorate_check _quorate_end; ";

/// What a failure of a part means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// The shell would go on, so a signal ends it before it uses the incomplete output.
    Stops,
    /// The shell ends by itself.
    Fails,
    /// The script decides, but a filter cannot drop its item afterwards.
    Noted,
    /// Nothing follows.
    Ignored,
}

/// A part whose exit code is examined.
#[derive(Clone, Debug)]
pub(super) struct Check {
    pub(super) part: Part,
    pub(super) effect: Effect,
}

impl Check {
    /// Returns `None` if the shell does the right thing with this part of `script`.
    pub(super) fn of(part: Part, script: &str) -> Option<Self> {
        let text = &script[part.range.clone()];
        // These describe the shell of the script, and would be empty in a further subshell.
        let name = text.split_ascii_whitespace().next();
        let is_about_shell = name == Some("jobs")
            || text == "trap"
            || text.starts_with("trap -p")
            || (text.contains("PIPESTATUS") && !text.contains(" | "));
        let effect = match (part.kind, part.guard) {
            (Kind::Verbatim, _) => Effect::Ignored,
            // The script may ask for the answer of the test.
            (Kind::Optional { .. }, _) if script[part.range.end..].contains("$?") => return None,
            (Kind::Optional { .. }, _) => Effect::Ignored,
            _ if is_about_shell => return None,
            (Kind::Step, _) if is_file(text) => return None,
            // It runs in the shell of the script.
            (Kind::Reader, _) if script.contains("lastpipe") => return None,
            (Kind::Writer, Guard::Ignored) | (Kind::Step, _) => Effect::Ignored,
            (_, Guard::Ignored) => return None,
            (Kind::Writer | Kind::Reader | Kind::Assigned, Guard::None) => Effect::Fails,
            (Kind::Assigned, Guard::Chained) => Effect::Noted,
            (Kind::Reader | Kind::Assigned, _) => return None,
            (Kind::Probe, Guard::None) => Effect::Stops,
            (Kind::Writer | Kind::Probe, _) | (_, Guard::Unchecked) => Effect::Noted,
            (Kind::Argument | Kind::Process, _) => Effect::Stops,
        };
        Some(Self { part, effect })
    }

    /// Whether the script can see the exit code of the pipe, which only `pipefail` makes right.
    pub(super) fn needs_pipefail(&self) -> bool {
        self.part.kind == Kind::Writer && self.effect == Effect::Noted
    }

    /// Returns the texts before and after the part, for the check with this number.
    fn brackets(&self, number: usize, text: &str) -> (String, &'static str) {
        let action = match (self.effect, self.part.kind) {
            (Effect::Stops, _) => "stop",
            (Effect::Ignored, _) => "ignore",
            (_, Kind::Writer) => "write",
            (_, Kind::Reader) => "read",
            _ => "note",
        };
        let call = format!("_quorate_check {number} {action}");
        let reader = if is_file(text) { "cat " } else { "" };
        match self.part.kind {
            Kind::Verbatim => ("eval ".to_owned(), ""),
            Kind::Optional { .. } => ("if ".to_owned(), "; else [ $? = 1 ]; fi"),
            Kind::Step => ("{ ".to_owned(), " || exit; }"),
            Kind::Writer | Kind::Reader => (format!("{{ {call} && :; ( "), " ); }"),
            _ if self.part.guard == Guard::Unchecked => (format!("{call} && :; ( {reader}"), " )"),
            // BusyBox and bash 3 switch `set -e` off in a substitution.
            _ => (format!("{call} -e && :; ( {reader}"), " )"),
        }
    }
}

/// The place of an insertion for the check with this number. At one position, inner parts end first, and then outer parts begin.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    After(usize),
    Before(Reverse<usize>),
}

/// Returns a script with its checks, in which a part follows those that it contains.
pub(super) fn with_checks(script: &str, checks: &[Check]) -> String {
    if checks.is_empty() {
        return script.to_owned();
    }
    let mut insertions = Vec::new();
    for (number, check) in checks.iter().enumerate() {
        let range = &check.part.range;
        let (before, after) = check.brackets(number, &script[range.clone()]);
        insertions.push((range.start, Side::Before(Reverse(number)), before));
        insertions.push((range.end, Side::After(number), after.to_owned()));
        if let Kind::Optional { test_end } = check.part.kind {
            insertions.push((test_end, Side::After(number), "; then :".to_owned()));
        }
    }
    insertions.sort();

    let mut text = functions(script);
    let mut copied = 0;
    // Where each text begins that must be quoted at its end.
    let mut quotations = Vec::new();
    for (position, side, insertion) in insertions {
        text += &script[copied..position];
        text += &insertion;
        copied = position;
        let (Side::Before(Reverse(number)) | Side::After(number)) = side;
        if checks[number].part.kind != Kind::Verbatim {
            continue;
        }
        if side != Side::After(number) {
            quotations.push(text.len());
        } else if let Some(start) = quotations.pop() {
            let quoted = text.split_off(start).replace('\'', r"'\''");
            text.extend(["'", &quoted, "'"]);
        }
    }
    text + &script[copied..]
}

/// Returns the definitions that the checks of a script need.
fn functions(script: &str) -> String {
    // A part would no longer inherit that the script ignores the signal.
    let ignores_signals = script.contains("trap '' ") || script.contains("trap \"\" ");
    let wait = if ignores_signals { "" } else { WAIT };
    let mut text = CHECK.replace("WAIT", wait) + &END.replace("NOTES", NOTES);
    if script.contains("export -f ") {
        text += EXPORT;
    }
    text
}

/// Whether this is the inside of `$(< FILE)`, with which bash reads a file only if nothing else is in the parentheses.
fn is_file(text: &str) -> bool {
    let name = text.strip_prefix('<').map(str::trim_start);
    name.is_some_and(|name| {
        let is_quoted =
            name.starts_with('"') && name.ends_with('"') && name.matches('"').count() == 2;
        is_quoted || !name.contains([' ', '\n', '<'])
    })
}
