//! Reads *inputs*, which are files, lines of stdin or arguments, and makes the items of a run or the jobs of `quorate submit`.
//!
//! `source` reads them, `selection` finds the files of a `pattern`, and `exclusion` leaves some out. `chunks` groups them, and
//! `upload` copies their files to the blob store.
//! `template` makes the payloads, `jobs` the jobs, and `items` the items. `content` is the hashed input of a run.

pub mod chunks;
pub(crate) mod content;
mod exclusion;
mod items;
mod jobs;
pub(crate) mod paths;
pub mod pattern;
mod selection;
pub mod source;
pub mod template;
pub mod upload;

pub use exclusion::excluded_by;
pub use items::Items;
pub use jobs::Jobs;
pub use source::{Item, Source};
pub use template::Template;

use crate::error::{Error, Result};
use crate::event::Events;
use bytes::Bytes;
use quorate_work_queue::jobs::NewJob;
use selection::{Selection, root_of};
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The inputs of a run.
#[derive(Clone)]
pub(crate) struct Inputs {
    /// Each input with the root of its argument. The excluded files are still here, because they count for the root of the run.
    pub(crate) all: Vec<(Item, PathBuf)>,
    /// The indexes of the files that the run leaves out.
    pub(crate) excluded: HashSet<u32>,
}

/// Reads all inputs of a run, in the order of the arguments. Each file occurs once. `exclude` has the patterns of `--exclude`.
pub(crate) fn read(
    arguments: &[String],
    exclude: &[String],
    stdin: Option<Source>,
    events: &Events,
) -> Result<Inputs> {
    let payloads = |source: Source| -> Result<Vec<(Item, PathBuf)>, String> {
        let items = source.items(events)?;
        items.map(|item| Ok((item?, PathBuf::new()))).collect()
    };
    let mut selection = Selection::new(events);
    let mut inputs = Vec::new();
    for text in arguments {
        if is_json(text) && !Path::new(text).is_file() {
            inputs.extend(payloads(Source::Arguments(vec![text.clone()])).map_err(Error::usage)?);
        } else {
            let root = root_of(text);
            for file in selection.add(text).map_err(Error::usage)? {
                inputs.push((Item::of_file(0, file), root.clone()));
            }
        }
    }
    let excluded_paths = exclusion::excluded_files(exclude, &inputs, events)?;
    selection
        .finish(|path| excluded_paths.contains(path))
        .map_err(Error::usage)?;
    if let Some(source) = stdin {
        inputs.extend(payloads(source).map_err(Error::usage)?);
    }
    let mut excluded = HashSet::new();
    for (index, (input, _)) in inputs.iter_mut().enumerate() {
        input.index =
            u32::try_from(index).map_err(|_| Error::usage("there are too many inputs"))?;
        let file = input.file.as_ref();
        if file.is_some_and(|file| excluded_paths.contains(&file.path)) {
            excluded.insert(input.index);
        }
    }
    Ok(Inputs {
        all: inputs,
        excluded,
    })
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
