//! The patterns of `--exclude`, which follow `.gitignore` and rsync.
//!
//! A pattern without a slash matches a name at any depth. One with a slash is a path, in which only `**` matches several names. Both
//! apply from the current directory, which makes the paths in messages work, and from the root of the inputs.

use super::Item as Input;
use super::paths::{Here, common_dir};
use super::pattern::{Pattern, expand_braces};
use crate::error::{Error, Result};
use crate::event::Events;
use std::collections::HashSet;
use std::path::{Component, Path, PathBuf};

/// Returns the paths of the input files that match one of the patterns. Each input comes with the root of its argument.
pub(super) fn excluded_files(
    patterns: &[String],
    inputs: &[(Input, PathBuf)],
    events: &Events,
) -> Result<HashSet<PathBuf>> {
    let mut excluded = HashSet::new();
    if patterns.is_empty() {
        return Ok(excluded);
    }
    let files = inputs
        .iter()
        .filter_map(|(input, root)| Some((input.file.as_ref()?.path.as_path(), root.as_path())));
    let files: Vec<(&Path, &Path)> = files.collect();
    let files = candidates(&files, &Here::new()?);
    for pattern in patterns {
        let found = matching_paths(pattern, &files)?;
        if found.is_empty() {
            events.warn(format_args!("--exclude {pattern:?} matches no input"));
        }
        excluded.extend(found.into_iter().map(Path::to_owned));
    }
    Ok(excluded)
}

/// Returns the paths that match one pattern of `--exclude`. Each path comes with the directory in which it was found, and need not exist.
///
/// ```
/// use std::path::Path;
///
/// let [kept, extra] = ["films/a.mkv", "films/extras/b.mkv"].map(Path::new);
/// let files = [kept, extra].map(|file| (file, Path::new("films")));
/// assert_eq!(quorate_runner::excluded_by("extras/", &files)?, [extra]);
/// # Ok::<(), quorate_runner::Error>(())
/// ```
///
/// # Errors
/// Fails if the pattern is empty or too large, or if the current directory is unknown.
pub fn excluded_by<'a>(pattern: &str, files: &[(&'a Path, &Path)]) -> Result<Vec<&'a Path>> {
    matching_paths(pattern, &candidates(files, &Here::new()?))
}

fn matching_paths<'a>(pattern: &str, files: &[Candidate<'a>]) -> Result<Vec<&'a Path>> {
    let found = matching(pattern, files);
    let found = found.map_err(|error| Error::usage(format!("--exclude {pattern:?}: {error}")))?;
    Ok(found.into_iter().map(|file| file.path).collect())
}

/// An input file, with the names in each form of its path.
struct Candidate<'a> {
    path: &'a Path,
    absolute: Vec<String>,
    from_here: Vec<String>,
    from_root: Vec<String>,
}

fn candidates<'a>(inputs: &[(&'a Path, &Path)], here: &Here) -> Vec<Candidate<'a>> {
    let mut files = Vec::new();
    let mut inside = Vec::new();
    for (path, root) in inputs {
        let resolved = here.resolve(path);
        inside.extend([here.resolve(root).join("*"), resolved.clone()]);
        files.push((*path, resolved));
    }
    let root = common_dir(&inside);
    let candidates = files.into_iter().map(|(path, resolved)| Candidate {
        path,
        absolute: names(&resolved),
        from_here: names(&here.spell(&resolved, true)),
        from_root: names(resolved.strip_prefix(&root).unwrap_or(&resolved)),
    });
    candidates.collect()
}

fn names(path: &Path) -> Vec<String> {
    let parts = path.components().filter(|part| *part != Component::RootDir);
    let names = parts.map(|part| part.as_os_str().to_string_lossy().into_owned());
    names.collect()
}

fn matching<'a, 'b>(
    text: &str,
    files: &'a [Candidate<'b>],
) -> Result<Vec<&'a Candidate<'b>>, String> {
    if text.is_empty() {
        return Err("the pattern is empty; name a file or a directory".to_owned());
    }
    // As among the inputs, an existing name such as `a[1].jpg` is not a pattern.
    let literal = Rule::new(text, |name| Part::Name(name.to_owned()));
    let named: Vec<_> = files.iter().filter(|file| literal.matches(file)).collect();
    if !named.is_empty() {
        return Ok(named);
    }
    let alternatives = expand_braces(text)?;
    let rules = alternatives.iter().map(|text| Rule::new(text, Part::parse));
    let rules: Vec<Rule> = rules.collect();
    let is_match = |file: &&Candidate<'_>| rules.iter().any(|rule| rule.matches(file));
    Ok(files.iter().filter(is_match).collect())
}

/// A pattern without braces.
struct Rule {
    parts: Vec<Part>,
    start: Start,
    /// Whether the pattern ends with a slash.
    needs_directory: bool,
}

/// The beginning of a pattern.
enum Start {
    /// `/` is the root of the file system, or as in rsync that of the inputs.
    Slash,
    /// `./` is the current directory.
    Dot,
    Name,
}

/// The text between two slashes.
enum Part {
    Name(String),
    Wildcards(Pattern),
    /// `**`
    Directories,
}

impl Part {
    fn parse(text: &str) -> Self {
        if text == "**" {
            return Self::Directories;
        }
        let pattern = Pattern::new(text);
        pattern
            .literal()
            .map_or(Self::Wildcards(pattern), Self::Name)
    }
}

impl Rule {
    fn new(text: &str, part: impl Fn(&str) -> Part) -> Self {
        let names = text.split('/').filter(|name| !matches!(*name, "" | "."));
        let mut parts: Vec<Part> = names.map(part).collect();
        if let Some(last @ Part::Directories) = parts.last_mut() {
            *last = Part::parse("*");
        }
        if !text.trim_end_matches('/').contains('/') {
            parts.insert(0, Part::Directories);
        }
        let start = match text.split('/').next() {
            Some("") => Start::Slash,
            Some(".") => Start::Dot,
            _ => Start::Name,
        };
        Self {
            parts,
            start,
            needs_directory: text.ends_with('/'),
        }
    }

    fn matches(&self, file: &Candidate<'_>) -> bool {
        match self.start {
            Start::Slash => self.begins(&file.absolute) || self.begins(&file.from_root),
            Start::Dot => self.begins(&file.from_here),
            Start::Name => self.begins(&file.from_here) || self.begins(&file.from_root),
        }
    }

    /// Whether the pattern matches a path, or one of its directories.
    fn begins(&self, names: &[String]) -> bool {
        let names = &names[..names.len().saturating_sub(self.needs_directory.into())];
        // For each length, whether the parts so far match that many names.
        let mut matched = vec![false; names.len() + 1];
        matched[0] = true;
        for part in &self.parts {
            let mut next = vec![false; matched.len()];
            next[0] = matched[0] && matches!(part, Part::Directories);
            for (index, name) in names.iter().enumerate() {
                // No wildcard leaves the current directory, whose parents can have any name.
                let is_below = name != "..";
                next[index + 1] = match part {
                    Part::Name(own) => matched[index] && own == name,
                    Part::Wildcards(own) => matched[index] && is_below && own.matches(name),
                    Part::Directories => matched[index + 1] || (next[index] && is_below),
                };
            }
            matched = next;
        }
        matched.contains(&true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_names_at_any_depth_and_paths_from_here_or_from_the_root() {
        let all = ["a1.jpg", "a[1].jpg", "raw/.b.tmp", "raw/c/d.jpg", "x/raw"];
        let files = all.map(|path| Candidate {
            path: Path::new(path),
            absolute: names(&Path::new("/home/in").join(path)),
            from_here: names(&Path::new("in").join(path)),
            from_root: names(Path::new(path)),
        });
        for (pattern, expected) in [
            ("*.tmp", &all[2..3]),
            ("*.{tmp,png}", &all[2..3]),
            ("raw", &all[2..]),
            ("raw/", &all[2..4]),
            ("/raw", &all[2..4]),
            ("**/raw/**", &all[2..4]),
            ("raw/c", &all[3..4]),
            ("./in//raw/c/", &all[3..4]),
            ("/home/in/*/*/*.jpg", &all[3..4]),
            ("in/*.jpg", &all[..2]),
            ("in/**/d.jpg", &all[3..4]),
            ("in/a[1].jpg", &all[1..2]),
            ("a[1].jpg", &all[1..2]),
            ("a[12].jpg", &all[..1]),
            ("in", &all),
            ("home", &[]),
            ("c/d.jpg", &[]),
            ("./raw", &[]),
        ] {
            let found = matching(pattern, &files).unwrap();
            let found: Vec<_> = found.iter().filter_map(|file| file.path.to_str()).collect();
            assert_eq!(found, expected, "{pattern}");
        }
        assert!(matching("", &files).is_err());
    }

    #[test]
    fn a_name_above_the_root_matches_only_in_a_path() {
        let files = [Candidate {
            path: Path::new(""),
            absolute: names(Path::new("/tmp/photos/a")),
            from_here: names(Path::new("../tmp/photos/a")),
            from_root: names(Path::new("a")),
        }];
        for (pattern, count) in [("tmp", 0), (".*", 0), ("../tmp/*/a", 1), ("/tmp", 1)] {
            assert_eq!(matching(pattern, &files).unwrap().len(), count, "{pattern}");
        }
    }
}
