//! What the machine reports about its queues, jobs and workers.
//!
//! `query` answers each query, or passes it to the module of its subject. `search` finds jobs and groups their errors by `cause`.
//! `waiting` explains why a job does not start, and `readiness` finds the queues that have work for a worker. Commands record the
//! changes of jobs in `history`, for event streams, and count them in `statistics`, for metrics.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

pub(super) mod cause;
pub(super) mod history;
pub(super) mod query;
pub(super) mod readiness;
mod search;
pub(super) mod statistics;
pub(super) mod waiting;
