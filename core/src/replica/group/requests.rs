//! Accepts requests, or rejects them before they reach the log.

use super::Group;
use super::entry::{Command, Control, LoggedOp};
use super::levels::LEVEL_FIRST;
use super::pending::ReplyTarget;
use super::reads::Read;
use super::wait_queues::WaitingOp;
use crate::error::{Code, Error};
use crate::machine::{Growth, InboxRow, LeaderState, Op, Origin, StateMachine};
use crate::replica::change::Change;
use crate::replica::output::Output;
use crate::replica::request::{Request, RequestId, Response};
use crate::types::{MonoInstant, NodeId, Principal};

/// The delay before a rejected caller should retry, which is about the time that one entry takes to commit under load.
const RETRY_AFTER_MS: u64 = 50;

/// The limit on queries and renewals that wait for a majority to confirm the leadership (see `reads.rs`). Further ones are
/// rejected.
const READS_MAX: usize = 65_536;

/// A request to the leader that concerns the members, and therefore the log.
#[derive(Debug)]
pub(in crate::replica) enum ForLog {
    Change(Change),
    Transfer(Option<NodeId>),
    Progress,
}

impl<M: StateMachine> Group<M> {
    /// Accepts a request. Returns it if the log must serve it.
    pub(in crate::replica) fn request(
        &mut self,
        id: RequestId,
        mut request: Request<M>,
        wait_until: Option<MonoInstant>,
    ) -> Option<ForLog> {
        if let Err(error) = self.check_request(&mut request) {
            self.respond(id, Err(error));
            return None;
        }
        match request {
            Request::Execute(op) => self.execute(id, op, wait_until),
            Request::Query(query) => self.reads.push(Read::Query {
                id,
                query,
                wait_until,
            }),
            Request::Renew(renewal) => {
                let receipt = self.loop_clock.reading();
                if let Some(leader_term) = &mut self.leader_term {
                    let machine = &self.state.machine;
                    leader_term
                        .leader_state
                        .renewal_received(machine, &renewal, receipt);
                }
                self.reads.push(Read::Renew {
                    id,
                    renewal,
                    receipt,
                });
            }
            Request::Control { principal, control } => {
                let (key, target) = (None, ReplyTarget::Caller(id));
                let is_activation = matches!(control, Control::Activate { .. });
                let op = LoggedOp {
                    origin: Origin::Client { principal, key },
                    command: Command::Control(control),
                };
                if is_activation {
                    self.pending.push_first(op, target);
                } else {
                    self.enqueue(op, target);
                }
            }
            Request::Change(change) => return Some(ForLog::Change(change)),
            Request::Transfer(to) => return Some(ForLog::Transfer(to)),
            Request::Progress => return Some(ForLog::Progress),
            Request::ReadIndex => self.reads.push(Read::Index { id }),
            Request::Snapshot(index) => self.request_snapshot(id, index),
        }
        None
    }

    /// Adds the command of a row to the next entry, under the same limits as a request.
    pub(in crate::replica) fn enqueue_row(&mut self, row: &InboxRow) -> Result<(), Error> {
        if row.bytes > InboxRow::BYTES_MAX {
            return Err(self.too_large());
        }
        let principal = Principal(format!("sql:{}", row.role).into());
        let mut request = Request::Execute(Op {
            origin: Origin::Client {
                principal,
                key: None,
            },
            command: M::command_of_row(row)?,
        });
        self.check_request(&mut request)?;
        let Request::Execute(op) = request else {
            unreachable!("a check keeps the kind of its request");
        };
        let pushed = self.pending.push(
            &self.config,
            LoggedOp::new(op, false),
            ReplyTarget::Row(row.id),
        );
        pushed.map_err(|_| self.too_large())
    }

    /// Drops a long poll whose caller no longer waits.
    pub(in crate::replica) fn caller_gone(&mut self, id: RequestId) {
        self.wait_queues.forget(id);
        self.watches.take(id);
    }

    /// Returns an error for a request that this replica cannot accept now. May change the request (see `prepare_activation` and
    /// `check_memory`).
    fn check_request(&mut self, request: &mut Request<M>) -> Result<(), Error> {
        if !self.is_leader() && !matches!(request, Request::Snapshot(_)) {
            return Err(self.no_quorum());
        }
        let level = match request {
            Request::Execute(op) if matches!(op.origin, Origin::Leader(_)) => {
                return Err(Error::new(
                    Code::Forbidden,
                    "only the leader creates commands with its own origin",
                ));
            }
            Request::Execute(op) => M::command_level(&op.command),
            Request::Query(query) => M::query_level(query),
            Request::Renew(renewal) => M::renewal_level(renewal),
            Request::ReadIndex | Request::Snapshot(_) => LEVEL_FIRST,
            Request::Control { control, .. } => {
                if let Control::Activate { level } = control {
                    return self.prepare_activation(level);
                }
                control.level()
            }
            // These requests need the applied configuration and the leader state. They must also work when the disk is nearly
            // full.
            Request::Change(_) | Request::Transfer(_) | Request::Progress => {
                return self
                    .leader_term
                    .as_ref()
                    .map(drop)
                    .ok_or_else(|| self.no_quorum());
            }
        };
        self.check_level(level)?;
        match request {
            Request::Query(_) | Request::Renew(_) | Request::ReadIndex
                if self.reads.len() >= READS_MAX =>
            {
                Err(busy(
                    "queries arrive faster than a majority can confirm them",
                ))
            }
            Request::Execute(op) => {
                self.check_log_space(M::growth(&op.command))?;
                let key = match &op.origin {
                    Origin::Client { key, principal } => key.as_ref().map(|key| (key, principal)),
                    _ => None,
                };
                // A retry adds nothing, because it receives the stored response.
                if key.is_some_and(|(key, _)| !self.state.dedupe.is_new(key)) {
                    return Ok(());
                }
                if let Some((key, principal)) = key {
                    self.check_memory_for_retries()?;
                    self.check_key_quota(principal, key)?;
                }
                self.check_capacity(&mut op.command)
            }
            // Of the memory limits, only the one for retries applies, because a client must open a stream before it can remove
            // data.
            Request::Control { .. } => {
                self.check_log_space(Growth::Removes)?;
                self.check_memory_for_retries()
            }
            _ => Ok(()),
        }
    }

    fn check_log_space(&self, growth: Growth) -> Result<(), Error> {
        if !self.pending.has_room(&self.config) {
            return Err(busy("operations arrive faster than they can be logged"));
        }
        if self.disk_nearly_full && !self.may_free_space(growth) {
            return Err(Error::new(
                Code::StorageFull,
                "the disk of the leader is nearly full; free space on the volume of its data directory",
            ));
        }
        // A snapshot that finds no space may succeed after a removal. Followers accept twice this excess.
        let max = self.config.log_bytes_max;
        let excess = if growth == Growth::Removes {
            max / 8
        } else {
            0
        };
        if self.log_bytes > max.saturating_add(excess) {
            if self.snapshots.in_progress() {
                return Err(busy(
                    "operations arrive faster than a snapshot can be written",
                ));
            }
            return Err(Error::new(
                Code::StorageFull,
                "the log cannot be shortened because snapshots fail; check the disk space of the nodes",
            ));
        }
        Ok(())
    }

    fn execute(&mut self, id: RequestId, op: Op<M::Command>, wait_until: Option<MonoInstant>) {
        let Some(until) = wait_until else {
            return self.enqueue(LoggedOp::new(op, false), ReplyTarget::Caller(id));
        };
        // A retry is logged instead of waiting, because it must receive the stored response to its earlier attempt. Whether
        // that response exists is decided when the entry is applied.
        let is_new = match &op.origin {
            Origin::Client { key: Some(key), .. } => self.state.dedupe.is_new(key),
            _ => true,
        };
        if is_new
            && self.leader_term.is_some()
            && !self.is_outdated()
            && let Some(key) = self.state.machine.wait_key(&op.command)
        {
            if self.wait_queues.is_full() {
                return self.respond(id, Err(busy("too many callers are waiting for work")));
            }
            return self.wait_queues.add(key, WaitingOp { id, op, until }, None);
        }
        let position = None;
        let waiter = ReplyTarget::Waiting {
            id,
            until,
            position,
        };
        self.enqueue(LoggedOp::new(op, true), waiter);
    }

    /// Adds an operation to the next entry.
    pub(super) fn enqueue(&mut self, op: LoggedOp<M::Command>, waiter: ReplyTarget) {
        if let ReplyTarget::Waiting { id, .. } = &waiter {
            self.wait_queues.proposed(*id);
        }
        if let Err(waiter) = self.pending.push(&self.config, op, waiter) {
            self.reject_too_large(&waiter);
        }
    }

    fn too_large(&self) -> Error {
        let detail = format!(
            "the request is larger than {} bytes; split it into several requests, or store large content in a blob store",
            self.config.op_bytes_max
        );
        Error::new(Code::TooLarge, detail)
    }

    /// Rejects an operation that is too large for the log.
    pub(super) fn reject_too_large(&mut self, waiter: &ReplyTarget) {
        let error = self.too_large();
        if let ReplyTarget::Waiting { id, position, .. } = waiter {
            // The operation will not wait again, so its wait queue continues as if the operation had found something.
            self.wait_queues.found(*id, position.as_ref());
        }
        self.fail(waiter, &error);
    }

    /// Returns the error for a request to a node that cannot serve it as leader. The request is not executed.
    pub(super) fn no_quorum(&self) -> Error {
        let node = self.config.node;
        let detail = match self.leader {
            None => "there is no leader at present; retry the request".to_owned(),
            Some(leader) if leader == node => {
                format!("node {node} was just elected and is not ready; retry the request")
            }
            Some(leader) => {
                format!("node {leader} is the leader, not node {node}; retry the request")
            }
        };
        Error::new(Code::NoQuorum, detail)
    }

    pub(in crate::replica) fn respond(
        &mut self,
        id: RequestId,
        result: Result<Response<M>, Error>,
    ) {
        self.out.push(Output::Response { id, result });
    }

    /// Sends an error to the caller of an operation.
    pub(super) fn fail(&mut self, waiter: &ReplyTarget, error: &Error) {
        match *waiter {
            ReplyTarget::Own | ReplyTarget::Row(_) => {}
            ReplyTarget::Caller(id) | ReplyTarget::Waiting { id, .. } => {
                self.respond(id, Err(error.clone()));
            }
        }
    }
}

pub(in crate::replica) fn busy(detail: &str) -> Error {
    Error::new(Code::OverQuota, detail).retry_after_ms(RETRY_AFTER_MS)
}
