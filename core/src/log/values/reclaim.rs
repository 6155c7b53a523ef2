//! Frees the space of addresses that the base does not need.
//!
//! A file without needed addresses is removed, which is all that a queue in FIFO order requires. If much space remains unused,
//! or many files are small, a *compaction* copies the live addresses of some neighboring files into a new one.

use super::damage::Site;
use super::file::ValueFile;
use super::output::Output;
use super::view::{FileSet, View};
use super::{Root, SHARED, State, ValueFiles};
use crate::log::{Disk, LogError, files, snapshot};
use crate::planted;
use crate::value::{Block, Bug, Ranges};
use std::ops::Range;
use std::sync::Arc;

/// Compaction begins when the unused space exceeds the needed space divided by this number. The second one applies to a disk
/// that is tight.
const UNUSED_SHARE: u64 = 2;
pub(super) const UNUSED_SHARE_IF_TIGHT: u64 = 16;

/// A file is small if it has less than the usual size divided by this number.
pub(super) const SMALL_SHARE: u64 = 8;

/// The number of small neighbors that are merged.
const SMALL_FILES_MAX: usize = 16;

/// A file, and how many of its addresses only it provides to the base.
struct Usage<'a> {
    file: &'a Arc<ValueFile>,
    needed: u64,
}

impl Usage<'_> {
    fn unused(&self) -> u64 {
        self.file.capacity().saturating_sub(self.needed)
    }

    fn is_shared(&self) -> bool {
        SHARED.contains(&self.file.span().start)
    }
}

/// Returns the usage of the files for the base or an earlier snapshot, by their addresses.
fn usage<'a>(files: &'a FileSet, base: &Root) -> Vec<Usage<'a>> {
    let is_judged = |file: &&Arc<ValueFile>| file.index <= base.index;
    let usage = files.iter().filter(is_judged).map(|file| {
        let needed = files.only_in(file, base).bytes();
        Usage { file, needed }
    });
    usage.collect()
}

/// Returns the span of the next compaction, if one is worth its cost. `files` have addresses of one kind.
fn next_compaction(files: &[Usage<'_>], file_bytes: u64, is_tight: bool) -> Option<Range<u64>> {
    let (needed, unused) = files
        .iter()
        .fold((0, 0), |sum, it| (sum.0 + it.needed, sum.1 + it.unused()));
    let (share, slack) = match is_tight {
        true => (UNUSED_SHARE_IF_TIGHT, file_bytes / SMALL_SHARE),
        false => (UNUSED_SHARE, 2 * file_bytes),
    };
    let is_small = |it: &Usage<'_>| it.needed < file_bytes / SMALL_SHARE;
    let first = if unused > slack.max(needed / share) {
        let gain = |at: &usize| {
            u128::from(files[*at].unused()) * 1024 / u128::from(files[*at].file.capacity().max(1))
        };
        (0..files.len()).max_by_key(gain)?
    } else {
        files
            .windows(SMALL_FILES_MAX)
            .position(|run| run.iter().all(is_small))?
    };
    // Small neighbors are copied too, so that the number of files follows the live data.
    let (mut span, mut bytes) = (files[first].file.span(), files[first].needed);
    let later = files[first + 1..].iter().take_while(|it| is_small(it));
    for neighbor in later.chain(files[..first].iter().rev().take_while(|it| is_small(it))) {
        bytes += neighbor.needed;
        if bytes > file_bytes {
            break;
        }
        let other = neighbor.file.span();
        span = span.start.min(other.start)..span.end.max(other.end);
    }
    Some(span)
}

impl State {
    /// Takes files out of later views.
    fn retire(&mut self, is_unneeded: impl Fn(&Arc<ValueFile>) -> bool) {
        let (retired, kept): (Vec<_>, _) = self.files.iter().cloned().partition(is_unneeded);
        self.files = Arc::new(FileSet::new(kept));
        self.retired.extend(retired);
        self.forget_repaired();
        self.settled = None;
    }
}

impl<D: Disk> ValueFiles<D> {
    /// Whether the disk is *tight*: its free space is below a third of its size, and below the size of the files.
    pub fn is_tight(&self) -> bool {
        let space = self.disk().space();
        space.is_some_and(|it| it.free_bytes < self.bytes().min(it.total_bytes / 3))
    }

    /// Does one step of the reclamation, which copies about one file at most. Returns whether another step may free more. If
    /// the disk `is_tight`, it copies more to free less.
    ///
    /// # Errors
    /// The disk is full or fails. Another call tries again.
    pub fn reclaim(&self, is_tight: bool) -> Result<bool, LogError> {
        self.remove_retired()?;
        let mut state = self.state();
        if state.settled.replace(is_tight) == Some(is_tight) {
            return Ok(false);
        }
        let (base, has_gaps) = (state.base.clone(), !state.wanted(&Site::Gaps).is_empty());
        let damaged = Vec::from_iter(state.damaged.values().map(|it| state.wanted(&it.site)));
        let damaged = Ranges::union(&damaged);
        drop(state);
        let view = self.view();
        let usage = usage(&view.files, &base);
        // A file without its list may be the only one that has the values of a gap.
        let unneeded = usage
            .iter()
            .filter(|it| it.needed == 0 && !(has_gaps && it.file.is_unlisted));
        let unneeded = Vec::from_iter(unneeded.map(|it| it.file));
        if !unneeded.is_empty() {
            self.state()
                .retire(|file| unneeded.iter().any(|it| Arc::ptr_eq(it, file)));
            return Ok(true);
        }
        // A compaction copies all live addresses in its span, so none of them may wait for a repair.
        let is_intact = |a: &Usage<'_>, b: &Usage<'_>| {
            let span = a.file.span().start..a.file.span().end.max(b.file.span().end);
            !damaged.overlaps(&span) && !a.file.is_unlisted && !b.file.is_unlisted
        };
        let mut runs = usage.chunk_by(|a, b| a.is_shared() == b.is_shared() && is_intact(a, b));
        let next = |run: &[Usage<'_>]| {
            next_compaction(run, self.0.sizes.file_bytes, is_tight)
                .filter(|_| is_intact(&run[0], &run[0]))
        };
        let Some(span) = runs.find_map(next) else {
            return Ok(false);
        };
        let mut state = self.state();
        state.settled = None;
        // While a backup or a transfer holds removed files, a copy would only use more space.
        if is_tight && !state.retired.is_empty() {
            return Ok(false);
        }
        drop(state);
        self.compact(&view, &base, span)
    }

    /// Copies the live addresses in a span. Returns false if one of them cannot be read now, or if the log might lack space meanwhile.
    fn compact(&self, view: &View<D>, base: &Root, span: Range<u64>) -> Result<bool, LogError> {
        let syncs = !planted::is_active(Bug::CompactionNotSynced);
        let (mut output, live) = (Output::new(self, base.index, syncs), base.live.within(span));
        if !self.has_space_for(live.bytes()) {
            return Ok(false);
        }
        for block in Block::read_all(view.scanner(), &live, self.0.sizes.block_bytes) {
            match block {
                Ok(block) => output.put_block(&block)?,
                Err(missing @ crate::value::Unreadable::Missing(_)) => return Err(missing.into()),
                Err(_) => return Ok(false),
            }
        }
        output.publish()?;
        metrics::counter!("quorate_values_copied_bytes_total").increment(live.bytes());
        Ok(true)
    }

    /// Removes the received snapshots before the one that this node begins at `index`, which may need their space. The replica
    /// begins none while it installs one, so it has passed them with its own log.
    pub(super) fn remove_uninstalled(&self, index: u64) -> Result<(), LogError> {
        let mut state = self.state();
        let passed = state.later.range(..index).filter(|(_, it)| it.is_received);
        let passed = Vec::from_iter(passed.map(|(index, _)| *index));
        if passed.is_empty() {
            return Ok(());
        }
        state.later.retain(|index, _| !passed.contains(index));
        // This shares the lock with the choice, because a newer base could otherwise rely on these files.
        state.retire(|file| passed.contains(&file.index));
        drop(state);
        self.remove_retired()?;
        snapshot::remove_unless(self.disk(), |index, _| !passed.contains(&index))
    }

    /// Removes the retired files that no view has. The removal need not be durable, because it is repeated after a start.
    fn remove_retired(&self) -> Result<(), LogError> {
        let is_unused = |file: &mut Arc<ValueFile>| Arc::strong_count(file) == 1;
        let unused = Vec::from_iter(self.state().retired.extract_if(.., is_unused));
        for file in unused {
            files::remove(self.disk(), &file.name())?;
            if file.segment.is_some() {
                files::remove(self.disk(), &file.segment_name())?;
            }
        }
        Ok(())
    }
}
