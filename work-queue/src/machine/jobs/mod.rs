//! The life of a job outside its leases: how it is created, what it waits for, and what follows a failure.
//!
//! `enqueue` adds jobs, `dedupe` keeps the time windows of their dedupe keys, and `schedule` adds jobs at the times that `calendar`
//! computes. A job can belong to a `batch`, or wait for a `dependency`. After a failed attempt, `retry_policy` and `backoff` decide
//! whether and when it runs again. Otherwise it is dead: `death` gives the reason, and `dead_letters` can move it to another queue.
//! `cancel`, `retry` and `redrive` are the commands with which an operator intervenes.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

pub(super) mod backoff;
mod batch;
pub(crate) mod calendar;
mod cancel;
mod dead_letters;
pub(super) mod death;
pub(super) mod dedupe;
pub(super) mod dependency;
pub(super) mod enqueue;
mod redrive;
mod retry;
pub(super) mod retry_policy;
pub(super) mod schedule;
