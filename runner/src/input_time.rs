//! The label with the modification time of an input file. The client writes it, and the worker of a stage with `keep_times` reads it.

use crate::error::{Error, Result};
use quorate_work_queue::limits;
use quorate_work_queue::pipelines::Item;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Adds the label to the item of a file.
pub(crate) fn add(item: &mut Item, modified: SystemTime) -> Result<()> {
    let key = Item::INPUT_TIME;
    if item.label(key).is_some() {
        return Err(Error::usage(format!(
            "--label {key}: keep_times sets this label itself; use another name"
        )));
    }
    if item.labels.len() >= limits::LABELS_MAX {
        return Err(Error::usage(format!(
            "--label: an item has at most {} labels, of which three describe its file; pass fewer",
            limits::LABELS_MAX
        )));
    }
    item.labels.push((key.into(), to_text(modified).into()));
    Ok(())
}

fn to_text(time: SystemTime) -> String {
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

/// Returns the time in the value of the label, if that is valid.
pub(crate) fn parse(text: &str) -> Option<SystemTime> {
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
