//! Reads and rejects the rows of `enqueue`. An append takes and settles them.

use super::{DURABLE, PostgresLog, QUICK, column, number, signed};
use crate::pool::Parameter;
use quorate_core::Error;
use quorate_core::machine::InboxRow;
use quorate_core::replica::store::Rejection;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

/// Returns up to 1,000 rows with about twice `$1` bytes. It skips those that an operator is changing, for which an append would wait.
/// With rows, its locks make the commit durable, and so the earlier commits of these rows. A crash could otherwise give their IDs to others.
const FETCH: &str = "SELECT id, created_by, left(queue, 1000) AS queue, bytes, \
    CASE WHEN bytes <= $1 THEN payload::text END AS payload, CASE WHEN bytes <= $1 THEN options::text END AS options \
    FROM (SELECT *, sum(CASE WHEN bytes <= $1 THEN bytes ELSE 0 END) OVER (ORDER BY due_at, id) AS total \
        FROM (SELECT * FROM @.inbox WHERE entry IS NULL AND due_at <= now() ORDER BY due_at, id LIMIT 1000 FOR UPDATE SKIP LOCKED) AS due) AS sized \
    WHERE total <= 2 * $1 ORDER BY due_at, id";

const REJECT: &str = "UPDATE @.inbox SET (reason, due_at) = (r.reason, @.retry_at(created_at, r.delay_ms)) \
    FROM unnest($1, $2, $3) AS r (id, reason, delay_ms) WHERE inbox.id = r.id AND entry IS NULL";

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
        let rows = self
            .query(
                DURABLE,
                FETCH,
                &[(&InboxRow::BYTES_MAX.cast_signed(), Type::INT8)],
            )
            .await?;
        rows.iter().map(read).collect()
    }

    pub(super) async fn reject(&self, rows: &[Rejection]) -> Result<bool, Error> {
        self.query(QUICK, REJECT, &Rejections::new(rows).parameters())
            .await?;
        Ok(true)
    }
}
