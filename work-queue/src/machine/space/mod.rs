//! Frees space, in the memory of the nodes and in the blob store.
//!
//! `memory` lists what grows after a job was accepted, and the order in which the leader frees it. `evict` removes finished jobs
//! early, `aged` removes old dead jobs, and `shorten` removes the attempts of jobs. `blobs` decides which files may be deleted.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod aged;
pub(super) mod blobs;
pub(super) mod evict;
pub(super) mod memory;
pub(super) mod shorten;
