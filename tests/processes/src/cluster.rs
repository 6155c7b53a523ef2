//! Runs three nodes of a pattern as separate processes. The links between their peer ports can be disconnected.

use super::link::Link;
use anyhow::{Context as _, bail};
use quorate_core::next_level;
use rustix::process::{Pid, Signal};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Returns the `quorate` binary of this build, which is next to the running one.
///
/// # Errors
/// The binary does not exist.
pub fn binary() -> anyhow::Result<PathBuf> {
    let exe = std::env::current_exe()?;
    let found = exe
        .ancestors()
        .skip(1)
        .take(3)
        .map(|dir| dir.join("quorate"))
        .find(|path| path.is_file());
    found.context(
        "the quorate binary is not built: run cargo build -p quorate with the same profile first",
    )
}

/// A cluster of processes. Dropping it kills them.
#[derive(Debug)]
pub struct Cluster {
    binary: PathBuf,
    pattern: &'static str,
    env: Vec<(&'static str, String)>,
    dir: tempfile::TempDir,
    nodes: BTreeMap<u64, Node>,
    links: BTreeMap<(u64, u64), Link>,
}

#[derive(Debug)]
struct Node {
    api: SocketAddr,
    ops: SocketAddr,
    peer: SocketAddr,
    /// Whether the node runs the next version from its next start on.
    next: bool,
    /// Whether the node finds its cluster through the APIs of the others, and not through a list of peers.
    joins: bool,
    process: Option<Child>,
}

impl Node {
    fn new(next: bool, joins: bool) -> anyhow::Result<Self> {
        Ok(Self {
            api: free_address()?,
            ops: free_address()?,
            peer: free_address()?,
            next,
            joins,
            process: None,
        })
    }
}

pub(super) fn free_address() -> anyhow::Result<SocketAddr> {
    let port = quorate_harness::free_ports(1)?[0];
    Ok((Ipv4Addr::LOCALHOST, port).into())
}

impl Cluster {
    /// Starts `count` nodes of a pattern (`work-queue`, `leader-election`) and waits until they are ready.
    ///
    /// # Errors
    /// A node is not ready within 30 s. The error contains the end of its log.
    pub async fn start(pattern: &'static str, count: u64) -> anyhow::Result<Self> {
        Self::start_with(pattern, count, Vec::new()).await
    }

    /// Does the same with additional settings, as variables.
    ///
    /// # Errors
    /// A node is not ready within 30 s. The error contains the end of its log.
    pub async fn start_with(
        pattern: &'static str,
        count: u64,
        env: Vec<(&'static str, String)>,
    ) -> anyhow::Result<Self> {
        let mut nodes = BTreeMap::new();
        for id in 1..=count {
            nodes.insert(id, Node::new(false, false)?);
        }
        let mut links = BTreeMap::new();
        for from in 1..=count {
            for (to, node) in nodes.iter().filter(|(to, _)| **to != from) {
                links.insert((from, *to), Link::new(node.peer).await?);
            }
        }
        let dir = tempfile::tempdir()?;
        let mut cluster = Self {
            binary: binary()?,
            pattern,
            env,
            dir,
            nodes,
            links,
        };
        for id in 1..=count {
            cluster.start_node(id)?;
        }
        cluster.wait_ready(Duration::from_secs(30)).await?;
        Ok(cluster)
    }

    /// Returns the URLs of the API.
    pub fn urls(&self) -> Vec<String> {
        self.nodes
            .values()
            .map(|node| format!("http://{}", node.api))
            .collect()
    }

    /// Returns the API address of each node.
    pub(super) fn apis(&self) -> impl Iterator<Item = (u64, SocketAddr)> + '_ {
        self.nodes.iter().map(|(id, node)| (*id, node.api))
    }

    /// Returns the program of the nodes.
    pub(super) fn binary(&self) -> &Path {
        &self.binary
    }

    /// Opens the log of the process with this name to append to it.
    pub(super) fn log(&self, name: &str) -> std::io::Result<std::fs::File> {
        std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.dir.path().join(format!("{name}.log")))
    }

    /// Returns the node IDs.
    pub fn ids(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    /// Returns the directory for data and logs.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Starts a stopped node.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn start_node(&mut self, id: u64) -> anyhow::Result<()> {
        let peers: Vec<String> = self
            .nodes
            .iter()
            .map(|(peer, node)| {
                let address = self
                    .links
                    .get(&(id, *peer))
                    .map_or(node.peer, Link::address);
                format!("{peer}={address}")
            })
            .collect();
        let apis = Vec::from_iter(
            self.apis()
                .filter(|(other, _)| *other != id)
                .map(|(_, api)| api.to_string()),
        );
        let log = self.log(&format!("node-{id}"))?;
        let data = self.data_dir(id);
        let node = self.nodes.get_mut(&id).context("no such node")?;
        let mut command = Command::new(&self.binary);
        if node.next {
            command.env(next_level::VARIABLE, "1");
        }
        // Processes with a store find each other through it.
        let has_store = self.env.iter().any(|(name, _)| *name == "QUORATE_STORE");
        match node.joins {
            _ if has_store => &mut command,
            true => command.env("QUORATE_JOIN", apis.join(",")),
            false => command.env("QUORATE_PEERS", peers.join(",")),
        };
        let child = command
            .args(["serve", self.pattern])
            .env("QUORATE_NODE_ID", id.to_string())
            .env("QUORATE_DATA_DIR", data)
            .env("QUORATE_LISTEN", node.api.to_string())
            .env("QUORATE_OPS_LISTEN", node.ops.to_string())
            .env("QUORATE_PEER_LISTEN", node.peer.to_string())
            .env("QUORATE_LOG_FORMAT", "text")
            .envs(self.env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {}", self.binary.display()))?;
        node.process = Some(child);
        Ok(())
    }

    /// Starts another node, which waits to be admitted, with the next version or the current one. Returns its number.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn join(&mut self, next: bool) -> anyhow::Result<u64> {
        let id = self.nodes.len() as u64 + 1;
        self.nodes.insert(id, Node::new(next, true)?);
        self.start_node(id).map(|()| id)
    }

    /// Deletes the data of a stopped node, and starts it so that it waits to be admitted.
    ///
    /// # Errors
    /// The data cannot be deleted, or the process cannot be started.
    pub fn start_empty(&mut self, id: u64) -> anyhow::Result<()> {
        std::fs::remove_dir_all(self.data_dir(id))?;
        self.nodes.get_mut(&id).context("no such node")?.joins = true;
        self.start_node(id)
    }

    /// Returns the address on which a node listens for the others.
    pub fn peer(&self, id: u64) -> String {
        self.nodes
            .get(&id)
            .map(|node| node.peer.to_string())
            .unwrap_or_default()
    }

    /// Waits until a node is not ready for a reason that contains this text.
    ///
    /// # Errors
    /// This does not happen within `timeout`. The error contains the end of its log.
    pub async fn wait_reason(&self, id: u64, text: &str, timeout: Duration) -> anyhow::Result<()> {
        let (ops, begin) = (
            self.nodes.get(&id).context("no such node")?.ops,
            Instant::now(),
        );
        while !get(ops, "/readyz")
            .await
            .is_ok_and(|(_, body)| String::from_utf8_lossy(&body).contains(text))
        {
            if begin.elapsed() > timeout {
                bail!("node {id} does not report {text:?}:\n{}", self.log_tail(id));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Stops a node and starts it with the next version or the current one.
    ///
    /// # Errors
    /// The node does not end within `timeout`, or cannot be started.
    pub async fn upgrade(&mut self, id: u64, next: bool, timeout: Duration) -> anyhow::Result<()> {
        self.stop(id, timeout).await?;
        self.nodes.get_mut(&id).context("no such node")?.next = next;
        self.start_node(id)
    }

    /// Waits until a node ends by itself.
    ///
    /// # Errors
    /// The node does not end within `timeout`.
    pub async fn wait_ended(&mut self, id: u64, timeout: Duration) -> anyhow::Result<()> {
        let node = self.nodes.get_mut(&id).context("no such node")?;
        let process = node.process.as_mut().context("the node does not run")?;
        let deadline = Instant::now() + timeout;
        while process.try_wait()?.is_none() {
            if Instant::now() > deadline {
                bail!("node {id} does not end:\n{}", self.log_tail(id));
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        node.process = None;
        Ok(())
    }

    /// Posts JSON to the API of a node. Returns the status and the response body.
    ///
    /// # Errors
    /// The node does not respond.
    pub async fn post(&self, id: u64, path: &str, json: &str) -> anyhow::Result<(u16, String)> {
        self.request(id, "POST", path, json).await
    }

    /// Does the same with another method.
    ///
    /// # Errors
    /// The node does not respond.
    pub async fn request(
        &self,
        id: u64,
        method: &str,
        path: &str,
        json: &str,
    ) -> anyhow::Result<(u16, String)> {
        let node = self.nodes.get(&id).context("no such node")?;
        let request = hyper::Request::builder()
            .method(method)
            .uri(path)
            .header("content-type", "application/json");
        let (status, body) = send(node.api, request, json.to_owned()).await?;
        Ok((status, String::from_utf8_lossy(&body).into_owned()))
    }

    /// Kills a node at once (SIGKILL).
    pub fn kill(&mut self, id: u64) {
        if let Some(mut process) = self.nodes.get_mut(&id).and_then(|node| node.process.take()) {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Stops a node with SIGTERM and waits for its end.
    ///
    /// # Errors
    /// The node does not end within `timeout`, or its exit code is not 0. The error contains the end of its log.
    pub async fn stop(&mut self, id: u64, timeout: Duration) -> anyhow::Result<()> {
        let node = self.nodes.get_mut(&id).context("no such node")?;
        let mut process = node.process.take().context("the node is not running")?;
        let pid = rustix::process::Pid::from_raw(process.id().cast_signed());
        let pid = pid.context("the node has no process id")?;
        rustix::process::kill_process(pid, rustix::process::Signal::TERM)?;
        let deadline = Instant::now() + timeout;
        let status = loop {
            match process.try_wait()? {
                Some(status) => break status,
                None if Instant::now() > deadline => {
                    let _ = process.kill();
                    bail!("node {id} does not stop:\n{}", self.log_tail(id));
                }
                None => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        };
        if !status.success() {
            bail!("node {id} ends with {status}:\n{}", self.log_tail(id));
        }
        Ok(())
    }

    /// Pauses or resumes a node (SIGSTOP, SIGCONT).
    pub fn pause(&self, id: u64, paused: bool) {
        if let Some(process) = self.nodes.get(&id).and_then(|node| node.process.as_ref()) {
            signal(process, if paused { Signal::STOP } else { Signal::CONT });
        }
    }

    /// Disconnects a node from its peers, or connects it again.
    pub fn cut(&self, id: u64, cut: bool) {
        for ((from, to), link) in &self.links {
            if *from == id || *to == id {
                link.cut(cut);
            }
        }
    }

    /// Returns the leader according to the running nodes. If they differ, returns the newest.
    pub async fn leader(&self) -> Option<u64> {
        let mut votes = BTreeMap::new();
        for node in self.nodes.values().filter(|node| node.process.is_some()) {
            if let Ok(info) = get_json(node.api, "/v1/info").await
                && let Some(leader) = info
                    .pointer("/leader/node_id")
                    .and_then(serde_json::Value::as_u64)
            {
                *votes.entry(leader).or_insert(0_u32) += 1;
            }
        }
        votes
            .into_iter()
            .max_by_key(|(_, votes)| *votes)
            .map(|(leader, _)| leader)
    }

    /// Waits until every started node is ready.
    ///
    /// # Errors
    /// A node is not ready within `timeout`. The error contains the end of its log.
    pub async fn wait_ready(&self, timeout: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + timeout;
        for (id, _) in self.nodes.iter().filter(|(_, node)| node.process.is_some()) {
            let left = deadline.saturating_duration_since(Instant::now());
            self.wait_node_ready(*id, left).await?;
        }
        Ok(())
    }

    /// Does the same for one node.
    pub(super) async fn wait_node_ready(&self, id: u64, timeout: Duration) -> anyhow::Result<()> {
        let ops = self.nodes.get(&id).context("no such node")?.ops;
        let deadline = Instant::now() + timeout;
        while !is_ready(ops).await {
            if Instant::now() > deadline {
                let logs = self.nodes.keys().map(|id| self.log_tail(*id));
                let logs = logs.collect::<Vec<_>>().join("\n");
                bail!("node {id} is not ready; the ends of all logs:\n{logs}");
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Returns the memory that a running node has allocated, in KiB.
    ///
    /// # Errors
    /// The node does not run.
    pub fn memory_kib(&self, id: u64) -> anyhow::Result<u64> {
        self.status_kib(id, "RssAnon:")
    }

    /// Returns the highest resident memory of a running node since its start, in KiB.
    pub(super) fn peak_memory_kib(&self, id: u64) -> anyhow::Result<u64> {
        self.status_kib(id, "VmHWM:")
    }

    fn status_kib(&self, id: u64, field: &str) -> anyhow::Result<u64> {
        let process = self.nodes.get(&id).and_then(|node| node.process.as_ref());
        let process = process.context("the node does not run")?;
        let status = std::fs::read_to_string(format!("/proc/{}/status", process.id()))?;
        let kib = status
            .lines()
            .find_map(|line| line.strip_prefix(field)?.strip_suffix("kB"));
        let kib = kib.with_context(|| format!("node {id} has ended:\n{}", self.log_tail(id)))?;
        Ok(kib.trim().parse()?)
    }

    /// Returns the value of a metric without labels, or 0 if the node has not set it.
    ///
    /// # Errors
    /// The node does not respond.
    pub async fn metric(&self, id: u64, name: &str) -> anyhow::Result<u64> {
        let ops = self.nodes.get(&id).context("no such node")?.ops;
        let (_, body) = send(ops, hyper::Request::get("/metrics"), String::new()).await?;
        let text = String::from_utf8_lossy(&body);
        let mut lines = text.lines();
        let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        Ok(value.unwrap_or("0").parse()?)
    }

    /// Returns the files of values of a node, with their sizes in bytes.
    ///
    /// # Errors
    /// Its data directory cannot be read.
    pub fn value_files(&self, id: u64) -> std::io::Result<BTreeMap<PathBuf, u64>> {
        let files = std::fs::read_dir(self.data_dir(id))?.flatten();
        let files = files.filter(|file| file.file_name().to_string_lossy().starts_with("values-"));
        // The node may remove a file meanwhile.
        let sizes = files.filter_map(|file| Some((file.path(), file.metadata().ok()?.len())));
        Ok(sizes.collect())
    }

    fn data_dir(&self, id: u64) -> PathBuf {
        self.dir.path().join(format!("data-{id}"))
    }

    /// Returns the end of the log of a node.
    pub fn log_tail(&self, id: u64) -> String {
        let text = std::fs::read_to_string(self.dir.path().join(format!("node-{id}.log")))
            .unwrap_or_default();
        let lines: Vec<&str> = text.lines().rev().take(20).collect();
        lines.into_iter().rev().collect::<Vec<_>>().join("\n")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for id in self.ids() {
            self.kill(id);
        }
    }
}

/// Sends a signal to a process that was not reaped yet.
pub(super) fn signal(process: &Child, signal: Signal) {
    if let Some(pid) = Pid::from_raw(process.id().cast_signed()) {
        let _ = rustix::process::kill_process(pid, signal);
    }
}

async fn is_ready(ops: SocketAddr) -> bool {
    get(ops, "/readyz")
        .await
        .is_ok_and(|(status, _)| status == 200)
}

pub(super) async fn get_json(at: SocketAddr, path: &str) -> anyhow::Result<serde_json::Value> {
    let (_, body) = get(at, path).await?;
    Ok(serde_json::from_slice(&body)?)
}

/// Sends a GET request over a new connection, with a timeout of one second.
pub(super) async fn get(at: SocketAddr, path: &str) -> anyhow::Result<(u16, bytes::Bytes)> {
    let request = send(at, hyper::Request::get(path), String::new());
    tokio::time::timeout(Duration::from_secs(1), request).await?
}

async fn send(
    at: SocketAddr,
    request: hyper::http::request::Builder,
    body: String,
) -> anyhow::Result<(u16, bytes::Bytes)> {
    use http_body_util::BodyExt as _;
    let stream = tokio::net::TcpStream::connect(at).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(hyper_util::rt::TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let request = request.header("host", "localhost").body(body)?;
    let response = sender.send_request(request).await?;
    let status = response.status().as_u16();
    Ok((status, response.into_body().collect().await?.to_bytes()))
}
