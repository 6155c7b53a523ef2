//! The log of the work queue, its snapshots and its inbox, in a schema of their own. `schema.sql` has the tables.
//!
//! - `setup.rs`: the checks at a start; `objects.rs`: creates and upgrades the tables; `content.rs`: empty and incomplete tables
//! - `calls.rs`: the log and the processes; `inbox.rs`: the rows of `enqueue`; `origin.rs`: copies of the tables
//! - `snapshots.rs`: the parts of snapshots, and the removal of old rows

mod calls;
mod content;
mod inbox;
pub(crate) mod objects;
mod origin;
mod setup;
mod snapshots;

use crate::connect::Connector;
use crate::errors;
use crate::pool::{Parameter, Pool, Statement, Transaction};
use crate::session::{begin, identifier};
use crate::url::Host;
use async_trait::async_trait;
use quorate_core::error::{Code, Error, root_cause};
use quorate_core::lock;
use quorate_core::log::values::StoredSnapshot;
use quorate_core::node::LogStore;
use quorate_core::replica::store::{Call, Mark, Reply};
use quorate_core::types::ClusterId;
use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::FromSql;

/// An owner polls, appends, confirms, fetches and uploads at the same time. A follower needs one connection.
const CONNECTIONS_MAX: usize = 5;

pub(crate) const DEFAULT_SCHEMA: &str = "quorate";

/// The way in which a transaction runs.
#[derive(Clone, Copy)]
struct Kind {
    begin: &'static str,
    /// The time that it may take.
    limit: Duration,
    /// Whether it fails while the tables are being restored.
    checks_keys: bool,
}

impl Kind {
    const fn without_key_check(self) -> Self {
        Self {
            checks_keys: false,
            ..self
        }
    }
}

/// The statistics of these tables date from any moment, so the planner must follow the indexes whatever it estimates.
macro_rules! settings {
    () => {
        "SET LOCAL search_path TO DEFAULT; SET LOCAL enable_indexscan = on; SET LOCAL enable_seqscan = off; \
         SET LOCAL enable_bitmapscan = off; SET LOCAL enable_sort = off"
    };
}

/// It writes what must survive a crash and a failover.
const DURABLE: Kind = Kind {
    begin: begin!(settings!()),
    limit: Duration::from_secs(6),
    checks_keys: true,
};

/// It only reads, or its writes can be lost. A later durable commit includes them, because the server logs all in order.
const QUICK: Kind = Kind {
    begin: begin!("SET LOCAL synchronous_commit = off; ", settings!()),
    ..DURABLE
};

/// Like [`QUICK`], for much data.
const BULK: Kind = Kind {
    limit: Duration::from_secs(60),
    ..QUICK
};

/// The log of a work queue in one schema of a database.
pub struct PostgresLog {
    connector: Arc<Connector>,
    pool: Pool,
    /// The name of the schema in quotes.
    schema: String,
    known: Mutex<content::Known>,
    /// Some providers withhold the system identifier of the server.
    may_identify_server: AtomicBool,
    upgrade_has_failed: AtomicBool,
    /// The number of rows that the next fetch reads.
    fetch_rows: AtomicUsize,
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
            schema: identifier(connector.url.schema.as_deref().unwrap_or(DEFAULT_SCHEMA)),
            connector,
            known: Mutex::default(),
            may_identify_server: AtomicBool::default(),
            upgrade_has_failed: AtomicBool::default(),
            fetch_rows: AtomicUsize::new(inbox::FETCH_ROWS_MAX),
        })
    }

    fn schema_name(&self) -> &str {
        self.schema.trim_matches('"')
    }

    /// Runs statements in one transaction, and returns the rows of each. `@` in them stands for the schema.
    async fn run(&self, kind: Kind, statements: &[Statement<'_>]) -> Result<Vec<Vec<Row>>, Error> {
        let Kind {
            begin,
            limit,
            checks_keys,
        } = kind;
        let check = checks_keys.then_some((content::CHECK_KEYS, &[][..]));
        let all = statements.iter().copied().chain(check);
        let texts = Vec::from_iter(
            all.map(|(sql, parameters)| (sql.replace('@', &self.schema), parameters)),
        );
        let statements = Vec::from_iter(
            texts
                .iter()
                .map(|(sql, parameters)| (sql.as_str(), *parameters)),
        );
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
        Ok(rows.swap_remove(0))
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
                    "connect as the role that owns the schema, or GRANT the missing right; if the schema does not exist, an administrator \
                     runs: CREATE SCHEMA {schema} AUTHORIZATION {user:?}"
                ),
            ),
            SqlState::LOCK_NOT_AVAILABLE => (Code::NoQuorum, "end the transaction that holds the lock, which pg_locks shows".into()),
            // A failover or a full disk can cause this for a while.
            SqlState::READ_ONLY_SQL_TRANSACTION => (Code::NoQuorum, READ_ONLY_REMEDY.into()),
            SqlState::DISK_FULL => (Code::NoQuorum, "enlarge the disk of the database".into()),
            _ if matches!(errors::class(error), "22" | "23" | "3F" | "42" | "55" | "P0") => (
                Code::InvalidArgument,
                "wait for a restore in progress, or restore the tables if they were changed or dropped; if the schema belongs to something else, name another with ?schema=NAME".into(),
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
        format!(
            "PostgreSQL at {hosts}/{database} (schema {})",
            self.schema_name()
        )
    }

    async fn open(&self, pattern: &str) -> Result<Option<ClusterId>, Error> {
        self.set_up(pattern).await
    }

    async fn create(
        &self,
        cluster: ClusterId,
        snapshot: Option<&StoredSnapshot>,
    ) -> Result<ClusterId, Error> {
        let cluster = self.create_log(cluster, snapshot, None).await?;
        lock(&self.known).cluster = Some(cluster);
        self.try_upgrade().await;
        Ok(cluster)
    }

    async fn call(&self, call: Call) -> Result<Reply, Error> {
        let accepted = match call {
            Call::Poll {
                process,
                after,
                bytes_max,
                timeout,
            } => {
                let poll = self.poll(&process, after, bytes_max, timeout).await;
                if poll.as_ref().is_err_and(|it| it.code == Code::Forbidden) {
                    // The role may have lost the right to identify the server.
                    Box::pin(self.examine()).await?;
                }
                return Ok(Reply::Polled(Box::new(poll?)));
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
        self.try_upgrade().await;
        self.trim_parts(mark).await
    }
}
