//! The rows that applications insert with `enqueue`, and the check that each valid one becomes exactly one job.

use super::ledger::Ledger;
use super::workload::Record as _;
use quorate_core::machine::InboxRow;
use quorate_work_queue::machine::{BatchId, JobView};

/// The queue of these jobs. It has no workers.
pub(crate) const QUEUE: &str = "sql";

/// Returns the row with this ID. Some are rejected before they are logged, and some when their entry is applied.
pub(crate) fn row(id: u64) -> InboxRow {
    let options = match id % 10 {
        3 => Some(r#"{"priority":99}"#.to_owned()),
        7 => Some(format!(r#"{{"batch":"{}","index":0}}"#, BatchId(1))),
        _ => None,
    };
    InboxRow {
        id,
        queue: QUEUE.to_owned(),
        payload: Some(format!(r#"{{"row":{id}}}"#)),
        options,
        ..InboxRow::default()
    }
}

/// Compares the committed rows, each with its reason if it is still in the inbox, with the jobs of their queue.
pub(crate) fn check(ledger: &mut Ledger, rows: &[(InboxRow, Option<String>)], jobs: &[JobView]) {
    for (row, reason) in rows {
        let payload = row.payload.as_deref().unwrap_or_default().as_bytes();
        let count = jobs.iter().filter(|it| it.job.payload == payload).count();
        let is_right = match row.options {
            None => count == 1 && reason.is_none(),
            Some(_) => count == 0 && reason.as_ref().is_some_and(|it| !it.is_empty()),
        };
        if !is_right {
            let what = format!(
                "row {} has become {count} jobs, and its reason in the inbox is {reason:?}",
                row.id
            );
            ledger.report_violation("P14", what);
        }
    }
}
