//! The modification times of the files that a job receives.
//!
//! An input file has its real time. A file that an earlier job has written counts as new, as in a shell script. With the time of its
//! input, a tool such as rsync would miss a new content of the same size.

use super::io_failure;
use crate::agent::workdir::INPUT;
use crate::input_time;
use quorate_work_queue::internal::{Dir, MemberName, OWN, blocking, modified};
use quorate_work_queue::machine::{Blob, Failure, Item, Stage};
use rustix::fs::FileType;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The times that the files of a stage have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InputTimes {
    /// Each file has its own time, which is not in the key of the job.
    Real,
    /// The files of earlier jobs have the time of the input from which they come. That time is in the key.
    OfOrigin,
}

/// The time that the files of one item have. A file of a directory always has its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileTime {
    AsFetched,
    /// It applies to the input file, but not to the files of earlier jobs.
    OfInput(SystemTime),
    OfAll(SystemTime),
}

impl InputTimes {
    pub(crate) fn of(stage: &Stage) -> Self {
        if stage.keep_times {
            Self::OfOrigin
        } else {
            Self::Real
        }
    }

    /// Returns the time for an item with these labels. Fails if the item comes from a file whose time is needed and unknown.
    pub(crate) fn for_item(self, labels: &[(Arc<str>, Arc<str>)]) -> Result<FileTime, Failure> {
        let label = |key: &str| labels.iter().find(|(name, _)| **name == *key);
        let time = label(Item::INPUT_TIME).and_then(|(_, text)| input_time::parse(text));
        match (self, time) {
            (Self::Real, Some(time)) => Ok(FileTime::OfInput(time)),
            (Self::OfOrigin, Some(time)) => Ok(FileTime::OfAll(time)),
            (Self::OfOrigin, None) if label(Item::INPUT).is_some() => Err(Failure::dead(format!(
                "the stage has keep_times, but the item has no valid label {}; start the run with `quorate pipeline run`",
                Item::INPUT_TIME
            ))),
            // The item comes from a payload, or from several files.
            (_, None) => Ok(FileTime::AsFetched),
        }
    }

    /// Gives each input directory of an attempt the time of its newest file. Call it when all files are there.
    pub(crate) async fn set_for_directories(self, attempt: &Dir) -> Result<(), Failure> {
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
        let times = files.iter().zip(paths);
        let times = times.filter_map(|(file, path)| Some((self.of(file)?, path.clone())));
        let times: Vec<(SystemTime, String)> = times.collect();
        if times.is_empty() {
            return Ok(());
        }
        let dir = dir.clone();
        let set = blocking(move || {
            let mut times = times.iter();
            times.try_for_each(|(time, path)| dir.set_file_modified(path, *time))
        });
        set.await.map_err(io_failure(INPUT))
    }

    fn of(self, file: &Blob) -> Option<SystemTime> {
        if let Some(member) = MemberName::parse(&file.uri) {
            return input_time::parse(member.time_and_path()?.0);
        }
        let own = file.uri.strip_prefix(OWN).unwrap_or_default();
        let is_output = own.split('/').nth(1) == Some("jobs");
        match self {
            Self::OfInput(time) if !is_output => Some(time),
            Self::OfAll(time) => Some(time),
            Self::OfInput(_) | Self::AsFetched => None,
        }
    }
}

/// Gives a directory and those below it the time of their newest file, and returns that time. The length of a path limits the depth.
fn set_to_newest(attempt: &Dir, path: &str) -> io::Result<Option<SystemTime>> {
    let entries = attempt.dir(path)?.entries(usize::MAX)?;
    let mut newest = None;
    for entry in entries {
        let time = if entry.is(FileType::Directory) {
            let name = String::from_utf8_lossy(&entry.name);
            set_to_newest(attempt, &format!("{path}/{name}"))?
        } else {
            system_time(modified(&entry.stat))
        };
        newest = newest.max(time);
    }
    if let Some(newest) = newest {
        attempt.dir(path)?.set_modified(newest)?;
    }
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
    fn an_item_from_a_file_needs_its_time_only_if_the_stage_keeps_it() {
        let from_file = [(Item::INPUT.into(), "a".into())];
        let as_fetched = Ok(FileTime::AsFetched);
        assert_eq!(InputTimes::Real.for_item(&from_file), as_fetched);
        assert_eq!(InputTimes::OfOrigin.for_item(&[]), as_fetched);
        let failure = InputTimes::OfOrigin.for_item(&from_file).unwrap_err();
        assert!(!failure.retry, "{failure:?}");
    }
}
