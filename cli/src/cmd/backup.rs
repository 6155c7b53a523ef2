//! `quorate cluster snapshot`, `verify`, `restore` and `unsafe-recover`.

use crate::backup_source;
use crate::confirm::confirm;
use crate::connect;
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::runtime::cannot_start;
use crate::view::{BackupDocument, NewClusterDocument, SurvivorDocument};
use clap::{Args, ValueEnum};
use futures::StreamExt as _;
use quorate_core::machine::StateMachine;
use quorate_core::node::Store;
use quorate_core::node::backup::{self, Backup, BucketLocation, RestoreError, Survivor};
use quorate_core::runtime::Shutdown;
use quorate_core::runtime::settings::{
    BackupLocation, ClientFlags, StoreUrl, Value, without_line_end,
};
use quorate_core::service::ClusterService as _;
use quorate_core::types::{NodeId, Principal};
use quorate_leader_election::machine::ElectionStateMachine;
use quorate_work_queue::machine::QueueStateMachine;
use quorate_work_queue::node::open_store;
use std::io::Write as _;
use std::path::PathBuf;
use tokio::runtime::Builder;

/// A pattern that stores data.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Replicated {
    /// Leader election
    LeaderElection,
    /// The work queue
    WorkQueue,
}

/// Write a consistent backup while the cluster continues
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate cluster snapshot --to queue.backup --servers http://10.0.0.2:7072
  quorate cluster snapshot --to s3://backups/queue/ --servers http://10.0.0.2:7072

The backup contains every write that was acknowledged before this command. The first server that responds does the work.
It contains all payloads without encryption. Only you can read a file. A bucket needs the same variables as a blob store.")]
pub(super) struct Snapshot {
    /// File to write, or a directory in which a file is created: a path, file:///path, s3://bucket/name or s3://bucket/folder/
    #[arg(long, value_name = "FILE", value_parser = BackupLocation::parse)]
    to: BackupLocation,
    #[command(flatten)]
    client: ClientFlags,
}

/// Check that this version can restore a backup, without a cluster; exits 78 if it cannot
#[derive(Debug, Args)]
#[command(after_help = "Example:
  quorate cluster verify queue.backup

It checks all checksums and rebuilds the state, which needs as much memory as the state in a node. It exits 75 if a bucket
does not respond.")]
pub(super) struct Verify {
    /// The backup: a path, file:///path, s3://bucket/name, or s3://bucket/folder/ for its newest one
    #[arg(value_parser = BackupLocation::parse)]
    file: BackupLocation,
}

/// Create a new cluster from a backup, in the empty data directory of one of its nodes or in a database
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate cluster restore work-queue --from queue.backup --data-dir /var/lib/quorate --node-id 1
  quorate cluster restore work-queue --from queue.backup --store postgres://USER@HOST/DATABASE

Run it for one node, as the user of the server. Then start all nodes as for a new cluster, the others with empty data
directories. A database must not have a queue yet. All writes after the backup are lost. Stop the old cluster first, and wait for
its longest lease.")]
pub(super) struct Restore {
    /// The pattern
    #[arg(value_enum)]
    pub(super) pattern: Replicated,
    /// The backup: a path, file:///path, s3://bucket/name, or s3://bucket/folder/ for its newest one
    #[arg(long, value_name = "FILE", value_parser = BackupLocation::parse)]
    pub(super) from: BackupLocation,
    /// Data directory of the node, which must be empty; with a store, the place where the backup is unpacked
    #[arg(long, value_name = "DIR", env = "QUORATE_DATA_DIR", value_parser = setting::<PathBuf>, required_unless_present = "store")]
    pub(super) data_dir: Option<PathBuf>,
    /// Database for the log of the work queue: postgres://USER@HOST/DATABASE
    #[arg(long, value_name = "URL", env = "QUORATE_STORE", hide_env_values = true, value_parser = |url: &str| Ok::<_, String>(StoreUrl(url.to_owned())))]
    pub(super) store: Option<StoreUrl>,
    /// File with the password of the store
    #[arg(long, value_name = "FILE", env = "QUORATE_STORE_PASSWORD_FILE", value_parser = setting::<PathBuf>)]
    pub(super) store_password_file: Option<PathBuf>,
    /// Number of the node: 1, 2, … or ordinal
    #[arg(long, value_name = "N", env = "QUORATE_NODE_ID", default_value = "1", value_parser = setting::<NodeId>)]
    pub(super) node_id: NodeId,
    /// Restore a partial backup, without the data that it lacks
    #[arg(long)]
    pub(super) accept_damage: bool,
}

/// Create a new cluster from the data directory of a stopped node after the majority was lost. THIS CAN LOSE ACKNOWLEDGED WRITES
#[derive(Debug, Args)]
#[command(after_help = "Example:
  quorate cluster unsafe-recover work-queue --data-dir /var/lib/quorate --dry-run
  quorate cluster unsafe-recover work-queue --data-dir /var/lib/quorate

Stop all nodes. If several have survived, use the one with the highest term, and among those the highest index. Run the
command as the user of the server. Then start all nodes as for a new cluster, the others with empty data directories.
It reads all data first, and exits 78 if a payload or a result is damaged.")]
pub(super) struct UnsafeRecover {
    /// The pattern
    #[arg(value_enum)]
    pattern: Replicated,
    /// Data directory of the surviving node
    #[arg(long, value_name = "DIR", env = "QUORATE_DATA_DIR", value_parser = setting::<PathBuf>)]
    data_dir: PathBuf,
    /// Data directory of another stopped node, whose copies replace damaged data, also with --dry-run; can be repeated
    #[arg(long, value_name = "DIR")]
    repair_from: Vec<PathBuf>,
    /// Continue although payloads or results are damaged, and lose them
    #[arg(long)]
    accept_damage: bool,
    /// Only check the data and show the last entry of this node
    #[arg(long)]
    dry_run: bool,
    /// Accept the loss without a question
    #[arg(long)]
    yes: bool,
}

/// Parses a value as a server does, so that both use the same directory.
pub(super) fn setting<T: Value>(text: &str) -> Result<T, String> {
    match &*without_line_end(text)? {
        "" => Err("the value is empty".to_owned()),
        text => T::parse(text),
    }
}

impl From<RestoreError> for Failure {
    fn from(error: RestoreError) -> Self {
        Self::config(error)
    }
}

impl Snapshot {
    pub(super) async fn run(self, output: Output) -> Outcome {
        // This selects the context, which may have the credentials for the bucket.
        let cluster = connect::cluster(&self.client)?;
        let bucket = BucketLocation::open(&self.to.0).map_err(Failure::config)?;
        let chunks = cluster.backup(&Principal::anonymous()).await?;
        // A signal truncates the backup, which removes its temporary file or its parts.
        let signal = Shutdown::on_signals().map_err(cannot_start)?.token();
        let chunks = chunks.take_until(signal.clone().cancelled_owned()).boxed();
        let saved = match bucket {
            Some(bucket) => bucket.save(chunks).await,
            None => backup::save(chunks, &self.to.0).await,
        };
        if saved.is_err() && signal.is_cancelled() {
            return Err(Failure::temporary("interrupted; no backup was stored"));
        }
        let (file, header) = saved?;
        output.print(&BackupDocument::new(&file, header))
    }
}

impl Verify {
    pub(super) fn run(self, output: Output) -> Outcome {
        let verify = |backup: Backup| match &*backup.header().pattern {
            ElectionStateMachine::NAME => backup.verify::<ElectionStateMachine>(),
            _ => backup.verify::<QueueStateMachine>(),
        };
        let patterns = [ElectionStateMachine::NAME, QueueStateMachine::NAME];
        let (header, file) = backup_source::read(&self.file.0, &patterns, verify)?;
        output.print(&BackupDocument::new(&file, header))
    }
}

impl Restore {
    pub(super) fn run(self, output: Output) -> Outcome {
        match self.pattern {
            Replicated::LeaderElection => self.restore::<ElectionStateMachine>(output),
            Replicated::WorkQueue => self.restore::<QueueStateMachine>(output),
        }
    }

    fn restore<M: StateMachine>(&self, output: Output) -> Outcome {
        let (dir, patterns) = (self.data_dir.as_deref(), [M::NAME]);
        // Elections have no log in a store, so its variable does not concern them.
        let store = self
            .store
            .as_ref()
            .filter(|url| M::NAME == QueueStateMachine::NAME && !url.0.is_empty());
        let (new, file) = match (store, dir) {
            (Some(url), _) => {
                // This thread blocks, so the connections need a thread of their own.
                let runtime = Builder::new_multi_thread()
                    .worker_threads(1)
                    .enable_all()
                    .build();
                let runtime = runtime.map_err(cannot_start)?;
                let _entered = runtime.enter();
                let store = Store::new(&url.0, self.store_password_file.clone());
                let store = open_store(&store).map_err(|error| Failure::config(error.detail))?;
                backup_source::read(&self.from.0, &patterns, |it| {
                    it.restore_into::<M>(&store, dir)
                })?
            }
            (None, Some(dir)) => backup_source::read(&self.from.0, &patterns, |it| {
                it.accepting_damage(self.accept_damage)
                    .restore::<M>(dir, self.node_id)
            })?,
            (None, None) => {
                return Err(Failure::config(
                    "only the work queue can be restored into a store; name a directory with --data-dir",
                ));
            }
        };
        output.print(&NewClusterDocument::restored(&new, &file))
    }
}

impl UnsafeRecover {
    pub(super) fn run(self, output: Output) -> Outcome {
        match self.pattern {
            Replicated::LeaderElection => self.recover::<ElectionStateMachine>(output),
            Replicated::WorkQueue => self.recover::<QueueStateMachine>(output),
        }
    }

    fn recover<M: StateMachine>(&self, output: Output) -> Outcome {
        let mut survivor = Survivor::<M>::open(&self.data_dir)?;
        for dir in &self.repair_from {
            survivor.repair_from(dir)?;
        }
        let found = SurvivorDocument::new(&survivor);
        let printed = self.dry_run.then(|| output.print(&found));
        match survivor.check_intact() {
            Err(damage) if self.accept_damage => {
                drop(writeln!(std::io::stderr(), "WARNING: {damage}"));
            }
            checked => checked?,
        }
        if let Some(printed) = printed {
            return printed;
        }
        // Unlike a note, this warning is printed even if stderr is not a terminal.
        let _ = writeln!(
            std::io::stderr(),
            "WARNING: THIS CAN LOSE ACKNOWLEDGED WRITES.

The log of node {} ends with entry {} of term {}, written at {}.
- All later writes of cluster {} are lost. Jobs can vanish, and completed jobs can run again.
- Writes that were never acknowledged can take effect.
- All sessions and leases end. If other nodes of the old cluster still run, a job can have two holders and an election two
  leaders, and only fencing tokens protect your resources. These nodes can also delete files in the blob store.
If a majority of the nodes can be started again, do that instead.
",
            found.node_id, found.index, found.term, found.time, found.cluster_id
        );
        let question = format!(
            "The cluster {} loses its later writes. Create a new cluster from this node?",
            found.cluster_id
        );
        confirm(output, self.yes, &question)?;
        let (new, old_files) = survivor.recover_with_damage()?;
        output.print(&NewClusterDocument::recovered(&new, &old_files))
    }
}
