//! The parts of a script whose failure a shell can overlook, and what the script does about each.

use std::ops::Range;

/// The role of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A command before a `|`.
    Writer,
    /// The last command of a pipe.
    Reader,
    /// A substitution whose exit code becomes that of its assignment, as in `x=$(…)`.
    Assigned,
    /// A substitution that a test only examines for its presence, as in `[ -n "$(…)" ]`.
    Probe,
    /// Any other `$(…)`, whose exit code the shell discards.
    Argument,
    /// `<(…)` or `>(…)`.
    Process,
    /// A command of a substitution within a condition, where bash and BusyBox suspend `set -e`.
    Step,
    /// The commands of a substitution with a here-document. Bash 5.2 prints and parses them again, and loses a `;` in doing so.
    Verbatim,
    /// `TEST && COMMAND` within a pipe or a substitution, as in `$([ -n "$x" ] && echo -v)`. A false test is no failure there.
    Optional { test_end: usize },
}

/// How a script treats a failure, from the strictest to the most lenient.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Guard {
    /// `set -e` applies.
    #[default]
    None,
    /// The command precedes `&&` or `&`.
    Chained,
    /// The command precedes `||`, or follows `if`, `while`, `until` or `!`.
    Tested,
    /// `set +e` applies.
    Unchecked,
    /// The command precedes `|| true`, or is in a pipe after `set +o pipefail`.
    Ignored,
}

impl Guard {
    /// Whether the exit code decides how the script continues.
    pub(super) fn is_condition(self) -> bool {
        matches!(self, Self::Chained | Self::Tested)
    }
}

/// A part of a script. All positions are offsets in bytes.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) kind: Kind,
    /// Its commands, without the parentheses of a substitution.
    pub(super) range: Range<usize>,
    pub(super) guard: Guard,
}

/// A place from which other text runs: the call of a function, or the operator of a here-document.
#[derive(Clone, Debug)]
pub(super) struct Use {
    /// The name of the function, or the delimiter of the document.
    pub(super) name: String,
    pub(super) position: usize,
    pub(super) guard: Guard,
}

/// What the parser has found. It meets most guards after the commands to which they apply.
#[derive(Debug, Default)]
pub(super) struct Outline {
    /// A part follows those that it contains.
    pub(super) parts: Vec<Part>,
    pub(super) guards: Vec<(Range<usize>, Guard)>,
    /// Each simple command.
    pub(super) calls: Vec<Use>,
    /// The name and the body of each function.
    pub(super) functions: Vec<(String, Range<usize>)>,
    pub(super) documents: Vec<(Use, Range<usize>)>,
}

impl Outline {
    /// Returns the parts with the guards that apply to them.
    pub(super) fn into_parts(mut self) -> Vec<Part> {
        self.guard_documents();
        self.guard_functions();
        // A document can be in a function, and can call one.
        self.guard_documents();
        let needed = self.parts.iter().filter(|part| match part.kind {
            Kind::Step => self.lacks_errexit(part),
            Kind::Optional { .. } => self.only_checks_see(&part.range),
            _ => true,
        });
        let with_guard = |part: &Part| Part {
            guard: self.guard_at(part.range.start).max(part.guard),
            ..part.clone()
        };
        needed.map(with_guard).collect()
    }

    fn guard_documents(&mut self) {
        for (operator, body) in &self.documents {
            self.guards.push((body.clone(), self.guard_of(operator)));
        }
    }

    /// Gives each function the guard of its strictest call. A function usually follows those that it calls.
    fn guard_functions(&mut self) {
        for (name, body) in self.functions.iter().rev() {
            let calls = self.calls.iter();
            let calls = calls.filter(|call| call.name == *name && !body.contains(&call.position));
            let guard = calls.map(|call| self.guard_of(call)).min();
            self.guards.push((body.clone(), guard.unwrap_or_default()));
        }
    }

    /// Whether a command has no guard within its substitution, but the substitution is in a condition.
    fn lacks_errexit(&self, step: &Part) -> bool {
        let position = step.range.start;
        let is_substitution = |part: &&Part| {
            matches!(
                part.kind,
                Kind::Assigned | Kind::Probe | Kind::Argument | Kind::Process
            )
        };
        let mut substitutions = self.parts.iter().filter(is_substitution);
        let Some(around) = substitutions.find(|part| part.range.contains(&position)) else {
            return false;
        };
        let is_own = |(range, guard): &(Range<usize>, Guard)| {
            *guard != Guard::None && range.start >= around.range.start && range.contains(&position)
        };
        self.guard_at(position).max(step.guard).is_condition() && !self.guards.iter().any(is_own)
    }

    /// Whether the exit code of a list can reach a check, but neither a condition nor the caller of a function.
    fn only_checks_see(&self, list: &Range<usize>) -> bool {
        let has_list = |range: &Range<usize>| range.start <= list.start && list.end <= range.end;
        let is_discarded = |part: &&Part| {
            matches!(
                part.kind,
                Kind::Writer | Kind::Probe | Kind::Argument | Kind::Process
            )
        };
        let mut discarded = self.parts.iter().filter(is_discarded);
        let Some(around) = discarded.find(|part| has_list(&part.range)) else {
            return false;
        };
        let guarded = self.guards.iter().map(|(range, _)| range);
        let bodies = self.functions.iter().map(|(_, body)| body);
        let mut seeing = guarded.chain(bodies);
        !seeing.any(|range| range.start >= around.range.start && has_list(range))
    }

    fn guard_of(&self, place: &Use) -> Guard {
        self.guard_at(place.position).max(place.guard)
    }

    fn guard_at(&self, position: usize) -> Guard {
        let guards = self.guards.iter();
        let around = guards.filter(|(range, _)| range.contains(&position));
        around.map(|(_, guard)| *guard).max().unwrap_or_default()
    }
}
