//! The database of a run, and the schema that the systems use in turn.

use anyhow::{Context as _, Result};
use serde::Serialize;
use tokio_postgres::{Client, NoTls};

const SETTINGS: &str = "SELECT format('PostgreSQL %s, fsync %s, synchronous_commit %s', \
    current_setting('server_version'), current_setting('fsync'), current_setting('synchronous_commit'))";

const SIZES: &str = "SELECT tablename::text, pg_total_relation_size(format('%I.%I', schemaname, tablename)::regclass) \
    FROM pg_tables WHERE schemaname = $1::text ORDER BY 2 DESC, 1";

pub(super) struct Database {
    url: String,
    /// A random name that needs no quotes.
    pub(super) schema: String,
    client: Client,
}

#[derive(Debug, Serialize)]
pub(super) struct TableSize {
    pub(super) name: String,
    /// The size on disk, with indexes, TOAST and free space.
    pub(super) bytes: u64,
}

impl Database {
    pub(super) async fn open(url: &str) -> Result<Self> {
        Ok(Self {
            url: url.to_owned(),
            schema: format!("quorate_bench_{:016x}", rand::random::<u64>()),
            client: connect(url).await?,
        })
    }

    /// Opens another connection.
    pub(super) async fn connect(&self) -> Result<Client> {
        connect(&self.url).await
    }

    /// Returns the value of `QUORATE_STORE`.
    pub(super) fn store(&self) -> String {
        let separator = if self.url.contains('?') { '&' } else { '?' };
        format!("{}{separator}schema={}", self.url, self.schema)
    }

    /// Returns the version of the server, and the settings that make commits durable.
    pub(super) async fn describe(&self) -> Result<String> {
        Ok(self.client.query_one(SETTINGS, &[]).await?.try_get(0)?)
    }

    /// Runs statements in which `@` stands for the schema.
    pub(super) async fn execute(&self, statements: &str) -> Result<()> {
        let statements = statements.replace('@', &self.schema);
        Ok(self.client.batch_execute(&statements).await?)
    }

    pub(super) async fn drop_schema(&self) -> Result<()> {
        self.execute("DROP SCHEMA IF EXISTS @ CASCADE").await
    }

    /// Returns the tables of the schema, the largest first.
    pub(super) async fn sizes(&self) -> Result<Vec<TableSize>> {
        let mut sizes = Vec::new();
        for row in self.client.query(SIZES, &[&self.schema]).await? {
            sizes.push(TableSize {
                name: row.try_get(0)?,
                bytes: row.try_get::<_, i64>(1)?.try_into()?,
            });
        }
        Ok(sizes)
    }
}

/// Opens a connection whose commits are as durable as those of the queue.
async fn connect(url: &str) -> Result<Client> {
    let connected = tokio_postgres::connect(url, NoTls).await;
    let (client, connection) = connected.context("cannot connect to --store")?;
    tokio::spawn(connection);
    client.batch_execute("SET synchronous_commit = on").await?;
    Ok(client)
}
