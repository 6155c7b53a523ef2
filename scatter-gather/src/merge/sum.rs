//! `sum`: adds up the numbers at a pointer.

use super::fold::{Fold, Staged};
use super::number::Sum;
use super::{MergeFailure, Merged, Pointer, RejectedAnswer, ShardAnswer, json};
use serde_json::value::RawValue;

/// Reads a number to add.
pub(super) fn number(raw: &RawValue, pointer: &Pointer) -> Result<Sum, RejectedAnswer> {
    Sum::read(raw.get()).ok_or_else(|| json::no_number(pointer))
}

/// The state of `sum`.
pub(super) struct SumFold {
    pointer: Pointer,
    sum: Sum,
}

impl SumFold {
    pub(super) fn new(pointer: Pointer) -> Self {
        Self {
            pointer,
            sum: Sum::default(),
        }
    }
}

impl Fold for SumFold {
    fn result_pointers(&self) -> Vec<&Pointer> {
        vec![&self.pointer]
    }

    fn stage<'a>(&'a mut self, answer: &'a ShardAnswer) -> Result<Staged<'a>, RejectedAnswer> {
        let mut sum = number(json::require(answer, &self.pointer)?, &self.pointer)?;
        sum.add(&self.sum)?;
        let bytes = size_of::<Sum>() + sum.bytes();
        Ok(Staged::new(bytes, || self.sum = sum))
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        Ok(Merged::json(self.pointer.wrap(&self.sum.to_string())))
    }
}
