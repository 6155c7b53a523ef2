//! Runs simulated clusters: one seed in detail, many seeds, or each planted bug until it is detected.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command")]

use clap::Parser;
#[cfg(feature = "planted-bugs")]
use quorate_core::replica::{MembersBug, PodsBug};
use quorate_core::{ignore_poison, lock};
use quorate_tests::sim::{
    Options, Report, Run, corpus, holders, run, run_election, run_in_store, store_election,
};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Mutex;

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
    jobs: u64,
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

/// A pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Pattern {
    /// The work queue
    Queue,
    /// The work queue with its log in a database
    QueueInStore,
    /// Leader election
    Election,
    /// Leader election in a store, without a cluster
    Stores,
    /// The producers, workers, candidates and sidecars that users run
    Holders,
}

impl Pattern {
    fn run(self) -> Run {
        match self {
            Self::Queue => run,
            Self::QueueInStore => run_in_store,
            Self::Election => run_election,
            Self::Stores => store_election::run,
            Self::Holders => holders::run,
        }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let options = Options {
        faulty_ms: arguments.faulty_ms,
        ..Options::default()
    };
    if arguments.pattern == Pattern::Holders && !holders::IS_REPRODUCIBLE {
        eprintln!(
            "a seed does not reproduce its run in this build; build with RUSTFLAGS='--cfg tokio_unstable', as `make test` does"
        );
    }
    #[cfg(feature = "planted-bugs")]
    if arguments.planted {
        return planted(&arguments, options);
    }
    if let Some(dir) = &arguments.corpus {
        return match corpus::record(dir) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                println!("{error:#}");
                ExitCode::FAILURE
            }
        };
    }
    match arguments.seed {
        Some(seed) => once(arguments.pattern.run(), seed, options),
        None => many(&arguments, options),
    }
}

fn once(run: Run, seed: u64, options: Options) -> ExitCode {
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
        return ExitCode::FAILURE;
    }
    if first.violations.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// With this number of seeds, every kind of fault occurs.
const SEEDS_FOR_ALL_FAULTS: u64 = 40;

#[derive(Default)]
struct Sum {
    broken: u64,
    steps: u64,
    done: BTreeMap<&'static str, u64>,
    faults: BTreeMap<&'static str, u64>,
}

/// Runs all seeds, every `jobs`-th on the same thread, and prints the runs that broke a promise.
fn many(arguments: &Arguments, options: Options) -> ExitCode {
    let (from, jobs) = (arguments.from, arguments.jobs.max(1));
    let until = from.saturating_add(arguments.seeds);
    let sum = Mutex::new(Sum::default());
    let run = arguments.pattern.run();
    thread_local!(static SEED: Cell<u64> = const { Cell::new(0) });
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        println!("seed {} has caused a panic", SEED.get());
        print(panic);
    }));
    std::thread::scope(|scope| {
        for job in 0..jobs {
            let sum = &sum;
            scope.spawn(move || {
                for seed in (from..until).filter(|seed| seed % jobs == job) {
                    SEED.set(seed);
                    let report = run(seed, options);
                    add(&mut lock(sum), &report);
                }
            });
        }
    });
    let sum = ignore_poison(sum.into_inner());
    println!("faults: {:?}", sum.faults);
    println!("done: {:?}", sum.done);
    println!(
        "{:?}: {} seeds, {} steps: {} broken",
        arguments.pattern, arguments.seeds, sum.steps, sum.broken
    );
    let missing = missing(arguments.pattern, &sum, arguments.seeds);
    if !missing.is_empty() {
        println!("no run had these faults: {}", missing.join(", "));
    }
    if sum.broken == 0 && missing.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Returns the faults that occurred in no run although there were enough seeds for each of them.
fn missing(pattern: Pattern, sum: &Sum, seeds: u64) -> Vec<&'static str> {
    let mut faults = vec![
        "lost responses",
        "crashes",
        "partitions",
        "pauses",
        "power cuts",
        "snapshots",
        "wall jumps",
        "worker crashes",
        "upgrades",
        "rollbacks",
        "forwarded",
        "new members",
        "removed members",
        "lost disks",
    ];
    match pattern {
        Pattern::Election => faults.push("actor pauses"),
        Pattern::QueueInStore => {
            faults = vec![
                "crashes",
                "early takeovers",
                "late calls",
                "lost commits",
                "noticed losses",
                "partitions",
                "pauses",
                "reloads",
                "responses from files",
                "rows",
                "unknown outcomes",
                "uploads",
                "wall jumps",
            ];
        }
        Pattern::Stores => faults = store_election::FAULT_NAMES.to_vec(),
        Pattern::Holders => faults = holders::FAULT_NAMES.to_vec(),
        Pattern::Queue => faults.extend([
            "compactions",
            "interrupted reclamations",
            "interrupted snapshots",
            "interrupted transfers",
            "kept slices",
            "repairs",
            "responses from files",
            "snapshots during migrations",
        ]),
    }
    faults.retain(|fault| seeds >= SEEDS_FOR_ALL_FAULTS && !sum.faults.contains_key(fault));
    faults
}

fn add(sum: &mut Sum, report: &Report) {
    sum.steps += report.steps;
    for (what, count) in &report.summary {
        *sum.done.entry(what).or_default() += count;
    }
    for (what, count) in &report.counts {
        *sum.faults.entry(what).or_default() += count;
    }
    if !report.violations.is_empty() {
        println!("{report}");
        sum.broken += 1;
    }
}

/// A planted bug and its name.
#[cfg(feature = "planted-bugs")]
type Known = (String, &'static (dyn std::any::Any + Sync));

/// Returns the bugs that the simulation of a pattern can reach. The other ones need a coincidence that would take thousands
/// of seeds, and the tests of the replica and of the state machines create it directly.
#[cfg(feature = "planted-bugs")]
fn known(pattern: Pattern) -> Vec<Known> {
    use quorate_core::{next_level, planted as core, value};
    use quorate_leader_election::machine::planted as election;
    use quorate_leader_election::store::rules::planted as stores;
    use quorate_tests::sim::election::planted as client;
    use quorate_work_queue::machine::planted as queue;
    fn except<B: std::fmt::Debug + PartialEq + Sync>(
        unreached: &[B],
        bugs: &'static [B],
    ) -> impl Iterator<Item = Known> {
        let reached = bugs.iter().filter(|bug| !unreached.contains(bug));
        reached.map(|bug| (format!("{bug:?}"), bug as _))
    }
    let bugs = except(&[], next_level::Bug::ALL)
        .chain(except(&[], MembersBug::ALL))
        .chain(except(&[], PodsBug::ALL));
    match pattern {
        Pattern::Queue => bugs
            .chain(except(&[], value::Bug::ALL))
            .chain(except(
                &[queue::Bug::ExpiryIgnoresExtension],
                queue::Bug::ALL,
            ))
            .collect(),
        Pattern::Election => bugs
            .chain(except(&[core::Bug::HashCoversTexts], core::Bug::ALL))
            .chain(except(
                &[election::Bug::LeftForGoodForgotten],
                election::Bug::ALL,
            ))
            .chain(except(&[], client::Bug::ALL))
            .collect(),
        Pattern::QueueInStore => except(&[], quorate_core::replica::store::Bug::ALL)
            .chain(except(&[], &[core::Bug::AckWithoutRound]))
            .collect(),
        Pattern::Stores => except(&[], stores::Bug::ALL).collect(),
        Pattern::Holders => except(&[], quorate_work_queue::planted::Bug::ALL)
            .chain(except(&[], quorate_leader_election::planted::Bug::ALL))
            .collect(),
    }
}

/// Seeds that detect the bugs for which a search from seed 1 takes long. They are tried first, so a seed that no longer
/// detects its bug only costs time. The output then shows the seed to enter here.
#[cfg(feature = "planted-bugs")]
const DETECTING_SEEDS: [(Pattern, &str, u64); 27] = [
    (Pattern::Queue, "CommandNotGated", 9),
    (Pattern::Queue, "CompactionNotSynced", 7),
    (Pattern::Queue, "DeadlineOrderIgnored", 16),
    (Pattern::Queue, "KeptRowsForgotten", 6),
    (Pattern::Queue, "KeyFreedEarly", 3),
    (Pattern::Queue, "MissedTickRuns", 21),
    (Pattern::Queue, "RetryAfterBatchEnded", 29),
    (Pattern::Queue, "StaleTokenAccepted", 37),
    (Pattern::Queue, "ValuesNotSynced", 7),
    (Pattern::Election, "AckAfterExpiryProposed", 273),
    (Pattern::Election, "AckByOlderRound", 213),
    (Pattern::Election, "AnswerNotGated", 9),
    (Pattern::Election, "BehaviorNotGated", 13),
    (Pattern::Election, "CandidacyIgnored", 46),
    (Pattern::Election, "CommandNotGated", 9),
    (Pattern::Election, "ExpiryCrossesTerm", 183),
    (Pattern::Election, "LossUntold", 65),
    (Pattern::Election, "NoSeal", 11),
    (Pattern::Election, "TimeReadAfterAck", 289),
    (Pattern::Stores, "AckOfConflict", 62),
    (Pattern::Stores, "MissingRecordIsVacant", 68),
    (Pattern::Holders, "DelayedHeartbeatsIgnored", 118),
    (Pattern::Holders, "HandlerOutlivesLease", 140),
    (Pattern::Holders, "LeftWhileReliedOn", 77),
    (Pattern::Holders, "TokenOfAnotherLeader", 293),
    (Pattern::Holders, "UnobservedEndIgnored", 49),
    (Pattern::Holders, "ValidityOutlivesDrain", 19),
];

/// Runs seeds with each bug until a promise is broken. A bug is active in one thread, so `jobs` of them run in
/// parallel.
#[cfg(feature = "planted-bugs")]
fn planted(arguments: &Arguments, options: Options) -> ExitCode {
    use std::sync::atomic::{AtomicUsize, Ordering};
    let mut known = known(arguments.pattern);
    let only = &arguments.only;
    known.retain(|(name, _)| only.is_empty() || only.contains(name));
    if known.len() < only.len() {
        println!("--only names a bug that this pattern does not have");
        return ExitCode::FAILURE;
    }
    let run = arguments.pattern.run();
    let (next, missed) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let hunt = || {
        while let Some((name, bug)) = known.get(next.fetch_add(1, Ordering::Relaxed)) {
            // Only the bugs of membership need changes. The checker of majorities would hide the checkers of the other bugs.
            let kind = *bug as &dyn std::any::Any;
            let changes_members = Some(kind.is::<MembersBug>() || kind.is::<PodsBug>());
            let options = Options {
                changes_members,
                ..options
            };
            let seeds = arguments.from..arguments.from.saturating_add(arguments.seeds);
            let first = DETECTING_SEEDS.iter().find_map(|(pattern, known, seed)| {
                let applies = *pattern == arguments.pattern && known == name;
                (applies && seeds.contains(seed)).then_some(*seed)
            });
            let caught = quorate_core::planted::with(*bug, || {
                (first.into_iter().chain(seeds))
                    .map(|seed| run(seed, options))
                    .find_map(|report| Some((report.seed, report.violations.first()?.promise)))
            });
            match caught {
                Some((seed, promise)) if run(seed, options).violations.is_empty() => {
                    println!("{name}: detected with seed {seed} as {promise}");
                    continue;
                }
                Some((seed, _)) => {
                    println!("{name}: NOT detected; seed {seed} also fails without it");
                }
                None => println!("{name}: NOT detected in {} seeds", arguments.seeds),
            }
            missed.fetch_add(1, Ordering::Relaxed);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs.max(1) {
            scope.spawn(hunt);
        }
    });
    let missed = missed.into_inner();
    println!("{} planted bugs, {missed} not detected", known.len());
    if missed == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
