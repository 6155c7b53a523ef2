//! Takes backups at regular intervals. The files in the directory are the only state, so that restarts and changes of leader
//! neither delay a backup nor cause additional ones.

use super::file::{self, INCOMPLETE, SUFFIX};
use crate::clock;
use crate::error::Error;
use crate::machine::StateMachine;
use crate::node::Node;
use crate::types::ClusterId;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::fs;

/// The longest pause before the directory is read again, which also limits the pause after a failure.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The time without a write after which an incomplete file is regarded as left over from a crash.
const ABANDONED_AFTER: Duration = Duration::from_secs(60 * 60);

/// Regular backups, which the leader takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// The directory of the files. It must exist, and all nodes should share it.
    pub dir: PathBuf,
    /// The time between two backups.
    pub every: Duration,
    /// The number of this cluster's backups that are kept, which is at least one. Other files are never removed.
    pub keep: usize,
}

impl Schedule {
    /// Takes the backups that are due while the node leads.
    pub(in crate::node) async fn run<M: StateMachine>(self, node: Node<M>) {
        // An alert notices the first increase only if the counter exists before it.
        let failures = metrics::counter!("quorate_backup_failures_total");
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
                self.every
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
        let failed = |error: io::Error| file::unwritable(&self.dir, &error);
        let earlier = scan(&self.dir, &file::prefix(M::NAME, cluster))
            .await
            .map_err(failed)?;
        let now_ms = clock::wall_ms();
        // The age is an absolute difference, so that a file with a time far in the future does not suspend the backups.
        let age = |time_ms: u64| Duration::from_millis(now_ms.abs_diff(time_ms));
        if let Some(last_ms) = earlier
            .iter()
            .map(|(time_ms, _)| *time_ms)
            .min_by_key(|time_ms| age(*time_ms))
        {
            metrics::gauge!("quorate_backup_last_timestamp_seconds").set(last_ms as f64 / 1000.0);
            if age(last_ms) < self.every {
                return Ok(self.every - age(last_ms));
            }
        }
        let (path, header) = file::save(node.take_backup(None).await?, &self.dir).await?;
        metrics::gauge!("quorate_backup_last_timestamp_seconds").set(header.time.0 as f64 / 1000.0);
        tracing::info!(file = %path.display(), index = header.index.0, "backup stored");
        for (_, old) in earlier
            .iter()
            .rev()
            // Files with a time in the future do not count toward `keep`, so that they do not displace the others.
            .filter(|(time_ms, _)| *time_ms <= now_ms)
            .skip(self.keep.saturating_sub(1))
            .filter(|(_, old)| old.file_name() != path.file_name())
        {
            fs::remove_file(old).await.map_err(failed)?;
        }
        Ok(Duration::ZERO)
    }
}

/// Returns the backups with this prefix and their times, starting with the oldest. Removes abandoned files.
async fn scan(dir: &Path, prefix: &str) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut backups = Vec::new();
    let mut entries = fs::read_dir(dir).await?;
    while let Some(entry) = entries.next_entry().await? {
        let name = entry.file_name().to_string_lossy().into_owned();
        let time = name
            .strip_prefix(prefix)
            .and_then(|rest| rest.strip_suffix(SUFFIX));
        if let Some(time_ms) = time.and_then(|time| time.parse::<u64>().ok()) {
            backups.push((time_ms, entry.path()));
        } else if name.starts_with(INCOMPLETE) {
            let modified = entry.metadata().await.and_then(|file| file.modified());
            if modified.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > ABANDONED_AFTER)) {
                // A failure is ignored, because the file may belong to another user.
                let _ = fs::remove_file(entry.path()).await;
            }
        }
    }
    backups.sort();
    Ok(backups)
}

#[cfg(test)]
mod tests {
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
        assert_eq!(schedule.step(&node, cluster).await, Ok(Duration::ZERO));
        assert!(schedule.step(&node, cluster).await.unwrap() > every / 2);
        assert!(kept.iter().all(|name| dir.path().join(name).exists()));
        assert!(!removed.iter().any(|name| dir.path().join(name).exists()));
        assert_eq!(dir.path().read_dir().unwrap().count(), kept.len() + 1);
    }
}
