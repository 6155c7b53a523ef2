//! The log of the work queue, its snapshots and its inbox, in a schema of their own. `schema.sql` has the tables.
//!
//! - `setup.rs`: checks or creates the schema; `calls.rs`: the log and the processes; `inbox.rs`: the rows of `enqueue`
//! - `snapshots.rs`: the parts of snapshots, and the removal of old rows

mod calls;
mod inbox;
mod setup;
mod snapshots;

use crate::connect::Connector;
use crate::errors;
use crate::pool::{BEGIN, Parameter, Pool, Transaction};
use crate::url::Host;
use async_trait::async_trait;
use quorate_core::error::{Code, Error, root_cause};
use quorate_core::log::values::StoredSnapshot;
use quorate_core::node::LogStore;
use quorate_core::replica::store::{Call, Mark, Reply};
use quorate_core::types::ClusterId;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::FromSql;

/// An owner polls, appends, confirms, fetches and uploads at the same time. A follower needs one connection.
const CONNECTIONS_MAX: usize = 5;

/// How a transaction begins, and how long it may take with its connection.
#[derive(Clone, Copy)]
struct Kind(&'static str, Duration);

/// It writes what must survive a crash and a failover.
const DURABLE: Kind = Kind(BEGIN, Duration::from_secs(6));

/// It only reads, or its writes can be lost. A later durable commit includes them, because the server logs all in order.
const QUICK: Kind = Kind(
    "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = off; SET LOCAL lock_timeout = '1s'; \
     SET LOCAL idle_in_transaction_session_timeout = '2s'; SET LOCAL jit = off; SELECT pg_is_in_recovery()",
    DURABLE.1,
);

/// Like [`QUICK`], for much data.
const BULK: Kind = Kind(QUICK.0, Duration::from_secs(60));

/// The log of a work queue in one schema of a database.
pub struct PostgresLog {
    connector: Arc<Connector>,
    pool: Pool,
    /// The name of the schema in quotes.
    schema: String,
}

impl PostgresLog {
    /// Like [`PostgresStore::open`](crate::PostgresStore::open). The parameter `schema` of the URL replaces the schema `quorate`.
    ///
    /// # Errors
    /// `invalid_argument` if the URL is invalid, or a file cannot be used.
    pub fn open(url: &str, password_file: Option<&Path>) -> Result<Self, Error> {
        let connector = Arc::new(Connector::new(url, password_file)?);
        Ok(Self {
            pool: Pool::new(Arc::clone(&connector), CONNECTIONS_MAX),
            schema: format!("\"{}\"", connector.url.schema),
            connector,
        })
    }

    /// Runs statements in one transaction, and returns the rows of each. `@` in them stands for the schema.
    async fn run(
        &self,
        kind: Kind,
        statements: &[(&str, &[Parameter<'_>])],
    ) -> Result<Vec<Vec<Row>>, Error> {
        let texts = Vec::from_iter(
            statements
                .iter()
                .map(|(sql, _)| sql.replace('@', &self.schema)),
        );
        let statements = Vec::from_iter(
            texts
                .iter()
                .zip(statements)
                .map(|(sql, (_, parameters))| (sql.as_str(), *parameters)),
        );
        let Kind(begin, limit) = kind;
        let Ok(ended) =
            tokio::time::timeout(limit, Box::pin(self.pool.transact(begin, &statements))).await
        else {
            let name = self.name();
            return Err(Error::no_quorum(format!(
                "{name} did not respond within {limit:?}; check the server, its locks and its synchronous standbys"
            )));
        };
        let Transaction { host, rows, .. } = ended?;
        rows.map_err(|error| self.failure(&error, &host))
    }

    /// Like [`Self::run`], with one statement.
    async fn query(
        &self,
        kind: Kind,
        sql: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<Vec<Row>, Error> {
        let mut rows = self.run(kind, &[(sql, parameters)]).await?;
        Ok(rows.pop().unwrap_or_default())
    }

    fn failure(&self, error: &tokio_postgres::Error, host: &Host) -> Error {
        let cause = errors::cause(error);
        let Some(error) = error.as_db_error() else {
            return errors::unavailable(host, cause);
        };
        let (schema, user) = (&self.schema, self.connector.url.user());
        let (code, remedy) = match *error.code() {
            SqlState::INSUFFICIENT_PRIVILEGE => (
                Code::Forbidden,
                format!(
                    "connect as the role that owns the schema; before the first start, an administrator runs: CREATE SCHEMA {schema} \
                     AUTHORIZATION {user:?}"
                ),
            ),
            SqlState::LOCK_NOT_AVAILABLE => (Code::NoQuorum, "end the transaction that holds the lock, which pg_locks shows".into()),
            // A failover or a full disk can cause this for a while.
            SqlState::READ_ONLY_SQL_TRANSACTION => (Code::NoQuorum, READ_ONLY_REMEDY.into()),
            SqlState::DISK_FULL => (Code::NoQuorum, "enlarge the disk of the database".into()),
            _ if matches!(errors::class(error), "22" | "23" | "3F" | "42") => (
                Code::InvalidArgument,
                "restore the tables if they were changed or dropped; if the schema belongs to something else, name another with ?schema=NAME".into(),
            ),
            _ => return errors::unavailable(host, cause),
        };
        Error::new(
            code,
            format!(
                "the role {user:?} cannot use the schema {schema} in PostgreSQL at {host}: {cause}; {remedy}"
            ),
        )
    }
}

const READ_ONLY_REMEDY: &str = "name the primary in the URL, and check default_transaction_read_only of the server, the database and the role";

fn column<'a, T: FromSql<'a>>(row: &'a Row, name: &str) -> Result<T, Error> {
    row.try_get(name).map_err(|error| {
        let cause = root_cause(&error);
        Error::invalid(format!("the column {name} of the queue in PostgreSQL was changed: {cause}; restore its definition"))
    })
}

/// Reads a `bigint`. The numbers of the log are stored with their bits unchanged.
fn number(row: &Row, name: &str) -> Result<u64, Error> {
    column(row, name).map(i64::cast_unsigned)
}

fn signed(numbers: impl IntoIterator<Item = u64>) -> Vec<i64> {
    numbers.into_iter().map(u64::cast_signed).collect()
}

impl fmt::Debug for PostgresLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PostgresLog").field(&self.name()).finish()
    }
}

#[async_trait]
impl LogStore for PostgresLog {
    fn name(&self) -> String {
        let url = &self.connector.url;
        let hosts = Vec::from_iter(url.hosts.iter().map(Host::to_string)).join(",");
        let database = url.config.get_dbname().unwrap_or(url.user());
        format!("PostgreSQL at {hosts}/{database} (schema {})", url.schema)
    }

    async fn open(&self, pattern: &str) -> Result<Option<ClusterId>, Error> {
        self.set_up(pattern).await
    }

    async fn create(
        &self,
        cluster: ClusterId,
        snapshot: Option<&StoredSnapshot>,
    ) -> Result<ClusterId, Error> {
        self.create_log(cluster, snapshot).await
    }

    async fn call(&self, call: Call) -> Result<Reply, Error> {
        let accepted = match call {
            Call::Poll {
                process,
                after,
                bytes_max,
                timeout,
            } => {
                let poll = self.poll(&process, after, bytes_max, timeout).await?;
                return Ok(Reply::Polled(Box::new(poll)));
            }
            Call::Fetch => return self.fetch().await.map(Reply::Rows),
            Call::TakeOver {
                process,
                expected,
                mark,
            } => self.take_over(process, expected, mark).await,
            Call::Append {
                entry,
                previous,
                settled,
            } => self.append(&entry, previous, settled.as_deref()).await,
            Call::Confirm(position) => self.confirm(position).await,
            Call::Reject(rows) => self.reject(&rows).await,
            Call::Leave(process) => self.leave(process).await,
        };
        accepted.map(Reply::Accepted)
    }

    async fn snapshot(&self) -> Result<Option<StoredSnapshot>, Error> {
        self.newest_snapshot().await
    }

    async fn put_part(&self, data: &[u8]) -> Result<u64, Error> {
        self.insert_part(data).await
    }

    async fn part(&self, id: u64) -> Result<Option<Vec<u8>>, Error> {
        self.select_part(id).await
    }

    async fn add_snapshot(&self, mark: Mark, snapshot: &StoredSnapshot) -> Result<bool, Error> {
        self.insert_snapshot(mark, snapshot).await
    }

    async fn trim(&self, mark: Mark) -> Result<(), Error> {
        self.trim_log().await?;
        self.trim_parts(mark).await
    }
}
