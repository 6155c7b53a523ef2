//! Checks the database and the schema at a start.

use super::objects::VERSION;
use super::{Kind, PostgresLog, QUICK, READ_ONLY_REMEDY, column};
use quorate_core::node::LogStore as _;
use quorate_core::types::ClusterId;
use quorate_core::{Error, lock};
use std::sync::atomic::Ordering::Relaxed;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

/// The tables may be missing, or of another version.
const CHECK: Kind = QUICK.without_key_check();

/// The first version of PostgreSQL with the type `anycompatible`.
const SERVER_VERSION_MIN: i32 = 130_000;

/// It needs no right to the schema.
const EXAMINE: &str = "SELECT current_setting('server_version_num')::int AS version, current_setting('server_encoding') AS encoding, \
    current_setting('transaction_read_only') = 'on' AS is_read_only, has_function_privilege('pg_control_system()', 'EXECUTE') AS may_identify, \
    EXISTS (SELECT FROM pg_namespace WHERE nspname = $1) AS has_schema, \
    EXISTS (SELECT FROM pg_tables WHERE schemaname = $1 AND tablename = 'format') AS has_format";

/// A table on which the role lacks a right that the owner of the log needs.
const DENIED: &str = "SELECT name FROM unnest('{head,log,snapshots,parts,processes,inbox}'::text[]) AS name, \
    unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) AS right_ WHERE NOT has_table_privilege('@.' || name, right_) LIMIT 1";

/// The objects that exist.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Found {
    has_schema: bool,
    pub(super) has_format: bool,
}

pub(super) fn cluster_text(id: ClusterId) -> String {
    format!("{:032x}", id.0)
}

pub(super) fn cluster(row: &Row) -> Result<ClusterId, Error> {
    let id = u128::from_str_radix(column(row, "cluster")?, 16).map(ClusterId);
    id.map_err(|_| Error::invalid("the cluster in the table head in PostgreSQL is no hexadecimal number; restore its value"))
}

impl PostgresLog {
    pub(super) async fn set_up(&self, pattern: &str) -> Result<Option<ClusterId>, Error> {
        self.pool.connect().await?;
        let mut found = self.examine().await?;
        while !found.has_format
            && let Err(error) = self.create_objects(found.has_schema, pattern).await
        {
            // Another process may have been faster, or a candidate has created the schema.
            if std::mem::replace(&mut found, self.examine().await?) == found {
                return Err(error);
            }
        }
        self.check_format(Some(pattern)).await?;
        self.check_rights().await?;
        let cluster = self.check_content().await?;
        self.try_upgrade().await;
        let mut known = lock(&self.known);
        (known.pattern, known.cluster) = (pattern.to_owned(), cluster);
        Ok(cluster)
    }

    /// Fails if the tables belong to another version or pattern. Empty tables have no format.
    pub(super) async fn check_format(&self, pattern: Option<&str>) -> Result<(), Error> {
        let rows = self
            .query(CHECK, "SELECT version, pattern FROM @.format", &[])
            .await?;
        let (name, Some(format)) = (self.name(), rows.first()) else {
            return Ok(());
        };
        let (version, found): (i32, &str) =
            (column(format, "version")?, column(format, "pattern")?);
        if version != VERSION {
            return Err(Error::invalid(format!(
                "{name} has the tables of version {version}, and this program knows version {VERSION}; run the version of Quorate that \
                 created them, or a newer one"
            )));
        }
        if let Some(pattern) = pattern.filter(|it| *it != found) {
            return Err(Error::invalid(format!(
                "{name} belongs to {found:?}, not to {pattern}; name another schema with ?schema=NAME"
            )));
        }
        Ok(())
    }

    async fn check_rights(&self) -> Result<(), Error> {
        let name = self.name();
        if let Some(denied) = self.query(CHECK, DENIED, &[]).await?.first() {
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
        Ok(())
    }

    /// Checks the server.
    pub(super) async fn examine(&self) -> Result<Found, Error> {
        let rows = self
            .query(CHECK, EXAMINE, &[(&self.schema_name(), Type::TEXT)])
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
        self.may_identify_server
            .store(column(row, "may_identify")?, Relaxed);
        Ok(Found {
            has_schema: column(row, "has_schema")?,
            has_format: column(row, "has_format")?,
        })
    }
}
