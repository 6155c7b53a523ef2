//! Queries and renewals, together called *reads*. A read is answered after a *round* that started after the read arrived. In a
//! round, a majority confirms that the leader still leads (ReadIndex, Ongaro 2014, section 6.4). Reads depend on no clock and
//! are not logged.
//!
//! Only one round is in progress at a time. Requests that arrive in the meantime share the next one. Each round has a
//! *context*, which raft returns with the confirmation. It consists of the Raft ID, a random number for this start of the node
//! (the boot nonce) and a counter. Responses to earlier rounds are therefore not mistaken for responses to the current one,
//! even after a restart.

use crate::machine::StateMachine;
use crate::planted::{self, Bug};
use crate::replica::request::RequestId;
use crate::types::{MonoInstant, NodeId};
use std::collections::VecDeque;

/// The number of ticks after which an unconfirmed round is restarted. Raft repeats the request with each heartbeat, so this is
/// only necessary if raft has dropped the request.
const ROUND_TICKS_MAX: u64 = 6;

/// A query, a renewal, or a request for the read index itself.
#[derive(Debug)]
pub(super) enum Read<M: StateMachine> {
    Query {
        id: RequestId,
        query: M::Query,
        wait_until: Option<MonoInstant>,
    },
    Renew {
        id: RequestId,
        renewal: M::Renewal,
        /// When the leader received the renewal.
        receipt: MonoInstant,
    },
    /// Asks only for a log index that includes all acknowledged writes. Backups use it.
    Index { id: RequestId },
}

impl<M: StateMachine> Read<M> {
    pub(super) fn id(&self) -> RequestId {
        match self {
            Self::Query { id, .. } | Self::Renew { id, .. } | Self::Index { id } => *id,
        }
    }
}

#[derive(Debug)]
struct ReadIndexRound<M: StateMachine> {
    context: Vec<u8>,
    /// The tick at which the round started.
    begun: u64,
    reads: Vec<Read<M>>,
}

#[derive(Debug)]
pub(super) struct Reads<M: StateMachine> {
    node: NodeId,
    boot_nonce: u64,
    counter: u64,
    next: Vec<Read<M>>,
    round: Option<ReadIndexRound<M>>,
    /// The reads of each confirmed round, with the index that must be applied before they are answered.
    confirmed: VecDeque<(u64, Vec<Read<M>>)>,
    len: usize,
}

impl<M: StateMachine> Reads<M> {
    pub(super) fn new(node: NodeId, boot_nonce: u64) -> Self {
        Self {
            node,
            boot_nonce,
            counter: 0,
            next: Vec::new(),
            round: None,
            confirmed: VecDeque::new(),
            len: 0,
        }
    }

    /// Returns the number of waiting reads.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Adds a read to the next round.
    pub(super) fn push(&mut self, read: Read<M>) {
        self.len += 1;
        // The planted bug that would let this kind of read skip its round.
        let at_once = match &read {
            Read::Query { .. } | Read::Index { .. } => Bug::LeaseBasedReads,
            Read::Renew { .. } => Bug::AckWithoutRound,
        };
        if planted::is_active(at_once) {
            return self.confirmed.push_back((0, vec![read]));
        }
        if planted::is_active(Bug::AckByOlderRound)
            && let Some(round) = &mut self.round
        {
            return round.reads.push(read);
        }
        self.next.push(read);
    }

    /// Returns the reads that wait for the next round.
    pub(super) fn waiting(&self) -> &[Read<M>] {
        &self.next
    }

    /// Starts a round at this tick if necessary, and returns its context.
    pub(super) fn begin(&mut self, tick: u64) -> Option<Vec<u8>> {
        let stale = match &self.round {
            Some(round) => tick.saturating_sub(round.begun) > ROUND_TICKS_MAX,
            None => false,
        };
        if self.round.is_some() && !stale || self.round.is_none() && self.next.is_empty() {
            return None;
        }
        let mut reads = self
            .round
            .take()
            .map(|round| round.reads)
            .unwrap_or_default();
        reads.append(&mut self.next);
        self.counter += 1;
        let numbers = [self.node.0, self.boot_nonce, self.counter];
        let context: Vec<u8> = numbers
            .iter()
            .flat_map(|number| number.to_be_bytes())
            .collect();
        self.round = Some(ReadIndexRound {
            context: context.clone(),
            begun: tick,
            reads,
        });
        Some(context)
    }

    /// Records that a quorum has confirmed the round with this context. Its reads can be answered when `index` is
    /// applied. The contexts of restarted rounds are ignored.
    pub(super) fn confirm(&mut self, context: &[u8], index: u64) {
        if let Some(round) = self.round.take_if(|round| round.context == context) {
            self.confirmed.push_back((index, round.reads));
        }
    }

    /// Removes and returns reads that can be answered when the index `applied` is applied.
    pub(super) fn take_answerable(&mut self, applied: u64) -> Option<Vec<Read<M>>> {
        self.confirmed
            .front()
            .filter(|(index, _)| *index <= applied)?;
        let (_, reads) = self.confirmed.pop_front()?;
        self.len -= reads.len();
        Some(reads)
    }

    /// Removes and returns all reads at the end of a leader term.
    pub(super) fn take_all(&mut self) -> Vec<Read<M>> {
        self.len = 0;
        let mut all: Vec<Read<M>> = self
            .confirmed
            .drain(..)
            .flat_map(|(_, reads)| reads)
            .collect();
        all.extend(self.round.take().into_iter().flat_map(|round| round.reads));
        all.append(&mut self.next);
        all
    }
}
