//! Brings one copy up to date, or removes it.
//!
//! As for a result, a record that names the new and the former content is stored before the file is moved to its place. After a
//! crash at any point, the next command therefore recognizes the file.

use super::plan::{self, Occupant, Step};
use super::record::{self, Name, Owner, Record};
use super::{Outcome, Request};
use crate::batch::Batch;
use crate::batch::file::{Content, File};
use crate::batch::record::{EDITED, FOREIGN};
use crate::order::set_file_time;
use anyhow::ensure;
use std::path::Path;

impl Batch<'_> {
    pub(super) async fn update_copy(
        &self,
        request: &Request<'_>,
        stored: Option<Record>,
    ) -> anyhow::Result<Outcome> {
        let source = &request.sidecar.file;
        let mut record = stored.clone();
        let content = current_content(source, record.as_ref()).await?;
        let existing = self.output.file(&request.name).await?;
        let occupant = record::occupant(existing.as_ref(), record.as_mut()).await?;
        let own = record.as_ref().filter(|_| occupant == Occupant::Own);
        let own = own.and_then(|record| record.written.first()).cloned();
        let is_equal = match (&own, &existing) {
            (Some(own), _) => own.sha256 == content.sha256,
            (None, Some(file)) => has_bytes(file, &content).await,
            (None, None) => false,
        };
        match plan::step(occupant, is_equal) {
            Step::Keep(reason) => Ok(Outcome::Kept(reason)),
            Step::Copy if self.options.dry_run => Ok(Outcome::Copied),
            Step::Copy => {
                self.write_copy(source, &request.name, &request.owner, own)
                    .await?;
                Ok(Outcome::Copied)
            }
            Step::Nothing => {
                // A foreign file gets no record, so it is never removed. It may even be the sidecar itself.
                if let Some(mut record) = record.filter(|_| !self.options.dry_run) {
                    record.owner = request.owner.clone();
                    record.written = vec![own.unwrap_or_else(|| without_version(&content))];
                    record.source = content;
                    if Some(&record) != stored.as_ref() {
                        record.store(&self.output).await?;
                    }
                }
                Ok(Outcome::Unchanged)
            }
        }
    }

    /// `former` is the content of the copy that this one replaces.
    async fn write_copy(
        &self,
        source: &File,
        name: &Path,
        owner: &Owner,
        former: Option<Content>,
    ) -> anyhow::Result<()> {
        let dir = self.output.scratch()?;
        // The extension decides the media type in a bucket.
        let staged = dir.path().join(name.file_name().unwrap_or_default());
        let version = source.version();
        source.copy_to(&staged).await?;
        set_file_time(&staged, source.modified()?);
        let content = File::Local(staged.clone()).content().await?;
        let mut record = Record {
            name: Name::new(name),
            owner: owner.clone(),
            written: [without_version(&content)]
                .into_iter()
                .chain(former)
                .collect(),
            source: Content { version, ..content },
        };
        let existing = self.output.file(name).await?;
        let occupant = record::occupant(existing.as_ref(), Some(&mut record.clone())).await?;
        ensure!(
            matches!(occupant, Occupant::Nothing | Occupant::Own),
            "another program has just written to its place"
        );
        record.store(&self.output).await?;
        self.output.put(staged, name.to_owned()).await?;
        record.written.truncate(1);
        record.written[0].version = self
            .output
            .file(name)
            .await?
            .and_then(|copy| copy.version());
        record.store(&self.output).await
    }

    /// Removes a copy unless it was edited, and then its record. Returns nothing if the copy is gone already.
    pub(super) async fn remove_copy(&self, mut record: Record) -> anyhow::Result<Option<Outcome>> {
        let name = record.name.path();
        let existing = self.output.file(&name).await?;
        let occupant = record::occupant(existing.as_ref(), Some(&mut record)).await?;
        if !self.options.dry_run {
            if let Some(copy) = existing.filter(|_| occupant == Occupant::Own) {
                copy.remove().await?;
                if matches!(copy, File::Local(_)) {
                    remove_empty_directories(self.output.root(), &name);
                }
            }
            record.remove(&self.output).await?;
        }
        Ok(match occupant {
            Occupant::Nothing => None,
            Occupant::Own => Some(Outcome::Removed),
            Occupant::Edited => Some(Outcome::Kept(EDITED)),
            Occupant::Foreign => Some(Outcome::Kept(FOREIGN)),
        })
    }
}

/// Returns the content of a sidecar. It is not read if it has the version in its record.
async fn current_content(source: &File, record: Option<&Record>) -> anyhow::Result<Content> {
    if let Some(mut known) = record.map(|record| record.source.clone())
        && source.has(&mut known).await?
    {
        return Ok(known);
    }
    source.content().await
}

/// Whether a file has the content of another one. One that cannot be read does not.
pub(super) async fn has_bytes(file: &File, content: &Content) -> bool {
    file.has(&mut without_version(content))
        .await
        .unwrap_or(false)
}

fn without_version(content: &Content) -> Content {
    Content {
        version: None,
        ..content.clone()
    }
}

fn remove_empty_directories(output: &Path, name: &Path) {
    let dirs = name.ancestors().skip(1);
    for dir in dirs.filter(|dir| !dir.as_os_str().is_empty()) {
        let _unless_used = std::fs::remove_dir(output.join(dir));
    }
}
