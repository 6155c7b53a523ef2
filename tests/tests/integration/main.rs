//! Tests of clusters of real processes, and of the pages that are generated from the core.
#![allow(clippy::unwrap_used, reason = "a test")]

mod chaos;
mod configuration;
mod membership;
mod memory;
mod metrics;
mod rolling;
mod tables;
mod values;
