//! Restarts all nodes one after the other, as an update of the image does.

use super::Images;
use super::cluster::{Cluster, Options};
use super::docker::{docker, inspect, log_tail};
use anyhow::ensure;
use quorate_processes::load::Load;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The volumes are in memory. On the disk of this host, the output of a compiler can stall the syncs of all three nodes for seconds,
/// and requests then fail without any restart.
const VOLUME_BYTES: u64 = 512 << 20;

pub(super) async fn restart(images: Images) -> anyhow::Result<String> {
    let options = Options {
        volume_bytes: Some(VOLUME_BYTES),
        // The value of the Helm chart.
        env: vec![("QUORATE_RAFT_TIMEOUT_MS".to_owned(), "1000".to_owned())],
        ..Options::default()
    };
    let cluster = Cluster::start("quorate-e2e-rolling", images.work_queue(), options).await?;
    keep_volumes(&cluster, &images.work_queue().1)?;
    let load = Load::start(cluster.queue()?, 2)?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let mut stops = Vec::new();
    let mut restarted = 0;
    for id in Cluster::ids() {
        let name = cluster.container(id);
        let begin = std::time::Instant::now();
        docker(&["stop", "-t", "20", &name])?;
        stops.push(begin.elapsed());
        let exit = inspect(&name, "{{.State.ExitCode}}")?;
        ensure!(exit == "0", "node {id} exits {exit}:\n{}", log_tail(&name));
        docker(&["start", &name])?;
        // The next node stops only when this one is ready, as in a StatefulSet.
        cluster.wait_ready(TIMEOUT).await?;
        restarted += 1;
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    let outcome = load.finish(TIMEOUT, restarted).await?;
    ensure!(outcome.is_good(), "{outcome}");
    ensure!(
        outcome.failed + outcome.failed_leases == 0,
        "{} operations and {} lease requests failed at the client, the last with: {}\n{}",
        outcome.failed,
        outcome.failed_leases,
        outcome.failure,
        String::from_iter(Cluster::ids().map(|id| log_tail(&cluster.container(id))))
    );
    let longest = stops.iter().max().copied().unwrap_or_default();
    Ok(format!(
        "{outcome}; longest stop {} ms",
        longest.as_millis()
    ))
}

/// Starts an idle container that mounts all volumes. A volume in memory loses its files when its last container stops.
fn keep_volumes(cluster: &Cluster, image: &str) -> anyhow::Result<()> {
    let run = cluster.run();
    let volumes =
        Cluster::ids().map(|id| format!("--volume={}:/{id}:ro", run.named(&format!("data-{id}"))));
    let (label, volumes) = (run.label(), Vec::from_iter(volumes));
    let mut arguments = vec!["run", "--detach", "--network", "none", "--label", &label];
    arguments.extend(volumes.iter().map(String::as_str));
    arguments.push(image);
    docker(&arguments).map(drop)
}
