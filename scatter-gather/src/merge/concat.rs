//! `concat`: joins answers in the order of the shards.
//!
//! Without a JSON pointer, it joins whole bodies, as `bodies.rs` describes. With a JSON pointer, it joins the arrays at that pointer.

use super::bodies::{self, Body, Joined};
use super::fold::{Fold, Staged};
use super::kind::{self, Kind};
use super::response::Response;
use super::{MergeFailure, Merged, Pointer, RejectedAnswer, ShardAnswer, json};
use crate::Warning;
use crate::gather::Reason;
use bytes::Bytes;
use quorate_core::error::Error;
use quorate_core::text::media_type;
use serde::{Deserialize, Serialize};
use std::cell::OnceCell;
use std::collections::BTreeMap;

/// The size of an entry of `Concat::parts` without its text, in bytes.
const ENTRY_BYTES: usize = 64;

/// The options of `concat`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
// The schema has no default for `separator`, because a generated client would send it.
#[serde(deny_unknown_fields, from = "ConcatJson", into = "ConcatJson")]
#[non_exhaustive]
pub struct ConcatOptions {
    /// The JSON pointer to the arrays to join. If absent, whole bodies are joined.
    #[cfg_attr(feature = "server", schema(default = json!(null)))]
    pub pointer: Option<Pointer>,
    /// The text between two bodies, which then stay unchanged. It can be empty. If absent, bodies are joined by their content type.
    #[serde(default)]
    pub separator: String,
    /// Whether each body starts with the same line, which the result has once. If absent, that applies to CSV whose first line has
    /// only names.
    pub header: Option<bool>,
    /// Whether an answer adds nothing if the value is absent or `null`. Otherwise, such an answer is rejected.
    #[serde(default)]
    #[cfg_attr(feature = "server", schema(default = false))]
    pub optional: bool,
    /// Whether the definition names a separator that is empty.
    #[serde(skip)]
    has_empty_separator: bool,
}

/// The JSON of [`ConcatOptions`], in which an empty separator differs from none.
#[derive(Default, Serialize, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "options such as {\"pointer\":\"/items\"}"
)]
struct ConcatJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    pointer: Option<Pointer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    separator: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    header: Option<bool>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    optional: bool,
}

impl From<ConcatJson> for ConcatOptions {
    fn from(json: ConcatJson) -> Self {
        Self {
            pointer: json.pointer,
            has_empty_separator: json.separator.as_deref() == Some(""),
            separator: json.separator.unwrap_or_default(),
            header: json.header,
            optional: json.optional,
        }
    }
}

impl From<ConcatOptions> for ConcatJson {
    fn from(options: ConcatOptions) -> Self {
        Self {
            separator: options.separator().map(str::to_owned),
            pointer: options.pointer,
            header: options.header,
            optional: options.optional,
        }
    }
}

impl ConcatOptions {
    fn separator(&self) -> Option<&str> {
        let is_named = self.has_empty_separator || !self.separator.is_empty();
        is_named.then_some(&self.separator)
    }
}

/// The state of `concat`.
pub(super) struct Concat {
    options: ConcatOptions,
    /// The whole bodies, or the texts between the brackets of the arrays.
    parts: BTreeMap<u32, Body>,
    bytes: usize,
    /// Whether the bodies have different content types, which is allowed only if all are JSON.
    is_mixed: bool,
    /// The joined bodies, which both the warnings and the result need.
    joined: OnceCell<Joined>,
}

impl Concat {
    pub(super) fn new(options: ConcatOptions) -> Self {
        Self {
            options,
            parts: BTreeMap::new(),
            bytes: 0,
            is_mixed: false,
            joined: OnceCell::new(),
        }
    }

    fn joined(&self) -> &Joined {
        self.joined.get_or_init(|| {
            let parts: Vec<&Body> = self.parts.values().collect();
            match self.options.separator() {
                Some(separator) => bodies::join_with(&parts, separator),
                None => bodies::join(&parts, self.options.header),
            }
        })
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
        let is_part_json = |part: &Body| is_json_body(part.content_type.as_deref(), &part.bytes);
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
        let joins_by_type = self.options.pointer.is_none() && self.options.separator().is_none();
        if self.options.header.is_some() && !joins_by_type {
            return Err(Error::invalid(
                "merge.concat.header: it applies to lines of text: leave out pointer and separator",
            ));
        }
        Ok(())
    }

    fn result_pointers(&self) -> Vec<&Pointer> {
        self.options.pointer.iter().collect()
    }

    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer> {
        let mut is_mixed = false;
        let part = if let Some(pointer) = &self.options.pointer {
            let raw = kind::require(answer, pointer, &[Kind::Array])?;
            let text = raw.get().trim();
            Body {
                is_nested: answer.nested,
                content_type: None,
                bytes: Bytes::copy_from_slice(text[1..text.len() - 1].trim().as_bytes()),
            }
        } else {
            is_mixed = self.check_types(answer)?;
            Body {
                is_nested: answer.nested,
                content_type: answer.content_type.clone(),
                bytes: answer.body.clone(),
            }
        };
        let bytes = self.bytes + ENTRY_BYTES + part.bytes.len() + self.options.separator.len();
        Ok(Staged::new(bytes, move || {
            self.bytes = bytes;
            self.is_mixed = is_mixed;
            self.parts.insert(answer.index, part);
            self.joined.take();
        }))
    }

    fn warnings(&self, _ignored: &[Pointer]) -> Vec<Warning> {
        if self.options.pointer.is_some() {
            return Vec::new();
        }
        self.joined().warning.iter().cloned().collect()
    }

    fn partial(&self) -> Result<Merged, MergeFailure> {
        let Some(pointer) = &self.options.pointer else {
            return Ok(self.joined().merged.clone());
        };
        // An empty array adds nothing, not even a comma.
        let insides = self.parts.values().map(|part| &*part.bytes);
        let insides: Vec<&[u8]> = insides.filter(|text| !text.is_empty()).collect();
        let inside = String::from_utf8(insides.join(&b','))
            .map_err(|error| MergeFailure::NoResult(error.to_string()))?;
        Ok(Merged::json(pointer.wrap(&format!("[{inside}]"))))
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        let mut merged = self.partial()?;
        if self.options.pointer.is_none()
            && let Some(content_type) = self.joined().final_type
        {
            merged.content_type = Some(content_type.into());
        }
        Ok(merged)
    }
}
