//! `count`: counts the elements of an array in each answer, or the answers.
//!
//! Without `of` and `answers`, the pointer is either the place of the arrays or only that of the result. One answer cannot decide
//! that, because a leaf may omit an empty array. Both are therefore counted, and the elements win if any answer has an array.

use super::fold::{Fold, Staged};
use super::kind::Kind;
use super::note::Note;
use super::optional::Presence;
use super::response::Response;
use super::{MergeFailure, Merged, Pointer, RejectedAnswer, json};
use crate::Warning;
use quorate_core::error::Error;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

/// The options of `count`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "options such as {\"pointer\":\"/items\"}"
)]
#[non_exhaustive]
pub struct CountOptions {
    /// The JSON pointer to the array whose elements are counted, and to the count in the result. If no answer has an array or `null`
    /// there, the answers are counted. An input can omit `""`, which is the whole answer.
    #[serde(default)]
    #[cfg_attr(feature = "server", schema(required = true))]
    pub pointer: Pointer,
    /// The JSON pointer to the array, if it differs from that of the count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub of: Option<Pointer>,
    /// Whether the answers are counted, whatever they contain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub answers: bool,
    /// Whether an answer adds nothing if the value is absent or `null`. Otherwise, such an answer is rejected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// The numbers of answers by what they have at the pointer, and the number of elements.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Tally {
    elements: u64,
    /// The answers with an array or `null`.
    arrays: u64,
    numbers: u64,
    /// The answers with another value, or with none.
    others: u64,
    not_json: u64,
    without_content: u64,
}

impl Tally {
    fn add(&mut self, other: &Self) {
        for (own, more) in [
            (&mut self.elements, other.elements),
            (&mut self.arrays, other.arrays),
            (&mut self.numbers, other.numbers),
            (&mut self.others, other.others),
            (&mut self.not_json, other.not_json),
            (&mut self.without_content, other.without_content),
        ] {
            *own = own.saturating_add(more);
        }
    }

    fn answers(&self) -> u64 {
        let all = [
            self.arrays,
            self.numbers,
            self.others,
            self.not_json,
            self.without_content,
        ];
        all.into_iter().fold(0, u64::saturating_add)
    }
}

/// The state of `count`.
pub(super) struct Count {
    options: CountOptions,
    tally: Tally,
}

impl Count {
    pub(super) fn new(options: CountOptions) -> Self {
        Self {
            options,
            tally: Tally::default(),
        }
    }

    fn counts_elements(&self) -> bool {
        self.options.of.is_some() || self.options.optional || self.tally.arrays > 0
    }

    fn read_node(&self, answer: &Response<'_>) -> Result<Tally, RejectedAnswer> {
        let pointer = &self.options.pointer;
        if self.options.of.is_some() {
            return Ok(Tally {
                elements: json::read(json::require(answer, pointer)?, "a count", pointer)?,
                ..Tally::default()
            });
        }
        let note = answer.note.as_ref();
        let tally = note.and_then(|note| note.counts.get(&pointer.to_string()));
        tally.copied().ok_or_else(|| {
            RejectedAnswer::malformed(
                "the node has not said whether it has counted answers or elements: give it the same merger, and at least version 0.1.3",
            )
        })
    }

    fn read_leaf(&self, answer: &Response<'_>) -> Result<Tally, RejectedAnswer> {
        let options = &self.options;
        let source = options.of.as_ref().unwrap_or(&options.pointer);
        let mut tally = Tally::default();
        if options.answers {
            tally.others = 1;
        } else if options.optional && Presence::of(answer, source)? != Presence::Value {
            tally.arrays = 1;
        } else if options.optional || options.of.is_some() {
            tally.arrays = 1;
            tally.elements = json::elements(answer, source)?.len() as u64;
        } else {
            // An answer that is not JSON still counts as an answer. Only the others show whether elements are counted.
            let Ok(value) = json::find(answer, source) else {
                tally.not_json = 1;
                return Ok(tally);
            };
            match value.map(|value| (Kind::of(value.get()), value)) {
                Some((Kind::Array, array)) => {
                    let elements: Vec<IgnoredAny> = json::read(array, "an array", source)?;
                    tally.arrays = 1;
                    tally.elements = elements.len() as u64;
                }
                Some((Kind::Null, _)) => tally.arrays = 1,
                Some((Kind::Number, _)) => tally.numbers = 1,
                _ => tally.others = 1,
            }
        }
        Ok(tally)
    }
}

impl Fold for Count {
    fn check(&self) -> Result<(), Error> {
        if self.options.answers && (self.options.of.is_some() || self.options.optional) {
            return Err(Error::invalid(
                "merge.count.answers: it reads no array: leave out of and optional",
            ));
        }
        Ok(())
    }

    fn result_pointers(&self) -> Vec<&Pointer> {
        vec![&self.options.pointer]
    }

    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer> {
        let more = if answer.nested {
            self.read_node(answer)?
        } else {
            self.read_leaf(answer)?
        };
        Ok(Staged::new(size_of::<Self>(), move || {
            self.tally.add(&more);
        }))
    }

    fn skip(&mut self, answers: u64) {
        self.tally.without_content = self.tally.without_content.saturating_add(answers);
    }

    fn warnings(&self, _ignored: &[Pointer]) -> Vec<Warning> {
        let pointer = self.options.pointer.to_string();
        if self.options.answers {
            return Vec::new();
        }
        let pointer = json::quoted(&pointer);
        let remedy = if self.tally.numbers > 0 {
            "use sum to add up the numbers there"
        } else if self.counts_elements() {
            r#"add "optional":true if the leaves omit an empty array"#
        } else {
            r#"name the array in "of", or add "optional":true if the leaves omit an empty one"#
        };
        if !self.counts_elements() {
            let detail = format!(
                r#"count has found no array at {pointer}, and has counted the answers: {remedy}, or confirm it with "answers":true"#
            );
            return vec![Warning::new("counted_answers", detail)];
        }
        if self.tally.numbers > 0 || self.tally.others > 0 {
            let detail =
                format!("some answers have no array at {pointer}, and count as 0: {remedy}");
            return vec![Warning::new("missing_arrays", detail)];
        }
        Vec::new()
    }

    fn note(&self, note: &mut Note) {
        if self.options.of.is_none() {
            let pointer = self.options.pointer.to_string();
            note.counts.insert(pointer, self.tally);
        }
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        let pointer = &self.options.pointer;
        if !self.counts_elements() {
            return Ok(Merged::json(
                pointer.wrap(&self.tally.answers().to_string()),
            ));
        }
        if self.tally.not_json > 0 {
            return Err(MergeFailure::NoResult(format!(
                r#"count has found arrays, but also an answer that is not JSON: add "of":{} to have its shard reported as failed, or "answers":true to count answers"#,
                json::quoted(&pointer.to_string())
            )));
        }
        Ok(Merged::json(pointer.wrap(&self.tally.elements.to_string())))
    }
}
