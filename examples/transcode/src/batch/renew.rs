//! Gives the results of version 0.1.2 the tags that galleries read. Their pictures and sound stay as they are.

use super::Batch;
use super::decide::Task;
use super::file::File;
use super::output::Slot;
use super::record::{Files, Record};
use super::tally::Facts;
use crate::ffmpeg::Tools;
use crate::ffmpeg::streams::Streams;
use crate::film::copy::film::size_of;
use crate::film::mp4::GalleryTags;
use crate::film::property::Property;
use crate::film::settings::Package;
use crate::film::tracks::Selection;
use crate::film::verify;
use crate::job::blocking;
use crate::order;
use anyhow::{Context as _, ensure};

/// The name under which the checks find a result that is one file.
const RENDITION: &str = "1p.mp4";

/// Notes in an old record whether its result, which has these files, lacks the tags. In a bucket, only a download would tell,
/// so each MP4 result counts.
pub(super) async fn upgrade(
    tools: &Tools,
    record: &mut Record,
    source: &File,
    files: &Files<File>,
) -> anyhow::Result<()> {
    if !record.is_old() {
        return Ok(());
    }
    let rendition = record.files.keys().find_map(|name| files.get(name));
    let lacks_tags = match (source.clone(), rendition.cloned()) {
        _ if record.package() != Package::Mp4 => false,
        (File::Local(source), Some(File::Local(result))) => {
            let tools = tools.clone();
            blocking(move || {
                let streams = Streams::read(&tools, &source, &Selection::default())?;
                anyhow::Ok(!GalleryTags::of_source(&source, &streams).are_in(&result))
            })
            .await?
        }
        _ => true,
    };
    record.upgrade(lacks_tags);
    Ok(())
}

impl Batch<'_> {
    /// Gives a result that has its tags the modification time of its source.
    pub(super) async fn renew_time(&self, source: &File, slot: &Slot) -> anyhow::Result<()> {
        if self.options.dry_run || self.settings.package().is_stream() {
            return Ok(());
        }
        let modified = source.modified()?;
        let record = self.output.load(slot).await?;
        for (name, file) in self.output.existing(&slot.name).await? {
            let is_own = record
                .as_ref()
                .is_some_and(|record| record.files.contains_key(&name));
            if let File::Local(path) = &file
                && is_own
                && file.modified()? != modified
            {
                order::set_file_time(path, modified);
            }
        }
        Ok(())
    }

    /// Replaces a result with a copy that has the tags, if that passes all checks.
    pub(super) async fn renew(&self, task: &Task<'_>, slot: &Slot) -> anyhow::Result<Facts> {
        self.screen.step(task.at, "renewing");
        let download = self.output.scratch()?;
        let staging = self.output.scratch()?;
        let source = task.source.on_disk(download.path()).await?;
        let mut record = self
            .output
            .load(slot)
            .await?
            .context("its record has vanished")?;
        for (name, file) in self.output.existing(&slot.name).await? {
            if record.files.contains_key(&name) {
                let name = if name.is_empty() { RENDITION } else { &name };
                file.copy_to(&staging.path().join(name)).await?;
            }
        }
        let tools = self.tools.clone().with_scratch(download.path());
        let dir = staging.path().to_owned();
        let mut settings = record.settings.clone();
        // The record has accepted the losses.
        settings.tracks.drop = vec![Property::All];
        let checks = blocking(move || {
            order::add_gallery_tags(&tools, &source, &dir)?;
            verify::verify(
                &tools,
                &source,
                &dir,
                &settings.tracks,
                settings.accept_damage,
            )
        });
        let checks = checks.await?.checks;
        ensure!(
            verify::all_passed(&checks),
            "the result stays as it is, because its copy with the tags is wrong: {}; delete it to encode the film again",
            super::film::failed_checks(&checks)
        );
        order::set_file_times(staging.path(), Package::Mp4, task.source.modified()?)?;
        let mut facts = record.outcome.clone().map_err(anyhow::Error::msg)?;
        facts.bytes = size_of(staging.path())?;
        facts.lacks_tags = false;
        record.outcome = Ok(facts.clone());
        record.files.clear();
        self.output.deliver(slot, record, staging.path()).await?;
        Ok(facts)
    }
}
