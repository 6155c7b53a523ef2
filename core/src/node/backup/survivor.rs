//! Turns the data directory of one node into that of a new cluster, after the old one has lost its majority.

use super::restore::{NewCluster, RestoreError, check_clock, rejected, write};
use crate::log::values::{InMemory, Sizes, ValueFiles};
use crate::log::{self, Identity, Log, RealDisk};
use crate::machine::StateMachine;
use crate::node::disk;
use crate::node::repair::owners_in;
use crate::node::start::level;
use crate::planted;
use crate::replica::RestoredState;
use crate::types::{ClusterId, LogIndex, LogTime, NodeId, Term};
use crate::value::Ranges;
use std::path::{Path, PathBuf};

crate::planted_bugs! {
    /// A bug in the recovery from a lost majority.
    {
        /// The files of values are not read, so the new cluster starts with damaged payloads.
        RecoverySkipsValues,
    }
}

/// The directory in which [`Survivor::recover`] prepares the new files.
const STAGED: &str = "recovering";

/// The data directory of a stopped node whose cluster has lost its majority, with the state after all entries of its log. This
/// includes the entries that are not known to be committed, because the lost nodes may have committed them.
#[derive(Debug)]
pub struct Survivor<M: StateMachine> {
    /// The cluster to which it belongs.
    pub cluster: ClusterId,
    /// The number of its node.
    pub node: NodeId,
    /// The term of its last entry. The best survivor has the highest term, and among those the highest index.
    pub term: Term,
    /// The index of its last entry.
    pub index: LogIndex,
    /// The time of its last entry.
    pub time: LogTime,
    dir: PathBuf,
    values: ValueFiles<RealDisk>,
    /// The addresses that the directory lacks.
    lacking: Ranges,
    state: RestoredState<M>,
}

impl<M: StateMachine> Survivor<M> {
    /// Locks a data directory, and checks all its data. It changes only what a start of the node would change.
    ///
    /// # Errors
    /// The directory is in use or corrupt, has no entry, belongs to no cluster or to another state machine, or needs a newer version.
    pub fn open(dir: &Path) -> Result<Self, RestoreError> {
        let survivor = Self::open_with(dir, true)?;
        if survivor.index == LogIndex(0) {
            return Err(rejected(
                dir,
                "has received no data from its cluster; use the directory of another member, or restore a backup",
            ));
        }
        Ok(survivor)
    }

    fn open_with(dir: &Path, has_uncommitted: bool) -> Result<Self, RestoreError> {
        let no_cluster = || {
            rejected(
                dir,
                "belongs to no cluster; name the data directory of a node that was a member, or start the node if this one was already recovered",
            )
        };
        if RealDisk::is_unused(dir)? {
            return Err(no_cluster());
        }
        log::reject_prerelease(dir).map_err(RestoreError)?;
        let disk = RealDisk::open(dir)?;
        let mut identity = Identity::load(&disk, NodeId(0))?.ok_or_else(no_cluster)?;
        let cluster = identity.cluster.ok_or_else(no_cluster)?;
        identity.claim(M::NAME)?;
        let (_, recovered) = Log::open(disk.clone(), &identity, log::SEGMENT_BYTES)?;
        let values = ValueFiles::open(
            disk.clone(),
            recovered.snapshot.as_ref(),
            Sizes::for_memory(0),
        )?;
        let snapshot = recovered
            .snapshot
            .map(|meta| disk::restore::<M, _>(&values, meta, u64::MAX));
        let snapshot = snapshot
            .transpose()
            .map_err(|error| RestoreError(error.to_string()))?;
        let (mut entries, commit) = (recovered.boot.entries, recovered.boot.hard_state.commit);
        entries.retain(|it| has_uncommitted || it.index <= commit);
        let state = RestoredState::replay(snapshot, entries, level::<M>()).map_err(RestoreError)?;
        if !planted::is_active(Bug::RecoverySkipsValues) {
            for check in values.checks(None) {
                values.check(&check);
            }
        }
        let (index, term) = state.position();
        Ok(Self {
            cluster,
            node: identity.node,
            term,
            index,
            time: state.time(),
            dir: dir.to_owned(),
            lacking: values.beyond_repair(),
            values,
            state,
        })
    }

    /// Fails if a job or a run needs data that is damaged in this directory.
    ///
    /// # Errors
    /// The error names the files and the jobs.
    pub fn check_intact(&self) -> Result<(), RestoreError> {
        let machine = self.state.machine();
        if self.lacking.is_empty() || machine.owners_of(&self.lacking).is_empty() {
            return Ok(());
        }
        let problem = format!(
            "has damaged data of {} ({}); keep the directories of all other nodes, and name one with --repair-from. Without a good copy, --accept-damage gives that data up",
            owners_in(machine, &self.lacking),
            self.values.damage().join("; ")
        );
        Err(rejected(&self.dir, &problem))
    }

    /// Replaces damaged data with the copies in the directory of another stopped node, as two running nodes would.
    ///
    /// # Errors
    /// The errors of [`Survivor::open`] for that directory, it belongs to another cluster, or the disk is full or fails.
    pub fn repair_from(&mut self, dir: &Path) -> Result<(), RestoreError> {
        // An entry that another leader has replaced would put other bytes at the same addresses.
        let other = Self::open_with(dir, false)?;
        if other.cluster != self.cluster {
            return Err(rejected(
                dir,
                "belongs to another cluster; name the directory of a member",
            ));
        }
        let recent = other.state.machine().values().map(|it| it.recent().clone());
        let theirs = InMemory {
            recent: recent.unwrap_or_default(),
            ..InMemory::default()
        };
        let mut fetch = |_, wanted: &Ranges| Some(other.values.find(&theirs, wanted));
        // The second round also stores the copies that have many gaps.
        for _ in 0..2 {
            let left = self
                .values
                .repair(&InMemory::default(), &[other.node], &mut fetch)?;
            if left.is_full {
                return Err(rejected(
                    &self.dir,
                    "has no space for the repair; move it to a larger volume",
                ));
            }
        }
        self.lacking = self.values.beyond_repair();
        Ok(())
    }

    /// Turns the directory into the data directory of a new cluster, as [`restore`](super::restore()) does. Every write that this node has not
    /// stored is lost. Returns the new cluster, and the subdirectory to which the old files were moved.
    ///
    /// # Errors
    /// A payload or a result is damaged, the clock of this host is behind the state, or the disk is full or fails.
    pub fn recover(self) -> Result<(NewCluster, PathBuf), RestoreError> {
        self.check_intact()?;
        self.recover_with_damage()
    }

    /// Like [`Survivor::recover`], but damaged values are lost.
    ///
    /// # Errors
    /// The other errors of that function.
    pub fn recover_with_damage(self) -> Result<(NewCluster, PathBuf), RestoreError> {
        check_clock(self.time)?;
        let (staged, old) = (
            self.dir.join(STAGED),
            self.dir.join(format!("old-{}", self.cluster)),
        );
        // An interrupted recovery leaves the staging directory behind. If the removal fails, `write` fails too and reports it.
        let _ = std::fs::remove_dir_all(&staged);
        let new = write(
            self.state,
            self.time,
            (&RealDisk::open(&staged)?, self.node),
            Some(self.values.disk()),
            &self.lacking,
            std::iter::empty(),
        )?;
        self.values.disk().replace_files(&staged, &old)?;
        let _ = std::fs::remove_dir_all(&staged);
        Ok((new, old))
    }
}
