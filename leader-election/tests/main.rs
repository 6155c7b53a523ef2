//! All integration tests of the crate in one program, because linking each one separately is slow.
#![allow(clippy::unwrap_used, reason = "tests")]

mod cluster;
mod container;
mod contract;
mod embedded;
mod faults;
mod full;
mod guards;
mod library;
mod observe;
mod postgres;
mod sidecar;
mod watch;
