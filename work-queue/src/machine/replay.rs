//! What the machine levels 1 to 3 do differently.
//!
//! The queue serves no requests at these levels. It applies their entries when it reads the log of an earlier version, or follows a
//! leader of one. It must do so exactly as that version did: replicas compare hashes of all replies and error codes, and IDs come
//! from one counter, so any other outcome would shift all later ones. None of these answers may change.
//!
//! | Level | Release |
//! | --- | --- |
//! | 1 | 0.1.0 |
//! | 2 | 0.1.1 |
//! | 3 | 0.1.2 |
//! | 4 | 0.1.3 |
//!
//! A command that a level lacks needs no question, because the leader has rejected it before it was logged.

use super::types::{Item, Settings};
use quorate_core::value::Values;

/// The level from which payloads and results are on disk. `state::migration` moves the earlier ones there.
pub(super) const VALUES_LEVEL: u16 = 2;

/// The level from which large payloads and results stay in the segments of the log.
pub(super) const ADOPTION_LEVEL: u16 = 4;

/// Whether a result of this size is rejected although it is within the present limit.
pub(super) fn rejects_result(level: u16, bytes: usize) -> bool {
    level < 2 && bytes > 64 << 10
}

/// Whether a queue that is created without settings has [`Settings::with_first_quota`].
pub(super) fn has_default_quota(values: &Values) -> bool {
    !values.is_active()
}

/// Whether a stage has a quota of its own if its queue has none.
pub(super) fn limits_stages(values: &Values) -> bool {
    values.is_active()
}

/// Whether the checks of a new run count toward the steps of its entry.
pub(super) fn charges_run_checks(level: u16) -> bool {
    level >= 2
}

/// Whether a run records when it was requested again.
pub(super) fn records_repeated_requests(level: u16) -> bool {
    level >= 2
}

/// Whether a label has the rules of [`Item::is_origin`].
pub(super) fn is_origin(level: u16, key: &str) -> bool {
    let first_level = if key == Item::INPUT_TIME { 4 } else { 2 };
    Item::is_origin(key) && level >= first_level
}

/// Whether a result that exceeds the size of its cache leaves an entry with its hashes.
pub(super) fn keeps_evicted_hashes(level: u16) -> bool {
    level >= 4
}

/// Whether a dead job can stay beyond its retention of one day.
pub(super) fn ages_dead_jobs(level: u16) -> bool {
    level >= 4
}

/// Whether a job that may crash its worker has its last attempt alone.
pub(super) fn isolates_last_attempts(level: u16) -> bool {
    level >= 4
}

/// Whether a lease shows that it is the last attempt of its job.
pub(super) fn marks_last_attempts(level: u16) -> bool {
    level >= 4
}

impl Settings {
    /// Returns the default settings of level 1, where all payloads are in memory. The queues of that time keep them.
    pub(crate) fn with_first_quota() -> Self {
        Self {
            max_bytes: 256 << 20,
            ..Self::default()
        }
    }
}
