//! The interface of the built-in mergers.
//!
//! [`Fold::stage`] reads an answer without changing the state, and returns a change that cannot fail. A rejected answer
//! therefore has no effect, and several mergers can accept the same answer together or not at all.

use super::note::Note;
use super::response::Response;
use super::{MergeAccumulator, MergeFailure, Merged, Pointer, RejectedAnswer, ShardAnswer, edit};
use crate::Warning;
use futures::future::BoxFuture;
use quorate_core::error::Error;
use std::time::Duration;

/// The options and the state of a built-in merger.
pub(super) trait Fold: Send + 'static {
    /// Rejects options that cannot work.
    fn check(&self) -> Result<(), Error> {
        Ok(())
    }

    /// Returns the JSON pointers at which the merger writes its result. If there are none, the result is a whole body.
    fn result_pointers(&self) -> Vec<&Pointer> {
        Vec::new()
    }

    /// Whether the merger reads only JSON.
    fn reads_json(&self) -> bool {
        !self.result_pointers().is_empty()
    }

    /// Returns the mergers within this one.
    fn parts(&self) -> &[Box<dyn Fold>] {
        &[]
    }

    /// Reads an answer. Only the commit of the result may change the state.
    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer>;

    /// Records this number of answers without content, which [`Fold::stage`] does not get.
    fn skip(&mut self, _answers: u64) {}

    /// Whether the result has the value on which the answers agree at this pointer.
    fn keeps(&self, _pointer: &Pointer) -> bool {
        false
    }

    /// Returns the warnings of this merger without those of its parts. The members at `ignored` may be lost.
    fn warnings(&self, _ignored: &[Pointer]) -> Vec<Warning> {
        Vec::new()
    }

    /// Writes what a parent needs of this merger besides its document, and without its parts.
    fn note(&self, _note: &mut Note) {}

    /// See [`MergeAccumulator::partial`].
    fn partial(&self) -> Result<Merged, MergeFailure> {
        self.finish()
    }

    /// Returns the result.
    fn finish(&self) -> Result<Merged, MergeFailure>;
}

/// An answer that a merger has read, but not added yet.
pub(super) struct Staged<'a> {
    /// The size in bytes that the state will have after the commit.
    pub(super) bytes: usize,
    change: Box<dyn FnOnce() + 'a>,
}

impl<'a> Staged<'a> {
    pub(super) fn new(bytes: usize, change: impl FnOnce() + 'a) -> Self {
        let change = Box::new(change);
        Self { bytes, change }
    }

    /// Adds the answer to the state.
    pub(super) fn commit(self) {
        (self.change)();
    }
}

/// The memory that is left while one answer is read. Its parsed parts can be many times larger than its text.
#[derive(Clone, Copy)]
pub(super) struct Room {
    merge_bytes: usize,
    used: usize,
}

impl Room {
    pub(super) fn new(merge_bytes: usize) -> Self {
        Self {
            merge_bytes,
            used: 0,
        }
    }

    pub(super) fn take(&mut self, bytes: usize) -> Result<(), RejectedAnswer> {
        self.used += bytes;
        if self.used > self.merge_bytes {
            return Err(RejectedAnswer::no_room(self.merge_bytes));
        }
        Ok(())
    }
}

/// A merger with a memory limit, and with the last step of its result.
pub(super) struct Limited {
    pub(super) fold: Box<dyn Fold>,
    pub(super) merge_bytes: usize,
    /// The members that the result loses. An inner node keeps them, because its parent may order by them.
    pub(super) dropped: Vec<Pointer>,
    /// The members whose loss causes no warning.
    pub(super) ignored: Vec<Pointer>,
}

/// Calls `visit` for the parts of a merger, and then for the merger.
fn walk(fold: &dyn Fold, visit: &mut impl FnMut(&dyn Fold)) {
    for part in fold.parts() {
        walk(&**part, visit);
    }
    visit(fold);
}

impl MergeAccumulator for Limited {
    fn push(&mut self, answer: ShardAnswer) -> Result<(), RejectedAnswer> {
        let response = Response::new(&answer);
        let staged = self.fold.stage(&response)?;
        if staged.bytes > self.merge_bytes {
            return Err(RejectedAnswer::no_room(self.merge_bytes));
        }
        staged.commit();
        Ok(())
    }

    fn warnings(&self) -> Vec<Warning> {
        let mut warnings = Vec::new();
        walk(&*self.fold, &mut |fold| {
            warnings.extend(fold.warnings(&self.ignored));
        });
        warnings
    }

    fn partial(self: Box<Self>) -> Result<Merged, MergeFailure> {
        let mut partial = self.fold.partial()?;
        // A node whose leaves have no content has its own content type, and nothing to note.
        if !partial.body.is_empty() {
            let mut note = Note::default();
            walk(&*self.fold, &mut |fold| fold.note(&mut note));
            note.attach(&mut partial);
        }
        Ok(partial)
    }

    fn finish(self: Box<Self>, _: Duration) -> BoxFuture<'static, Result<Merged, MergeFailure>> {
        let result = self.fold.finish().and_then(|merged| {
            if self.dropped.is_empty() {
                return Ok(merged);
            }
            let whole = serde_json::from_slice(&merged.body)
                .map_err(|error| MergeFailure::NoResult(error.to_string()))?;
            let dropped: Vec<_> = self.dropped.iter().map(Pointer::tokens).collect();
            Ok(Merged::json(edit::without(whole, &dropped).into_owned()))
        });
        Box::pin(std::future::ready(result))
    }
}
