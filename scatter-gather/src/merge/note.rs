//! What an inner node reports to its parent besides the document of its mergers.
//!
//! The document can be any JSON value, so it has no place for this *note*, which is a parameter of its content type.

use super::count::Tally;
use super::cuts::Cuts;
use super::unmerged::Sighting;
use super::{Merged, ShardAnswer};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The content type with a note, which continues with its JSON in base64.
const CONTENT_TYPE: &str = "application/json; quorate-note=";

/// The note of an inner node.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Note {
    /// The number of leaves whose members were compared.
    pub(super) leaves: u64,
    /// The members that no merger names, by their pointers.
    pub(super) members: BTreeMap<String, Sighting>,
    /// The smallest depth at which a leaf has had more members than were read.
    pub(super) unread_depth: Option<usize>,
    /// The members by which leaves have said that they have more rows.
    pub(super) cuts: Cuts,
    /// The state of each `count` without `of`, by its pointer.
    pub(super) counts: BTreeMap<String, Tally>,
}

impl Note {
    /// Returns the note of an answer, if it has one.
    pub(super) fn of(answer: &ShardAnswer) -> Option<Self> {
        let content_type = answer.content_type.as_deref().filter(|_| answer.nested)?;
        let text = URL_SAFE_NO_PAD.decode(content_type.strip_prefix(CONTENT_TYPE)?);
        serde_json::from_slice(&text.ok()?).ok()
    }

    /// Adds this note to a JSON document, unless the note is empty.
    pub(super) fn attach(&self, document: &mut Merged) {
        if *self != Self::default()
            && let Ok(text) = serde_json::to_vec(self)
        {
            let text = URL_SAFE_NO_PAD.encode(text);
            document.content_type = Some(format!("{CONTENT_TYPE}{text}").into());
        }
    }
}
