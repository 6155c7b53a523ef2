#![doc = include_str!("../README.md")]

mod connect;
mod errors;
mod listen;
#[cfg(feature = "log")]
mod log;
mod path;
mod pool;
mod row;
mod schemas;
mod session;
mod table;
mod tls;
mod url;

#[cfg(feature = "log")]
pub use log::PostgresLog;
#[doc(hidden)]
pub use schemas::Schemas;

use crate::connect::Connector;
use crate::errors::Verb;
use crate::listen::Listener;
use crate::row::{COLUMNS, TABLE, Values};
use crate::table::Table;
use async_trait::async_trait;
use quorate_core::Error;
use quorate_core::store::{LeaseStore, Record, Stored, Versions};
use quorate_core::types::Name;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_postgres::types::Type;

/// Behind a pooler, no notification arrives, and this is the longest delay until a follower sees a release.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The parameters for [`COLUMNS`].
const PARAMETERS: &str = "$1, $2, $3, $4, $5, $6, $7, $8, $9, $10";

/// The elections in the table `quorate_elections` of one database.
pub struct PostgresStore {
    connector: Arc<Connector>,
    table: Table,
    listener: Listener,
}

impl PostgresStore {
    /// Creates a store from a URL such as `postgres://USER@HOST/DATABASE`. It connects when it is used, and again after a failure.
    /// The password is in the URL or in `password_file`, which is read for each connection.
    ///
    /// # Errors
    /// `invalid_argument` if the URL is invalid, or a file cannot be used.
    pub fn open(url: &str, password_file: Option<&Path>) -> Result<Self, Error> {
        let connector = Arc::new(Connector::new(url, password_file)?);
        let table = Table::new(Arc::clone(&connector));
        Ok(Self {
            listener: Listener::new(Arc::clone(&connector), table.schema.clone()),
            table,
            connector,
        })
    }

    /// Returns whether the row was missing and has been written. Creates the table if it is missing.
    async fn insert(&self, values: &Values<'_>) -> Result<bool, Error> {
        let table = &self.table.name;
        let sql = self.notifying(&format!(
            "INSERT INTO {table} ({COLUMNS}) VALUES ({PARAMETERS}) ON CONFLICT (election) DO NOTHING"
        ));
        let parameters = values.parameters();
        let mut rows = self.table.run(Verb::Insert, &sql, &parameters).await?;
        if rows.is_none() {
            self.table.create().await?;
            rows = self.table.run(Verb::Insert, &sql, &parameters).await?;
        }
        let rows = rows.ok_or_else(|| {
            Error::no_quorum(format!(
                "the table {table} in PostgreSQL is missing after its creation; check whether another object has this name"
            ))
        })?;
        Ok(!rows.is_empty())
    }

    /// Returns whether the row had this version and has been replaced.
    async fn update(&self, values: &Values<'_>, version: &str) -> Result<bool, Error> {
        let table = &self.table.name;
        let sql = self.notifying(&format!(
            "UPDATE {table} SET ({COLUMNS}, renewed_at) = ({PARAMETERS}, now()) WHERE election = $1 AND version = $11"
        ));
        // NULL matches no row.
        let version = version.parse::<i64>().ok();
        let mut parameters = values.parameters();
        parameters.push((&version, Type::INT8));
        let rows = self.table.run(Verb::Update, &sql, &parameters).await?;
        Ok(rows.is_some_and(|rows| !rows.is_empty()))
    }

    /// Extends a write so that it notifies the listeners and returns a row if it takes effect.
    fn notifying(&self, write: &str) -> String {
        let schema = &self.table.schema;
        format!("{write} RETURNING pg_notify('{TABLE}', concat_ws(' ', $1, $10, {schema}))::text")
    }
}

impl fmt::Debug for PostgresStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresStore")
            .field("hosts", &self.connector.url.hosts)
            .finish_non_exhaustive()
    }
}

#[async_trait]
impl LeaseStore for PostgresStore {
    fn poll_interval(&self) -> Duration {
        POLL_INTERVAL
    }

    async fn ping(&self) -> Result<(), Error> {
        self.list("", None, 0).await.map(drop)
    }

    async fn get(&self, election: &Name) -> Result<Option<Stored>, Error> {
        let table = &self.table.name;
        let sql = format!("SELECT {COLUMNS} FROM {table} WHERE election = $1");
        let rows = self
            .table
            .run(Verb::Select, &sql, &[(&election.as_str(), Type::TEXT)])
            .await?;
        match &rows.unwrap_or_default()[..] {
            [] => Ok(None),
            [row] => Ok(Some(row::read(row)?.1)),
            _ => Err(Error::invalid(format!(
                "the table {table} in PostgreSQL has several rows for {election}; delete them, and restore its primary key"
            ))),
        }
    }

    async fn swap(
        &self,
        election: &Name,
        expected: Option<&Stored>,
        record: &Record,
    ) -> Result<Option<Stored>, Error> {
        let values = Values::new(election, record)?;
        let is_written = match expected {
            Some(expected) => self.update(&values, &expected.version).await?,
            None => self.insert(&values).await?,
        };
        Ok(is_written.then(|| row::stored(record.clone(), values.version)))
    }

    async fn watch(&self, election: &Name) -> Result<Versions, Error> {
        self.listener.watch(election).await
    }

    async fn list(
        &self,
        prefix: &str,
        after: Option<&Name>,
        max: usize,
    ) -> Result<Vec<(Name, Record)>, Error> {
        // Each prefix of a name is a name. Other text may not even be valid for the server.
        if !prefix.is_empty() && Name::new(prefix).is_err() {
            return Ok(Vec::new());
        }
        let table = &self.table.name;
        // `~` follows all characters of names, and a range can use the index.
        let sql = format!(
            r#"SELECT {COLUMNS} FROM {table} WHERE election COLLATE "C" BETWEEN $1 AND $1 || '~' AND election COLLATE "C" > $2 ORDER BY election COLLATE "C" LIMIT $3"#
        );
        let after = after.map_or("", Name::as_str);
        let max = i64::try_from(max).unwrap_or(i64::MAX);
        let parameters: [pool::Parameter<'_>; 3] = [
            (&prefix, Type::TEXT),
            (&after, Type::TEXT),
            (&max, Type::INT8),
        ];
        let rows = self.table.run(Verb::Select, &sql, &parameters).await?;
        let records = rows.iter().flatten().map(row::read);
        records
            .map(|read| read.map(|(name, stored)| (name, stored.record)))
            .collect()
    }
}
