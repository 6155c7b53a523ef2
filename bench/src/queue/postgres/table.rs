//! A job table with `SKIP LOCKED`, modeled on River: a partial index, prepared statements, a pool of connections, and
//! workers that fetch and complete jobs in batches.
//!
//! The table does less than the queue. It does not parse payloads, deletes a completed job at once, and never looks for
//! expired leases. Its workers fetch the next batch while they complete the last one.

use super::database::Database;
use crate::Latency;
use crate::queue::ledger::Ledger;
use crate::queue::transport::{Failed, Lane, Transport};
use crate::queue::{QUEUE, WorkQueue, body};
use anyhow::Result;
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use quorate_core::lock;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Row, Statement};
use tokio_util::sync::CancellationToken;

const CREATE: &str = "CREATE SCHEMA @; \
    CREATE TABLE @.jobs (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, queue text NOT NULL, \
        priority smallint NOT NULL DEFAULT 0, run_at timestamptz NOT NULL DEFAULT now(), attempt smallint NOT NULL DEFAULT 0, \
        leased_until timestamptz, payload bytea NOT NULL); \
    CREATE INDEX ON @.jobs (queue, priority, run_at, id) WHERE leased_until IS NULL";

/// Each statement is planned once, and uses its index although the new table has no statistics.
const TUNE: &str = "SET plan_cache_mode = force_generic_plan; SET enable_seqscan = off; SET enable_bitmapscan = off; \
    SET enable_sort = off; SET jit = off";

const INSERT_ONE: &str = "INSERT INTO jobs (queue, payload) VALUES ($1, $2)";
const INSERT_MANY: &str = "INSERT INTO jobs (queue, payload) SELECT $1::text, unnest($2::bytea[])";
const FETCH: &str = "UPDATE jobs SET attempt = attempt + 1, leased_until = now() + interval '30 s' WHERE id = ANY (ARRAY(\
    SELECT id FROM jobs WHERE leased_until IS NULL AND queue = $1 AND run_at <= now() \
    ORDER BY priority, run_at, id LIMIT $2 FOR UPDATE SKIP LOCKED)) RETURNING id, payload";
const COMPLETE: &str = "DELETE FROM jobs WHERE id = ANY ($1) AND leased_until IS NOT NULL";

/// Maximum number of rows in an insert, and of inserts in flight. The Rust client has the same limits for its requests.
const ROWS_MAX: usize = 512;
const INSERTS_MAX: usize = 32;
/// Pause of a worker that finds no job.
const POLL: Duration = Duration::from_millis(5);

/// How producers add jobs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Inserts {
    /// Each job has its own statement.
    SingleRow,
    /// The jobs that wait on a connection of the load share a statement, as they share a request in the Rust client.
    ManyRows,
}

impl Inserts {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::SingleRow => "single-row inserts",
            Self::ManyRows => "multi-row inserts",
        }
    }
}

/// A payload, and the channel for the result of its insert.
type NewRow = (Bytes, oneshot::Sender<Result<(), Failed>>);

/// The producers and workers of the table.
pub(super) struct JobTable {
    pool: Arc<Pool>,
    /// One for each connection of the load, or none with [`Inserts::SingleRow`].
    producers: Vec<mpsc::Sender<NewRow>>,
    payload: usize,
    inflight: i64,
}

impl JobTable {
    /// Creates the schema with the table, and opens `pool` connections.
    pub(super) async fn create(
        database: &Database,
        load: &WorkQueue,
        pool: u32,
        inserts: Inserts,
    ) -> Result<Self> {
        database.execute(CREATE).await?;
        let pool = Arc::new(Pool::open(database, pool).await?);
        let start_producer = |_| {
            let (rows, from) = mpsc::channel(ROWS_MAX);
            tokio::spawn(produce(Arc::clone(&pool), from));
            rows
        };
        let producers = match inserts {
            Inserts::SingleRow => Vec::new(),
            Inserts::ManyRows => (0..load.connections).map(start_producer).collect(),
        };
        Ok(Self {
            pool,
            producers,
            payload: load.payload as usize,
            inflight: load.inflight.into(),
        })
    }

    /// Leases a batch. Returns the ID and the number of each job.
    async fn fetch(&self, ledger: &Ledger) -> Result<Vec<(i64, u64)>, Failed> {
        let rows = self.pool.query(FETCH, &[&QUEUE, &self.inflight]).await?;
        let lease = |row: &Row| {
            let number = body::number(row.get(1)).unwrap_or(u64::MAX);
            ledger.leased(number);
            (row.get(0), number)
        };
        Ok(rows.iter().map(lease).collect())
    }

    async fn complete(
        &self,
        jobs: &[(i64, u64)],
        ledger: &Ledger,
        latency: &mut Latency,
    ) -> Result<(), Failed> {
        if jobs.is_empty() {
            return Ok(());
        }
        let start = Instant::now();
        let ids: Vec<i64> = jobs.iter().map(|(id, _)| *id).collect();
        self.pool.query(COMPLETE, &[&ids]).await?;
        for (_, number) in jobs {
            latency.record(start.elapsed());
            ledger.completed(*number);
        }
        Ok(())
    }
}

#[async_trait]
impl Transport for JobTable {
    async fn enqueue(&self, lane: Lane, number: u64) -> Result<(), Failed> {
        let payload = body::make(number, self.payload);
        let Some(producer) = self.producers.get(lane.connection as usize) else {
            let payload: &[u8] = &payload;
            self.pool.query(INSERT_ONE, &[&QUEUE, &payload]).await?;
            return Ok(());
        };
        let (answer, result) = oneshot::channel();
        let sent = producer.send((payload, answer)).await;
        sent.map_err(Failed::rejected)?;
        result.await.map_err(Failed::rejected)?
    }

    async fn work(
        &self,
        lane: Lane,
        ledger: &Arc<Ledger>,
        stop: &CancellationToken,
    ) -> Result<Latency, Failed> {
        let (mut jobs, mut latency) = (Vec::new(), Latency::default());
        while lane.slot == 0 && !stop.is_cancelled() {
            let completing = self.complete(&jobs, ledger, &mut latency);
            let ((), next) = futures::future::try_join(completing, self.fetch(ledger)).await?;
            jobs = next;
            if jobs.is_empty() {
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(latency)
    }
}

/// Inserts the rows that wait, until the sender is dropped.
async fn produce(pool: Arc<Pool>, from: mpsc::Receiver<NewRow>) {
    let waiting = |mut from: mpsc::Receiver<NewRow>| async move {
        let mut rows = Vec::new();
        (from.recv_many(&mut rows, ROWS_MAX).await > 0).then_some((rows, from))
    };
    let batches = stream::unfold(from, waiting);
    let inserts = batches.for_each_concurrent(INSERTS_MAX, |rows| insert(&pool, rows));
    inserts.await;
}

async fn insert(pool: &Pool, rows: Vec<NewRow>) {
    let payloads: Vec<&[u8]> = rows.iter().map(|row| &row.0[..]).collect();
    let result = pool.query(INSERT_MANY, &[&QUEUE, &payloads]).await;
    let result = result.map(drop);
    for (_, answer) in rows {
        // The load may have ended.
        let _ = answer.send(result.clone());
    }
}

/// Connections to the database, each of which runs one statement at a time.
struct Pool {
    idle: Mutex<Vec<Connection>>,
    permits: Semaphore,
}

struct Connection {
    client: Client,
    prepared: Vec<(&'static str, Statement)>,
}

impl Pool {
    async fn open(database: &Database, size: u32) -> Result<Self> {
        let setup = format!("{TUNE}; SET search_path = {}", database.schema);
        let mut idle = Vec::new();
        for _ in 0..size {
            let (client, mut prepared) = (database.connect().await?, Vec::new());
            client.batch_execute(&setup).await?;
            for text in [INSERT_ONE, INSERT_MANY, FETCH, COMPLETE] {
                prepared.push((text, client.prepare(text).await?));
            }
            idle.push(Connection { client, prepared });
        }
        Ok(Self {
            permits: Semaphore::new(idle.len()),
            idle: Mutex::new(idle),
        })
    }

    /// Runs a prepared statement in a transaction of its own. Dropping the future closes its connection.
    async fn query(
        &self,
        text: &'static str,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Failed> {
        let _permit = self.permits.acquire().await.map_err(Failed::rejected)?;
        let connection = lock(&self.idle).pop();
        let connection = connection.ok_or_else(|| Failed::rejected("a connection was closed"))?;
        let found = connection.prepared.iter().find(|it| it.0 == text);
        let (_, statement) = found.expect("every statement is prepared");
        let rows = connection.client.query(statement, values).await;
        lock(&self.idle).push(connection);
        rows.map_err(|error| Failed::Rejected(format!("{:#}", anyhow::Error::new(error))))
    }
}
