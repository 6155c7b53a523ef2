//! Workers, and the leases under which they run jobs.
//!
//! A `worker` consists of all sessions with its name, and each `session` holds leases. `requester` describes which jobs a worker may
//! receive. `lease` grants and extends leases, `settle` ends them, and `check` rejects those that have already ended. `timeout`,
//! `speculation`, `isolation` and `quarantine` handle slow attempts, jobs that crash their workers, and faulty workers. `restore` ends
//! all sessions after a restore from a backup.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

pub(super) mod check;
pub(super) mod isolation;
mod lease;
mod quarantine;
pub(super) mod requester;
mod restore;
mod session;
pub(super) mod settle;
pub(super) mod speculation;
mod timeout;
pub(super) mod worker;
