//! Checks the database and the schema at a start, and creates the schema and the log at the first one.

use super::{DURABLE, PostgresLog, QUICK, READ_ONLY_REMEDY, column, signed};
use crate::pool::Parameter;
use quorate_core::Error;
use quorate_core::log::values::StoredSnapshot;
use quorate_core::node::LogStore as _;
use quorate_core::types::ClusterId;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

/// The version of `schema.sql` and of the function `append`.
const VERSION: i32 = 1;

/// The first version of PostgreSQL with the type `anycompatible`.
const SERVER_VERSION_MIN: i32 = 130_000;

/// It needs no right to the schema.
const EXAMINE: &str = "SELECT current_setting('server_version_num')::int AS version, current_setting('server_encoding') AS encoding, \
    current_setting('transaction_read_only') = 'on' AS is_read_only, \
    EXISTS (SELECT FROM pg_namespace WHERE nspname = $1) AS has_schema, \
    EXISTS (SELECT FROM pg_tables WHERE schemaname = $1 AND tablename = 'format') AS has_format";

/// A table on which the role lacks a right that the owner of the log needs.
const DENIED: &str = "SELECT name FROM unnest('{head,log,snapshots,parts,processes,inbox}'::text[]) AS name, \
    unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) AS right_ WHERE NOT has_table_privilege('@.' || name, right_) LIMIT 1";

/// Begins the log with its first entry, and with the snapshot of that entry if there is one.
const CREATE: &str = "WITH head AS (INSERT INTO @.head (cluster, epoch, mark) SELECT $1, 1, 0 \
        WHERE (SELECT count(*) FROM @.parts WHERE id = ANY ($4)) = cardinality($4) ON CONFLICT DO NOTHING RETURNING 1), \
    entry AS (INSERT INTO @.log (idx, epoch, mark, data) SELECT $2, 1, 0, '' FROM head) \
    INSERT INTO @.snapshots SELECT $2, 0, $3, $4, $5 FROM head WHERE $2 > 0";

const CLUSTER: &str = "SELECT cluster FROM @.head";

pub(super) fn cluster(row: &Row) -> Result<ClusterId, Error> {
    let id = u128::from_str_radix(column(row, "cluster")?, 16).map(ClusterId);
    id.map_err(|_| Error::invalid("the cluster in the table head in PostgreSQL is no hexadecimal number; restore its value"))
}

impl PostgresLog {
    pub(super) async fn set_up(&self, pattern: &str) -> Result<Option<ClusterId>, Error> {
        let (has_schema, has_format) = self.examine().await?;
        if !has_format
            && let Err(error) = self.create_schema(has_schema, pattern).await
            // Another process may have been faster.
            && !self.examine().await?.1
        {
            return Err(error);
        }
        let format = self
            .query(QUICK, "SELECT version, pattern FROM @.format", &[])
            .await?;
        let name = self.name();
        let [format] = &format[..] else {
            return Err(Error::invalid(format!(
                "the table format of {name} must have one row; restore it, or name another schema"
            )));
        };
        let (version, found): (i32, &str) =
            (column(format, "version")?, column(format, "pattern")?);
        if version != VERSION {
            return Err(Error::invalid(format!(
                "{name} has the tables of version {version}, and this program knows version {VERSION}; run the version of Quorate that \
                 created them, or a newer one"
            )));
        }
        if found != pattern {
            return Err(Error::invalid(format!(
                "{name} belongs to {found:?}, not to {pattern}; name another schema with ?schema=NAME"
            )));
        }
        if let Some(denied) = self.query(QUICK, DENIED, &[]).await?.first() {
            let (table, schema, user): (&str, _, _) = (
                column(denied, "name")?,
                &self.schema,
                self.connector.url.user(),
            );
            return Err(Error::forbidden(format!(
                "the role {user:?} lacks rights to the table {table} of {name}; connect as its owner, or run: GRANT SELECT, INSERT, \
                 UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema} TO {user:?}"
            )));
        }
        self.query(QUICK, CLUSTER, &[])
            .await?
            .first()
            .map(cluster)
            .transpose()
    }

    /// Checks the server. Returns whether the schema exists, and whether it has the tables.
    async fn examine(&self) -> Result<(bool, bool), Error> {
        let rows = self
            .query(QUICK, EXAMINE, &[(&self.connector.url.schema, Type::TEXT)])
            .await?;
        let (row, name) = (&rows[0], self.name());
        if column::<i32>(row, "version")? < SERVER_VERSION_MIN {
            return Err(Error::invalid(format!(
                "{name} is too old; use version 13 or a newer one"
            )));
        }
        if column::<&str>(row, "encoding")? != "UTF8" {
            return Err(Error::invalid(format!(
                "{name} does not have the encoding UTF8; use a database that has it"
            )));
        }
        if column(row, "is_read_only")? {
            return Err(Error::no_quorum(format!(
                "{name} is read-only; {READ_ONLY_REMEDY}"
            )));
        }
        Ok((column(row, "has_schema")?, column(row, "has_format")?))
    }

    async fn create_schema(&self, has_schema: bool, pattern: &str) -> Result<(), Error> {
        // With IF NOT EXISTS, the role would need the right to create schemas although there is one.
        let schema = (!has_schema).then_some("CREATE SCHEMA @");
        let objects = include_str!("schema.sql").split_terminator(";\n");
        let objects = objects.chain([super::calls::CREATE_APPEND]);
        let mut statements =
            Vec::from_iter(schema.into_iter().chain(objects).map(|sql| (sql, &[][..])));
        let format: [Parameter<'_>; 2] = [(&VERSION, Type::INT4), (&pattern, Type::TEXT)];
        statements.push(("INSERT INTO @.format VALUES ($1, $2)", &format));
        // Processes that start together wait for the first one.
        statements.insert(0, ("SET LOCAL lock_timeout = '5s'", &[]));
        self.run(DURABLE, &statements).await.map(drop)
    }

    pub(super) async fn create_log(
        &self,
        id: ClusterId,
        snapshot: Option<&StoredSnapshot>,
    ) -> Result<ClusterId, Error> {
        let id = format!("{:032x}", id.0);
        let (index, rows_bytes) = snapshot.map_or((0, 0), |it| {
            (
                it.position.index.0.cast_signed(),
                it.rows_bytes.cast_signed(),
            )
        });
        let parts = signed(snapshot.into_iter().flat_map(|it| it.parts.iter().copied()));
        let manifest = snapshot.map_or(&[][..], |it| &it.manifest);
        let parameters: [Parameter<'_>; 5] = [
            (&id, Type::TEXT),
            (&index, Type::INT8),
            (&rows_bytes, Type::INT8),
            (&parts, Type::INT8_ARRAY),
            (&manifest, Type::BYTEA),
        ];
        let rows = self
            .run(DURABLE, &[(CREATE, &parameters), (CLUSTER, &[])])
            .await?;
        let lost = || {
            Error::no_quorum(format!(
                "{} has lost a part of the upload; repeat it",
                self.name()
            ))
        };
        cluster(rows[1].first().ok_or_else(lost)?)
    }
}
