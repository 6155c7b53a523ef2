//! `count`: counts answers, or the elements of an array in each answer.

use super::fold::{Fold, Staged};
use super::optional::Presence;
use super::{MergeFailure, Merged, Pointer, RejectedAnswer, ShardAnswer, json};
use serde::{Deserialize, Serialize};

/// The options of `count`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CountOptions {
    /// The JSON pointer to the count in the result.
    pub pointer: Pointer,
    /// The JSON pointer to the array whose elements are counted. If absent, answers are counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub of: Option<Pointer>,
    /// Whether an answer adds nothing if the value is absent or `null`. Otherwise, such an answer is rejected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// The state of `count`.
pub(super) struct Count {
    options: CountOptions,
    count: u64,
}

impl Count {
    pub(super) fn new(options: CountOptions) -> Self {
        Self { options, count: 0 }
    }
}

impl Fold for Count {
    fn result_pointers(&self) -> Vec<&Pointer> {
        vec![&self.options.pointer]
    }

    fn stage<'a>(&'a mut self, answer: &'a ShardAnswer) -> Result<Staged<'a>, RejectedAnswer> {
        let pointer = &self.options.pointer;
        let more = match &self.options.of {
            _ if answer.nested => json::read(json::require(answer, pointer)?, "a count", pointer)?,
            None => 1,
            Some(of) if self.options.optional && Presence::of(answer, of)? != Presence::Value => 0,
            Some(of) => json::elements(answer, of)?.len() as u64,
        };
        let count = self.count.saturating_add(more);
        Ok(Staged::new(size_of::<Self>(), move || self.count = count))
    }

    fn skip(&mut self, answers: u64) {
        if self.options.of.is_none() {
            self.count = self.count.saturating_add(answers);
        }
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        let count = self.count.to_string();
        Ok(Merged::json(self.options.pointer.wrap(&count)))
    }
}
