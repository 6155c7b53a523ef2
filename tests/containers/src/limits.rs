//! Tests full disks and limited memory.

use super::Images;
use super::cluster::{Cluster, Options};
use super::docker::{docker, inspect, log_tail};
use anyhow::{Context as _, bail, ensure};
use http_body_util::BodyExt as _;
use hyper_util::rt::TokioIo;
use quorate_core::error::{Code, Kind};
use quorate_core::tls::upstream::Connector;
use quorate_core::types::Name;
use quorate_processes::backlog::Backlog;
use quorate_processes::load::Load;
use quorate_work_queue::machine::{Command, NewJob};
use quorate_work_queue::service::RequestContext;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Size of a data volume: some thousand jobs of the load.
const VOLUME_BYTES: u64 = 48 << 20;

/// Size of a data volume that jobs fill. It has room for a whole segment of the log next to the reserve of the node.
const JOBS_VOLUME_BYTES: u64 = 96 << 20;

/// Memory of a container. An idle node needs about a quarter of it.
pub(super) const MEMORY_BYTES: u64 = 192 << 20;

pub(super) async fn full_disk(images: Images) -> anyhow::Result<String> {
    let options = Options {
        volume_bytes: Some(VOLUME_BYTES),
        // The file that fills the volume is next to the data directory.
        env: vec![(
            "QUORATE_DATA_DIR".to_owned(),
            "/var/lib/quorate/data".to_owned(),
        )],
        ..Options::default()
    };
    let cluster = Cluster::start("quorate-e2e-disk", images.work_queue(), options).await?;
    nearly_full(&cluster).await?;
    let load = Load::start(cluster.queue()?, 3)?;
    load.expect_evictions();
    tokio::time::sleep(Duration::from_secs(1)).await;

    // The disk of the leader is full. The others continue.
    let leader = cluster.wait_leader().await?;
    let one = Ballast::drop_on(&cluster, leader)?;
    wait_for_more(&load, "one disk was full").await?;
    runs(&cluster, leader)?;
    one.lift()?;
    cluster.wait_ready(TIMEOUT).await?;

    // All disks are full. Nothing is acknowledged, and no process ends.
    let all = Cluster::ids()
        .map(|id| Ballast::drop_on(&cluster, id))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let mut last = load.acknowledged();
    let mut quiet = 0;
    for _ in 0..60 {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let now = load.acknowledged();
        quiet = if now == last { quiet + 1 } else { 0 };
        last = now;
        if quiet == 6 {
            break;
        }
    }
    ensure!(
        quiet == 6,
        "requests are acknowledged although every disk is full"
    );
    for id in Cluster::ids() {
        runs(&cluster, id)?;
    }
    for ballast in all {
        ballast.lift()?;
    }
    cluster.wait_ready(TIMEOUT).await?;
    wait_for_more(&load, "there was free space again").await?;
    let outcome = load.finish(TIMEOUT, 4).await?;
    ensure!(outcome.is_good(), "{outcome}");
    Ok(outcome.to_string())
}

/// Checks that new jobs are rejected and reads continue while all disks are nearly full.
async fn nearly_full(cluster: &Cluster) -> anyhow::Result<()> {
    wait_for_response(cluster, "POST", 201).await?;
    let mut all = Vec::new();
    for id in Cluster::ids() {
        let ballast = Ballast::drop_on(cluster, id)?;
        // A node reserves a sixteenth of its volume.
        let file = std::fs::File::options().write(true).open(&ballast.0)?;
        file.set_len(file.metadata()?.len() - VOLUME_BYTES / 24)?;
        all.push(ballast);
    }
    let problem = wait_for_response(cluster, "POST", 507).await?;
    ensure!(problem.contains("storage_full"), "{problem}");
    wait_for_response(cluster, "GET", 200).await?;
    all.into_iter().try_for_each(Ballast::lift)?;
    wait_for_response(cluster, "POST", 201).await.map(drop)
}

/// Repeats a request for the jobs of a queue until its response has this status. Returns the body.
async fn wait_for_response(cluster: &Cluster, method: &str, status: u16) -> anyhow::Result<String> {
    let (api, end) = (cluster.api(1), Instant::now() + TIMEOUT);
    let tls = Connector::open(&cluster.cert_files())?;
    let stream = tokio::net::TcpStream::connect(api).await?;
    let stream = tls
        .secure(&api.ip().to_string(), stream, &[b"http/1.1"])
        .await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    loop {
        let request = http::Request::builder()
            .method(method)
            .uri("/v1/queues/disk/jobs")
            .header("host", api.to_string())
            .header("authorization", cluster.token()?.authorization())
            .header("content-type", "application/json")
            .body(String::from(if method == "GET" {
                ""
            } else {
                r#"{"payload":0}"#
            }))?;
        sender.ready().await?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        let body = String::from_utf8_lossy(&body).into_owned();
        if head.status == status {
            return Ok(body);
        }
        ensure!(
            Instant::now() < end,
            "{method} does not return {status}: {body}"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn wait_for_more(load: &Load, when: &str) -> anyhow::Result<()> {
    let before = load.acknowledged();
    for _ in 0..300 {
        let now = load.acknowledged();
        if now.0 > before.0 + 20 && now.1 > before.1 + 20 {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    bail!("nothing was acknowledged after {when}")
}

fn runs(cluster: &Cluster, id: u64) -> anyhow::Result<()> {
    let name = cluster.container(id);
    let state = inspect(&name, "{{.State.Running}} {{.RestartCount}}")?;
    ensure!(
        state == "true 0",
        "node {id} is not running:\n{}",
        log_tail(&name)
    );
    Ok(())
}

/// A file that fills a volume.
struct Ballast(PathBuf);

impl Ballast {
    fn drop_on(cluster: &Cluster, id: u64) -> anyhow::Result<Self> {
        use std::io::Write as _;
        let volume = cluster.run().named(&format!("data-{id}"));
        let dir = inspect(&volume, "{{.Mountpoint}}")?;
        let path = PathBuf::from(dir).join("ballast");
        let mut file = std::fs::File::create(&path).with_context(|| {
            format!(
                "cannot write {}: this test must run on the host of the engine, as root",
                path.display()
            )
        })?;
        let block = vec![0x55; 64 << 10];
        // Fills the volume block by block, and then byte by byte.
        while file.write_all(&block).is_ok() {}
        while file.write_all(&block[..1]).is_ok() {}
        Ok(Self(path))
    }

    fn lift(self) -> anyhow::Result<()> {
        Ok(std::fs::remove_file(self.0)?)
    }
}

/// Enqueues jobs until the volumes are full, completes all of them, and enqueues more.
pub(super) async fn disk(images: Images) -> anyhow::Result<String> {
    let options = Options {
        volume_bytes: Some(JOBS_VOLUME_BYTES),
        // A limit on the container would include its volume, which is in memory.
        env: vec![("QUORATE_MEMORY_BYTES".to_owned(), MEMORY_BYTES.to_string())],
        ..Options::default()
    };
    let cluster = Cluster::start("quorate-e2e-jobs", images.work_queue(), options).await?;
    let backlog = Backlog::create(cluster.queue()?, "full", 32 << 10).await?;
    let request = |first: u64| first..first + backlog.jobs_per_request();
    let mut jobs = 0;
    let refusal = loop {
        match backlog.fill(request(jobs)).await {
            Ok(()) => jobs = request(jobs).end,
            Err(error) => break error,
        }
    };
    ensure!(refusal.code == Code::StorageFull && jobs > 0, "{refusal}");
    backlog.drain(0..jobs).await?;

    // The nodes keep a completed job for some seconds, and reclaim its space after their next snapshot.
    let end = Instant::now() + TIMEOUT;
    while let Err(error) = backlog.fill(request(jobs)).await {
        let may_pass = error.code == Code::StorageFull && Instant::now() < end;
        ensure!(may_pass, "after all jobs were completed: {error}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    backlog.drain(request(jobs)).await?;
    Cluster::ids().try_for_each(|id| runs(&cluster, id))?;
    Ok(format!("{jobs} jobs, then: {}", refusal.detail))
}

/// Enqueues jobs with the default settings until one is rejected, kills every node near the limit, and does it again. The
/// kernel would end a node that needs more than the memory of its container.
pub(super) async fn memory(images: Images) -> anyhow::Result<String> {
    let options = Options {
        memory_bytes: Some(MEMORY_BYTES),
        ..Options::default()
    };
    let cluster = Cluster::start("quorate-e2e-memory", images.work_queue(), options).await?;
    let service = cluster.queue()?.service();
    let caller = RequestContext {
        timeout: Duration::from_secs(2),
        ..RequestContext::default()
    };
    // Requests of 900 kB. Unlike payloads, labels stay in memory.
    let text = |key: u8| -> Arc<str> { char::from(key).to_string().repeat(1_000).into() };
    let mut job = NewJob::default();
    job.payload = vec![b'x'; 10_000].into();
    job.labels = (b'a'..b'q').map(|key| (text(key), text(key))).collect();
    let command = Command::Enqueue {
        queue: Name::new("full").map_err(|error| anyhow::anyhow!(error))?,
        jobs: vec![job; 21],
    };
    let (mut requests, mut rejections) = (0, Vec::new());
    for round in 0..2 {
        loop {
            match service.execute(&caller, command.clone()).await {
                Ok(_) => requests += 1,
                Err(error) if error.detail.contains("memory") => {
                    ensure!(error.code == Code::OverQuota, "{error}");
                    rejections.push(error.detail);
                    break;
                }
                // A slow host delays a request or changes the leader.
                Err(error) if error.outcome != Kind::Rejected => {}
                Err(error) => bail!("after {requests} requests: {error}"),
            }
        }
        for id in Cluster::ids() {
            let container = cluster.container(id);
            if round == 0 {
                docker(&["kill", &container])?;
                docker(&["start", &container])?;
            }
            cluster.wait_ready(TIMEOUT).await?;
            let state = inspect(&container, "{{.State.Running}} {{.State.OOMKilled}}")?;
            ensure!(state == "true false", "node {id}: {state}");
        }
    }
    Ok(format!("{requests} requests, then: {}", rejections[0]))
}
