//! The only module that reads the texts of Quorate's own messages. New code matches a [`Reason`] and renders [`Hint`]s instead.
//!
//! A text is all that there is in two cases. Servers before 0.1.3 send no reasons and hints. And some released formats have no
//! room for them: the stored failures of jobs, the reasons why work waits, the state of a member, the report of a shard,
//! `runtime::Failure` and `BlobError`. The code that writes such a text uses the constants below. Never change them, because
//! other versions read the same words.
//!
//! [`Hint`]: crate::error::Hint
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use crate::error::Reason;

/// Begins the stored error of an attempt whose job has never reached its worker.
pub const NOT_DELIVERED: &str = "not delivered to the worker: ";
/// Begins the stored error of a command that exits with code 65. Its cause follows after a colon and a space.
pub const NO_ATTEMPT_CAN_SUCCEED: &str = "the command reported that no attempt can succeed";
/// Begins the reason of a queue from which no worker requests jobs.
const NO_WORKER: &str = "no worker has ";
/// Begins the reason of a queue whose workers lack a resource.
pub const NO_PROVIDER: &str = "no worker provides";
/// Follows the name of a worker that receives no jobs, in the reason of a queue.
pub const IS_QUARANTINED: &str = "is quarantined";
/// Is in the stored error with which a worker returns the job of a stage whose command it does not have.
const OTHER_FILE: &str = "the file of this worker differs";
/// Is in the error for [`Reason::UnknownCommand`].
pub const UNKNOWN_COMMAND: &str = "do not know its command";
/// Precedes the message of a leaf in the report of its shard.
const LEAF_FAILED: &str = "the leaf failed: ";

/// Returns the reason of an error that an old server has sent, or that was read from the log.
pub fn reason_in(message: &str) -> Option<Reason> {
    message
        .contains(UNKNOWN_COMMAND)
        .then_some(Reason::UnknownCommand)
}

/// Whether the stored error of an attempt says that the job has never reached its worker.
pub fn is_not_delivered(error: &str) -> bool {
    error.starts_with(NOT_DELIVERED)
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

/// Returns the first message of a leaf in the description of a failed request or shard, or else the whole description.
pub fn leaf_message(description: &str) -> &str {
    let Some((_, rest)) = description.split_once(LEAF_FAILED) else {
        return description;
    };
    // The description of a request has each message in parentheses.
    let ends = ["), shard ", "). "]
        .into_iter()
        .filter_map(|end| rest.find(end));
    &rest[..ends.min().unwrap_or(rest.len())]
}

/// Returns the error for invalid JSON without its line and column, which serde_json offers only as part of its text.
pub fn without_position(error: &str) -> &str {
    error
        .split_once(" at line ")
        .map_or(error, |(problem, _)| problem)
}

/// Passes the words of each `quorate` command in a text to `change`, and puts its result in their place. The words keep their
/// quotes.
pub fn with_commands(text: &str, change: impl Fn(Vec<String>) -> Vec<String>) -> String {
    const START: &str = "`quorate ";
    let mut changed = String::new();
    let mut rest = text;
    while let Some((before, command)) = rest.split_once(START)
        && let Some(end) = command.find('`')
    {
        let words = command[..end].split(' ').map(str::to_owned).collect();
        changed += &format!("{before}{START}{}", change(words).join(" "));
        rest = &command[end..];
    }
    changed + rest
}

/// Passes the setting of each `QUORATE_` variable in a text to `name`, and replaces the variable if that returns other words.
pub fn with_settings(text: &str, name: impl Fn(&str) -> Option<String>) -> String {
    let is_separator = |c: char| !c.is_ascii_uppercase() && !"_`".contains(c);
    let parts = text.split_inclusive(is_separator).map(|part| {
        let word = part.trim_end_matches(is_separator);
        let setting = word.trim_matches('`').strip_prefix("QUORATE_");
        match setting.and_then(|setting| name(&setting.to_lowercase())) {
            Some(words) => part.replace(word, &words),
            None => part.to_owned(),
        }
    });
    parts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_commands_in_backticks_are_changed() {
        let add_flag = |words: Vec<String>| [words, vec!["--local".to_owned()]].concat();
        for (text, expected) in [
            (
                "`quorate why` or `quorate jobs list q`.",
                "`quorate why --local` or `quorate jobs list q --local`.",
            ),
            ("quorate why `ls`", "quorate why `ls`"),
            ("`quorate why", "`quorate why"),
        ] {
            assert_eq!(with_commands(text, add_flag), expected);
        }
    }

    #[test]
    fn the_error_of_an_old_server_gets_its_reason() {
        let detail = "stage s: its workers, such as w, do not know its command; restart them";
        assert_eq!(reason_in(detail), Some(Reason::UnknownCommand));
        assert_eq!(reason_in("there is no stage s"), None);
    }
}
