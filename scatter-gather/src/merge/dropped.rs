//! The warning `dropped_members`, and the pointers of `ignore`, which end it.

use super::kind::Kind;
use super::pointer::escape;
use super::response::MEMBERS_MAX;
use super::{Pointer, cuts, json};
use crate::Warning;
use std::collections::BTreeMap;

/// The maximum number of pointers in `ignore`. Each is compared with the members of each answer.
pub(super) const IGNORED_MAX: usize = 64;
/// The length of the list of members in a warning, in bytes. The warning must fit into a header.
const NAMED_BYTES_MAX: usize = 200;
/// The length in bytes to which the pointer of a member is cut.
const POINTER_BYTES_MAX: usize = 128;

/// The last words of the names of durations.
const DURATION_WORDS: [&str; 13] = [
    "duration",
    "elapsed",
    "latency",
    "micros",
    "millis",
    "milliseconds",
    "ms",
    "nanos",
    "ns",
    "seconds",
    "time",
    "took",
    "us",
];

/// The members that a result has lost. Those whose pointers sort first are kept, so that the order of arrival does not matter.
#[derive(Clone, Default)]
pub(super) struct Dropped(BTreeMap<String, Kind>);

impl Dropped {
    pub(super) fn insert(&mut self, pointer: &str, kind: Kind) {
        let known = self.0.entry(cut(pointer).to_owned()).or_insert(kind);
        *known = kind.min(*known);
        if self.0.len() > MEMBERS_MAX {
            self.0.pop_last();
        }
    }

    /// Adds the members of a part of the document, whose pointer is `prefix`.
    pub(super) fn extend(&mut self, prefix: &str, other: &Self) {
        for (pointer, kind) in &other.0 {
            self.insert(&[prefix, pointer].concat(), *kind);
        }
    }

    /// Returns the warning about the members that are not ignored. `describe` writes the loss of a list of pointers, and `remedy`
    /// says how to merge a member with the given pointer and kind.
    pub(super) fn warning(
        &self,
        ignored: &[Pointer],
        describe: impl FnOnce(&str) -> String,
        remedy: impl FnOnce(&str, Kind) -> String,
    ) -> Option<Warning> {
        let members = self.0.iter().map(|(pointer, kind)| (&**pointer, *kind));
        let mut members: Vec<_> = members
            .filter(|(pointer, _)| !is_ignored(pointer, ignored))
            .collect();
        if members.is_empty() {
            return None;
        }
        members.sort_by_key(|(pointer, kind)| (*kind, depth(pointer)));
        let mut named = Vec::new();
        // The example for `ignore` has no flags, which should be merged, and no cursors.
        let mut harmless = Vec::new();
        let mut bytes = 0;
        for (pointer, kind) in &members {
            bytes += pointer.len() + ", ".len();
            if bytes > NAMED_BYTES_MAX {
                named.push("and others");
                break;
            }
            named.push(show(pointer));
            if *kind != Kind::Flag && !is_cursor(pointer, *kind) {
                harmless.push(json::quoted(pointer));
            }
        }
        let mut remedies = Vec::new();
        let mergeable = members
            .iter()
            .find(|(pointer, kind)| is_mergeable(pointer, *kind));
        remedies.extend(mergeable.map(|(pointer, kind)| remedy(pointer, *kind)));
        if !harmless.is_empty() {
            let harmless = harmless.join(",");
            remedies.push(format!(
                r#"list what may be lost in "each", as in {{"ignore":[{harmless}]}}"#
            ));
        }
        if let Some((cursor, _)) = members
            .iter()
            .find(|(pointer, kind)| is_cursor(pointer, *kind))
        {
            remedies.push(format!(
                r#"name {cursor} in "ignore" if the result needs none of the further rows to which it leads"#
            ));
        }
        let detail = format!(
            "{}: {}",
            describe(&named.join(", ")),
            remedies.join(", or ")
        );
        Some(Warning::new("dropped_members", detail))
    }
}

/// Whether a combination of the values of a member can have a meaning.
fn is_mergeable(pointer: &str, kind: Kind) -> bool {
    !is_cursor(pointer, kind) && !is_duration(pointer, kind)
}

fn is_cursor(pointer: &str, kind: Kind) -> bool {
    kind != Kind::Flag && cuts::is_cursor_name(name(pointer))
}

/// Whether a member is a number with a name like `took`, `query_ms` or `processingTimeMs`.
fn is_duration(pointer: &str, kind: Kind) -> bool {
    let word = name(pointer).rsplit(['_', '-']).next().unwrap_or_default();
    let capitalized = &word[word.rfind(char::is_uppercase).unwrap_or(0)..];
    let is_last =
        |known: &&str| word.eq_ignore_ascii_case(known) || capitalized.eq_ignore_ascii_case(known);
    kind == Kind::Number && DURATION_WORDS.iter().any(is_last)
}

/// Returns the last name in a pointer.
pub(super) fn name(pointer: &str) -> &str {
    pointer.rsplit('/').next().unwrap_or_default()
}

/// Returns the number of names in a pointer.
pub(super) fn depth(pointer: &str) -> usize {
    pointer.matches('/').count()
}

/// Returns the definition of the usual merger for a member of this kind, and when it is right.
pub(super) fn merger_for(pointer: &str, kind: Kind) -> Option<String> {
    let (name, purpose) = match kind {
        _ if !is_mergeable(pointer, kind) => return None,
        Kind::Flag => ("max", "a flag"),
        Kind::Array => ("concat", "a list"),
        Kind::Number => ("sum", "a count"),
        Kind::Object => ("group_by", "an object of counts"),
        Kind::Text | Kind::Null => return None,
    };
    let pointer = json::quoted(pointer);
    Some(format!(
        r#"{{"{name}":{{"pointer":{pointer}}}}} for {purpose}"#
    ))
}

/// Returns the start of a long pointer.
pub(super) fn cut(pointer: &str) -> &str {
    let mut ends = (0..=POINTER_BYTES_MAX.min(pointer.len())).rev();
    ends.find_map(|end| pointer.get(..end)).unwrap_or_default()
}

fn show(pointer: &str) -> &str {
    if pointer.is_empty() { r#""""# } else { pointer }
}

/// Returns the rest of the pointers whose first token matches.
pub(super) fn below<'a>(
    pointers: &[&'a [String]],
    matches: impl Fn(&str) -> bool,
) -> Vec<&'a [String]> {
    let pointers = pointers.iter().filter_map(|tokens| tokens.split_first());
    let matching = pointers.filter(|(token, _)| matches(token));
    matching.map(|(_, rest)| rest).collect()
}

/// Whether one of these pointers leads to the member itself, and ends with its name instead of `*`.
pub(super) fn is_named(pointer: &str, ignored: &[Pointer]) -> bool {
    ignored.iter().any(|pattern| {
        let tokens = pattern.tokens();
        tokens.len() == depth(pointer)
            && tokens.last().is_some_and(|last| last != "*")
            && is_ignored(pointer, std::slice::from_ref(pattern))
    })
}

/// Whether a member is at or below one of these pointers, in which `*` stands for each name and index.
pub(super) fn is_ignored(pointer: &str, ignored: &[Pointer]) -> bool {
    ignored.iter().any(|pattern| {
        let mut names = pointer.split('/').skip(1);
        pattern.tokens().iter().all(|token| {
            let name = names.next();
            name.is_some_and(|name| token == "*" || escape(token) == name)
        })
    })
}
