//! Short examples, one file for each task. Most use a [`Queue`], which is the same over the network
//! ([`Queue::connect`]), in this process ([`Queue::embedded`]), and in memory ([`Queue::in_memory`]). [`lead()`] does
//! something in one of many processes, and [`scatter()`] queries the shards of a service.

#![allow(clippy::print_stderr, reason = "examples of commands")]

mod batch;
mod careful;
mod hello;
mod lead;
mod many;
mod pipeline;
mod scatter;

pub use batch::batch;
pub use careful::careful;
pub use hello::hello;
pub use lead::lead;
pub use many::many;
pub use pipeline::pipeline;
pub use scatter::scatter;

use quorate_work_queue::{NodeConfig, Queue};

/// Opens the queue that the command line names: nothing for memory, a directory for a replica in
/// this process, `host:port,…` for a cluster.
pub async fn open(place: Option<String>) -> anyhow::Result<Queue> {
    Ok(match place {
        None => Queue::in_memory().await?,
        Some(place) if place.contains(':') => Queue::connect(&place)?,
        Some(place) => Queue::embedded(NodeConfig::single(place)).await?,
    })
}

// The program in the README of the repository runs as a test.
#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct Readme;

// `make test-full` runs the program of this guide. Here, it is only compiled.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/rust-service.md")]
struct ServiceGuide;
