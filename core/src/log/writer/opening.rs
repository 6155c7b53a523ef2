//! Opens a log, and determines whether synced entries may be missing at its end. If so, the tail of the log is *suspect*, which
//! the file `doubt` records.

use super::{Log, LogFiles, SUSPECT_TERM_STEP};
use crate::log::error::LogError;
use crate::log::identity::Identity;
use crate::log::record::GROUP;
use crate::log::sync_watermark::{self, SyncWatermark};
use crate::log::{Disk, DiskFile, files, names, recovery, snapshot};
use crate::replica::{Boot, HardState, LogWrite, SnapshotMeta};
use crate::types::{GroupId, NodeId, Term};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io;

/// The end of a recovered log. Synced entries can be missing only there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogTail {
    /// The log ends with a complete frame at or after the sync watermark. The loss of complete frames after the
    /// watermark would not be detected.
    Whole,
    /// An incomplete frame was removed, because a crash interrupted its write.
    Torn {
        /// The number of removed bytes.
        bytes: u64,
    },
    /// A complete frame with a wrong checksum was removed. It may have been damaged after it was synced, so the tail of the log
    /// is suspect.
    Corrupt {
        /// The number of removed bytes.
        bytes: u64,
    },
}

/// The recovered state of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The data from which the replica starts. The tail is suspect if a corrupt frame was removed now or earlier, and no
    /// write since then had [`clears_suspect_tail`](crate::replica::LogWrite::clears_suspect_tail).
    pub boot: Boot,
    /// The snapshot on which the log is based. Its file is valid.
    pub snapshot: Option<SnapshotMeta>,
    /// The end of the log.
    pub tail: LogTail,
}

/// The content of the file `doubt`.
#[derive(Serialize, Deserialize)]
struct SuspectTail {
    /// The groups whose synced entries may be missing.
    groups: Vec<GroupId>,
}

impl<D: Disk> Log<D> {
    /// Opens the log of a formatted directory. Verifies the whole log, removes a torn tail and unnecessary files, and
    /// makes the recovered state durable.
    ///
    /// # Errors
    /// The log is corrupt or has a newer format, or the disk fails.
    pub fn open(
        disk: D,
        identity: &Identity,
        segment_bytes: u64,
    ) -> Result<(Self, Recovered), LogError> {
        let key = identity.disk;
        let (mut watermark_file, watermark) = sync_watermark::open(&disk, key)?;
        let mut scan = recovery::scan(&disk, key, watermark)?;
        let first_file = names::segment(scan.segments.first().map_or(1, |first| first.id));
        let (group, entries) = scan
            .replay
            .finish()
            .map_err(|what| LogError::corrupt(&first_file, 0, what))?;
        if let Some(meta) = &group.snapshot {
            snapshot::verify(&disk, meta)?;
        }
        let mut suspect_tail = files::list(&disk)?.iter().any(|name| name == names::DOUBT)
            && files::load::<_, SuspectTail>(&disk, names::DOUBT)?
                .groups
                .contains(&GROUP);

        // The log is valid. The following steps change the disk.
        let mut current = scan
            .segments
            .pop()
            .ok_or_else(|| LogError::corrupt(&first_file, 0, "the file is missing"))?;
        let name = names::segment(current.id);
        let failed = |error| LogError::io(format!("cannot open {name}"), error);
        let mut file = disk.open(&name).map_err(failed)?;
        if current.damaged && !suspect_tail {
            // The suspect tail is recorded before the damaged frame is removed, because that frame is the only evidence of the
            // damage.
            let groups = vec![GROUP];
            files::store(&disk, names::DOUBT, &SuspectTail { groups })?;
            suspect_tail = true;
        }
        if current.torn_bytes > 0 {
            file.truncate(current.len).map_err(failed)?;
        }
        let synced_len = match watermark {
            Some(mark) if mark.segment == current.id => mark.end,
            _ => 0,
        };
        rewrite(&mut file, synced_len).map_err(failed)?;
        files::sync_dir(&disk)?;
        let end = SyncWatermark {
            segment: current.id,
            seq: scan.seq,
            end: current.len,
        };
        watermark_file.write_both_slots(end)?;

        let bytes = current.torn_bytes;
        let mut recovered = Recovered {
            boot: Boot {
                members: group.members.clone(),
                hard_state: group.hard_state,
                entries,
                suspect_tail,
            },
            snapshot: group.snapshot.clone(),
            tail: match bytes {
                0 => LogTail::Whole,
                _ if current.damaged => LogTail::Corrupt { bytes },
                _ => LogTail::Torn { bytes },
            },
        };
        (current.torn_bytes, current.damaged) = (0, false);
        let mut log = Self {
            disk,
            key,
            segment_bytes,
            group,
            older: scan.segments.into(),
            current,
            file,
            watermark_file,
            watermark_term: recovered.boot.hard_state.term,
            seq: scan.seq,
            waiting: VecDeque::new(),
            spare: Vec::new(),
            may_free_files: false,
            clears_suspect_tail: false,
            has_torn_frame: false,
            unsynced_names: false,
            poisoned: None,
            files: LogFiles::new(identity.clone()),
        };
        log.remove_leftovers()?;
        // The replica starts in a term above that of the lost frame, so that it follows no leader that relies on that frame or
        // was deposed by it (see `replica/vote_restriction.rs`).
        if suspect_tail {
            let hard_state = HardState {
                term: Term(recovered.boot.hard_state.term.0 + SUSPECT_TERM_STEP),
                vote: NodeId(0),
                ..recovered.boot.hard_state
            };
            log.write_and_sync(&[LogWrite {
                hard_state: Some(hard_state),
                ..LogWrite::default()
            }])?;
            recovered.boot.hard_state = hard_state;
        }
        Ok((log, recovered))
    }

    /// Removes the files that earlier runs left: temporary files, snapshots that are no longer used, and segments whose
    /// removal was interrupted.
    fn remove_leftovers(&mut self) -> Result<(), LogError> {
        for name in files::list(&self.disk)? {
            if names::kind(&name) == names::Kind::Temporary {
                files::remove(&self.disk, &name)?;
            }
        }
        let base = self.group.snapshot.as_ref();
        snapshot::remove_unless(&self.disk, |index, term| {
            base.is_some_and(|base| (base.index.0, base.term.0) == (index, term))
        })?;
        files::sync_dir(&self.disk)?;
        while self.remove_segment()? {}
        Ok(())
    }
}

/// Writes everything after `from` again and syncs it. The data may exist only in the page cache, and this replica may base a
/// vote on it. A sync alone is not sufficient: after a failed sync of an earlier process, the system regards the cached data as
/// written.
fn rewrite<F: DiskFile>(file: &mut F, from: u64) -> io::Result<()> {
    let len = usize::try_from(file.size().saturating_sub(from)).map_err(io::Error::other)?;
    let mut bytes = vec![0; len];
    file.read_exact_at(from, &mut bytes)?;
    if !bytes.is_empty() {
        file.write_at(from, &bytes)?;
    }
    file.sync()
}
