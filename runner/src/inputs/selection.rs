//! Selects files by paths and patterns as bash does with `globstar`, so that quotes around a pattern change nothing.

use super::pattern::{Pattern, expand_braces};
use super::source::File;
use crate::event::Events;
use std::collections::HashSet;
use std::fs::DirEntry;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Selects each file once, even if several arguments or links to directories lead to it. A link to a file counts as a file of its
/// own, because it has its own name.
pub(crate) struct Selection<'a> {
    events: &'a Events,
    /// The selected files, without links in their directories.
    selected: HashSet<PathBuf>,
    /// The error for an argument that names a directory or a special file. A shell passes those among the files if it expands a
    /// pattern, so it applies only if there are no files.
    skipped: Option<String>,
    /// The absolute paths that cannot be inputs, such as broken links, with their errors. A user can still exclude them.
    unusable: Vec<(PathBuf, String)>,
}

impl<'a> Selection<'a> {
    pub(crate) fn new(events: &'a Events) -> Self {
        Self {
            events,
            selected: HashSet::new(),
            skipped: None,
            unusable: Vec::new(),
        }
    }

    /// Returns the files of a path or a pattern that are not selected yet, sorted by path. A pattern without a match is an error,
    /// because it usually contains a typing mistake.
    pub(crate) fn add(&mut self, argument: &str) -> Result<Vec<File>, String> {
        // An existing name is not a pattern. It may come from one that the shell has expanded, and contain special characters.
        let exists = Path::new(argument).symlink_metadata().is_ok();
        let paths = match exists {
            true => vec![argument.into()],
            false => {
                expand(argument, self.events).map_err(|error| format!("{argument:?}: {error}"))?
            }
        };
        let mut found = Vec::new();
        for path in &paths {
            match examine(path) {
                Ok(file) => found.extend(file),
                Err(error) => found.push(self.defer(path, &*error)),
            }
        }
        if found.is_empty() {
            let error = format!("{argument:?} matches no file{}", hint(argument, &paths));
            if !exists {
                return Err(error);
            }
            self.skipped.get_or_insert(error);
        }
        // Of several paths to a file, one without links is preferred.
        found.sort_by_key(|(file, real)| file.path != *real);
        let is_new = |(file, real)| self.selected.insert(real).then_some(file);
        let mut files = Vec::from_iter(found.into_iter().filter_map(is_new));
        files.sort_by(|a: &File, b| a.path.cmp(&b.path));
        Ok(files)
    }

    /// Keeps the error of a path for [`Self::finish`], and returns an empty file in its place.
    fn defer(&mut self, path: &Path, error: &dyn std::error::Error) -> (File, PathBuf) {
        let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let problem = format!("{}: {error}", path.display());
        self.unusable.push((absolute.clone(), problem));
        let file = File {
            path: absolute.clone(),
            size: 0,
            blob: None,
        };
        (file, absolute)
    }

    /// Fails if a path that is not excluded cannot be an input, or if the arguments have named only directories or special files.
    pub(crate) fn finish(self, is_excluded: impl Fn(&Path) -> bool) -> Result<(), String> {
        let mut unusable = self.unusable.into_iter();
        if let Some((_, problem)) = unusable.find(|(path, _)| !is_excluded(path)) {
            return Err(problem);
        }
        self.skipped
            .filter(|_| self.selected.is_empty())
            .map_or(Ok(()), Err)
    }
}

/// Returns the directory of a file, or that of a pattern before its first wildcard or alternative. It is relative if the argument is.
pub(crate) fn root_of(argument: &str) -> PathBuf {
    let path = Path::new(argument);
    if path.symlink_metadata().is_ok() {
        return path.parent().unwrap_or(path).to_owned();
    }
    let alternatives = expand_braces(argument).unwrap_or_default();
    let (mut root, mut prefix) = (PathBuf::new(), String::new());
    let first = alternatives.first().map_or("", String::as_str);
    for part in first.split_inclusive('/') {
        prefix.push_str(part);
        let is_common =
            part.ends_with('/') && alternatives.iter().all(|it| it.starts_with(&prefix));
        match Pattern::new(&prefix).literal().filter(|_| is_common) {
            Some(dir) => root = dir.into(),
            None => break,
        }
    }
    root
}

fn hint(pattern: &str, matches: &[PathBuf]) -> &'static str {
    if matches.iter().any(|path| path.is_dir()) {
        " but a directory; add /* for its files, or /**/* for all files below it"
    } else if pattern.contains('[') {
        r"; if a name contains brackets, write them as \[ and \]"
    } else if pattern.starts_with('~') {
        "; write the ~ outside of the quotes"
    } else {
        ""
    }
}

/// Returns a regular file, and its path without links in its directories.
fn examine(path: &Path) -> Result<Option<(File, PathBuf)>, Box<dyn std::error::Error>> {
    let metadata = match path.metadata() {
        Err(error) if path.is_symlink() => {
            return Err(format!("cannot follow the link: {error}; repair or remove it").into());
        }
        metadata => metadata?,
    };
    let path = std::path::absolute(path)?;
    let (true, Some(dir), Some(name)) = (metadata.is_file(), path.parent(), path.file_name())
    else {
        return Ok(None);
    };
    if path.to_str().is_none() {
        return Err("the path is not UTF-8; rename it".into());
    }
    let real = dir.canonicalize()?.join(name);
    let (size, blob) = (metadata.len(), None);
    Ok(Some((File { path, size, blob }, real)))
}

/// Returns the existing paths that match a pattern.
fn expand(pattern: &str, events: &Events) -> Result<Vec<PathBuf>, String> {
    let mut found = Vec::new();
    let alternatives = expand_braces(pattern)?;
    for pattern in &alternatives {
        // As without quotes, a gap in `page{1..500}.tif` is an error.
        if let Some(path) = Pattern::new(pattern)
            .literal()
            .filter(|_| alternatives.len() > 1)
            && Path::new(&path).symlink_metadata().is_err()
        {
            return Err(format!("{path:?} matches no file"));
        }
        let mut parts = Vec::from_iter(pattern.split('/'));
        parts.dedup_by(|a, b| *a == "**" && *b == "**");
        let mut paths = vec![PathBuf::from(if pattern.starts_with('/') {
            "/"
        } else {
            ""
        })];
        for (index, part) in parts.iter().enumerate() {
            let name = Pattern::new(part);
            let step = |dir: &PathBuf| match name.literal() {
                Some(name) => vec![dir.join(name)],
                None if *part == "**" => {
                    let (is_first, is_last) = (index == 0, index + 1 == parts.len());
                    // In bash, `**/` matches a link to a directory unless it begins the pattern.
                    tree(dir, events, |entry| {
                        is_last || (!is_first && entry.path().is_dir())
                    })
                }
                None => {
                    let names = entries(dir, events)
                        .into_iter()
                        .map(|entry| entry.file_name());
                    let names = names.filter(|it| name.matches_name(&it.to_string_lossy()));
                    names.map(|name| dir.join(name)).collect()
                }
            };
            paths = paths.iter().flat_map(step).collect();
            paths.sort();
            paths.dedup();
        }
        found.extend(
            paths
                .into_iter()
                .filter(|path| path.symlink_metadata().is_ok()),
        );
    }
    Ok(found)
}

/// Returns a directory, those below it, and their other entries that are `wanted`. It leaves out hidden names, and enters no links.
fn tree(root: &Path, events: &Events, wanted: impl Fn(&DirEntry) -> bool) -> Vec<PathBuf> {
    // With the slash at its end, the path exists only if it is a directory.
    let (mut found, mut pending) = (Vec::new(), vec![root.join("")]);
    while let Some(dir) = pending.pop() {
        for entry in entries(&dir, events) {
            let name = entry.file_name();
            if name.as_encoded_bytes().starts_with(b".") {
                continue;
            }
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                pending.push(dir.join(name));
            } else if wanted(&entry) {
                found.push(dir.join(name));
            }
        }
        found.push(dir);
    }
    found
}

/// Lists a path if it is a directory. Like a shell, it skips one that cannot be read, but with a warning.
fn entries(dir: &Path, events: &Events) -> Vec<DirEntry> {
    let dir = Path::new(".").join(dir);
    let listed = dir
        .read_dir()
        .and_then(Iterator::collect::<Result<Vec<_>, _>>);
    listed.unwrap_or_else(|error| {
        if error.kind() == ErrorKind::PermissionDenied || dir.is_dir() {
            events.warn(format_args!("skipping {}: {error}", dir.display()));
        }
        Vec::new()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_root_of_a_pattern_ends_before_its_first_wildcard() {
        for (pattern, root) in [
            ("in/**/x/*.mkv", "in"),
            ("*.mkv", ""),
            ("/*/a", "/"),
            ("../in/{a/b,c}/*", "../in"),
            (r"in/a\*b/c?", "in/a*b"),
        ] {
            assert_eq!(root_of(pattern), Path::new(root), "{pattern}");
        }
    }
}
