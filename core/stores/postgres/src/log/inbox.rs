//! Reads and rejects the rows of `enqueue`. An append takes and settles them.

use super::{DURABLE, PostgresLog, QUICK, column, number, signed};
use crate::pool::Parameter;
use quorate_core::Error;
use quorate_core::machine::InboxRow;
use quorate_core::replica::store::Rejection;
use std::sync::atomic::Ordering::Relaxed;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

pub(super) const FETCH_ROWS_MAX: usize = 1_000;

/// Returns up to `$2` rows with about twice `$1` bytes. It skips those that an operator is changing, for which an append would wait.
/// With rows, its locks make the commit durable, and so the earlier commits of these rows. A crash could otherwise give their IDs to others.
/// The stored size saves reading the payload. It is not valid for a row that an operator may have corrected.
const FETCH: &str = "SELECT id, created_by, left(queue, 1000) AS queue, bytes, \
    CASE WHEN bytes <= $1 THEN payload::text END AS payload, CASE WHEN bytes <= $1 THEN options::text END AS options \
    FROM (SELECT *, sum(CASE WHEN bytes <= $1 THEN bytes ELSE 0 END) OVER (ORDER BY due_at, id) AS total \
        FROM (SELECT id, created_by, queue, payload, options, due_at, CASE WHEN reason IS NULL AND bytes > 0 THEN bytes \
                ELSE coalesce(octet_length(payload::text), 0)::bigint + coalesce(octet_length(options::text), 0) END AS bytes \
            FROM @.inbox WHERE entry IS NULL AND due_at <= now() ORDER BY due_at, id LIMIT $2 FOR UPDATE SKIP LOCKED) AS due) AS sized \
    WHERE total <= 2 * $1 ORDER BY due_at, id";

/// With wrong statistics, a join with the arrays would be a slow nested loop.
const REJECT: &str = "UPDATE @.inbox SET (reason, due_at) = ($2[array_position($1, id)], @.retry_at(created_at, $3[array_position($1, id)])) \
    WHERE id = ANY ($1) AND entry IS NULL";

/// Rejections as three arrays.
pub(super) struct Rejections<'a>(Vec<i64>, Vec<&'a str>, Vec<Option<i64>>);

impl<'a> Rejections<'a> {
    pub(super) fn new(rows: &'a [Rejection]) -> Self {
        let delay_ms = |row: &Rejection| {
            row.retry_after
                .and_then(|it| it.as_millis().try_into().ok())
        };
        Self(
            signed(rows.iter().map(|it| it.row)),
            rows.iter().map(|it| it.reason.as_str()).collect(),
            rows.iter().map(delay_ms).collect(),
        )
    }

    pub(super) fn parameters(&self) -> [Parameter<'_>; 3] {
        [
            (&self.0, Type::INT8_ARRAY),
            (&self.1, Type::TEXT_ARRAY),
            (&self.2, Type::INT8_ARRAY),
        ]
    }
}

impl PostgresLog {
    pub(super) async fn fetch(&self) -> Result<Vec<InboxRow>, Error> {
        let read = |row: &Row| {
            Ok(InboxRow {
                id: number(row, "id")?,
                role: column(row, "created_by")?,
                queue: column(row, "queue")?,
                payload: column(row, "payload")?,
                options: column(row, "options")?,
                bytes: number(row, "bytes")?,
            })
        };
        let limits =
            [InboxRow::BYTES_MAX, self.fetch_rows.load(Relaxed) as u64].map(u64::cast_signed);
        let parameters = limits.each_ref().map(|it| (it as _, Type::INT8));
        let rows = self
            .query(DURABLE.without_key_check(), FETCH, &parameters)
            .await?;
        let rows = rows.iter().map(read).collect::<Result<Vec<_>, Error>>()?;
        // A fetch locks all rows that it reads, also those that exceed its size.
        let is_large = rows.iter().map(|it| it.bytes).sum::<u64>() > InboxRow::BYTES_MAX;
        let next = if is_large {
            2 * rows.len()
        } else {
            FETCH_ROWS_MAX
        };
        self.fetch_rows.store(next.min(FETCH_ROWS_MAX), Relaxed);
        Ok(rows)
    }

    pub(super) async fn reject(&self, rows: &[Rejection]) -> Result<bool, Error> {
        self.query(QUICK, REJECT, &Rejections::new(rows).parameters())
            .await?;
        Ok(true)
    }
}
