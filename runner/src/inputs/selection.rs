//! Selects the files and directories that arguments name. Each file is taken once, or the selection fails and names it.

use super::exclusion::Exclusion;
use super::pattern::{Pattern, expand_braces};
use super::source::File;
use super::walk::{Walk, is_hidden};
use crate::event::Events;
use crate::order;
use quorate_core::text::{count, on_one_line, shell_word};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::Metadata;
use std::path::{Path, PathBuf};

/// The limit on the paths that an error names, so that it fits on a screen.
const NAMED_MAX: usize = 10;
/// The files with which a directory still counts as empty.
const PLACEHOLDERS: [&str; 4] = [".DS_Store", ".gitignore", ".gitkeep", ".keep"];

/// The inputs that some arguments name.
pub(super) struct Selection {
    /// The inputs of each argument, in [order](crate::order).
    pub(super) inputs: Vec<Vec<File>>,
    /// The files and directories that `--exclude` leaves out.
    pub(super) excluded: BTreeSet<PathBuf>,
}

/// A file or a directory that an argument names.
struct Match {
    argument: usize,
    path: PathBuf,
    /// See [`real_path`].
    real: PathBuf,
    metadata: Metadata,
}

/// Selects the inputs of paths and patterns. A directory among them lacks what it has of the `own_dirs`.
pub(super) fn select(
    arguments: &[&str],
    exclude: &[String],
    own_dirs: &[PathBuf],
    events: &Events,
) -> Result<Selection, String> {
    let roots = arguments.iter().map(|argument| root_of(argument).join("*"));
    let mut exclusion = Exclusion::new(exclude, roots).map_err(|error| error.message())?;
    loop {
        let selection = select_with(arguments, own_dirs, Walk::new(&mut exclusion));
        if !exclusion.prefer_names() {
            return selection.inspect(|_| exclusion.warn_of_unused(events));
        }
    }
}

fn select_with(
    arguments: &[&str],
    own_dirs: &[PathBuf],
    mut walk: Walk<'_>,
) -> Result<Selection, String> {
    let mut matches = Vec::new();
    let mut taken = BTreeSet::new();
    for (index, argument) in arguments.iter().enumerate() {
        let mut found = matches_of(index, argument, &mut walk)?;
        found.retain(|found| taken.insert(found.real.clone()));
        matches.append(&mut found);
    }

    let own_dirs = own_dirs.iter().filter_map(|dir| dir.canonicalize().ok());
    let own_dirs: Vec<PathBuf> = own_dirs.collect();
    let has_files = matches.iter().any(|found| found.metadata.is_file());
    let is_recursive = matches
        .iter()
        .any(|found| first_below(found, &taken).is_some());
    let mut inputs = vec![Vec::new(); arguments.len()];
    for found in matches {
        let mut input = File {
            path: absolute(&found.path)?,
            size: found.metadata.len(),
            modified: found.metadata.modified().ok(),
            ..File::default()
        };
        // The caller drops its own directories, like the files in them.
        if found.metadata.is_dir() && !own_dirs.iter().any(|dir| found.real.starts_with(dir)) {
            if only_leads_to_others(&found, &taken, &mut walk)? {
                continue;
            }
            let members = walk.members(&found.path, &own_dirs);
            // A shell passes the directories among the files of `in/**/*`, also those that have none.
            let is_left_out = |path: &str| {
                PLACEHOLDERS.contains(&path) || (is_recursive && path.starts_with('.'))
            };
            if has_files && members.iter().all(|member| is_left_out(&member.path)) {
                continue;
            }
            if members.is_empty() && !has_problem_below(&found.path, &walk.problems) {
                walk.note(&found.path, "the directory has no files");
            }
            input = File::directory(input.path, members);
        }
        inputs[found.argument].push(input);
    }
    if !walk.problems.is_empty() {
        return Err(refusal(&walk.problems));
    }
    let excluded = walk.excluded;
    Ok(Selection { inputs, excluded })
}

/// Returns the matches of one argument in order. A pattern without any is an error, because it usually contains a typing mistake.
fn matches_of(index: usize, argument: &str, walk: &mut Walk<'_>) -> Result<Vec<Match>, String> {
    // An existing name is not a pattern. It may come from one that the shell has expanded, and contain special characters.
    let exists = Path::new(argument).symlink_metadata().is_ok();
    let omissions = walk.omissions;
    let paths = if exists {
        vec![argument.into()]
    } else {
        let expanded = walk.expand(argument);
        expanded.map_err(|error| format!("{argument:?}: {error}"))?
    };
    // `**` goes into the directories, so they are no inputs.
    let is_recursive = !exists && argument.split('/').any(|part| part == "**");
    let takes_directories = !is_recursive || argument.ends_with('/');

    let mut found = Vec::new();
    let mut has_directories = false;
    for path in paths {
        if !takes_directories && path.is_dir() {
            has_directories = true;
        } else if let Some(metadata) = walk.examine(&path) {
            found.push(Match {
                argument: index,
                real: real_path(&path, metadata.is_dir())?,
                path,
                metadata,
            });
        }
    }
    if found.is_empty() && !exists && walk.omissions == omissions {
        let hint = hint(argument, has_directories);
        return Err(format!("{argument:?} matches no file{hint}"));
    }

    // Of several paths to a file, one without links is preferred.
    found.sort_by_cached_key(|found| absolute(&found.path).as_ref() != Ok(&found.real));
    let mut seen = HashSet::new();
    found.retain(|found| seen.insert(found.real.clone()));
    order::sort_by_path(&mut found, |found| &found.path);
    Ok(found)
}

fn has_problem_below(dir: &Path, problems: &BTreeMap<PathBuf, String>) -> bool {
    let mut later = problems.range(dir.to_owned()..);
    later.next().is_some_and(|(path, _)| path.starts_with(dir))
}

/// Returns the first of the `taken` paths below a match.
fn first_below<'a>(dir: &Match, taken: &'a BTreeSet<PathBuf>) -> Option<&'a PathBuf> {
    // The paths below a directory follow it.
    let next = taken.range(dir.real.clone()..).nth(1);
    next.filter(|path| path.starts_with(&dir.real))
}

/// Whether the entries of a directory are inputs themselves, as when a shell has expanded `in/**/*`. Fails if only some are.
fn only_leads_to_others(
    dir: &Match,
    taken: &BTreeSet<PathBuf>,
    walk: &mut Walk<'_>,
) -> Result<bool, String> {
    let Some(inner) = first_below(dir, taken) else {
        return Ok(false);
    };
    for entry in walk.entries(&dir.path) {
        let path = dir.path.join(entry.file_name());
        if !is_hidden(&entry)
            && let Some(metadata) = walk.examine(&path)
            && !taken.contains(&real_path(&path, metadata.is_dir())?)
        {
            return Err(format!(
                "the directory {} is an input, and so is {} within it; name only one of them",
                dir.path.display(),
                inner.display()
            ));
        }
    }
    Ok(true)
}

fn absolute(path: &Path) -> Result<PathBuf, String> {
    let absolute = std::path::absolute(path);
    let absolute = absolute.map_err(|error| format!("{}: {error}", path.display()))?;
    if absolute.to_str().is_none() {
        let path = absolute.display();
        return Err(format!("{path}: the path is not UTF-8; rename it"));
    }
    // This drops a final slash.
    Ok(absolute.components().collect())
}

/// Returns a path without links to directories. A link to a file counts as a file of its own, because it has its own name.
fn real_path(path: &Path, is_dir: bool) -> Result<PathBuf, String> {
    let path = Path::new(".").join(path);
    let real = match (path.parent(), path.file_name()) {
        (Some(dir), Some(name)) if !is_dir => dir.canonicalize().map(|dir| dir.join(name)),
        _ => path.canonicalize(),
    };
    real.map_err(|error| format!("{}: {error}", path.display()))
}

/// Names the paths that cannot be inputs, and the options that leave them out.
fn refusal(problems: &BTreeMap<PathBuf, String>) -> String {
    let mut text = format!("cannot take {}:", count(problems.len() as u64, "input"));
    let mut options = String::new();
    for (path, problem) in problems.iter().take(NAMED_MAX) {
        let path = path.to_string_lossy();
        text += &format!("\n  {}: {problem}", on_one_line(&path));
        let pattern = path.replace(
            |next: char| next == char::REPLACEMENT_CHARACTER || next.is_control(),
            "?",
        );
        // A pattern without a slash would match at any depth, and one with a dash would look like an option.
        let needs_dot = !pattern.contains('/') || pattern.starts_with('-');
        let dot = if needs_dot { "./" } else { "" };
        options += &format!(" --exclude {}", shell_word(&format!("{dot}{pattern}")));
    }
    if problems.len() > NAMED_MAX {
        text += &format!("\n  and {} more", problems.len() - NAMED_MAX);
    }
    text + "\ncorrect that, or add" + &options
}

/// Returns the directory of a file, or that of a pattern before its first wildcard or alternative. It is relative if the argument is.
pub(crate) fn root_of(argument: &str) -> PathBuf {
    let path = Path::new(argument);
    if path.symlink_metadata().is_ok() {
        return path.parent().unwrap_or(path).to_owned();
    }
    let alternatives = expand_braces(argument).unwrap_or_default();
    let mut root = PathBuf::new();
    let mut prefix = String::new();
    let first = alternatives.first().map_or("", String::as_str);
    for part in first.split_inclusive('/') {
        prefix.push_str(part);
        let is_within = |text: &String| text.starts_with(&prefix) && text.len() > prefix.len();
        let is_common = part.ends_with('/') && alternatives.iter().all(is_within);
        match Pattern::new(&prefix).literal().filter(|_| is_common) {
            Some(dir) => root = dir.into(),
            None => break,
        }
    }
    root
}

fn hint(pattern: &str, has_directories: bool) -> &'static str {
    if has_directories {
        " but a directory; add / to make each directory one input, or /**/* for the files below it"
    } else if pattern.contains('[') {
        r"; if a name contains brackets, write them as \[ and \]"
    } else if pattern.starts_with('~') {
        "; write the ~ outside of the quotes"
    } else {
        ""
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_only_hidden_files_is_an_input_unless_a_shell_has_listed_its_tree() {
        let temp = tempfile::tempdir().unwrap();
        for file in ["a", "hidden/.env", "empty/.gitkeep", "sub/b"] {
            let path = temp.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        for (names, expected) in [
            ("a empty hidden", "a hidden"),
            ("a empty hidden sub sub/b", "a sub/b"),
        ] {
            let path = |name: &str| temp.path().join(name);
            let paths: Vec<PathBuf> = names.split(' ').map(path).collect();
            let arguments: Vec<&str> = paths.iter().map(|path| path.to_str().unwrap()).collect();
            let selection = select(&arguments, &[], &[], &Events::ignored()).unwrap();
            let inputs = selection.inputs.into_iter().flatten();
            let taken: Vec<PathBuf> = inputs.map(|input| input.path).collect();
            let expected: Vec<PathBuf> = expected.split(' ').map(path).collect();
            assert_eq!(taken, expected, "{names}");
        }
    }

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
