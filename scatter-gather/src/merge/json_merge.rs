//! `json`: merges documents member by member.
//!
//! Objects are merged, and equal values are kept once. Arrays and different values are a conflict, unless the options
//! define how to resolve it. The bodies are stored unchanged and merged at the end in the order of the shards, so that
//! `first` and `last` do not depend on the order of arrival.

use super::dropped::{self, Dropped};
use super::fold::{Fold, Staged};
use super::kind::Kind;
use super::pointer::escape;
use super::response::Response;
use super::{MergeFailure, Merged, Pointer, RejectedAnswer, json};
use crate::Warning;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::cell::OnceCell;
use std::collections::BTreeMap;

/// The memory that a member or an element takes in addition to its text while documents are merged, in bytes.
const PART_BYTES: usize = 64;

/// The action if two documents have different values at the same place.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum OnConflict {
    /// The merge fails.
    #[default]
    Error,
    /// The value of the first shard wins.
    First,
    /// The value of the last shard wins.
    Last,
}

/// The action if two documents have arrays at the same place.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum OnArrays {
    /// Arrays are compared as other values: they are equal or in conflict.
    #[default]
    Values,
    /// They are joined in the order of the shards.
    Concat,
}

/// The options of `json`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct JsonOptions {
    /// The action for different values.
    pub conflict: OnConflict,
    /// The action for arrays.
    pub arrays: OnArrays,
}

/// The state of `json`.
pub(super) struct JsonMerge {
    options: JsonOptions,
    bodies: BTreeMap<u32, Bytes>,
    bytes: usize,
    /// Whether a shard has had no content.
    has_skipped: bool,
    /// The merged document, which both the warnings and the result need.
    union: OnceCell<Result<(Merged, Dropped), MergeFailure>>,
}

impl JsonMerge {
    pub(super) fn new(options: JsonOptions) -> Self {
        Self {
            options,
            bodies: BTreeMap::new(),
            bytes: 0,
            has_skipped: false,
            union: OnceCell::new(),
        }
    }

    fn union(&self) -> &Result<(Merged, Dropped), MergeFailure> {
        self.union.get_or_init(|| {
            let bodies: Vec<Bytes> = self.bodies.values().cloned().collect();
            unite(&bodies, self.options)
        })
    }
}

impl Fold for JsonMerge {
    fn reads_json(&self) -> bool {
        true
    }

    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer> {
        let text = json::document(answer)?.get().as_bytes();
        let body = answer.body.slice_ref(text);
        // While documents are merged, a member or element takes more memory than its text.
        let parts = text.iter().filter(|byte| matches!(byte, b':' | b','));
        let bytes = self.bytes + body.len() + PART_BYTES * parts.count();
        Ok(Staged::new(bytes, move || {
            self.bytes = bytes;
            self.bodies.insert(answer.index, body);
            self.union.take();
        }))
    }

    fn skip(&mut self, _answers: u64) {
        self.has_skipped = true;
    }

    fn warnings(&self, ignored: &[Pointer]) -> Vec<Warning> {
        let Ok((_, lost)) = self.union() else {
            return Vec::new();
        };
        let warning = lost.warning(
            ignored,
            |named| format!("the result has only one of the values at {named}"),
            |pointer, kind| {
                remedy(pointer, kind).unwrap_or_else(|| "use a merge container".to_owned())
            },
        );
        warning.into_iter().collect()
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        if self.bodies.is_empty() && self.has_skipped {
            return Ok(Merged::json("{}"));
        }
        let (merged, _) = self.union().as_ref().map_err(Clone::clone)?;
        Ok(merged.clone())
    }
}

/// Returns how to combine the different values at a pointer.
fn remedy(pointer: &str, kind: Kind) -> Option<String> {
    if kind == Kind::Array {
        return Some(r#"add "arrays":"concat""#.to_owned());
    }
    let merger = dropped::merger_for(pointer, kind)?;
    if pointer.is_empty() {
        return Some(format!("use {merger}"));
    }
    Some(format!(
        r#"use "each" with "first" and mergers such as {merger}"#
    ))
}

/// Merges documents.
pub(super) fn merge_documents(
    documents: &[Bytes],
    options: JsonOptions,
) -> Result<Merged, MergeFailure> {
    unite(documents, options).map(|(merged, _)| merged)
}

/// Returns the merged document, and the places at which a conflict has discarded a value.
fn unite(documents: &[Bytes], options: JsonOptions) -> Result<(Merged, Dropped), MergeFailure> {
    let documents = documents.iter().map(|body| serde_json::from_slice(body));
    let documents: Vec<&RawValue> = documents
        .collect::<Result<_, _>>()
        .map_err(|error| MergeFailure::NoResult(error.to_string()))?;
    let mut union = Union {
        options,
        place: Vec::new(),
        text: String::new(),
        lost: Dropped::default(),
    };
    union.add(&documents)?;
    Ok((Merged::json(union.text), union.lost))
}

/// The merged document while it is being written. A value that only one document has is copied unchanged.
struct Union {
    options: JsonOptions,
    /// The path of member names from the top of the document to the current value.
    place: Vec<String>,
    text: String,
    lost: Dropped,
}

impl Union {
    /// Merges the values that several documents have at the current path, and writes the result.
    fn add(&mut self, values: &[&RawValue]) -> Result<(), MergeFailure> {
        let mut kept: Vec<&RawValue> = Vec::new();
        for value in values {
            match kept.first() {
                None => kept.push(value),
                Some(first) if self.combines(first, value) => kept.push(value),
                Some(first) => {
                    if !json::is_equal(first, value) {
                        self.conflict(Kind::of(first.get()).min(Kind::of(value.get())))?;
                    }
                    if self.options.conflict == OnConflict::Last {
                        kept = vec![value];
                    }
                }
            }
        }
        match kept[..] {
            [] => Err(MergeFailure::NoResult("no document was merged".to_owned())),
            [value] => {
                self.text.push_str(value.get());
                Ok(())
            }
            [first, ..] if first.get().starts_with('[') => {
                let inside = kept.iter().map(|array| array.get());
                let inside = inside.map(|text| text[1..text.len() - 1].trim());
                let inside: Vec<&str> = inside.filter(|text| !text.is_empty()).collect();
                self.text.push_str(&format!("[{}]", inside.join(",")));
                Ok(())
            }
            _ => self.add_members(&kept),
        }
    }

    fn add_members(&mut self, objects: &[&RawValue]) -> Result<(), MergeFailure> {
        let mut all: BTreeMap<String, Vec<&RawValue>> = BTreeMap::new();
        for object in objects {
            let members = json::members(object);
            let members = members.map_err(|error| MergeFailure::NoResult(error.to_string()))?;
            for (name, value) in members {
                all.entry(name).or_default().push(value);
            }
        }
        let mut before = '{';
        for (name, values) in all {
            self.text.push(before);
            self.text.push_str(&json::quoted(&name));
            self.text.push(':');
            self.place.push(name);
            self.add(&values)?;
            self.place.pop();
            before = ',';
        }
        self.text.push_str(if before == '{' { "{}" } else { "}" });
        Ok(())
    }

    /// Whether two values are merged and not compared.
    fn combines(&self, a: &RawValue, b: &RawValue) -> bool {
        let both = |start| a.get().starts_with(start) && b.get().starts_with(start);
        let arrays = both('[') && self.options.arrays == OnArrays::Concat;
        arrays || both('{') && self.place.len() < json::LEVELS_MAX
    }

    /// Records that the documents have different values at the current path, or fails if the options do not resolve that.
    fn conflict(&mut self, kind: Kind) -> Result<(), MergeFailure> {
        let names = self.place.iter().map(|name| format!("/{}", escape(name)));
        let pointer: String = names.collect();
        if self.options.conflict != OnConflict::Error {
            self.lost.insert(&pointer, kind);
            return Ok(());
        }
        let remedy = remedy(&pointer, kind);
        let remedy = remedy.unwrap_or_else(|| "let each shard return separate members".to_owned());
        Err(MergeFailure::NoResult(format!(
            "the documents differ at {pointer:?}: {remedy}, or set conflict to first or last"
        )))
    }
}
