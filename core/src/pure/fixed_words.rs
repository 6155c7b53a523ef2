//! The only module that reads the texts of Quorate's own messages. Other code matches a [`Reason`](crate::error::Reason).
//!
//! Two formats have only a text, and cannot gain a field without a new machine level: the stored failures of jobs, and the reasons
//! why work waits, which nodes send to each other. The code that writes such a text uses the constants below. Never change them,
//! because other versions read the same words.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

/// Begins the stored error of an attempt whose job has never reached its worker.
pub const NOT_DELIVERED: &str = "not delivered to the worker: ";
/// Begins the stored error of a command that exits with code 65. Its cause follows after a colon and a space.
pub const NO_ATTEMPT_CAN_SUCCEED: &str = "the command reported that no attempt can succeed";
/// Begins the stored error with which a worker returns a job, because it can run no job of that stage in that run.
pub const DECLINED: &str = "this worker cannot run the job: ";
/// Is in the stored error of an attempt whose items differ from those that an earlier attempt has emitted.
pub const SAME_ITEMS: &str = "each attempt must emit the same items in the same order";
/// Begins the reason of a queue from which no worker requests jobs.
const NO_WORKER: &str = "no worker has ";
/// Begins the reason of a queue whose workers lack a resource.
pub const NO_PROVIDER: &str = "no worker provides";
/// Follows the name of a worker that receives no jobs, in the reason of a queue.
pub const IS_QUARANTINED: &str = "is quarantined";
/// Is in the stored error with which a worker returns the job of a stage whose command it does not have.
const OTHER_FILE: &str = "the file of this worker differs";

/// Whether the stored error of an attempt says that the job has never reached its worker.
pub fn is_not_delivered(error: &str) -> bool {
    error.starts_with(NOT_DELIVERED)
}

/// Returns the reason in the stored error of a job that its worker has declined.
pub fn declined_for(error: &str) -> Option<&str> {
    error.strip_prefix(DECLINED)
}

/// Whether the error of a job says that its attempts have emitted different items.
pub fn has_other_items(error: &str) -> bool {
    error.contains(SAME_ITEMS)
}

/// Returns the cause in the stored error of a command that has exited with code 65, or the whole error if it names none. A job
/// without its attempts has no other trace of that code.
pub fn refusal_in(error: &str) -> Option<&str> {
    let cause = error.strip_prefix(NO_ATTEMPT_CAN_SUCCEED)?;
    Some(cause.strip_prefix(": ").unwrap_or(error))
}

/// What keeps the jobs of a queue from running until someone changes its workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lack {
    /// No worker requests jobs.
    Workers,
    /// No worker provides the resources of the jobs.
    Resources,
    /// The workers return the jobs, because their file has another command.
    Command,
}

/// Classifies a reason for waiting, or the error of a returned job. The rule is not enough, because busy workers have the same
/// rules.
pub fn lack_in(reason: &str) -> Option<Lack> {
    let known = [
        (NO_WORKER, Lack::Workers),
        (NO_PROVIDER, Lack::Resources),
        (OTHER_FILE, Lack::Command),
    ];
    let found = known.into_iter().find(|(words, _)| reason.contains(words));
    found.map(|(_, lack)| lack)
}

/// Whether a reason with the rule `quarantine` is about a quarantined worker, and not about one that still receives jobs.
pub fn is_quarantined(reason: &str) -> bool {
    reason.contains(IS_QUARANTINED)
}
