//! `quorate bench`: load on clusters and fan-outs that it starts itself, and comparisons with other systems.

mod election;
mod latency;
mod nodes;
mod output;
#[cfg(any(feature = "peers", feature = "rabbitmq"))]
mod peers;
mod pipeline;
mod plot;
mod queue;
mod report;
mod scatter;
mod simulated;
mod timer;

pub use latency::{Latency, Summary};
pub use report::{Accounting, DiskUse, Load, NodeReport, Outage, Phase, Report};

use anyhow::bail;
use clap::{Parser, Subcommand};
use quorate_core::signals::EndSignals;
use quorate_harness::{Server, Usage, clean_command, free_ports, temp_dir};
use std::io::Write as _;
use std::process::ExitCode;

/// Measure speed and recovery on this machine
#[derive(Debug, Parser)]
#[command(
    name = "quorate-bench",
    bin_name = "quorate bench",
    version,
    propagate_version = true,
    disable_help_subcommand = true,
    max_term_width = 110
)]
struct Args {
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t)]
    output: output::Format,
    /// The same as --output json
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    WorkQueue(queue::Experiment),
    Pipeline(pipeline::Pipeline),
    Postgres(queue::postgres::Postgres),
    Election(election::Election),
    Scatter(scatter::Scatter),
    #[cfg(feature = "peers")]
    Etcd(peers::etcd::Etcd),
    #[cfg(feature = "peers")]
    Nats(peers::nats::Nats),
    #[cfg(feature = "rabbitmq")]
    Rabbitmq(peers::rabbitmq::Rabbitmq),
}

/// A measurement that found a broken promise, such as a lost job.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct BrokenPromise(String);

/// Runs the command line of `quorate-bench`. The exit code is 1 if a promise was broken, 2 for wrong usage, and 75 for
/// any other failure.
pub fn main() -> ExitCode {
    let args = Args::parse();
    let format = if args.json {
        output::Format::Json
    } else {
        args.output
    };
    let done = match args.command {
        Command::WorkQueue(command) => command.run(format),
        Command::Pipeline(command) => command.run(format),
        Command::Postgres(command) => command.run(format),
        Command::Election(command) => command.run(format),
        Command::Scatter(command) => command.run(format),
        #[cfg(feature = "peers")]
        Command::Etcd(command) => command.run(format),
        #[cfg(feature = "peers")]
        Command::Nats(command) => command.run(format),
        #[cfg(feature = "rabbitmq")]
        Command::Rabbitmq(command) => command.run(format),
    };
    let Err(error) = done else {
        return ExitCode::SUCCESS;
    };
    let _ = writeln!(std::io::stderr(), "quorate bench: {error:#}");
    ExitCode::from(if error.is::<BrokenPromise>() { 1 } else { 75 })
}

/// Rejects arguments that do not fit together, as clap rejects wrong ones.
fn usage_error(text: impl std::fmt::Display) -> ! {
    <Args as clap::CommandFactory>::command()
        .error(clap::error::ErrorKind::ArgumentConflict, text)
        .exit()
}

/// Runs a measurement on this thread until it ends or a signal arrives. Its servers are killed when it is dropped.
fn block_on<T>(run: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        // By default, a signal would end the process at once and leave its servers running.
        let mut signals = EndSignals::new()?;
        tokio::select! {
            _ = signals.next() => bail!("interrupted"),
            result = run => result,
        }
    })
}
