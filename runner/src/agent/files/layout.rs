//! Names the files that a command has written to subdirectories.

use quorate_core::types::Name;
use quorate_work_queue::internal::{OWN, TREE};
use quorate_work_queue::machine::Blob;
use std::sync::Once;

/// What becomes of the subdirectories of an output or an item.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Layout<'a> {
    /// Readers receive only the file names. For a stage of a pipeline, this causes one warning.
    Flat(Option<(&'a Name, &'a Once)>),
    /// Readers receive the paths. The fields are the prefix of the attempt and the number of the tree, which is 0 for the outputs.
    Tree(&'a str, u64),
}

impl Layout<'_> {
    /// Returns the layout for the emitted item with this index.
    pub(crate) fn of_item(self, index: u64) -> Self {
        match self {
            Self::Tree(attempt, _) => Self::Tree(attempt, index + 1),
            Self::Flat(_) => self,
        }
    }

    /// Returns the name in the store for the file at `path` in a folder whose blobs have this `prefix`.
    pub(super) fn blob_name(self, prefix: &str, path: &str) -> String {
        match self {
            Self::Tree(attempt, number) if path.contains('/') => {
                return format!("{attempt}{TREE}/{number}/{path}");
            }
            Self::Flat(Some((stage, warning))) if path.contains('/') => warning.call_once(|| {
                tracing::warn!(%stage, path, "the directories of an output are flattened, because the stored pipeline has no edition; store it from a file, or set its edition to 2");
            }),
            _ => {}
        }
        format!("{prefix}/{path}")
    }
}

/// Whether a file of a pipeline without an edition comes from a subdirectory of an output or an item, which its readers do not receive.
pub fn is_flattened(file: &Blob) -> bool {
    let own = file.uri.strip_prefix(OWN).unwrap_or_default();
    match Vec::from_iter(own.split('/'))[..] {
        [_, "jobs", _, _, "items", _] | [_, "jobs", _, _, "items", _, _] => false,
        [_, "jobs", _, token, _, _, ..] => !token.contains('.'),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::output_paths;

    #[test]
    fn only_trees_keep_their_directories_and_no_two_paths_collide() {
        let cases = [
            ("7/a", "a", false),
            ("7.tree/0/a/b", "1-a/b", false),
            ("7.tree/0/a/c/result.json", "1-a/c/result.json", false),
            ("7.tree/1/a/b", "3-a/b", false),
            ("7.tree/1/a/b", "b", false),
            ("7.tree/0/../../d", "d", false),
            ("7/sub/e", "e", true),
            ("7/items/x/f", "f", false),
            ("7/items/x/sub/g", "g", true),
        ];
        let files = cases.map(|(name, ..)| Blob {
            uri: format!("quorate/c/jobs/j/{name}").into(),
            sha256: "".into(),
            size: 0,
        });
        assert_eq!(output_paths(&files, None), cases.map(|it| it.1));
        assert_eq!(files.each_ref().map(is_flattened), cases.map(|it| it.2));
        assert_eq!(output_paths(&files[1..2], Some(4)), ["000004-a/b"]);
    }
}
