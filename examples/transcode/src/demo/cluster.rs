//! Three queue nodes and three workers, as separate processes on this host.

use super::QUEUE;
use super::ports::Ports;
use super::process::{Process, Recipe};
use crate::ffmpeg::tether;
use anyhow::{Context as _, anyhow, bail};
use quorate_core::runtime::healthcheck;
use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Number of replicas. Three tolerate the loss of one.
pub const NODES: usize = 3;
/// How often the nodes are started again with new ports if another process has taken one of them.
const STARTS: usize = 5;
/// How long nodes may take to elect a leader and to be ready.
const READY: Duration = Duration::from_secs(30);
/// Between two looks.
const INTERVAL: Duration = Duration::from_millis(50);
/// How long processes may take to end when they are asked to.
const GRACE: Duration = Duration::from_secs(5);

/// The programs and directories of the demo.
#[derive(Clone, Debug)]
pub struct Site {
    /// The program of the nodes and workers: `quorate`, or `transcode` itself.
    pub quorate: PathBuf,
    /// The `transcode` binary.
    pub transcode: PathBuf,
    /// Contains all files of the demo.
    pub dir: PathBuf,
    /// The URL of the database with the log of the queue. Without one, the nodes replicate the log.
    pub store: Option<String>,
}

impl Site {
    /// Returns the site in `dir`. Without a `quorate` binary, this program runs the nodes and workers.
    pub fn new(dir: &Path, quorate: Option<&Path>) -> anyhow::Result<Self> {
        let transcode = tether::this_binary()?;
        let quorate = quorate.unwrap_or(&transcode);
        if !quorate.is_file() {
            bail!(
                "{} does not exist; build it with: cargo build --release -p quorate",
                quorate.display()
            );
        }
        Ok(Self {
            quorate: std::path::absolute(quorate)?,
            transcode,
            dir: dir.canonicalize()?,
            store: None,
        })
    }

    /// Returns the directory for logs.
    pub fn logs(&self) -> PathBuf {
        self.dir.join("logs")
    }

    /// The address of the blob store.
    pub fn blobs(&self) -> String {
        format!("file://{}", self.dir.join("blobs").display())
    }

    /// Removes the files of an earlier demo, except its film.
    pub fn clear(&self) -> anyhow::Result<()> {
        for name in ["nodes", "blobs", "work", "logs"] {
            let dir = self.dir.join(name);
            match fs::remove_dir_all(&dir) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(error).with_context(|| format!("cannot remove {}", dir.display()));
                }
                _ => {}
            }
            fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        }
        Ok(())
    }
}

/// One queue node.
pub struct Node {
    /// The process.
    pub process: Process,
    /// Node ID, from 1. With a store, it is random and changes at each start.
    pub id: u64,
    api: u16,
    ops: u16,
}

/// The running processes.
pub struct Cluster {
    site: Site,
    ports: Ports,
    /// The queue nodes.
    pub nodes: Vec<Node>,
    /// The workers.
    pub workers: Vec<Process>,
}

impl Cluster {
    /// Starts the nodes and waits until all are ready.
    pub async fn start(site: &Site) -> anyhow::Result<Self> {
        let mut ports = Ports::default();
        for _ in 1..STARTS {
            match Self::try_start(site, &mut ports).await {
                Err(error) if port_was_taken(site) => {
                    // Another process took a port. The next attempt uses other ports.
                    drop(error);
                    site.clear()?;
                }
                started => {
                    let nodes = started?;
                    return Ok(Self {
                        site: site.clone(),
                        ports,
                        nodes,
                        workers: Vec::new(),
                    });
                }
            }
        }
        bail!("other processes took the ports of the nodes several times; try again")
    }

    async fn try_start(site: &Site, ports: &mut Ports) -> anyhow::Result<Vec<Node>> {
        let mut addresses = Vec::new();
        for _ in 0..NODES {
            addresses.push((ports.pick()?, ports.pick()?, ports.pick()?));
        }
        let peers: Vec<String> = addresses
            .iter()
            .zip(1..)
            .map(|((_, _, peer), id)| format!("{id}=127.0.0.1:{peer}"))
            .collect();
        let peers = peers.join(",");
        let mut nodes = Vec::new();
        for ((api, ops, peer), id) in addresses.into_iter().zip(1_u64..) {
            let name = format!("node-{id}");
            let local = |port| format!("127.0.0.1:{port}");
            let mut recipe = Recipe {
                program: site.quorate.clone(),
                args: match site.quorate == site.transcode {
                    true => vec!["serve".into()],
                    false => vec!["serve".into(), "work-queue".into()],
                },
                env: environment([
                    (
                        "QUORATE_DATA_DIR",
                        path(&site.dir.join("nodes").join(&name)),
                    ),
                    ("QUORATE_LISTEN", local(api)),
                    ("QUORATE_OPS_LISTEN", local(ops)),
                    ("QUORATE_PEER_LISTEN", local(peer)),
                ]),
                log: site.logs().join(format!("{name}.log")),
                name,
            };
            recipe.env.extend(match &site.store {
                Some(url) => environment([("QUORATE_STORE", url.clone())]),
                None => environment([
                    ("QUORATE_NODE_ID", id.to_string()),
                    ("QUORATE_PEERS", peers.clone()),
                ]),
            });
            nodes.push(Node {
                process: recipe.start()?,
                id,
                api,
                ops,
            });
        }
        for node in &mut nodes {
            node.wait_ready().await?;
        }
        Ok(nodes)
    }

    /// Starts a further worker, which runs one job at a time.
    pub fn start_worker(&mut self) -> anyhow::Result<()> {
        self.start_worker_with(BTreeMap::new())
    }

    /// Starts a further worker with additional environment variables.
    pub(super) fn start_worker_with(
        &mut self,
        env: BTreeMap<String, String>,
    ) -> anyhow::Result<()> {
        let name = format!("worker-{}", self.workers.len() + 1);
        let mut recipe = Recipe {
            program: self.site.quorate.clone(),
            args: [
                "work",
                QUEUE,
                "--name",
                &name,
                "--work-dir",
                &path(&self.site.dir.join("work/jobs")),
                "--progress-total",
                "/frames",
                "--",
                &path(&self.site.transcode),
                "item",
            ]
            .map(str::to_owned)
            .to_vec(),
            env: environment([
                ("QUORATE_SERVERS", self.servers().join(",")),
                ("QUORATE_BLOBS", self.site.blobs()),
                (
                    "QUORATE_OPS_LISTEN",
                    format!("127.0.0.1:{}", self.ports.pick()?),
                ),
            ]),
            log: self.site.logs().join(format!("{name}.log")),
            name,
        };
        recipe.env.extend(env);
        self.workers.push(recipe.start()?);
        Ok(())
    }

    /// Addresses of the API.
    pub fn servers(&self) -> Vec<String> {
        self.nodes
            .iter()
            .map(|node| format!("http://127.0.0.1:{}", node.api))
            .collect()
    }

    /// Fails if a process that should run does not.
    pub fn check(&mut self) -> anyhow::Result<()> {
        let nodes = self.nodes.iter_mut().map(|node| &mut node.process);
        nodes.chain(&mut self.workers).try_for_each(Process::check)
    }

    /// Returns the leader, according to the first node that responds.
    pub async fn leader(&mut self) -> anyhow::Result<&mut Node> {
        let end = Instant::now() + READY;
        let id = loop {
            let mut said = None;
            for node in &self.nodes {
                if let Some(leader) = node.info().await.ok().and_then(|info| info.leader) {
                    said = Some(leader.node_id);
                    break;
                }
            }
            match said {
                Some(id) => break id,
                None if Instant::now() > end => bail!("no node knows a leader"),
                None => tokio::time::sleep(INTERVAL).await,
            }
        };
        self.nodes
            .iter_mut()
            .find(|node| node.id == id)
            .ok_or_else(|| anyhow!("the leader is node {id}, which does not belong to this demo"))
    }

    /// Returns the role of the node that leads, for the output.
    pub fn leader_role(&self) -> &'static str {
        match self.site.store {
            Some(_) => "the owner of the log",
            None => "the queue's leader",
        }
    }

    /// Stops the workers, and then the nodes.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        for worker in &mut self.workers {
            worker.stop(GRACE).await?;
        }
        for node in &mut self.nodes {
            node.process.stop(GRACE).await?;
        }
        Ok(())
    }
}

impl Node {
    /// Waits until the node is ready, and reads its ID.
    pub async fn wait_ready(&mut self) -> anyhow::Result<()> {
        let end = Instant::now() + READY;
        loop {
            self.process.check()?;
            let answer = get(self.ops, "/readyz").await;
            match answer {
                Ok((200, _)) => {
                    self.id = self.info().await?.node_id.unwrap_or(self.id);
                    return Ok(());
                }
                _ if Instant::now() < end => tokio::time::sleep(INTERVAL).await,
                Ok((status, body)) => bail!(
                    "{} is not ready after {READY:?}: {status} {}; its log: {}",
                    self.process.name(),
                    body.trim(),
                    self.process.log().display()
                ),
                Err(error) => {
                    return Err(error).context(format!(
                        "{} is not ready after {READY:?}; its log: {}",
                        self.process.name(),
                        self.process.log().display()
                    ));
                }
            }
        }
    }

    async fn info(&self) -> anyhow::Result<Info> {
        let (_, body) = get(self.api, "/v1/info").await?;
        Ok(serde_json::from_str(&body)?)
    }
}

/// Sends a `GET` request to a port of this host. Returns the status and the body.
async fn get(port: u16, path: &'static str) -> anyhow::Result<(u16, String)> {
    const TIMEOUT: Duration = Duration::from_secs(2);
    let address = (Ipv4Addr::LOCALHOST, port).into();
    let response = tokio::task::spawn_blocking(move || healthcheck::get(address, path, TIMEOUT));
    let response = response.await?;
    response.with_context(|| format!("no response from port {port}"))
}

/// The response to `GET /v1/info`.
#[derive(serde::Deserialize)]
struct Info {
    node_id: Option<u64>,
    leader: Option<Leader>,
}

#[derive(serde::Deserialize)]
struct Leader {
    node_id: u64,
}

fn environment<const N: usize>(pairs: [(&str, String); N]) -> BTreeMap<String, String> {
    pairs
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

fn path(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Whether the log of a node reports that its port is in use.
fn port_was_taken(site: &Site) -> bool {
    (1..=NODES).any(|id| {
        let log = site.logs().join(format!("node-{id}.log"));
        fs::read_to_string(log).is_ok_and(|text| text.contains("in use"))
    })
}
