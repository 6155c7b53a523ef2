//! Distributes the notifications of writes from one connection to the watchers of all elections. The connection exists while there
//! are watchers.

use crate::connect::{Connection, Connector};
use crate::errors::{self, Verb};
use crate::row::TABLE;
use futures::StreamExt as _;
use quorate_core::store::Versions;
use quorate_core::types::Name;
use quorate_core::{Error, background, lock};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// A proxy can acknowledge TCP keepalives for a server that is gone, so the server must also answer a query at this interval.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// The notifications between the connection and their distribution, which never waits.
const QUEUED_MAX: usize = 64;

/// The latest version of each watched election.
type Watchers = Mutex<BTreeMap<String, watch::Sender<Arc<str>>>>;

pub(crate) struct Listener {
    connector: Arc<Connector>,
    /// An expression for the schema of the table.
    schema: String,
    current: tokio::sync::Mutex<Weak<Session>>,
}

/// One connection. The streams own it.
struct Session {
    /// The task owns the senders, so the streams end with it.
    watchers: Weak<Watchers>,
    _task: AbortOnDropHandle<()>,
}

impl Listener {
    pub(crate) fn new(connector: Arc<Connector>, schema: String) -> Self {
        Self {
            connector,
            schema,
            current: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) async fn watch(&self, election: &Name) -> Result<Versions, Error> {
        // `LISTEN` would stay active on a server connection that the pooler lends to others.
        if self.connector.url.is_pooled {
            return Ok(futures::stream::pending().boxed());
        }
        let mut current = self.current.lock().await;
        let open = current
            .upgrade()
            .and_then(|session| Some((session.watchers.upgrade()?, session)));
        let (watchers, session) = match open {
            Some(open) => open,
            None => self.listen().await?,
        };
        *current = Arc::downgrade(&session);

        let mut watchers = lock(&watchers);
        watchers.retain(|_, sender| !sender.is_closed());
        let receiver = watchers
            .entry(election.to_string())
            .or_default()
            .subscribe();
        let versions =
            futures::stream::unfold((receiver, session), |(mut receiver, session)| async {
                receiver.changed().await.ok()?;
                let version = receiver.borrow_and_update().clone();
                Some((version, (receiver, session)))
            });
        Ok(versions.fuse().boxed())
    }

    async fn listen(&self) -> Result<(Arc<Watchers>, Arc<Session>), Error> {
        let (sender, payloads) = mpsc::channel(QUEUED_MAX);
        let connection = self.connector.connect(Some(sender)).await?;
        let Connection { client, host, .. } = &connection;
        let failed = |error| errors::of_statement(&error, Verb::Select, host, &self.connector.url);
        let row = client
            .query_typed_one(&format!("SELECT {}", self.schema), &[])
            .await;
        let schema: Option<String> = row.and_then(|row| row.try_get(0)).map_err(failed)?;
        let schema = schema.ok_or_else(|| errors::no_schema(host, self.connector.url.user()))?;
        client
            .batch_execute(&format!("LISTEN {TABLE}"))
            .await
            .map_err(failed)?;

        let watchers = Arc::<Watchers>::default();
        let owned = Arc::clone(&watchers);
        let task = background::spawn(async move {
            tokio::select! {
                () = distribute(payloads, &schema, &owned) => {}
                () = probe(&connection) => {}
            }
            tracing::debug!(host = %connection.host, "the listening connection to PostgreSQL has ended");
        });
        let session = Session {
            watchers: Arc::downgrade(&watchers),
            _task: AbortOnDropHandle::new(task),
        };
        Ok((watchers, Arc::new(session)))
    }
}

/// Returns when the connection ends. The channel belongs to the whole database, so it also has the writes in other schemas.
async fn distribute(mut payloads: mpsc::Receiver<String>, schema: &str, watchers: &Watchers) {
    while let Some(payload) = payloads.recv().await {
        if let [election, version, written] = Vec::from_iter(payload.splitn(3, ' '))[..]
            && written == schema
            && let Some(sender) = lock(watchers).get(election)
        {
            sender.send_replace(version.into());
        }
    }
}

/// Returns when the server does not answer.
async fn probe(connection: &Connection) {
    loop {
        sleep(PROBE_INTERVAL).await;
        let answer = timeout(PROBE_INTERVAL, connection.client.batch_execute("SELECT 1")).await;
        if !matches!(answer, Ok(Ok(()))) {
            return;
        }
    }
}
