//! The segments of the log, which are the files that contain its writes.
//!
//! The first frame of a segment contains the state of the log ([`Base`]). It is synced before the file gets its name.
//! Each older segment can therefore be removed when its entries are no longer needed, and a damaged first frame is
//! never a torn write.

mod reading;

pub(super) use reading::{Frame, Frames, check};

use super::contents::Group;
use super::error::LogError;
use super::frame::{self, Place};
use super::record::{Base, GROUP};
use super::{Disk, files, names};
use crate::types::DiskId;
use serde::{Deserialize, Serialize};

/// A segment that is *sealed*: the log has continued in a later one, so it is synced and never changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedSegment {
    pub(super) id: u64,
    /// The length of the file.
    pub(super) bytes: u64,
}

/// Creates a segment whose first frame has the file number and the frame number in `first`. Its content is durable when this
/// function returns, and its name is durable after [`files::sync_dir`]. If the disk is full, nothing remains of the segment.
pub(super) fn create<D: Disk>(disk: &D, first: Place, group: &Group) -> Result<D::File, LogError> {
    let base = Base {
        disk: first.key,
        groups: vec![group.clone()],
    };
    // The ID of the disk is in the body of this frame instead of its key, so that a segment of another disk can be read and
    // reported as such.
    let place = Place {
        key: frame::PLAIN,
        ..first
    };
    files::write(disk, &names::segment(first.file), &frame::of(&base, place))
}

/// Creates the first segment of an empty log.
pub(super) fn create_first<D: Disk>(disk: &D, key: DiskId) -> Result<(), LogError> {
    let first = Place {
        key,
        file: 1,
        number: 1,
    };
    let group = Group {
        id: GROUP,
        ..Group::default()
    };
    create(disk, first, &group).map(drop)
}
