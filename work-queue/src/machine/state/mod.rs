//! The data that all commands share, in memory and in snapshots.
//!
//! Start with `store`, which has the tables and the functions through which all jobs change. `rows`, `execution` and `outcome` define
//! the rows, `index` is derived from them, and `snapshot` writes and restores them. Payloads and other bulky data are *values* outside
//! the rows. `migration` moves them there, `values` lists the fields that the replica fills from them, and `damage` handles those
//! that the leader cannot read.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

pub(super) mod damage;
pub(super) mod execution;
pub(super) mod index;
mod migration;
pub(super) mod outcome;
pub(super) mod rows;
mod snapshot;
pub(super) mod store;
pub(super) mod values;
