//! Turns an open data directory into a running replica: the bootstrap of the cluster, the restored state, and the threads.

use super::any_disk::AnyDisk;
use super::config::{Config, StartError};
use super::driver::{Applied, Driver};
use super::handle::{Node, Shared};
use super::mailbox::Mailbox;
use super::start::{blocking, level};
use super::status::{NodeState, NodeStatus};
use super::{bootstrap, disk, peers, repair, upkeep};
use crate::log::values::{LARGE_BYTES_MIN, ValueFiles};
use crate::log::{self, Identity, Log};
use crate::machine::StateMachine;
use crate::output::{self, Destination};
use crate::replica::{self, Engine, HardState, LogEntry, LogWrite, Medium, Members, Replica};
use crate::standalone::{NEEDS_API, PEERS};
use crate::types::{ClusterId, GroupId, NodeId};
use crate::{clock, lock, random};
use std::collections::HashMap;
use std::sync::Arc;

/// The open data directory of a node whose replica does not run yet.
pub(super) struct OpenedDataDir {
    pub(super) values: ValueFiles<AnyDisk>,
    pub(super) identity: Identity,
    pub(super) log: Log<AnyDisk>,
    pub(super) recovered: log::Recovered,
}

impl OpenedDataDir {
    /// Records the cluster of a restored state, and commits the entry with its members. The snapshot has only this node as a
    /// member, so no other node needs to agree.
    fn begin_restored(
        &mut self,
        cluster: ClusterId,
        members: LogEntry,
    ) -> Result<(), log::LogError> {
        let boot = &mut self.recovered.boot;
        boot.hard_state = HardState {
            commit: members.index,
            ..boot.hard_state
        };
        boot.entries.push(members.clone());
        let write = LogWrite {
            hard_state: Some(boot.hard_state),
            entries: vec![members],
            ..LogWrite::default()
        };
        self.log.join_with(&mut self.identity, cluster, write)
    }
}

/// Bootstraps the cluster if necessary, and starts the replica and its threads.
pub(super) async fn run<M: StateMachine>(
    shared: &Arc<Shared<M>>,
    config: &Config,
    mut opened: OpenedDataDir,
) -> Result<(), StartError> {
    if opened.identity.cluster.is_none() {
        opened = enter_cluster(shared, config, opened).await?;
    }
    let node = shared.peers.membership().borrow().me.raft_id;
    let OpenedDataDir {
        values,
        identity,
        log,
        recovered,
    } = opened;
    shared.status.send_modify(|status| {
        status.cluster = identity.cluster;
        status.node = node;
        status.state = NodeState::Running;
        "searching for a leader".clone_into(&mut status.reason);
    });
    let replica = restore(shared, config, &identity, values.clone(), recovered).await?;
    adopt_members(shared, config, replica.newest_members().clone())?;
    if config.peer_listen.is_some() {
        peers::follow_members(shared, values.clone());
    }
    spawn_driver(shared, config, replica, log, values)
}

/// Waits for the initial peers or for the admission, and records the cluster in the data directory.
async fn enter_cluster<M: StateMachine>(
    shared: &Shared<M>,
    config: &Config,
    mut opened: OpenedDataDir,
) -> Result<OpenedDataDir, StartError> {
    let waiting = |reason: &str| {
        let change = |status: &mut NodeStatus| reason.clone_into(&mut status.reason);
        shared.status.send_modify(change);
    };
    let bootstrap::InitialConfig {
        cluster,
        mut members,
    } = bootstrap::bootstrap(&shared.peers, config, waiting)
        .await
        .map_err(StartError::Config)?;
    let mut membership = shared.peers.membership().borrow().clone();
    let entries = opened.recovered.boot.entries.len();
    let restored = membership
        .restored
        .map(|_| members.entry_after_restore(entries));
    membership.enter(cluster, members.clone());
    opened.identity.node = membership.me.number;
    opened = blocking(&shared.tasks, move || {
        if let Some(entry) = restored {
            opened.begin_restored(cluster, entry)?;
            return Ok(opened);
        }
        let log = &mut opened.log;
        log.join(&mut opened.identity, cluster, members.clone())?;
        opened.recovered.boot.members = members;
        Ok(opened)
    })
    .await?;
    tracing::info!(%cluster, node = membership.me.raft_id.0, "this node is a member of the cluster");
    shared.peers.membership().send_replace(membership);
    Ok(opened)
}

/// Returns the settings of a new replica of this node.
pub(super) fn replica_config<M: StateMachine>(
    shared: &Shared<M>,
    config: &Config,
    cluster: ClusterId,
) -> replica::Config {
    let membership = shared.peers.membership().borrow();
    let (node, seed, boot_nonce) = (membership.me.raft_id, random::draw(), random::draw());
    replica::Config {
        level: Some(level::<M>()),
        upgrade_automatically: config.upgrade_automatically,
        ..replica::Config::new(node, GroupId(0), cluster, seed, boot_nonce)
            .with_memory(membership.memory_bytes)
    }
}

/// Returns a replica with the state of the snapshot and the log.
async fn restore<M: StateMachine>(
    shared: &Shared<M>,
    config: &Config,
    identity: &Identity,
    values: ValueFiles<AnyDisk>,
    recovered: log::Recovered,
) -> Result<Replica<M>, StartError> {
    let replica_config = replica_config(shared, config, identity.cluster.unwrap_or(ClusterId(0)));
    let memory_bytes = replica_config.memory_bytes;
    let medium = config
        .data_dir
        .as_ref()
        .map_or(Medium::Memory, |_| Medium::Disk);
    let timeout = config.raft_timeout;
    blocking(&shared.tasks, move || {
        let restored = match recovered.snapshot {
            Some(meta) => Some(disk::restore::<M, _>(&values, meta, memory_bytes)?),
            None => None,
        };
        let mut replica = Replica::with_election_timeout(
            replica_config,
            recovered.boot,
            restored,
            clock::now(),
            timeout,
        )
        .map_err(StartError::Config)?;
        replica.group_mut().store_values(medium);
        if medium == Medium::Disk {
            replica.group_mut().list_large_values(LARGE_BYTES_MIN);
        }
        Ok(replica)
    })
    .await
}

/// Compares the stored members with the configuration, and passes them to the connections to peers.
fn adopt_members<M: StateMachine>(
    shared: &Shared<M>,
    config: &Config,
    members: Members,
) -> Result<(), StartError> {
    if members.all.len() > 1 {
        config.check_listens()?;
    }
    let is_unknown =
        |node: &&NodeId| members.get(**node).is_none() && !members.removed.contains(node);
    for peer in config
        .peers
        .keys()
        .filter(is_unknown)
        .filter(|peer| **peer != config.node)
    {
        tracing::warn!(%peer, "{PEERS} names a node that is not a member; `quorate cluster add` admits it{NEEDS_API}");
    }
    shared
        .peers
        .membership()
        .send_modify(|membership| membership.members = members);
    Ok(())
}

/// Starts the task that drives the replica, and the threads that work on its files.
fn spawn_driver<M: StateMachine>(
    shared: &Arc<Shared<M>>,
    config: &Config,
    replica: Replica<M>,
    log: Log<AnyDisk>,
    values: ValueFiles<AnyDisk>,
) -> Result<(), StartError> {
    let driver = driver(
        shared,
        Engine::Raft(replica),
        &values,
        config.data_dir.is_some(),
    );
    if clock::is_virtual() {
        let write = disk::without_threads(log, values, &driver);
        shared.tasks.spawn(driver.run(write));
        return Ok(());
    }
    let log_files = Some(log.files());
    spawn_threads(shared, &driver, Some(log))?;
    shared.tasks.spawn(driver.run(|| {}));
    if config.data_dir.is_some() {
        shared.spawn(Box::pin(repair::repair(
            Node::internal(shared),
            values.clone(),
        )));
        shared.spawn(repair::scrub(
            Arc::clone(shared),
            values,
            log_files,
            config.scrub_every,
        ));
    }
    Ok(())
}

/// Returns the driver of a replica. If it `aborts`, a fatal error ends the process.
pub(super) fn driver<M: StateMachine>(
    shared: &Arc<Shared<M>>,
    replica: Engine<M>,
    values: &ValueFiles<AnyDisk>,
    aborts: bool,
) -> Driver<M> {
    Driver {
        replica,
        mailbox: Arc::clone(&shared.mailbox),
        // The replica limits both queues: by the size of its log, and by the number of slices that are not written yet.
        disk: Arc::new(Mailbox::new(usize::MAX)),
        snapshots: Arc::new(Mailbox::new(usize::MAX)),
        sealed: None,
        reclaim: Arc::new(Mailbox::new(0)),
        values: values.clone(),
        readers: Arc::default(),
        peers: Arc::clone(&shared.peers),
        events: shared.events.clone(),
        applied: Applied::default(),
        status: shared.status.clone(),
        notify_at_tick: false,
        pending: HashMap::new(),
        inputs: Vec::new(),
        outputs: Vec::new(),
        next_tick: clock::monotonic() + replica::TICK,
        operations: metrics::counter!("quorate_operations_total"),
        is_removed: false,
        tasks: None,
        reloads: false,
        on_fatal: on_fatal(shared, aborts),
    }
}

/// Starts the threads that work on the files of a driver, and end with it. A replica with a store has no `log`.
pub(super) fn spawn_threads<M: StateMachine>(
    shared: &Shared<M>,
    driver: &Driver<M>,
    log: Option<Log<AnyDisk>>,
) -> Result<(), StartError> {
    let (mut threads, log_files) = (lock(&shared.threads), log.as_ref().map(Log::files));
    let handles = || (driver.values.clone(), Arc::clone(&shared.mailbox));
    let ((files, mailbox), jobs) = (handles(), Arc::clone(&driver.disk));
    threads.push(disk::spawn("quorate-log", move || match log {
        Some(log) => disk::run_log(log, &files, &jobs, &mailbox),
        None => disk::run_cache(&files, &jobs, &mailbox),
    })?);
    let ((files, mailbox), jobs) = (handles(), Arc::clone(&driver.snapshots));
    threads.push(disk::spawn("quorate-snapshots", move || {
        disk::run_snapshots(files, &jobs, &mailbox);
    })?);
    if M::VALUES_LEVEL.is_some() {
        let ((files, mailbox), stop) = (handles(), Arc::clone(&driver.reclaim));
        threads.push(disk::spawn("quorate-reclaim", move || {
            upkeep::run_reclaim(&files, log_files.as_ref(), &stop, &mailbox);
        })?);
    }
    Ok(())
}

/// Returns what the driver does after a fatal error.
fn on_fatal<M: StateMachine>(shared: &Arc<Shared<M>>, aborts: bool) -> Box<dyn Fn(&str) + Send> {
    // The reference is weak, because the driver must not keep its node alive.
    let shared = Arc::downgrade(shared);
    Box::new(move |reason| {
        if let Some(shared) = shared.upgrade() {
            shared.fail(reason);
        }
        if aborts {
            // The reason must be visible even if logs are disabled.
            Destination::Stderr.line(format_args!("quorate: fatal error, aborting: {reason}"));
            output::flush();
            std::process::abort();
        }
    })
}
