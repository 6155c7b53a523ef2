//! A simulated next machine level, with which tests run two versions together before a second release exists.
//!
//! It exists only with the cargo feature `next-level`, which no release enables. A node runs the current version by
//! default. Only a node of the next version supports [`LEVEL`] and the fields that this level adds (see [`Added`]).

use crate::planted;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cell::Cell;
use std::sync::LazyLock;

/// The next level. It is higher than all real levels, so that it does not change with them.
pub const LEVEL: u16 = 1_000;

/// The environment variable that makes a process run the next version. Its value is ignored.
pub const VARIABLE: &str = "TEST_NEXT_LEVEL";

/// The protobuf field that the next version appends to each message between replicas, such as a forwarded request: number
/// 1000 with the value 1. No `.proto` file declares it, because the current version must not know it.
pub const MESSAGE_FIELDS: &[u8] = &[0xc0, 0x3e, 1];

/// The bytes that the next version appends to the messages of the handshake. They add the same field both to the message and to
/// its `Identity` (field 1). Protobuf merges the two occurrences of the `Identity`.
pub const HELLO_FIELDS: &[u8] = &[0x0a, 3, 0xc0, 0x3e, 1, 0xc0, 0x3e, 1];

static PROCESS: LazyLock<bool> = LazyLock::new(|| std::env::var_os(VARIABLE).is_some());

thread_local! {
    static THREAD: Cell<bool> = const { Cell::new(false) };
    static MIGRATION_ROWS: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// Makes this thread run the next version or the current one. Used for simulated nodes.
pub fn run(next: bool) {
    THREAD.set(next);
}

/// Whether this thread or process runs the next version.
pub fn is_running() -> bool {
    THREAD.get() || *PROCESS
}

/// Limits the rows that a migration visits in one log entry on this thread, so that it lasts long enough for simulated faults.
pub fn limit_migration(rows: usize) {
    MIGRATION_ROWS.set(rows);
}

/// Returns the limit of [`limit_migration`].
pub fn migration_rows() -> usize {
    MIGRATION_ROWS.get()
}

crate::planted_bugs! {
    /// A planted bug that breaks the promise P13 in clusters of mixed versions.
    {
        /// A command of the next machine level is logged before the level is active.
        CommandNotGated,
        /// A response contains a field of the next machine level before the level is active.
        AnswerNotGated,
        /// The next version applies commands differently before its machine level is active.
        BehaviorNotGated,
    }
}

/// Returns the machine level that a command requires. `is_next` is true if the command uses something that the next level adds.
pub fn command_level(is_next: bool) -> u16 {
    if is_next && !planted::is_active(Bug::CommandNotGated) {
        LEVEL
    } else {
        1
    }
}

/// Whether responses contain the fields that the next level adds.
pub fn extends_answers(level: u16) -> bool {
    level >= LEVEL || planted::is_active(Bug::AnswerNotGated)
}

/// A field that the next version adds. The current version does not write it and rejects it like every unknown field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Added(pub u64);

impl Added {
    /// Returns 1 at the next level, and 0 at earlier levels.
    pub fn at(level: u16) -> Self {
        Self(u64::from(level >= LEVEL))
    }
}

/// A row that the next version adds to the state of a pattern.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    mark: Added,
    /// The number of commands that were applied since the level was activated.
    commands: Added,
}

impl Row {
    /// Counts a command, which is new behavior of the next level.
    pub fn count(&mut self, level: u16) {
        if level >= LEVEL || planted::is_active(Bug::BehaviorNotGated) && is_running() {
            self.commands.0 += 1;
        }
    }

    /// Stores the value of a `Mark` command, which the next level adds, and returns the previous value.
    pub fn mark(&mut self, mark: Added) -> u64 {
        std::mem::replace(&mut self.mark, mark).0
    }

    /// Adds this row to the digest of the state. While the row is empty, the digest equals that of the previous level.
    pub fn digest(&self, digest: u64) -> u64 {
        if *self == Self::default() {
            return digest;
        }
        [self.mark.0, self.commands.0]
            .into_iter()
            .fold(digest, crate::hash::fold)
    }
}

impl Serialize for Added {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(if is_running() { self.0 } else { 0 })
    }
}

impl<'de> Deserialize<'de> for Added {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if is_running() {
            u64::deserialize(deserializer).map(Self)
        } else {
            // The codec then reports the bytes of the field as unread.
            Ok(Self(0))
        }
    }
}
