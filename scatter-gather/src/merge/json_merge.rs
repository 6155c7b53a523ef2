//! `json`: merges documents member by member.
//!
//! Objects are merged, and equal values are kept once. Arrays and different values are a conflict, unless the options
//! define how to resolve it. The bodies are stored unchanged and merged at the end in the order of the shards, so that
//! `first` and `last` do not depend on the order of arrival.

use super::fold::{Fold, Staged};
use super::{MergeFailure, Merged, RejectedAnswer, ShardAnswer, json};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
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
}

impl JsonMerge {
    pub(super) fn new(options: JsonOptions) -> Self {
        Self {
            options,
            bodies: BTreeMap::new(),
            bytes: 0,
            has_skipped: false,
        }
    }
}

impl Fold for JsonMerge {
    fn reads_json(&self) -> bool {
        true
    }

    fn stage<'a>(&'a mut self, answer: &'a ShardAnswer) -> Result<Staged<'a>, RejectedAnswer> {
        let text = json::document(answer)?.get().as_bytes();
        let body = answer.body.slice_ref(text);
        // While documents are merged, a member or element takes more memory than its text.
        let parts = text.iter().filter(|byte| matches!(byte, b':' | b','));
        let bytes = self.bytes + body.len() + PART_BYTES * parts.count();
        Ok(Staged::new(bytes, move || {
            self.bytes = bytes;
            self.bodies.insert(answer.index, body);
        }))
    }

    fn skip(&mut self, _answers: u64) {
        self.has_skipped = true;
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        if self.bodies.is_empty() && self.has_skipped {
            return Ok(Merged::json("{}"));
        }
        let bodies: Vec<Bytes> = self.bodies.values().cloned().collect();
        merge_documents(&bodies, self.options)
    }
}

/// Merges documents.
pub(super) fn merge_documents(
    documents: &[Bytes],
    options: JsonOptions,
) -> Result<Merged, MergeFailure> {
    let documents = documents.iter().map(|body| serde_json::from_slice(body));
    let documents: Vec<&RawValue> = documents
        .collect::<Result<_, _>>()
        .map_err(|error| MergeFailure::NoResult(error.to_string()))?;
    let mut union = Union {
        options,
        place: Vec::new(),
        text: String::new(),
    };
    union.add(&documents)?;
    Ok(Merged::json(union.text))
}

/// The merged document while it is being written. A value that only one document has is copied unchanged.
struct Union {
    options: JsonOptions,
    /// The path of member names from the top of the document to the current value.
    place: Vec<String>,
    text: String,
}

impl Union {
    /// Merges the values that several documents have at the current path, and writes the result.
    fn add(&mut self, values: &[&RawValue]) -> Result<(), MergeFailure> {
        let mut kept: Vec<&RawValue> = Vec::new();
        for value in values {
            match kept.first() {
                None => kept.push(value),
                Some(first) if self.combines(first, value) => kept.push(value),
                Some(first) => match self.options.conflict {
                    OnConflict::First => {}
                    OnConflict::Last => kept = vec![value],
                    OnConflict::Error if json::is_equal(first, value) => {}
                    OnConflict::Error => return Err(self.conflict()),
                },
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

    fn conflict(&self) -> MergeFailure {
        let names = self.place.iter();
        let names = names.map(|name| format!("/{}", name.replace('~', "~0").replace('/', "~1")));
        MergeFailure::NoResult(format!(
            "the documents differ at {:?}: set conflict to first or last, or let each shard return separate members",
            names.collect::<String>()
        ))
    }
}
