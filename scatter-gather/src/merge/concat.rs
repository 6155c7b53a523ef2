//! `concat`: joins answers in the order of the shards.
//!
//! Without a JSON pointer, it joins whole bodies, which is useful for lines and CSV. With a JSON pointer, it joins the arrays
//! at that pointer.

use super::fold::{Fold, Staged};
use super::{MergeFailure, Merged, Pointer, RejectedAnswer, ShardAnswer, json};
use crate::gather::Reason;
use bytes::{Bytes, BytesMut};
use quorate_core::error::Error;
use quorate_core::text::media_type;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The size of an entry of `Concat::parts` without its text, in bytes.
const ENTRY_BYTES: usize = 64;

/// The options of `concat`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ConcatOptions {
    /// The JSON pointer to the arrays to join. If absent, whole bodies are joined.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<Pointer>,
    /// The text between two bodies.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub separator: String,
    /// Whether an answer adds nothing if the value is absent or `null`. Otherwise, such an answer is rejected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// The state of `concat`.
pub(super) struct Concat {
    options: ConcatOptions,
    parts: BTreeMap<u32, Part>,
    bytes: usize,
    /// Whether the bodies have different content types, which is allowed only if all are JSON.
    is_mixed: bool,
}

struct Part {
    content_type: Option<Box<str>>,
    /// The whole body, or the text between the brackets of the array.
    text: Bytes,
}

impl Concat {
    pub(super) fn new(options: ConcatOptions) -> Self {
        Self {
            options,
            parts: BTreeMap::new(),
            bytes: 0,
            is_mixed: false,
        }
    }

    /// Returns whether the content types differ once this body is added. Rejects it if they do, unless all bodies are JSON.
    fn check_types(&self, answer: &ShardAnswer) -> Result<bool, RejectedAnswer> {
        let Some(kept) = self.parts.values().next() else {
            return Ok(false);
        };
        let kept = media_type(kept.content_type.as_deref().unwrap_or_default());
        let given = media_type(answer.content_type.as_deref().unwrap_or_default());
        if kept == given && !self.is_mixed {
            return Ok(false);
        }
        let is_part_json = |part: &Part| is_json_body(part.content_type.as_deref(), &part.text);
        if is_json_body(answer.content_type.as_deref(), &answer.body)
            && (self.is_mixed || self.parts.values().all(is_part_json))
        {
            return Ok(true);
        }
        let kept = if self.is_mixed {
            "application/json"
        } else {
            &kept
        };
        Err(RejectedAnswer {
            reason: Reason::ContentType,
            detail: format!(
                "the answer is {given:?} and another one is {kept:?}: concat needs one type"
            ),
        })
    }
}

/// Whether a body is labelled as JSON, or is JSON under a type that allows it.
fn is_json_body(content_type: Option<&str>, body: &[u8]) -> bool {
    content_type.is_some_and(json::is_json) || json::value(content_type, body).is_some()
}

impl Fold for Concat {
    fn check(&self) -> Result<(), Error> {
        if self.options.pointer.is_some() && !self.options.separator.is_empty() {
            return Err(Error::invalid(
                "merge.concat.separator: arrays are separated by commas: leave it out",
            ));
        }
        if self.options.pointer.is_none() && self.options.optional {
            return Err(Error::invalid(
                "merge.concat.optional: each answer has a body: name a pointer, or leave it out",
            ));
        }
        Ok(())
    }

    fn result_pointers(&self) -> Vec<&Pointer> {
        self.options.pointer.iter().collect()
    }

    fn stage<'a>(&'a mut self, answer: &'a ShardAnswer) -> Result<Staged<'a>, RejectedAnswer> {
        let mut is_mixed = false;
        let part = if let Some(pointer) = &self.options.pointer {
            let raw = json::require(answer, pointer)?;
            // Only checks the array: the text between the brackets is kept unchanged.
            json::read::<Vec<&RawValue>>(raw, "an array", pointer)?;
            let text = raw.get().trim();
            Part {
                content_type: None,
                text: Bytes::copy_from_slice(text[1..text.len() - 1].trim().as_bytes()),
            }
        } else {
            is_mixed = self.check_types(answer)?;
            Part {
                content_type: answer.content_type.clone(),
                text: answer.body.clone(),
            }
        };
        let bytes = self.bytes + ENTRY_BYTES + part.text.len() + self.options.separator.len();
        Ok(Staged::new(bytes, move || {
            self.bytes = bytes;
            self.is_mixed = is_mixed;
            self.parts.insert(answer.index, part);
        }))
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        let array = self.options.pointer.is_some();
        let between = if array { "," } else { &self.options.separator };
        let mut whole = BytesMut::with_capacity(self.bytes);
        // An empty body gets a separator. An empty array adds nothing, not even a comma.
        let parts = self.parts.values();
        for (i, part) in parts
            .filter(|part| !array || !part.text.is_empty())
            .enumerate()
        {
            if i > 0 {
                whole.extend_from_slice(between.as_bytes());
            }
            whole.extend_from_slice(&part.text);
        }
        let Some(pointer) = &self.options.pointer else {
            let first = self.parts.values().next();
            return Ok(Merged {
                content_type: first.and_then(|part| part.content_type.clone()),
                body: whole.freeze(),
            });
        };
        let inside = String::from_utf8(whole.into())
            .map_err(|error| MergeFailure::NoResult(error.to_string()))?;
        Ok(Merged::json(pointer.wrap(&format!("[{inside}]"))))
    }
}
