//! What only the command that starts a run knows about it.

use crate::hashes::key;
use crate::inputs::content::Content;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The inputs of a run. The results alone do not reveal them, because a stage can drop items.
pub(crate) struct InputFiles {
    /// The directory to which the paths of the results are relative.
    pub(super) root: Option<PathBuf>,
    /// The absolute paths of the files and directories.
    pub(super) paths: Vec<PathBuf>,
    /// Those that `--exclude` leaves out.
    pub(super) excluded: Vec<PathBuf>,
    /// The hash of each other input, by its index.
    pub(super) payloads: BTreeMap<u32, String>,
    /// A hash of the variables and of the templates of payloads and labels. The variables of the workers of a cluster are unknown.
    pub(super) options: Option<String>,
}

impl InputFiles {
    /// `variables` is a hash of those that the workers of a local run pass to their commands.
    pub(crate) fn new(content: &Content, variables: Option<&str>) -> Self {
        let items = (0_u32..).zip(&content.items);
        let payloads = items.filter(|(index, _)| !content.files.contains_key(&(*index as usize)));
        let options = |variables: &str| {
            key(
                "options",
                &[variables, &content.templates].map(str::as_bytes),
            )
        };
        Self {
            root: content.root.clone(),
            paths: content
                .files
                .values()
                .map(|file| file.path.clone())
                .collect(),
            excluded: content.excluded.clone(),
            payloads: payloads
                .map(|(index, item)| (index, key("payload", &[&item.payload])))
                .collect(),
            options: variables.map(options),
        }
    }

    /// Returns the input of a run that `watch-dir` has started.
    pub(crate) fn of_watched(file: &Path) -> Self {
        Self {
            root: file.parent().map(Path::to_owned),
            paths: vec![file.to_owned()],
            excluded: Vec::new(),
            payloads: BTreeMap::new(),
            options: None,
        }
    }
}
