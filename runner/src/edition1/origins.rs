//! The labels by which an item names the input file from which it comes, in edition 1.

use crate::inputs::Item as Input;
use crate::inputs::paths::common_dir;
use quorate_work_queue::limits;
use quorate_work_queue::pipelines::{Item, RunView};
use std::path::{Component, Path, PathBuf};

/// Labels the items of one run.
pub(crate) struct Origins {
    /// The current directory if it contains all inputs, and otherwise empty. The labels are relative to it.
    base: PathBuf,
    /// The common directory of the inputs, unless each of them is directly in it. The results alone cannot reveal it, because a
    /// stage may drop all items of a directory.
    root: Option<PathBuf>,
}

impl Origins {
    pub(crate) fn of(inputs: &[Input]) -> Self {
        let paths = Vec::from_iter(inputs.iter().filter_map(path_of));
        let root = common_dir(&paths);
        let current = std::env::current_dir().ok();
        let is_flat = paths.iter().all(|path| path.parent() == Some(&root));
        Self {
            base: current
                .filter(|it| root.starts_with(it))
                .unwrap_or_default(),
            root: (!is_flat).then_some(root),
        }
    }

    /// Returns `None` at machine level 1, where the labels would count toward the limit of the items that jobs emit.
    pub(crate) fn within(self, run: &RunView) -> Option<Self> {
        run.fingerprint.map(|_| self)
    }

    /// Adds the labels to the item of each input that is a file, as far as they fit into the limits.
    pub(crate) fn label(&self, mut items: Vec<Item>, inputs: &[Input]) -> Vec<Item> {
        for (item, path) in items.iter_mut().zip(inputs.iter().map(path_of)) {
            if path.is_some_and(|path| self.add(item, Item::INPUT, &path))
                && let Some(root) = &self.root
            {
                self.add(item, Item::INPUT_ROOT, root);
            }
        }
        items
    }

    /// Returns whether the label was added.
    fn add(&self, item: &mut Item, key: &str, path: &Path) -> bool {
        let path = path.strip_prefix(&self.base).unwrap_or(path);
        let path = path.to_string_lossy();
        let fits = item.labels.len() < limits::LABELS_MAX
            && path.len() <= limits::TEXT_BYTES_MAX
            && item.label(key).is_none();
        item.labels.extend(fits.then(|| (key.into(), path.into())));
        fits
    }
}

/// Returns the absolute path of a file, without `..`.
fn path_of(input: &Input) -> Option<PathBuf> {
    let path = &input.file.as_ref()?.path;
    let resolved = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    let goes_up = path.components().any(|part| part == Component::ParentDir);
    let resolved = goes_up.then(resolved).flatten();
    Some(resolved.unwrap_or_else(|| path.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inputs::source::File;

    #[test]
    fn an_item_gets_only_the_labels_for_which_it_has_room() {
        let long = format!("/in/{}", "x".repeat(limits::TEXT_BYTES_MAX));
        let inputs = ["/in/a/1", "/in/b/2", "/in/b/3", &long].map(|path| {
            let (path, size, blob) = (path.into(), 0, None);
            Input::of_file(0, File { path, size, blob })
        });
        let items = [14, 15, 16, 0].map(|labels| {
            let mut item = Item::default();
            item.labels = Vec::from_iter((0..labels).map(|n| (n.to_string().into(), "".into())));
            item
        });
        let items = Origins::of(&inputs).label(items.into(), &inputs);
        let labels = items.iter();
        let labels = labels.map(|it| (it.label(Item::INPUT), it.label(Item::INPUT_ROOT)));
        let expected = [
            (Some("/in/a/1"), Some("/in")),
            (Some("/in/b/2"), None),
            (None, None),
            (None, None),
        ];
        assert_eq!(Vec::from_iter(labels), expected);
    }
}
