//! Reports what an update of the directory has done.

use super::disk::Applied;
use super::plan::Plan;
use super::scope::Fates;
use crate::error::{Error, Result};
use crate::event::Events;
use quorate_core::text::{count, on_one_line};
use std::collections::BTreeSet;
use std::path::Path;

/// The limit on the problems that a message names, so that it fits on a screen.
const NAMED_MAX: usize = 20;

/// An update that has ended.
pub(super) struct Summary<'a> {
    pub(super) dir: &'a Path,
    pub(super) plan: &'a Plan<'a>,
    pub(super) applied: &'a Applied<'a>,
    pub(super) fates: &'a Fates<'a>,
    /// The number of unchanged files that this command has written while the run was in progress.
    pub(super) written_early: usize,
    /// The number of results that a newer run has made obsolete.
    pub(super) overtaken: usize,
}

impl Summary<'_> {
    /// Reports the summary, and fails if a path could not be changed. `may_be_of_run` adds the inputs about which that is unknown.
    pub(super) fn report(
        &self,
        events: &Events,
        may_be_of_run: impl Fn(&str) -> bool,
    ) -> Result<()> {
        let plan = self.plan;
        if !self.applied.removed.is_empty() {
            let lines = self
                .applied
                .removed
                .iter()
                .map(|path| format!("removed {}", self.shown(path)));
            events.notice(lines.collect::<Vec<_>>().join("\n"));
        }
        self.warn(events);

        let (mut others, mut old, mut outdated) = (0, 0, 0);
        for (_, claim) in &plan.kept {
            if !self.fates.is_of_run(&claim.input) && !may_be_of_run(&claim.input) {
                others += 1;
            } else if self.fates.is_prunable(claim) {
                old += 1;
            } else if self.overtaken == 0 {
                outdated += 1;
            }
        }
        let written = self.applied.written + self.written_early;
        let mut parts = vec![format!("{} written", count(written as u64, "file"))];
        for (number, what) in [
            (plan.unchanged.len() - self.written_early, "unchanged"),
            (self.applied.removed.len(), "removed"),
            (plan.blocked.len(), "blocked"),
            (self.applied.failures.len(), "failed"),
            (plan.edited.len(), "edited and kept"),
            (old, "old and kept"),
            (others, "of other inputs kept"),
            (outdated, "from earlier runs may be outdated"),
        ] {
            parts.extend((number > 0).then(|| format!("{number} {what}")));
        }
        events.notice(format!("{}: {}", self.dir.display(), parts.join(", ")));
        self.failure().map_or(Ok(()), Err)
    }

    fn shown(&self, path: &str) -> String {
        on_one_line(&self.dir.join(path).to_string_lossy())
    }

    fn warn(&self, events: &Events) {
        let dir = self.dir.display();
        for path in self.plan.edited.iter().take(NAMED_MAX) {
            events.warn(format!(
                "{} is no longer a result, but stays because it was edited",
                self.shown(path)
            ));
        }
        let mut old = self
            .plan
            .kept
            .iter()
            .filter(|(_, claim)| self.fates.is_prunable(claim) && !claim.is_foreign);
        if let Some((first, _)) = old.next() {
            events.warn(format!(
                "{dir} keeps {} that this run does not have, such as {}; --prune removes old results",
                count(1 + old.count() as u64, "old result"),
                self.shown(first)
            ));
        }
        if self.overtaken > 0 {
            events.warn(format!(
                "this run leaves out {}, because a newer run has written its results to {dir} meanwhile",
                count(self.overtaken as u64, "file")
            ));
        }
    }

    /// A failed write has precedence over a blocked path, because it decides the kind of the error.
    fn failure(&self) -> Option<Error> {
        let failures = &self.applied.failures;
        let files = failures.len() + self.plan.blocked.len();
        let blocked = self.plan.blocked.values().cloned();
        let reasons: BTreeSet<String> =
            failures.iter().map(Error::message).chain(blocked).collect();
        let mut text = format!(
            "cannot write {} to {}:",
            count(files as u64, "file"),
            self.dir.display()
        );
        for reason in reasons.iter().take(NAMED_MAX) {
            text += &format!("\n  {reason}");
        }
        if reasons.len() > NAMED_MAX {
            text += &format!(
                "\n  and {}",
                count((reasons.len() - NAMED_MAX) as u64, "more reason")
            );
        }
        match failures.first() {
            Some(first) => Some(Error::new(
                first.kind(),
                text + "\nthe other results are written; correct this, and repeat the command",
            )),
            None => (files > 0).then(|| Error::refused(text)),
        }
    }
}
