//! Loads the state from the store and drives its replica. Both are repeated if that replica cannot continue.

use super::{Cache, LogStore, Tasks};
use crate::error::Error;
use crate::log::values::{Sizes, ValueFiles};
use crate::machine::StateMachine;
use crate::node::any_disk::AnyDisk;
use crate::node::driver::DriverInput;
use crate::node::handle::{Node, Shared};
use crate::node::requests::Delivery;
use crate::node::start::blocking;
use crate::node::{Config, NodeState, StartError, launch, repair, storage};
use crate::replica::store::{Call, Mark, OWNER_TIMEOUT, Process, Start, StoreReplica};
use crate::replica::{Engine, Medium, RestoredState};
use crate::standalone::PEER_LISTEN;
use crate::types::ClusterId;
use crate::{clock, lock};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;

/// The pause before a failed load is repeated, between two polls during a load, and between two searches for damage.
const PAUSE: Duration = Duration::from_millis(500);

/// The time for which a node that stops tries to tell the store.
const LEAVE_MAX: Duration = Duration::from_secs(1);

/// The time between two checks that the owner can be reached.
const REACH_INTERVAL: Duration = Duration::from_secs(1);

const LOADING: &str = "loading the state from the database";

/// The data that the successive replicas of one node have in common.
pub(super) struct Life<M: StateMachine> {
    pub(super) shared: Arc<Shared<M>>,
    pub(super) config: Config,
    pub(super) store: Arc<dyn LogStore>,
    pub(super) cluster: ClusterId,
    pub(super) process: Process,
}

impl<M: StateMachine> Life<M> {
    /// Runs until the node stops or fails.
    pub(super) async fn run(self, cache: Cache) {
        let (shared, mut first) = (&self.shared, Some(cache));
        while !shared.mailbox.is_closed() {
            if let Err(error) = self.run_in(first.take()).await {
                shared.fail(&error.to_string());
                shared.mailbox.close();
            }
        }
        // If this fails, the others notice the silence.
        let _ = timeout(LEAVE_MAX, self.store.call(Call::Leave(self.process.id))).await;
    }

    /// Runs one replica in this cache or in a new one, and removes the cache afterwards. An error is fatal.
    async fn run_in(&self, cache: Option<Cache>) -> Result<(), StartError> {
        let (shared, dir) = (&self.shared, self.config.data_dir.clone());
        let create = move || Ok(cache.map_or_else(|| Cache::create(dir.as_deref()), Ok)?);
        let cache = blocking(&shared.tasks, create).await?;
        let (disk, sizes) = (
            AnyDisk::Real(cache.disk.clone()),
            Sizes::for_memory(self.process.memory_bytes),
        );
        let tasks = Tasks {
            store: Arc::clone(&self.store),
            files: ValueFiles::open(disk, None, sizes)?,
            ended: shared.stopping.child_token(),
            tracker: TaskTracker::new(),
        };
        tasks.spawn(storage::watch(
            cache.dir.clone(),
            shared.examiner.storage.clone(),
        ));
        let result = self.load_and_drive(&tasks).await;
        shared.backups.close();
        tasks.ended.cancel();
        tasks.tracker.close();
        tasks.tracker.wait().await;
        let threads = std::mem::take(&mut *lock(&shared.threads));
        let clean_up = move || {
            threads.into_iter().for_each(|thread| drop(thread.join()));
            drop((tasks, cache));
            result
        };
        blocking(&shared.tasks, clean_up).await
    }

    async fn load_and_drive(&self, tasks: &Tasks) -> Result<(), StartError> {
        let shared = &self.shared;
        self.report(LOADING);
        let loading = async {
            match self.load(tasks).await {
                Err(error) if error.retryable() => {
                    tracing::warn!(%error, "cannot load the state from the database; retrying");
                    self.report(&error.detail);
                    sleep(PAUSE).await;
                    None
                }
                loaded => Some(loaded),
            }
        };
        let loaded = tokio::select! {
            biased;
            () = self.refuse_requests() => None,
            loaded = loading => loaded,
        };
        let Some(snapshot) = loaded
            .filter(|_| !shared.stopping.is_cancelled())
            .transpose()?
        else {
            return Ok(());
        };
        let start = Start {
            process: self.process.clone(),
            snapshot,
            timeout: OWNER_TIMEOUT,
        };
        let config = launch::replica_config(shared, &self.config, self.cluster);
        let replica = StoreReplica::new(config, start, clock::now()).map_err(StartError::Config)?;
        let mut engine = Engine::Store(replica.with_poll_interval(self.config.store_poll));
        engine.group_mut().store_values(Medium::Disk);
        shared.backups.use_files(tasks.files.clone());
        shared
            .status
            .send_modify(|status| status.state = NodeState::Running);
        tasks.spawn(storage::watch_usage(
            Node::internal(shared),
            tasks.files.clone(),
        ));
        tasks.spawn(watch_damage(Arc::clone(shared), tasks.clone()));
        let scrub = repair::scrub(
            Arc::clone(shared),
            tasks.files.clone(),
            None,
            self.config.scrub_every,
        );
        tasks.spawn(async { scrub.await.unwrap_or_default() });
        tasks.spawn(watch_owner(Arc::clone(shared)));
        let mut driver = launch::driver(shared, engine, &tasks.files, false);
        driver.tasks = Some(tasks.clone());
        launch::spawn_threads(shared, &driver, None)?;
        driver.run(|| {}).await;
        Ok(())
    }

    fn report(&self, reason: &str) {
        self.shared.status.send_modify(|status| {
            (status.replica.ready, status.replica.leader) = (false, None);
            reason.clone_into(&mut status.reason);
        });
    }

    /// Fills the cache with the newest snapshot, and returns its state.
    async fn load(&self, tasks: &Tasks) -> Result<Option<(RestoredState<M>, Mark)>, Error> {
        let Some(snapshot) = self.store.snapshot().await.map_err(temporary)? else {
            return Ok(None);
        };
        let (position, memory_bytes, own) =
            (snapshot.position, self.process.memory_bytes, tasks.clone());
        let mut loading = tasks.tracker.spawn_blocking(move || {
            own.files.download(&snapshot, memory_bytes, |id| {
                let store = Arc::clone(&own.store);
                let part = own.wait_for(async move { store.part(id).await.map_err(temporary) })?;
                part.ok_or_else(|| {
                    Error::no_quorum(format!(
                        "part {id} of the snapshot is no longer in the database"
                    ))
                })
            })
        });
        let poll = Call::Poll {
            process: Process {
                applied: position.index,
                ..self.process.clone()
            },
            after: position,
            bytes_max: 0,
            timeout: OWNER_TIMEOUT,
        };
        loop {
            // The store keeps the snapshot while this process polls. A failure shows in the download.
            let _ = self.store.call(poll.clone()).await;
            if let Ok(loaded) = timeout(PAUSE, &mut loading).await {
                return Ok(Some((
                    loaded.map_err(|_| Error::stopped())??,
                    position.mark,
                )));
            }
        }
    }

    /// Takes the place of the driver until the mailbox is closed, so that peers retry their requests elsewhere.
    async fn refuse_requests(&self) {
        let (mailbox, mut inputs) = (&self.shared.mailbox, Vec::new());
        mailbox.set_collecting(false);
        while mailbox.take(&mut inputs, Some(Duration::ZERO)) {
            for input in inputs.drain(..) {
                if let DriverInput::Request { to, .. } = input {
                    // Fails if the caller is gone.
                    let _ = to.send(Delivery::Complete(Err(Error::no_quorum(LOADING))));
                }
            }
            mailbox.arrival().await;
        }
    }
}

/// A node that has started waits until an operator has corrected its store, as it does while its replica runs.
fn temporary(error: Error) -> Error {
    Error::no_quorum(error.detail)
}

/// Makes the node unready while it cannot reach an owner that the store shows as alive. A dead owner is replaced before that.
async fn watch_owner<M: StateMachine>(shared: Arc<Shared<M>>) {
    let mut failing = None;
    loop {
        sleep(REACH_INTERVAL).await;
        let (owner, mut unreachable) = (shared.status.borrow().replica.leader, None);
        if let Some(owner) = owner.filter(|owner| *owner != shared.node())
            && let Err(reason) = Box::pin(shared.peers.check_forwarding(owner)).await
        {
            failing.take_if(|(earlier, _)| *earlier != owner);
            let (_, since) = failing.get_or_insert((owner, Instant::now()));
            unreachable = (since.elapsed() > OWNER_TIMEOUT).then(|| {
                let remedy = format!("give it an address in {PEER_LISTEN} that this host can reach, and give all processes certificates of one authority");
                (owner, format!("the owner of the log, node {owner}, {reason}; {remedy}"))
            });
        } else {
            failing = None;
        }
        shared.mailbox.push(DriverInput::Unreachable(unreachable));
    }
}

/// Replaces the replica when a file of its cache is damaged.
async fn watch_damage<M: StateMachine>(shared: Arc<Shared<M>>, tasks: Tasks) {
    while tasks.files.damage_counts().unrepaired == 0 {
        sleep(PAUSE).await;
    }
    // An owner first ends the leases that it could not deliver.
    sleep(PAUSE).await;
    shared.mailbox.push(DriverInput::DamagedCache);
}
