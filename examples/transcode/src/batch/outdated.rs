//! Removes what a new result replaces under other names: the failures of its film, and its results in other forms.

use super::Batch;
use super::decide::Task;
use super::file::shown;
use super::output::Slot;
use super::record::Record;
use crate::film::copy::Copied;

impl Batch<'_> {
    /// `new` is the record of the result at `slot`. A line names each earlier result of its source, whether it goes or stays.
    pub(super) async fn remove_outdated(
        &self,
        task: &Task<'_>,
        slot: &Slot,
        new: &Record,
    ) -> anyhow::Result<()> {
        for place in &task.places {
            self.output.remove(&place.failed).await?;
        }
        let mut slots = self.output.in_each_container(&task.places[0].good);
        let further = task
            .further_slot()
            .filter(|further| !slots.contains(further));
        slots.extend(further.cloned());
        let new_name = shown(&self.output.as_named(slot));
        for other in slots.iter().filter(|other| *other != slot) {
            let Some(old) = self.output.load(other).await? else {
                continue;
            };
            let old_name = shown(&self.output.as_named(other));
            if is_of_same_film(&old, new) && self.is_replaceable(task, other, &old) {
                self.output.remove(other).await?;
                self.screen
                    .line(format_args!("{new_name} replaces {old_name}"));
            } else if old.source == new.source
                && !self.output.existing(&other.name).await?.is_empty()
            {
                self.screen.line(format_args!(
                    "The earlier result {old_name} stays next to {new_name}"
                ));
            }
        }
        Ok(())
    }

    /// Whether this command may replace the result at `slot`. One whose form another `--package` has asked for stays.
    fn is_replaceable(&self, task: &Task<'_>, slot: &Slot, old: &Record) -> bool {
        if task.places.iter().any(|place| place.good == *slot) {
            old.settings.package.is_none() || old.settings.package == self.settings.package
        } else {
            old.copied() == Some(Copied::File) && task.further_slot() == Some(slot)
        }
    }
}

/// The content of the source decides. For a copy, its path is enough, because a changed source changes the form of its result.
fn is_of_same_film(old: &Record, new: &Record) -> bool {
    let has_copy = old.is_copy_for_size() || new.is_copy_for_size();
    old.content.sha256 == new.content.sha256 || has_copy && old.source == new.source
}
