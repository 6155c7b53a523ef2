//! `quorate bench scatter`: measures what a scatter request costs, and what its policies achieve.

mod cancels;
mod leaves;
mod lengths;
mod memory;
mod overhead;
mod overload;
mod paging;
mod tail;

use crate::output::{Format, columns, note, row};
use crate::simulated::{self, Row, Simulated, Table};
use anyhow::Result;
use clap::{Args, ValueEnum};
use overhead::Overhead;
use paging::Paging;
use quorate_scatter_gather::Builder;
use quorate_scatter_gather::pool::Protocol;
use serde::Serialize;
use std::time::Duration;
use tail::Load;

/// Measure what a scatter request costs, and what its policies achieve
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate bench scatter                                     compared with a hand-written join of the same calls
  quorate bench scatter --leaves 10,100
  quorate bench scatter simulated                           The Tail at Scale, in simulated time
  quorate bench scatter tail --shards 20 --requests 20000   the same over real sockets
  quorate bench scatter tied                                tied requests, in simulated time
  quorate bench scatter overload --seconds 10               twice the capacity of the leaves

Simulated results follow from the seed and are the same on every machine.")]
pub(crate) struct Scatter {
    /// Experiment to run
    #[arg(value_enum, default_value_t = Experiment::Overhead)]
    experiment: Experiment,
    /// Leaves of a request; several numbers are measured one after the other (overhead)
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_value = "10,100,1000", value_parser = clap::value_parser!(u32).range(1..=4_000))]
    leaves: Vec<u32>,
    /// Shards of a request; 1000 in simulated time and for memory, 20 over sockets, 1 for overload
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=4_000))]
    shards: Option<u32>,
    /// Requests for each policy; 100000 in simulated time, 10000 over sockets
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
    requests: Option<u32>,
    /// Requests per second (tail, hung)
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rate: u32,
    /// Seconds of twice the capacity (overload)
    #[arg(long, value_name = "S", default_value_t = 60, value_parser = clap::value_parser!(u32).range(5..=600))]
    seconds: u32,
    /// Calls to cancel (cancels)
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1_000..=100_000_000))]
    calls: u32,
    /// Calls of a request in flight (memory)
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=4_096))]
    at_once: u32,
    /// Seed of the leaves' response times
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Serve the leaves for another process until stdin closes
    #[arg(long, hide = true)]
    serve_leaves: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Experiment {
    /// Response time, processor time and throughput, compared with a hand-written join over the same connections
    Overhead,
    /// The Tail at Scale in simulated time
    Simulated,
    /// The Tail at Scale over real sockets
    Tail,
    /// Tied requests in simulated time
    Tied,
    /// A tenth of the replicas accept requests and never respond
    Hung,
    /// Twice the capacity of the leaves
    Overload,
    /// Millions of cancelled calls
    Cancels,
    /// Memory to merge large responses
    Memory,
}

#[derive(Debug, Serialize)]
struct Tail {
    tables: Vec<Table>,
}

#[derive(Debug, Serialize)]
struct Measured {
    overhead: Vec<Overhead>,
    paging: Vec<Paging>,
}

impl Scatter {
    pub(crate) fn run(self, format: Format) -> Result<()> {
        if self.serve_leaves {
            return memory::serve_leaves();
        }
        match self.experiment {
            Experiment::Overhead => {
                let measured = crate::block_on(self.overhead())?;
                format.print(&measured, |measured| {
                    [
                        overhead::table(&measured.overhead),
                        paging::table(&measured.paging),
                    ]
                    .join("\n")
                })
            }
            Experiment::Simulated => format.print(&self.simulated(), simulated::results),
            Experiment::Tail => {
                let tables = crate::block_on(tail::tables(self.load()))?;
                format.print(&Tail { tables }, |tail| simulated::table(&tail.tables))
            }
            Experiment::Tied => {
                let found = simulated::tied::tied(self.requests.unwrap_or(100_000), self.seed);
                format.print(&found, simulated::tied::table)
            }
            Experiment::Hung => {
                format.print(&crate::block_on(tail::hung(self.load()))?, tail::hung_table)
            }
            Experiment::Overload => {
                let found = crate::block_on(overload::overload(self.shards(1), self.seconds))?;
                format.print(&found, overload::table)
            }
            Experiment::Cancels => {
                let found = crate::block_on(cancels::cancels(self.calls.into()))?;
                format.print(&found, cancels::table)
            }
            Experiment::Memory => {
                let found = memory::memory(self.shards(1_000), self.at_once);
                format.print(&crate::block_on(found)?, memory::table)
            }
        }
    }

    fn shards(&self, default: usize) -> usize {
        self.shards.map_or(default, |shards| shards as usize)
    }

    fn load(&self) -> Load {
        Load {
            shards: self.shards(20),
            requests: self.requests.unwrap_or(10_000).into(),
            rate: self.rate,
            seed: self.seed,
        }
    }

    async fn overhead(&self) -> Result<Measured> {
        let (mut overhead, mut paging) = (Vec::new(), Vec::new());
        for &leaves in &self.leaves {
            // Each number of leaves gets a similar share of the time.
            let requests = (100_000 / leaves).clamp(100, 3_000);
            note(format!("{leaves} leaves, {requests} requests"));
            overhead.push(overhead::overhead(leaves as usize, requests).await?);
            paging.push(paging::paging(leaves as usize, requests / 2).await?);
        }
        Ok(Measured { overhead, paging })
    }

    fn simulated(&self) -> Simulated {
        let shards = self.shards.unwrap_or(1_000);
        let requests = self.requests.unwrap_or(100_000);
        note("The Tail at Scale: four policies; some minutes with the default sizes");
        let tail = simulated::tail_at_scale(shards, requests, self.seed);
        note("stragglers: two policies");
        let stragglers = simulated::stragglers(requests, self.seed);
        note("all leaves become slower");
        Simulated {
            tables: vec![tail, stragglers],
            all_slower: simulated::all_slower(self.seed),
        }
    }
}

/// Begins a fan-out over HTTP/2 whose merger costs almost nothing.
fn fanout(timeout: Duration) -> Builder {
    Builder::default()
        .protocol(Protocol::Http2)
        .timeout(timeout)
        .merger(lengths::Lengths)
}

fn summary(row: &Row) -> String {
    format!(
        "p50 {:.1} ms, p95 {:.1}, p99 {:.1}, p99.9 {:.1}, {:.2} % hedged",
        row.p50,
        row.p95,
        row.p99,
        row.p999,
        row.extra * 100.0
    )
}

/// Formats names and values as two columns.
fn fields<const N: usize>(fields: [(&str, String); N]) -> String {
    columns(2, &fields.map(|(name, value)| row![name, value]))
}
