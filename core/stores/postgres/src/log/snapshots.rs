//! Stores snapshots in parts, and removes the rows that no process needs. Autovacuum then lets new rows use their space.

use super::{BULK, DURABLE, PostgresLog, column, number, signed};
use crate::pool::Parameter;
use quorate_core::log::values::StoredSnapshot;
use quorate_core::replica::store::{Mark, Position};
use quorate_core::types::LogIndex;
use quorate_core::{Error, lock};
use tokio_postgres::types::Type;

const ADD: &str = "WITH owner AS (SELECT FROM @.head WHERE mark = $1 FOR SHARE) \
    INSERT INTO @.snapshots SELECT $2, $3, $4, $5, $6 FROM owner, @.log WHERE idx = $2 AND mark = $3 \
    AND NOT EXISTS (SELECT FROM @.inbox WHERE id = ANY (row_ids) AND entry = $2) \
    AND (SELECT count(*) FROM @.parts WHERE id = ANY ($5)) = cardinality($5) RETURNING 1";

/// A frozen process can hold the lock on its row.
const FORGET_PROCESSES: &str = "DELETE FROM @.processes \
    WHERE id IN (SELECT id FROM @.processes WHERE id NOT IN (SELECT id FROM @.recent) FOR UPDATE SKIP LOCKED)";

/// Keeps the newest snapshot that no process is behind, and all later ones.
const DROP_SNAPSHOTS: &str = "DELETE FROM @.snapshots WHERE idx < \
    (SELECT max(idx) FROM @.snapshots AS s WHERE NOT EXISTS (SELECT FROM @.recent WHERE applied < s.idx))";

/// Removes some of the oldest entries, so that the log never has a gap.
const DROP_ENTRIES: &str = "WITH dropped AS (DELETE FROM @.log WHERE idx < (SELECT least(min(idx) + 2000, \
        coalesce((SELECT min(idx) FROM @.snapshots), 0), (SELECT min(applied) FROM @.recent)) FROM @.log) RETURNING 1) \
    SELECT FROM dropped LIMIT 1";

/// A statement that sees this mark in the head does not see the parts that a later owner is uploading.
const UNUSED_PARTS: &str = "SELECT id FROM @.parts WHERE EXISTS (SELECT FROM @.head WHERE mark = $1) \
    EXCEPT SELECT unnest(parts) FROM @.snapshots";

/// The number of parts that one transaction removes, which have about 32 MiB.
const PARTS_PER_DELETE: usize = 256;

impl PostgresLog {
    pub(super) async fn newest_snapshot(&self) -> Result<Option<StoredSnapshot>, Error> {
        let rows = self
            .query(
                BULK,
                "SELECT * FROM @.snapshots ORDER BY idx DESC LIMIT 1",
                &[],
            )
            .await?;
        let Some(row) = rows.first() else {
            return Ok(None);
        };
        let parts: Vec<i64> = column(row, "parts")?;
        Ok(Some(StoredSnapshot {
            position: Position {
                index: LogIndex(number(row, "idx")?),
                mark: Mark(number(row, "mark")?),
            },
            rows_bytes: number(row, "rows_bytes")?,
            parts: parts.into_iter().map(i64::cast_unsigned).collect(),
            manifest: column(row, "manifest")?,
        }))
    }

    pub(super) async fn insert_part(&self, data: &[u8]) -> Result<u64, Error> {
        // In tables that were just emptied, a part would look like the beginning of a restore.
        let sql = "INSERT INTO @.parts (data) SELECT $1 WHERE $2 OR EXISTS (SELECT FROM @.head) RETURNING id";
        let is_restore = lock(&self.known).cluster.is_none();
        let rows = self
            .query(
                BULK,
                sql,
                &[(&data, Type::BYTEA), (&is_restore, Type::BOOL)],
            )
            .await?;
        number(rows.first().ok_or_else(|| self.incomplete())?, "id")
    }

    pub(super) async fn select_part(&self, id: u64) -> Result<Option<Vec<u8>>, Error> {
        let sql = "SELECT data FROM @.parts WHERE id = $1";
        let rows = self
            .query(BULK, sql, &[(&id.cast_signed(), Type::INT8)])
            .await?;
        rows.first().map(|row| column(row, "data")).transpose()
    }

    pub(super) async fn insert_snapshot(
        &self,
        mark: Mark,
        snapshot: &StoredSnapshot,
    ) -> Result<bool, Error> {
        let StoredSnapshot {
            position,
            rows_bytes,
            manifest,
            ..
        } = snapshot;
        let numbers =
            [mark.0, position.index.0, position.mark.0, *rows_bytes].map(u64::cast_signed);
        let parts = signed(snapshot.parts.iter().copied());
        let mut parameters: Vec<Parameter<'_>> =
            numbers.iter().map(|it| (it as _, Type::INT8)).collect();
        parameters
            .extend::<[Parameter<'_>; 2]>([(&parts, Type::INT8_ARRAY), (manifest, Type::BYTEA)]);
        Ok(!self.query(DURABLE, ADD, &parameters).await?.is_empty())
    }

    pub(super) async fn trim_log(&self) -> Result<(), Error> {
        self.run(BULK, &[(FORGET_PROCESSES, &[]), (DROP_SNAPSHOTS, &[])])
            .await?;
        while !self.query(BULK, DROP_ENTRIES, &[]).await?.is_empty() {}
        Ok(())
    }

    /// The parts are removed by their IDs, so that a statement which the server executes late finds no part of the next upload.
    pub(super) async fn trim_parts(&self, mark: Mark) -> Result<(), Error> {
        let unused = self
            .query(BULK, UNUSED_PARTS, &[(&mark.0.cast_signed(), Type::INT8)])
            .await?;
        for rows in unused.chunks(PARTS_PER_DELETE) {
            let ids: Vec<i64> = rows
                .iter()
                .map(|row| column(row, "id"))
                .collect::<Result<_, _>>()?;
            self.query(
                BULK,
                "DELETE FROM @.parts WHERE id = ANY ($1)",
                &[(&ids, Type::INT8_ARRAY)],
            )
            .await?;
        }
        Ok(())
    }
}
