//! Records damaged blocks, and replaces them with the bytes of a peer.
//!
//! The replacement is a small new file, which takes precedence over the damaged one. A peer may already have reclaimed an
//! address that is live in the base of this node. The next snapshot of this node then no longer needs it either.

use super::file::ValueFile;
use super::output::Output;
use super::{SHARED, ValueFiles};
use crate::log::{Disk, LogError};
use crate::value::{Block, Ranges, Unreadable};
use std::ops::Range;

/// A damaged block.
#[derive(Clone, Debug)]
pub struct Damage {
    place: (u64, usize),
    span: Range<u64>,
    /// The description, with the name of the file.
    pub what: String,
    /// Whether a response has waited for it.
    pub is_urgent: bool,
    /// The index of the snapshot that needs `wanted`.
    index: u64,
    /// The addresses that must be fetched.
    pub wanted: Ranges,
}

impl Damage {
    /// Whether the block contains rows. No peer has them, but the next snapshot can write them again from memory.
    pub fn has_rows(&self) -> bool {
        !SHARED.contains(&self.span.start)
    }
}

impl<D: Disk> ValueFiles<D> {
    pub(super) fn report_damage(
        &self,
        file: &ValueFile,
        at: usize,
        error: &LogError,
    ) -> Unreadable {
        let what = match error {
            LogError::Corrupt { file, offset, what } => {
                format!("{file} is corrupt at byte {offset}: {what}")
            }
            other => other.to_string(),
        };
        let place = (file.number, at);
        let state = &mut *self.state();
        state.damaged.entry(place).or_insert_with(|| {
            state.damaged_count += 1;
            tracing::error!(what, "stored data is damaged; check this disk");
            metrics::counter!("quorate_values_damaged_total").increment(1);
            Damage {
                place,
                span: file.blocks[at].span.clone(),
                what: what.clone(),
                is_urgent: false,
                index: 0,
                wanted: Ranges::default(),
            }
        });
        Unreadable::Damaged(what)
    }

    /// Returns the number of damaged blocks that were found since the start, and the number of those that are not repaired.
    pub fn damaged_blocks(&self) -> (u64, u64) {
        let state = self.state();
        (state.damaged_count, state.damaged.len() as u64)
    }

    /// Records that a response waits for these addresses.
    pub fn await_repair(&self, range: &Range<u64>) {
        for damage in self.state().damaged.values_mut() {
            damage.is_urgent |= damage.span.start < range.end && range.start < damage.span.end;
        }
    }

    /// Returns the damaged blocks that the base needs, and forgets those that it does not need.
    pub fn damage(&self) -> Vec<Damage> {
        let mut guard = self.state();
        let state = &mut *guard;
        let (before, mut needed) = (state.damaged.len(), Vec::new());
        state.damaged.retain(|(number, _), damage| {
            let mut files = state.files.iter();
            // A file for a later snapshot is judged when the base has reached it.
            if files.any(|file| file.number == *number && file.index > state.base.index) {
                return true;
            }
            let wanted = state.base.live.within(damage.span.clone());
            let is_needed = !wanted.is_empty();
            needed.extend(is_needed.then(|| Damage {
                index: state.base.index,
                wanted,
                ..damage.clone()
            }));
            is_needed
        });
        if state.damaged.len() != before {
            state.settled = None;
        }
        needed
    }

    /// Reads a damaged block again, and forgets the damage if it is intact. A disk can fail for a moment.
    pub fn is_intact_again(&self, damage: &Damage) -> bool {
        let (view, (number, at)) = (self.view(), damage.place);
        let file = view.files.iter().find(|file| file.number == number);
        let is_intact = file.is_some_and(|file| file.read_block(self.disk(), at).is_ok());
        if is_intact {
            let mut state = self.state();
            state.damaged.remove(&damage.place);
            state.settled = None;
        }
        is_intact
    }

    /// Stores the wanted addresses of a damaged block.
    ///
    /// # Errors
    /// The block has other addresses, or the disk is full or fails.
    pub fn repair(&self, damage: &Damage, block: &Block) -> Result<(), LogError> {
        if *block.ranges() != damage.wanted {
            let what = "a repair has the wrong addresses".to_owned();
            return Err(LogError::Invalid { what });
        }
        let mut output = Output::new(self, damage.index, true);
        output.put_block(block)?;
        output.publish()?;
        self.state().damaged.remove(&damage.place);
        metrics::counter!("quorate_values_repaired_total").increment(1);
        Ok(())
    }
}
