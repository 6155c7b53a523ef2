//! Warns of results that are probably not what the author of the pipeline expects.

use crate::agent::{ResultItem, is_flattened};
use crate::event::Events;
use quorate_core::text::count;
use quorate_work_queue::files::Blob;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The limit on the unknown entries that the search for other results reads. The directory can be a whole disk.
const SEARCHED_MAX: usize = 10_000;

/// Warns of empty results, and of files that lose their directories. `files` are those of each item.
pub(crate) fn of_results(items: &[ResultItem], files: &[Vec<Blob>], events: &Events) {
    let (mut empty, mut flattened) = (BTreeMap::<_, u64>::new(), BTreeSet::new());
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
            "the directories in the results of stage {stage} are flattened; set edition = 2 in the pipeline to keep them, with workers of this version"
        ));
    }
}

/// Warns of files that look like results, but are not among the `own` paths below `dir`. Edition 1 keeps no record, so these are
/// the files with an index, and with `--keep-paths` also those with the extension of a result.
pub(crate) fn of_other_runs(dir: &Path, own: &BTreeSet<&Path>, keeps_paths: bool, events: &Events) {
    let extensions = BTreeSet::from_iter(own.iter().map(|path| path.extension()));
    let (mut dirs, mut others, mut left) = (vec![PathBuf::new()], BTreeSet::new(), SEARCHED_MAX);
    while let Some(parent) = dirs.pop().filter(|_| left > 0) {
        for entry in dir
            .join(&parent)
            .read_dir()
            .into_iter()
            .flatten()
            .map_while(Result::ok)
        {
            let name = entry.file_name().to_string_lossy().into_owned();
            let path = parent.join(&name);
            if left == 0 || name.starts_with('.') || own.contains(path.as_path()) {
                continue;
            }
            left -= 1;
            let has_index = name
                .split_once('-')
                .is_some_and(|(it, _)| it.len() == 6 && it.parse::<u32>().is_ok());
            if entry.file_type().is_ok_and(|it| it.is_dir()) {
                dirs.extend(keeps_paths.then_some(path));
            } else if has_index || (keeps_paths && extensions.contains(&path.extension())) {
                others.insert(path);
            }
        }
    }
    if let Some(first) = others.first() {
        events.warn(format!(
            "{} has {} that may be from another run, such as {}; choose an empty directory, or set edition = 2 in the pipeline",
            dir.display(),
            count(others.len() as u64, "file"),
            first.display()
        ));
    }
}
