//! Decides which paths below the watched directory are inputs.

use crate::inputs::pattern::PathFilter;
use quorate_work_queue::files::Blobs;
use std::path::{Path, PathBuf};

/// Leaves out hidden files, and those that Quorate has written, which would otherwise start runs in an endless loop.
#[derive(Clone)]
pub(super) struct Selection {
    pub(super) watched: Blobs,
    pub(super) store: Blobs,
    pub(super) pattern: Option<PathFilter>,
    /// The directory of the results, if it is below the watched one, and relative to that.
    pub(super) results: Option<PathBuf>,
}

impl Selection {
    pub(super) fn has_file(&self, name: &str) -> bool {
        let pattern = self.pattern.as_ref();
        self.allows(name) && pattern.is_none_or(|pattern| pattern.matches(name))
    }

    pub(super) fn may_have_files_in(&self, dir: &str) -> bool {
        self.allows(&format!("{dir}/any"))
    }

    fn allows(&self, name: &str) -> bool {
        let is_hidden = name.split('/').any(|part| part.starts_with('.'));
        let in_store = self.store.name_of(&self.watched.url(name));
        let is_stored = in_store.is_some_and(|name| name.starts_with("quorate/"));
        let results = self.results.as_ref();
        let is_result = results.is_some_and(|dir| Path::new(name).starts_with(dir));
        !is_hidden && !is_stored && !is_result
    }
}
