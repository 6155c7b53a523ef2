//! All integration tests of the crate in one program, because each program links everything again.
#![allow(clippy::unwrap_used, reason = "tests")]

#[macro_use]
extern crate quorate_queue_contract;

mod client;
mod contract;
mod embedded;
mod events;
mod forwarding;
mod handlers;
mod levels;
mod library;
mod malformed;
mod pipelines;
mod producer;
mod sharing;
mod streams;
mod surface;
mod tasks;
mod worker;

use quorate_queue_contract::container;
