//! Concludes from the notes of the checks how a script has ended.

use super::CheckedScript;
use super::outline::Kind;
use super::rewrite::{Check, Effect};
use quorate_core::supervisor::Exit;
use rustix::process::Signal;

/// What programs print that ignore SIGPIPE and then cannot write, as those of Python, Rust and Node.js, and what `xargs` prints.
const CLOSED_PIPE: [&str; 4] = ["Broken pipe", "BrokenPipe", "EPIPE", "by signal 13"];

/// The failure of a command within a script, which fails the job.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::agent) struct Verdict {
    /// The exit code of that command.
    pub(in crate::agent) code: i32,
    /// Says which command has failed, and where.
    place: String,
    /// What to write if the failure is intended.
    advice: &'static str,
    /// Whether the command has failed because nothing reads its output any longer.
    is_closed_pipe: bool,
}

impl Verdict {
    /// Returns the cause for the error of the job, which ends with the one that the script has printed.
    pub(in crate::agent) fn cause(&self, printed: Option<String>) -> String {
        match printed.filter(|_| !self.is_closed_pipe) {
            Some(printed) => format!("{}: {printed}", self.place),
            None => format!("{}; {}", self.place, self.advice),
        }
    }
}

/// A failure that a check has noted.
#[derive(Clone, Copy)]
struct Note<'a> {
    check: &'a Check,
    code: i32,
}

impl Note<'_> {
    fn is(&self, kind: Kind) -> bool {
        self.check.part.kind == kind
    }
}

impl CheckedScript {
    /// Returns the failure that replaces `exit`, if there is one. A filter has a `drop_code`.
    pub(in crate::agent) fn verdict(
        &self,
        notes: &str,
        exit: Exit,
        drop_code: Option<i32>,
        stderr: &str,
    ) -> Option<Verdict> {
        let mut notes: Vec<Note<'_>> = notes.lines().filter_map(|line| self.note(line)).collect();
        let has_closed_pipe = CLOSED_PIPE.iter().any(|words| stderr.contains(words));
        let is_stopped = is_by_check(exit);
        let is_drop = drop_code.is_some_and(|code| exit == Exit::Code(code));
        let has_ended_script = |note: &Note<'_>| match note.check.effect {
            Effect::Stops => true,
            Effect::Fails => is_stopped || exit == Exit::Code(note.code),
            Effect::Noted | Effect::Ignored => false,
        };
        let has_ended = notes.iter().any(has_ended_script);
        // The end of a pipe gives the answer of a filter.
        notes.retain(|note| !note.is(Kind::Reader) || Some(note.code) != drop_code);

        // The neighbors of a command see its end only after its note, so the first note is the cause of the others.
        let mut fatal = notes
            .iter()
            .filter(|note| note.check.effect != Effect::Noted);
        let first = fatal.next().filter(|_| has_ended);
        // The condition was false just because its reader had found what it was looking for.
        let is_misjudged = |note: &&Note<'_>| {
            has_closed_pipe && note.is(Kind::Writer) && note.check.part.guard.is_condition()
        };
        let cause = first
            .or(notes.iter().find(is_misjudged))
            .or(notes.last().filter(|_| is_drop))?;
        Some(self.explain(*cause, has_closed_pipe))
    }

    fn note(&self, line: &str) -> Option<Note<'_>> {
        let (number, code) = line.split_once(' ')?;
        Some(Note {
            check: self.checks.get(number.parse::<usize>().ok()?)?,
            code: code.parse().ok()?,
        })
    }

    fn explain(&self, note: Note<'_>, has_closed_pipe: bool) -> Verdict {
        let is_closed_pipe = has_closed_pipe && (note.is(Kind::Writer) || note.is(Kind::Process));
        let (place, advice) = match note.check.part.kind {
            _ if is_closed_pipe => (
                "because its reader has closed the pipe",
                "write its output to a file first, or let SIGPIPE end it",
            ),
            Kind::Writer => (
                "before a pipe",
                "if that is no error, write { COMMAND || true; } |",
            ),
            Kind::Reader => ("after a pipe", "if that is no error, add || true"),
            _ => (
                "in a substitution",
                "if that is no error, add || true within the substitution",
            ),
        };
        Verdict {
            code: note.code,
            place: format!("{} failed {place}", self.name(note.check)),
            advice,
            is_closed_pipe,
        }
    }
}

/// Whether the signal of a check has ended the script. A container exits with 128 plus its number in Linux.
fn is_by_check(exit: Exit) -> bool {
    exit == Exit::Signal(Signal::USR1.as_raw()) || exit == Exit::Code(138)
}
