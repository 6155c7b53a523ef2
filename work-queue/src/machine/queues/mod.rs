//! The rules of a queue as a whole: which jobs it accepts, and which job starts next.
//!
//! `control` configures, pauses, drains, purges and deletes a queue, and `quota` decides whether it accepts new jobs. `order` chooses
//! the next job within the concurrency and rate limits of `limit`. It finds the jobs that have `keys` or requirements through the
//! index in `lanes`. A `temporary` queue is removed when nobody uses it, and `broadcast` adds a job to several such queues.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod broadcast;
mod control;
pub(super) mod keys;
pub(super) mod lanes;
pub(super) mod limit;
mod order;
pub(super) mod quota;
pub(super) mod temporary;
