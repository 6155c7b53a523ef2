//! Reports what an update of the directory has done.

use super::plan::{FilesOnDisk, Plan};
use crate::error::{Error, Result};
use crate::event::Events;
use quorate_core::text::count;
use std::collections::BTreeSet;
use std::path::Path;

/// The limit on the files that a message names, so that it fits on a screen.
const NAMED_MAX: usize = 20;

/// Reports the summary, and fails if a result is blocked. `is_of_run` says whether an input may belong to the run.
pub(super) fn report(
    dir: &Path,
    facts: &FilesOnDisk<'_>,
    plan: &Plan<'_>,
    events: &Events,
    is_of_run: impl Fn(&str) -> bool,
) -> Result<()> {
    for path in plan.edited.iter().take(NAMED_MAX) {
        events.warn(format!(
            "{} is no longer a result, but stays because it was edited",
            dir.join(path).display()
        ));
    }
    let removed = plan.clear.iter().chain(&plan.remove);
    let outdated = plan.kept.iter().filter(|input| is_of_run(input)).count();
    let mut parts = vec![format!(
        "{} written",
        count(plan.write.len() as u64, "file")
    )];
    for (number, what) in [
        (plan.unchanged.len(), "unchanged"),
        (
            removed.filter(|path| facts.stamp(path).is_some()).count(),
            "removed",
        ),
        (plan.blocked.len(), "blocked"),
        (plan.edited.len(), "edited and kept"),
        (plan.kept.len() - outdated, "of other inputs kept"),
        (outdated, "from earlier runs may be outdated"),
    ] {
        parts.extend((number > 0).then(|| format!("{number} {what}")));
    }
    events.notice(format!("{}: {}", dir.display(), parts.join(", ")));
    if plan.blocked.is_empty() {
        return Ok(());
    }
    let reasons = BTreeSet::from_iter(plan.blocked.values().map(String::as_str));
    let more = match reasons.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!("\n  and {}", count(more as u64, "more reason")),
    };
    Err(Error::refused(format!(
        "cannot write {} to {}:\n  {}{more}",
        count(plan.blocked.len() as u64, "file"),
        dir.display(),
        Vec::from_iter(reasons.into_iter().take(NAMED_MAX)).join("\n  ")
    )))
}
