//! Connects commands to the cluster that the settings name.

use crate::errors::{Failure, Outcome};
use crate::{local, tunnel};
use async_trait::async_trait;
use clap::Args;
use quorate_core::Error;
use quorate_core::client::{self, Cluster};
use quorate_core::runtime::settings::{BlobsUrl, ClientFlags, FlagValues, Flags};
use quorate_core::runtime::{Pattern, Settings};
use quorate_core::store::LeaseStore;
use quorate_leader_election::Election;
use quorate_leader_election::server::store_of;
use quorate_proto::cluster::GetResponse;
use quorate_runner::{LocalHost, Runner, StoreFinder};
use quorate_work_queue::Queue;
use quorate_work_queue::files::{BlobError, Blobs};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;

// The options of a command that works on a cluster or on the local state.
#[derive(Debug, Args)]
pub(crate) struct Target {
    /// Use the state in .quorate/ of this directory instead of a cluster and a blob store
    #[arg(long, global = true)]
    pub(crate) local: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// The work queue of a [`Target`], and the settings that name its blob store.
pub(crate) struct Connection {
    pub(crate) queue: Queue,
    pub(crate) settings: Settings,
    /// The local state, if the command uses that.
    pub(crate) host: Option<LocalHost>,
    store: Arc<dyn StoreFinder>,
}

/// The blob store of the settings, or else that of the servers.
struct ClusterStore {
    queue: Queue,
    settings: Settings,
    servers: client::Config,
    /// The blob store of the servers, once they have been asked for it.
    served: OnceCell<Option<Blobs>>,
}

#[async_trait]
impl StoreFinder for ClusterStore {
    async fn writable(&self) -> Result<Option<Blobs>, quorate_runner::Error> {
        Ok(self.or_served(blobs(&self.settings)?).await?)
    }

    async fn existing(&self) -> Result<Option<Blobs>, quorate_runner::Error> {
        Ok(self.or_served(existing_blobs(&self.settings)?).await?)
    }
}

impl ClusterStore {
    async fn or_served(&self, own: Option<Blobs>) -> Result<Option<Blobs>, Error> {
        if own.is_some() {
            return Ok(own);
        }
        let ask = || served_blobs(&self.queue, &self.servers);
        Ok(self.served.get_or_try_init(ask).await?.clone())
    }
}

impl Connection {
    /// Returns a connection to the cluster that the settings name.
    pub(crate) fn of_cluster(settings: Settings) -> Outcome<Self> {
        let servers = settings.cluster()?;
        let queue = Queue::connect_with(&servers).map_err(Failure::config)?;
        let store = ClusterStore {
            queue: queue.clone(),
            settings: settings.clone(),
            servers,
            served: OnceCell::new(),
        };
        Ok(Self {
            queue,
            settings,
            host: None,
            store: Arc::new(store),
        })
    }

    /// Returns a connection to the cluster of a context, whatever the flags and the environment say.
    pub(crate) fn of_context(name: &str) -> Outcome<Self> {
        let settings = Settings::of_context(Pattern::WorkQueue, name)?;
        Self::of_cluster(tunnel::resolve(settings)?)
    }

    /// Opens the blob store of the settings for writing, or else returns that of the servers.
    pub(crate) async fn blobs(&self) -> Outcome<Option<Blobs>> {
        Ok(self.store.writable().await?)
    }

    /// Like [`Self::blobs`], but creates no directory.
    pub(crate) async fn existing_blobs(&self) -> Outcome<Option<Blobs>> {
        Ok(self.store.existing().await?)
    }

    /// Like [`Self::existing_blobs`], but asks the servers only if there are files.
    pub(crate) async fn blobs_to_fetch(&self, has_files: bool) -> Outcome<Option<Blobs>> {
        if has_files {
            self.existing_blobs().await
        } else {
            Ok(existing_blobs(&self.settings)?)
        }
    }

    /// Releases a local state, so that a run can start while this process continues.
    pub(crate) async fn close(self) {
        self.queue.shutdown().await;
    }

    /// Returns the runner of pipelines for the same queue and blob store.
    pub(crate) fn runner(&self) -> Runner {
        match &self.host {
            Some(host) => Runner::on_host(host.clone()),
            None => Runner::with_store(self.queue.clone(), Arc::clone(&self.store)),
        }
    }
}

/// What a command does with a local state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Change,
    Create,
}

impl Target {
    pub(crate) async fn connect(&self) -> Outcome<Connection> {
        self.open(Access::Change).await
    }

    /// Like [`Self::connect`], for a command that changes nothing. It also works while a run uses the local state.
    pub(crate) async fn connect_to_read(&self) -> Outcome<Connection> {
        self.open(Access::Read).await
    }

    /// Like [`Self::connect`], but creates a missing local state.
    pub(crate) async fn connect_or_create(&self) -> Outcome<Connection> {
        self.open(Access::Create).await
    }

    async fn open(&self, access: Access) -> Outcome<Connection> {
        if !self.local {
            return Connection::of_cluster(settings(&self.client)?);
        }
        let mut settings = Settings::load_without_context(Pattern::WorkQueue, &self.client.values)?;
        if access != Access::Create {
            local::require()?;
        }
        let host = match access {
            Access::Read => LocalHost::open_to_read(local::DIR).await?,
            Access::Change | Access::Create => LocalHost::open(local::DIR).await?,
        };
        settings.blobs = host
            .blobs()
            .root()
            .map(|dir| BlobsUrl(local::file_url(dir)));
        Ok(Connection {
            queue: host.plain_queue().clone(),
            settings,
            store: Arc::new(Some(host.blobs().clone())),
            host: Some(host),
        })
    }

    /// Returns a flag with which the user has named the cluster or the local state.
    pub(crate) fn flag(&self) -> Option<String> {
        let mut settings = ["context", "servers"].into_iter();
        let setting = settings.find(|name| self.client.values.contains_key(name));
        let name = self.local.then_some("local").or(setting)?;
        Some(format!("--{name}"))
    }

    /// Returns the queue, for a command that changes nothing.
    pub(crate) async fn queue(&self) -> Outcome<Queue> {
        Ok(self.connect_to_read().await?.queue)
    }

    /// Fails for the local state. Once its run has ended, a command that waits would keep the next one from starting.
    pub(crate) fn check_watchable(&self) -> Outcome {
        match self.local {
            true => Err(Failure::usage(
                "local jobs run only within `quorate pipeline run --local`; repeat that command to continue and watch them",
            )),
            false => Ok(()),
        }
    }
}

/// Loads the settings of a client, without opening a tunnel.
pub(crate) fn load(pattern: Pattern, flags: &FlagValues) -> Outcome<Settings> {
    Ok(Settings::load(pattern, flags)?)
}

/// Loads the settings, with the defaults of the work queue.
pub(crate) fn settings<const ROLES: u8>(flags: &Flags<ROLES>) -> Outcome<Settings> {
    tunnel::resolve(load(Pattern::WorkQueue, &flags.values)?)
}

/// Returns a client of the work queue. It connects with the first request.
pub(crate) fn queue(flags: &ClientFlags) -> Outcome<Queue> {
    queue_of(&settings(flags)?)
}

/// Returns a client of the work queue, for settings that are already loaded.
pub(crate) fn queue_of(settings: &Settings) -> Outcome<Queue> {
    Queue::connect_with(&settings.cluster()?).map_err(Failure::config)
}

/// Opens the blob store for writing, if the settings name one.
pub(crate) fn blobs(settings: &Settings) -> Result<Option<Blobs>, BlobError> {
    let open = |url: &BlobsUrl| Blobs::open_with(&url.0, |name| settings.blobs_variable(name));
    settings.blobs.as_ref().map(open).transpose()
}

/// Opens the blob store without creating it, if the settings name one.
pub(crate) fn existing_blobs(settings: &Settings) -> Result<Option<Blobs>, BlobError> {
    let open =
        |url: &BlobsUrl| Blobs::open_existing_with(&url.0, |name| settings.blobs_variable(name));
    settings.blobs.as_ref().map(open).transpose()
}

/// Returns the blob store of the servers, if they have one.
pub(crate) async fn served_blobs(
    queue: &Queue,
    config: &client::Config,
) -> Result<Option<Blobs>, Error> {
    // This reports a wrong address or wrong credentials in the same way as each other command.
    queue.blob_store().await?;
    Box::pin(Blobs::of_servers(config)).await
}

/// Whether elections are decided in a store.
pub(crate) fn has_store(flags: &ClientFlags) -> bool {
    let settings = Settings::load(Pattern::LeaderElection, &flags.values);
    settings.is_ok_and(|settings| matches!(store_of(&settings), Ok(Some(_))))
}

/// Returns a client of leader election. It connects with the first request.
pub(crate) fn election(flags: &ClientFlags) -> Outcome<Election> {
    Ok(election_and_store(flags)?.0)
}

/// Works like [`election`], and also returns the store if the client uses one.
pub(crate) fn election_and_store(
    flags: &ClientFlags,
) -> Outcome<(Election, Option<Arc<dyn LeaseStore>>)> {
    let settings = load(Pattern::LeaderElection, &flags.values)?;
    let store = store_of(&settings)?;
    let election = match &store {
        Some(store) => Election::from_store(Arc::clone(store)),
        None => Election::connect_with(&settings.cluster()?).map_err(Failure::config)?,
    };
    Ok((election, store))
}

/// Returns a client that administers the cluster that the settings name. It works for every pattern.
pub(crate) fn cluster(flags: &ClientFlags) -> Outcome<Cluster> {
    Cluster::new(&settings(flags)?.cluster()?).map_err(Failure::config)
}

/// Requests the state of the cluster from each server. Returns the responses in order, each with a client of only that server.
pub(crate) async fn describe_each(
    config: &client::Config,
    timeout: Duration,
) -> Vec<Result<(Cluster, GetResponse), Error>> {
    let servers = config.servers.iter();
    futures::future::join_all(servers.map(|server| describe(config, server, timeout))).await
}

/// Requests the state of the cluster from one server, without a retry.
pub(crate) async fn describe(
    config: &client::Config,
    server: &str,
    timeout: Duration,
) -> Result<(Cluster, GetResponse), Error> {
    let mut config = config.clone();
    config.servers = vec![server.to_owned()];
    let client = Cluster::new(&config)?;
    let response = client.describe_once(timeout).await?;
    Ok((client, response))
}
