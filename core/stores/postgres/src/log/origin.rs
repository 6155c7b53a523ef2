//! Tells the original tables from their copies. The column `origin` of the head has the *place* of the original, and a dump takes it
//! along. A physical copy of the server has the same place, as a standby has.

use super::setup::{cluster, cluster_text};
use super::{DURABLE, PostgresLog, QUICK};
use quorate_core::Error;
use quorate_core::node::LogStore as _;
use quorate_core::types::ClusterId;
use std::sync::atomic::Ordering::Relaxed;
use tokio_postgres::types::Type;

/// Logical replication copies the rows without their sequences.
const ADVANCE_SEQUENCES: &str = "SELECT setval(sequence, last) FROM (SELECT pg_get_serial_sequence('@.inbox', 'id'), max(id) FROM @.inbox \
    UNION ALL SELECT pg_get_serial_sequence('@.parts', 'id'), max(id) FROM @.parts) AS used (sequence, last) \
    WHERE CASE WHEN has_sequence_privilege(sequence, 'UPDATE') THEN last > nextval(sequence) END";

impl PostgresLog {
    /// Returns an expression for the place of the tables. Without the server, it is the beginning of the full one.
    fn place(&self) -> &'static str {
        match self.may_identify_server.load(Relaxed) {
            true => "concat(current_database(), '.@ on ', (pg_control_system()).system_identifier)",
            false => "concat(current_database(), '.@')",
        }
    }

    /// Returns a query that has a row in a copy. It also works before the upgrade has added the column.
    pub(super) fn find_copy(&self) -> String {
        format!(
            "SELECT FROM (SELECT to_json(head) ->> 'origin' AS origin, {} AS place FROM @.head OFFSET 0) AS head \
             WHERE NOT (starts_with(origin, place) OR starts_with(place, origin))",
            self.place()
        )
    }

    /// Records the place, unless the head has one.
    pub(super) async fn record_origin(&self) -> Result<(), Error> {
        let sql = format!(
            "UPDATE @.head SET origin = {} WHERE origin IS NULL",
            self.place()
        );
        self.query(QUICK, &sql, &[]).await.map(drop)
    }

    /// Makes these tables an original, of their cluster or of a new one. Returns the ID of that cluster.
    ///
    /// # Errors
    /// The schema has no complete queue, or the database fails.
    #[doc(hidden)]
    pub async fn declare(&self, new_id: Option<ClusterId>) -> Result<ClusterId, Error> {
        let no_queue = || {
            Error::invalid(format!(
                "{} has no queue; check the database and ?schema= in the URL",
                self.name()
            ))
        };
        self.pool.connect().await?;
        if !self.examine().await?.has_format {
            return Err(no_queue());
        }
        self.check_format(None).await?;
        self.check_content().await?.ok_or_else(no_queue)?;
        self.upgrade().await?;
        self.query(QUICK, ADVANCE_SEQUENCES, &[]).await?;
        let sql = format!(
            "UPDATE @.head SET (cluster, origin) = (coalesce($1, cluster), {}) RETURNING cluster",
            self.place()
        );
        let rows = self
            .query(DURABLE, &sql, &[(&new_id.map(cluster_text), Type::TEXT)])
            .await?;
        cluster(rows.first().ok_or_else(no_queue)?)
    }
}
