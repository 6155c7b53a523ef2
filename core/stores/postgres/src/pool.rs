//! Runs transactions on one of a few connections.
//!
//! The beginning, the statements and the commit are sent together, so a call takes one round trip. All settings are local to the
//! transaction and statements have no names, as PgBouncer requires in transaction mode.

use crate::connect::{Connection, Connector};
use crate::errors::{self, Verb};
use crate::url::Host;
use futures::future::{join_all, join3};
use quorate_core::{Error, lock};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use tokio::sync::Semaphore;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Row, SimpleQueryMessage};

/// - With READ COMMITTED, the loser of a race sees the winner's version, whatever the default isolation level is.
/// - The server does not notice a closed connection while it waits for a lock. Without a limit, abandoned calls would pile up.
/// - A client that disappears before its commit must not keep the row locked.
/// - After a cancelled wait for the standbys, the commit succeeds with a warning, which must arrive.
/// - Without statistics, the planner takes small tables for large ones, and would compile each query for half a second.
/// - A pooler can switch to a standby without closing the connection, so each transaction checks that.
pub(crate) const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; \
    SET LOCAL lock_timeout = '1s'; \
    SET LOCAL idle_in_transaction_session_timeout = '2s'; \
    SET LOCAL client_min_messages = warning; SET LOCAL jit = off; \
    SELECT pg_is_in_recovery(), current_schema() IS NULL, \
    CASE WHEN current_setting('synchronous_commit') IN ('off', 'local') THEN set_config('synchronous_commit', 'on', true) END";

pub(crate) type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

/// A statement with its parameters.
pub(crate) type Statement<'a> = (&'a str, &'a [Parameter<'a>]);

/// A transaction that has reached the primary.
pub(crate) struct Transaction {
    pub(crate) host: Host,
    /// The result of the statements that began it.
    begun: Vec<SimpleQueryMessage>,
    /// The rows of each statement if it has committed, or else the first error.
    pub(crate) rows: Result<Vec<Vec<Row>>, tokio_postgres::Error>,
}

pub(crate) struct Pool {
    connector: Arc<Connector>,
    idle: Mutex<Vec<Connection>>,
    permits: Semaphore,
}

impl Pool {
    pub(crate) fn new(connector: Arc<Connector>, connections_max: usize) -> Self {
        Self {
            connector,
            idle: Mutex::default(),
            permits: Semaphore::new(connections_max),
        }
    }

    /// Runs statements in one transaction. `begin` begins it, and must return `pg_is_in_recovery()` as its first column.
    pub(crate) async fn transact(
        &self,
        begin: &str,
        statements: &[Statement<'_>],
    ) -> Result<Transaction, Error> {
        let _permit = self
            .permits
            .acquire()
            .await
            .expect("the semaphore is never closed");
        let idle = std::iter::from_fn(|| lock(&self.idle).pop()).find(|it| !it.client.is_closed());
        let connection = match idle {
            Some(connection) => connection,
            None => self.connector.connect(None).await?,
        };

        // If the caller gives up, the server may be unreachable. Each idle connection would then waste another call.
        let abandoned = scopeguard::guard((), |()| lock(&self.idle).clear());
        let client = &connection.client;
        // The driver sends a request when it is first polled, and both functions poll in order.
        let queries = statements
            .iter()
            .map(|(sql, parameters)| client.query_typed(sql, parameters));
        let (begun, rows, committed) = join3(
            client.simple_query(begin),
            join_all(queries),
            client.batch_execute("COMMIT"),
        )
        .await;
        scopeguard::ScopeGuard::into_inner(abandoned);

        let host = connection.host.clone();
        if connection.skipped_standbys.load(Relaxed) {
            return Err(errors::unavailable(
                &host,
                "its wait for a synchronous standby was cancelled",
            ));
        }
        let (begun, rows) = match begun {
            Ok(begun) if is_true(&begun, 0) => return Err(errors::standby(&host)),
            Ok(begun) => (begun, rows.into_iter().collect::<Result<Vec<_>, _>>()),
            Err(error) => (Vec::new(), Err(error)),
        };
        let state = rows.as_ref().err().and_then(|error| error.code());
        // A new connection may reach a server that accepts writes.
        if committed.is_ok() && state != Some(&SqlState::READ_ONLY_SQL_TRANSACTION) {
            lock(&self.idle).push(connection);
        }
        let rows = rows.and_then(|rows| committed.map(|()| rows));
        Ok(Transaction { host, begun, rows })
    }

    /// Returns the rows of a committed statement on the table of elections, or `None` if the table is missing.
    pub(crate) async fn run(
        &self,
        verb: Verb,
        sql: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<Option<Vec<Row>>, Error> {
        let Transaction { host, begun, rows } = self.transact(BEGIN, &[(sql, parameters)]).await?;
        let user = self.connector.url.user();
        if is_true(&begun, 1) {
            return Err(errors::no_schema(&host, user));
        }
        let state = rows.as_ref().err().and_then(|error| error.code()).cloned();
        match (state, verb) {
            (Some(SqlState::UNDEFINED_TABLE), _) => Ok(None),
            // Another process has created the table. The code depends on how far both had come.
            (
                Some(
                    SqlState::DUPLICATE_TABLE
                    | SqlState::DUPLICATE_OBJECT
                    | SqlState::UNIQUE_VIOLATION,
                ),
                Verb::Create,
            ) => Ok(Some(Vec::new())),
            _ => rows
                .map(|mut rows| rows.pop())
                .map_err(|error| errors::of_statement(&error, verb, &host, user)),
        }
    }
}

fn is_true(messages: &[SimpleQueryMessage], column: usize) -> bool {
    messages.iter().any(|message| {
        matches!(message, SimpleQueryMessage::Row(row) if matches!(row.try_get(column), Ok(Some("t"))))
    })
}
