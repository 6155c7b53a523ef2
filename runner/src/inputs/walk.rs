//! Finds the paths that match a pattern, and the files of a directory. It notes each path that it has to leave out.

use super::exclusion::Exclusion;
use super::pattern::{Pattern, expand_braces};
use super::source::Member;
use quorate_work_queue::limits;
use rustix::fs::Access;
use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::fmt::Display;
use std::fs::{DirEntry, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The longest path of a file within a directory. It becomes a part of the reference to the file.
const MEMBER_PATH_BYTES_MAX: usize = limits::TEXT_BYTES_MAX - 224;

/// Identifies a directory, whichever links lead to it.
type Inode = (u64, u64);

pub(super) struct Walk<'a> {
    exclusion: &'a mut Exclusion,
    /// The paths that `--exclude` has matched. Such a directory is not read.
    pub(super) excluded: BTreeSet<PathBuf>,
    /// The other paths that cannot be inputs, with the reasons.
    pub(super) problems: BTreeMap<PathBuf, String>,
    /// How often it has come to a path of either kind.
    pub(super) omissions: usize,
}

impl<'a> Walk<'a> {
    pub(super) fn new(exclusion: &'a mut Exclusion) -> Self {
        Self {
            exclusion,
            excluded: BTreeSet::new(),
            problems: BTreeMap::new(),
            omissions: 0,
        }
    }

    /// Returns the existing paths that match a pattern, as in bash with `globstar`. Here, `**` also follows links.
    pub(super) fn expand(&mut self, pattern: &str) -> Result<Vec<PathBuf>, String> {
        let mut found = Vec::new();
        let alternatives = expand_braces(pattern)?;
        for pattern in &alternatives {
            // As without quotes, a gap in `page{1..500}.tif` is an error.
            if let Some(path) = Pattern::new(pattern).literal()
                && alternatives.len() > 1
                && Path::new(&path).symlink_metadata().is_err()
            {
                return Err(format!("{path:?} matches no file"));
            }
            for path in self.candidates(pattern) {
                match path.symlink_metadata() {
                    Ok(_) => found.push(path),
                    Err(error) => self.note_unreachable(&path, &error),
                }
            }
        }
        Ok(found)
    }

    /// Returns the paths that match a pattern without braces, if they exist.
    fn candidates(&mut self, pattern: &str) -> Vec<PathBuf> {
        let mut parts: Vec<&str> = pattern.split('/').collect();
        parts.dedup_by(|one, next| *one == "**" && *next == "**");
        if parts.last() == Some(&"**") {
            parts.push("*");
        }
        let start = if pattern.starts_with('/') { "/" } else { "" };
        let mut paths = vec![PathBuf::from(start)];
        for part in parts {
            let name = Pattern::new(part);
            let mut step = |dir: &PathBuf| match name.literal() {
                Some(name) => vec![dir.join(name)],
                None if part == "**" => self.directories_below(dir),
                None => {
                    let names = self.entries(dir).into_iter().map(|entry| entry.file_name());
                    let names = names.filter(|found| name.matches_name(&found.to_string_lossy()));
                    names.map(|name| dir.join(name)).collect()
                }
            };
            paths = paths.iter().flat_map(&mut step).collect();
            paths.sort();
            paths.dedup();
        }
        paths
    }

    /// Returns a directory and those below it, without hidden ones. Each occurs once, and without a link in its path if possible.
    fn directories_below(&mut self, root: &Path) -> Vec<PathBuf> {
        let mut found = Vec::new();
        let mut seen = HashSet::new();
        let mut pending = VecDeque::from([root.to_owned()]);
        while let Some(dir) = pending.pop_front() {
            let Some(metadata) = self.enter(&dir) else {
                continue;
            };
            if !seen.insert(inode(&metadata)) {
                continue;
            }
            let mut entries = self.list(&dir);
            entries.sort_by_key(DirEntry::file_name);
            for entry in entries.iter().filter(|entry| !is_hidden(entry)) {
                let path = dir.join(entry.file_name());
                match entry.file_type() {
                    Ok(kind) if kind.is_dir() => pending.push_front(path),
                    Ok(kind) if !kind.is_symlink() => {}
                    _ => pending.push_back(path),
                }
            }
            found.push(dir);
        }
        found
    }

    /// Lists a path if it is a directory that is not excluded.
    pub(super) fn entries(&mut self, dir: &Path) -> Vec<DirEntry> {
        match self.enter(dir) {
            Some(_) => self.list(dir),
            None => Vec::new(),
        }
    }

    /// Returns the metadata of a directory that is not excluded.
    fn enter(&mut self, dir: &Path) -> Option<Metadata> {
        let metadata = Path::new(".").join(dir).metadata();
        let metadata = metadata
            .inspect_err(|error| self.note_unreachable(dir, error))
            .ok()?;
        (metadata.is_dir() && !self.leaves_out(dir, true)).then_some(metadata)
    }

    fn list(&mut self, dir: &Path) -> Vec<DirEntry> {
        let entries = Path::new(".").join(dir).read_dir();
        entries.and_then(Iterator::collect).unwrap_or_else(|error| {
            self.note(dir, format_args!("cannot read the directory: {error}"));
            Vec::new()
        })
    }

    /// Returns the metadata of a directory or a readable file, unless it is excluded or cannot be an input.
    pub(super) fn examine(&mut self, path: &Path) -> Option<Metadata> {
        let metadata = path.metadata();
        let metadata = metadata
            .inspect_err(|error| self.note_unreachable(path, error))
            .ok()?;
        if self.leaves_out(path, metadata.is_dir()) {
            return None;
        }
        let problem = if path.to_str().is_none() {
            "the path is not UTF-8".to_owned()
        } else if !metadata.is_dir() && !metadata.is_file() {
            "it is neither a file nor a directory".to_owned()
        } else if let Err(error) = rustix::fs::access(path, Access::READ_OK) {
            format!("cannot read it: {error}")
        } else {
            return Some(metadata);
        };
        self.note(path, problem);
        None
    }

    /// Returns all files below a directory, also hidden ones and those behind links, apart from those below `own_dirs`.
    pub(super) fn members(&mut self, root: &Path, own_dirs: &[PathBuf]) -> Vec<Member> {
        let own_dirs = own_dirs.iter().filter_map(|dir| dir.metadata().ok());
        // A link to a directory above itself would never end.
        let mut closed: Vec<Inode> = own_dirs.map(|metadata| inode(&metadata)).collect();
        closed.extend(root.metadata().map(|metadata| inode(&metadata)));
        let mut members = Vec::new();
        let mut directories = 0;
        let mut pending = vec![(String::new(), closed)];
        while let Some((prefix, closed)) = pending.pop() {
            let dir = root.join(&prefix);
            for entry in self.list(&dir) {
                let name = entry.file_name();
                let Some(metadata) = self.examine(&dir.join(&name)) else {
                    continue;
                };
                let path = format!("{prefix}{}", name.display());
                if path.len() > MEMBER_PATH_BYTES_MAX {
                    let problem = format!(
                        "its path within the input has more than {MEMBER_PATH_BYTES_MAX} bytes"
                    );
                    self.note(&dir.join(name), problem);
                } else if metadata.is_file() {
                    members.push(Member {
                        path,
                        size: metadata.len(),
                        modified: metadata.modified().unwrap_or(std::time::UNIX_EPOCH),
                    });
                } else if !closed.contains(&inode(&metadata)) {
                    directories += 1;
                    let closed = [&closed[..], &[inode(&metadata)]].concat();
                    pending.push((format!("{path}/"), closed));
                }
            }
            if members.len().max(directories) > limits::FILES_MAX {
                let problem = format!(
                    "one input can have at most {} files or directories; name smaller directories, or pack it into an archive",
                    limits::FILES_MAX
                );
                self.note(root, problem);
                break;
            }
        }
        members.sort_by(|one, other| one.path.cmp(&other.path));
        members
    }

    /// Notes the cause of an error, unless the path just does not exist. A broken link may stand for a disk that is not mounted.
    fn note_unreachable(&mut self, path: &Path, error: &io::Error) {
        let mut ancestors = path.ancestors().map(|path| path.components().as_path());
        let Some(last) = ancestors.find(|path| path.symlink_metadata().is_ok()) else {
            return;
        };
        if let Err(error) = last.metadata() {
            self.note(last, format_args!("cannot follow the link: {error}"));
        } else if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) {
            self.note(last, format_args!("cannot read the directory: {error}"));
        }
    }

    /// Notes why a path cannot be an input, unless it is excluded.
    pub(super) fn note(&mut self, path: &Path, problem: impl Display) {
        let path = path.components().as_path();
        if !self.leaves_out(path, !path.is_file()) {
            self.omissions += 1;
            let known = self.problems.entry(path.to_owned());
            known.or_insert_with(|| problem.to_string());
        }
    }

    fn leaves_out(&mut self, path: &Path, is_dir: bool) -> bool {
        let is_excluded = self.exclusion.matches(path, is_dir);
        if is_excluded {
            self.omissions += 1;
            self.excluded.insert(path.to_owned());
        }
        is_excluded
    }
}

fn inode(metadata: &Metadata) -> Inode {
    (metadata.dev(), metadata.ino())
}

pub(super) fn is_hidden(entry: &DirEntry) -> bool {
    entry.file_name().as_encoded_bytes().starts_with(b".")
}
