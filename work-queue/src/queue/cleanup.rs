//! The collector, which deletes the unused files of a cluster. `machine/space/blobs.rs` makes the decisions, and explains why they are safe.

use super::Queue;
use super::large::store_error;
use crate::blobs::{BlobEntry, Blobs, Listing, OWN};
use crate::machine::{
    BlobSettings, BlobStoreView, BlobUsage, Command, Folder, FolderState, Query, limits,
};
use crate::service::{QueueService, RequestContext, with_timeout};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::clock;
use quorate_core::error::Error;
use quorate_core::types::MonoInstant;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The time within which a collector must delete a folder that the state machine has marked. The mark, which rejects new
/// references, lasts much longer.
const PERMISSION_VALID: Duration = Duration::from_secs(10 * 60);

/// The number of files that are deleted at the same time.
const DELETIONS_MAX: usize = 16;

impl Queue {
    /// Returns the settings and the usage of the files that Quorate stores for this cluster.
    pub async fn blob_store(&self) -> Result<BlobStoreView, Error> {
        self.query(Query::BlobStore { names: Vec::new() })
            .await?
            .blob_store()
    }

    /// Replaces the keep time, the quota and the interval of the cleanup, for the whole cluster.
    pub async fn configure_blobs(&self, settings: BlobSettings) -> Result<(), Error> {
        self.done(Command::ConfigureBlobs { settings }).await
    }

    /// Deletes the files of this cluster in the store of [`Queue::blobs`] to which nothing has referred for the keep time, and
    /// measures the usage. A dry run changes nothing. The future can be dropped at any time.
    ///
    /// Servers with a blob store do this automatically. An application with an embedded replica must call it regularly.
    pub async fn collect_blobs(&self, dry_run: bool) -> Result<BlobUsage, Error> {
        self.check_running()?;
        #[cfg(feature = "server")]
        if let Some(remote) = self.required_blobs()?.remote() {
            return Box::pin(remote.collect(dry_run)).await;
        }
        collect(
            &*self.service,
            &with_timeout(self.timeout),
            self.required_blobs()?,
            dry_run,
        )
        .await
    }
}

/// Runs one cleanup on behalf of a caller.
pub(crate) async fn collect(
    service: &dyn QueueService,
    caller: &RequestContext,
    blobs: &Blobs,
    dry_run: bool,
) -> Result<BlobUsage, Error> {
    // An idempotency key identifies one command, but a cleanup sends several.
    let caller = &RequestContext {
        key: None,
        ..caller.clone()
    };
    let query = Query::BlobStore { names: Vec::new() };
    let view = service.query(caller, query).await?.blob_store()?;
    let mut collector = Collector {
        service,
        caller,
        blobs,
        dry_run,
        cluster_id: view.cluster_id,
        usage: BlobUsage::default(),
        untracked: 0,
        failure: None,
    };
    // This fails before the listing if the caller lacks the role.
    collector.send(Vec::new(), None).await?;
    let mut entries = blobs.entries(
        &format!("{OWN}{}", collector.cluster_id),
        Listing::Everything,
    );
    let mut page = Vec::new();
    while let Some(entry) = entries.try_next().await.map_err(store_error)? {
        page.push(entry);
        if page.len() == limits::BLOB_NAMES_MAX {
            collector.clean(std::mem::take(&mut page)).await?;
        }
    }
    collector.clean(page).await?;
    if !dry_run {
        collector.send(Vec::new(), Some(collector.usage)).await?;
    }
    if collector.untracked > 0 {
        tracing::warn!(
            folders = collector.untracked,
            "the cluster tracks no further unused folders, so their deletion is delayed; shorten the keep time with `quorate blobs configure`"
        );
    }
    collector.failure.map_or(Ok(collector.usage), Err)
}

struct Collector<'a> {
    service: &'a dyn QueueService,
    caller: &'a RequestContext,
    blobs: &'a Blobs,
    dry_run: bool,
    cluster_id: Arc<str>,
    usage: BlobUsage,
    /// The number of unused folders whose keep time has not started, because the state machine has no room for them.
    untracked: usize,
    /// The first file that could not be deleted. It must not keep the others from being deleted.
    failure: Option<Error>,
}

impl Collector<'_> {
    async fn send(
        &self,
        names: Vec<Arc<str>>,
        usage: Option<BlobUsage>,
    ) -> Result<Vec<FolderState>, Error> {
        let cluster_id = Arc::clone(&self.cluster_id);
        let command = Command::CollectBlobs {
            cluster_id,
            names,
            usage,
        };
        self.service.execute(self.caller, command).await?.folders()
    }

    /// Handles one page of the listing.
    async fn clean(&mut self, page: Vec<BlobEntry>) -> Result<(), Error> {
        // The files of a folder are deleted together, so the request names each folder once.
        let mut names = BTreeMap::new();
        for entry in &page {
            if let Some(folder) = Folder::of(&entry.name) {
                // The first five segments are the folder, such as `quorate/CLUSTER_ID/jobs/JOB/TOKEN/`.
                let name = || String::from_iter(entry.name.split_inclusive('/').take(5));
                names
                    .entry(folder)
                    .or_insert_with(|| Arc::<str>::from(name()));
            }
        }
        // Most folders need no change. This query finds the others, so that only they are written to the log.
        let query = Query::BlobStore {
            names: names.values().cloned().collect(),
        };
        let states = self
            .service
            .query(self.caller, query)
            .await?
            .blob_store()?
            .states;
        let mut states = BTreeMap::from_iter(names.keys().copied().zip(states));
        names.retain(|folder, _| {
            matches!(
                states.get(folder),
                Some(FolderState::Unused | FolderState::Due)
            )
        });
        let until = clock::boottime() + PERMISSION_VALID;
        if !self.dry_run && !names.is_empty() {
            let decided = self.send(names.values().cloned().collect(), None).await?;
            ensure!(
                decided.len() == names.len(),
                Internal,
                "the reply to the cleanup is incomplete"
            );
            let untracked = decided.iter().filter(|it| **it == FolderState::Unused);
            self.untracked += untracked.count();
            states.extend(names.into_keys().zip(decided));
        }
        let state = |entry: &BlobEntry| states.get(&Folder::of(&entry.name)?).copied();
        let mut deletions = Vec::new();
        for entry in page {
            match state(&entry) {
                Some(FolderState::Due) if self.dry_run => self.count(&entry, true, true),
                Some(FolderState::Due) => deletions.push(delete(self.blobs.clone(), entry, until)),
                state => self.count(
                    &entry,
                    state.is_some_and(|state| state != FolderState::Used),
                    false,
                ),
            }
        }
        let mut deletions = stream::iter(deletions).buffer_unordered(DELETIONS_MAX);
        while let Some((entry, deleted)) = deletions.next().await {
            self.count(&entry, true, deleted.is_ok());
            match deleted {
                Err(error) if self.blobs.is_down() => return Err(error),
                deleted => self.failure = self.failure.take().or(deleted.err()),
            }
        }
        Ok(())
    }

    fn count(&mut self, entry: &BlobEntry, is_unused: bool, is_deleted: bool) {
        let (usage, files) = (&mut self.usage, u64::from(!entry.name.ends_with('/')));
        let add = |count: &mut u64, bytes: &mut u64| {
            (*count, *bytes) = (*count + files, bytes.saturating_add(entry.size));
        };
        if is_deleted {
            return add(&mut usage.deleted_files, &mut usage.deleted_bytes);
        }
        add(&mut usage.files, &mut usage.bytes);
        if is_unused {
            add(&mut usage.unused_files, &mut usage.unused_bytes);
        }
    }
}

async fn delete(
    blobs: Blobs,
    entry: BlobEntry,
    until: MonoInstant,
) -> (BlobEntry, Result<(), Error>) {
    let deleted = if clock::boottime() < until {
        blobs.delete(&entry).await.map_err(store_error)
    } else {
        Err(Error::new(
            quorate_core::error::Code::DeadlineExceeded,
            "the cleanup was too slow for some files; run it again",
        ))
    };
    (entry, deleted)
}
