//! Replays the generated cases that detect planted bugs, because a search for them takes minutes.
//!
//! `seeds.txt` has the seed of one such case for each bug. If a change of the generator makes a seed useless, the test searches
//! for another one, and prints it (`--nocapture`).

use proptest::strategy::{Strategy, ValueTree as _};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use quorate_core::planted;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The path of the stored seeds, from the top directory.
const SEEDS_PATH: &str = "work-queue/src/machine/tests/seeds.txt";
/// The maximum number of cases in the search for one bug.
const CASES_MAX: u64 = 20_000;

fn stored_seed(bug: &str) -> Option<u64> {
    // The file is not compiled in, so that a new seed needs no new build.
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/machine/tests/seeds.txt");
    let text = std::fs::read_to_string(path).unwrap();
    let mut lines = text.lines();
    lines.find_map(|line| line.strip_prefix(bug)?.strip_prefix(' ')?.parse().ok())
}

fn generate<S: Strategy>(cases: &S, seed: u64) -> S::Value {
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    cases.new_tree(&mut runner).unwrap().current()
}

/// Asserts that there is a case for which `check` panics with the bug, and returns without it.
pub(super) fn assert_detected<B: Debug + 'static, S: Strategy>(
    bug: &'static B,
    cases: &S,
    check: impl Fn(S::Value),
) {
    let fails = |seed: u64| {
        let case = generate(cases, seed);
        catch_unwind(AssertUnwindSafe(|| check(case))).is_err()
    };
    let stored = stored_seed(&format!("{bug:?}"));
    let mut seeds = stored.into_iter().chain(0..CASES_MAX);
    let found = seeds.find(|seed| planted::with(bug, || fails(*seed)));
    let seed = found.unwrap_or_else(|| panic!("no case detects {bug:?}"));
    assert!(
        !fails(seed),
        "the case with seed {seed} also fails without {bug:?}"
    );
    if found != stored {
        println!("store in {SEEDS_PATH} {bug:?} {seed}");
    }
}
