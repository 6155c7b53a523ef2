//! Random requests in virtual time.

use super::scenario::{mostly_rejected, scenario};
use super::world::run;
use proptest::prelude::*;

/// The number of cases. `PROPTEST_CASES` changes it.
const CASES: u32 = 3_000;

proptest! {
    #![proptest_config(ProptestConfig {
        cases: std::env::var("PROPTEST_CASES").ok().and_then(|n| n.parse().ok()).unwrap_or(CASES),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// Proves that for any behavior of the leaves, the balancer and the timers, each shard is merged at most once, the
    /// report is consistent with the merged sum, a complete answer contains every shard, and the cutoff and the budgets
    /// are respected.
    #[test]
    fn promises_hold_in_any_order_of_events(scenario in scenario()) {
        prop_assert_eq!(run(&scenario), Ok(()));
    }

    /// Proves that the same holds while a request waits for all shards to reject it, and that it waits no longer.
    #[test]
    fn promises_hold_if_shards_reject_the_request(scenario in mostly_rejected()) {
        prop_assert_eq!(run(&scenario), Ok(()));
    }
}
