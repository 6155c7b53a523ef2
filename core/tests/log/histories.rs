//! Compares random histories of writes, snapshots, full disks, failures, crashes and power cuts with a simple model.
//! The recovered state is always the last synced one, or the one that was being synced when the fault occurred. No
//! fault is reported as corruption unless synced bytes are damaged.

use crate::log::common::*;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use quorate_core::log::sim::{Faults, SimDisk};
use quorate_core::log::{Log, LogError, LogTail, Recovered, SnapshotWriter};
use quorate_core::replica::{HardState, LogEntry, LogWrite, SnapshotMeta};
use quorate_core::types::LogIndex;

/// A simple model of the content of a log.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    hard: HardState,
    snapshot: Option<SnapshotMeta>,
    entries: Vec<LogEntry>,
}

impl Model {
    fn base(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |meta| meta.index.0)
    }

    fn last(&self) -> u64 {
        self.base() + self.entries.len() as u64
    }

    fn term_of(&self, index: u64) -> u64 {
        match &self.snapshot {
            Some(meta) if meta.index.0 == index => meta.term.0,
            _ => {
                let at = usize::try_from(index - self.base() - 1).unwrap();
                self.entries[at].term.0
            }
        }
    }

    fn apply(&mut self, write: &LogWrite) {
        if let Some(meta) = &write.snapshot {
            self.entries
                .retain(|entry| entry.index > meta.index && !write.restart);
            self.snapshot = Some(meta.clone());
        }
        if let Some(hard) = write.hard_state {
            self.hard = hard;
        }
        for entry in &write.entries {
            self.entries.retain(|old| old.index < entry.index);
            self.entries.push(entry.clone());
        }
    }

    fn of(found: &Recovered) -> Self {
        Self {
            hard: found.boot.hard_state,
            snapshot: found.snapshot.clone(),
            entries: found.boot.entries.clone(),
        }
    }
}

/// One step. Numbers are reduced to the valid range.
#[derive(Clone, Debug)]
enum Step {
    Append {
        count: u64,
        bytes: usize,
        new_term: bool,
    },
    Overwrite {
        back: u64,
    },
    Commit {
        back: u64,
    },
    Snapshot {
        back: u64,
    },
    Install {
        ahead: u64,
    },
    Sync,
    Close,
    Full {
        room: u64,
    },
    FailSync {
        nth: u32,
    },
    FailWrite,
    PowerOff {
        after: u64,
    },
    Kill,
    Crash {
        seed: u64,
    },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        8 => (1..4_u64, 0..700_usize, any::<bool>())
            .prop_map(|(count, bytes, new_term)| Step::Append { count, bytes, new_term }),
        3 => (0..6_u64).prop_map(|back| Step::Overwrite { back }),
        4 => (0..4_u64).prop_map(|back| Step::Commit { back }),
        3 => (0..3_u64).prop_map(|back| Step::Snapshot { back }),
        1 => (0..5_u64).prop_map(|ahead| Step::Install { ahead }),
        10 => Just(Step::Sync),
        1 => Just(Step::Close),
        1 => (0..600_u64).prop_map(|room| Step::Full { room }),
        1 => (0..3_u32).prop_map(|nth| Step::FailSync { nth }),
        1 => Just(Step::FailWrite),
        3 => (0..16_u64).prop_map(|after| Step::PowerOff { after }),
        1 => Just(Step::Kill),
        3 => any::<u64>().prop_map(|seed| Step::Crash { seed }),
    ];
    proptest::collection::vec(step, 1..60)
}

/// The number of occurrences of each event, so that a test can require all of them.
#[derive(Clone, Copy, Debug, Default)]
struct EventCounts {
    cut: u32,
    closed: u32,
    full: u32,
    died: u32,
    ahead: u32,
    behind: u32,
    segments_removed: u32,
    overwrites: u32,
    restarts: u32,
}

struct Run {
    disk: SimDisk,
    log: Option<Log<SimDisk>>,
    /// The last synced state.
    durable: Model,
    /// The state after all appended writes.
    current: Model,
    /// Whether a fault has occurred. The disk then contains `durable` or `current`.
    either: bool,
    seen: EventCounts,
}

impl Run {
    fn new() -> Self {
        let disk = formatted();
        let (log, _) = open(&disk);
        Self {
            disk,
            log: Some(log),
            durable: Model::default(),
            current: Model::default(),
            either: false,
            seen: EventCounts::default(),
        }
    }

    fn step(&mut self, step: &Step) {
        match *step {
            Step::Append {
                count,
                bytes,
                new_term,
            } => {
                let first = self.current.last() + 1;
                let term = self.current.hard.term.0.max(1) + u64::from(new_term);
                self.append(first, count, term, bytes);
            }
            Step::Overwrite { back } => {
                let floor = self.current.hard.commit.0.max(self.current.base()) + 1;
                let first = self.current.last().saturating_sub(back).max(floor);
                self.seen.overwrites += u32::from(first <= self.current.last());
                self.append(first, 1, self.current.hard.term.0 + 1, 9);
            }
            Step::Commit { back } => {
                let commit = self.current.last().saturating_sub(back);
                let commit = commit.max(self.current.hard.commit.0);
                let hard = HardState {
                    commit: LogIndex(commit),
                    ..self.current.hard
                };
                self.write(&LogWrite {
                    hard_state: Some(hard),
                    ..LogWrite::default()
                });
            }
            Step::Snapshot { back } => self.snapshot(back),
            Step::Install { ahead } => self.install(ahead),
            Step::Sync => self.sync(),
            Step::Close => {
                if let Some(log) = self.log.take() {
                    match log.close() {
                        Ok(()) => {
                            self.seen.closed += 1;
                            self.durable = self.current.clone();
                        }
                        Err(_) => self.either = true,
                    }
                }
                self.reopen(self.disk.kill());
            }
            Step::Full { room } => self.fill(room),
            Step::FailSync { nth } => {
                // The nth sync from now fails. All syncs before it are performed one by one.
                for _ in 0..nth {
                    self.sync();
                }
                self.faults(Faults {
                    failing_syncs: 1,
                    ..Faults::default()
                });
                self.sync();
            }
            Step::FailWrite => {
                self.faults(Faults {
                    failing_writes: 1,
                    ..Faults::default()
                });
                self.sync();
            }
            Step::PowerOff { after } => self.faults(Faults {
                power_off_after: Some(after),
                ..Faults::default()
            }),
            Step::Kill => self.reopen(self.disk.kill()),
            Step::Crash { seed } => self.reopen(self.disk.crash(seed)),
        }
    }

    fn faults(&self, faults: Faults) {
        self.disk.set_faults(faults);
    }

    fn append(&mut self, first: u64, count: u64, term: u64, bytes: usize) {
        let vote = if term == self.current.hard.term.0 {
            self.current.hard.vote.0
        } else {
            1
        };
        self.write(&LogWrite {
            hard_state: Some(hard(term, vote, self.current.hard.commit.0)),
            entries: (first..first + count)
                .map(|index| {
                    // Some entries contain zeros, which look like sectors that were never written.
                    entry(index, term, &vec![u8::try_from(index % 3).unwrap(); bytes])
                })
                .collect(),
            ..LogWrite::default()
        });
    }

    fn snapshot(&mut self, back: u64) {
        let index = self.current.hard.commit.0.saturating_sub(back);
        if index <= self.current.base() {
            return;
        }
        let meta = meta(index, self.current.term_of(index));
        if self.store(&meta) {
            self.write(&rebase(&meta, false));
        }
    }

    fn install(&mut self, ahead: u64) {
        let index = self.current.hard.commit.0 + 1 + ahead;
        let term = self.current.hard.term.0 + 1;
        let meta = meta(index, term);
        if self.store(&meta) {
            self.seen.restarts += 1;
            self.write(&LogWrite {
                hard_state: Some(hard(term, 0, index)),
                ..rebase(&meta, true)
            });
        }
    }

    fn store(&mut self, meta: &SnapshotMeta) -> bool {
        let store = || {
            let mut writer = SnapshotWriter::begin(self.disk.clone(), meta.clone())?;
            writer.slice(&[7; 50])?;
            writer.finish()
        };
        let stored: Result<_, LogError> = store();
        if stored.is_err() {
            // A disk failure ends the process, as in a node.
            self.died();
        }
        stored.is_ok()
    }

    fn write(&mut self, write: &LogWrite) {
        let Some(log) = &mut self.log else { return };
        match log.append(write) {
            Ok(()) => self.current.apply(write),
            Err(error) => {
                assert!(!matches!(error, LogError::Invalid { .. }), "{error}");
                self.died();
            }
        }
    }

    fn sync(&mut self) {
        let Some(log) = &mut self.log else { return };
        let before = segments(&self.disk);
        match log.sync() {
            Ok(()) => {
                self.durable = self.current.clone();
                self.seen.segments_removed += u32::from(segments(&self.disk) < before);
            }
            Err(LogError::Full { .. }) => self.seen.full += 1,
            Err(_) => self.died(),
        }
    }

    fn fill(&mut self, room: u64) {
        self.faults(Faults {
            capacity: Some(self.disk.used() + room),
            ..Faults::default()
        });
        self.sync();
        self.faults(Faults::default());
        self.sync();
    }

    /// Ends the process after a failed call. The next start shows the content of the disk.
    fn died(&mut self) {
        self.seen.died += 1;
        self.log = None;
        self.either = true;
    }

    fn reopen(&mut self, disk: SimDisk) {
        self.log = None;
        self.disk = disk;
        // The power can fail at any step while the log is opened.
        for steps in 0..14 {
            let interrupted = self.disk.kill();
            interrupted.set_faults(Faults {
                power_off_after: Some(steps),
                ..Faults::default()
            });
            let _ = try_open(&interrupted);
            let found = open(&interrupted.crash(steps * 31)).1;
            self.check(&found, self.either);
        }
        let (log, found) = open(&self.disk);
        self.check(&found, self.either);
        match found.tail {
            LogTail::Torn { .. } => self.seen.cut += 1,
            LogTail::Whole => {}
            LogTail::Corrupt { .. } => panic!("a crash was taken for damage: {found:?}"),
        }
        let found = Model::of(&found);
        if self.either && self.durable != self.current {
            self.seen.ahead += u32::from(found == self.current);
            self.seen.behind += u32::from(found == self.durable);
        }
        self.durable = found.clone();
        self.current = found;
        self.either = false;
        self.log = Some(log);
    }

    fn check(&self, found: &Recovered, either: bool) {
        let found = Model::of(found);
        assert!(
            found == self.durable || (either && found == self.current),
            "found {found:?}\nsynced {:?}\nappended {:?}",
            self.durable,
            self.current
        );
    }
}

fn run(steps: &[Step]) -> EventCounts {
    let mut run = Run::new();
    for step in steps {
        if run.log.is_none() && !matches!(step, Step::Kill | Step::Crash { .. }) {
            continue;
        }
        run.step(step);
    }
    let seed = steps.len() as u64;
    run.reopen(run.disk.crash(seed));
    run.reopen(run.disk.crash(seed + 1));
    run.seen
}

proptest! {
    #[test]
    fn synced_data_is_recovered_after_every_fault(steps in steps()) {
        run(&steps);
    }
}

#[test]
fn the_histories_cover_every_fault() {
    // The seeds are fixed, so that the assertion below cannot fail by chance.
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let mut total = [0; 9];
    for _ in 0..200 {
        let steps = steps().new_tree(&mut runner).unwrap().current();
        let seen = run(&steps);
        let each = [
            seen.cut,
            seen.closed,
            seen.full,
            seen.died,
            seen.ahead,
            seen.behind,
            seen.segments_removed,
            seen.overwrites,
            seen.restarts,
        ];
        for (total, seen) in total.iter_mut().zip(each) {
            *total += seen;
        }
    }
    assert!(total.iter().all(|seen| *seen > 5), "{total:?}");
}
