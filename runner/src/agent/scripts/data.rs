//! Lists the files below the paths that a command reads.

use super::SYSTEM_DIRS;
use super::named::{NamedPaths, Pattern};
use crate::hashes::records::recorded_paths;
use crate::hashes::stamp::Stamp;
use quorate_core::types::Name;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Maximum number of entries that are examined for one path, which takes about a second on a local disk.
pub(super) const ENTRIES_MAX: usize = 100_000;
/// The directories that belong to no command. A word such as `/` is mostly no path at all.
const SHARED_DIRS: [&str; 16] = [
    "/",
    "/etc",
    "/home",
    "/lib",
    "/media",
    "/mnt",
    "/opt",
    "/run",
    "/usr",
    "/usr/lib",
    "/usr/local",
    "/usr/local/bin",
    "/usr/local/lib",
    "/usr/share",
    "/var",
    "/var/log",
];
const TEMPORARY_DIRS: [&str; 3] = ["/dev/shm", "/tmp", "/var/tmp"];
/// A pattern with a shorter beginning, such as `/v[0-9]/`, is a regular expression. As a path, it would cover all of `/var`.
const PATTERN_START_BYTES_MIN: usize = 4;
/// Nothing below these directories is data.
const IGNORED_ROOTS: [&str; 5] = ["/dev", "/proc", "/run/secrets", "/sys", "/var/run/secrets"];
/// The directories that programs change without an effect on results.
const IGNORED_NAMES: [&str; 2] = [".git", "__pycache__"];
/// Begins the names of the local state, and of the records and downloads in a directory of results.
const OWN_PREFIX: &str = ".quorate";

/// What a path or a pattern stands for.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) files: BTreeMap<PathBuf, Stamp>,
    /// The directories that were read, with their stamps before that.
    pub(super) dirs: Vec<(PathBuf, Stamp)>,
}

/// Whether a pattern can stand for data. The directories of the system and of all programs do not.
pub(super) fn may_be_data(pattern: &Pattern, named: &NamedPaths) -> bool {
    let root = pattern.root();
    if pattern.end.is_some() && root == Path::new("/") {
        let mut others = SHARED_DIRS
            .iter()
            .chain(&TEMPORARY_DIRS)
            .chain(&IGNORED_ROOTS)
            .chain(&SYSTEM_DIRS);
        let covers_system = others.any(|dir| dir.starts_with(&pattern.start));
        return pattern.start.len() >= PATTERN_START_BYTES_MIN && !covers_system;
    }
    let is_one_of = |dirs: &[&str]| dirs.iter().any(|dir| root == Path::new(dir));
    let is_value_of = |name| named.search_path(name).iter().any(|dir| dir == root);
    let mut ignored = IGNORED_ROOTS.iter().chain(&SYSTEM_DIRS);
    let is_ignored = ignored.any(|dir| root.starts_with(dir)) && !root.starts_with("/dev/shm");
    let is_temporary = is_one_of(&TEMPORARY_DIRS) || is_value_of("TMPDIR");
    // `~/prices-*.csv` names only a few files of the home directory.
    let is_whole = Path::new(&pattern.start) == root;
    let is_shared = is_whole && (is_one_of(&SHARED_DIRS) || is_value_of("HOME"));
    !is_ignored && !is_temporary && !is_shared && !root.iter().any(|name| is_own(name.as_ref()))
}

fn is_own(name: &Path) -> bool {
    name.to_string_lossy().starts_with(OWN_PREFIX)
}

/// Lists the regular files of a pattern, without those that the command writes and the results of its pipeline. It follows links.
/// Returns `None` if there are more than [`ENTRIES_MAX`] entries.
pub(super) fn list(pattern: &Pattern, named: &NamedPaths, pipeline: &Name) -> Option<Listing> {
    // A command that writes into a directory can still read one file of it.
    let written = named.written.iter();
    let written: Vec<&Pattern> = written
        .filter(|written| written.start.starts_with(&pattern.start))
        .collect();
    let mut listing = Listing::default();
    let mut with_results: BTreeSet<PathBuf> = BTreeSet::new();
    let mut visited = BTreeSet::new();
    let mut pending = vec![pattern.root().to_owned()];
    let mut entries = 0;
    while let Some(path) = pending.pop() {
        let Ok(metadata) = path.metadata() else {
            continue;
        };
        let is_root_of_pattern = pattern.end.is_some() && path == pattern.root();
        if !is_root_of_pattern && written.iter().any(|written| written.matches(&path)) {
            continue;
        }
        if metadata.is_file() && pattern.matches(&path) {
            listing.files.insert(path, Stamp::of(&metadata));
        } else if metadata.is_dir() && visited.insert((metadata.dev(), metadata.ino())) {
            let mut names = Vec::new();
            for entry in path.read_dir().into_iter().flatten().map_while(Result::ok) {
                names.push(entry.file_name());
                entries += 1;
                if entries > ENTRIES_MAX {
                    return None;
                }
            }
            // The order decides under which path a directory with two links is listed.
            names.sort();
            for name in names {
                let child = path.join(&name);
                if is_own(name.as_ref()) {
                    with_results.insert(path.clone());
                } else if IGNORED_NAMES.iter().all(|ignored| name != *ignored)
                    && child.to_string_lossy().starts_with(&pattern.start)
                {
                    pending.push(child);
                }
            }
            listing.dirs.push((path, Stamp::of(&metadata)));
        }
    }

    // A result is recorded before it is written, so the records are read last.
    if !listing.files.is_empty() {
        with_results.extend(pattern.root().ancestors().skip(1).map(Path::to_owned));
        for result in with_results
            .iter()
            .flat_map(|dir| recorded_paths(dir, pipeline))
        {
            listing.files.remove(&result);
        }
    }
    Some(listing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_regular_expression_is_no_data() {
        use crate::agent::scripts::shell::ShellScript;
        for (text, expected) in [
            ("sed '/p[0-9]/d'", false),
            ("grep -E '/v[0-9]+/'", false),
            ("awk '/pro[a-z]/'", false),
            ("cat /disk[0-9]/a", true),
        ] {
            let mut named = NamedPaths::new(&[]);
            named.add_script(&ShellScript::parse(text), Path::new("/project"));
            let mut patterns = named.read.iter().filter(|pattern| pattern.end.is_some());
            let found = patterns.any(|pattern| may_be_data(pattern, &named));
            assert_eq!(found, expected, "{text}");
        }
    }
}
