//! `sum`: adds up the numbers at a pointer.

use super::fold::{Fold, Staged};
use super::kind::{self, Kind};
use super::number::Sum;
use super::response::Response;
use super::{MergeFailure, Merged, Pointer, RejectedAnswer, json};
use serde_json::value::RawValue;

/// Reads a number to add. It can be in a string.
pub(super) fn number(raw: &RawValue, pointer: &Pointer) -> Result<Sum, RejectedAnswer> {
    Sum::read(json::unquoted(raw).get()).ok_or_else(|| json::no_number(pointer))
}

/// The state of `sum`.
pub(super) struct SumFold {
    pointer: Pointer,
    sum: Sum,
    /// Whether a leaf has written the number as a string.
    is_string: bool,
}

impl SumFold {
    pub(super) fn new(pointer: Pointer) -> Self {
        Self {
            pointer,
            sum: Sum::default(),
            is_string: false,
        }
    }
}

impl Fold for SumFold {
    fn result_pointers(&self) -> Vec<&Pointer> {
        vec![&self.pointer]
    }

    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer> {
        let raw = kind::require(answer, &self.pointer, &[Kind::Number])?;
        let mut sum = number(raw, &self.pointer)?;
        sum.add(&self.sum)?;
        let bytes = size_of::<Sum>() + sum.bytes();
        Ok(Staged::new(bytes, || {
            self.sum = sum;
            self.is_string |= raw.get().starts_with('"');
        }))
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        let quote = if self.is_string { "\"" } else { "" };
        let sum = format!("{quote}{}{quote}", self.sum);
        Ok(Merged::json(self.pointer.wrap(&sum)))
    }
}
