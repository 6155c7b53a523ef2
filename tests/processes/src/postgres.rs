//! Kills and pauses the owner of a log in PostgreSQL, crashes the server, and fails over to its synchronous standby. Meanwhile
//! clients enqueue and complete jobs, and applications call `quorate.enqueue` in their transactions.

use super::cluster::{Cluster, get_json};
use crate::load::Load;
use anyhow::{Context as _, Result, ensure};
use quorate_core::lock;
use quorate_harness::Rng;
use quorate_store_tests::Server as _;
use quorate_store_tests::postgres::{PASSWORD, Postgres};
use quorate_work_queue::Queue;
use quorate_work_queue::jobs::JobFilter;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tokio_postgres::{Client, NoTls};
use tokio_util::sync::CancellationToken;

/// The limit on each wait for a recovery.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The number of applications. Their transactions overlap, and so commit out of order.
const WRITERS: u64 = 3;

/// The number of completions, and of commits of the applications, that each fault waits for.
const PROGRESS: usize = 20;

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillOwner,
    PauseOwner,
    Restart,
    Failover,
}

/// The faults of a run.
#[derive(Clone, Copy, Debug)]
pub struct PostgresChaos {
    /// Seed for the order and the times of the faults.
    pub seed: u64,
    /// Number of faults. Each four in a row are one of each kind.
    pub faults: u32,
}

/// The numbers of the orders whose commit the database has acknowledged.
type Orders = Arc<Mutex<BTreeSet<u64>>>;

/// The processes of a run.
struct World {
    cluster: Cluster,
    primary: Postgres,
    standby: Postgres,
}

impl PostgresChaos {
    /// Runs the load and the faults, and returns a summary.
    ///
    /// # Errors
    /// A job is lost or completed twice, a committed row is not exactly one job, or the queue does not recover.
    ///
    /// # Panics
    /// PostgreSQL is missing.
    pub async fn run(&self) -> Result<String> {
        let primary = Postgres::new().await;
        let orders =
            "CREATE TABLE orders (number bigint PRIMARY KEY); GRANT INSERT ON orders TO app";
        primary.sql(orders).await;
        let standby = primary.synchronous_standby().await;
        let url = format!(
            "postgres://app:{PASSWORD}@127.0.0.1:{},127.0.0.1:{}/app?target_session_attrs=read-write",
            primary.port(),
            standby.port()
        );
        let env = vec![("QUORATE_STORE", url.clone())];
        let mut world = World {
            cluster: Cluster::start_with("work-queue", 3, env).await?,
            primary,
            standby,
        };
        let queue = Queue::connect(&world.cluster.urls().join(","))?.timeout(TIMEOUT);
        let load = Load::start(queue.clone(), self.seed)?;
        let (orders, stop, mut rng) = (
            Orders::default(),
            CancellationToken::new(),
            Rng::new(self.seed),
        );
        let writers = Vec::from_iter((0..WRITERS).map(|first| {
            let (url, orders) = (url.clone(), Arc::clone(&orders));
            tokio::spawn(write(url, first, rng.fork(), orders, stop.clone()))
        }));

        let mut kinds = Vec::new();
        for _ in 0..self.faults {
            world.wait_for_progress(&load, &orders).await?;
            sleep(Duration::from_millis(rng.below(500))).await;
            if kinds.is_empty() {
                kinds = vec![
                    Fault::KillOwner,
                    Fault::PauseOwner,
                    Fault::Restart,
                    Fault::Failover,
                ];
            }
            let fault = kinds.swap_remove(rng.below(kinds.len() as u64) as usize);
            let injected = Box::pin(world.inject(fault)).await;
            injected.with_context(|| format!("after the fault {fault:?}"))?;
        }
        world.wait_for_progress(&load, &orders).await?;

        stop.cancel();
        futures::future::try_join_all(writers).await?;
        let outcome = load.finish(TIMEOUT, self.faults).await?;
        ensure!(outcome.is_good(), "{outcome:?}");
        let acknowledged = lock(&orders).clone();
        let rows = world.check_rows(&queue, &acknowledged).await?;
        Ok(format!("{outcome}, {rows} committed rows are one job each"))
    }
}

impl World {
    async fn inject(&mut self, fault: Fault) -> Result<()> {
        match fault {
            Fault::KillOwner => {
                let owner = self.wait_for_owner(None).await?;
                self.cluster.kill(owner);
                self.wait_for_owner(Some(owner)).await?;
                self.cluster.start_node(owner)?;
            }
            Fault::PauseOwner => {
                let owner = self.wait_for_owner(None).await?;
                self.cluster.pause(owner, true);
                self.wait_for_owner(Some(owner)).await?;
                self.cluster.pause(owner, false);
            }
            Fault::Restart => {
                self.primary.kill().await;
                self.primary.start().await;
            }
            Fault::Failover => {
                self.primary.kill().await;
                self.standby.promote().await;
                std::mem::swap(&mut self.primary, &mut self.standby);
                // The new primary acknowledges no commit until it has a standby too.
                self.standby.follow(&self.primary).await;
            }
        }
        self.cluster.wait_ready(TIMEOUT).await
    }

    /// Waits until a node other than `except` reports that it owns the log, and returns its number.
    async fn wait_for_owner(&self, except: Option<u64>) -> Result<u64> {
        self.wait_for("an owner", async || {
            for (id, api) in self.cluster.apis().filter(|(id, _)| Some(*id) != except) {
                if let Ok(info) = get_json(api, "/v1/info").await
                    && info["node_id"].is_u64()
                    && info["leader"]["node_id"] == info["node_id"]
                {
                    return Some(id);
                }
            }
            None
        })
        .await
    }

    async fn wait_for_progress(&self, load: &Load, orders: &Orders) -> Result<()> {
        let count = || (load.acknowledged().1, lock(orders).len());
        let before = count();
        self.wait_for("progress", async || {
            let now = count();
            (now.0 >= before.0 + PROGRESS && now.1 >= before.1 + PROGRESS).then_some(())
        })
        .await
    }

    async fn wait_for<T>(&self, what: &str, find: impl AsyncFn() -> Option<T>) -> Result<T> {
        let begun = Instant::now();
        loop {
            if let Some(found) = find().await {
                return Ok(found);
            }
            let logs = self.cluster.apis().map(|(id, _)| self.cluster.log_tail(id));
            ensure!(
                begun.elapsed() < TIMEOUT,
                "waited in vain for {what}; the ends of all logs:\n{}",
                Vec::from_iter(logs).join("\n\n")
            );
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Compares the jobs of the applications with their table, which also shows the outcome of interrupted commits. Returns their
    /// number.
    async fn check_rows(&self, queue: &Queue, acknowledged: &BTreeSet<u64>) -> Result<usize> {
        // One statement reads both tables, so each of these orders has left the inbox.
        let query = "SELECT number FROM orders WHERE NOT EXISTS (SELECT FROM quorate.inbox)";
        let read = async || Some(self.primary.sql(query).await).filter(|rows| !rows.is_empty());
        let rows = self.wait_for("an empty inbox", read).await?;
        let committed: BTreeSet<u64> = rows.lines().map(str::parse).collect::<Result<_, _>>()?;
        let lost = Vec::from_iter(acknowledged.difference(&committed));
        ensure!(lost.is_empty(), "the database has lost the orders {lost:?}");

        let mut missing = committed.clone();
        for view in queue
            .jobs("orders", JobFilter::default(), usize::MAX)
            .await?
        {
            let number: u64 = serde_json::from_slice(&view.job.payload)?;
            ensure!(
                committed.contains(&number),
                "order {number} was not committed, but has a job"
            );
            ensure!(missing.remove(&number), "order {number} has two jobs");
        }
        ensure!(missing.is_empty(), "the orders {missing:?} have no job");
        Ok(committed.len())
    }
}

/// Inserts orders with their jobs, and rolls some back. It never repeats a number.
async fn write(url: String, first: u64, mut rng: Rng, orders: Orders, stop: CancellationToken) {
    let mut numbers = (0..).map(|count| count * WRITERS + first);
    while !stop.is_cancelled() {
        if let Ok((client, connection)) = tokio_postgres::connect(&url, NoTls).await {
            tokio::spawn(connection);
            for number in numbers.by_ref().take_while(|_| !stop.is_cancelled()) {
                match transact(&client, number, &mut rng).await {
                    Ok(commits) => lock(&orders).extend(commits.then_some(number)),
                    Err(_) => break,
                }
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Returns whether the transaction has committed.
async fn transact(client: &Client, number: u64, rng: &mut Rng) -> Result<bool> {
    let begin = format!(
        "BEGIN; SET LOCAL synchronous_commit = on; INSERT INTO orders VALUES ({number}); SELECT quorate.enqueue('orders', '{number}')"
    );
    client.batch_execute(&begin).await?;
    sleep(Duration::from_millis(rng.below(100))).await;
    let commits = rng.chance(800);
    client
        .batch_execute(if commits { "COMMIT" } else { "ROLLBACK" })
        .await?;
    Ok(commits)
}
