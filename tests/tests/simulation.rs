//! Proves that the seed determines a simulated cluster completely. `make test` also runs many seeds with the program
//! `simulate`, and checks the promises and the planted bugs.

use quorate_tests::sim::{Options, Run, corpus, holders, run, run_election, run_in_store};
use std::path::Path;

#[test]
fn a_run_is_a_function_of_its_seed() {
    let options = Options {
        faulty_ms: 2_000,
        trace: true,
        ..Options::default()
    };
    let of_holders = holders::IS_REPRODUCIBLE.then_some(holders::run as Run);
    for run in [run as Run, run_election, run_in_store]
        .into_iter()
        .chain(of_holders)
    {
        let traces: Vec<_> = (1..=4).map(|seed| run(seed, options).trace).collect();
        let again: Vec<_> = (1..=4).map(|seed| run(seed, options).trace).collect();
        assert_eq!(traces, again, "equal seeds must give equal traces");
        let different: std::collections::BTreeSet<_> = traces.iter().collect();
        assert_eq!(
            different.len(),
            4,
            "different seeds must give different traces"
        );
    }
}

#[test]
fn stored_data_leads_to_the_recorded_states() {
    corpus::check(&Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus")).unwrap();
}
