//! The simulations that can be selected.

use crate::{Run, holders, run, run_disks, run_election, run_in_store, store_election, storms};

/// A pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Pattern {
    /// The work queue
    Queue,
    /// The work queue with its log in a database
    QueueInStore,
    /// The work queue on small and unreliable disks
    Disks,
    /// The work queue with little memory, whose jobs all fail for a while
    Storms,
    /// Leader election
    Election,
    /// Leader election in a store, without a cluster
    Stores,
    /// The producers, workers, candidates and sidecars that users run
    Holders,
}

impl Pattern {
    /// Returns the simulation of this pattern.
    pub fn run(self) -> Run {
        match self {
            Self::Queue => run,
            Self::QueueInStore => run_in_store,
            Self::Disks => run_disks,
            Self::Storms => storms::run,
            Self::Election => run_election,
            Self::Stores => store_election::run,
            Self::Holders => holders::run,
        }
    }
}
