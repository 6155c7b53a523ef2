//! Simulated clusters. They use all processors, so they are apart from the tests with a real clock. `make test-full` and `make soak` run
//! more seeds with the program `simulate`.

use quorate_sim::{Options, Pattern, Sweep, corpus};
use std::path::Path;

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
                assert!(sweep($pattern, SEARCHED_SEEDS).detects_planted_bugs(&[]));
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
fn stored_data_leads_to_the_recorded_states() {
    corpus::check(&Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus")).unwrap();
}
