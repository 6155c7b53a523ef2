//! Takes backups at regular intervals. The names in the directory or the bucket are the only state, so that restarts and changes
//! of leader neither delay a backup nor cause additional ones.

use super::file::{self, INCOMPLETE};
use super::partial::PARTIAL;
use super::{BackupHeader, BucketLocation};
use crate::clock;
use crate::error::{Code, Error};
use crate::machine::StateMachine;
use crate::node::Node;
use crate::service::BackupStream;
use crate::standalone::BACKUP;
use crate::types::ClusterId;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::fs;

/// The longest pause before the directory is read again, which also limits the pause after a failure.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The time without a write after which an incomplete file is regarded as left over from a crash.
const ABANDONED_AFTER: Duration = Duration::from_secs(60 * 60);

/// The same for an upload to a bucket. It is long, because it counts from the beginning of the upload.
const UPLOAD_ABANDONED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

/// Regular backups, which the leader takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// The directory of the files. It must exist, and all nodes should share it. In the programs `quorate` and
    /// `quorate-work-queue`, it can also be the URL of a folder in a bucket.
    pub dir: PathBuf,
    /// The time between two backups.
    pub every: Duration,
    /// The number of this cluster's backups that are kept, which is at least one. Other files are never removed.
    pub keep: usize,
}

/// A schedule that is ready to run.
pub(in crate::node) struct Scheduler {
    schedule: Schedule,
    /// `None` for a directory.
    folder: Option<BucketLocation>,
}

impl Scheduler {
    /// Fails if the settings of the bucket are invalid. It sends no request, because a node must also start while the bucket fails.
    pub(in crate::node) fn new(schedule: Schedule) -> Result<Self, String> {
        let folder = BucketLocation::open_folder(&schedule.dir);
        let folder = folder.map_err(|problem| format!("{BACKUP}: {problem}"))?;
        Ok(Self { schedule, folder })
    }

    /// Takes the backups that are due while the node leads.
    pub(in crate::node) async fn run<M: StateMachine>(self, node: Node<M>) {
        // An alert notices the first increase only if the counter exists before it.
        let failures = metrics::counter!("quorate_backup_failures_total");
        // Otherwise, the wrong credentials of a follower would go unnoticed until it leads.
        if let Some(folder) = &self.folder
            && let Err(error) = folder.check().await
        {
            tracing::error!(%error, "this node cannot use the bucket in {BACKUP}");
            failures.increment(1);
        }
        let mut status = node.status();
        loop {
            let leads =
                status.wait_for(|it| it.replica.ready && it.replica.leader == Some(it.node));
            let Ok(Some(cluster)) = leads.await.map(|it| it.cluster) else {
                return;
            };
            let pause = self.step(&node, cluster).await.unwrap_or_else(|error| {
                tracing::error!(%error, "the scheduled backup has failed; retrying later");
                failures.increment(1);
                self.schedule.every
            });
            tokio::time::sleep(pause.min(PAUSE_MAX)).await;
        }
    }

    /// Takes a backup if it is due. Returns the time until the next step.
    async fn step<M: StateMachine>(
        &self,
        node: &Node<M>,
        cluster: ClusterId,
    ) -> Result<Duration, Error> {
        let every = self.schedule.every;
        let id = node.backup_id(cluster).await;
        // A store that may be a copy removes nothing.
        let may_remove = id == cluster;
        let prefix = file::prefix(M::NAME, id);
        let time_of = |name: &str| {
            let name = name.strip_suffix(PARTIAL).unwrap_or(name);
            Some(file::split_name(name).filter(|it| it.0 == prefix)?.1)
        };
        let names = self.list(&prefix, may_remove).await?.into_iter();
        let mut earlier = Vec::from_iter(names.filter_map(|name| Some((time_of(&name)?, name))));
        earlier.sort();
        let (partial, complete): (Vec<_>, _) =
            earlier.into_iter().partition(|it| it.1.ends_with(PARTIAL));
        let now_ms = clock::wall_ms();
        // The age is an absolute difference, so that a file with a time far in the future does not suspend the backups.
        let age = |time_ms: u64| Duration::from_millis(now_ms.abs_diff(time_ms));
        let last_of = |all: &[(u64, String)]| all.iter().map(|it| it.0).min_by_key(|it| age(*it));
        if let Some(last_ms) = last_of(&complete) {
            metrics::gauge!("quorate_backup_last_timestamp_seconds").set(last_ms as f64 / 1000.0);
        }
        let ages = last_of(&complete)
            .into_iter()
            .chain(last_of(&partial))
            .map(age);
        if let Some(age) = ages.min().filter(|age| *age < every) {
            return Ok(every - age);
        }
        if may_remove && let Some(folder) = &self.folder {
            let is_abandoned =
                |name: &str| time_of(name).is_some_and(|it| age(it) > UPLOAD_ABANDONED_AFTER);
            // A failure is ignored, because the permission to list uploads is optional.
            let _ = folder.bucket.discard_uploads(&prefix, &is_abandoned).await;
        }
        let saved = self.save(node.take_backup(None).await?).await;
        let may_remove = may_remove && node.is_original().await;
        if may_remove && saved.as_ref().is_err_and(|it| it.code == Code::DataLost) {
            self.remove_oldest(&partial, now_ms).await?;
        }
        let (path, header) = saved?;
        metrics::gauge!("quorate_backup_last_timestamp_seconds").set(header.time.0 as f64 / 1000.0);
        tracing::info!(file = %path.display(), index = header.index.0, "backup stored");
        if may_remove {
            self.remove_oldest(&complete, now_ms).await?;
            for (_, name) in &partial {
                self.remove(name).await?;
            }
        }
        Ok(Duration::ZERO)
    }

    /// Removes the earlier backups that one more of their kind displaces, which has begun at `now_ms`.
    async fn remove_oldest(&self, earlier: &[(u64, String)], now_ms: u64) -> Result<(), Error> {
        // Files with a time in the future do not count toward `keep`, so that they do not displace the others.
        let past = earlier
            .iter()
            .rev()
            .filter(|(time_ms, _)| *time_ms < now_ms);
        for (_, old) in past.skip(self.schedule.keep.saturating_sub(1)) {
            self.remove(old).await?;
        }
        Ok(())
    }

    fn failed(&self, error: &io::Error) -> Error {
        file::unwritable(&self.schedule.dir, error)
    }

    /// Returns at least the names that begin with `prefix`.
    async fn list(&self, prefix: &str, may_remove: bool) -> Result<Vec<String>, Error> {
        match &self.folder {
            Some(folder) => folder.bucket.list(prefix).await,
            None => scan(&self.schedule.dir, may_remove)
                .await
                .map_err(|it| self.failed(&it)),
        }
    }

    async fn save(&self, backup: BackupStream) -> Result<(PathBuf, BackupHeader), Error> {
        match &self.folder {
            Some(folder) => folder.save(backup).await,
            None => file::save(backup, &self.schedule.dir).await,
        }
    }

    async fn remove(&self, name: &str) -> Result<(), Error> {
        match &self.folder {
            Some(folder) => folder.bucket.delete(name).await,
            None => {
                let removed = fs::remove_file(self.schedule.dir.join(name)).await;
                removed.map_err(|error| self.failed(&error))
            }
        }
    }
}

/// Returns the names of the complete files in a directory. Removes abandoned files if it may.
async fn scan(dir: &Path, may_remove: bool) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    let mut entries = fs::read_dir(dir).await?;
    while let Some(entry) = entries.next_entry().await? {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with(INCOMPLETE) {
            let modified = entry.metadata().await.and_then(|file| file.modified());
            if may_remove
                && modified.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > ABANDONED_AFTER))
            {
                // A failure is ignored, because the file may belong to another user.
                let _ = fs::remove_file(entry.path()).await;
            }
        } else {
            names.push(name);
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::file::SUFFIX;
    use super::*;
    use crate::node::Config;
    use crate::replica::tests::Counter;
    use std::time::UNIX_EPOCH;

    #[tokio::test]
    async fn a_backup_is_taken_when_it_is_due_and_only_old_files_of_this_cluster_are_removed() {
        let node: Node<Counter> = Node::start(Config::in_memory()).await.unwrap();
        node.ready(Duration::from_secs(20)).await.unwrap();
        let cluster = node.status().borrow().cluster.unwrap();
        let dir = tempfile::tempdir().unwrap();
        let name = |cluster, time_ms: u64| {
            format!("{}{time_ms}{SUFFIX}", file::prefix("counter", cluster))
        };
        let kept = [
            name(cluster, 30),
            name(cluster, u64::MAX),
            name(ClusterId(1), 1),
            format!("{INCOMPLETE}new"),
        ];
        let removed = [
            name(cluster, 4),
            name(cluster, 20),
            format!("{INCOMPLETE}old"),
        ];
        for name in kept.iter().chain(&removed) {
            let file = std::fs::File::create(dir.path().join(name)).unwrap();
            if name.ends_with("old") {
                file.set_modified(UNIX_EPOCH).unwrap();
            }
        }
        let every = Duration::from_secs(3_600);
        let schedule = Schedule {
            dir: dir.path().to_owned(),
            every,
            keep: 2,
        };
        let schedule = Scheduler::new(schedule).unwrap();
        assert_eq!(schedule.step(&node, cluster).await, Ok(Duration::ZERO));
        assert!(schedule.step(&node, cluster).await.unwrap() > every / 2);
        assert!(kept.iter().all(|name| dir.path().join(name).exists()));
        assert!(!removed.iter().any(|name| dir.path().join(name).exists()));
        assert_eq!(dir.path().read_dir().unwrap().count(), kept.len() + 1);
    }
}
