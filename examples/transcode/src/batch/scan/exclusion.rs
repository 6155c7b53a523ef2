//! Applies `--exclude`, with the patterns of pipelines. An excluded file still exists, so what was made from it stays.

use super::{Found, Source};
use crate::batch::file::shown;
use crate::batch::refusal;
use quorate_core::text::on_one_line;
use quorate_runner::excluded_by;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

impl Found {
    /// Leaves out the files that match. Returns a warning for each pattern without a match, and fails if no film is left.
    pub(in crate::batch) fn exclude(&mut self, patterns: &[String]) -> anyhow::Result<Vec<String>> {
        if patterns.is_empty() {
            return Ok(Vec::new());
        }
        let films: Vec<PathBuf> = self
            .sources
            .iter()
            .map(|film| self.to_match(film))
            .collect();
        let paths = films.iter().chain(self.others.keys());
        let files: Vec<(&Path, &Path)> = paths.map(|path| (&**path, self.root_of(path))).collect();
        let mut matched: BTreeMap<PathBuf, &String> = BTreeMap::new();
        let mut warnings = Vec::new();
        for pattern in patterns {
            let paths = excluded_by(pattern, &files).map_err(|error| refusal(error.to_string()))?;
            if paths.is_empty() {
                warnings.push(format!("Warning: --exclude {pattern:?} matches no input."));
            }
            for path in paths {
                matched.entry(path.to_owned()).or_insert(pattern);
            }
        }
        for (path, other) in &mut self.others {
            other.is_excluded = matched.contains_key(path);
        }
        for (source, path) in std::mem::take(&mut self.sources).into_iter().zip(films) {
            if let Some(pattern) = matched.get(&path) {
                self.excluded_paths.insert(source.file.location());
                self.excluded.push((source, (*pattern).clone()));
            } else {
                self.sources.push(source);
            }
        }
        if self.sources.is_empty() {
            return Err(refusal(
                "--exclude leaves out all films; remove a pattern, or narrow it",
            ));
        }
        Ok(warnings)
    }

    /// Returns the line of a dry run for each excluded film.
    pub(in crate::batch) fn exclusions(&self) -> impl Iterator<Item = String> {
        self.excluded.iter().map(|(source, pattern)| {
            let film = shown(&self.as_named(source));
            format!("skip       {film} (--exclude {})", on_one_line(pattern))
        })
    }

    /// Returns the path that the patterns see. A directory that cannot be read stands for the films in it.
    fn to_match(&self, source: &Source) -> PathBuf {
        let path = self.as_named(source);
        if source.problem.is_some() {
            return path.join("…");
        }
        path
    }

    /// Returns the directory among the arguments that contains a file, or else its own directory.
    fn root_of<'a>(&'a self, path: &'a Path) -> &'a Path {
        let mut roots = self
            .roots
            .iter()
            .filter_map(|root| self.arguments.get(root));
        let root = roots.find(|root| path.starts_with(root));
        root.map(PathBuf::as_path).or(path.parent()).unwrap_or(path)
    }
}
