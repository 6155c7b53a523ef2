//! Simulated clusters. They use all processors, so they are apart from the tests with a real clock. `make test-full` and `make soak` run
//! more seeds with the program `simulate`.

use quorate_leader_election::machine::ElectionStateMachine;
use quorate_sim::{Options, Pattern, Sweep, corpus};
use quorate_work_queue::machine::QueueStateMachine;
use quorate_work_queue::machine::planted::Bug;
use std::io;
use std::path::{Path, PathBuf};

/// A bug whose known seed no longer detects it is searched in this number of seeds.
const SEARCHED_SEEDS: u64 = 2_000;

fn sweep(pattern: Pattern, seeds: u64) -> Sweep {
    Sweep {
        pattern,
        seeds: 1..seeds + 1,
        options: Options::default(),
        jobs: 2,
    }
}

/// Returns whether the model test of the queue's machine has a known case for this bug. That is much shorter than a simulation.
fn has_model_case(bug: &str) -> bool {
    let mut bugs = Bug::ALL.iter().filter(|it| **it != Bug::ExpiryTooEarly);
    bugs.any(|it| format!("{it:?}") == bug)
}

fn assert_detects(pattern: Pattern, is_selected: impl Fn(&str) -> bool) {
    let bugs: Vec<_> = pattern
        .planted_bugs()
        .filter(|bug| is_selected(bug))
        .collect();
    assert!(sweep(pattern, SEARCHED_SEEDS).detects_planted_bugs(&bugs));
}

fn assert_seeds_determine_runs(pattern: Pattern) {
    let options = Options {
        faulty_ms: 2_000,
        trace: true,
        ..Options::default()
    };
    let run = || [1, 2, 3, 4].map(|seed| pattern.run()(seed, options).trace);
    let traces = run();
    assert_eq!(traces, run(), "equal seeds must give equal traces");
    let different = std::collections::BTreeSet::from(traces);
    assert_eq!(
        different.len(),
        4,
        "different seeds must give different traces"
    );
}

macro_rules! simulation {
    ($name:ident, $pattern:expr, seeds = $seeds:expr $(, #[$replay:meta])?) => {
        mod $name {
            use super::*;

            #[test]
            fn the_promises_hold() {
                assert!(sweep($pattern, $seeds).keeps_promises());
            }

            #[test]
            $(#[$replay])?
            fn each_planted_bug_is_detected() {
                let is_queue = matches!($pattern, Pattern::Queue);
                assert_detects($pattern, |bug| !(is_queue && has_model_case(bug)));
            }

            #[test]
            $(#[$replay])?
            fn a_run_is_a_function_of_its_seed() {
                assert_seeds_determine_runs($pattern);
            }
        }
    };
}

simulation!(queue, Pattern::Queue, seeds = 20);
simulation!(disks, Pattern::Disks, seeds = 16);
simulation!(storms, Pattern::Storms, seeds = 16);
simulation!(queue_in_store, Pattern::QueueInStore, seeds = 8);
simulation!(election, Pattern::Election, seeds = 60);
simulation!(stores, Pattern::Stores, seeds = 50);
simulation!(
    holders,
    Pattern::Holders,
    seeds = 24,
    #[cfg_attr(not(tokio_unstable), ignore = "needs `--cfg tokio_unstable` in RUSTFLAGS")]
);

#[test]
#[ignore = "takes long; `make test ALL=1` runs it"]
fn the_simulation_also_detects_the_bugs_of_the_queue_machine() {
    assert_detects(Pattern::Queue, has_model_case);
}

/// In these storms, dead letters or the dead jobs of a batch fill the memory.
#[test]
fn the_storms_that_have_found_bugs_keep_the_promises() {
    for seed in [17, 37, 444] {
        let report = Pattern::Storms.run()(seed, Options::default());
        assert!(report.violations.is_empty(), "{report}");
    }
}

#[test]
fn stored_data_leads_to_the_recorded_states() {
    corpus::check(&Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus")).unwrap();
}

/// Returns the data directories below a directory, in the order of their paths.
fn data_directories(dir: &Path) -> io::Result<Vec<PathBuf>> {
    if dir.join("identity").is_file() {
        return Ok(vec![dir.to_owned()]);
    }
    let mut found = Vec::new();
    for entry in dir.read_dir()? {
        let child = entry?.path();
        if child.is_dir() {
            found.extend(data_directories(&child)?);
        }
    }
    found.sort();
    Ok(found)
}

/// `states.txt` has the index and the state hash that version 0.1.3 or the release itself has computed from each directory.
#[test]
fn the_data_of_the_releases_leads_to_the_recorded_states() {
    for release in ["0.1.0", "0.1.1", "0.1.2", "0.1.3"] {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("corpus/{release}"));
        let mut states = String::new();
        for dir in data_directories(&root).unwrap() {
            let name = dir.strip_prefix(&root).unwrap().to_str().unwrap();
            let replay = if name.contains("leader-election") {
                corpus::replay::<ElectionStateMachine>
            } else {
                corpus::replay::<QueueStateMachine>
            };
            let state = replay(&corpus::read(&dir).unwrap()).unwrap();
            states.extend([name, " ", &state]);
        }
        let recorded = std::fs::read_to_string(root.join("states.txt")).unwrap_or_default();
        assert!(states == recorded, "{release} now leads to:\n{states}");
    }
}
