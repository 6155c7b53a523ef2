//! The problems of a watcher that concern single files.

use std::collections::BTreeSet;

/// Maximum number of problems of one scan that are logged.
const LOGGED_MAX: usize = 100;

/// The problems that one scan has found. Each text has a path, a cause and a remedy.
#[derive(Default)]
pub(super) struct Problems {
    first: BTreeSet<String>,
    count: usize,
}

impl Problems {
    pub(super) fn add(&mut self, problem: String) {
        self.count += 1;
        self.first.insert(problem);
        if self.first.len() > LOGGED_MAX {
            self.first.pop_last();
        }
    }

    /// Logs those that the earlier scan has not found.
    pub(super) fn log_new(&self, earlier: &Self) {
        for error in self.first.difference(&earlier.first) {
            tracing::error!(error, "a file is not processed");
        }
    }

    /// Returns the reason why the watcher is not ready.
    pub(super) fn summary(&self) -> Option<String> {
        let first = self.first.first()?;
        Some(match self.count - 1 {
            0 => first.clone(),
            more => format!("{first} (and {more} more)"),
        })
    }
}
