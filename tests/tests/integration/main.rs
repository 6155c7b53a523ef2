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

/// A test holds this while it runs several nodes. The load of one cluster takes all processors, and with four of them on a
/// busy host, messages take longer than the election timeout.
static ONE_CLUSTER: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
