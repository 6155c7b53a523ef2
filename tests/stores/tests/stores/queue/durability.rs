//! Proves that the database alone has the whole state, and what happens when it crashes or loses commits.

use super::{
    complete, config, connect, lease, payloads, start, status, wait_for_payloads, wait_for_rows,
    wait_for_status,
};
use quorate_processes::backlog::Backlog;
use quorate_store_tests::Server as _;
use quorate_store_tests::postgres::Postgres;
use quorate_work_queue::jobs::State;
use quorate_work_queue::machine::Lease;
use quorate_work_queue::{JobId, Queue};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_backlog_beyond_the_memory_returns_from_the_database_and_its_rows_are_removed() {
    const MEMORY_BYTES: u64 = 64 << 20;
    const PAYLOAD_BYTES: u64 = 64 << 10;
    const JOBS: u64 = (MEMORY_BYTES + MEMORY_BYTES / 8) / PAYLOAD_BYTES;
    let server = Postgres::new().await;
    let mut config = config(server.port(), "quorate");
    config.memory_bytes = Some(MEMORY_BYTES);
    let backlog = async |node: &Queue| {
        let backlog = Backlog::create(node.clone(), "deep", PAYLOAD_BYTES).await;
        backlog.unwrap()
    };
    let bytes =
        |table| format!("(SELECT coalesce(sum(octet_length(data)), 0) FROM quorate.{table})");
    let (log, parts) = (bytes("log"), bytes("parts"));

    let first = start(config.clone()).await;
    first.enqueue("old", "stays").await.unwrap();
    let held = lease(&first, "old").await;
    // The first upload ends only after the last write, and a poll sees it before its trim ends. The writes must still cause another one.
    let hold = "CREATE TABLE quorate.go (); GRANT SELECT ON quorate.go TO PUBLIC; \
        CREATE FUNCTION quorate.hold() RETURNS trigger LANGUAGE plpgsql AS $$ \
            BEGIN WHILE NOT EXISTS (SELECT FROM quorate.go) LOOP PERFORM pg_sleep(0.1); END LOOP; RETURN NEW; END $$; \
        CREATE TRIGGER hold BEFORE INSERT ON quorate.parts FOR EACH ROW EXECUTE FUNCTION quorate.hold(); \
        CREATE FUNCTION quorate.slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(0.5); RETURN NULL; END $$; \
        CREATE TRIGGER slow BEFORE DELETE ON quorate.snapshots FOR EACH STATEMENT EXECUTE FUNCTION quorate.slow()";
    server.sql(hold).await;
    backlog(&first).await.fill(0..JOBS).await.unwrap();
    server.sql("INSERT INTO quorate.go DEFAULT VALUES").await;
    let moved = format!("SELECT {log} < {MEMORY_BYTES} / 8 AND {parts} > {MEMORY_BYTES}");
    wait_for_rows(&server, &moved, "t").await;
    first.shutdown().await;

    let second = start(config.clone()).await;
    backlog(&second).await.drain(0..JOBS).await.unwrap();
    let removed = format!("SELECT {log} + {parts} < {MEMORY_BYTES} / 8");
    wait_for_rows(&server, &removed, "t").await;
    second.shutdown().await;

    let third = start(config).await;
    backlog(&third).await.drain(0..0).await.unwrap();
    assert_eq!(payloads(&third, "old").await, ["\"stays\""]);
    complete(&third, &held).await.unwrap();
    third.shutdown().await;
}

/// The server has `synchronous_commit = off`, and writes its log only every ten seconds.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_crash_of_the_server_loses_nothing_that_was_acknowledged() {
    let mut server = Postgres::new().await;
    let client = connect(server.port(), "app").await;
    let default = client.query_one("SHOW synchronous_commit", &[]).await;
    assert_eq!(default.unwrap().get::<_, &str>(0), "off");

    let node = start(config(server.port(), "quorate")).await;
    node.enqueue("q", &1).await.unwrap();
    server.kill().await;
    server.start().await;
    node.enqueue("q", &2).await.unwrap();
    let (done, held) = (lease(&node, "q").await, lease(&node, "q").await);
    complete(&node, &done).await.unwrap();
    node.enqueue("q", &3).await.unwrap();
    server.kill().await;
    node.shutdown().await;

    server.start().await;
    let node = start(config(server.port(), "quorate")).await;
    assert_eq!(payloads(&node, "q").await, ["1", "2", "3"]);
    assert_eq!(node.get(done.job).await.unwrap().state, State::Completed);
    complete(&node, &held).await.unwrap();
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn lost_commits_are_noticed_and_no_fencing_token_repeats() {
    let mut server = Postgres::new().await;
    let config = config(server.port(), "quorate");
    let nodes = [start(config.clone()).await, start(config.clone()).await];

    // The processes keep their connections, so only their checks of the last entry show the loss.
    nodes[0].enqueue("a", "kept").await.unwrap();
    let kept = server.sql("SELECT max(idx) FROM quorate.log").await;
    let lost = LostWork::new(&nodes, "a").await;
    let cut =
        format!("UPDATE quorate.head SET mark = mark; DELETE FROM quorate.log WHERE idx > {kept}");
    server.sql(&cut).await;
    lost.assert_forgotten(&nodes).await;

    // The head returns to an earlier epoch too, as after the failover to an asynchronous standby.
    nodes[0].enqueue("b", "kept").await.unwrap();
    let copy = server.copy().await;
    let lost = LostWork::new(&nodes, "b").await;
    server.put_back(copy).await;
    lost.assert_forgotten(&nodes).await;

    // No process remembers what was lost.
    nodes[0].enqueue("c", "kept").await.unwrap();
    let copy = server.copy().await;
    let lost = LostWork::new(&nodes, "c").await;
    for node in nodes {
        node.shutdown().await;
    }
    server.put_back(copy).await;
    let nodes = [start(config).await];
    lost.assert_forgotten(&nodes).await;
    nodes[0].shutdown().await;
}

/// A lease and a job that were acknowledged, and that the database loses.
struct LostWork {
    queue: &'static str,
    lease: Lease,
    job: JobId,
}

impl LostWork {
    /// Leases the only job of a queue, adds another one, and waits until all nodes have applied that.
    async fn new(nodes: &[Queue], queue: &'static str) -> Self {
        let job = nodes[0].enqueue(queue, "lost").await.unwrap();
        let lease = lease(&nodes[0], queue).await;
        let mut last = 0;
        for node in nodes {
            last = last.max(status(node).await.applied);
        }
        for node in nodes {
            wait_for_status(node, |status| status.applied >= last).await;
        }
        Self { queue, lease, job }
    }

    async fn assert_forgotten(self, nodes: &[Queue]) {
        for node in nodes {
            assert_eq!(payloads(node, self.queue).await, ["\"kept\""]);
        }
        let node = &nodes[nodes.len() - 1];
        let again = lease(node, self.queue).await;
        assert_eq!(again.job, self.lease.job);
        assert!(again.id.token() > self.lease.id.token());
        complete(node, &self.lease).await.unwrap_err();
        complete(node, &again).await.unwrap();
        assert!(node.enqueue(self.queue, "new").await.unwrap() > self.job);
        wait_for_payloads(&nodes[0], self.queue, &["\"kept\"", "\"new\""]).await;
    }
}
