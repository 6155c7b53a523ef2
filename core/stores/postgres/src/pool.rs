//! Runs each statement in a transaction of its own, on one of a few connections.
//!
//! The beginning, the statement and the commit are sent together, so a call takes one round trip. All settings are local to the
//! transaction and statements have no names, as PgBouncer requires in transaction mode.

use crate::connect::{Connection, Connector};
use crate::errors::{self, Verb};
use quorate_core::{Error, lock};
use std::sync::{Arc, Mutex};
use tokio::sync::Semaphore;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Row, SimpleQueryMessage};

/// A call that waits for a locked row occupies one connection, and leaves the others to other elections.
const CONNECTIONS_MAX: usize = 4;

/// - With READ COMMITTED, the loser of a race sees the winner's version, whatever the default isolation level is.
/// - The server does not notice a closed connection while it waits for a lock. Without a limit, abandoned calls would pile up.
/// - A client that disappears before its commit must not keep the row locked.
/// - A pooler can switch to a standby without closing the connection, so each transaction checks that.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; \
    SET LOCAL lock_timeout = '1s'; \
    SET LOCAL idle_in_transaction_session_timeout = '2s'; \
    SELECT pg_is_in_recovery(), current_schema() IS NULL, \
    CASE WHEN current_setting('synchronous_commit') IN ('off', 'local') THEN set_config('synchronous_commit', 'on', true) END";

pub(crate) type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

pub(crate) struct Pool {
    connector: Arc<Connector>,
    idle: Mutex<Vec<Connection>>,
    permits: Semaphore,
}

impl Pool {
    pub(crate) fn new(connector: Arc<Connector>) -> Self {
        Self {
            connector,
            idle: Mutex::default(),
            permits: Semaphore::new(CONNECTIONS_MAX),
        }
    }

    /// Returns the rows of a committed statement, or `None` if the table is missing.
    pub(crate) async fn run(
        &self,
        verb: Verb,
        sql: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<Option<Vec<Row>>, Error> {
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
        // The driver sends a request when it is first polled, and `join3` polls in this order.
        let (begun, rows, committed) = futures::future::join3(
            client.simple_query(BEGIN),
            client.query_typed(sql, parameters),
            client.batch_execute("COMMIT"),
        )
        .await;
        scopeguard::ScopeGuard::into_inner(abandoned);

        let (host, user) = (connection.host.clone(), self.connector.url.user());
        let failed = |error| errors::of_statement(&error, verb, &host, user);
        let begun = begun.map_err(failed)?;
        if is_true(&begun, 0) {
            return Err(errors::standby(&host));
        }
        let state = rows.as_ref().err().and_then(|error| error.code()).cloned();
        // A new connection may reach a server that accepts writes.
        if committed.is_ok() && state != Some(SqlState::READ_ONLY_SQL_TRANSACTION) {
            lock(&self.idle).push(connection);
        }
        if is_true(&begun, 1) {
            return Err(errors::no_schema(&host, user));
        }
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
                .and_then(|rows| committed.map(|()| Some(rows)))
                .map_err(failed),
        }
    }
}

fn is_true(messages: &[SimpleQueryMessage], column: usize) -> bool {
    messages.iter().any(|message| {
        matches!(message, SimpleQueryMessage::Row(row) if matches!(row.try_get(column), Ok(Some("t"))))
    })
}
