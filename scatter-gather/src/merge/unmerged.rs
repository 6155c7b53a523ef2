//! Watches the members that no merger names, and warns if the result loses something by them.
//!
//! That is the case if the leaves disagree on a member, if a flag such as `truncated` is true, and if a pointer such as `/0/n`
//! reads one of several rows. `cuts.rs` looks for the signs of a cut list. Only a hash of each member is kept, so the state is small and does not count toward `merge_bytes`.

use super::cuts::{self, Cuts};
use super::dropped::{self, Dropped, below};
use super::fold::{Fold, Staged};
use super::kind::Kind;
use super::note::Note;
use super::pointer::escape;
use super::response::{MEMBERS_MAX, Node, Response};
use super::{MergeFailure, Merged, Pointer, RejectedAnswer, json};
use crate::Warning;
use quorate_core::hash;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// The number of bytes at the start of a value that are hashed. Values with the same start and length count as equal.
const HASHED_BYTES_MAX: usize = 4_096;
/// The number of members that are read in one answer to follow `ignore`, whose wildcards can lead to all of its values.
const READ_MAX: usize = 1_024;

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
    /// `None` if the leaves may cut their lists.
    cuts: Option<Cuts>,
}

#[derive(Default)]
struct Sightings {
    leaves: u64,
    /// The members by their depth and pointer. Those that sort first are kept, so that the order of arrival does not matter.
    members: BTreeMap<(usize, String), Sighting>,
    /// The smallest depth at which a leaf has had more members than were read. From there on, an absence is not known.
    unread_depth: Option<usize>,
}

/// An object or array whose members are watched one by one.
struct Container<'n, 'a> {
    node: &'n Node<'a>,
    pointer: String,
    /// The tokens that follow this pointer in those of the mergers, and in those of `ignore`.
    merged: Vec<&'n [String]>,
    ignored: Vec<&'n [String]>,
}

impl Unmerged {
    pub(super) fn new(
        fold: Box<dyn Fold>,
        merged: Vec<Pointer>,
        ignored: Vec<Pointer>,
        keeps_others: bool,
        needs_all_rows: bool,
    ) -> Self {
        Self {
            fold,
            merged,
            ignored,
            keeps_others,
            sightings: Sightings::default(),
            cuts: needs_all_rows.then(Cuts::default),
        }
    }

    fn is_lost(&self, pointer: &str, sighting: &Sighting) -> bool {
        let is_true = sighting.hash == Some(hash_of("true"));
        let is_cut = is_true && cuts::is_flag_name(dropped::name(pointer));
        let unread_depth = self.sightings.unread_depth;
        let is_read = unread_depth.is_none_or(|depth| dropped::depth(pointer) < depth);
        let is_absent = is_read && sighting.leaves < self.sightings.leaves;
        let is_disputed = sighting.hash.is_none() || is_absent;
        (self.keeps_others || is_cut || is_disputed) && !self.is_kept(pointer)
    }

    fn is_kept(&self, pointer: &str) -> bool {
        pointer.parse().is_ok_and(|parsed| self.fold.keeps(&parsed))
    }
}

impl Sightings {
    fn add_note(&mut self, note: &Note) {
        self.leaves = self.leaves.saturating_add(note.leaves);
        self.add_unread(note.unread_depth);
        for (pointer, sighting) in &note.members {
            self.add(pointer, *sighting);
        }
    }

    /// Adds the members of an answer, the outer ones first.
    fn add_answer(&mut self, root: &Node<'_>, merged: &[&[String]], ignored: &[Pointer]) {
        self.leaves = self.leaves.saturating_add(1);
        let mut waiting = VecDeque::from([Container {
            node: root,
            pointer: String::new(),
            merged: merged.to_vec(),
            ignored: ignored.iter().map(Pointer::tokens).collect(),
        }]);
        let mut read = 0;
        while let Some(container) = waiting.pop_front() {
            // The definition bounds the number of containers on the way to a merger.
            if container.merged.is_empty() {
                if read >= READ_MAX {
                    self.add_unread(Some(dropped::depth(&container.pointer) + 1));
                    continue;
                }
                read += container.node.members().len();
            }
            self.add_members(&container, &mut waiting);
        }
    }

    /// Adds the members of a container. Those into which a pointer leads go to `waiting` instead.
    fn add_members<'n, 'a>(
        &mut self,
        container: &Container<'n, 'a>,
        waiting: &mut VecDeque<Container<'n, 'a>>,
    ) {
        let has_rows = !container.merged.is_empty() && Kind::of(container.node.text) == Kind::Array;
        let mut has_further_row = false;
        for member in container.node.members() {
            let merged = below(&container.merged, |token| token == member.name);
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
            let ignored = below(&container.ignored, |token| {
                token == member.name || token == "*"
            });
            if ignored.iter().any(|rest| rest.is_empty()) {
                continue;
            }
            let pointer = [dropped::cut(&container.pointer), "/", &escape(&member.name)].concat();
            let leads_on = !merged.is_empty() || !ignored.is_empty();
            if is_container && leads_on && !is_row {
                waiting.push_back(Container {
                    node: &member.node,
                    pointer,
                    merged,
                    ignored,
                });
            } else if merged.is_empty() {
                let sighting = Sighting {
                    leaves: 1,
                    hash: Some(hash_of(member.node.text)),
                    kind,
                    is_row,
                };
                self.add(&pointer, sighting);
            }
        }
    }

    fn add_unread(&mut self, depth: Option<usize>) {
        self.unread_depth = self.unread_depth.into_iter().chain(depth).min();
    }

    fn add(&mut self, pointer: &str, new: Sighting) {
        let pointer = dropped::cut(pointer);
        let key = (dropped::depth(pointer), pointer.to_owned());
        if let Some(known) = self.members.get_mut(&key) {
            known.leaves = known.leaves.saturating_add(new.leaves);
            known.hash = known.hash.filter(|_| known.hash == new.hash);
            known.kind = known.kind.min(new.kind);
            known.is_row |= new.is_row;
            return;
        }
        self.members.insert(key, new);
        if self.members.len() > MEMBERS_MAX {
            self.members.pop_last();
        }
    }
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
        let sightings = &mut self.sightings;
        let cuts = &mut self.cuts;
        let merged = &self.merged;
        let ignored = &self.ignored;
        Ok(Staged::new(staged.bytes, move || {
            if let Some(note) = &answer.note {
                sightings.add_note(note);
                if let Some(cuts) = cuts {
                    cuts.extend(&note.cuts, ignored);
                }
            } else if let Ok(root) = answer.root() {
                let merged: Vec<_> = merged.iter().map(Pointer::tokens).collect();
                sightings.add_answer(root, &merged, ignored);
                if let Some(cuts) = cuts {
                    cuts.add_answer(root, &merged, ignored);
                }
            }
            staged.commit();
        }))
    }

    fn skip(&mut self, answers: u64) {
        self.fold.skip(answers);
    }

    fn warnings(&self, ignored: &[Pointer]) -> Vec<Warning> {
        let mut row = None;
        let mut lost = Dropped::default();
        let cuts = self.cuts.as_ref();
        for ((_, pointer), sighting) in &self.sightings.members {
            let is_sign = cuts.is_some_and(|cuts| cuts.contains(pointer));
            if sighting.is_row {
                row = row.or(Some(pointer).filter(|row| !dropped::is_ignored(row, ignored)));
            } else if !is_sign && self.is_lost(pointer, sighting) {
                lost.insert(pointer, sighting.kind);
            }
        }
        let lost = lost.warning(
            ignored,
            |named| format!("the result lacks {named}"),
            |pointer, kind| match dropped::merger_for(pointer, kind) {
                Some(merger) => format!(r#"add mergers in "each", such as {merger}"#),
                None => "use a merge container".to_owned(),
            },
        );
        let cut = cuts.and_then(|cuts| cuts.warning(|pointer| self.is_kept(pointer)));
        let rows = row.map(|row| ignored_rows(row));
        cut.into_iter().chain(rows).chain(lost).collect()
    }

    fn note(&self, note: &mut Note) {
        note.leaves = self.sightings.leaves;
        note.unread_depth = self.sightings.unread_depth;
        note.cuts = self.cuts.clone().unwrap_or_default();
        let members = self.sightings.members.iter();
        note.members = members
            .map(|((_, pointer), sighting)| (pointer.clone(), *sighting))
            .collect();
    }

    fn partial(&self) -> Result<Merged, MergeFailure> {
        self.fold.partial()
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        self.fold.finish()
    }
}
