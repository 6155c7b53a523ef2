//! The warning `cut_lists`, for members by which a leaf says that it has more rows than it sent.
//!
//! Such a *sign* is a flag like `has_more` or a cursor like `next`. All leaves can agree on it, and it can be in an object like
//! `meta`. A count of the rows is then too small, so a wildcard in `ignore` does not end this warning.

use super::dropped;
use super::kind::Kind;
use super::pointer::escape;
use super::response::Node;
use super::{Pointer, json};
use crate::Warning;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// The number of signs that are kept. Their pointers must fit into a warning.
const SIGNS_MAX: usize = 4;
/// How deep the objects beside the merged values are searched. `/meta/page/next` is at the second level.
const LEVELS_MAX: usize = 2;
/// The number of such objects that are searched in one answer.
const OBJECTS_MAX: usize = 32;
/// The length in bytes of the longest name of a sign.
const NAME_BYTES_MAX: usize = 64;
/// Parts of the names of such flags.
const FLAG_WORDS: [&str; 8] = [
    "trunc",
    "more",
    "next",
    "partial",
    "incomplete",
    "exceed",
    "timed",
    "terminated",
];
/// The names of cursors, with only their letters.
const CURSOR_NAMES: [&str; 10] = [
    "next",
    "nextcursor",
    "nextlink",
    "nextoffset",
    "nextpage",
    "nextpagetoken",
    "nextpageurl",
    "nexttoken",
    "nexturl",
    "odatanextlink",
];
/// The values of a cursor after the last page.
const NO_CURSOR: [&str; 7] = ["null", "false", "0", r#""""#, r#""0""#, "[]", "{}"];

/// The signs whose pointers sort first, so that the order of arrival does not matter, and whether each is a flag.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Cuts(BTreeMap<String, bool>);

impl Cuts {
    /// Adds the signs of an answer, except for those that a merger reads or that `ignored` names.
    pub(super) fn add_answer(
        &mut self,
        root: &Node<'_>,
        merged: &[&[String]],
        ignored: &[Pointer],
    ) {
        let mut waiting = VecDeque::from([(root, String::new(), merged.to_vec(), 0)]);
        let mut objects = 0;
        while let Some((container, parent, merged, level)) = waiting.pop_front() {
            let is_object = Kind::of(container.text) == Kind::Object;
            for member in container.members() {
                let merged = dropped::below(&merged, |token| token == member.name);
                if merged.iter().any(|rest| rest.is_empty()) {
                    continue;
                }
                let text = member.node.text;
                let pointer = || format!("{}/{}", dropped::cut(&parent), escape(&member.name));
                if !merged.is_empty() {
                    waiting.push_back((&member.node, pointer(), merged, 0));
                } else if is_sign(&member.name, text) {
                    self.insert(&pointer(), text == "true", ignored);
                } else if is_object
                    && text.starts_with('{')
                    && level < LEVELS_MAX
                    && objects < OBJECTS_MAX
                {
                    objects += 1;
                    waiting.push_back((&member.node, pointer(), merged, level + 1));
                }
            }
        }
    }

    /// Adds the signs that an inner node has found.
    pub(super) fn extend(&mut self, other: &Self, ignored: &[Pointer]) {
        for (pointer, is_flag) in &other.0 {
            self.insert(pointer, *is_flag, ignored);
        }
    }

    fn insert(&mut self, pointer: &str, is_flag: bool, ignored: &[Pointer]) {
        if dropped::is_named(pointer, ignored) {
            return;
        }
        *self
            .0
            .entry(dropped::cut(pointer).to_owned())
            .or_insert(true) &= is_flag;
        if self.0.len() > SIGNS_MAX {
            self.0.pop_last();
        }
    }

    pub(super) fn contains(&self, pointer: &str) -> bool {
        self.0.contains_key(pointer)
    }

    /// Returns the warning about the signs that the client does not get.
    pub(super) fn warning(&self, is_kept: impl Fn(&str) -> bool) -> Option<Warning> {
        let signs = self.0.keys().map(String::as_str);
        let lost: Vec<&str> = signs.filter(|pointer| !is_kept(pointer)).collect();
        if lost.is_empty() {
            return None;
        }
        let remedy = match lost.iter().find(|pointer| self.0[**pointer]) {
            Some(flag) => format!(
                r#"keep the flag with {{"max":{{"pointer":{}}}}} in "each""#,
                json::quoted(flag)
            ),
            None => r#"name each such member in "ignore""#.to_owned(),
        };
        let detail = format!(
            "a leaf has more rows than it sent, according to {}, and the result misses them: ask the leaves for a larger page, or use sum on their own total. If the first rows are enough, {remedy}",
            lost.join(", ")
        );
        Some(Warning::new("cut_lists", detail))
    }
}

fn is_sign(name: &str, value: &str) -> bool {
    value == "true" && is_flag_name(name) || is_cursor_name(name) && !NO_CURSOR.contains(&value)
}

/// Whether a flag with this name says that a response is not whole.
pub(super) fn is_flag_name(name: &str) -> bool {
    let name = letters(name);
    FLAG_WORDS.iter().any(|word| name.contains(word))
}

/// Whether a member with this name leads to the next page.
pub(super) fn is_cursor_name(name: &str) -> bool {
    CURSOR_NAMES.contains(&&*letters(name))
}

/// Returns the letters of a name in lowercase, so that `next_url` equals `nextUrl`.
fn letters(name: &str) -> String {
    let bytes = name.bytes().take(NAME_BYTES_MAX);
    let letters = bytes.filter(u8::is_ascii_alphabetic);
    letters
        .map(|letter| char::from(letter.to_ascii_lowercase()))
        .collect()
}
