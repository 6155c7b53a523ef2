//! Reads *inputs*, which are files, directories, lines of stdin or arguments, and makes the items of a run or the jobs of
//! `quorate submit`.
//!
//! `source` reads them. `selection` chooses among the paths that `walk` finds for a `pattern`, and `exclusion` leaves some out.
//! `chunks` groups them, and `upload` and `directory` copy their files to the blob store.
//! `template` makes the payloads, `jobs` the jobs, and `items` the items. `content` is the hashed input of a run.

pub mod chunks;
pub(crate) mod content;
pub(crate) mod directory;
mod exclusion;
mod items;
mod jobs;
pub(crate) mod paths;
pub mod pattern;
mod selection;
pub mod source;
pub mod template;
pub mod upload;
mod walk;

pub use exclusion::excluded_by;
pub use items::Items;
pub use jobs::Jobs;
pub use source::{Item, Source};
pub use template::Template;

use crate::error::{Error, Result};
use crate::event::Events;
use bytes::Bytes;
use quorate_work_queue::jobs::NewJob;
use selection::{root_of, select};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The inputs of a run.
#[derive(Clone)]
pub(crate) struct Inputs {
    /// Each input with the root of its argument.
    pub(crate) all: Vec<(Item, PathBuf)>,
    /// The indexes of the inputs of each path or pattern.
    ranges: Vec<Range<usize>>,
    /// The files and directories that the run leaves out.
    excluded: Vec<PathBuf>,
    /// The roots of the arguments whose inputs are all left out. They still count for the root of the run.
    other_roots: Vec<PathBuf>,
}

impl Inputs {
    /// Returns the inputs in the order that the runs of version 0.1.3 have, in which `part10` comes before `part2`.
    pub(crate) fn in_byte_order(&self) -> Self {
        let mut inputs = self.clone();
        for range in &self.ranges {
            let files = &mut inputs.all[range.clone()];
            files.sort_by(|one, other| Path::new(&one.0.text).cmp(Path::new(&other.0.text)));
        }
        for (index, (input, _)) in (0..).zip(&mut inputs.all) {
            input.index = index;
        }
        inputs
    }
}

/// Reads all inputs of a run, in the order of the arguments. Each file occurs once. `exclude` has the patterns of `--exclude`, and
/// `own_dirs` are the directories to which the run writes.
pub(crate) fn read(
    arguments: &[String],
    exclude: &[String],
    stdin: Option<Source>,
    own_dirs: &[PathBuf],
    events: &Events,
) -> Result<Inputs> {
    let payloads = |source: Source| -> Result<Vec<(Item, PathBuf)>, String> {
        let items = source.items(events)?;
        items.map(|item| Ok((item?, PathBuf::new()))).collect()
    };
    let is_path = |text: &str| !is_json(text) || Path::new(text).symlink_metadata().is_ok();
    let texts = arguments.iter().map(String::as_str);
    let paths: Vec<&str> = texts.filter(|text| is_path(text)).collect();
    let selection = select(&paths, exclude, own_dirs, events).map_err(Error::usage)?;

    let mut inputs = Inputs {
        all: Vec::new(),
        ranges: Vec::new(),
        excluded: selection.excluded.into_iter().collect(),
        other_roots: Vec::new(),
    };
    let mut selected = paths.iter().zip(selection.inputs).peekable();
    for text in arguments {
        let Some((_, files)) = selected.next_if(|(path, _)| **path == text.as_str()) else {
            let payload = payloads(Source::Arguments(vec![text.clone()]));
            inputs.all.extend(payload.map_err(Error::usage)?);
            continue;
        };
        let root = root_of(text);
        let first = inputs.all.len();
        inputs.ranges.push(first..first + files.len());
        if files.is_empty() && !inputs.excluded.is_empty() {
            inputs.other_roots.push(root.clone());
        }
        let files = files.into_iter().map(|file| Item::of_file(0, file));
        inputs.all.extend(files.map(|input| (input, root.clone())));
    }
    if let Some(source) = stdin {
        inputs.all.extend(payloads(source).map_err(Error::usage)?);
    }
    for (index, (input, _)) in inputs.all.iter_mut().enumerate() {
        input.index =
            u32::try_from(index).map_err(|_| Error::usage("there are too many inputs"))?;
    }
    if !inputs.all.is_empty() {
        Ok(inputs)
    } else if inputs.excluded.is_empty() {
        Err(Error::usage(
            "the run has no inputs, because standard input is empty; check the command that writes to it",
        ))
    } else {
        Err(Error::usage(
            "--exclude leaves out all inputs; use a narrower pattern, or name more inputs",
        ))
    }
}

/// Returns the path of the input among the labels of an item or a job.
pub fn input_of(labels: &[(Arc<str>, Arc<str>)]) -> Option<&str> {
    let found = labels
        .iter()
        .find(|(key, _)| &**key == quorate_work_queue::pipelines::Item::INPUT);
    found.map(|(_, path)| &**path)
}

pub fn is_json(text: &str) -> bool {
    serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

/// Returns a job whose payload is JSON, or any text.
pub fn job_of(payload: &str) -> NewJob {
    let mut job = NewJob::default();
    job.payload = Bytes::copy_from_slice(payload.as_bytes());
    job.payload_is_json = is_json(payload);
    job
}
