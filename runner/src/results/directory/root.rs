//! The *root*: the directory of the inputs that corresponds to the directory of the results.

use super::record::is_plain;
use crate::error::{Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

/// The absolute paths at the last update. The other two show where the root is after a project has moved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Root {
    pub(super) inputs: PathBuf,
    pub(super) results: PathBuf,
    /// The directory to which the labels of the run are relative.
    pub(super) current: PathBuf,
}

/// Returns a path as it is seen from `base`, without `.` and `..`. It need not exist.
pub(super) fn absolute(base: &Path, path: &Path) -> PathBuf {
    let mut whole = PathBuf::new();
    for part in base.join(path).components() {
        if part == Component::ParentDir {
            whole = whole.canonicalize().unwrap_or(whole);
            whole.pop();
        } else {
            whole.push(part);
        }
    }
    // Labels and records contain only UTF-8.
    whole.to_string_lossy().into_owned().into()
}

/// Returns where `path` is if it has moved together with a directory.
pub(super) fn moved(path: &Path, from: &Path, to: &Path) -> Option<PathBuf> {
    let mut pairs = from.ancestors().zip(to.ancestors());
    pairs.find_map(|(from, to)| Some(absolute(to, path.strip_prefix(from).ok()?)))
}

impl Root {
    /// Returns the path of an input below the root.
    pub(super) fn name_of(&self, input: &Path) -> Result<String> {
        let input = absolute(&self.current, input);
        let through_link = || {
            let real = self.inputs.canonicalize().ok()?;
            let root = input
                .ancestors()
                .find(|it| it.canonicalize().is_ok_and(|it| it == real))?;
            input.strip_prefix(root).ok()
        };
        let name = input.strip_prefix(&self.inputs).ok().or_else(through_link);
        let name = name.and_then(Path::to_str).filter(|it| is_plain(it));
        name.map(str::to_owned).ok_or_else(|| {
            Error::refused(format!(
                "the input {} is not below {}, whose results are in {}; pass a pattern in quotes that covers the earlier inputs too, such as 'in/**/*', or name another directory with --to, or delete that directory to start over",
                input.display(),
                self.inputs.display(),
                self.results.display()
            ))
        })
    }

    /// Returns the present place of this recorded root, which must contain the inputs.
    pub(super) fn locate(&self, results: &Path, current: &Path, inputs: &[&Path]) -> Result<Self> {
        let at = |path: PathBuf| -> Result<Self> {
            let root = Self {
                inputs: path,
                results: results.into(),
                current: current.into(),
            };
            inputs
                .iter()
                .try_for_each(|it| root.name_of(it).map(drop))?;
            Ok(root)
        };
        if inputs.is_empty() {
            return Ok(self.clone());
        }
        at(self.inputs.clone()).or_else(|failure| {
            let with_results = moved(&self.inputs, &self.results, results).filter(|it| it.is_dir());
            // While the root exists, a similar path belongs to another project.
            let with_current = moved(&self.inputs, &self.current, current)
                .filter(|it| it.is_dir() && !self.inputs.exists());
            let mut places = with_results.into_iter().chain(with_current);
            places.find_map(|it| at(it).ok()).ok_or(failure)
        })
    }

    /// Like [`Root::locate`], for the labels of a run that may have been started in another directory.
    pub(super) fn locate_labels(
        &self,
        results: &Path,
        current: &Path,
        labels: &[&Path],
    ) -> Result<Self> {
        let mut dirs = Vec::from_iter(moved(&self.current, &self.results, results));
        dirs.extend([self.current.clone(), current.to_owned()]);
        dirs.sort_by_cached_key(|dir| labels.iter().filter(|it| !dir.join(it).exists()).count());
        let found = dirs
            .iter()
            .find_map(|dir| self.locate(results, dir, labels).ok());
        found.map_or_else(|| self.locate(results, current, labels), Ok)
    }

    /// Returns the path of this root below a `higher` one that can replace it, as for a whole folder after a trial with one file.
    /// The results then get new paths, so the run must have the earlier inputs. One may be missing.
    pub(super) fn path_below(
        &self,
        higher: &Self,
        recorded: &BTreeSet<&str>,
        inputs: &[&Path],
    ) -> Option<String> {
        let old_root = higher.name_of(&self.inputs).ok()?;
        let names: BTreeSet<String> = inputs
            .iter()
            .map(|input| higher.name_of(input).ok())
            .collect::<Option<_>>()?;
        let below = format!("{old_root}/");
        let is_left_out =
            |name: &&&str| !names.contains(&format!("{below}{name}")) && !self.is_absent(name);
        let overlaps = names.iter().any(|name| name.starts_with(&below));
        (overlaps && recorded.iter().filter(is_left_out).count() <= 1).then_some(old_root)
    }

    /// Whether an input certainly does not exist. That is unknown behind a broken link or an unreadable directory, and for a name
    /// that was not UTF-8.
    pub(super) fn is_absent(&self, name: &str) -> bool {
        let path = self.inputs.join(name);
        let is_missing = |path: &Path| {
            let found = path.symlink_metadata();
            found.is_err_and(|it| {
                matches!(it.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
            })
        };
        !name.contains(char::REPLACEMENT_CHARACTER)
            && is_missing(&path)
            && path
                .ancestors()
                .find(|it| !is_missing(it))
                .is_some_and(Path::exists)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_root_is_found_after_a_move_and_from_another_directory() {
        let temp = tempfile::tempdir().unwrap();
        let at = |path: &str| temp.path().canonicalize().unwrap().join(path);
        for dir in ["p/in/x", "q/in/x"] {
            std::fs::create_dir_all(at(dir)).unwrap();
        }
        for (recorded, [results, current, input], expected) in [
            (
                ["p/in", "p/out", "p"],
                ["p/out", "q", "../p/in/x/a"],
                Some("p/in"),
            ),
            (
                ["p/in", "p/out", "p"],
                ["q/out", "q", "in/x/a"],
                Some("q/in"),
            ),
            (["p/in", "p/out", "p"], ["out", "p", "in/x/a"], Some("p/in")),
            (
                ["old/in", "out", "old"],
                ["out", "p", "in/x/a"],
                Some("p/in"),
            ),
            (["p/in", "out", "p"], ["out", "q", "in/x/a"], None),
            (["p/in", "p/out", "p"], ["p/out", "p", "in/../a"], None),
        ] {
            let root = Root {
                inputs: at(recorded[0]),
                results: at(recorded[1]),
                current: at(recorded[2]),
            };
            let found = root.locate(&at(results), &at(current), &[Path::new(input)]);
            assert_eq!(
                found.ok().map(|it| it.inputs),
                expected.map(at),
                "{root:?} {input}"
            );
        }
        let root = Root {
            inputs: at("p"),
            results: at("p/out"),
            current: at("p"),
        };
        let found = root.locate_labels(&at("p/out"), &at("p/in"), &[Path::new("a")]);
        assert_eq!(found.unwrap(), root);
        std::os::unix::fs::symlink("unmounted", at("p/disk")).unwrap();
        let absent = ["in/x", "disk", "disk/a", "in/a", "gone/a"].map(|it| root.is_absent(it));
        assert_eq!(absent, [false, false, false, true, true]);
    }
}
