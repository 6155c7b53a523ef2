//! Tests of the transcoder as a program and with a queue. `make soak` also runs those in `films`.
#![allow(clippy::unwrap_used, reason = "a test")]

mod encoders;
mod help;
mod item;
#[path = "../programs/mod.rs"]
mod programs;
mod queue;
mod supervision;
