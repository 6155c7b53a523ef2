//! Checks that the simulations detect the planted bugs.

use crate::{Options, Pattern, Sweep};
use quorate_core::lock;
use quorate_core::replica::{MembersBug, PodsBug};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A planted bug and its name.
type Known = (String, &'static (dyn std::any::Any + Sync));

/// Returns the bugs that the simulation of a pattern can reach. The other ones need a coincidence that would take thousands
/// of seeds, and the tests of the replica and of the state machines create it directly.
fn known(pattern: Pattern) -> Vec<Known> {
    use crate::election::planted as client;
    use quorate_core::{next_level, planted as core, value};
    use quorate_leader_election::machine::planted as election;
    use quorate_leader_election::store::rules::planted as stores;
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
            .chain(except(&[], &[core::Bug::OutdatedStateRead]))
            .chain(except(&[], value::Bug::ALL))
            .chain(except(&[], value::AdoptionBug::ALL))
            .chain(except(
                &[
                    queue::Bug::ExpiryIgnoresExtension,
                    queue::Bug::HistoriesKept,
                    queue::Bug::LastAttemptShared,
                ],
                queue::Bug::ALL,
            ))
            .collect(),
        Pattern::Election => bugs
            .chain(except(
                &[core::Bug::HashCoversTexts, core::Bug::OutdatedStateRead],
                core::Bug::ALL,
            ))
            .chain(except(
                &[election::Bug::LeftForGoodForgotten],
                election::Bug::ALL,
            ))
            .chain(except(&[], client::Bug::ALL))
            .collect(),
        Pattern::QueueInStore => except(&[], quorate_core::replica::store::Bug::ALL)
            .chain(except(&[], &[core::Bug::AckWithoutRound]))
            .collect(),
        Pattern::Disks => except(&[], value::DiskBug::ALL).collect(),
        Pattern::Storms => except(
            &[],
            &[queue::Bug::HistoriesKept, queue::Bug::LastAttemptShared],
        )
        .collect(),
        Pattern::Stores => except(&[], stores::Bug::ALL).collect(),
        Pattern::Holders => except(&[], quorate_work_queue::planted::Bug::ALL)
            .chain(except(&[], quorate_leader_election::planted::Bug::ALL))
            .collect(),
    }
}

/// A seed for each bug that seed 1 does not detect. They are tried first, so a seed that no longer
/// detects its bug only costs time. The output then shows the seed to enter here.
const DETECTING_SEEDS: &[(Pattern, &str, u64)] = &[
    (Pattern::Queue, "AgeingIgnored", 2),
    (Pattern::Queue, "BatchCancellationLost", 2),
    (Pattern::Queue, "BothCopiesRecorded", 6),
    (Pattern::Queue, "CommandNotGated", 9),
    (Pattern::Queue, "CompactionNotSynced", 7),
    (Pattern::Queue, "CycleAccepted", 2),
    (Pattern::Queue, "DeadlineOrderIgnored", 16),
    (Pattern::Queue, "DeletionLost", 2),
    (Pattern::Queue, "DrainNeverEnds", 3),
    (Pattern::Queue, "DryRunMoves", 2),
    (Pattern::Queue, "EmittedAgain", 2),
    (Pattern::Queue, "FilterIgnored", 2),
    (Pattern::Queue, "FoundByLength", 3),
    (Pattern::Queue, "InputJoinedEarly", 18),
    (Pattern::Queue, "InstalledWithoutValues", 2),
    (Pattern::Queue, "KeptRowsForgotten", 2),
    (Pattern::Queue, "KeyFreedEarly", 3),
    (Pattern::Queue, "LiveMemberReplaced", 2),
    (Pattern::Queue, "MetDependencyNamed", 2),
    (Pattern::Queue, "MissedTickRuns", 21),
    (Pattern::Queue, "OutdatedStateRead", 7),
    (Pattern::Queue, "OutgoingVoteDecides", 3),
    (Pattern::Queue, "QuarantinedWorkerServed", 2),
    (Pattern::Queue, "ReclaimedBeforeRecorded", 7),
    (Pattern::Queue, "RemovedNodeVotes", 2),
    (Pattern::Queue, "RetentionOfOtherState", 3),
    (Pattern::Queue, "RetryAfterBatchEnded", 29),
    (Pattern::Queue, "SegmentMoved", 10),
    (Pattern::Queue, "SlotFreedEarly", 3),
    (Pattern::Queue, "StaleTokenAccepted", 37),
    (Pattern::Queue, "TimeoutEndsLease", 2),
    (Pattern::Queue, "TimeoutIgnored", 2),
    (Pattern::Queue, "ValuesNotSynced", 7),
    (Pattern::Disks, "OpenErrorRetried", 28),
    (Pattern::Disks, "WorkIgnoresFollowers", 141),
    (Pattern::Storms, "LastAttemptShared", 2),
    (Pattern::Election, "AckAfterExpiryProposed", 273),
    (Pattern::Election, "AckByOlderRound", 213),
    (Pattern::Election, "AckWithoutRound", 73),
    (Pattern::Election, "AnswerNotGated", 9),
    (Pattern::Election, "BehaviorNotGated", 13),
    (Pattern::Election, "CandidacyIgnored", 46),
    (Pattern::Election, "CommandNotGated", 9),
    (Pattern::Election, "ExpiryCrossesTerm", 183),
    (Pattern::Election, "LeaseBasedReads", 4),
    (Pattern::Election, "LiveMemberReplaced", 6),
    (Pattern::Election, "LossIgnored", 6),
    (Pattern::Election, "LossUntold", 65),
    (Pattern::Election, "NoSeal", 11),
    (Pattern::Election, "RemovedNodeVotes", 4),
    (Pattern::Election, "RoundOfOldMembers", 3),
    (Pattern::Election, "TimeReadAfterAck", 289),
    (Pattern::QueueInStore, "AckWithoutRound", 73),
    (Pattern::QueueInStore, "AppendWithoutEpoch", 2),
    (Pattern::QueueInStore, "CounterNotRaised", 10),
    (Pattern::Stores, "AckOfConflict", 90),
    (Pattern::Stores, "CountsFromBeforeRead", 13),
    (Pattern::Stores, "DriftIgnored", 13),
    (Pattern::Stores, "ForeignIsVacant", 14),
    (Pattern::Stores, "LateAcquisitionLeads", 46),
    (Pattern::Stores, "MissingRecordIsVacant", 68),
    (Pattern::Stores, "OwnByCandidateId", 2),
    (Pattern::Stores, "TokenIgnoresClock", 4),
    (Pattern::Stores, "WaitsOwnTtl", 2),
    (Pattern::Holders, "DelayedHeartbeatsIgnored", 150),
    (Pattern::Holders, "ExitBeforeRelease", 7),
    (Pattern::Holders, "HandlerOutlivesLease", 140),
    (Pattern::Holders, "LeftWhileReliedOn", 77),
    (Pattern::Holders, "TokenOfAnotherLeader", 293),
    (Pattern::Holders, "UnobservedEndIgnored", 49),
    (Pattern::Holders, "ValidityOutlivesDrain", 19),
];

impl Pattern {
    /// Returns the names of the bugs that this simulation must detect.
    pub fn planted_bugs(self) -> impl Iterator<Item = String> {
        known(self).into_iter().map(|(name, _)| name)
    }
}

impl Sweep {
    /// Runs seeds with each bug until a promise is broken, and prints the results. Returns whether each bug was detected by a
    /// seed that passes without it. `only` selects bugs by name, unless it is empty.
    pub fn detects_planted_bugs(&self, only: &[String]) -> bool {
        let mut known = known(self.pattern);
        known.retain(|(name, _)| only.is_empty() || only.contains(name));
        if known.len() < only.len() {
            println!("--only names a bug that this pattern does not have");
            return false;
        }
        let run = self.pattern.run();
        // Many bugs are detected by the same seed.
        let verdicts = Mutex::new(BTreeMap::new());
        let passes = |seed, options: Options| {
            let key = (seed, options.changes_members);
            let verdict = lock(&verdicts).get(&key).copied();
            let verdict = verdict.unwrap_or_else(|| run(seed, options).violations.is_empty());
            lock(&verdicts).insert(key, verdict);
            verdict
        };
        let missed = AtomicUsize::new(0);
        self.in_parallel(known.iter(), |(name, bug)| {
            // Only the bugs of membership need changes. The checker of majorities would hide the checkers of the other bugs.
            let kind = *bug as &dyn std::any::Any;
            let options = Options {
                changes_members: Some(kind.is::<MembersBug>() || kind.is::<PodsBug>()),
                fails_fast: true,
                ..self.options
            };
            let caught = quorate_core::planted::with(*bug, || {
                let mut reports = self.seeds_for(name).map(|seed| run(seed, options));
                reports.find_map(|report| Some((report.seed, report.violations.first()?.promise)))
            });
            match caught {
                Some((seed, promise)) if passes(seed, options) => {
                    println!("{name}: detected with seed {seed} as {promise}");
                    return;
                }
                Some((seed, _)) => {
                    println!("{name}: NOT detected; seed {seed} also fails without it");
                }
                None => println!("{name}: NOT detected by the seeds {:?}", self.seeds),
            }
            missed.fetch_add(1, Ordering::Relaxed);
        });
        let missed = missed.into_inner();
        println!("{} planted bugs, {missed} not detected", known.len());
        missed == 0
    }

    fn seeds_for(&self, bug: &str) -> impl Iterator<Item = u64> {
        let first = DETECTING_SEEDS.iter().find_map(|&(pattern, name, seed)| {
            (pattern == self.pattern && name == bug && self.seeds.contains(&seed)).then_some(seed)
        });
        first.into_iter().chain(self.seeds.clone())
    }
}
