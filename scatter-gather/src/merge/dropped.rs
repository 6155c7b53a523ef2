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
        let mut named = Vec::new();
        // The example for `ignore` has no flags, which should be merged.
        let mut harmless = Vec::new();
        let mut bytes = 0;
        for (pointer, kind) in &members {
            bytes += pointer.len() + ", ".len();
            if bytes > NAMED_BYTES_MAX {
                named.push("and others");
                break;
            }
            named.push(show(pointer));
            if **kind != Kind::Flag {
                harmless.push(json::quoted(pointer));
            }
        }
        let mut detail = describe(&named.join(", "), first, *kind);
        if !harmless.is_empty() {
            let harmless = harmless.join(",");
            detail = format!(
                r#"{detail}, or list what may be lost in "each", as in {{"ignore":[{harmless}]}}"#
            );
        }
        Some(Warning::new("dropped_members", detail))
    }
}

/// Returns the definition of the usual merger for a member of this kind, and when it is right.
pub(super) fn merger_for(pointer: &str, kind: Kind) -> Option<String> {
    let (name, purpose) = match kind {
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
