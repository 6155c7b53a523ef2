//! The option `optional` of mergers. Servers omit their statistics if nothing matches, and their facets if none were requested.
//!
//! `sum`, `min` and `max` skip `null` also without the option, because that is their result in SQL if no row matches.

use super::fold::{Fold, Staged};
use super::pointer::index;
use super::response::Response;
use super::{MergeFailure, Merged, Pointer, RejectedAnswer, json};
use quorate_core::error::Error;

/// What an answer has at a pointer. The result has the greatest presence of all answers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Presence {
    Absent,
    Null,
    Value,
}

impl Presence {
    pub(super) fn of(answer: &Response<'_>, pointer: &Pointer) -> Result<Self, RejectedAnswer> {
        if let Some(value) = json::find(answer, pointer)? {
            return Ok(if value.get() == "null" {
                Self::Null
            } else {
                Self::Value
            });
        }
        let text = answer.root()?.text;
        let tokens = pointer.tokens();
        let (around, depth) = match tokens {
            [] | [_] => (text.trim(), 0),
            [parents @ .., _] => json::nearest(text, parents)
                .map_or(("", 0), |(value, missing)| {
                    (value, parents.len() - missing.len())
                }),
        };
        // PHP writes an empty object as `[]`.
        let could_have_it = matches!(around, "null" | "[]")
            || around.starts_with('{')
            || around.starts_with('[') && index(&tokens[depth]).is_some();
        if could_have_it {
            return Ok(Self::Absent);
        }
        Err(RejectedAnswer::malformed(format!(
            "the answer has a value of another type on the way to {pointer}"
        )))
    }
}

/// A merger that skips the answers without its value.
pub(super) struct Optional {
    fold: Box<dyn Fold>,
    /// The place of the value in the answer of a leaf.
    source: Pointer,
    /// Its place in the result, and thus in the answer of an inner node.
    result: Pointer,
    /// Whether the value may be absent. Otherwise, only `null` is skipped.
    may_be_absent: bool,
    presence: Presence,
    bytes: usize,
}

impl Optional {
    pub(super) fn new(
        fold: Box<dyn Fold>,
        source: &Pointer,
        result: &Pointer,
        may_be_absent: bool,
    ) -> Self {
        Self {
            fold,
            source: source.clone(),
            result: result.clone(),
            may_be_absent,
            presence: Presence::Absent,
            bytes: 0,
        }
    }

    /// Returns the result if no answer has had the value.
    fn without_value(&self) -> Option<Merged> {
        match self.presence {
            Presence::Value => None,
            Presence::Absent if !self.may_be_absent => None,
            Presence::Absent if !self.result.is_root() => Some(Merged::json("{}")),
            _ => Some(Merged::json(self.result.wrap("null"))),
        }
    }
}

impl Fold for Optional {
    fn check(&self) -> Result<(), Error> {
        self.fold.check()
    }

    fn result_pointers(&self) -> Vec<&Pointer> {
        self.fold.result_pointers()
    }

    fn parts(&self) -> &[Box<dyn Fold>] {
        std::slice::from_ref(&self.fold)
    }

    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer> {
        let pointer = if answer.nested {
            &self.result
        } else {
            &self.source
        };
        let given = if self.may_be_absent {
            Presence::of(answer, pointer)?
        } else if json::find(answer, pointer)?.is_some_and(|value| value.get() == "null") {
            Presence::Null
        } else {
            // The merger rejects an answer without the value.
            Presence::Value
        };
        let staged = match given {
            Presence::Value => self.fold.stage(answer)?,
            Presence::Absent | Presence::Null => Staged::new(self.bytes, || {}),
        };
        let (presence, bytes) = (&mut self.presence, &mut self.bytes);
        Ok(Staged::new(staged.bytes, move || {
            *presence = given.max(*presence);
            *bytes = staged.bytes;
            staged.commit();
        }))
    }

    fn skip(&mut self, answers: u64) {
        self.fold.skip(answers);
    }

    fn partial(&self) -> Result<Merged, MergeFailure> {
        self.without_value().map_or_else(|| self.fold.partial(), Ok)
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        self.without_value().map_or_else(|| self.fold.finish(), Ok)
    }
}
