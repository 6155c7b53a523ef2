//! `make chaos SEED=…` kills, pauses and disconnects real processes under load on a work queue. It exits with 1 if a
//! job is lost or completed twice, and with `--pattern election` if two sidecars report leadership for overlapping
//! periods. `make deep-test` runs `--pattern backlog`. `--pattern postgres` also crashes the database that has the log.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command")]

use clap::Parser;
use quorate_processes::{Chaos, Cluster, DeepBacklog, ElectionChaos, PipelineChaos, PostgresChaos};
use std::process::ExitCode;
use std::time::Duration;

/// Kill, pause and disconnect the nodes of a work queue under load and check every job, or the servers and sidecars of
/// elections and look for two leaders
#[derive(Parser)]
struct Arguments {
    /// The pattern of the cluster
    #[arg(long, value_enum, default_value_t = Pattern::Queue)]
    pattern: Pattern,
    /// Seed for the affected nodes and the times
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Seconds of load on the queue
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Number of killed nodes of the queue; every other one is the leader
    #[arg(long, default_value_t = 20)]
    kills: u32,
    /// Number of paused nodes of the queue
    #[arg(long, default_value_t = 0)]
    pauses: u32,
    /// Number of disconnected nodes of the queue
    #[arg(long, default_value_t = 0)]
    partitions: u32,
    /// Number of faults of elections; they kill, pause and disconnect the sidecar of the leader and the Raft leader. With
    /// PostgreSQL, they kill and pause the owner of the log, restart the server, and fail over to its standby
    #[arg(long, default_value_t = 14)]
    faults: u32,
    /// Hundreds of items that pass through the five stages of a pipeline
    #[arg(long, default_value_t = 100)]
    hundreds: u32,
    /// MiB of payloads in the backlog
    #[arg(long, default_value_t = 1024)]
    backlog_mib: u64,
    /// MiB of memory of each node that holds the backlog
    #[arg(long, default_value_t = 256)]
    memory_mib: u64,
}

/// A pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Pattern {
    /// The work queue
    Queue,
    /// A pipeline on the work queue
    Pipeline,
    /// A backlog that is larger than the memory of the work queue
    Backlog,
    /// The work queue with its log in PostgreSQL
    Postgres,
    /// Leader election
    Election,
}

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    let (summary, good) = match arguments.pattern {
        Pattern::Queue => {
            let chaos = Chaos {
                seed: arguments.seed,
                duration: Duration::from_secs(arguments.seconds),
                kills: arguments.kills,
                pauses: arguments.pauses,
                partitions: arguments.partitions,
            };
            let mut cluster = Cluster::start("work-queue", 3).await?;
            let outcome = chaos.run(&mut cluster).await?;
            (outcome.to_string(), outcome.is_good())
        }
        Pattern::Pipeline => {
            let chaos = PipelineChaos {
                seed: arguments.seed,
                hundreds: arguments.hundreds,
            };
            (chaos.run().await?, true)
        }
        Pattern::Backlog => {
            let test = DeepBacklog {
                memory_bytes: arguments.memory_mib << 20,
                backlog_bytes: arguments.backlog_mib << 20,
            };
            (test.run().await?, true)
        }
        Pattern::Postgres => {
            let chaos = PostgresChaos {
                seed: arguments.seed,
                faults: arguments.faults,
            };
            (Box::pin(chaos.run()).await?, true)
        }
        Pattern::Election => {
            let chaos = ElectionChaos {
                seed: arguments.seed,
                faults: arguments.faults,
            };
            let seen = chaos.run().await?;
            (seen.to_string(), seen.is_good())
        }
    };
    println!("seed {}: {summary}", arguments.seed);
    Ok(if good {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
