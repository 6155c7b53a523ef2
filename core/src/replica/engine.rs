//! A replica with either kind of log, as the shells drive it.

use super::group::{Group, OUTDATED, SpaceReport};
use super::input::Input;
use super::output::{Output, Status};
use super::replica::Replica;
use super::store::StoreReplica;
use crate::machine::StateMachine;
use crate::metrics::Scrape;
use crate::types::{ClockReading, MonoInstant, NodeId};

/// A replica.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a node has one")]
pub enum Engine<M: StateMachine> {
    /// Its log is replicated with Raft.
    Raft(Replica<M>),
    /// Its log is in a store.
    Store(StoreReplica<M>),
}

macro_rules! either {
    ($engine:ident.$($call:tt)*) => {
        match $engine {
            Self::Raft(it) => it.$($call)*,
            Self::Store(it) => it.$($call)*,
        }
    };
}

impl<M: StateMachine> Engine<M> {
    /// See [`Replica::step`].
    pub fn step(&mut self, now: ClockReading, input: Input<M>) {
        either!(self.step(now, input));
    }

    /// See [`Replica::turn`].
    pub fn turn(&mut self, now: ClockReading, out: &mut Vec<Output<M>>) {
        either!(self.turn(now, out));
    }

    /// See [`Replica::next_wake`].
    pub fn next_wake(&self, now: ClockReading) -> Option<MonoInstant> {
        either!(self.next_wake(now))
    }

    /// See [`Replica::is_collecting`].
    pub fn is_collecting(&self) -> bool {
        either!(self.is_collecting())
    }

    /// See [`Replica::group`].
    pub fn group(&self) -> &Group<M> {
        either!(self.group())
    }

    /// See [`Replica::group_mut`].
    pub fn group_mut(&mut self) -> &mut Group<M> {
        either!(self.group_mut())
    }

    /// Returns the replica if it uses Raft.
    pub fn raft(&self) -> Option<&Replica<M>> {
        match self {
            Self::Raft(replica) => Some(replica),
            Self::Store(_) => None,
        }
    }

    /// Returns the replica if it uses a store.
    pub fn store(&mut self) -> Option<&mut StoreReplica<M>> {
        match self {
            Self::Raft(_) => None,
            Self::Store(replica) => Some(replica),
        }
    }

    /// See [`Replica::report_space`]. A store has the reports of the other processes itself.
    pub fn report_space(&mut self, node: NodeId, report: SpaceReport) {
        match self {
            Self::Raft(replica) => replica.report_space(node, report),
            Self::Store(replica) => replica.report_space(report),
        }
    }

    /// See [`Replica::metrics`].
    pub fn metrics(&self, now: ClockReading) -> Scrape {
        match self {
            Self::Raft(replica) => replica.metrics(now),
            Self::Store(replica) => replica.metrics(),
        }
    }

    /// Returns why a replica with this status is not ready or needs attention, or an empty text if it is healthy.
    pub fn reason(&self, status: &Status) -> &str {
        match self {
            Self::Raft(replica) => reason(status, replica.group().is_outdated()),
            Self::Store(replica) => replica.reason(),
        }
    }
}

fn reason(status: &Status, is_outdated: bool) -> &'static str {
    if status.disk_stuck {
        "the disk is full or does not respond; the log has the reason"
    } else if !status.ready && status.leader.is_none() {
        "no leader: a majority of the nodes must run and reach each other"
    } else if is_outdated {
        OUTDATED
    } else if !status.ready {
        "catching up with the leader"
    } else if status.disk_nearly_full {
        "the disk is nearly full; free space in the data directory"
    } else if status.restricts_votes {
        "the end of the log was damaged; this node votes again when it has caught up"
    } else {
        ""
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A nearly full disk does not hide the reason why a node is not ready.
    #[test]
    fn the_reason_explains_why_a_node_is_not_ready() {
        let mut status = Status {
            disk_nearly_full: true,
            ..Status::default()
        };
        assert!(reason(&status, true).starts_with("no leader"));
        status.leader = Some(NodeId(1));
        assert_eq!(reason(&status, true), OUTDATED);
        assert!(reason(&status, false).starts_with("catching up"));
        status.ready = true;
        assert!(reason(&status, false).starts_with("the disk is nearly full"));
    }
}
