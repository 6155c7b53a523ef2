//! The modification times of input files. Programs such as gzip and tar copy them into their results, so the key of a cached job
//! must determine them.

use super::io_failure;
use crate::agent::workdir::INPUT;
use crate::input_time;
use quorate_work_queue::internal::{Dir, blocking, modified};
use quorate_work_queue::machine::{Blob, Failure, Item, Stage};
use rustix::fs::FileType;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The earliest time that follows from a content, which is the start of 1981. Zip and FAT cannot store one before 1980.
const FIRST: Duration = Duration::from_secs(347_155_200);
/// The number of such times. They are two seconds apart, which is the resolution of zip and FAT, and so end in January 2000.
const TIMES: u64 = 300_000_000;

/// The times that the input files of a stage have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InputTimes {
    /// The time at which the worker has fetched them.
    AsFetched,
    /// A time that follows from the content. A constant would let a tool that compares sizes and times miss a change.
    OfContent,
    /// The time of the run's input file from which the item comes.
    OfOrigin,
}

/// The time that the files of one item have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileTime {
    AsFetched,
    OfContent,
    Exactly(SystemTime),
}

impl InputTimes {
    pub(crate) fn of(stage: &Stage) -> Self {
        if stage.keep_times {
            Self::OfOrigin
        } else if stage.cache == Some(true) {
            Self::OfContent
        } else {
            Self::AsFetched
        }
    }

    /// Returns the time for an item with these labels. Fails if the item comes from a file whose time is needed and unknown.
    pub(crate) fn for_item(self, labels: &[(Arc<str>, Arc<str>)]) -> Result<FileTime, Failure> {
        let label = |key: &str| labels.iter().find(|(name, _)| **name == *key);
        match (self, label(Item::INPUT_TIME)) {
            (Self::AsFetched, _) => Ok(FileTime::AsFetched),
            (Self::OfContent, _) => Ok(FileTime::OfContent),
            // The item comes from a payload, or from several files.
            (Self::OfOrigin, None) if label(Item::INPUT).is_none() => Ok(FileTime::OfContent),
            (Self::OfOrigin, time) => {
                let time = time.and_then(|(_, text)| input_time::parse(text));
                time.map(FileTime::Exactly).ok_or_else(|| {
                    Failure::dead(format!(
                        "the stage has keep_times, but the item has no valid label {}; start the run with `quorate pipeline run`",
                        Item::INPUT_TIME
                    ))
                })
            }
        }
    }

    /// Gives each input directory of an attempt the time of its newest file. Call it when all files are there.
    pub(crate) async fn set_for_directories(self, attempt: &Dir) -> Result<(), Failure> {
        if self == Self::AsFetched {
            return Ok(());
        }
        let attempt = attempt.clone();
        let set = blocking(move || set_to_newest(&attempt, INPUT)).await;
        set.map(drop).map_err(io_failure(INPUT))
    }
}

impl FileTime {
    /// Sets the times of the files that were fetched to these paths.
    pub(super) async fn set(
        self,
        files: &[Blob],
        paths: &[String],
        dir: &Dir,
    ) -> Result<(), Failure> {
        let times: Vec<SystemTime> = match self {
            _ if files.is_empty() => return Ok(()),
            Self::AsFetched => return Ok(()),
            Self::OfContent => files.iter().map(time_of_content).collect(),
            Self::Exactly(time) => vec![time; files.len()],
        };
        let dir = dir.clone();
        let paths = paths.to_vec();
        let set = blocking(move || {
            let mut files = paths.iter().zip(times);
            files.try_for_each(|(path, time)| dir.set_file_modified(path, time))
        });
        set.await.map_err(io_failure(INPUT))
    }
}

/// Cached results contain this time, so the formula must not change. A file without a hash is in no key.
fn time_of_content(file: &Blob) -> SystemTime {
    let digits = file.sha256.get(..16).unwrap_or_default();
    let number = u64::from_str_radix(digits, 16).unwrap_or(file.size);
    UNIX_EPOCH + FIRST + Duration::from_secs(number % TIMES * 2)
}

/// Gives a directory and those below it the time of their newest file, and returns that time. The length of a path limits the depth.
fn set_to_newest(attempt: &Dir, path: &str) -> io::Result<SystemTime> {
    let entries = attempt.dir(path)?.entries(usize::MAX)?;
    let mut newest = None;
    for entry in entries {
        let time = if entry.is(FileType::Directory) {
            let name = String::from_utf8_lossy(&entry.name);
            Some(set_to_newest(attempt, &format!("{path}/{name}"))?)
        } else {
            system_time(modified(&entry.stat))
        };
        newest = newest.max(time);
    }
    let newest = newest.unwrap_or(UNIX_EPOCH + FIRST);
    attempt.dir(path)?.set_modified(newest)?;
    Ok(newest)
}

fn system_time((seconds, nanos): (i64, u64)) -> Option<SystemTime> {
    let distance = Duration::from_secs(seconds.unsigned_abs());
    let whole = if seconds < 0 {
        UNIX_EPOCH.checked_sub(distance)
    } else {
        UNIX_EPOCH.checked_add(distance)
    };
    whole?.checked_add(Duration::from_nanos(nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_content_is_an_even_second_from_1981_to_2000() {
        for (sha256, seconds) in [
            ("0000000000000000ff", 347_155_200),
            ("0000000000000001ff", 347_155_202),
            ("0000000011e1a2ffff", 947_155_198),
            ("0000000011e1a300ff", 347_155_200),
        ] {
            let file = Blob {
                uri: "".into(),
                sha256: sha256.into(),
                size: 9,
            };
            let expected = UNIX_EPOCH + Duration::from_secs(seconds);
            assert_eq!(time_of_content(&file), expected, "{sha256}");
        }
    }

    #[test]
    fn an_item_from_a_file_needs_its_time_only_if_the_stage_keeps_it() {
        let from_file = [(Item::INPUT.into(), "a".into())];
        let of_content = Ok(FileTime::OfContent);
        assert_eq!(InputTimes::OfContent.for_item(&from_file), of_content);
        assert_eq!(InputTimes::OfOrigin.for_item(&[]), of_content);
        let failure = InputTimes::OfOrigin.for_item(&from_file).unwrap_err();
        assert!(!failure.retry, "{failure:?}");
    }
}
