//! `load produce|work|lead SERVERS` generates load with the released Rust libraries, until its standard input ends.
//!
//! build-commit.sh compiles it within the released commit. It prints one event per line, as load.py does.

use quorate_leader_election::Election;
use quorate_work_queue::{Context, Job, JobError, Queue, Worker};
use std::io::{self, Write as _};
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

type Outcome = Result<(), Box<dyn std::error::Error>>;

const QUEUE: &str = "load";
const ELECTION: &str = "load";
const PAUSE: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Outcome {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let stop = CancellationToken::new();
    let stop_on_drop = stop.clone().drop_guard();
    std::thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        drop(stop_on_drop);
    });
    match arguments.as_slice() {
        [role, servers] if role == "produce" => produce(servers, &stop).await,
        [role, servers] if role == "work" => work(servers, &stop).await,
        [role, servers] if role == "lead" => lead(servers, &stop).await,
        _ => Err("usage: load produce|work|lead SERVERS".into()),
    }
}

/// Prints an event with one write, because all programs of the load append to one file.
fn report(event: &str) {
    let line = format!("rust {event}\n");
    let written = io::stdout().write_all(line.as_bytes());
    written.expect("the output is a file of the test");
}

async fn produce(servers: &str, stop: &CancellationToken) -> Outcome {
    let queue = Queue::connect(servers)?.timeout(TIMEOUT);
    while !stop.is_cancelled() {
        let payload = format!("payload-{}", rand::random::<u64>());
        let id = queue.enqueue(QUEUE, &payload).await?;
        report(&format!("enqueued {id} {payload}"));
        sleep(PAUSE).await;
    }
    Ok(())
}

async fn work(servers: &str, stop: &CancellationToken) -> Outcome {
    let queue = Queue::connect(servers)?.timeout(TIMEOUT);
    let worker = Worker::new(&queue, QUEUE).slots(2);
    let worker = worker.spawn(|job: Job<String>, _: Context| async move {
        sleep(PAUSE).await;
        let result = format!("result-{}", rand::random::<u64>());
        report(&format!("ran {} {result}", job.id));
        Ok::<_, JobError>(result)
    })?;
    stop.cancelled().await;
    report(&format!("completed {}", worker.stop().await?.completed));
    Ok(())
}

async fn lead(servers: &str, stop: &CancellationToken) -> Outcome {
    let election = Election::connect(servers)?.timeout(TIMEOUT);
    let election = election.ttl(Duration::from_secs(20));
    while !stop.is_cancelled() {
        let guard = election.campaign(ELECTION).await?;
        report(&format!("led {}", guard.token()));
        sleep(PAUSE).await;
        guard.resign().await?;
    }
    election.shutdown().await;
    Ok(())
}
