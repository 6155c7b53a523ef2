//! The form in which the state contains an item of a pipeline.

use crate::machine::types::{Blob, Item, blobs_bytes, labels_bytes};
use quorate_core::value::{Value, Values};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// An [`Item`] whose payload can be outside the row. Both have the same encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct ItemRow {
    pub(in crate::machine) payload: Value,
    pub(in crate::machine) payload_is_json: bool,
    pub(in crate::machine) inputs: Vec<Blob>,
    pub(in crate::machine) labels: Vec<(Arc<str>, Arc<str>)>,
}

impl ItemRow {
    /// Stores the payload once, however many stages the item enters.
    pub(in crate::machine) fn new(item: Item, values: &mut Values) -> Self {
        let Item {
            payload,
            payload_is_json,
            inputs,
            labels,
        } = item;
        Self {
            payload: values.store(payload),
            payload_is_json,
            inputs,
            labels,
        }
    }

    /// Returns the item as queries show it.
    pub(in crate::machine) fn view(&self, values: &Values) -> Item {
        Item {
            payload: values.show(&self.payload),
            payload_is_json: self.payload_is_json,
            inputs: self.inputs.clone(),
            labels: self.labels.clone(),
        }
    }

    /// See [`Item::bytes`].
    pub(in crate::machine) fn bytes(&self) -> usize {
        self.payload.len() + blobs_bytes(&self.inputs) + labels_bytes(&self.labels)
    }

    /// See [`Item::label`].
    pub(in crate::machine) fn label(&self, key: &str) -> Option<&str> {
        let found = self.labels.iter().find(|(name, _)| **name == *key);
        found.map(|(_, value)| &**value)
    }

    /// See [`Item::content_hash`].
    pub(in crate::machine) fn content_hash(&self) -> u64 {
        Item::hash_with_files(self.payload.hash(), &self.inputs)
    }
}
