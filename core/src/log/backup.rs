//! The format of backups. A backup contains the slices of a snapshot, in the same checksummed frames as the files of a data
//! directory (see `frame.rs`). The *place* of a frame identifies its file and its position in that file.
//!
//! The first frame contains the [`BackupHeader`], each further frame contains a slice, and an empty frame ends the backup. The
//! checksums of the later frames include the cluster and the index, so that a mix of parts of two backups is detected.

use super::SLICE_BYTES_MAX;
use super::frame::{self, Broken, HEADER_BYTES, Header, Place};
use crate::codec::{self, CodecError};
use crate::types::{ClusterId, DiskId, LogIndex, LogTime, Term};
use serde::{Deserialize, Serialize};
use std::io::Read;

/// The place of the first frame. It distinguishes a backup from the files of a data directory.
const FIRST: Place = Place {
    key: frame::PLAIN,
    file: u64::from_le_bytes(*b"QRBACKUP"),
    number: 1,
};

const AFTER_END: &str = "there is data after its end";

/// The description of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BackupHeader {
    /// The [name of the state machine](crate::machine::StateMachine::NAME).
    pub pattern: String,
    /// The cluster whose state it contains.
    pub cluster: ClusterId,
    /// The last log entry that it includes.
    pub index: LogIndex,
    /// The term of that entry.
    pub term: Term,
    /// The time of the backup, by the wall clock of the node that took it. The backup includes every write that was
    /// acknowledged before this time.
    pub time: LogTime,
    /// The machine level of the state.
    pub level: u16,
    /// The version of Quorate that wrote it.
    pub version: String,
    /// Names the jobs whose data the node could not read. Unless it is empty, the backup is *partial*.
    #[serde(default)]
    pub lacks: String,
}

impl BackupHeader {
    /// Returns the place of a frame after the first one.
    fn place(&self, number: u64) -> Place {
        let key = DiskId(self.cluster.0 ^ u128::from(self.index.0));
        Place {
            key,
            number,
            ..FIRST
        }
    }

    /// Returns the frames of a backup with these slices. No slice may be empty.
    pub(crate) fn frames<E>(
        self,
        slices: impl Iterator<Item = Result<Vec<u8>, E>>,
    ) -> impl Iterator<Item = Result<Vec<u8>, E>> {
        let first = frame::of(&self, FIRST);
        let bodies = slices.chain(std::iter::once_with(|| Ok(Vec::new())));
        let later = bodies.zip(2..).map(move |(body, number)| {
            let mut frame = frame::begin();
            frame.extend(body?);
            frame::seal(&mut frame, self.place(number));
            Ok(frame)
        });
        std::iter::once_with(|| Ok(first)).chain(later)
    }
}

/// Reads a backup and checks its frames. The text of an error, such as "is truncated", is meant to follow the name of the file.
pub(crate) struct BackupReader<R> {
    source: R,
    pub(crate) header: BackupHeader,
    /// The number of frames that were read.
    frames: u64,
}

impl<R: Read> BackupReader<R> {
    /// Reads the header.
    pub(crate) fn new(mut source: R) -> Result<Self, String> {
        let header =
            codec::decode(&read_frame(&mut source, FIRST)?).map_err(|error| undecodable(&error))?;
        Ok(Self {
            source,
            header,
            frames: 1,
        })
    }

    /// Returns the next slice, or `None` at the end of a complete backup. Must not be called again after `None`.
    pub(crate) fn next_slice(&mut self) -> Result<Option<Vec<u8>>, String> {
        self.frames += 1;
        let slice = read_frame(&mut self.source, self.header.place(self.frames))?;
        if !slice.is_empty() {
            return Ok(Some(slice));
        }
        match read_up_to(&mut self.source, 1)?.len() {
            0 => Ok(None),
            _ => Err(damaged(AFTER_END)),
        }
    }
}

/// Checks the frames of a backup while it passes in chunks of any size. Its errors are those of [`BackupReader`].
#[derive(Default)]
pub(crate) struct BackupCheck {
    /// The header, as soon as it has passed.
    pub(crate) header: Option<BackupHeader>,
    /// The number of frames that have passed.
    frames: u64,
    /// The beginning of the next frame.
    partial: Vec<u8>,
    pub(crate) has_ended: bool,
}

impl BackupCheck {
    fn next_place(&self) -> Place {
        let header = self.header.as_ref();
        header.map_or(FIRST, |header| header.place(self.frames + 1))
    }

    /// Checks the frames that end in this chunk.
    pub(crate) fn push(&mut self, chunk: &[u8]) -> Result<(), String> {
        self.partial.extend_from_slice(chunk);
        let mut rest = &self.partial[..];
        while !rest.is_empty() {
            if self.has_ended {
                return Err(damaged(AFTER_END));
            }
            let place = self.next_place();
            if is_partial(rest, place) {
                break;
            }
            let body = read_frame(&mut rest, place)?;
            self.frames += 1;
            match self.header {
                None => self.header = Some(codec::decode(&body).map_err(|it| undecodable(&it))?),
                Some(_) => self.has_ended = body.is_empty(),
            }
        }
        let checked = self.partial.len() - rest.len();
        self.partial.drain(..checked);
        Ok(())
    }

    /// Fails unless the whole backup has passed.
    pub(crate) fn finish(&self) -> Result<(), String> {
        match self.has_ended {
            true => Ok(()),
            false => read_frame(&mut &self.partial[..], self.next_place()).map(drop),
        }
    }
}

/// Whether more bytes could complete the frame with which these begin.
fn is_partial(bytes: &[u8], place: Place) -> bool {
    bytes
        .len()
        .checked_sub(HEADER_BYTES)
        .is_none_or(|received| {
            let header = Header::decode(bytes, place.key);
            header.is_ok_and(|it| (received + 1..=SLICE_BYTES_MAX + 1).contains(&it.rest_len()))
        })
}

/// Describes why the content of an undamaged frame cannot be used.
pub(crate) fn undecodable(error: &CodecError) -> String {
    match error {
        CodecError::Malformed(what) => damaged(what),
        newer => format!("cannot be read: {newer}"),
    }
}

fn damaged(what: &str) -> String {
    format!("is damaged: {what}; use another copy, or an earlier backup")
}

/// Returns the body of the next frame, which must have this place.
fn read_frame(source: &mut impl Read, place: Place) -> Result<Vec<u8>, String> {
    let truncated = || "is truncated; copy it again, or use an earlier backup".to_owned();
    let broken = |broken| {
        match broken {
        Broken::Damaged(_) if place == FIRST => {
            "is not a backup, or its beginning is damaged; name a file that `quorate cluster snapshot` has written".to_owned()
        }
        Broken::Damaged(what) => damaged(what),
        Broken::Newer(error) => undecodable(&error),
    }
    };
    let head = read_up_to(source, HEADER_BYTES)?;
    if head.len() < HEADER_BYTES && place != FIRST {
        return Err(truncated());
    }
    let header = Header::decode(&head, place.key).map_err(broken)?;
    if header.place != place || header.rest_len() > SLICE_BYTES_MAX + 1 {
        return Err(broken(Broken::Damaged("a frame is in the wrong place")));
    }
    let mut body = read_up_to(source, header.rest_len())?;
    if body.len() < header.rest_len() {
        return Err(truncated());
    }
    let len = header.open(&mut body).map_err(broken)?.len();
    body.truncate(len);
    Ok(body)
}

fn read_up_to(source: &mut impl Read, len: usize) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::with_capacity(len);
    let read = source.by_ref().take(len as u64).read_to_end(&mut bytes);
    read.map_err(|error| format!("cannot be read: {error}"))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frames(index: u64) -> Vec<Vec<u8>> {
        let header = BackupHeader {
            lacks: String::new(),
            pattern: "p".to_owned(),
            cluster: ClusterId(7),
            index: LogIndex(index),
            term: Term(2),
            time: LogTime(9),
            level: 1,
            version: "v".to_owned(),
        };
        let slices = [vec![1], vec![2, 3]].into_iter().map(Ok::<_, ()>);
        header.frames(slices).map(Result::unwrap).collect()
    }

    /// Returns the slices, and asserts that a check in chunks has the same outcome.
    fn read(bytes: &[u8]) -> Result<Vec<Vec<u8>>, String> {
        let slices: Result<Vec<_>, _> = BackupReader::new(bytes).and_then(|mut reader| {
            std::iter::from_fn(|| reader.next_slice().transpose()).collect()
        });
        for size in [1, 50, usize::MAX] {
            let mut check = BackupCheck::default();
            let pushed = bytes.chunks(size).try_for_each(|chunk| check.push(chunk));
            let checked = pushed.and_then(|()| check.finish());
            assert_eq!(checked.err(), slices.clone().err(), "{size}");
        }
        slices
    }

    #[test]
    fn the_format_does_not_change() {
        let bytes = frames(5).concat();
        assert_eq!(read(&bytes), Ok(vec![vec![1], vec![2, 3]]));
        let hex = hex::encode(&bytes);
        assert_eq!(hex, GOLDEN, "old backups would not be readable");
    }

    const GOLDEN: &str = concat!(
        "514652010b00000051524241434b55500100000000000000240d0fc1abd9422fe40c0a611a12915ee4047dff",
        "514652010100000051524241434b55500200000000000000a18e0c3c9cb56fd602ff",
        "514652010200000051524241434b55500300000000000000e3b044ae923f9d2ca708ff",
        "514652010000000051524241434b55500400000000000000000000003a0ed125ff",
    );

    #[test]
    fn each_truncation_and_each_flipped_bit_is_detected() {
        let bytes = frames(5).concat();
        for len in 0..bytes.len() {
            let reason = if len < HEADER_BYTES {
                "is not a backup"
            } else {
                "is truncated"
            };
            assert!(
                read(&bytes[..len]).unwrap_err().starts_with(reason),
                "{len}"
            );
        }
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(read(&flipped).unwrap_err().contains("damaged"), "{bit}");
        }
    }

    #[test]
    fn missing_repeated_and_foreign_frames_are_detected() {
        let all = [frames(5), frames(6)].concat();
        for order in [
            &[0, 2, 3][..],
            &[0, 1, 1, 2, 3],
            &[0, 1, 6, 3],
            &[0, 1, 2, 3, 3],
        ] {
            let bytes: Vec<u8> = order.iter().flat_map(|at| all[*at].clone()).collect();
            assert!(
                read(&bytes).unwrap_err().starts_with("is damaged"),
                "{order:?}"
            );
        }
    }

    #[test]
    fn a_newer_format_is_not_reported_as_damage() {
        let mut frame = frame::begin();
        frame.push(codec::FORMAT + 1);
        frame::seal(&mut frame, FIRST);
        let error = read(&frame).unwrap_err();
        assert!(
            error.ends_with("run the version that wrote it or a newer one"),
            "{error}"
        );
    }
}
