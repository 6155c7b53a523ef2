//! Finds the hidden files that list what a pipeline has written to a directory of results.

use quorate_work_queue::queues::Name;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// Begins the name of each record. The name of the pipeline follows, and `~NUMBER` for a further pipeline with that name.
pub(crate) const PREFIX: &str = ".quorate-results-";
pub(crate) const SUFFIX: &str = ".json";

/// Returns the paths of the records of all pipelines with this name.
pub(crate) fn find(dir: &Path, pipeline: &Name) -> io::Result<BTreeSet<PathBuf>> {
    let entries = match dir.read_dir() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        entries => entries?,
    };
    let mut paths = BTreeSet::new();
    for entry in entries {
        let name = entry?.file_name();
        let stem = name
            .to_str()
            .and_then(|name| name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX));
        if stem.and_then(|stem| stem.split('~').next()) == Some(pipeline.as_str()) {
            paths.insert(dir.join(name));
        }
    }
    Ok(paths)
}

/// Returns the results that those records list. A record that cannot be read lists none.
pub(crate) fn recorded_paths(dir: &Path, pipeline: &Name) -> Vec<PathBuf> {
    #[derive(Deserialize)]
    struct Record {
        files: BTreeMap<String, IgnoredAny>,
    }
    let read = |path: PathBuf| serde_json::from_slice::<Record>(&std::fs::read(path).ok()?).ok();
    let paths = find(dir, pipeline).unwrap_or_default().into_iter();
    let records = paths.filter(|path| path.is_file()).filter_map(read);
    let names = records.flat_map(|record| record.files.into_keys());
    names.map(|name| dir.join(name)).collect()
}
