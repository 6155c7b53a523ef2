//! Chooses the names in the blob store for the files that a command has written. The name tells readers the path of a file, and
//! whether it is a large result.

use super::outputs::RESULT;
use crate::agent::workdir::{ITEMS, OUTPUT};
use quorate_work_queue::internal::TREE;

/// A part of the output directory whose files stay together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout<'a> {
    /// The prefix of the attempt.
    attempt: &'a str,
    /// The index and the name of an emitted item, or `None` for the outputs of the job.
    item: Option<(u64, &'a str)>,
}

impl<'a> Layout<'a> {
    pub(crate) fn of_outputs(attempt: &'a str) -> Self {
        let item = None;
        Self { attempt, item }
    }

    pub(crate) fn of_item(attempt: &'a str, index: u64, name: &'a str) -> Self {
        let item = Some((index, name));
        Self { attempt, item }
    }

    /// Returns its path in the directory of the attempt.
    pub(crate) fn folder(self) -> String {
        match self.item {
            Some((_, name)) => format!("{ITEMS}/{name}"),
            None => OUTPUT.to_owned(),
        }
    }

    /// Returns its own name in the store, which is that of the file for an item that is one.
    pub(crate) fn prefix(self) -> String {
        match self.item {
            Some((_, name)) => format!("{}.emitted/items/{name}", self.attempt),
            None => self.attempt.to_owned(),
        }
    }

    /// Returns the name in the store for the file at `path` in the folder.
    pub(super) fn blob_name(self, path: &str) -> String {
        let attempt = self.attempt;
        match self.item {
            None if path.contains('/') => format!("{attempt}{TREE}/0/{path}"),
            Some((index, _)) if path.contains('/') => {
                format!("{attempt}{TREE}/{}/{path}", index + 1)
            }
            // Readers look for a large result directly below a folder of an attempt.
            Some((index, _)) if path == RESULT => format!("{attempt}.item-{index}/{RESULT}"),
            _ => format!("{}/{path}", self.prefix()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::output_paths;
    use quorate_work_queue::internal::is_value_or_command_result;
    use quorate_work_queue::machine::Blob;

    fn blob(uri: String) -> Blob {
        Blob {
            uri: uri.into(),
            sha256: "".into(),
            size: 0,
        }
    }

    #[test]
    fn only_trees_keep_their_directories_and_no_two_paths_collide() {
        let cases = [
            ("7/a", "a"),
            ("7.tree/0/a/b", "1-a/b"),
            ("7.tree/0/a/c/result.json", "1-a/c/result.json"),
            ("7.tree/1/a/b", "3-a/b"),
            ("7.tree/1/a/b", "b"),
            ("7.tree/0/../../d", "d"),
            ("7.emitted/items/x/f", "f"),
        ];
        let files = cases.map(|(name, _)| blob(format!("quorate/c/jobs/j/{name}")));
        assert_eq!(output_paths(&files, None), cases.map(|(_, path)| path));
        assert_eq!(output_paths(&files[1..2], Some(4)), ["000004-a/b"]);
    }

    #[test]
    fn readers_find_each_file_under_its_path_and_only_the_result_as_the_result() {
        let attempt = "quorate/c/jobs/j/7";
        let item = Layout::of_item(attempt, 3, RESULT);
        assert!(!is_value_or_command_result(&blob(item.prefix())));
        for layout in [Layout::of_outputs(attempt), item] {
            for path in ["a", "d/e/a", "items/a", "d/result.json", RESULT] {
                let file = blob(layout.blob_name(path));
                assert_eq!(is_value_or_command_result(&file), path == RESULT);
                assert_eq!(output_paths(&[file], None), [path]);
            }
        }
    }
}
