//! Executes the tasks of a replica on its store, and passes their results to the driver.

use super::LogStore;
use crate::background;
use crate::error::Error;
use crate::log::values::{StoredSnapshot, ValueFiles};
use crate::machine::StateMachine;
use crate::node::any_disk::AnyDisk;
use crate::node::driver::DriverInput;
use crate::node::mailbox::Mailbox;
use crate::replica::SnapshotMeta;
use crate::replica::store::{Call, Position, Reply, Task, Ticket, Upkeep};
use std::sync::Arc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The tasks of one replica.
#[derive(Clone)]
pub(in crate::node) struct Tasks {
    pub(super) store: Arc<dyn LogStore>,
    pub(super) files: ValueFiles<AnyDisk>,
    /// Cancelled when the replica has ended.
    pub(super) ended: CancellationToken,
    pub(super) tracker: TaskTracker,
}

/// Blocks the calling thread until a future has ended on the background runtime.
pub(in crate::node) fn wait_for<T: Send + 'static>(
    work: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    let (to, result) = std::sync::mpsc::channel();
    background::spawn(async move { drop(to.send(work.await)) });
    result.recv().map_err(|_| Error::stopped())?
}

impl Tasks {
    pub(in crate::node) fn begin<M: StateMachine>(
        &self,
        (ticket, task): (Ticket, Task),
        driver: &Arc<Mailbox<DriverInput<M>>>,
    ) {
        let (this, driver) = (self.clone(), Arc::clone(driver));
        self.spawn(async move {
            let result = match task {
                Task::Call(call) => this.call(call).await,
                Task::Upkeep(upkeep) => Box::pin(this.upkeep(upkeep)).await.map(Reply::Accepted),
            };
            driver.push(DriverInput::Finished(ticket, result));
        });
    }

    /// Runs a future until the replica has ended.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.tracker
            .spawn(self.ended.clone().run_until_cancelled_owned(work));
    }

    /// Like [`wait_for`], but fails when the replica has ended.
    pub(super) fn wait_for<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let work = self.ended.clone().run_until_cancelled_owned(work);
        wait_for(async { work.await.ok_or_else(Error::stopped)? })
    }

    async fn call(&self, call: Call) -> Result<Reply, Error> {
        let (is_append, begin) = (matches!(call, Call::Append { .. }), Instant::now());
        let reply = self.store.call(call).await?;
        if is_append {
            metrics::counter!("quorate_log_writes_total").increment(1);
            metrics::counter!("quorate_log_entries_total").increment(1);
            metrics::counter!("quorate_log_syncs_total").increment(1);
            metrics::histogram!("quorate_log_sync_seconds").record(begin.elapsed());
        }
        Ok(reply)
    }

    async fn upkeep(&self, Upkeep { mark, snapshot }: Upkeep) -> Result<bool, Error> {
        let mut is_done = true;
        if let Some((meta, position)) = snapshot {
            match self.upload(meta, position).await {
                Ok(None) => {}
                Ok(Some(snapshot)) => {
                    let added = self.store.add_snapshot(mark, &snapshot).await;
                    is_done = added.inspect_err(report_failure)?;
                    if is_done {
                        tracing::info!(index = position.index.0, "snapshot stored in the database");
                    }
                }
                Err(error) => {
                    report_failure(&error);
                    is_done = false;
                }
            }
        }
        if let Err(error) = self.store.trim(mark).await {
            tracing::warn!(%error, "cannot remove old rows from the database; retrying later");
        }
        Ok(is_done)
    }

    /// Uploads the parts of a snapshot, unless the store has a newer one.
    async fn upload(
        &self,
        meta: SnapshotMeta,
        position: Position,
    ) -> Result<Option<StoredSnapshot>, Error> {
        let base = self.store.snapshot().await?;
        if base
            .as_ref()
            .is_some_and(|it| it.position.index >= position.index)
        {
            return Ok(None);
        }
        let this = self.clone();
        let uploading = self.tracker.spawn_blocking(move || {
            this.files.upload((&meta, position), base.as_ref(), |part| {
                let store = Arc::clone(&this.store);
                this.wait_for(async move { store.put_part(&part).await })
            })
        });
        uploading.await.map_err(|_| Error::stopped())?.map(Some)
    }
}

fn report_failure(error: &Error) {
    metrics::counter!("quorate_snapshot_failures_total").increment(1);
    tracing::warn!(%error, "cannot store a snapshot in the database; retrying later");
}
