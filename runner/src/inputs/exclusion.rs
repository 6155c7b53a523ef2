//! The patterns of `--exclude`, which follow `.gitignore` and rsync.
//!
//! A pattern without a slash matches a name at any depth. One with a slash is a path, in which only `**` matches several names. Both
//! apply from the current directory, which makes the paths in messages work, and from the root of the inputs.

use super::paths::{Here, common_dir};
use super::pattern::{Pattern, expand_braces};
use crate::error::{Error, Result};
use crate::event::Events;
use std::path::{Component, Path, PathBuf};

/// All patterns, and what they have matched so far.
pub(super) struct Exclusion {
    here: Here,
    root: PathBuf,
    patterns: Vec<Excluded>,
}

/// One pattern.
struct Excluded {
    text: String,
    literal: Rule,
    wildcards: Vec<Rule>,
    /// Whether a path has the text as its name, and whether another one has matched only the wildcards.
    is_name: bool,
    has_wildcard_match: bool,
}

impl Exclusion {
    /// The root of the inputs is the deepest directory that contains the paths `inside`.
    pub(super) fn new(patterns: &[String], inside: impl Iterator<Item = PathBuf>) -> Result<Self> {
        let here = Here::new()?;
        let parse = |text: &String| {
            Excluded::parse(text)
                .map_err(|error| Error::usage(format!("--exclude {text:?}: {error}")))
        };
        Ok(Self {
            patterns: patterns.iter().map(parse).collect::<Result<_>>()?,
            root: common_dir(inside.map(|path| here.resolve(&path))),
            here,
        })
    }

    /// Whether a pattern matches a path, or one of its directories.
    pub(super) fn matches(&mut self, path: &Path, is_dir: bool) -> bool {
        if self.patterns.is_empty() {
            return false;
        }
        let resolved = self.here.resolve(path);
        let candidate = Candidate {
            absolute: names(&resolved),
            from_here: names(&self.here.spell(&resolved, true)),
            from_root: resolved
                .strip_prefix(&self.root)
                .map(names)
                .unwrap_or_default(),
            is_dir,
        };
        let mut is_excluded = false;
        for pattern in &mut self.patterns {
            is_excluded |= pattern.matches(&candidate);
        }
        is_excluded
    }

    /// As among the inputs, an existing name such as `a[1].jpg` is not a pattern. Returns true if the wildcards of such a name have
    /// matched, so that all paths must be tested again.
    pub(super) fn prefer_names(&mut self) -> bool {
        let mut was_wrong = false;
        for pattern in self.patterns.iter_mut().filter(|pattern| pattern.is_name) {
            pattern.wildcards.clear();
            was_wrong |= std::mem::take(&mut pattern.has_wildcard_match);
        }
        was_wrong
    }

    pub(super) fn warn_of_unused(&self, events: &Events) {
        for pattern in &self.patterns {
            if !pattern.is_name && !pattern.has_wildcard_match {
                events.warn(format_args!(
                    "--exclude {:?} matches no input",
                    pattern.text
                ));
            }
        }
    }
}

impl Excluded {
    fn parse(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Err("the pattern is empty; name a file or a directory".to_owned());
        }
        let alternatives = expand_braces(text)?;
        let wildcards = alternatives.iter().map(|text| Rule::new(text, Part::parse));
        Ok(Self {
            text: text.to_owned(),
            literal: Rule::new(text, |name| Part::Name(name.to_owned())),
            wildcards: wildcards.collect(),
            is_name: false,
            has_wildcard_match: false,
        })
    }

    fn matches(&mut self, path: &Candidate) -> bool {
        if self.literal.matches(path) {
            self.is_name = true;
            return true;
        }
        let is_match = self.wildcards.iter().any(|rule| rule.matches(path));
        self.has_wildcard_match |= is_match;
        is_match
    }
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
    let inside = files
        .iter()
        .flat_map(|(path, root)| [root.join("*"), path.to_path_buf()]);
    let mut exclusion = Exclusion::new(&[pattern.to_owned()], inside)?;
    loop {
        let paths = files.iter().map(|(path, _)| *path);
        let found = paths
            .filter(|path| exclusion.matches(path, false))
            .collect();
        if !exclusion.prefer_names() {
            return Ok(found);
        }
    }
}

/// A file or a directory, with the names in each form of its path.
struct Candidate {
    absolute: Vec<String>,
    from_here: Vec<String>,
    from_root: Vec<String>,
    is_dir: bool,
}

fn names(path: &Path) -> Vec<String> {
    let parts = path.components().filter(|part| *part != Component::RootDir);
    let names = parts.map(|part| part.as_os_str().to_string_lossy().into_owned());
    names.collect()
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

    fn matches(&self, path: &Candidate) -> bool {
        let skips_last = self.needs_directory && !path.is_dir;
        let begins =
            |names: &[String]| self.begins(&names[..names.len().saturating_sub(skips_last.into())]);
        match self.start {
            Start::Slash => begins(&path.absolute) || begins(&path.from_root),
            Start::Dot => begins(&path.from_here),
            Start::Name => begins(&path.from_here) || begins(&path.from_root),
        }
    }

    /// Whether the pattern matches a path, or one of its directories.
    fn begins(&self, names: &[String]) -> bool {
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
        let paths = all.map(|path| Path::new("in").join(path));
        let files = paths
            .each_ref()
            .map(|path| (path.as_path(), Path::new("in")));
        let current = std::env::current_dir().unwrap();
        let absolute = format!("{}/in/*/*/*.jpg", current.display());
        let above = current.file_name().unwrap().to_str().unwrap();
        for (pattern, expected) in [
            ("*.tmp", &all[2..3]),
            ("*.{tmp,png}", &all[2..3]),
            ("raw", &all[2..]),
            ("raw/", &all[2..4]),
            ("/raw", &all[2..4]),
            ("**/raw/**", &all[2..4]),
            ("raw/c", &all[3..4]),
            ("./in//raw/c/", &all[3..4]),
            (&absolute, &all[3..4]),
            ("in/*.jpg", &all[..2]),
            ("in/**/d.jpg", &all[3..4]),
            ("in/a[1].jpg", &all[1..2]),
            ("a[1].jpg", &all[1..2]),
            ("a[12].jpg", &all[..1]),
            ("in", &all),
            (above, &[]),
            ("c/d.jpg", &[]),
            ("./raw", &[]),
        ] {
            let found = excluded_by(pattern, &files).unwrap();
            let found: Vec<_> = found
                .iter()
                .map(|path| &path.to_str().unwrap()[3..])
                .collect();
            assert_eq!(found, expected, "{pattern}");
        }
        assert!(excluded_by("", &files).is_err());
    }

    #[test]
    fn a_name_above_the_root_matches_only_in_a_path() {
        let file = Candidate {
            absolute: names(Path::new("/tmp/photos/a")),
            from_here: names(Path::new("../tmp/photos/a")),
            from_root: names(Path::new("a")),
            is_dir: false,
        };
        for (pattern, is_match) in [
            ("tmp", false),
            (".*", false),
            ("../tmp/*/a", true),
            ("/tmp", true),
        ] {
            let found = Excluded::parse(pattern).unwrap().matches(&file);
            assert_eq!(found, is_match, "{pattern}");
        }
    }
}
