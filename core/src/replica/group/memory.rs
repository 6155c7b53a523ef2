//! The limit on the size of the replicated state.
//!
//! Only the leader enforces the limit, before it logs a command. Replicas with different amounts of memory therefore apply the
//! same entries in the same way. The state may use a third of the memory of the smallest node. A node that receives a snapshot
//! needs another third for it until the old state is dropped. The rest is for the log, for requests, and for the process.

use super::Group;
use super::space::{SHORT_BYTES_MAX, Tier};
use crate::codec;
use crate::error::{Code, Error};
use crate::machine::{Growth, OpKey, StateMachine};
use crate::pressure::{Pressure, Shortage};
use crate::types::{ClockReading, Principal};

/// The limit on the state is the memory of the smallest node divided by this number.
const STATE_SHARE: u64 = 3;

/// The size of the state, in eighths of the limit, from which the leader rejects commands that add data. Before that, it removes
/// data that is stored only for inspection (see [`Pressure`]).
///
/// At the following thresholds, also in eighths, the leader rejects more and more kinds of commands. Commands that complete
/// work are rejected last, so that work that has begun can end and free memory. Their results may take the state above the
/// limit. A node therefore accepts a snapshot whose state needs up to half of its memory, which is twelve eighths on the
/// smallest node.
const REJECT_NEW: u64 = 6;
/// The threshold for commands that start or continue work, except for those that [`WORK_SHARE`] admits.
const REJECT_WORK: u64 = 7;
/// The threshold for all commands that start or continue work.
const REJECT_ALL_WORK: u64 = 9;
/// The threshold for commands that complete work.
const REJECT_RESULTS: u64 = 10;
/// The threshold for new client streams and for responses that are stored for retries.
const REJECT_KEYS: u64 = 11;

/// Accepted work continues above [`REJECT_WORK`] while the transient part of the state is less than the limit divided by this number.
/// Only work frees the lasting part, so the cluster would otherwise stop for good.
const WORK_SHARE: u64 = 16;

/// The part of the limit, in sixteenths, that the plain idempotency keys of one principal may use in their compact form. It is
/// too little to make the memory low, so that other callers can continue.
const KEYS_OF_PRINCIPAL: u64 = 9;

/// The delay before a rejected caller should retry.
const RETRY_AFTER_MS: u64 = 1_000;

impl<M: StateMachine> Group<M> {
    /// Returns the approximate memory of the state and of the operations that wait to be logged, in bytes.
    fn state_bytes(&self) -> u64 {
        self.state.memory_bytes() + self.values_memory_bytes() + self.pending.bytes() as u64
    }

    /// Returns the limit on the memory of the state in bytes, which depends on the smallest node.
    fn state_bytes_max(&self) -> u64 {
        let peers = self.reports.values().map(|(_, peer)| peer.memory_bytes);
        let known = peers.filter(|bytes| *bytes > 0);
        known.fold(self.config.memory_bytes, u64::min) / STATE_SHARE
    }

    /// Returns the approximate memory of the state in bytes, with the room that is reserved for accepted work, and the size from
    /// which the leader rejects new data.
    pub fn memory_bytes(&self) -> (u64, u64) {
        let used = self.state_bytes() + self.state.machine.reserved_bytes();
        (used, self.state_bytes_max() / 8 * REJECT_NEW)
    }

    /// Returns the memory that goes away without an operator, in bytes.
    fn transient_bytes(&self) -> u64 {
        self.state.machine.transient_bytes()
    }

    /// Returns the size of the state from which accepted work does not start.
    fn work_bytes_max(&self) -> u64 {
        let limit = self.state_bytes_max();
        if self.transient_bytes() < limit / WORK_SHARE {
            limit / 8 * REJECT_ALL_WORK
        } else {
            limit / 8 * REJECT_WORK
        }
    }

    /// Returns the reason why accepted work cannot start now.
    fn shortage(&self) -> Option<Shortage> {
        if self.state_bytes() >= self.work_bytes_max() {
            return Some(Shortage::Memory);
        }
        self.full_member(Tier::Work).map(|_| Shortage::Disk)
    }

    /// Fails if the nodes do not have enough memory or disk space for a command. If the command completes work and there is no
    /// room to start new work, removes the part of the command that would do so.
    pub(super) fn check_capacity(&self, command: &mut M::Command) -> Result<(), Error> {
        let (used, max) = match M::growth(command) {
            Growth::Adds => {
                self.check_space(Tier::New)?;
                self.memory_bytes()
            }
            Growth::Continues => {
                self.check_space(Tier::Work)?;
                let max = if self.state.machine.advances_work(command) {
                    self.work_bytes_max()
                } else {
                    self.state_bytes_max() / 8 * REJECT_WORK
                };
                (self.state_bytes(), max)
            }
            Growth::Completes => {
                if self.shortage().is_some() {
                    M::strip_new_work(command);
                }
                if let Err(full) = self.check_space(Tier::Results) {
                    if codec::encode(command).len() > SHORT_BYTES_MAX {
                        return Err(full);
                    }
                    self.check_space(Tier::Short)?;
                }
                let max = self.state_bytes_max() / 8 * REJECT_RESULTS;
                (self.state_bytes(), max)
            }
            Growth::Removes => return Ok(()),
        };
        if used < max {
            return Ok(());
        }
        let detail = format!(
            "the data of this cluster needs {} MiB of memory and its nodes have {} MiB for it; remove data that is no longer needed, or give every node more memory",
            used >> 20,
            max >> 20
        );
        Err(Error::new(Code::OverQuota, detail).retry_after_ms(RETRY_AFTER_MS))
    }

    /// Fails if there is no memory for another client stream or stored response. Commands that remove data need these too, so
    /// streams and responses may always use an eighth of the limit.
    pub(super) fn check_memory_for_retries(&self) -> Result<(), Error> {
        let eighth = self.state_bytes_max() / 8;
        if self.state_bytes() < eighth * REJECT_KEYS || self.state.dedupe.memory_bytes() < eighth {
            return Ok(());
        }
        let detail = "the nodes have no memory left for the responses that make retries safe; they expire within an hour; \
                      until then, remove data over HTTP without an idempotency key, or give every node more memory";
        Err(Error::new(Code::OverQuota, detail).retry_after_ms(RETRY_AFTER_MS))
    }

    /// Fails if a principal has no quota left for this new key.
    pub(super) fn check_key_quota(&self, principal: &Principal, key: &OpKey) -> Result<(), Error> {
        let (OpKey::Idempotency { body, .. }, Some(keys)) = (key, &self.state.dedupe.compact)
        else {
            return Ok(());
        };
        let max = self.state_bytes_max() / 16 * KEYS_OF_PRINCIPAL;
        if keys
            .quota_used(principal, *body)
            .is_none_or(|used| used < max)
        {
            return Ok(());
        }
        let detail = format!(
            "the idempotency keys of this caller need {} MiB of memory, because each is stored for an hour; send the header Idempotency-Key-Ttl with a shorter time, or give every node more memory",
            max >> 20
        );
        Err(Error::new(Code::OverQuota, detail).retry_after_ms(RETRY_AFTER_MS))
    }

    /// Proposes the removal of data that is stored only for inspection, if memory is low or a disk is full. With memory, this
    /// begins before the leader has to reject new data. The log ends at `last_index`.
    pub(in crate::replica) fn release_memory(&mut self, now: ClockReading, last_index: u64) {
        self.state.machine.set_shortage(self.shortage());
        let (used_bytes, _) = self.memory_bytes();
        let pressure = Pressure {
            limit_bytes: self.state_bytes_max(),
            used_bytes,
            lasting_bytes: used_bytes.saturating_sub(self.transient_bytes()),
            is_disk_full: self.should_free_disk(now.mono),
        };
        let (index, time) = (self.state.index, self.log_time(now));
        let may_exceed_quota =
            self.state.dedupe.memory_bytes() >= self.state_bytes_max() / 16 * KEYS_OF_PRINCIPAL;
        let leader_term = self.leader_term.as_mut();
        let Some(leader_term) = leader_term.filter(|term| index >= term.last_eviction_index) else {
            return;
        };
        // Stored responses expire only when an entry is applied, and an idle cluster would propose no entry.
        leader_term.needs_entry_to_free_responses =
            (pressure.is_low() || may_exceed_quota) && self.state.dedupe.has_expired(time);
        let Some(command) = self.state.machine.relieve(time, pressure) else {
            return;
        };
        let term = leader_term.term;
        let waiting = self.pending.waiting_batches() as u64;
        let next = last_index + waiting + 1;
        if self.enqueue_own(term, command)
            && let Some(leader_term) = &mut self.leader_term
        {
            // The leader waits until this command is applied, because only then is it known how much memory it has released.
            leader_term.last_eviction_index.0 = next;
        }
    }
}
