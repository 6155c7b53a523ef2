//! Starts a node whose log is in a store. All local checks come first, so that a wrong setting changes nothing in the store.

use super::{Cache, LogStore, run};
use crate::log::values::{Sizes, ValueFiles};
use crate::log::{MemDisk, RealDisk};
use crate::machine::StateMachine;
use crate::node::any_disk::AnyDisk;
use crate::node::handle::Node;
use crate::node::peers::{self, ClusterMembership};
use crate::node::start::{Parts, blocking, level, memory_bytes};
use crate::node::{Config, StartError};
use crate::replica::store::Process;
use crate::replica::{Member, Members};
use crate::standalone::{PEER_LISTEN, PEERS, STORE, Setting};
use crate::types::{ClusterId, DiskId, NodeId};
use crate::{background, system};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

/// The IDs of processes. Two live ones almost never draw the same, and safety does not depend on that.
const IDS: Range<u64> = 100_000_000..1_000_000_000;

/// The valid poll intervals. Shorter ones only load the database, and with longer ones a queue appears to be stuck.
const POLL_MS: RangeInclusive<u128> = 10..=60_000;
const POLL: Setting = Setting("QUORATE_STORE_POLL_MS", "NodeConfig::store_poll");

/// Continues a list of the settings that name other members. An application has no StatefulSet among them.
const OTHER_MEMBERS: Setting = Setting(
    ", QUORATE_JOIN and QUORATE_STATEFUL_SET",
    " and NodeConfig::joining",
);

impl<M: StateMachine> Node<M> {
    /// Like [`Node::start`], with the store that [`Config::store`] names. Returns when the store is checked.
    ///
    /// # Errors
    /// Those of [`Node::start`], or the store cannot be used.
    pub async fn start_in_store(
        config: Config,
        store: Arc<dyn LogStore>,
    ) -> Result<Self, StartError> {
        let started = AbortOnDropHandle::new(background::spawn(start(config, store)));
        started
            .await
            .map_err(|error| StartError::Thread(error.into()))?
    }
}

async fn start<M: StateMachine>(
    config: Config,
    store: Arc<dyn LogStore>,
) -> Result<Node<M>, StartError> {
    check(&config)?;
    let memory_bytes = memory_bytes(&config)?;
    let (tasks, dir) = (TaskTracker::new(), config.data_dir.clone());
    let cache = blocking(&tasks, move || Ok(Cache::create(dir.as_deref())?)).await?;
    // Any certificate of the authority will do, and all processes may share one.
    let parts = Parts::open(&config, NodeId(0), tasks)?;
    let listening = parts.listener.as_ref().and_then(|it| it.local_addr().ok());
    let address = blocking(&parts.tasks, move || {
        listening.map_or(Ok(String::new()), address_of)
    })
    .await?;
    let cluster = match store.open(M::NAME).await? {
        Some(cluster) => cluster,
        None => store.create(ClusterId(rand::random()), None).await?,
    };
    let process = Process {
        id: NodeId(rand::random_range(IDS)),
        number: parts.tls.as_ref().map_or(NodeId(1), |tls| tls.number()),
        address,
        level: level::<M>(),
        memory_bytes,
        ..Process::default()
    };
    let me = Member {
        number: process.number,
        peer: process.address.clone(),
        ..Member::voter(process.id, DiskId(0))
    };
    let membership = ClusterMembership {
        cluster: Some(cluster),
        members: Members::from_iter([me.clone()]),
        is_open: true,
        ..ClusterMembership::new::<M>(me, memory_bytes)
    };
    // Peers exchange neither snapshots nor values.
    let no_files = ValueFiles::open(
        AnyDisk::Memory(MemDisk::default()),
        None,
        Sizes::for_memory(0),
    )?;
    let node = parts.assemble(&config, membership, &no_files, Some(store.name()))?;
    let shared = &node.shared;
    tracing::info!(store = store.name(), %cluster, node = process.id.0, "the log is in a database");
    shared
        .status
        .send_modify(|status| status.cluster = Some(cluster));
    peers::follow_members(shared, no_files);
    let life = run::Life {
        shared: Arc::clone(shared),
        config,
        store,
        cluster,
        process,
    };
    shared.tasks.spawn(Box::pin(life.run(cache)));
    Ok(node)
}

fn check(config: &Config) -> Result<(), StartError> {
    let has_log = config
        .data_dir
        .as_deref()
        .is_some_and(RealDisk::has_identity);
    let problem = if config.peers.len() > 1
        || config.join.is_some()
        || config.stateful_set.is_some()
    {
        format!(
            "processes with a store find each other through it; remove {PEERS}{OTHER_MEMBERS}, or remove {STORE}"
        )
    } else if has_log {
        "the data directory has the log of a cluster, and a store would not get its jobs; move them with `quorate cluster snapshot` and \
         `quorate cluster restore --store`, and then name an empty directory"
            .to_owned()
    } else if !POLL_MS.contains(&config.store_poll.as_millis()) {
        let (min, max) = POLL_MS.into_inner();
        format!("{POLL} is out of range; set it to a value from {min} to {max} ms")
    } else {
        return Ok(());
    };
    Err(StartError::Config(problem))
}

/// Returns the address at which other processes reach a listener. For all interfaces, that is the address of the host's name.
fn address_of(listener: SocketAddr) -> Result<String, StartError> {
    if !listener.ip().is_unspecified() {
        return Ok(listener.to_string());
    }
    let name = system::host_name();
    let mut found = (name.as_str(), listener.port())
        .to_socket_addrs()
        .into_iter()
        .flatten();
    let found = found.find(|it| is_reachable(listener, *it));
    found.map(|it| it.to_string()).ok_or_else(|| {
        StartError::Config(format!(
            "the name of this host, {name:?}, has no address for other hosts; set {PEER_LISTEN} to the IP address at which they reach it"
        ))
    })
}

/// Whether other hosts can reach a listener on all interfaces at this address of its host.
fn is_reachable(listener: SocketAddr, address: SocketAddr) -> bool {
    match address {
        _ if address.ip().is_loopback() => false,
        SocketAddr::V4(_) => true,
        // A link-local address needs the name of an interface, which differs between hosts.
        SocketAddr::V6(it) => listener.is_ipv6() && !it.ip().is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_poll_interval_has_a_range() {
        for (ms, is_valid) in [(9, false), (10, true), (60_000, true), (60_001, false)] {
            let config = Config {
                store_poll: Duration::from_millis(ms),
                ..Config::in_memory()
            };
            assert_eq!(check(&config).is_ok(), is_valid, "{ms}");
        }
    }

    #[test]
    fn only_an_address_that_other_hosts_can_reach_is_advertised() {
        for (listener, address, expected) in [
            ("[::]:1", "10.0.0.1:1", true),
            ("[::]:1", "[fd00::1]:1", true),
            ("[::]:1", "[fe80::1]:1", false),
            ("[::]:1", "[::1]:1", false),
            ("0.0.0.0:1", "[fd00::1]:1", false),
        ] {
            let found = is_reachable(listener.parse().unwrap(), address.parse().unwrap());
            assert_eq!(found, expected, "{listener} at {address}");
        }
    }
}
