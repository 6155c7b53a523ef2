//! The label with the modification time of an input file. The client writes it, and the worker gives the file that time.

use quorate_work_queue::pipelines::Item;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Adds the label to those of an item or a job. It does not count toward their limit.
pub(crate) fn add(labels: &mut Vec<(Arc<str>, Arc<str>)>, value: String) -> Result<(), String> {
    let key = Item::INPUT_TIME;
    if labels.iter().any(|(name, _)| **name == *key) {
        return Err(format!(
            "--label {key}: each input file gets this label anyway; use another name"
        ));
    }
    labels.push((key.into(), value.into()));
    Ok(())
}

pub(crate) fn to_text(time: SystemTime) -> String {
    let (sign, distance) = match time.duration_since(UNIX_EPOCH) {
        Ok(after) => ("", after),
        Err(before) => ("-", before.duration()),
    };
    format!(
        "{sign}{}.{:09}",
        distance.as_secs(),
        distance.subsec_nanos()
    )
}

/// Returns the time in the value of the label, if that is valid. For a directory, a space and a hash can follow it.
pub(crate) fn parse(text: &str) -> Option<SystemTime> {
    let text = text.split(' ').next()?;
    let number = text.strip_prefix('-').unwrap_or(text);
    let (seconds, fraction) = number.split_once('.').unwrap_or((number, ""));
    if fraction.len() > 9 {
        return None;
    }
    let nanos = format!("{fraction:0<9}").parse().ok()?;
    let distance = Duration::new(seconds.parse().ok()?, nanos);
    if text.starts_with('-') {
        UNIX_EPOCH.checked_sub(distance)
    } else {
        UNIX_EPOCH.checked_add(distance)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_keeps_its_sign_and_its_fraction() {
        for (text, expected) in [
            ("7", Some("7.000000000")),
            ("7.000000050", Some("7.000000050")),
            ("-0.5", Some("-0.500000000")),
            ("", None),
            ("1.0000000001", None),
            ("18446744073709551615.9", None),
            ("today", None),
        ] {
            assert_eq!(parse(text).map(to_text).as_deref(), expected, "{text}");
        }
    }
}
