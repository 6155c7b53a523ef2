//! The part of a group that concerns [values](crate::value). A shell that can store them calls [`Group::store_values`].
//!
//! The replica fills a response if its values are in memory. Otherwise the shell receives it as [`Unloaded`], and reads them.

use super::Group;
use super::space::Spaces;
use crate::machine::StateMachine;
use crate::replica::request::{RequestId, Response};
use crate::types::MonoInstant;
use crate::value::{Field, Piece, Recent, Unreadable, Unwritten, ValueRef, ValueSource, Values};
use std::time::Duration;

/// A snapshot starts if the stored values have shrunk by their size divided by this number, because only a snapshot shows which
/// of them can be reclaimed.
const FREED_SHARE: u64 = 4;

/// The minimum time between two snapshots that a full disk causes.
const FULL_INTERVAL: Duration = Duration::from_secs(2);

/// The place where a shell stores values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    /// The values are limited by the free space that the shell reports.
    Disk,
    /// The values count toward the memory of the state.
    Memory,
}

/// A replica's knowledge about the storage of its values.
pub(super) struct Storage<M: StateMachine> {
    pub(super) medium: Option<Medium>,
    pub(super) spaces: Spaces,
    unloaded: Vec<(RequestId, Unloaded<M>)>,
    /// The size of the stored values at the start of the last snapshot, and the time of that start.
    pub(super) at_snapshot: (u64, MonoInstant),
    /// Whether the shell has asked for a snapshot that has not begun.
    pub(super) wants_snapshot: bool,
}

impl<M: StateMachine> Default for Storage<M> {
    fn default() -> Self {
        Self {
            medium: None,
            spaces: Spaces::default(),
            unloaded: Vec::new(),
            at_snapshot: Default::default(),
            wants_snapshot: false,
        }
    }
}

/// A response that lacks some values.
pub struct Unloaded<M: StateMachine> {
    response: Response<M>,
    /// The contents of the fields that are not empty, in order.
    pieces: Vec<Piece>,
}

impl<M: StateMachine> std::fmt::Debug for Unloaded<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.wanted()).finish()
    }
}

/// Visits the fields of a response that are not empty.
fn visit<M: StateMachine>(response: &mut Response<M>, mut visit: impl FnMut(Field<'_>)) {
    let mut visit = |field: Field<'_>| {
        if !field.is_empty() {
            visit(field);
        }
    };
    match response {
        Response::Executed(reply, _) => M::reply_fields(reply, &mut visit),
        Response::Answered(answer) => M::answer_fields(answer, &mut visit),
        _ => {}
    }
}

fn read(source: &mut impl ValueSource, wanted: ValueRef) -> Result<Vec<u8>, Unreadable> {
    let range = wanted.range();
    let mut bytes = Vec::with_capacity((range.end - range.start) as usize);
    source.read_into(range, &mut bytes)?;
    Ok(bytes)
}

/// Returns the content of a field, which is loaded if it is in memory.
fn piece_of(field: &Field<'_>, mut recent: &Recent) -> Piece {
    match field.piece() {
        Piece::Wanted(wanted) => {
            let shared = recent.share(&wanted.range());
            let bytes = shared.or_else(|| {
                recent.get(wanted.range().start)?;
                read(&mut recent, wanted).ok().map(Into::into)
            });
            bytes.map_or(Piece::Wanted(wanted), Piece::Loaded)
        }
        loaded => loaded,
    }
}

impl<M: StateMachine> Unloaded<M> {
    /// Returns the response with its placeholders.
    pub fn response(&self) -> &Response<M> {
        &self.response
    }

    /// Returns the values that are not loaded yet.
    pub fn wanted(&self) -> impl Iterator<Item = ValueRef> {
        self.pieces.iter().filter_map(|piece| match piece {
            Piece::Wanted(wanted) => Some(*wanted),
            Piece::Loaded(_) => None,
        })
    }

    /// Reads the wanted values, and checks each against the checksum in its row.
    ///
    /// # Errors
    /// A value cannot be read. Another call continues with that value.
    pub fn load(&mut self, source: &mut impl ValueSource) -> Result<(), Unreadable> {
        for piece in &mut self.pieces {
            if let Piece::Wanted(wanted) = *piece {
                let bytes = read(source, wanted)?;
                if !wanted.matches(&bytes) {
                    return Err(Unreadable::Missing(wanted.range().start));
                }
                *piece = Piece::Loaded(bytes.into());
            }
        }
        Ok(())
    }

    /// Returns the response after [`Unloaded::load`] has succeeded.
    pub fn finish(mut self) -> Response<M> {
        let mut pieces = self.pieces.into_iter();
        visit(&mut self.response, |field| match pieces.next() {
            Some(Piece::Loaded(bytes)) => field.fill(bytes),
            _ => unreachable!("each field has a loaded piece"),
        });
        self.response
    }
}

impl<M: StateMachine> Group<M> {
    /// Declares that the shell stores values, as `log::values` does. It must be called before the first input.
    pub fn store_values(&mut self, medium: Medium) {
        self.storage.medium = Some(medium);
        self.storage.at_snapshot.0 = self.state.stored_bytes();
        self.state.allow_values();
    }

    /// Returns the values of the state if they are active.
    pub fn values(&self) -> Option<&Values> {
        self.state.values()
    }

    /// Returns the responses of the last turn that lack values. The shell must keep these values from being reclaimed before it
    /// executes the outputs of that turn.
    pub fn take_unloaded(&mut self) -> Vec<(RequestId, Unloaded<M>)> {
        std::mem::take(&mut self.storage.unloaded)
    }

    /// Returns the values that the shell needs for [`SnapshotJob::End`](crate::replica::SnapshotJob::End), or `None` if that snapshot is
    /// no longer needed.
    pub fn unwritten_values(&self) -> Option<Unwritten> {
        let unwritten = || self.values().map(Values::unwritten).unwrap_or_default();
        self.snapshots.in_progress().then(unwritten)
    }

    /// Asks for a snapshot that keeps no slice. It begins when the state differs from the last snapshot.
    pub fn want_snapshot(&mut self) {
        self.storage.wants_snapshot = true;
    }

    /// Responds with a reply or an answer that contains placeholders.
    pub(super) fn respond_with_values(&mut self, id: RequestId, mut response: Response<M>) {
        let values = self.values().expect("only active values have placeholders");
        let recent = values.recent();
        let mut is_in_memory = true;
        visit(&mut response, |field| {
            is_in_memory &= field
                .reference()
                .is_none_or(|it| recent.get(it.range().start).is_some());
        });
        let mut pieces = Vec::new();
        visit(&mut response, |field| match piece_of(&field, recent) {
            Piece::Loaded(bytes) if is_in_memory => field.fill(bytes),
            piece => pieces.push(piece),
        });
        if is_in_memory {
            self.respond(id, Ok(response));
        } else {
            self.storage
                .unloaded
                .push((id, Unloaded { response, pieces }));
        }
    }

    /// Whether a snapshot is due, so that values can leave the memory or the disk.
    pub(super) fn values_need_snapshot(&self, now: MonoInstant) -> bool {
        let Some(values) = self.values() else {
            return false;
        };
        let (before, begun) = self.storage.at_snapshot;
        let freed = before.saturating_sub(self.state.stored_bytes());
        let least = self.config.snapshot_after_bytes;
        self.storage.wants_snapshot
            || values.unwritten_bytes() >= least
            || freed >= least.max(before / FREED_SHARE)
            || ((self.is_disk_full() || self.room_bytes() == Some(0))
                && now >= begun + FULL_INTERVAL)
    }

    /// Whether the leader should remove data that is stored only for inspection, because a disk is full. Room returns only after a
    /// snapshot, so it removes a limited amount before each one, and then waits for the effect.
    pub(super) fn should_free_disk(&self, now: MonoInstant) -> bool {
        let (before, begun) = self.storage.at_snapshot;
        self.room_bytes() == Some(0)
            && !self.snapshots.in_progress()
            && now >= begun + FULL_INTERVAL / 2
            && before.saturating_sub(self.state.stored_bytes()) < self.config.snapshot_after_bytes
    }

    /// Returns the bytes of values that count toward the memory of the state. The unwritten ones usually come from entries of the
    /// log, and are limited with it.
    pub(super) fn values_memory_bytes(&self) -> u64 {
        match self.storage.medium {
            Some(Medium::Memory) => self.state.stored_bytes(),
            _ => {
                let unwritten = self.values().map_or(0, Values::unwritten_bytes);
                unwritten.saturating_sub(self.config.log_bytes_max)
            }
        }
    }
}
