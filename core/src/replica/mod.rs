//! One replica of one Raft group, without I/O. It combines the crate `raft` with the state machine, reads, long polls and log
//! time.
//!
//! Only this module imports `raft`, and it exposes no type of raft. Every event enters as an [`Input`] with a reading
//! of the clocks, and every effect leaves as an [`Output`]. Equal inputs lead to equal outputs. `crate::node` and the
//! simulator perform the effects.
//!
//! - `replica.rs`: the struct [`Replica`]; `step.rs` accepts its inputs, `turn.rs` produces the outputs, and `apply.rs`
//!   applies entries; `request.rs`: requests and responses
//! - `leader.rs`: the state and the work of a leader; `followers.rs`: its view of the followers; `transfer.rs`: the
//!   choice of its successor
//! - `members.rs`: the members and the steps of a change; `change.rs`: its validation; `membership.rs`: its entries
//! - `replicated_state.rs`: the state that all replicas share, a pure function of the log; `dedupe.rs`, `keys.rs`: its stored
//!   responses
//! - `pending.rs`, `wait_queues.rs`, `reads.rs`, `watches.rs`: waiting requests; `pending_writes.rs`: writes in progress;
//!   `window.rs`: the log in memory
//! - `entry.rs`: the payload of an entry; `log_time.rs`: its time; `snapshot.rs`: creates and installs snapshots
//! - `memory.rs`, `space.rs`: the limits of memory and disks; `values.rs`: the data outside the rows
//! - `vote_restriction.rs`: withholds votes after damage; `agreement.rs`: detects diverged replicas; `levels.rs`: machine levels
//! - `restore.rs`: the first state of a cluster that is restored from another one
//! - `wire.rs`: conversions to and from raft's types
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod agreement;
mod apply;
mod change;
mod config;
mod dedupe;
mod election;
mod entry;
mod followers;
mod full_keys;
mod input;
mod keys;
mod leader;
mod levels;
mod log_time;
mod members;
mod membership;
mod memory;
mod output;
mod pending;
mod pending_writes;
mod pods;
mod reads;
#[allow(
    clippy::module_inception,
    reason = "the type Replica is what this module is about"
)]
mod replica;
mod replicated_state;
mod request;
mod restore;
mod snapshot;
mod space;
mod status;
mod step;
#[cfg(test)]
pub(crate) mod tests;
mod transfer;
mod turn;
mod values;
mod vote_restriction;
mod wait_queues;
mod watches;
mod window;
mod wire;

pub use change::Change;
pub use config::{Boot, Config};
pub use dedupe::{KEY_KEPT_MS, STREAM_IDLE_MS};
pub(crate) use election::ELECTION_TIMEOUT;
pub use election::TICK;
pub use entry::Control;
pub use followers::Progress;
pub use input::{Input, PeerReport};
pub(crate) use levels::LEVEL_FIRST;
pub use members::{Bug as MembersBug, Member, Members, Role};
pub use output::{HardState, LogEntry, LogWrite, Output, SnapshotJob, SnapshotMeta, Status};
#[doc(hidden)]
pub use pods::Bug as PodsBug;
pub(crate) use pods::is_surplus;
pub use replica::Replica;
pub use request::{Request, RequestId, Response};
pub use snapshot::{RestoredState, SnapshotRestore};
#[doc(hidden)]
pub use space::Space;
pub(crate) use transfer::is_much_slower;
#[doc(hidden)]
pub use values::{Medium, Unloaded};
pub use wire::meta_of as snapshot_meta;
pub(crate) use wire::{id_from_wire, id_to_wire};

/// The limit on entries of the leader that are committed but not applied. At the limit, the leader proposes no more,
/// because its own disk is slower than those of the majority.
const APPLY_LAG_MAX: usize = 8;
