//! The interface of the built-in mergers.
//!
//! [`Fold::stage`] reads an answer without changing the state, and returns a change that cannot fail. A rejected answer
//! therefore has no effect, and several mergers can accept the same answer together or not at all.

use super::{MergeAccumulator, MergeFailure, Merged, Pointer, RejectedAnswer, ShardAnswer, edit};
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

    /// Reads an answer. Only the commit of the result may change the state.
    fn stage<'a>(&'a mut self, answer: &'a ShardAnswer) -> Result<Staged<'a>, RejectedAnswer>;

    /// Records this number of answers without content, which [`Fold::stage`] does not get.
    fn skip(&mut self, _answers: u64) {}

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
}

impl MergeAccumulator for Limited {
    fn push(&mut self, answer: ShardAnswer) -> Result<(), RejectedAnswer> {
        let staged = self.fold.stage(&answer)?;
        if staged.bytes > self.merge_bytes {
            return Err(RejectedAnswer::no_room(self.merge_bytes));
        }
        staged.commit();
        Ok(())
    }

    fn partial(self: Box<Self>) -> Result<Merged, MergeFailure> {
        self.fold.partial()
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
