//! Runs transactions on one of a few connections.
//!
//! The beginning, the statements and the commit are sent together, so a call takes one round trip. All settings are local to the
//! transaction and statements have no names, as PgBouncer requires in transaction mode.

use crate::connect::{Connection, Connector};
use crate::errors;
use crate::url::Host;
use futures::future::{join_all, join3};
use quorate_core::{Error, background, lock};
use scopeguard::ScopeGuard;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, timeout};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Row, SimpleQueryMessage};
use tokio_util::task::AbortOnDropHandle;

/// The pause before each cancellation of an abandoned transaction. The server ignores one that arrives between two statements.
const CANCEL_INTERVAL: Duration = Duration::from_millis(200);

/// A server that has not ended such a transaction within this time counts as unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(2);

/// PgBouncer 1.18 can crash if a request for a cancellation is closed early, so each one gets this long.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

/// A statement with its parameters.
pub(crate) type Statement<'a> = (&'a str, &'a [Parameter<'a>]);

/// A transaction that has reached the primary.
pub(crate) struct Transaction {
    pub(crate) host: Host,
    /// The result of the statements that began it.
    pub(crate) begun: Vec<SimpleQueryMessage>,
    /// The rows of each statement if it has committed, or else the first error.
    pub(crate) rows: Result<Vec<Vec<Row>>, tokio_postgres::Error>,
}

/// A connection that counts toward the limit.
struct Pooled {
    connection: Connection,
    permit: OwnedSemaphorePermit,
}

#[derive(Default)]
struct Idle {
    connections: Mutex<Vec<Pooled>>,
    added: Notify,
}

impl Idle {
    fn put(&self, pooled: Pooled) {
        lock(&self.connections).push(pooled);
        self.added.notify_waiters();
    }

    async fn take(&self) -> Pooled {
        loop {
            let added = self.added.notified();
            let open = std::iter::from_fn(|| lock(&self.connections).pop())
                .find(|it| !it.connection.client.is_closed());
            match open {
                Some(pooled) => return pooled,
                None => added.await,
            }
        }
    }
}

pub(crate) struct Pool {
    connector: Arc<Connector>,
    idle: Arc<Idle>,
    /// Serves the callers in their order.
    turns: Semaphore,
    /// Counts the connections, also those of logins in progress and of abandoned transactions.
    permits: Arc<Semaphore>,
    /// The one login that continues after its caller has given up. If all did, a silent server could occupy the pool after it is back.
    lasting_login: Mutex<Option<AbortOnDropHandle<()>>>,
}

impl Pool {
    pub(crate) fn new(connector: Arc<Connector>, connections_max: usize) -> Self {
        Self {
            connector,
            idle: Arc::default(),
            turns: Semaphore::new(connections_max),
            permits: Arc::new(Semaphore::new(connections_max)),
            lasting_login: Mutex::default(),
        }
    }

    /// Waits until there is a connection. Only `connect_timeout` limits that.
    #[cfg(feature = "log")]
    pub(crate) async fn connect(&self) -> Result<(), Error> {
        self.take().await.map(|pooled| self.idle.put(pooled))
    }

    /// Returns an idle connection or a new one, whichever comes first. A login that comes too late serves a later call.
    async fn take(&self) -> Result<Pooled, Error> {
        let permit = tokio::select! {
            biased;
            pooled = self.idle.take() => return Ok(pooled),
            permit = Arc::clone(&self.permits).acquire_owned() => permit.expect("the semaphore is never closed"),
        };
        let (connector, idle) = (Arc::clone(&self.connector), Arc::clone(&self.idle));
        let (caller, result) = oneshot::channel();
        let login = background::spawn(async move {
            let begun = Instant::now();
            let connected = connector.connect(None).await;
            let pooled = connected.map(|connection| Pooled { connection, permit });
            match caller.send(pooled) {
                Err(Ok(pooled)) => idle.put(pooled),
                // If all logins are this slow, no caller ever sees the cause.
                Err(Err(error)) if begun.elapsed() > UNREACHABLE_AFTER => {
                    tracing::warn!(%error, "a slow login has failed");
                }
                _ => {}
            }
        });
        let login = scopeguard::guard(login, |login| {
            let mut lasting = lock(&self.lasting_login);
            lasting.take_if(|it| it.is_finished());
            lasting.get_or_insert(AbortOnDropHandle::new(login));
        });
        let pooled = tokio::select! {
            biased;
            result = result => result.unwrap_or_else(|_| Err(Error::stopped())),
            pooled = self.idle.take() => Ok(pooled),
        };
        // The server responds, so the login may continue.
        drop(ScopeGuard::into_inner(login));
        pooled
    }

    /// Runs statements in one transaction. `begin` must make it READ WRITE, which fails on a standby.
    pub(crate) async fn transact(
        &self,
        begin: &str,
        statements: &[Statement<'_>],
    ) -> Result<Transaction, Error> {
        let _turn = self
            .turns
            .acquire()
            .await
            .expect("the semaphore is never closed");
        let pooled = scopeguard::guard(self.take().await?, |pooled| {
            // If the caller gives up, the server may be unreachable. Each idle connection would then waste another call.
            lock(&self.idle.connections).clear();
            background::spawn(end_abandoned(pooled));
        });
        let client = &pooled.connection.client;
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
        let pooled = ScopeGuard::into_inner(pooled);

        let host = pooled.connection.host.clone();
        if pooled.connection.skipped_standbys.load(Relaxed) {
            return Err(errors::unavailable(
                &host,
                "its wait for a synchronous standby was cancelled",
            ));
        }
        let (begun, rows) = match begun {
            Ok(begun) => (begun, rows.into_iter().collect::<Result<Vec<_>, _>>()),
            Err(error) if error.code() == Some(&SqlState::FEATURE_NOT_SUPPORTED) => {
                return Err(errors::standby(&host));
            }
            Err(error) => (Vec::new(), Err(error)),
        };
        let state = rows.as_ref().err().and_then(|error| error.code());
        // A new connection may reach a server that accepts writes.
        if committed.is_ok() && state != Some(&SqlState::READ_ONLY_SQL_TRANSACTION) {
            self.idle.put(pooled);
        }
        let rows = rows.and_then(|rows| committed.map(|()| rows));
        Ok(Transaction { host, begun, rows })
    }
}

/// Ends the transaction of a caller that has given up. Closing its connection is not enough: a server does not notice that while it
/// waits for a standby. The connection is not used again, because a late cancellation could hit the next transaction.
async fn end_abandoned(pooled: Pooled) {
    let Pooled { connection, permit } = pooled;
    let begun = Instant::now();
    let cancelling = background::spawn(Box::pin(async move {
        let mut ended = pin!(connection.client.batch_execute(""));
        while begun.elapsed() < UNREACHABLE_AFTER
            && timeout(CANCEL_INTERVAL, &mut ended).await.is_err()
        {
            let _ = timeout(CANCEL_TIMEOUT, connection.cancel()).await;
        }
    }));
    let _ = timeout(UNREACHABLE_AFTER, cancelling).await;
    drop(permit);
}
