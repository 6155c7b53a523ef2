//! Human-readable times, sizes and bytes.

pub(crate) use quorate_core::text::{duration, size};

use quorate_core::clock;
use quorate_core::text::count;
use quorate_core::types::LogTime;
use quorate_work_queue::machine::{Blob, State};
use std::fmt::{Debug, Display};

/// Returns the name of an enum variant in lower case, as in the REST API.
pub(super) fn word(variant: impl Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

/// Returns the text of a value, or a dash if there is none.
pub(crate) fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Returns the text of a setting that 0 turns off.
pub(super) fn or_off(value: u64, show: fn(u64) -> String) -> String {
    match value {
        0 => "off".to_owned(),
        value => show(value),
    }
}

/// Returns the texts of the values with a separator between them.
pub(super) fn joined(values: impl IntoIterator<Item: Display>, separator: &str) -> String {
    Vec::from_iter(values.into_iter().map(|value| value.to_string())).join(separator)
}

/// Returns the numbers of jobs in each state that has any, such as "2 ready jobs and 1 dead job".
pub(crate) fn by_state(counts: impl IntoIterator<Item = (State, u64)>) -> String {
    let present = counts.into_iter().filter(|(_, jobs)| *jobs > 0);
    let parts: Vec<String> = present
        .map(|(state, jobs)| count(jobs, &format!("{state} job")))
        .collect();
    match &parts[..] {
        [] => "no job".to_owned(),
        [only] => only.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// Returns the text that ends a report which names only `shown` of all `dead` jobs.
pub(crate) fn more_dead(dead: u64, shown: usize) -> Option<String> {
    let rest = dead.saturating_sub(shown as u64);
    (rest > 0).then(|| format!("and {}", count(rest, "more dead job")))
}

/// Returns a time in RFC 3339, in UTC with milliseconds.
pub(super) fn instant(time: LogTime) -> String {
    humantime::format_rfc3339_millis(time.to_system_time()).to_string()
}

/// Returns how long ago a time was.
pub(super) fn age(time: LogTime) -> String {
    duration(LogTime(clock::wall_ms()).saturating_ms_since(time))
}

/// Returns the beginning of a payload or a result for a cell of a table.
pub(super) fn excerpt(bytes: &[u8]) -> String {
    const CHARS: usize = 60;
    match std::str::from_utf8(bytes) {
        Ok(text) if text.chars().count() <= CHARS => text.to_owned(),
        Ok(text) => text.chars().take(CHARS - 1).chain(['…']).collect(),
        Err(_) => format!("{} of binary data", size(bytes.len() as u64)),
    }
}

/// Returns the name and the size of a file.
pub(super) fn blob(blob: &Blob) -> String {
    format!("{} ({})", blob.uri, size(blob.size))
}

/// Returns the name of a file without its folders.
pub(super) fn file_name(blob: &Blob) -> &str {
    blob.uri.rsplit('/').next().unwrap_or_default()
}

/// Returns the names of files without their folders, separated by spaces.
pub(super) fn file_names(blobs: &[Blob]) -> String {
    joined(blobs.iter().map(file_name), " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_time_can_be_shown() {
        let time = instant(LogTime(1_700_000_000_123));
        assert_eq!(time, "2023-11-14T22:13:20.123Z");
        // A producer can choose any time for a job.
        assert_eq!(instant(LogTime(u64::MAX)), "9999-12-31T23:59:59.999Z");
    }
}
