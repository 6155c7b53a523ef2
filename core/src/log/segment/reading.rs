//! Reads the frames of a segment that the log has synced, for a scan, an adoption or a salvage.

use crate::codec;
use crate::log::frame::{self, HEADER_BYTES, Header, Place};
use crate::log::record::Base;
use crate::log::{Disk, DiskFile, LogError, names};
use crate::types::DiskId;

/// An intact frame of a segment.
pub(in crate::log) struct Frame<'a> {
    pub(in crate::log) place: Place,
    /// The position of the body in the file.
    pub(in crate::log) offset: u64,
    pub(in crate::log) body: &'a [u8],
}

/// Reads and checks the frames of a segment, with one of them in memory.
pub(in crate::log) struct Frames<F> {
    name: String,
    file: F,
    /// The bytes of the file that are not read yet.
    left: std::ops::Range<u64>,
    /// The place of the next frame, which the first one determines.
    next: Option<Place>,
    buffer: Vec<u8>,
}

impl<F: DiskFile> Frames<F> {
    /// Opens the first `len` bytes of the file with this name.
    pub(in crate::log) fn open(
        disk: &impl Disk<File = F>,
        name: String,
        len: u64,
    ) -> Result<Self, LogError> {
        let file = disk.open(&name);
        Ok(Self {
            file: file.map_err(|error| LogError::io(format!("cannot read {name}"), error))?,
            name,
            left: 0..len,
            next: None,
            buffer: Vec::new(),
        })
    }

    /// Returns the next frame, or `None` at the end.
    pub(in crate::log) fn read(&mut self) -> Result<Option<Frame<'_>>, LogError> {
        if self.left.is_empty() {
            return Ok(None);
        }
        let at = self.left.start;
        let failed = |error| LogError::io(format!("cannot read {}", self.name), error);
        let broken = |broken| LogError::broken(&self.name, at, broken);
        let mut head = [0; HEADER_BYTES];
        self.file.read_exact_at(at, &mut head).map_err(failed)?;
        let key = self.next.map_or(frame::PLAIN, |next| next.key);
        let header = Header::decode(&head, key).map_err(broken)?;
        if self.next.is_some_and(|next| next != header.place) {
            return Err(LogError::corrupt(&self.name, at, WRONG_PLACE));
        }
        let offset = at + HEADER_BYTES as u64;
        if self.buffer.len() < header.rest_len() {
            self.buffer = vec![0; header.rest_len()];
        }
        let rest = &mut self.buffer[..header.rest_len()];
        self.file.read_exact_at(offset, rest).map_err(failed)?;
        self.left.start = offset + rest.len() as u64;
        let body = header.open(rest).map_err(broken)?;
        let mut place = header.place;
        if self.next.is_none() {
            let base = codec::decode::<Base>(body);
            place.key = base
                .map_err(|error| LogError::undecodable(&self.name, at, error))?
                .disk;
        }
        self.next = Some(Place {
            number: place.number + 1,
            ..place
        });
        Ok(Some(Frame {
            place: header.place,
            offset,
            body,
        }))
    }
}

const WRONG_PLACE: &str = "a frame is in the wrong place";

/// Checks the frames in the first `len` bytes of a segment of the disk with this key.
pub(in crate::log) fn check(
    disk: &impl Disk,
    key: DiskId,
    id: u64,
    len: u64,
) -> Result<(), LogError> {
    let name = names::segment(id);
    let mut frames = Frames::open(disk, name.clone(), len)?;
    while frames.read()?.is_some() {}
    if frames
        .next
        .is_some_and(|next| (next.key, next.file) != (key, id))
    {
        return Err(LogError::corrupt(&name, 0, WRONG_PLACE));
    }
    Ok(())
}
