//! One replica of one Raft group, without I/O. It combines the crate `raft` with the state machine, reads, long polls and log
//! time.
//!
//! Only this module imports `raft`, and it exposes no type of raft. Every event enters as an [`Input`] with a reading
//! of the clocks, and every effect leaves as an [`Output`]. Equal inputs lead to equal outputs. `crate::node` and the
//! simulator perform the effects.
//!
//! - `group/`: the state and the requests, which do not depend on Raft; `request.rs`: requests and responses
//! - `replica.rs`: the struct [`Replica`]; `step.rs` accepts its inputs, `turn.rs` produces the outputs, and `apply.rs` passes
//!   entries to the group
//! - `leader.rs`: the work of a leader; `followers.rs`: its view of the followers; `transfer.rs`: the choice of its successor
//! - `members.rs`: the members and the steps of a change; `change.rs`: its validation; `membership.rs`: its entries
//! - `pending_writes.rs`: writes in progress; `window.rs`: the log in memory; `snapshots.rs`: shortens or replaces it
//! - `vote_restriction.rs`: withholds votes after damage; `agreement.rs`: detects diverged replicas
//! - `wire.rs`: conversions to and from raft's types
//! - `store/`: a replica whose log is in a database instead; `engine.rs`: either kind of replica
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod agreement;
mod apply;
mod change;
mod config;
mod election;
mod engine;
mod followers;
mod group;
mod input;
mod leader;
mod members;
mod membership;
mod output;
mod pending_writes;
mod pods;
#[allow(
    clippy::module_inception,
    reason = "the type Replica is what this module is about"
)]
mod replica;
mod request;
#[cfg(any(test, feature = "simulation"))]
pub mod sim;
mod snapshots;
mod starvation;
mod status;
mod step;
pub mod store;
#[cfg(test)]
pub(crate) mod tests;
mod transfer;
mod turn;
mod vote_restriction;
mod window;
mod wire;

pub use change::Change;
pub use config::{Boot, Config};
pub(crate) use election::ELECTION_TIMEOUT;
pub use election::TICK;
pub use engine::Engine;
pub use followers::Progress;
pub use group::{Control, KEY_KEPT_MS, RestoredState, STREAM_IDLE_MS, SnapshotRestore};
pub use group::{Group, Medium, Space, SpaceReport, Unloaded, Withheld};
pub(crate) use group::{LEVEL_FIRST, LogTimeOffset};
pub use input::{Input, PeerReport};
pub use members::{Bug as MembersBug, Member, Members, Role};
pub use output::{HardState, LogEntry, LogWrite, Output, SnapshotJob, SnapshotMeta, Status};
pub use pods::Bug as PodsBug;
pub(crate) use pods::is_surplus;
pub use replica::Replica;
pub use request::{Request, RequestId, Response};
pub(crate) use transfer::is_much_slower;
pub use wire::meta_of as snapshot_meta;
pub(crate) use wire::{id_from_wire, id_to_wire};
