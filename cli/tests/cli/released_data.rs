//! Opens what each release has stored in `tests/corpus`. `tests/upgrade/README.md` describes these files.

mod dev;
mod projects;
mod servers;

use crate::support::{command, expect_exit};
use serde_json::Value;
use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/corpus");

/// Returns the variable that sets the wall clock of the binary to this time, in milliseconds since the Unix epoch.
fn clock_at(time_ms: u64) -> (&'static str, String) {
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis();
    let offset_ms = i128::from(time_ms) - now_ms.cast_signed();
    ("TEST_CLOCK_OFFSET_MS", offset_ms.to_string())
}

/// Returns a command with the `LANG` and the `PATH` of the recording, on which the keys of jobs depend. Each job of a recorded
/// pipeline appends a line to the file `calls` in `home`.
fn command_with_recorded_keys(home: &Path, args: &[&str]) -> Command {
    let mut command = command(args);
    command.env("LANG", "C").env("PATH", "/usr/bin:/bin");
    command.env("HOME", home);
    command
}

/// Copies a directory. The copy is private, as the release has created it, whatever modes the checkout has.
fn copy(from: &Path, to: &Path) {
    let mut command = Command::new("cp");
    command.arg("-R").args([from, to]);
    expect_exit(0, command);
    let mut command = Command::new("chmod");
    command.args(["-R", "u+w,go="]).arg(to);
    expect_exit(0, command);
}

/// Like `assert_eq!`, but objects may have gained fields.
fn assert_contains(found: &Value, expected: &Value, place: &str) {
    match (found, expected) {
        (Value::Object(found), Value::Object(expected)) => {
            for (name, expected) in expected {
                let place = format!("{place}/{name}");
                let found = found.get(name);
                let found = found.unwrap_or_else(|| panic!("{place} is missing"));
                assert_contains(found, expected, &place);
            }
        }
        (Value::Array(found), Value::Array(expected)) if found.len() == expected.len() => {
            for (index, (found, expected)) in found.iter().zip(expected).enumerate() {
                assert_contains(found, expected, &format!("{place}/{index}"));
            }
        }
        _ => assert_eq!(found, expected, "{place}"),
    }
}
