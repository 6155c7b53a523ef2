//! The warning `dropped_members`, and the pointers of `ignore`, which end it.

use super::kind::Kind;
use super::pointer::escape;
use super::response::MEMBERS_MAX;
use super::{Pointer, json};
use crate::Warning;
use std::collections::BTreeMap;

/// The maximum number of pointers in `ignore`. Each is compared with the members of each answer.
pub(super) const IGNORED_MAX: usize = 64;
/// The length of the list of members in a warning, in bytes. The warning must fit into a header.
const NAMED_BYTES_MAX: usize = 200;
/// The length in bytes to which the pointer of a member is cut.
const POINTER_BYTES_MAX: usize = 128;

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

    /// Returns the warning about the members that are not ignored. `describe` writes the loss of a list of pointers, and the
    /// remedy for a member with the given pointer and kind.
    pub(super) fn warning(
        &self,
        ignored: &[Pointer],
        describe: impl FnOnce(&str, &str, Kind) -> String,
    ) -> Option<Warning> {
        let members = self.0.iter();
        let mut members: Vec<_> = members
            .filter(|(pointer, _)| !is_ignored(pointer, ignored))
            .collect();
        members.sort_by_key(|(_, kind)| **kind);
        let (first, kind) = *members.first()?;
        let (last, _) = *members.last()?;
        let mut named = show(first).to_owned();
        for (pointer, _) in &members[1..] {
            if named.len() + pointer.len() > NAMED_BYTES_MAX {
                named.push_str(" and others");
                break;
            }
            named.push_str(", ");
            named.push_str(show(pointer));
        }
        let detail = format!(
            r#"{}, or list what may be lost in "each", as in {{"ignore":[{}]}}"#,
            describe(&named, first, *kind),
            json::quoted(last)
        );
        Some(Warning::new("dropped_members", detail))
    }
}

/// Returns the definition of the usual merger for a member of this kind.
pub(super) fn merger_for(pointer: &str, kind: Kind) -> Option<String> {
    let name = match kind {
        Kind::Flag => "max",
        Kind::Array => "concat",
        Kind::Number => "sum",
        Kind::Object => "group_by",
        Kind::Text | Kind::Null => return None,
    };
    let pointer = json::quoted(pointer);
    Some(format!(r#"{{"{name}":{{"pointer":{pointer}}}}}"#))
}

/// Returns the start of a long pointer.
pub(super) fn cut(pointer: &str) -> &str {
    let mut ends = (0..=POINTER_BYTES_MAX.min(pointer.len())).rev();
    ends.find_map(|end| pointer.get(..end)).unwrap_or_default()
}

fn show(pointer: &str) -> &str {
    if pointer.is_empty() { r#""""# } else { pointer }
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
