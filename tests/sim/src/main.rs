//! Runs simulated clusters: one seed in detail, many seeds, or each planted bug until it is detected.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command")]

use clap::Parser;
use quorate_sim::{Options, Pattern, Run, Sweep, corpus, holders};
use std::path::PathBuf;
use std::process::ExitCode;

/// Run seeds of the cluster simulation and report broken promises; exits with 1 if there are any
#[derive(Parser)]
struct Arguments {
    /// The pattern of the simulated cluster
    #[arg(long, value_enum, default_value_t = Pattern::Queue)]
    pattern: Pattern,
    /// Run only this seed, twice, and compare the traces
    #[arg(long)]
    seed: Option<u64>,
    /// First seed of a range
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Number of seeds
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Milliseconds of simulated time with faults
    #[arg(long, default_value_t = Options::default().faulty_ms)]
    faulty_ms: u64,
    /// Number of seeds that run in parallel
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Record the corpus of stored data again in this directory
    #[arg(long, value_name = "DIR")]
    corpus: Option<PathBuf>,
    /// Activate each planted bug in turn; exits with 1 unless each is detected within the seeds
    #[cfg(feature = "planted-bugs")]
    #[arg(long)]
    planted: bool,
    /// Activate only the planted bugs with these names
    #[cfg(feature = "planted-bugs")]
    #[arg(long, value_name = "BUG", num_args = 1.., requires = "planted")]
    only: Vec<String>,
}

fn main() -> ExitCode {
    ExitCode::from(u8::from(!passes(&Arguments::parse())))
}

fn passes(arguments: &Arguments) -> bool {
    let options = Options {
        faulty_ms: arguments.faulty_ms,
        ..Options::default()
    };
    if arguments.pattern == Pattern::Holders && !holders::IS_REPRODUCIBLE {
        eprintln!(
            "a seed does not reproduce its run in this build; unset RUSTFLAGS, or add `--cfg tokio_unstable` to it"
        );
    }
    let sweep = Sweep {
        pattern: arguments.pattern,
        seeds: arguments.from..arguments.from.saturating_add(arguments.seeds),
        options,
        jobs: arguments.jobs,
    };
    #[cfg(feature = "planted-bugs")]
    if arguments.planted {
        return sweep.detects_planted_bugs(&arguments.only);
    }
    if let Some(dir) = &arguments.corpus {
        let recorded = corpus::record(dir);
        return recorded.inspect_err(|error| println!("{error:#}")).is_ok();
    }
    match arguments.seed {
        Some(seed) => once(arguments.pattern.run(), seed, options),
        None => sweep.keeps_promises(),
    }
}

fn once(run: Run, seed: u64, options: Options) -> bool {
    let options = Options {
        trace: true,
        ..options
    };
    let (first, second) = (run(seed, options), run(seed, options));
    println!("{first}");
    if first.trace != second.trace {
        println!(
            "not deterministic: the traces of two runs are {:016x?} and {:016x?}",
            first.trace, second.trace
        );
        return false;
    }
    first.violations.is_empty()
}
