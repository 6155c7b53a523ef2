//! Operations that wait to be proposed in a log entry, or for that entry to be applied.
//!
//! While an entry is being committed, new operations are encoded and accumulate in batches. Each batch becomes one entry. Its
//! operations then wait until an entry at that index is applied. If the applied entry has a different term, another leader has
//! replaced theirs. The recipient of an operation's outcome is its *waiter*.
//!
//! When the leader term ends, operations that were not proposed are not executed. The outcome of proposed operations remains
//! unknown until their index is applied or a timeout expires.

use super::entry::{Entry, Header, LoggedOp};
use super::wait_queues::QueuePosition;
use crate::codec;
use crate::planted::{self, Bug};
use crate::replica::config::Config;
use crate::replica::request::RequestId;
use crate::types::MonoInstant;
use serde::Serialize;
use std::collections::VecDeque;

/// The size of one entry in bytes, above which no further operations are added.
const ENTRY_BYTES_MAX: usize = 1 << 20;
/// The limit on the operations in one entry.
const ENTRY_OPS_MAX: usize = 4096;

/// The recipient of an operation's outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReplyTarget {
    /// The leader itself, which needs no outcome.
    Own,
    /// The row of an inbox with this ID. Every replica learns its outcome from the entry.
    Row(u64),
    /// The caller of a request.
    Caller(RequestId),
    /// The caller of a command that waits if it would find nothing.
    Waiting {
        /// The ID of the request.
        id: RequestId,
        /// The time until which the operation may wait.
        until: MonoInstant,
        /// The position that the operation had in its wait queue, if it has waited before.
        position: Option<QueuePosition>,
    },
}

/// The operations of one future entry.
#[derive(Debug)]
pub(super) struct Batch<C> {
    pub(super) ops: Vec<LoggedOp<C>>,
    pub(super) waiters: Vec<ReplyTarget>,
    pub(super) encoded: Vec<u8>,
}

impl<C> Default for Batch<C> {
    fn default() -> Self {
        Self {
            ops: Vec::new(),
            waiters: Vec::new(),
            encoded: Vec::new(),
        }
    }
}

/// An entry that this replica has proposed.
#[derive(Debug)]
struct Proposal<C> {
    index: u64,
    term: u64,
    /// The decoded entry, until the leader term ends.
    entry: Option<Entry<C>>,
    waiters: Vec<ReplyTarget>,
    /// The time until which the waiters wait for the outcome. There is no limit during the leader term.
    until: Option<MonoInstant>,
    /// The size of its operations.
    bytes: usize,
}

/// The information that this replica has about an entry that is being applied.
#[derive(Debug)]
pub(super) struct KnownEntry<C> {
    /// The decoded entry, if this replica has proposed it in the current leader term.
    pub(super) entry: Option<Entry<C>>,
    /// The waiters of its operations.
    pub(super) waiters: Vec<ReplyTarget>,
    /// The waiters of the entries that this replica has proposed at the same index in other terms.
    pub(super) superseded: Vec<ReplyTarget>,
}

#[derive(Debug)]
pub(super) struct ProposalQueue<C> {
    batches: VecDeque<Batch<C>>,
    ops: usize,
    bytes: usize,
    /// The size of all operations that were ever added.
    accepted_bytes: u64,
    /// The proposed entries that are not applied. Those of the current leader term are the last ones.
    proposals: VecDeque<Proposal<C>>,
    /// The buffer of the last proposed batch. A new one would be copied each time that it grows, into pages that the kernel must clear.
    spare: Vec<u8>,
}

impl<C: Serialize> Batch<C> {
    /// Adds the operations that the leader itself has proposed. Only a planted bug uses this.
    fn take_own(&mut self, ops: Vec<LoggedOp<C>>, waiters: &[ReplyTarget]) {
        for (op, waiter) in ops.into_iter().zip(waiters) {
            if matches!(waiter, ReplyTarget::Own) {
                codec::encode_into(&op, &mut self.encoded);
                self.ops.push(op);
                self.waiters.push(ReplyTarget::Own);
            }
        }
    }
}

impl<C> Default for ProposalQueue<C> {
    fn default() -> Self {
        Self {
            batches: VecDeque::new(),
            ops: 0,
            bytes: 0,
            accepted_bytes: 0,
            proposals: VecDeque::new(),
            spare: Vec::new(),
        }
    }
}

impl<C: Serialize> ProposalQueue<C> {
    /// Whether there is room for another operation of a client.
    pub(super) fn has_room(&self, config: &Config) -> bool {
        self.ops < config.pending_ops_max && self.bytes < config.pending_bytes_max
    }

    /// Returns the size of the operations that wait for their entry, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn accepted_bytes(&self) -> u64 {
        self.accepted_bytes
    }

    /// Returns the part of [`Self::accepted_bytes`] that is applied or dropped.
    pub(super) fn finished_bytes(&self) -> u64 {
        let unapplied = self.bytes + self.in_flight().map(|it| it.bytes).sum::<usize>();
        self.accepted_bytes.saturating_sub(unapplied as u64)
    }

    /// Returns the number of entries that are not proposed yet.
    pub(super) fn waiting_batches(&self) -> usize {
        self.batches.len()
    }

    /// Adds an operation to the last batch, or to a new batch if the last one is full. Returns the waiter if the operation is
    /// too large.
    pub(super) fn push(
        &mut self,
        config: &Config,
        op: LoggedOp<C>,
        waiter: ReplyTarget,
    ) -> Result<(), ReplyTarget> {
        let full = self.batches.back().is_none_or(|batch| {
            batch.ops.len() >= ENTRY_OPS_MAX || batch.encoded.len() >= ENTRY_BYTES_MAX
        });
        if full {
            let mut encoded = std::mem::take(&mut self.spare);
            encoded.clear();
            // The next batch probably becomes as large as the one before it.
            encoded.reserve(self.batches.back().map_or(0, |last| last.encoded.len()));
            self.batches.push_back(Batch {
                encoded,
                ..Batch::default()
            });
        }
        let batch = self
            .batches
            .back_mut()
            .expect("one was pushed when there was none");
        let before = batch.encoded.len();
        codec::encode_into(&op, &mut batch.encoded);
        if batch.encoded.len() - before > config.op_bytes_max {
            batch.encoded.truncate(before);
            if batch.ops.is_empty() {
                self.batches.pop_back();
            }
            return Err(waiter);
        }
        self.bytes += batch.encoded.len() - before;
        self.accepted_bytes += (batch.encoded.len() - before) as u64;
        self.ops += 1;
        batch.ops.push(op);
        batch.waiters.push(waiter);
        Ok(())
    }

    /// Adds the activation of a machine level, which is proposed before all other waiting operations. The headers of their
    /// entries will already carry the new level, so they must not be committed without the activation.
    pub(super) fn push_first(&mut self, op: LoggedOp<C>, target: ReplyTarget) {
        let mut encoded = Vec::new();
        codec::encode_into(&op, &mut encoded);
        self.put_back(Batch {
            ops: vec![op],
            waiters: vec![target],
            encoded,
        });
    }

    /// Removes and returns the oldest batch.
    pub(super) fn take_batch(&mut self) -> Option<Batch<C>> {
        let batch = self.batches.pop_front()?;
        self.ops -= batch.ops.len();
        self.bytes -= batch.encoded.len();
        Some(batch)
    }

    /// Puts a batch at the front of the queue, for example after raft has rejected it.
    pub(super) fn put_back(&mut self, batch: Batch<C>) {
        self.ops += batch.ops.len();
        self.bytes += batch.encoded.len();
        self.batches.push_front(batch);
    }

    /// Records that raft has accepted a batch as the entry at this index.
    pub(super) fn proposed(&mut self, index: u64, term: u64, header: Header, batch: Batch<C>) {
        let Batch {
            ops,
            waiters,
            encoded,
        } = batch;
        assert!(
            self.in_flight()
                .next_back()
                .is_none_or(|last| last.index < index && last.term == term),
            "entries of one leader term have increasing indexes"
        );
        self.proposals.push_back(Proposal {
            index,
            term,
            entry: Some(Entry { header, ops }),
            waiters,
            until: None,
            bytes: encoded.len(),
        });
        self.spare = encoded;
    }

    /// Returns the entries *in flight*, which were proposed in the current leader term and are not applied yet.
    fn in_flight(&self) -> impl DoubleEndedIterator<Item = &Proposal<C>> {
        self.proposals.iter().filter(|one| one.entry.is_some())
    }

    /// Returns the index of the newest entry in flight and the number of entries in flight.
    pub(super) fn newest_in_flight(&self) -> Option<(u64, usize)> {
        let newest = self.in_flight().next_back()?;
        Some((newest.index, self.in_flight().count()))
    }

    /// Removes and returns what is known about the entry that is about to be applied.
    pub(super) fn applying(&mut self, index: u64, term: u64) -> KnownEntry<C> {
        let mut known = KnownEntry {
            entry: None,
            waiters: Vec::new(),
            superseded: Vec::new(),
        };
        // This replica may have proposed entries at the same index in several terms. At most one of them is applied.
        while let Some(at) = self.proposals.iter().position(|one| one.index == index)
            && let Some(proposal) = self.proposals.remove(at)
        {
            if proposal.term == term {
                (known.entry, known.waiters) = (proposal.entry, proposal.waiters);
            } else {
                assert!(
                    proposal.entry.is_none(),
                    "a leader applies its own entries at their indexes"
                );
                known.superseded.extend(proposal.waiters);
            }
        }
        known
    }

    /// Ends a leader term. Returns the waiters of operations that were not proposed. The others wait for the outcome of
    /// their entry until `until`.
    pub(super) fn end_leader_term(&mut self, until: MonoInstant) -> Vec<ReplyTarget> {
        let mut kept = Batch::default();
        for proposal in &mut self.proposals {
            if let Some(entry) = proposal.entry.take() {
                proposal.until = Some(until);
                if planted::is_active(Bug::ExpiryCrossesTerm) {
                    kept.take_own(entry.ops, &proposal.waiters);
                }
            }
        }
        self.ops = 0;
        self.bytes = 0;
        let lost = self
            .batches
            .drain(..)
            .flat_map(|batch| batch.waiters)
            .collect();
        if !kept.ops.is_empty() {
            self.put_back(kept);
        }
        lost
    }

    /// Removes and returns the waiters whose outcome this replica will not learn, because a snapshot from the leader skipped
    /// their index or their wait has timed out. `skipped` is the index of that snapshot, or 0.
    pub(super) fn take_unresolved(&mut self, now: MonoInstant, skipped: u64) -> Vec<ReplyTarget> {
        let is_over = |one: &Proposal<C>| {
            one.until
                .is_some_and(|until| until <= now || one.index <= skipped)
        };
        if !self.proposals.iter().any(is_over) {
            return Vec::new();
        }
        let (over, rest): (Vec<_>, Vec<_>) = self.proposals.drain(..).partition(is_over);
        self.proposals = rest.into();
        over.into_iter().flat_map(|one| one.waiters).collect()
    }
}
