//! The recent replies to commands with a key, so that a process executes a repeated command once.

use crate::machine::Reply;
use quorate_core::error::{Code, Error};
use quorate_core::machine::OpKey;
use quorate_core::types::Principal;
use std::collections::{BTreeMap, VecDeque};

/// The number of replies that are kept. The clients of a sidecar are on its host, and retry within seconds.
const REPLIES_MAX: usize = 4_096;

/// The principal, whether the key is that of a stream, and the key.
type Key = (Principal, bool, u128);

#[derive(Debug, Default)]
pub(super) struct Replies {
    /// Each reply with the hash of its request.
    all: BTreeMap<Key, (u128, Reply)>,
    order: VecDeque<Key>,
}

fn split(principal: &Principal, key: &OpKey) -> (Key, u128) {
    let (is_stream, key, body) = match *key {
        OpKey::Stream { stream, seq, .. } => (true, u128::from(stream) << 64 | u128::from(seq), 0),
        OpKey::Idempotency { key, body } => (false, key, body),
    };
    ((principal.clone(), is_stream, key), body)
}

impl Replies {
    pub(super) fn get(&self, principal: &Principal, key: &OpKey) -> Result<Option<Reply>, Error> {
        let (key, body) = split(principal, key);
        match self.all.get(&key) {
            Some((first, _)) if *first != body => Err(Error::new(
                Code::IdempotencyMismatch,
                "the idempotency key was used for a different request; use a new key",
            )),
            known => Ok(known.map(|(_, reply)| reply.clone())),
        }
    }

    pub(super) fn insert(&mut self, principal: &Principal, key: &OpKey, reply: Reply) {
        let (key, body) = split(principal, key);
        self.order.push_back(key.clone());
        self.all.insert(key, (body, reply));
        if self.order.len() > REPLIES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.all.remove(&oldest);
        }
    }
}
