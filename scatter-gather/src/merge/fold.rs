//! The interface of the built-in mergers.
//!
//! [`Fold::stage`] reads an answer without changing the state, and [`Fold::commit`] cannot fail. A rejected answer
//! therefore has no effect, and several mergers can accept the same answer together or not at all.

use super::{MergeAccumulator, MergeFailure, Merged, Pointer, RejectedAnswer, ShardAnswer};
use futures::future::BoxFuture;
use quorate_core::error::Error;
use std::any::Any;
use std::time::Duration;

/// The options and the state of a built-in merger.
pub(super) trait Fold: Send + 'static {
    /// The output of `stage` and the input of `commit`.
    type Staged: Send + 'static;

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

    /// Reads an answer. Returns the input of `commit`, and the size in bytes that the state will have after the commit.
    fn stage(&self, answer: &ShardAnswer) -> Result<(Self::Staged, usize), RejectedAnswer>;

    /// Adds a staged answer. The state must not have changed since it was staged.
    fn commit(&mut self, staged: Self::Staged);

    /// See [`MergeAccumulator::partial`].
    fn partial(&self) -> Result<Merged, MergeFailure> {
        self.finish()
    }

    /// Returns the result.
    fn finish(&self) -> Result<Merged, MergeFailure>;
}

/// A type-erased [`Fold`].
pub(super) trait AnyFold: Send {
    fn check(&self) -> Result<(), Error>;
    fn result_pointers(&self) -> Vec<&Pointer>;
    fn reads_json(&self) -> bool;
    fn stage(&self, answer: &ShardAnswer) -> Result<(Box<dyn Any + Send>, usize), RejectedAnswer>;
    fn commit(&mut self, staged: Box<dyn Any + Send>);
    fn partial(&self) -> Result<Merged, MergeFailure>;
    fn finish(&self) -> Result<Merged, MergeFailure>;
}

impl<F: Fold> AnyFold for F {
    fn check(&self) -> Result<(), Error> {
        Fold::check(self)
    }

    fn result_pointers(&self) -> Vec<&Pointer> {
        Fold::result_pointers(self)
    }

    fn reads_json(&self) -> bool {
        Fold::reads_json(self)
    }

    fn stage(&self, answer: &ShardAnswer) -> Result<(Box<dyn Any + Send>, usize), RejectedAnswer> {
        let (staged, bytes) = Fold::stage(self, answer)?;
        Ok((Box::new(staged), bytes))
    }

    fn commit(&mut self, staged: Box<dyn Any + Send>) {
        let staged = staged
            .downcast()
            .expect("the box comes from the stage of this same type");
        Fold::commit(self, *staged);
    }

    fn partial(&self) -> Result<Merged, MergeFailure> {
        Fold::partial(self)
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        Fold::finish(self)
    }
}

/// A merger with a memory limit.
pub(super) struct Limited {
    pub(super) fold: Box<dyn AnyFold>,
    pub(super) merge_bytes: usize,
}

impl MergeAccumulator for Limited {
    fn push(&mut self, answer: ShardAnswer) -> Result<(), RejectedAnswer> {
        let (staged, bytes) = self.fold.stage(&answer)?;
        if bytes > self.merge_bytes {
            return Err(RejectedAnswer::no_room(self.merge_bytes));
        }
        self.fold.commit(staged);
        Ok(())
    }

    fn partial(self: Box<Self>) -> Result<Merged, MergeFailure> {
        self.fold.partial()
    }

    fn finish(self: Box<Self>, _: Duration) -> BoxFuture<'static, Result<Merged, MergeFailure>> {
        Box::pin(std::future::ready(self.fold.finish()))
    }
}
