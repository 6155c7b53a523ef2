//! The idempotency keys of machine level 1. Each row has the whole key, its principal and its response.
//!
//! While the values of the state are active, `keys.rs` stores new keys, and those in this table only expire.

use super::dedupe::{Answer, KEY_KEPT_MS, Usage};
use crate::table::Table;
use crate::types::{LogTime, Principal};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The limit on the stored idempotency keys of one principal.
const KEYS_PER_PRINCIPAL_MAX: u64 = 1_000_000;

/// The limit on the size of the responses to the idempotency keys of one principal, in bytes.
const KEY_BYTES_PER_PRINCIPAL_MAX: u64 = 256 << 20;

/// The measured memory of a key, in addition to [`Answer::bytes`].
const KEY_MEMORY_BYTES: u64 = 160;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredAnswer {
    /// The hash of the body of the request that used the idempotency key.
    pub(super) body: u128,
    pub(super) principal: Principal,
    pub(super) at: LogTime,
    pub(super) answer: Answer,
}

#[derive(Debug, Default)]
pub(super) struct FullKeys {
    pub(super) rows: Table<u128, StoredAnswer>,
    // The following fields are derived from the table.
    /// All keys, by the time of their first use.
    aging: BTreeSet<(LogTime, u128)>,
    usage_by_principal: BTreeMap<Principal, Usage>,
    usage: Usage,
}

impl FullKeys {
    pub(super) fn memory_bytes(&self) -> u64 {
        self.usage.bytes + self.usage.answers * KEY_MEMORY_BYTES
    }

    /// Returns the row of a key that has not expired.
    pub(super) fn get(&self, time: LogTime, key: u128) -> Option<&StoredAnswer> {
        let row = self.rows.get(&key);
        row.filter(|row| time.saturating_ms_since(row.at) < KEY_KEPT_MS)
    }

    /// Whether a principal may store no further key.
    pub(super) fn is_full_for(&self, principal: &Principal) -> bool {
        self.usage_by_principal.get(principal).is_some_and(|usage| {
            usage.answers >= KEYS_PER_PRINCIPAL_MAX || usage.bytes >= KEY_BYTES_PER_PRINCIPAL_MAX
        })
    }

    /// Returns the oldest key if it has expired.
    pub(super) fn first_expired(&self, time: LogTime) -> Option<u128> {
        let (at, key) = self.aging.first()?;
        (time.saturating_ms_since(*at) >= KEY_KEPT_MS).then_some(*key)
    }

    pub(super) fn insert(&mut self, key: u128, row: StoredAnswer) {
        self.usage.add(&row.answer);
        let usage = self.usage_by_principal.entry(row.principal.clone());
        usage.or_default().add(&row.answer);
        self.aging.insert((row.at, key));
        self.rows.insert(key, row);
    }

    pub(super) fn remove(&mut self, key: u128) {
        let Some(row) = self.rows.remove(&key) else {
            return;
        };
        self.aging.remove(&(row.at, key));
        self.usage.remove(&row.answer);
        if let Some(usage) = self.usage_by_principal.get_mut(&row.principal) {
            usage.remove(&row.answer);
            if usage.answers == 0 {
                self.usage_by_principal.remove(&row.principal);
            }
        }
    }
}
