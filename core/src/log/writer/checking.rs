//! Lets another thread check the files of an open log. The log itself reads them only at its start, when it is too late for a repair.
//!
//! After its next write, the log stores a damaged identity or watermark again, and leaves a damaged segment. A snapshot then makes
//! that segment unnecessary.

use super::Log;
use crate::lock;
use crate::log::error::LogError;
use crate::log::identity::Identity;
use crate::log::{Disk, files, names, segment, sync_watermark};
use std::sync::{Arc, Mutex};

/// The files of an open log, and their known damage. Clones share them.
#[derive(Clone, Debug)]
pub struct LogFiles(Arc<Mutex<State>>);

#[derive(Clone, Debug)]
struct State {
    identity: Identity,
    /// The number and the synced length of each segment, starting with the oldest.
    segments: Vec<(u64, u64)>,
    /// The number of the newest damaged segment, or zero.
    damaged_segment: u64,
    /// Whether the identity or the watermark is damaged.
    has_damaged_single: bool,
}

impl State {
    fn has_segment(&self, id: u64) -> bool {
        self.segments.first().is_some_and(|(first, _)| *first <= id)
    }
}

impl LogFiles {
    pub(super) fn new(identity: Identity) -> Self {
        Self(Arc::new(Mutex::new(State {
            identity,
            segments: Vec::new(),
            damaged_segment: 0,
            has_damaged_single: false,
        })))
    }

    pub(super) fn set_identity(&self, identity: Identity) {
        lock(&self.0).identity = identity;
    }

    /// Must be called before the file of a segment is removed.
    pub(super) fn forget_segment(&self, id: u64) {
        lock(&self.0).segments.retain(|(other, _)| *other != id);
    }

    pub(super) fn is_damaged(&self, segment: u64) -> bool {
        lock(&self.0).damaged_segment >= segment
    }

    /// Returns the number and the synced length of each segment.
    pub(in crate::log) fn segments(&self) -> Vec<(u64, u64)> {
        lock(&self.0).segments.clone()
    }

    /// Whether the log has replaced all files in which a check has found damage.
    pub(in crate::log) fn is_intact(&self) -> bool {
        let state = lock(&self.0);
        !state.has_damaged_single && !state.has_segment(state.damaged_segment)
    }

    /// Reads all files. Returns the names and the errors of the damaged ones.
    pub(in crate::log) fn check(&self, disk: &impl Disk) -> Vec<(String, LogError)> {
        let State {
            identity, segments, ..
        } = lock(&self.0).clone();
        let lasting = |error: Option<LogError>| error.filter(|it| !it.is_temporary());
        let mut found = Vec::new();
        for (name, error) in [
            (
                names::IDENTITY,
                files::load::<_, Identity>(disk, names::IDENTITY).err(),
            ),
            (names::MARK, sync_watermark::open(disk, identity.disk).err()),
        ] {
            found.extend(lasting(error).map(|error| (name.to_owned(), error)));
        }
        lock(&self.0).has_damaged_single |= !found.is_empty();
        for (id, len) in segments {
            let error = lasting(segment::check(disk, identity.disk, id, len).err());
            let mut state = lock(&self.0);
            if let Some(error) = error.filter(|_| state.has_segment(id)) {
                state.damaged_segment = state.damaged_segment.max(id);
                found.push((names::segment(id), error));
            }
        }
        found
    }
}

impl<D: Disk> Log<D> {
    /// Returns the handle with which another thread checks the files.
    pub fn files(&self) -> LogFiles {
        self.publish_segments();
        self.files.clone()
    }

    pub(super) fn publish_segments(&self) {
        let all = self.older.iter().chain([&self.current]);
        let segments = &mut lock(&self.files.0).segments;
        segments.clear();
        segments.extend(all.map(|it| (it.id, it.len)));
    }

    /// Writes the identity and the watermark again if one of them is damaged.
    pub(super) fn rewrite_singles(&mut self) -> Result<(), LogError> {
        let state = lock(&self.files.0);
        if !state.has_damaged_single {
            return Ok(());
        }
        let identity = state.identity.clone();
        drop(state);
        let mark = self.watermark();
        self.watermark_file.replace(&self.disk, mark)?;
        self.unsynced_names = true;
        files::store(&self.disk, names::IDENTITY, &identity)?;
        lock(&self.files.0).has_damaged_single = false;
        Ok(())
    }
}
