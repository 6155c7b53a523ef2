//! `min` and `max`: return the smallest or largest number at a pointer, as its leaf wrote it.
//!
//! `false` counts as 0 and `true` as 1. `max` of a flag thus says whether any shard has set it, and `min` whether all have.

use super::fold::{Fold, Staged};
use super::kind::{self, Kind};
use super::number::Decimal;
use super::response::Response;
use super::{MergeFailure, Merged, Pointer, RejectedAnswer, json};
use std::cmp::Ordering;

/// The state of `min` and `max`.
pub(super) struct MinMax {
    pointer: Pointer,
    /// How a number must compare to the best one so far to replace it: `Less` for `min`, and `Greater` for `max`.
    better: Ordering,
    best: Option<BestNumber>,
    /// Whether a shard has had no content.
    has_skipped: bool,
}

/// A number, its shard, and its text.
struct BestNumber {
    number: Decimal,
    index: u32,
    text: Box<str>,
}

impl MinMax {
    pub(super) fn new(pointer: Pointer, better: Ordering) -> Self {
        Self {
            pointer,
            better,
            best: None,
            has_skipped: false,
        }
    }
}

impl Fold for MinMax {
    fn result_pointers(&self) -> Vec<&Pointer> {
        vec![&self.pointer]
    }

    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer> {
        let raw = kind::require(answer, &self.pointer, &[Kind::Number, Kind::Flag])?;
        let text = match raw.get() {
            "false" => "0",
            "true" => "1",
            _ => json::unquoted(raw).get(),
        };
        let number = Decimal::read(text).ok_or_else(|| json::no_number(&self.pointer))?;
        let bytes = size_of::<Self>() + number.bytes() + raw.get().len();
        let better = self
            .best
            .as_ref()
            .is_none_or(|best| match number.cmp(&best.number) {
                // 1 and 1.0 are equal but have different texts. The text of the first shard is kept.
                Ordering::Equal => answer.index < best.index,
                other => other == self.better,
            });
        let best = better.then(|| BestNumber {
            number,
            index: answer.index,
            text: raw.get().into(),
        });
        Ok(Staged::new(bytes, || self.best = best.or(self.best.take())))
    }

    fn skip(&mut self, _answers: u64) {
        self.has_skipped = true;
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        match &self.best {
            Some(best) => Ok(Merged::json(self.pointer.wrap(&best.text))),
            None if self.has_skipped => Ok(Merged::json(self.pointer.wrap("null"))),
            None => Err(MergeFailure::NoResult("no number was merged".to_owned())),
        }
    }
}
