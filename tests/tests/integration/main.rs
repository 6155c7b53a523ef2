//! Tests with real processes and with the simulator, in one program.
#![allow(clippy::unwrap_used, reason = "a test")]

mod membership;
mod memory;
mod rolling;
mod simulation;
mod values;
