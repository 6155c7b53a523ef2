//! The result of a run.

use super::ledger::Violation;
use std::collections::BTreeMap;
use std::fmt;

/// The result of one run.
#[derive(Clone, Debug)]
pub struct Report {
    /// The seed of the run.
    pub seed: u64,
    /// Further arguments that `simulate` needs to replay the run.
    pub replay: &'static str,
    /// The faults that the seed determines.
    pub faults: String,
    /// Hash over every input and output, if requested.
    pub trace: Option<u64>,
    /// Number of simulated events.
    pub steps: u64,
    /// Number of operations by kind. The last one is the most important.
    pub summary: Vec<(&'static str, u64)>,
    /// Number of faults and other events by kind. This shows which faults occurred.
    pub counts: BTreeMap<&'static str, u64>,
    /// Broken promises.
    pub violations: Vec<Violation>,
}

impl Report {
    /// Returns the number of the most important operations.
    pub fn done(&self) -> u64 {
        self.summary.last().map_or(0, |(_, count)| *count)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}: {} steps", self.seed, self.steps)?;
        for (what, count) in &self.summary {
            write!(f, ", {count} {what}")?;
        }
        writeln!(f)?;
        writeln!(f, "  faults: {}", self.faults)?;
        writeln!(f, "  counts: {:?}", self.counts)?;
        for violation in &self.violations {
            writeln!(f, "  {} broken: {}", violation.promise, violation.what)?;
        }
        write!(
            f,
            "  replay: cargo run -p quorate-sim -- {}--seed {}",
            self.replay, self.seed
        )
    }
}
