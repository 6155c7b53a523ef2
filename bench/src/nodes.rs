//! The cluster under load: `quorate serve …` as separate processes on free loopback ports, with data on disk.

use crate::{NodeReport, Server, Usage, clean_command, free_ports, temp_dir};
use anyhow::{Context as _, Result, bail};
use quorate_core::runtime::healthcheck;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Time limit for the bootstrap of a cluster and for the restart of a killed node.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest pause between two checks of a node.
const POLL: Duration = Duration::from_millis(20);
/// Time limit for one response of a server on this host.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Ports of one node: API, ops, peers.
const PORTS: usize = 3;

/// Returns the path of the `quorate` program, which is installed next to this one.
///
/// # Errors
/// The program does not exist.
pub(crate) fn quorate() -> Result<PathBuf> {
    let path = std::env::current_exe()?.with_file_name("quorate");
    if !path.is_file() {
        bail!(
            "{} does not exist; `cargo build --release` builds it",
            path.display()
        );
    }
    Ok(path)
}

struct Node {
    server: Server,
    api: SocketAddr,
    ops: SocketAddr,
}

/// A running cluster. Its processes are killed and its data is removed on drop.
pub(crate) struct Nodes {
    // The fields are dropped in this order.
    nodes: Vec<Node>,
    data: TempDir,
}

impl Nodes {
    /// Starts `count` nodes with additional environment variables, and waits until all are ready.
    pub(crate) async fn start(
        pattern: &str,
        count: u32,
        data_dir: Option<&Path>,
        variables: &[(&str, String)],
    ) -> Result<Self> {
        Self::start_program(&quorate()?, pattern, count, data_dir, variables).await
    }

    /// Does the same with any build of `quorate`.
    pub(crate) async fn start_program(
        program: &Path,
        pattern: &str,
        count: u32,
        data_dir: Option<&Path>,
        variables: &[(&str, String)],
    ) -> Result<Self> {
        let data = temp_dir(data_dir, "quorate-bench-").context("cannot create --data-dir")?;
        let count = count as usize;
        let ports = free_ports(count * PORTS)?;
        let local = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let peers: Vec<String> = (0..count)
            .map(|index| format!("{}={}", index + 1, local(ports[index * PORTS + 2])))
            .collect();
        // Processes with a store find each other through it.
        let has_store = variables.iter().any(|(name, _)| *name == "QUORATE_STORE");

        let mut nodes = Vec::with_capacity(count);
        for (index, ports) in ports.chunks_exact(PORTS).enumerate() {
            let name = format!("node-{}", index + 1);
            let (api, ops, peer) = (local(ports[0]), local(ports[1]), local(ports[2]));
            let mut command = clean_command(program);
            command
                .args(["serve", pattern])
                .env("QUORATE_LISTEN", api.to_string())
                .env("QUORATE_OPS_LISTEN", ops.to_string())
                .env("QUORATE_DATA_DIR", data.path().join(&name))
                .env("QUORATE_LOG_FORMAT", "text")
                .env("RUST_LOG", "warn")
                .env("NO_COLOR", "1")
                .envs(variables.iter().cloned());
            if count > 1 {
                command.env("QUORATE_PEER_LISTEN", peer.to_string());
            }
            if !has_store {
                command.env("QUORATE_NODE_ID", (index + 1).to_string());
                command.envs((count > 1).then(|| ("QUORATE_PEERS", peers.join(","))));
            }
            let log = data.path().join(format!("{name}.log"));
            let server = Server::start(&name, command, log)?;
            nodes.push(Node { server, api, ops });
        }
        let mut nodes = Self { nodes, data };
        nodes.wait_ready().await?;
        Ok(nodes)
    }

    /// Returns the API address of each node.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.api).collect()
    }

    /// Returns the API addresses, separated by commas.
    pub(crate) fn servers(&self) -> String {
        let addresses: Vec<String> = self.nodes.iter().map(|node| node.api.to_string()).collect();
        addresses.join(",")
    }

    /// Returns the data directory of a node.
    pub(crate) fn data_dir(&self, index: usize) -> PathBuf {
        self.data.path().join(self.nodes[index].server.name())
    }

    /// Returns the resources that each node uses, without a request to it.
    pub(crate) fn usage(&self) -> Vec<Usage> {
        self.nodes.iter().map(|node| node.server.usage()).collect()
    }

    /// Returns the highest resident memory that any node has had, in bytes.
    pub(crate) fn peak_rss_bytes(&self) -> u64 {
        let peaks = self.nodes.iter().map(|node| node.server.peak_rss_bytes());
        peaks.max().unwrap_or(0)
    }

    /// Returns the size of the largest data directory, in bytes.
    pub(crate) fn disk_bytes(&self) -> Result<u64> {
        let mut largest = 0;
        for index in 0..self.nodes.len() {
            let files = std::fs::read_dir(self.data_dir(index))?.flatten();
            // The node may remove a file meanwhile.
            let sizes = files.filter_map(|file| Some(file.metadata().ok()?.len()));
            largest = sizes.sum::<u64>().max(largest);
        }
        Ok(largest)
    }

    /// Returns the highest value that a gauge has on any node, or 0.
    pub(crate) async fn highest(&self, gauge: &str) -> u64 {
        let mut highest = 0;
        for node in &self.nodes {
            highest = highest.max(counter(&metrics_of(node).await, gauge).unwrap_or(0));
        }
        highest
    }

    /// Waits for `time`, and returns the share of one core that the busiest node used meanwhile, in percent.
    pub(crate) async fn cpu_percent(&self, time: Duration) -> f64 {
        let (before, start) = (self.usage(), Instant::now());
        tokio::time::sleep(time).await;
        let usage = self.usage().into_iter().zip(before);
        let seconds = usage.map(|(after, before)| after.cpu_seconds - before.cpu_seconds);
        100.0 * seconds.fold(0.0, f64::max) / start.elapsed().as_secs_f64()
    }

    /// Waits until every node is ready. Fails with the log of a node that exits.
    pub(crate) async fn wait_ready(&mut self) -> Result<()> {
        let start = Instant::now();
        let deadline = start + READY_TIMEOUT;
        for node in &mut self.nodes {
            loop {
                node.server.check()?;
                let reason = match get(node.ops, "/readyz").await {
                    Ok((200, _)) => break,
                    Ok((_, body)) => body,
                    Err(error) => error.to_string(),
                };
                if Instant::now() > deadline {
                    bail!(
                        "{} is not ready after {READY_TIMEOUT:?}: {reason}; its log ends with:\n{}",
                        node.server.name(),
                        node.server.log_tail()
                    );
                }
                // Short pauses at first keep the error of a measured start small.
                tokio::time::sleep(POLL.min(start.elapsed() / 20)).await;
            }
        }
        Ok(())
    }

    /// Returns the index of the node that a majority of the nodes names as the leader.
    pub(crate) async fn leader(&self) -> Result<usize> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            let mut views = Vec::with_capacity(self.nodes.len());
            for node in &self.nodes {
                views.push(id_and_leader(node).await);
            }
            let votes = |id: u64| views.iter().flatten().filter(|it| it.1 == id).count();
            let leads =
                |view: &Option<(u64, u64)>| view.is_some_and(|(id, _)| votes(id) * 2 > views.len());
            if let Some(leader) = views.iter().position(leads) {
                return Ok(leader);
            }
            if Instant::now() > deadline {
                bail!("no majority of the nodes names the same leader");
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, index: usize) -> Result<()> {
        Ok(self.nodes[index].server.kill()?)
    }

    /// Restarts a killed node.
    pub(crate) fn restart(&mut self, index: usize) -> Result<()> {
        Ok(self.nodes[index].server.restart()?)
    }

    /// Kills all nodes with SIGKILL and starts them again. Returns the instant at which none was running.
    pub(crate) fn restart_all(&mut self) -> Result<Instant> {
        (0..self.nodes.len()).try_for_each(|index| self.kill(index))?;
        let killed = Instant::now();
        (0..self.nodes.len()).try_for_each(|index| self.restart(index))?;
        Ok(killed)
    }

    /// Returns the resources that each node used. The counters start at zero when a node is restarted.
    pub(crate) async fn reports(&self) -> Vec<NodeReport> {
        let mut reports = Vec::with_capacity(self.nodes.len());
        for node in &self.nodes {
            let metrics = metrics_of(node).await;
            reports.push(NodeReport {
                syncs: counter(&metrics, "quorate_log_syncs_total"),
                entries: counter(&metrics, "quorate_log_entries_total"),
                operations: counter(&metrics, "quorate_operations_total"),
                ..NodeReport::of(&node.server)
            });
        }
        reports
    }
}

/// Returns the metrics of a node, which are empty if it does not respond.
async fn metrics_of(node: &Node) -> String {
    match get(node.ops, "/metrics").await {
        Ok((200, body)) => body,
        _ => String::new(),
    }
}

/// Returns the ID of a node, which is random with a store, and the ID of the node that it names as the leader.
async fn id_and_leader(node: &Node) -> Option<(u64, u64)> {
    let (_, body) = get(node.api, "/v1/info").await.ok()?;
    let info: serde_json::Value = serde_json::from_str(&body).ok()?;
    let leader = info["leader"]["node_id"].as_u64();
    info["node_id"].as_u64().zip(leader)
}

/// Sends a GET request on a thread that may block, so that the load continues.
pub(crate) async fn get(address: SocketAddr, path: &'static str) -> std::io::Result<(u16, String)> {
    tokio::task::spawn_blocking(move || healthcheck::get(address, path, RESPONSE_TIMEOUT))
        .await
        .map_err(std::io::Error::other)?
}

/// Returns the sum of a Prometheus counter over all its label sets, or `None` if the server does not have it.
fn counter(metrics: &str, name: &str) -> Option<u64> {
    let mut sum = None;
    for line in metrics.lines() {
        let Some(rest) = line.strip_prefix(name) else {
            continue;
        };
        let value = match rest.as_bytes().first() {
            Some(b' ') => rest,
            // A label value may contain spaces and brackets. The number follows the last bracket.
            Some(b'{') => &rest[rest.rfind('}')? + 1..],
            _ => continue,
        };
        let value: f64 = value.split_ascii_whitespace().next()?.parse().ok()?;
        sum = Some(sum.unwrap_or(0) + value as u64);
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_summed_over_labels_and_not_mixed_with_longer_names() {
        let text = "# TYPE a_total counter\na_total{group=\"0 } x\"} 40\na_total{group=\"1\"} 2 1700000000\n\
                    a_total_more 7\nb_total 1e3\n";
        assert_eq!(counter(text, "a_total"), Some(42));
        assert_eq!(counter(text, "b_total"), Some(1000));
        assert_eq!(counter(text, "c_total"), None);
    }
}
