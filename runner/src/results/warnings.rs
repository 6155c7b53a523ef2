//! Warns of results that are probably not what the author of the pipeline expects.

use crate::agent::{ResultItem, is_flattened};
use crate::event::Events;
use quorate_core::text::count;
use quorate_work_queue::files::Blob;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The limit on the entries that the search for other results reads. The directory can be a whole disk.
const SEARCHED_MAX: usize = 10_000;

/// Warns of empty results, and of files that lose their directories. `files` are those of each item.
pub(super) fn of_results(items: &[ResultItem], files: &[Vec<Blob>], events: &Events) {
    let mut empty = BTreeMap::<_, u64>::new();
    let mut flattened = BTreeSet::new();
    for (result, files) in items.iter().zip(files) {
        if files.is_empty() && result.item.payload.is_empty() {
            *empty.entry(&result.stage).or_default() += 1;
        }
        if files.iter().any(is_flattened) {
            flattened.insert(&result.stage);
        }
    }
    for (stage, results) in empty {
        let results = count(results, "result");
        events.warn(format!(
            "there is nothing to copy for {results} of stage {stage}; only the files that a command writes to WORK_OUTPUT_DIR are kept"
        ));
    }
    for stage in flattened {
        events.warn(format!(
            "the directories in the results of stage {stage} are flattened, because the stored pipeline has no edition; store it from a file, or set its edition to 2"
        ));
    }
}

/// Warns of the files in a directory without a record that are named like results, as `INDEX-NAME`, but are not among the `own` ones.
/// Edition 1 has written such files, and nothing replaces or removes them.
pub(super) fn of_unrecorded(dir: &Path, own: &BTreeSet<&str>, events: &Events) {
    let has_index = |name: &str| {
        let index = name.split_once('-').map_or("", |(index, _)| index);
        index.len() == 6 && index.parse::<u32>().is_ok()
    };
    let entries = dir.read_dir().into_iter().flatten().map_while(Result::ok);
    let names = entries.take(SEARCHED_MAX).map(|entry| entry.file_name());
    let others: BTreeSet<String> = names
        .filter_map(|name| name.into_string().ok())
        .filter(|name| has_index(name) && !own.contains(name.as_str()))
        .collect();
    if let Some(first) = others.first() {
        events.warn(format!(
            "{} has {} that may be from another run, such as {first}; no run replaces or removes them",
            dir.display(),
            count(others.len() as u64, "file")
        ));
    }
}
