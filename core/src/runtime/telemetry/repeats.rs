//! Limits the lines that one statement in the code writes, so that a failure that repeats does not displace other lines.

use super::line::{Line, LineWriter};
use crate::lock;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tracing::{Level, Metadata};

/// A statement writes at most this many lines in one interval, and then one that stands for the others.
const LINES_MAX: u64 = 20;
pub(super) const INTERVAL: Duration = Duration::from_secs(10);

/// The targets without a limit, because each of their lines records a separate event.
const UNLIMITED: [&str; 3] = ["audit", "access", "quorate::jobs"];

/// The number of lines in this interval and the last suppressed one, by the address of their statement.
type Statements = BTreeMap<usize, (u64, Option<Line>)>;

fn statements() -> MutexGuard<'static, Statements> {
    static STATEMENTS: Mutex<Statements> = Mutex::new(BTreeMap::new());
    lock(&STATEMENTS)
}

/// Returns the line unless it is suppressed. Lines at the levels `debug` and `trace` are never suppressed.
pub(super) fn admit(statement: &'static Metadata<'static>, line: Line) -> Option<Line> {
    if *statement.level() > Level::INFO || UNLIMITED.contains(&statement.target()) {
        return Some(line);
    }
    let mut statements = statements();
    let address = std::ptr::from_ref(statement).addr();
    let (count, last) = statements.entry(address).or_default();
    *count += 1;
    if *count <= LINES_MAX {
        return Some(line);
    }
    *last = Some(line);
    drop(statements);
    metrics::counter!("quorate_log_lines_suppressed_total").increment(1);
    None
}

/// Ends the interval. Writes the last suppressed line of each statement, with the number of its suppressed lines.
pub(super) fn report(writer: LineWriter) {
    let statements = std::mem::take(&mut *statements());
    for (count, last) in statements.into_values() {
        if let Some(mut line) = last {
            line.fields.add("suppressed", count - LINES_MAX);
            writer.write(&line);
        }
    }
}
