//! Reports results without content, and files in the directory that only look like results.

use super::RunResults;
use crate::event::Events;
use quorate_core::text::count;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The limit on the entries that the search for other results reads. The directory can be a whole disk.
const SEARCHED_MAX: usize = 10_000;

/// Counts the jobs that have succeeded without a result, such as those that only upload.
pub(super) fn of_results(run: &RunResults, events: &Events) {
    let mut empty = BTreeMap::<_, usize>::new();
    for (result, files) in run.items.iter().zip(&run.files) {
        if files.is_empty() && result.item.payload.is_empty() {
            *empty.entry(&result.stage).or_default() += 1;
        }
    }
    for (stage, jobs) in empty {
        let jobs = count(jobs as u64, "job");
        events.notice(format!(
            "{jobs} of stage {stage} wrote nothing to WORK_OUTPUT_DIR"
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
