//! Tells complete tables from empty ones and from those that have only a part of a queue, and begins a log in empty ones.

use super::objects::VERSION;
use super::setup::{cluster, cluster_text};
use super::{DURABLE, PostgresLog, QUICK, column, signed};
use crate::pool::{Parameter, Statement};
use quorate_core::log::values::StoredSnapshot;
use quorate_core::node::LogStore as _;
use quorate_core::types::ClusterId;
use quorate_core::{Error, lock};
use std::time::Duration;
use tokio::time::Instant;
use tokio_postgres::types::Type;

/// Fails during a restore, which drops the key of a table first, and adds it after the rows. It ends a transaction, whose locks keep
/// the tables that it has used as they were.
pub(super) const CHECK_KEYS: &str = "DO $$ DECLARE lacking text := (SELECT min(it) \
    FROM unnest('{head,log,snapshots,parts,processes,inbox}'::text[]) AS it \
    WHERE (SELECT true FROM pg_index WHERE indrelid = ('@.' || it)::regclass AND indisprimary) IS NULL); \
    BEGIN IF lacking IS NOT NULL THEN RAISE invalid_table_definition USING MESSAGE = 'the table ' || lacking || ' has no primary key'; END IF; END $$";

/// A condition on tables with a head. A restore into tables that have a queue adds a second format.
macro_rules! is_complete {
    () => {
        "((SELECT count(*) FROM @.format) = 1 AND EXISTS (SELECT FROM @.log WHERE idx = (SELECT coalesce(max(idx), 0) FROM @.snapshots)))"
    };
}

pub(super) use is_complete;

/// A condition on tables without a head.
macro_rules! is_empty {
    () => {
        "NOT EXISTS (SELECT FROM @.log UNION ALL SELECT FROM @.snapshots UNION ALL SELECT FROM @.inbox WHERE entry IS NOT NULL)"
    };
}

const CONTENT: &str = concat!(
    "SELECT cluster, CASE WHEN cluster IS NULL THEN ",
    is_empty!(),
    " ELSE ",
    is_complete!(),
    " END AS is_usable FROM (SELECT min(cluster) AS cluster FROM @.head) AS head"
);

/// Begins the log with its first entry, and with the snapshot of that entry if there is one. Parts without a snapshot belong to a
/// restore that has not ended.
const CREATE: &str = concat!(
    "WITH head AS (INSERT INTO @.head (cluster, epoch, mark) SELECT $1, 1, 0 WHERE ",
    is_empty!(),
    " AND (SELECT count(*) FROM @.parts WHERE id = ANY ($4) OR $2 = 0) = cardinality($4) ON CONFLICT DO NOTHING RETURNING 1), \
     format AS (INSERT INTO @.format SELECT $6, $7 FROM head WHERE NOT EXISTS (SELECT FROM @.format)), \
     entry AS (INSERT INTO @.log (idx, epoch, mark, data) SELECT $2, 1, 0, '' FROM head) \
     INSERT INTO @.snapshots SELECT $2, 0, $3, $4, $5 FROM head WHERE $2 > 0"
);

/// A running process cannot change its cluster. The empty queue counts as a copy, so it keeps the files and backups of the lost one.
const MARK_EMPTIED: &str =
    "UPDATE @.head SET origin = 'emptied' WHERE cluster = $1 AND mark = 0 AND origin IS NULL";

/// The time for which a running process leaves emptied tables to a restore of their rows.
const REFILL_WAIT: Duration = Duration::from_secs(3);

/// What a process needs to begin its log again.
#[derive(Default)]
pub(super) struct Known {
    pub(super) pattern: String,
    pub(super) cluster: Option<ClusterId>,
    pub(super) empty_since: Option<Instant>,
}

impl PostgresLog {
    pub(super) fn incomplete(&self) -> Error {
        Error::invalid(format!(
            "{} has only a part of a queue, or parts of two; wait for a restore in progress, or stop the processes and restore all \
             tables again; to start without the jobs, empty all tables of the schema",
            self.name()
        ))
    }

    /// Returns the cluster of complete tables, or `None` if they are empty.
    pub(super) async fn check_content(&self) -> Result<Option<ClusterId>, Error> {
        let rows = self.query(QUICK, CONTENT, &[]).await?;
        if !column(&rows[0], "is_usable")? {
            return Err(self.incomplete());
        }
        let id: Option<&str> = column(&rows[0], "cluster")?;
        id.map(|_| cluster(&rows[0])).transpose()
    }

    /// Handles a poll that has found no head, and returns its error.
    pub(super) async fn begin_again(&self) -> Error {
        let (id, waited) = {
            let mut known = lock(&self.known);
            (
                known.cluster,
                known.empty_since.get_or_insert_with(Instant::now).elapsed(),
            )
        };
        let failure = match (self.check_content().await, id) {
            (Ok(None), Some(id)) if waited >= REFILL_WAIT => {
                self.try_upgrade().await;
                let mark: Statement<'_> = (MARK_EMPTIED, &[(&cluster_text(id), Type::TEXT)]);
                self.create_log(id, None, Some(mark)).await.err()
            }
            (found, _) => found.err(),
        };
        failure.unwrap_or_else(|| {
            Error::no_quorum(format!(
                "the tables of {} were emptied, so the queue begins again without jobs",
                self.name()
            ))
        })
    }

    /// Creates the log unless there is one, runs `also` in the same transaction, and returns the cluster of the log.
    pub(super) async fn create_log(
        &self,
        id: ClusterId,
        snapshot: Option<&StoredSnapshot>,
        also: Option<Statement<'_>>,
    ) -> Result<ClusterId, Error> {
        let (id, pattern) = (cluster_text(id), lock(&self.known).pattern.clone());
        let (index, rows_bytes) = snapshot.map_or((0, 0), |it| {
            (
                it.position.index.0.cast_signed(),
                it.rows_bytes.cast_signed(),
            )
        });
        let parts = signed(snapshot.into_iter().flat_map(|it| it.parts.iter().copied()));
        let manifest = snapshot.map_or(&[][..], |it| &it.manifest);
        let parameters: [Parameter<'_>; 7] = [
            (&id, Type::TEXT),
            (&index, Type::INT8),
            (&rows_bytes, Type::INT8),
            (&parts, Type::INT8_ARRAY),
            (&manifest, Type::BYTEA),
            (&VERSION, Type::INT4),
            (&pattern, Type::TEXT),
        ];
        let mut statements: Vec<Statement<'_>> =
            vec![(CREATE, &parameters), ("SELECT cluster FROM @.head", &[])];
        statements.extend_from_slice(also.as_slice());
        match self.run(DURABLE, &statements).await?[1].first() {
            Some(head) => cluster(head),
            None if snapshot.is_none() => Err(self.incomplete()),
            None => Err(Error::no_quorum(format!(
                "{} has lost a part of the upload; repeat it",
                self.name()
            ))),
        }
    }
}
