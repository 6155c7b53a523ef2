//! Starts and stops a node: its data directory, its peer listener, the bootstrap of the cluster, its threads and its tasks.

use super::any_disk::AnyDisk;
use super::backup::{Backups, Scheduler};
use super::config::{Config, StartError};
use super::data_dir;
use super::driver::DriverInput;
use super::embedded::{self, Embedding};
use super::examine::Examiner;
use super::handle::{Node, REQUESTS_MAX, Shared, StopOnDrop};
use super::launch::{self, OpenedDataDir};
use super::mailbox::Mailbox;
use super::peers::{self, ClusterMembership, Peers};
use super::status::{NodeState, NodeStatus};
use crate::background;
use crate::clock;
use crate::lock;
use crate::log::values::{Sizes, ValueFiles};
use crate::log::{self, Disk as _, Identity, Log, MemDisk};
use crate::machine::StateMachine;
use crate::memory;
use crate::replica::{Input, LEVEL_FIRST, Member, Role};
use crate::standalone::MEMORY_BYTES;
use crate::tls::peer::PeerTls;
use crate::types::{DiskId, NodeId};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, broadcast, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

/// The limit on inputs that wait for the driver: all requests, and as many messages from peers.
const MAILBOX_MAX: usize = 2 * REQUESTS_MAX;

/// The number of event batches by which an observer can fall behind before it misses some. Each turn of the driver sends at most
/// one batch.
const EVENTS_MAX: usize = 4096;

/// The minimum memory of a node in bytes. With less, the limits that depend on it would reject large requests.
const MEMORY_BYTES_MIN: u64 = 64 << 20;

/// The limit on the duration of the leadership transfer in a graceful shutdown.
const TRANSFER_MAX: Duration = Duration::from_millis(500);

/// The minimum and the maximum time for which a former leader keeps responding during its shutdown, so that its peers can learn
/// who the new leader is.
const LAST_RESPONSES_MIN: Duration = Duration::from_millis(100);
const LAST_RESPONSES_MAX: Duration = Duration::from_secs(1);

/// The time for which a shutdown waits for connections and disk operations to end. They usually end immediately, but reading a
/// large snapshot can take longer.
pub(super) const TASKS_MAX: Duration = Duration::from_secs(10);

impl<M: StateMachine> Node<M> {
    /// Starts a node on the [`background`] runtime. Returns when its data directory is verified and its peer port is bound.
    /// [`Node::status`] reports its progress from then on. If the clock of tokio is paused, the node runs in virtual time.
    ///
    /// # Errors
    /// The configuration contradicts itself, the port is in use, or the data directory cannot be used.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        config.check()?;
        if clock::tokio_is_paused() {
            clock::use_tokio_time();
        }
        let started = background::spawn(async move {
            let tasks = TaskTracker::new();
            let disk = match &config.data_dir {
                Some(dir) => AnyDisk::Real(data_dir::open(dir, &tasks).await?),
                None => AnyDisk::Memory(MemDisk::default()),
            };
            start_on(config, disk, tasks).await
        });
        AbortOnDropHandle::new(started)
            .await
            .map_err(|error| StartError::Thread(error.into()))?
    }

    /// Starts a node on the current runtime, with a disk that a simulation keeps for the next start.
    ///
    /// # Errors
    /// The content of the disk cannot be used.
    pub async fn start_on(config: Config, disk: MemDisk) -> Result<Self, StartError> {
        start_on(config, AnyDisk::Memory(disk), TaskTracker::new()).await
    }

    /// Shuts the node down gracefully: it transfers its leadership, finishes the requests in flight and closes the log. The
    /// directory and the peer port are then free for the next start.
    pub async fn shutdown(&self) {
        Box::pin(self.wait_until_spare()).await;
        self.shared.embedding.close_apis().await;
        self.transfer_leadership().await;
        let shared = &self.shared;
        shared.stop();
        // The tasks must end before the threads are joined, because an interrupted bootstrap can still use the data directory and
        // start the threads.
        shared.tasks.close();
        if timeout(TASKS_MAX, shared.tasks.wait()).await.is_err() {
            tracing::warn!("some connections of peers or disk operations have not ended");
        }
        let threads = std::mem::take(&mut *lock(&shared.threads));
        // The driver has closed the mailboxes of the threads.
        let joined = tokio::task::spawn_blocking(move || {
            for thread in threads {
                let _ = thread.join();
            }
        });
        let _ = joined.await;
        shared.end(NodeState::Stopped, "stopped");
    }

    async fn transfer_leadership(&self) {
        let mut status = self.status();
        let node = self.shared.node();
        let leads = status.borrow().replica.leader == Some(node);
        let is_alone = self.shared.peers.members().nodes(Role::votes).eq([node]);
        // The owner of a store completes its append, so that its callers learn their outcome.
        if !leads || (is_alone && self.shared.store.is_none()) {
            return;
        }
        let transfer = DriverInput::Input(Input::Transfer);
        self.shared.mailbox.push(transfer);
        let has_new_leader = status.wait_for(|status| status.replica.leader != Some(node));
        let _ = timeout(TRANSFER_MAX, has_new_leader).await;
        // The new leader commits or discards the commands in flight, and their callers then receive the outcome. Peers that still
        // send requests to this node are rejected and switch to the new leader.
        let start = Instant::now();
        let is_idle = || self.shared.permits.available_permits() == REQUESTS_MAX;
        while start.elapsed() < LAST_RESPONSES_MIN
            || (!is_idle() && start.elapsed() < LAST_RESPONSES_MAX)
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

impl<M: StateMachine> Shared<M> {
    pub(super) fn end(&self, state: NodeState, reason: &str) {
        self.status.send_modify(|status| status.end(state, reason));
    }

    pub(super) fn fail(&self, reason: &str) {
        tracing::error!(reason, "fatal error, this node stops");
        self.end(NodeState::Failed, reason);
    }
}

async fn start_on<M: StateMachine>(
    config: Config,
    disk: AnyDisk,
    tasks: TaskTracker,
) -> Result<Node<M>, StartError> {
    let number = config.node;
    let memory_bytes = memory_bytes(&config)?;
    let segment_bytes = config.segment_bytes;
    let opening = move || open(disk, number, M::NAME, memory_bytes, segment_bytes);
    let opened = blocking(&tasks, opening).await?;
    let is_member = opened.identity.cluster.is_some();
    if !is_member && config.join.is_none() {
        config.check_bootstrap()?;
    }
    let parts = Parts::open(&config, number, tasks)?;
    let me = Member {
        peer: config.address(number).cloned().unwrap_or_default(),
        ..Member::voter(number, opened.identity.disk)
    };
    let mut membership = ClusterMembership {
        restored: opened.recovered.snapshot.as_ref().map(|meta| meta.cluster),
        initial_peers: config.peers.keys().copied().collect(),
        ..ClusterMembership::new::<M>(me, memory_bytes)
    };
    // The stored members count only if the identity names a cluster. An interrupted bootstrap can leave members without one.
    if let Some(cluster) = opened.identity.cluster {
        let recovered = &opened.recovered;
        let members = recovered
            .snapshot
            .as_ref()
            .map_or(&recovered.boot.members, |meta| &meta.members);
        membership.enter(cluster, members.clone());
    }
    // Dropping it stops the tasks if the start fails.
    let node = parts.assemble(&config, membership, &opened.values, None)?;
    let (shared, internal) = (&node.shared, Node::internal(&node.shared));
    shared.backups.use_files(opened.values.clone());
    if let Some(dir) = config.data_dir.clone() {
        shared.spawn(super::storage::watch(
            dir.clone(),
            shared.examiner.storage.clone(),
        ));
        data_dir::register(&dir, shared);
    }
    let values = opened.values.clone();
    shared.spawn(super::storage::watch_usage(internal.clone(), values));
    if let Some(set) = config.stateful_set.clone().filter(|it| it.changes_members) {
        let disk = opened.values.disk().clone();
        shared.spawn(Box::pin(super::stateful_set::follow(
            internal.clone(),
            set,
            disk,
        )));
    }
    if !is_member && (config.peers.len() > 1 || config.join.is_some()) {
        // The node waits for all initial peers, or for its admission.
        shared.spawn(async move {
            if let Err(error) = launch::run(&internal.shared, &config, opened).await {
                internal.shared.fail(&error.to_string());
            }
        });
    } else {
        launch::run(shared, &config, opened).await?;
    }
    Ok(node)
}

/// The parts that a node has with either kind of log.
pub(super) struct Parts {
    pub(super) tasks: TaskTracker,
    pub(super) tls: Option<Arc<PeerTls>>,
    pub(super) listener: Option<TcpListener>,
    scheduler: Option<Scheduler>,
}

impl Parts {
    /// Reads the certificate of the node with this number, and binds its peer port.
    pub(super) fn open(
        config: &Config,
        number: NodeId,
        tasks: TaskTracker,
    ) -> Result<Self, StartError> {
        let scheduler = config.backup.clone().map(Scheduler::new).transpose();
        let tls = match (&config.peer_tls, config.peer_listen) {
            (Some(files), Some(_)) => Some(Arc::new(PeerTls::open(files, number)?)),
            _ => None,
        };
        // A server refuses this, unless a setting allows it. Released applications have no such setting, and must keep starting.
        let is_open = |address: &std::net::SocketAddr| tls.is_none() && !address.ip().is_loopback();
        if let Some(address) = config.peer_listen.filter(is_open)
            && config.is_embedded
        {
            tracing::warn!(%address, "anyone who reaches this peer port controls the cluster; use NodeConfig::with_peer_tls, unless only the replicas can reach it");
        }
        let listen = |address| {
            crate::connections::listen(address)
                .map_err(|error| StartError::Listen { address, error })
        };
        Ok(Self {
            tasks,
            tls,
            scheduler: scheduler.map_err(StartError::Config)?,
            listener: config.peer_listen.map(listen).transpose()?,
        })
    }

    /// Returns a node whose replica does not run yet. Peers receive snapshots and values from `files`.
    pub(super) fn assemble<M: StateMachine>(
        self,
        config: &Config,
        membership: ClusterMembership,
        files: &ValueFiles<AnyDisk>,
        store: Option<String>,
    ) -> Result<Node<M>, StartError> {
        let node = membership.me.raft_id;
        let peers = Peers::new(config, self.tls.clone(), membership).map_err(StartError::Config)?;
        let shared = Arc::new(Shared {
            mailbox: Arc::new(Mailbox::new(MAILBOX_MAX)),
            peers: Arc::new(peers),
            status: watch::Sender::new(NodeStatus::starting(node)),
            events: broadcast::Sender::new(EVENTS_MAX),
            backups: Backups::default(),
            examiner: Examiner::new(config),
            embedding: Embedding::default(),
            store,
            permits: Semaphore::new(REQUESTS_MAX),
            last_request: AtomicU64::new(0),
            local: AtomicU64::new(0),
            forwarded: AtomicU64::new(0),
            stopping: CancellationToken::new(),
            threads: std::sync::Mutex::default(),
            tasks: self.tasks,
        });
        if let Some(tls) = self.tls.clone() {
            shared.spawn(async move { tls.watch().await });
        }
        let watched = Arc::clone(&shared);
        shared.spawn(async move { watched.examiner.watch_clock().await });
        if config.is_embedded {
            shared.spawn(embedded::record_first_readiness(Arc::clone(&shared)));
        }
        if M::LEVEL_MIN > LEVEL_FIRST {
            shared.spawn(Box::pin(super::outdated::reach_minimum(Node::internal(
                &shared,
            ))));
        }
        if let Some(scheduler) = self.scheduler {
            shared.spawn(scheduler.run(Node::internal(&shared)));
        }
        if let Some(listener) = self.listener {
            shared.spawn(peers::accept(
                Node::internal(&shared),
                files.clone(),
                listener,
                self.tls,
            ));
        }
        let owner = Some(Arc::new(StopOnDrop(Arc::clone(&shared))));
        Ok(Node { shared, owner })
    }
}

fn open(
    disk: AnyDisk,
    node: NodeId,
    machine: &'static str,
    memory_bytes: u64,
    segment_bytes_max: u64,
) -> Result<OpenedDataDir, StartError> {
    let mut identity = match Identity::load(&disk, node)? {
        Some(identity) => identity,
        None => Identity::format(&disk, node, DiskId(crate::random::draw()))?,
    };
    // Only a restore stores the name of the state machine before the directory belongs to a cluster.
    let is_restored = identity.cluster.is_none() && !identity.machine.is_empty();
    identity.claim(machine)?;
    let segment_bytes = disk.space().map_or(segment_bytes_max, |space| {
        space.segment_bytes(segment_bytes_max)
    });
    let (log, recovered) = Log::open(disk.clone(), &identity, segment_bytes)?;
    if is_restored && recovered.snapshot.is_none() {
        let problem = "a restore into the data directory was interrupted; empty the directory, and repeat the restore";
        return Err(StartError::Config(problem.to_owned()));
    }
    match recovered.tail {
        log::LogTail::Whole => {}
        log::LogTail::Torn { bytes } => tracing::warn!(
            bytes,
            "removed an incomplete write from the end of the log, as is normal after a crash or a power failure"
        ),
        log::LogTail::Corrupt { bytes } => tracing::error!(
            bytes,
            "removed a corrupt write from the end of the log; a crash cannot cause this, so check this disk"
        ),
    }
    if recovered.boot.suspect_tail {
        tracing::warn!(
            "acknowledged entries may be missing at the end of the log; until this node has caught up with a leader, it votes \
             only if it is connected to all other nodes"
        );
    }
    Ok(OpenedDataDir {
        values: ValueFiles::open(
            disk,
            recovered.snapshot.as_ref(),
            Sizes::for_memory(memory_bytes),
        )?,
        identity,
        log,
        recovered,
    })
}

/// Returns the memory for the state, the log and requests. A node without a data directory also stores its files in memory, so it
/// gets only half of the available memory.
pub(super) fn memory_bytes(config: &Config) -> Result<u64, StartError> {
    let available = memory::available(config.memory_bytes);
    if available < MEMORY_BYTES_MIN {
        return Err(StartError::Config(format!(
            "this node has {} MiB of memory, but it needs at least {} MiB; raise its memory limit, or set \
             {MEMORY_BYTES}",
            available >> 20,
            MEMORY_BYTES_MIN >> 20
        )));
    }
    let divisor = if config.data_dir.is_none() && config.store.is_none() {
        2
    } else {
        1
    };
    Ok(available / divisor)
}

/// Returns the newest machine level that this node supports.
pub(super) fn level<M: StateMachine>() -> u16 {
    #[cfg(feature = "next-level")]
    if crate::next_level::is_running() {
        return crate::next_level::LEVEL;
    }
    M::LEVEL
}

/// Runs blocking work. The work continues if this future is dropped, so it is tracked in `tasks`, for which a shutdown waits.
pub(super) async fn blocking<T: Send + 'static>(
    tasks: &TaskTracker,
    work: impl FnOnce() -> Result<T, StartError> + Send + 'static,
) -> Result<T, StartError> {
    // In virtual time, the work must run on this thread, because other threads read the real clocks.
    if clock::is_virtual() {
        return work();
    }
    tasks
        .spawn_blocking(work)
        .await
        .map_err(|error| StartError::Thread(std::io::Error::other(error)))?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::tests::Counter;

    /// The next start would find the data directory in use.
    #[tokio::test]
    async fn a_shutdown_waits_for_the_blocking_work_of_a_cancelled_task() {
        let node: Node<Counter> = Node::start(Config::in_memory()).await.unwrap();
        let shared = Arc::clone(&node.shared);
        let (begun, begin) = tokio::sync::oneshot::channel();
        let (release, released) = std::sync::mpsc::channel::<()>();
        node.shared.spawn(async move {
            let work = move || {
                let _ = begun.send(());
                let _ = released.recv();
                Ok(())
            };
            blocking(&shared.tasks, work).await
        });
        begin.await.unwrap();
        let shutdown = node.shutdown();
        tokio::pin!(shutdown);
        let early = timeout(Duration::from_millis(100), &mut shutdown).await;
        assert!(early.is_err(), "the work is not complete");
        drop(release);
        shutdown.await;
    }
}
