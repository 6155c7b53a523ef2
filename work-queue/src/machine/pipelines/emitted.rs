//! Compares the items that the attempts of a job emit.
//!
//! The next stages start on an item at once, so a later attempt cannot replace it, and only adds the items after it. The result is
//! right only if that attempt begins with the same items. The job therefore keeps a rolling hash of its items, and one for each
//! running attempt. Both must be equal when the attempt has sent as many items as the job has.
//!
//! An attempt can also leave out the items that it finds emitted, for example to continue from a checkpoint. There is nothing to
//! compare then.
//!
//! The hashes are stored, so a change of their definition needs a new machine level.

use super::pipeline::StageLink;
use crate::machine::levels;
use crate::machine::state::rows::Job;
use crate::machine::types::{Blob, Failure, Item, LeaseId, PipelineSpec};
use quorate_core::error::Error;
use quorate_core::fixed_words::SAME_ITEMS;
use quorate_core::hash;
use serde::{Deserialize, Serialize};

/// The hashes of the items that a job has emitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct EmittedItems {
    /// The hash of all items of the job.
    hash: u64,
    /// The attempts that were running at the last request, and have sent items. A job has at most two live leases.
    attempts: Vec<(LeaseId, Prefix)>,
}

/// The first items of an attempt or a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Prefix {
    count: u32,
    hash: u64,
}

impl EmittedItems {
    fn sent_by(&self, lease: LeaseId) -> Option<Prefix> {
        let found = self.attempts.iter().find(|(other, _)| *other == lease);
        found.map(|(_, sent)| *sent)
    }
}

impl StageLink {
    /// Returns the hashes of `job` after one of its attempts has sent these items, beginning at the index `first`.
    ///
    /// # Errors
    /// Fails if the attempt reaches the end of the job's items with other ones.
    pub(super) fn hashes_after(
        &self,
        (job, spec): (&Job, &PipelineSpec),
        (lease, level): (LeaseId, u16),
        first: u32,
        items: &[Item],
    ) -> Result<Option<Box<EmittedItems>>, Error> {
        let mut hashes = match &self.hashes {
            Some(hashes) => hashes.clone(),
            None if self.emitted == 0 && levels::compares_emitted_items(level) => Box::default(),
            None => return Ok(None),
        };
        let of_job = Prefix {
            count: self.emitted,
            hash: hashes.hash,
        };
        let mut sent = hashes.sent_by(lease).unwrap_or_default();
        if first > sent.count {
            sent = of_job;
        }
        // Without an edition, a command may write other bytes in each attempt, as the transcoder does in its stored pipelines.
        let with_contents = spec.is_edition_2() || !spec.stages[self.stage].is_runnable();
        // A request can arrive twice.
        let known = sent.count.saturating_sub(first) as usize;
        for item in items.iter().skip(known) {
            sent.count += 1;
            sent.hash = hash::fold(sent.hash, item_hash(item, with_contents));
            ensure!(
                sent.count != of_job.count || sent == of_job,
                InvalidArgument,
                "the items of this attempt differ from those of an earlier one, of which {} have reached the next stages; {SAME_ITEMS}, with the same bytes",
                of_job.count
            );
        }
        if sent.count > of_job.count {
            hashes.hash = sent.hash;
        }
        let is_other_attempt = |other: LeaseId| other != lease && job.grant(other).is_some();
        hashes
            .attempts
            .retain(|(other, _)| is_other_attempt(*other));
        if sent.count > 0 {
            hashes.attempts.push((lease, sent));
        }
        Ok(Some(hashes))
    }

    /// Returns the failure of an attempt that completes its job after it has repeated only a part of the job's items. The text is
    /// stored, so a change of it needs a new machine level.
    pub(super) fn lack_of_items(&self, lease: LeaseId) -> Option<Failure> {
        let sent = self.hashes.as_ref()?.sent_by(lease)?;
        (sent.count < self.emitted).then(|| {
            Failure::dead(format!(
                "the items of this attempt end at index {}, but those of an earlier one at {}; {SAME_ITEMS}",
                sent.count, self.emitted
            ))
        })
    }
}

/// Returns the hash of what the next stages see of an item.
fn item_hash(item: &Item, with_contents: bool) -> u64 {
    let payload = hash::fold_bytes(0, &item.payload);
    let labels = item.labels.iter().flat_map(|(key, value)| [key, value]);
    let texts = labels.map(|text| text.as_bytes());
    let described = texts.fold(payload, hash::fold_bytes);
    item.inputs.iter().fold(described, |hash, file| {
        let named = hash::fold_bytes(hash, name_of(file).as_bytes());
        if with_contents {
            hash::fold(hash::fold_bytes(named, file.sha256.as_bytes()), file.size)
        } else {
            named
        }
    })
}

/// Returns the name of a file without its place in the store, which belongs to one attempt. A file of a tree has its path there.
fn name_of(file: &Blob) -> &str {
    let in_tree = file.uri.split_once(".tree/");
    match in_tree.and_then(|(_, numbered)| numbered.split_once('/')) {
        Some((_, path)) => path,
        None => file.uri.rsplit('/').next().unwrap_or_default(),
    }
}
