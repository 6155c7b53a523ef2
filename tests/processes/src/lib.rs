//! Kills, pauses and disconnects real processes on loopback: the nodes of a work queue under load, and the servers and
//! sidecars of elections.
#![allow(clippy::print_stderr, reason = "tests")]

mod admin;
pub mod backlog;
mod chaos;
mod cluster;
mod deep;
mod election;
mod link;
pub mod load;
mod pipeline;
mod postgres;

pub use chaos::Chaos;
pub use cluster::{Cluster, binary};
pub use deep::DeepBacklog;
pub use election::{ElectionChaos, ElectionReport};
pub use pipeline::PipelineChaos;
pub use postgres::PostgresChaos;
