//! Stores responses by client stream and by idempotency key, so that retried operations are executed only once.
//!
//! The stored responses are part of the replicated state. They are read and written while an entry is applied, so that
//! a retry receives the stored response from any leader. All tables are limited. An operation that does not fit is
//! rejected and not executed, and no response is removed before its guaranteed time. Errors with the outcome "not
//! executed" are not stored, because a retry could otherwise never succeed.
//!
//! A *client stream* is a sequence of numbered operations of one client. Each operation carries `done_below`, the number below
//! which the client no longer needs the responses. The response to an idempotency key is stored for a fixed time instead.
//!
//! The idempotency keys are in `keys.rs` while the values of the state are active, and otherwise in `full_keys.rs`.

use super::full_keys::{FullKeys, StoredAnswer};
use super::keys::{KeyRow, Keys};
use crate::codec::{self, CodecError};
use crate::error::{Code, Error, Kind};
use crate::machine::OpKey;
use crate::table::Table;
use crate::types::{LogTime, Principal};
use crate::value::{Slice, Value};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// The time in milliseconds after which an idle stream expires. Its operations are then rejected.
pub const STREAM_IDLE_MS: u64 = 10 * 60 * 1000;

/// The time in milliseconds for which an idempotency key is valid after its first use.
pub const KEY_KEPT_MS: u64 = 60 * 60 * 1000;

/// The limit on the open streams of a group.
const STREAMS_MAX: usize = 100_000;

/// While the values are active, a new stream beyond [`STREAMS_MAX`] replaces one that is idle for this time in milliseconds. Each
/// run of the command line leaves a stream, and this allows 5,000 of them in a second. It is twice the default timeout of a
/// request, so that retries still find their responses.
const STREAM_REPLACED_MS: u64 = 20_000;

/// The limit on the stored responses of one stream. It is higher than the number of requests that any client has in
/// flight.
const STREAM_ANSWERS_MAX: u32 = 4096;

/// The limit on the size of the stored responses of one stream, in bytes. Responses to lease requests contain payloads.
const STREAM_BYTES_MAX: u64 = 64 << 20;

/// The limit on the size of the stored responses of all streams, in bytes.
const STREAMS_BYTES_MAX: u64 = 512 << 20;

/// The bytes that each stored response counts toward the limits, in addition to its content.
const ANSWER_OVERHEAD_BYTES: u64 = 96;

/// The measured memory of an open stream, in bytes.
const STREAM_MEMORY_BYTES: u64 = 256;
/// The measured memory of a stream's stored response, in addition to its content and [`ANSWER_OVERHEAD_BYTES`].
const ANSWER_MEMORY_BYTES: u64 = 64;

/// The bytes that each value of a stored response counts toward the limits.
const VALUE_BYTES: u64 = 32;

/// The assumed size of a stored error. It does not depend on the text.
const ERROR_BYTES: u64 = 256;

/// The limit on expired rows that are removed with each entry. It is higher than the number that an entry can add.
const EXPIRE_PER_ENTRY_MAX: usize = 8192;

/// The limit on the responses below `done_below` that one operation of a stream removes. Each operation adds at most one
/// response, so later operations remove the rest.
const FORGET_PER_OP_MAX: usize = 16;

/// The minimum time between two updates of a stream in the index of idle streams. That index need not be exact.
const TOUCH_MS: u64 = 1000;

/// The delay before a caller over its quota should retry. Keys expire continuously.
const RETRY_AFTER_MS: u64 = 1000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stream {
    principal: Principal,
    used: LogTime,
    done_below: u64,
}

/// The stored outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Answer {
    /// The encoded reply of the state machine, and its length without the values that may differ between versions (see
    /// `codec::hint`).
    Reply(Bytes, u32),
    /// The error. Its text affects neither hashes nor limits, because it can differ between versions.
    Error(Box<Error>),
    /// Like `Reply`, for a reply with placeholders. It lists their values, which therefore stay live.
    Placeholders(Bytes, u32, Box<[Value]>),
}

impl Answer {
    /// Returns the size that counts toward the limits.
    pub(super) fn bytes(&self) -> u64 {
        let content = match self {
            Self::Reply(_, len) => (*len).into(),
            Self::Placeholders(_, len, values) => {
                u64::from(*len) + VALUE_BYTES * values.len() as u64
            }
            Self::Error(_) => ERROR_BYTES,
        };
        content + ANSWER_OVERHEAD_BYTES
    }

    /// Returns the size of the values that it keeps live.
    pub(super) fn stored_bytes(&self) -> u64 {
        match self {
            Self::Placeholders(.., values) => values.iter().map(|it| it.stored_len() as u64).sum(),
            Self::Reply(..) | Self::Error(_) => 0,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) answers: u64,
    pub(super) bytes: u64,
    stored_bytes: u64,
}

impl Usage {
    pub(super) fn add(&mut self, answer: &Answer) {
        self.answers += 1;
        self.bytes += answer.bytes();
        self.stored_bytes += answer.stored_bytes();
    }

    pub(super) fn remove(&mut self, answer: &Answer) {
        self.answers -= 1;
        self.bytes -= answer.bytes();
        self.stored_bytes -= answer.stored_bytes();
    }
}

/// A row of a snapshot.
#[derive(Serialize, Deserialize)]
enum Row<'a> {
    Stream(u64, Cow<'a, Stream>),
    Answer((u64, u64), Cow<'a, Answer>),
    Key(u128, Cow<'a, StoredAnswer>),
    CompactKey((usize, u64), Cow<'a, KeyRow>),
}

/// The decision about an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DedupeDecision {
    /// The operation is new and must be executed.
    Execute,
    /// The operation was already executed, with this outcome.
    Answer(Answer),
    /// The operation must not be executed.
    Refuse(Error),
}

/// The stored responses of a group.
#[derive(Debug, Default)]
pub(super) struct Dedupe {
    streams: Table<u64, Stream>,
    answers: Table<(u64, u64), Answer>,
    keys: FullKeys,
    /// Present while the values of the state are active.
    pub(super) compact: Option<Keys>,
    // The following fields are derived from the tables.
    /// All streams, by the time of their last use.
    idle: BTreeSet<(LogTime, u64)>,
    usage_by_stream: BTreeMap<u64, Usage>,
    /// The expired streams whose responses are not all removed.
    expired: BTreeSet<u64>,
    streams_usage: Usage,
}

impl Dedupe {
    /// Returns the approximate memory of all streams and responses in bytes.
    pub(super) fn memory_bytes(&self) -> u64 {
        let streams = self.streams_usage;
        self.streams.len() as u64 * STREAM_MEMORY_BYTES
            + (streams.bytes + streams.answers * ANSWER_MEMORY_BYTES)
            + self.keys.memory_bytes()
            + self.compact.as_ref().map_or(0, Keys::memory_bytes)
    }

    /// Returns the size of the values to which the responses refer, in bytes.
    pub(super) fn stored_bytes(&self) -> u64 {
        self.streams_usage.stored_bytes + self.compact.as_ref().map_or(0, |keys| keys.stored_bytes)
    }

    /// Opens a stream with this new ID.
    pub(super) fn open(
        &mut self,
        time: LogTime,
        principal: &Principal,
        id: u64,
    ) -> Result<u64, Error> {
        if self.streams.len() >= STREAMS_MAX
            && self.compact.is_some()
            && let Some(&(used, oldest)) = self.idle.first()
            && time.saturating_ms_since(used) >= STREAM_REPLACED_MS
        {
            self.expire_stream(oldest);
        }
        if self.streams.len() >= STREAMS_MAX {
            return Err(over_quota(format!(
                "{STREAMS_MAX} client streams are open; idle ones expire"
            )));
        }
        let stream = Stream {
            principal: principal.clone(),
            used: time,
            done_below: 0,
        };
        self.streams.insert(id, stream);
        self.idle.insert((time, id));
        Ok(id)
    }

    /// Decides whether an operation with this key is executed, answered with a stored response, or rejected.
    pub(super) fn look_up(
        &mut self,
        time: LogTime,
        principal: &Principal,
        key: &OpKey,
    ) -> DedupeDecision {
        match *key {
            OpKey::Stream {
                stream,
                seq,
                done_below,
            } => self.look_up_stream(time, principal, stream, seq, done_below),
            OpKey::Idempotency { key, body } => self.look_up_key(time, principal, key, body),
        }
    }

    /// Whether an operation with this key will be treated like one without a key, because it has no stored response and
    /// its stream is open.
    pub(super) fn is_new(&self, key: &OpKey) -> bool {
        match *key {
            OpKey::Stream { stream, seq, .. } => {
                self.streams.contains_key(&stream) && !self.answers.contains_key(&(stream, seq))
            }
            OpKey::Idempotency { key, .. } => {
                !self.keys.rows.contains_key(&key)
                    && !self.compact.as_ref().is_some_and(|it| it.contains(key))
            }
        }
    }

    fn look_up_stream(
        &mut self,
        time: LogTime,
        principal: &Principal,
        id: u64,
        seq: u64,
        done_below: u64,
    ) -> DedupeDecision {
        if seq == 0 || seq == u64::MAX || done_below > seq {
            return DedupeDecision::Refuse(Error::invalid(
                "operations of a stream are numbered from 1, and done_below is at most the number",
            ));
        }
        let live = |stream: &&Stream| {
            stream.principal == *principal && time.saturating_ms_since(stream.used) < STREAM_IDLE_MS
        };
        let Some(stream) = self.streams.get(&id).filter(live) else {
            return DedupeDecision::Refuse(Error::new(
                Code::SessionExpired,
                "the client stream is unknown or was idle too long; open a new one. This operation was not executed now, but an earlier attempt may have been",
            ));
        };
        let known_below = stream.done_below;
        if time.saturating_ms_since(stream.used) >= TOUCH_MS || done_below > known_below {
            self.touch(time, id, done_below);
        }
        self.forget_below(id, done_below.max(known_below), FORGET_PER_OP_MAX);
        if seq < done_below.max(known_below) {
            return DedupeDecision::Refuse(Error::invalid(format!(
                "the sequence number {seq} is too low: the client has declared that it needs no response below {}",
                done_below.max(known_below)
            )));
        }
        if let Some(answer) = self.answers.get(&(id, seq)) {
            return DedupeDecision::Answer(answer.clone());
        }
        let usage = self.usage_by_stream.get(&id).copied().unwrap_or_default();
        if usage.answers >= u64::from(STREAM_ANSWERS_MAX) || usage.bytes >= STREAM_BYTES_MAX {
            return DedupeDecision::Refuse(over_quota(
                "this stream has too many stored responses; raise done_below".to_owned(),
            ));
        }
        if self.streams_usage.bytes >= STREAMS_BYTES_MAX {
            return DedupeDecision::Refuse(over_quota(
                "the streams of all clients have too many stored responses; retry later".to_owned(),
            ));
        }
        DedupeDecision::Execute
    }

    fn touch(&mut self, time: LogTime, id: u64, done_below: u64) {
        if let Some(stream) = self.streams.get_mut(&id) {
            self.idle.remove(&(stream.used, id));
            stream.used = time;
            stream.done_below = stream.done_below.max(done_below);
            self.idle.insert((time, id));
        }
    }

    fn look_up_key(
        &self,
        time: LogTime,
        principal: &Principal,
        key: u128,
        body: u128,
    ) -> DedupeDecision {
        // The first bits of a hash can contain the lifetime of its key, which a retry may omit.
        let compared = if self.compact.is_some() {
            u64::MAX.into()
        } else {
            u128::MAX
        };
        let found = self.keys.get(time, key).map(|kept| {
            let is_same = (kept.body ^ body) & compared == 0 && kept.principal == *principal;
            (kept.answer.clone(), is_same)
        });
        match found.or_else(|| self.compact.as_ref()?.get(time, key, body)) {
            Some((answer, true)) => DedupeDecision::Answer(answer),
            Some(_) => DedupeDecision::Refuse(Error::new(
                Code::IdempotencyMismatch,
                "this idempotency key was used for another request; use a new key for a new request",
            )),
            // The leader limits the compact keys by the memory of the nodes.
            None if self.compact.is_none() && self.keys.is_full_for(principal) => {
                DedupeDecision::Refuse(over_quota(
                    "this caller has used too many idempotency keys, which are stored for an hour; slow down, or use a client stream".to_owned(),
                ))
            }
            None => DedupeDecision::Execute,
        }
    }

    /// Stores the response to an operation for which [`Dedupe::look_up`] has returned [`DedupeDecision::Execute`] at this
    /// time.
    pub(super) fn store(
        &mut self,
        time: LogTime,
        principal: &Principal,
        key: &OpKey,
        answer: Answer,
    ) {
        if matches!(&answer, Answer::Error(error) if error.outcome == Kind::Retryable) {
            return;
        }
        match *key {
            OpKey::Stream { stream, seq, .. } => {
                self.usage_by_stream.entry(stream).or_default().add(&answer);
                self.streams_usage.add(&answer);
                self.answers.insert((stream, seq), answer);
            }
            OpKey::Idempotency { key, body } => {
                self.keys.remove(key);
                if let Some(compact) = &mut self.compact {
                    return compact.store(time, principal, (key, body), answer);
                }
                let kept = StoredAnswer {
                    body,
                    principal: principal.clone(),
                    at: time,
                    answer,
                };
                self.keys.insert(key, kept);
            }
        }
    }

    /// Removes a limited number of expired rows.
    pub(super) fn advance(&mut self, time: LogTime) {
        if let Some(compact) = &mut self.compact {
            compact.expire(time, EXPIRE_PER_ENTRY_MAX);
        }
        for _ in 0..EXPIRE_PER_ENTRY_MAX {
            let stream = self
                .idle
                .first()
                .copied()
                .filter(|(used, _)| time.saturating_ms_since(*used) >= STREAM_IDLE_MS);
            let key = self.keys.first_expired(time);
            if let Some((_, id)) = stream {
                self.expire_stream(id);
            }
            let expired = self.expired.first().copied();
            if let Some(id) = expired {
                self.forget_first_answer(id);
            }
            if let Some(key) = key {
                self.keys.remove(key);
            }
            if stream.is_none() && expired.is_none() && key.is_none() {
                break;
            }
        }
    }

    /// Returns whether an entry at this time would remove streams or responses.
    pub(super) fn has_expired(&self, time: LogTime) -> bool {
        let idle = self.idle.first();
        !self.expired.is_empty()
            || self.compact.as_ref().is_some_and(|it| it.has_expired(time))
            || idle.is_some_and(|(used, _)| time.saturating_ms_since(*used) >= STREAM_IDLE_MS)
            || self.keys.first_expired(time).is_some()
    }

    /// Removes all streams and their responses.
    pub(super) fn close_streams(&mut self) {
        while let Some(&(_, id)) = self.idle.first() {
            self.expire_stream(id);
        }
        while let Some(&id) = self.expired.first() {
            self.forget_first_answer(id);
        }
    }

    /// Removes a stream, so that its operations are rejected. Its responses are removed with this and later entries,
    /// because there may be thousands.
    fn expire_stream(&mut self, id: u64) {
        if let Some(stream) = self.streams.remove(&id) {
            self.idle.remove(&(stream.used, id));
        }
        if self
            .usage_by_stream
            .get(&id)
            .is_some_and(|usage| usage.answers > 0)
        {
            self.expired.insert(id);
        } else {
            self.usage_by_stream.remove(&id);
        }
    }

    fn forget_first_answer(&mut self, id: u64) {
        // The range covers all responses, because `look_up` rejects the sequence number `u64::MAX`.
        let first = self.answers.range((id, 0)..(id, u64::MAX)).next();
        if let Some((&(_, seq), _)) = first {
            self.forget_below(id, seq + 1, 1);
        }
        if self
            .usage_by_stream
            .get(&id)
            .is_none_or(|usage| usage.answers == 0)
        {
            self.usage_by_stream.remove(&id);
            self.expired.remove(&id);
        }
    }

    /// Removes up to `max` of the stored responses below this number, starting with the oldest.
    fn forget_below(&mut self, id: u64, below: u64, max: usize) {
        for _ in 0..max {
            let Some((&at, _)) = self.answers.range((id, 0)..(id, below)).next() else {
                break;
            };
            if let Some(answer) = self.answers.remove(&at) {
                self.streams_usage.remove(&answer);
                if let Some(usage) = self.usage_by_stream.get_mut(&id) {
                    usage.remove(&answer);
                }
            }
        }
    }

    /// Starts a snapshot of the current rows.
    pub(super) fn snapshot_begin(&mut self) {
        self.streams.snapshot_begin();
        self.answers.snapshot_begin();
        self.keys.rows.snapshot_begin();
        self.compact.iter_mut().for_each(Keys::snapshot_begin);
    }

    /// Adds the next rows of the snapshot to a slice, which stays empty if there are none left.
    pub(super) fn snapshot_fill(&mut self, slice: &mut Slice) {
        let mut put = |row: Row<'_>| slice.put(&row);
        // Each table is complete before the rows of the next one follow.
        let _ = self
            .streams
            .snapshot_rows(|id, row| put(Row::Stream(*id, Cow::Borrowed(row))))
            && self
                .answers
                .snapshot_rows(|at, row| put(Row::Answer(*at, Cow::Borrowed(row))))
            && self
                .keys
                .rows
                .snapshot_rows(|key, row| put(Row::Key(*key, Cow::Borrowed(row))))
            && self.compact.as_mut().is_none_or(|compact| {
                compact.snapshot_fill(slice, |slice, at, row| {
                    slice.put(&Row::CompactKey(at, Cow::Borrowed(row)))
                })
            });
    }

    pub(super) fn restore(&mut self, mut slice: &[u8]) -> Result<(), CodecError> {
        while !slice.is_empty() {
            let (row, rest) = codec::decode_prefix(slice)?;
            slice = rest;
            match row {
                Row::Stream(id, stream) => {
                    self.idle.insert((stream.used, id));
                    self.streams.insert(id, stream.into_owned());
                }
                Row::Answer(at, answer) => {
                    self.usage_by_stream.entry(at.0).or_default().add(&answer);
                    self.streams_usage.add(&answer);
                    if !self.streams.contains_key(&at.0) {
                        self.expired.insert(at.0);
                    }
                    self.answers.insert(at, answer.into_owned());
                }
                Row::Key(key, kept) => self.keys.insert(key, kept.into_owned()),
                Row::CompactKey(at, row) => {
                    if !self
                        .compact
                        .as_mut()
                        .is_some_and(|it| it.restore(at, row.into_owned()))
                    {
                        return Err(CodecError::Malformed(
                            "a key is in the wrong place".to_owned(),
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the contribution of these tables to the state hash.
    pub(super) fn digest(&self) -> u64 {
        [
            self.streams.len() as u64,
            self.answers.len() as u64,
            (self.keys.rows.len() + self.compact.as_ref().map_or(0, Keys::len)) as u64,
            self.streams_usage.bytes,
        ]
        .into_iter()
        .fold(0, crate::hash::fold)
    }
}

fn over_quota(detail: String) -> Error {
    Error::new(Code::OverQuota, detail).retry_after_ms(RETRY_AFTER_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restored(dedupe: &mut Dedupe) -> Dedupe {
        let mut copy = Dedupe::default();
        dedupe.snapshot_begin();
        loop {
            let mut slice = Slice::new(crate::value::slice::Mode::Plain, 1 << 10);
            dedupe.snapshot_fill(&mut slice);
            if slice.is_empty() {
                return copy;
            }
            copy.restore(&slice.into_rows()).unwrap();
        }
    }

    #[test]
    fn a_new_stream_replaces_an_idle_one_only_while_the_values_are_active() {
        let (mut dedupe, principal) = (Dedupe::default(), Principal::anonymous());
        for id in 1..=STREAMS_MAX as u64 {
            dedupe.open(LogTime(0), &principal, id).unwrap();
        }
        let (early, late) = (LogTime(STREAM_REPLACED_MS - 1), LogTime(STREAM_REPLACED_MS));
        assert!(dedupe.open(late, &principal, 0).is_err());
        dedupe.compact = Some(Keys::default());
        assert!(dedupe.open(early, &principal, 0).is_err());
        assert!(dedupe.open(late, &principal, 0).is_ok());
        let mut is_open =
            |id| dedupe.look_up_stream(late, &principal, id, 1, 1) == DedupeDecision::Execute;
        assert_eq!([is_open(0), is_open(1), is_open(2)], [true, false, true]);
    }

    #[test]
    fn the_values_of_responses_count_until_they_expire() {
        let (mut dedupe, principal) = (Dedupe::default(), Principal::anonymous());
        dedupe.compact = Some(Keys::default());
        dedupe.open(LogTime(0), &principal, 1).unwrap();
        let value = crate::value::Values::after(0).store(Bytes::from("payload"));
        let numbered = OpKey::Stream {
            stream: 1,
            seq: 1,
            done_below: 0,
        };
        for key in [numbered, OpKey::Idempotency { key: 1, body: 1 }] {
            let answer = Answer::Placeholders(Bytes::new(), 0, [value.clone()].into());
            dedupe.store(LogTime(0), &principal, &key, answer);
        }
        assert_eq!(dedupe.stored_bytes(), 14);
        dedupe.advance(LogTime(KEY_KEPT_MS));
        assert_eq!(dedupe.stored_bytes(), 0);
    }

    /// Replicas must agree on the removed rows, also if one of them was restored from a snapshot in between.
    #[test]
    fn an_entry_removes_a_limited_number_of_expired_responses() {
        let (mut dedupe, principal) = (Dedupe::default(), Principal::anonymous());
        let streams = 5;
        for stream in 1..=streams {
            dedupe.open(LogTime::default(), &principal, stream).unwrap();
            for seq in 1..=u64::from(STREAM_ANSWERS_MAX) {
                let (done_below, answer) = (0, Answer::Reply(Bytes::new(), 0));
                let key = OpKey::Stream {
                    stream,
                    seq,
                    done_below,
                };
                dedupe.store(LogTime::default(), &principal, &key, answer);
            }
        }
        let expired = LogTime(STREAM_IDLE_MS);
        while !dedupe.answers.is_empty() {
            let before = dedupe.answers.len();
            let mut copy = restored(&mut dedupe);
            dedupe.advance(expired);
            copy.advance(expired);
            assert!(before - dedupe.answers.len() <= EXPIRE_PER_ENTRY_MAX);
            assert!(before > dedupe.answers.len());
            assert_eq!(dedupe.digest(), copy.digest());
        }
        assert!(dedupe.usage_by_stream.is_empty() && dedupe.expired.is_empty());
    }
}
