//! The calls on the log and on the processes. `quorate_core::replica::store::Call` says what each must do.

use super::content::is_complete;
use super::inbox::Rejections;
use super::{DURABLE, PostgresLog, QUICK, column, number, setup, signed};
use crate::pool::Parameter;
use quorate_core::replica::Space;
use quorate_core::replica::store::{Head, Mark, Poll, Position, Process, Rejection, StoredEntry};
use quorate_core::types::{LogIndex, NodeId, Term};
use quorate_core::{Error, lock};
use std::time::Duration;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

const SHOW_LIFE: &str = "INSERT INTO @.processes VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, clock_timestamp()) ON CONFLICT (id) DO UPDATE \
    SET (free_bytes, total_bytes, applied, mark, seen_at) = ($6, $7, $8, $9, clock_timestamp())";

/// Each row has the head and one entry, or no entry if there is none. `octet_length` does not read the data. The search for the first entry
/// passes all trimmed ones while an old transaction runs anywhere in the database, so it is only made for a caller that needs it.
const READ: &str = concat!(
    "SELECT ",
    is_complete!(),
    " AS is_complete, cluster, head.epoch AS head_epoch, head.mark AS head_mark, \
    (SELECT (extract(epoch FROM clock_timestamp()) * 1000)::bigint) AS time_ms, \
    CASE WHEN has_position THEN 0 ELSE (SELECT min(idx) FROM @.log) END AS first, (SELECT max(idx) FROM @.log) AS last, has_position, \
    coalesce((SELECT max(idx) FROM @.snapshots), 0) AS snapshot, \
    coalesce((SELECT rows_bytes FROM @.snapshots ORDER BY idx DESC LIMIT 1), 0) AS snapshot_bytes, \
    (SELECT count(*) FROM (SELECT FROM @.inbox WHERE reason IS NOT NULL LIMIT 10000) AS rejected) AS rejected_rows, \
    idx, entry.epoch, entry.mark, data, row_ids, row_ops \
    FROM (SELECT *, EXISTS (SELECT FROM @.log WHERE idx = $1 AND mark = $2) AS has_position FROM @.head LIMIT 1) AS head \
    LEFT JOIN (SELECT *, sum(octet_length(data)) OVER (ORDER BY idx) - octet_length(data) AS before \
        FROM (SELECT * FROM @.log WHERE idx > $1 AND $3 > 0 ORDER BY idx LIMIT 4096) AS next) AS entry ON before < $3 \
    ORDER BY idx"
);

/// It follows `READ`, so that it has the process of each takeover that `READ` has seen. A time in the future does not count, or a
/// dead owner would seem alive after the clock was set back.
const ALIVE: &str = "SELECT *, greatest(extract(epoch FROM clock_timestamp() - seen_at) * 1000, 0)::bigint AS age_ms FROM @.processes \
    WHERE abs(extract(epoch FROM clock_timestamp() - seen_at)) * 1000 < $1";

const TAKE_OVER: &str = "WITH taken AS (UPDATE @.head SET (epoch, mark) = (epoch + 1, $3) WHERE mark = $2 RETURNING 1) \
    UPDATE @.processes SET (mark, seen_at) = ($3, clock_timestamp()) FROM taken WHERE id = $1 RETURNING 1";

/// A takeover waits for the lock on the head, and an append that has waited for a takeover checks the mark again. A repetition
/// updates its row, so that its commit waits for the standbys, which the first attempt may not have reached. `xmax` is 0 in a new row.
macro_rules! append {
    ($($has_rows:literal, $inbox:literal)?) => {
        concat!(
            "WITH owner AS (SELECT FROM @.head WHERE mark = $3 FOR SHARE), \
             added AS (INSERT INTO @.log AS log SELECT $1, $2, $3, $5, $6, $7 FROM owner \
                WHERE EXISTS (SELECT FROM @.log WHERE idx = $1 - 1 AND mark = $4)",
            $($has_rows,)?
            " ON CONFLICT (idx) DO UPDATE SET mark = log.mark WHERE log.mark = $3 RETURNING xmax = 0 AS is_new)",
            $($inbox,)?
            " SELECT is_new FROM added"
        )
    };
}

/// The server keeps the plan of a function, also behind PgBouncer. Planning would take as long as a small append. The plan must not
/// scan the log, even if it is made while the log is short.
pub(super) const CREATE_APPEND: &str = concat!(
    "CREATE FUNCTION @.append(bigint, bigint, bigint, bigint, bytea, bigint[], integer[]) RETURNS SETOF boolean LANGUAGE plpgsql \
     SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$ BEGIN RETURN QUERY ",
    append!(),
    "; END $$"
);

const APPEND: &str = "SELECT FROM @.append($1, $2, $3, $4, $5, $6, $7)";

/// It refuses an entry whose rows an operator has removed or locked since the fetch, and does not wait for that transaction.
const APPEND_WITH_ROWS: &str = append!(
    " AND (EXISTS (SELECT FROM @.log WHERE idx = $1) OR cardinality($6) = \
        (SELECT count(*) FROM (SELECT FROM @.inbox WHERE id = ANY ($6) AND entry IS NULL FOR UPDATE SKIP LOCKED) AS free))",
    ", taken AS (UPDATE @.inbox SET entry = $1 FROM added WHERE is_new AND id = ANY ($6)), \
     kept AS (UPDATE @.inbox SET (entry, reason, due_at) = (NULL, $9[array_position($8, id)], @.retry_at(created_at, $10[array_position($8, id)])) \
        FROM added WHERE is_new AND id = ANY ($8) AND entry = $1 - 1), \
     settled AS (DELETE FROM @.inbox USING added WHERE is_new AND entry = $1 - 1 AND id <> ALL ($8) \
        AND id = ANY ((SELECT row_ids FROM @.log WHERE idx = $1 - 1)::bigint[]))"
);

const CONFIRM: &str = "SELECT FROM @.head WHERE mark = $2 AND EXISTS (SELECT FROM @.log WHERE idx = $1 AND mark = $2)";

impl PostgresLog {
    pub(super) async fn poll(
        &self,
        process: &Process,
        after: Position,
        bytes_max: u64,
        timeout: Duration,
    ) -> Result<Poll, Error> {
        let Process {
            id,
            number: own,
            memory_bytes,
            space,
            applied,
            ..
        } = process;
        let [
            id,
            own,
            memory,
            free,
            total,
            applied,
            index,
            mark,
            bytes_max,
            timeout_ms,
        ] = [
            id.0,
            own.0,
            *memory_bytes,
            space.free_bytes,
            space.total_bytes,
            applied.0,
            after.index.0,
            after.mark.0,
            bytes_max,
            timeout.as_millis() as u64,
        ]
        .map(u64::cast_signed);
        let (level, claim) = (
            i32::from(process.level),
            process.mark.map(|it| it.0.cast_signed()),
        );
        let life: [Parameter<'_>; 9] = [
            (&id, Type::INT8),
            (&own, Type::INT8),
            (&process.address, Type::TEXT),
            (&level, Type::INT4),
            (&memory, Type::INT8),
            (&free, Type::INT8),
            (&total, Type::INT8),
            (&applied, Type::INT8),
            (&claim, Type::INT8),
        ];
        let read: [Parameter<'_>; 3] = [
            (&index, Type::INT8),
            (&mark, Type::INT8),
            (&bytes_max, Type::INT8),
        ];
        let rows = self
            .run(
                QUICK,
                &[
                    (SHOW_LIFE, &life),
                    // It precedes `READ`, which then has the new ID of a copy that has become an original.
                    (&self.find_copy(), &[]),
                    (READ, &read),
                    (ALIVE, &[(&timeout_ms, Type::INT8)]),
                ],
            )
            .await?;
        let Some(first) = rows[2].first() else {
            return Err(Box::pin(self.begin_again()).await);
        };
        lock(&self.known).empty_since = None;
        if !column(first, "is_complete")? {
            return Err(self.incomplete());
        }
        Ok(Poll {
            head: head(first, !rows[1].is_empty())?,
            time_ms: number(first, "time_ms")?,
            processes: rows[3].iter().map(alive).collect::<Result<_, _>>()?,
            has_position: column(first, "has_position")?,
            entries: rows[2]
                .iter()
                .filter_map(|row| entry(row).transpose())
                .collect::<Result<_, _>>()?,
        })
    }

    pub(super) async fn take_over(
        &self,
        process: NodeId,
        expected: Mark,
        mark: Mark,
    ) -> Result<bool, Error> {
        let numbers = [process.0, expected.0, mark.0].map(u64::cast_signed);
        let parameters = numbers.each_ref().map(|it| (it as _, Type::INT8));
        Ok(!self
            .query(DURABLE, TAKE_OVER, &parameters)
            .await?
            .is_empty())
    }

    pub(super) async fn append(
        &self,
        entry: &StoredEntry,
        previous: Mark,
        settled: Option<&[Rejection]>,
    ) -> Result<bool, Error> {
        let Position { index, mark } = entry.position;
        let numbers = [index.0, entry.epoch.0, mark.0, previous.0].map(u64::cast_signed);
        let (data, ids) = (
            &entry.data[..],
            signed(entry.rows.iter().map(|(_, id)| *id)),
        );
        let ops = Vec::from_iter(
            entry
                .rows
                .iter()
                .map(|(op, _)| i32::try_from(*op).unwrap_or(i32::MAX)),
        );
        let rejections = Rejections::new(settled.unwrap_or_default());
        let mut parameters: Vec<Parameter<'_>> =
            numbers.iter().map(|it| (it as _, Type::INT8)).collect();
        parameters.extend::<[Parameter<'_>; 3]>([
            (&data, Type::BYTEA),
            (&ids, Type::INT8_ARRAY),
            (&ops, Type::INT4_ARRAY),
        ]);
        // A plain append fails by itself without the key of the log.
        let (mut kind, mut sql) = (DURABLE.without_key_check(), APPEND);
        if settled.is_some() || !ids.is_empty() {
            (kind, sql) = (DURABLE, APPEND_WITH_ROWS);
            parameters.extend(rejections.parameters());
        }
        Ok(!self.query(kind, sql, &parameters).await?.is_empty())
    }

    pub(super) async fn confirm(&self, position: Position) -> Result<bool, Error> {
        let numbers = [position.index.0, position.mark.0].map(u64::cast_signed);
        let parameters = numbers.each_ref().map(|it| (it as _, Type::INT8));
        Ok(!self
            .query(QUICK.without_key_check(), CONFIRM, &parameters)
            .await?
            .is_empty())
    }

    pub(super) async fn leave(&self, process: NodeId) -> Result<bool, Error> {
        let sql = "DELETE FROM @.processes WHERE id = $1";
        self.query(QUICK, sql, &[(&process.0.cast_signed(), Type::INT8)])
            .await?;
        Ok(true)
    }
}

fn head(row: &Row, is_copy: bool) -> Result<Head, Error> {
    Ok(Head {
        cluster: setup::cluster(row)?,
        epoch: Term(number(row, "head_epoch")?),
        mark: Mark(number(row, "head_mark")?),
        first: LogIndex(number(row, "first")?),
        last: LogIndex(number(row, "last")?),
        snapshot: LogIndex(number(row, "snapshot")?),
        snapshot_bytes: number(row, "snapshot_bytes")?,
        rejected_rows: number(row, "rejected_rows")?,
        is_copy,
    })
}

fn entry(row: &Row) -> Result<Option<StoredEntry>, Error> {
    let Some(index) = column::<Option<i64>>(row, "idx")? else {
        return Ok(None);
    };
    let (ids, ops): (Vec<i64>, Vec<i32>) = (column(row, "row_ids")?, column(row, "row_ops")?);
    let ops = ops
        .into_iter()
        .map(|op| usize::try_from(op).unwrap_or(usize::MAX));
    Ok(Some(StoredEntry {
        position: Position {
            index: LogIndex(index.cast_unsigned()),
            mark: Mark(number(row, "mark")?),
        },
        epoch: Term(number(row, "epoch")?),
        data: column::<Vec<u8>>(row, "data")?.into(),
        rows: ops.zip(ids.into_iter().map(i64::cast_unsigned)).collect(),
    }))
}

fn alive(row: &Row) -> Result<(Process, Duration), Error> {
    let process = Process {
        id: NodeId(number(row, "id")?),
        number: NodeId(number(row, "number")?),
        address: column(row, "address")?,
        level: u16::try_from(column::<i32>(row, "level")?).unwrap_or_default(),
        memory_bytes: number(row, "memory_bytes")?,
        space: Space {
            free_bytes: number(row, "free_bytes")?,
            total_bytes: number(row, "total_bytes")?,
        },
        applied: LogIndex(number(row, "applied")?),
        mark: column::<Option<i64>>(row, "mark")?.map(|it| Mark(it.cast_unsigned())),
    };
    Ok((process, Duration::from_millis(number(row, "age_ms")?)))
}
