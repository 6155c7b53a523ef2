//! Watches the members that no merger names, and warns if the result loses something by them.
//!
//! That is the case if the leaves disagree on a member, if a flag such as `truncated` is true, and if a pointer such as `/0/n`
//! reads one of several rows. Only a hash of each member is kept, so the state is small and does not count toward `merge_bytes`.

use super::dropped::{self, Dropped};
use super::fold::{Fold, Staged};
use super::kind::Kind;
use super::note::Note;
use super::pointer::escape;
use super::response::{MEMBERS_MAX, Node, Response};
use super::{MergeFailure, Merged, Pointer, RejectedAnswer, json};
use crate::Warning;
use quorate_core::hash;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The number of bytes at the start of a value that are hashed. Values with the same start and length count as equal.
const HASHED_BYTES_MAX: usize = 4_096;
/// Parts of the names of flags by which a server says that its response is not whole. All leaves can agree on such a flag.
const CUT_WORDS: [&str; 8] = [
    "trunc",
    "more",
    "next",
    "partial",
    "incomplete",
    "exceed",
    "timed",
    "terminated",
];

/// What the leaves have sent at one pointer.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Sighting {
    /// The number of leaves that have the member.
    leaves: u64,
    /// The hash of the value, or `None` if there are several values.
    hash: Option<u64>,
    kind: Kind,
    /// Whether the member is a further row of an array in which a merger reads one.
    is_row: bool,
}

/// A merger with the members beside its values.
pub(super) struct Unmerged {
    fold: Box<dyn Fold>,
    /// The values that the mergers read or write.
    merged: Vec<Pointer>,
    /// The members that may be lost, in which `*` stands for each name and index.
    ignored: Vec<Pointer>,
    /// Whether the result has the members on which the leaves agree.
    keeps_others: bool,
    sightings: Sightings,
}

#[derive(Default)]
struct Sightings {
    leaves: u64,
    /// The members whose pointers sort first, so that the order of arrival does not matter.
    members: BTreeMap<String, Sighting>,
}

impl Unmerged {
    pub(super) fn new(
        fold: Box<dyn Fold>,
        merged: Vec<Pointer>,
        ignored: Vec<Pointer>,
        keeps_others: bool,
    ) -> Self {
        Self {
            fold,
            merged,
            ignored,
            keeps_others,
            sightings: Sightings::default(),
        }
    }

    fn is_lost(&self, pointer: &str, sighting: &Sighting) -> bool {
        let name = pointer.rsplit('/').next().unwrap_or_default();
        let name = name.to_ascii_lowercase();
        let is_true = sighting.hash == Some(hash_of("true"));
        let is_cut = is_true && CUT_WORDS.iter().any(|word| name.contains(word));
        let is_disputed = sighting.hash.is_none() || sighting.leaves < self.sightings.leaves;
        (self.keeps_others || is_cut || is_disputed)
            && !pointer.parse().is_ok_and(|parsed| self.fold.keeps(&parsed))
    }
}

impl Sightings {
    fn add_answer(&mut self, answer: &Response<'_>, merged: &[Pointer], ignored: &[Pointer]) {
        if let Some(note) = &answer.note {
            self.leaves = self.leaves.saturating_add(note.leaves);
            for (pointer, sighting) in &note.members {
                self.add(pointer, *sighting);
            }
        } else if let Ok(root) = answer.root() {
            self.leaves = self.leaves.saturating_add(1);
            let merged: Vec<_> = merged.iter().map(Pointer::tokens).collect();
            let ignored: Vec<_> = ignored.iter().map(Pointer::tokens).collect();
            self.add_members(root, &mut String::new(), &merged, &ignored);
        }
    }

    /// Adds the members of the container at `pointer`. `merged` and `ignored` have the tokens that follow that pointer.
    fn add_members(
        &mut self,
        container: &Node<'_>,
        pointer: &mut String,
        merged: &[&[String]],
        ignored: &[&[String]],
    ) {
        let has_rows = !merged.is_empty() && Kind::of(container.text) == Kind::Array;
        let length = pointer.len();
        let mut has_further_row = false;
        for member in container.members() {
            let merged = below(merged, |token| token == member.name);
            if merged.iter().any(|rest| rest.is_empty()) {
                continue;
            }
            let kind = Kind::of(member.node.text);
            let is_container = matches!(kind, Kind::Array | Kind::Object);
            let is_row = has_rows && is_container && merged.is_empty();
            // One row stands for all, so that they leave room for the other members.
            if is_row && std::mem::replace(&mut has_further_row, true) {
                continue;
            }
            let ignored = below(ignored, |token| token == member.name || token == "*");
            if ignored.iter().any(|rest| rest.is_empty()) {
                continue;
            }
            pointer.truncate(length);
            pointer.push('/');
            pointer.push_str(&escape(&member.name));
            let leads_on = !merged.is_empty() || !ignored.is_empty();
            if is_container && leads_on && !is_row {
                self.add_members(&member.node, pointer, &merged, &ignored);
            } else if merged.is_empty() {
                let sighting = Sighting {
                    leaves: 1,
                    hash: Some(hash_of(member.node.text)),
                    kind,
                    is_row,
                };
                self.add(pointer, sighting);
            }
        }
    }

    fn add(&mut self, pointer: &str, new: Sighting) {
        let pointer = dropped::cut(pointer);
        if let Some(known) = self.members.get_mut(pointer) {
            known.leaves = known.leaves.saturating_add(new.leaves);
            known.hash = known.hash.filter(|_| known.hash == new.hash);
            known.kind = known.kind.min(new.kind);
            known.is_row |= new.is_row;
            return;
        }
        self.members.insert(pointer.to_owned(), new);
        if self.members.len() > MEMBERS_MAX {
            self.members.pop_last();
        }
    }
}

/// Returns the rest of the pointers whose first token matches.
fn below<'a>(pointers: &[&'a [String]], matches: impl Fn(&str) -> bool) -> Vec<&'a [String]> {
    let pointers = pointers.iter().filter_map(|tokens| tokens.split_first());
    let matching = pointers.filter(|(token, _)| matches(token));
    matching.map(|(_, rest)| rest).collect()
}

fn hash_of(text: &str) -> u64 {
    let length = (text.len() as u64).to_le_bytes();
    hash::of_text(text.bytes().take(HASHED_BYTES_MAX).chain(length))
}

fn ignored_rows(row: &str) -> Warning {
    let detail = format!(
        r#"a leaf has several rows, and those from {row} on are not merged: let each leaf return one row, use group_by with "key" and "value", or add {{"ignore":[{}]}} to "each""#,
        json::quoted(row)
    );
    Warning::new("ignored_rows", detail)
}

impl Fold for Unmerged {
    fn parts(&self) -> &[Box<dyn Fold>] {
        std::slice::from_ref(&self.fold)
    }

    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer> {
        let staged = self.fold.stage(answer)?;
        // A node of version 0.1.2 sends the other members only if it keeps them.
        if answer.nested && answer.note.is_none() && !self.keeps_others {
            return Ok(staged);
        }
        let sightings = &mut self.sightings;
        let merged = &self.merged;
        let ignored = &self.ignored;
        Ok(Staged::new(staged.bytes, move || {
            sightings.add_answer(answer, merged, ignored);
            staged.commit();
        }))
    }

    fn skip(&mut self, answers: u64) {
        self.fold.skip(answers);
    }

    fn warnings(&self, ignored: &[Pointer]) -> Vec<Warning> {
        let mut row = None;
        let mut lost = Dropped::default();
        for (pointer, sighting) in &self.sightings.members {
            if sighting.is_row {
                row = row.or(Some(pointer).filter(|row| !dropped::is_ignored(row, ignored)));
            } else if self.is_lost(pointer, sighting) {
                lost.insert(pointer, sighting.kind);
            }
        }
        let lost = lost.warning(ignored, |named, first, kind| {
            let remedy = match dropped::merger_for(first, kind) {
                Some(merger) => format!(r#"add mergers in "each", such as {merger}"#),
                None => "use a merge container".to_owned(),
            };
            format!("the result lacks {named}: {remedy}")
        });
        let rows = row.map(|row| ignored_rows(row));
        rows.into_iter().chain(lost).collect()
    }

    fn note(&self, note: &mut Note) {
        note.leaves = self.sightings.leaves;
        note.members.clone_from(&self.sightings.members);
    }

    fn partial(&self) -> Result<Merged, MergeFailure> {
        self.fold.partial()
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        self.fold.finish()
    }
}
