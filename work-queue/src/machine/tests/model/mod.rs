//! Compares the machine with the naive model, over random sequences of commands with time, expiry, batches, retries,
//! dependencies, schedules, and snapshots that are restored midway. Guards P5 to P8 and P15 to P23 for the machine: it must do
//! only what the model allows.

mod cache;
mod naive;
mod outages;
mod pair;
mod pipelines;
mod rules;
mod sharing;
mod steps;
mod temporary;
mod values;

use pair::Pair;
use proptest::prelude::*;
use quorate_core::machine::StateMachine as _;
use steps::{Step, step, step_of_outage};

proptest! {
    #![proptest_config(ProptestConfig { cases: if cfg!(debug_assertions) { 150 } else { 2_000 }, max_shrink_iters: 20_000, ..ProptestConfig::default() })]

    #[test]
    fn the_machine_does_what_the_naive_model_does(steps in prop::collection::vec(step(), 1..120)) {
        check(steps);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: if cfg!(debug_assertions) { 40 } else { 2_000 }, max_shrink_iters: 20_000, ..ProptestConfig::default() })]

    #[test]
    fn the_machine_does_what_the_naive_model_does_in_an_outage(steps in prop::collection::vec(step_of_outage(), 40..120)) {
        check(steps);
    }
}

fn check(steps: Vec<Step>) {
    let mut pair = Pair::new();
    for step in &steps {
        pair.step(step);
    }
    // A restored machine behaves the same, because the snapshot contains everything that matters.
    let copy = pair.rig.restored(100);
    assert_eq!(copy.digest(1), pair.rig.machine.digest(1));
    assert_eq!(copy.next_deadline(), pair.rig.machine.next_deadline());
    assert_eq!(&copy.index, &pair.rig.machine.index);
    assert_eq!(&copy.dependents, &pair.rig.machine.dependents);
    assert_eq!(&copy.usage, &pair.rig.machine.usage);
    assert_eq!(&copy.alarms, &pair.rig.machine.alarms);
    assert_eq!(copy.memory_bytes(), pair.rig.machine.memory_bytes());
    assert_eq!(copy.footprint, pair.rig.machine.footprint);
}

/// Proves that the checks of the model can fail: they detect each planted bug of the machine. The remaining bugs are in
/// the decisions of the leader, which the model does not cover.
#[cfg(feature = "planted-bugs")]
#[test]
fn each_planted_bug_of_the_machine_is_found() {
    use super::super::planted::Bug;
    use super::seeds::assert_detected;
    let of_pipelines = [
        Bug::ItemLostAfterRetry,
        Bug::RouteIgnored,
        Bug::EmittedAgain,
        Bug::DeadJobLeftBehind,
        Bug::RunJoinedTwice,
        Bug::ReduceOutOfOrder,
    ];
    let cases = prop::collection::vec(step(), 100..120);
    // Random steps rarely give one lease two checkpoints.
    let with_checkpoints = (&cases).prop_map(|steps| {
        let pair = |(at, step)| [step, Step::Checkpoint(at, 2), Step::Checkpoint(at, 1)];
        Vec::from_iter(steps.into_iter().enumerate().flat_map(pair))
    });
    let outages = prop::collection::vec(step_of_outage(), 100..120);
    for bug in Bug::ALL {
        match bug {
            Bug::ExpiryTooEarly | Bug::HistoriesKept => {}
            Bug::LastAttemptShared => assert_detected(bug, &outages, check),
            Bug::CheckpointGoesBack => assert_detected(bug, &with_checkpoints, check),
            Bug::InputJoinedEarly => {
                assert_detected(bug, &pipelines::case_of_level_3(), pipelines::check);
            }
            _ if of_pipelines.contains(bug) => {
                assert_detected(bug, &pipelines::case(), pipelines::check);
            }
            _ => assert_detected(bug, &cases, check),
        }
    }
}
