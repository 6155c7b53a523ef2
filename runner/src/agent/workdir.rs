//! The directory in which an attempt works. It is removed when the attempt ends.
//!
//! Each agent has a directory within the configured one and holds a lock on it. Several agents can therefore share the configured
//! directory. An agent that starts removes the directories that killed agents have left behind.

use super::process::Variables;
use super::scripts::{Script, normalized};
use super::{StartError, User};
use crate::value::value_file;
use quorate_work_queue::internal::Dir;
use quorate_work_queue::machine::{Blob, Lease, Stage, StageKind};
use quorate_work_queue::schedules::Schedule;
use rustix::fs::{FileType, FlockOperation, flock};
use rustix::io::Errno;
use rustix::process::{Gid, Uid};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const PREFIX: &str = "agent-";
const LOCK: &str = "lock";

pub(crate) const CHECKPOINT: &str = "checkpoint";
pub(crate) const EMIT: &str = "emit";
pub(crate) const INPUT: &str = "input";
pub(crate) const ITEMS: &str = "output/items";
pub(crate) const MANIFEST: &str = "manifest.jsonl";
pub(crate) const OUTPUT: &str = "output";
pub(crate) const PROGRESS: &str = "progress";
pub(crate) const ROUTE: &str = "route";
const ITEM: &str = "item";
const JSON_ITEM: &str = "item.json";
/// The names in the directory of an attempt that no script can have.
pub(super) const RESERVED: [&str; 9] = [
    CHECKPOINT, EMIT, INPUT, ITEM, JSON_ITEM, MANIFEST, OUTPUT, PROGRESS, ROUTE,
];

/// Returns the input that is the payload of a job, because it is the large result of an earlier stage.
pub(super) fn large_payload(lease: &Lease) -> Option<&Blob> {
    value_file(&lease.payload, &lease.inputs).filter(|_| lease.stage.is_some())
}

/// Returns the name of the file with the payload.
pub(super) fn item_name(lease: &Lease) -> &'static str {
    if lease.payload_is_json || large_payload(lease).is_some() {
        JSON_ITEM
    } else {
        ITEM
    }
}

/// Returns the default parent of the directories of a user's agents. The usual name belongs to the first user who has run one.
pub(super) fn default_path(temp_dir: &Path, uid: u32) -> PathBuf {
    let usual = temp_dir.join("quorate-work");
    match usual.metadata() {
        Ok(found) if found.uid() != uid => temp_dir.join(format!("quorate-work-{uid}")),
        _ => usual,
    }
}

/// The directory of one agent. Dropping it removes the directory.
#[derive(Debug)]
pub(crate) struct AgentDir {
    path: PathBuf,
    base: Dir,
    name: String,
    pub(super) dir: Dir,
    /// The owner of the directories of attempts, if it is not this user.
    user: Option<(Uid, Gid)>,
    _lock: File,
}

impl AgentDir {
    /// Creates a directory under `path` for commands of `user`, and removes those of dead agents.
    pub(crate) fn create(path: &Path, user: Option<&User>) -> Result<Self, StartError> {
        Self::try_create(path, user).map_err(|error| StartError::WorkDir {
            path: path.to_owned(),
            error,
        })
    }

    fn try_create(path: &Path, user: Option<&User>) -> io::Result<Self> {
        let base = Dir::open_private(path)?;
        let path = path.canonicalize()?;
        sweep(&base)?;
        base.protect();
        let user = user.map(|user| (Uid::from_raw(user.uid), Gid::from_raw(user.gid)));
        loop {
            let name = format!(
                "{PREFIX}{}-{:08x}",
                std::process::id(),
                rand::random::<u32>()
            );
            let dir = base.create_dir(&name)?;
            let Some(lock) = claim(&dir)? else { continue };
            dir.protect();
            if user.is_some() {
                base.make_searchable()?;
                dir.make_searchable()?;
            }
            return Ok(Self {
                path: path.join(&name),
                base,
                name,
                dir,
                user,
                _lock: lock,
            });
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for AgentDir {
    fn drop(&mut self) {
        let _ = self.base.remove_dir(&self.name, LOCK);
    }
}

/// Locks the directory of an agent. Returns `None` if another agent that starts at the same time removed the directory
/// before it was locked.
fn claim(dir: &Dir) -> io::Result<Option<File>> {
    let lock = match dir.create_file(LOCK) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        made => made?,
    };
    match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
        Err(Errno::WOULDBLOCK) => Ok(None),
        // `sweep` in another agent holds the lock until it has removed everything. If the lock file still exists now, the
        // directory was therefore not removed.
        locked => {
            locked?;
            Ok(dir.open_file(LOCK).is_ok().then_some(lock))
        }
    }
}

/// Removes the directories of agents that no longer run.
fn sweep(base: &Dir) -> io::Result<()> {
    for entry in base.entries(usize::MAX)? {
        let name = String::from_utf8_lossy(&entry.name);
        if !name.starts_with(PREFIX) || !entry.is(FileType::Directory) {
            continue;
        }
        // Another agent may still be creating a directory that has no lock file.
        let Ok(lock) = base.open_file(&format!("{name}/{LOCK}")) else {
            continue;
        };
        if flock(&lock, FlockOperation::NonBlockingLockExclusive).is_ok() {
            let _ = base.remove_dir(&name, LOCK);
        }
    }
    Ok(())
}

/// The directory of one attempt. Dropping it removes the directory.
///
/// The command gets the paths. The agent uses the handle and opens everything below it again for each operation, because
/// the command can replace each file and directory.
#[derive(Debug)]
pub(crate) struct AttemptDir {
    path: PathBuf,
    parent: Dir,
    name: String,
    /// The name of the file with the payload.
    pub(crate) item: &'static str,
    pub(crate) dir: Dir,
}

impl AttemptDir {
    pub(super) fn name_for(lease: &Lease) -> String {
        format!("{}-{}", lease.job, lease.id)
    }

    /// Creates the directory with these scripts, and writes the payload unless it is fetched with the inputs.
    pub(super) fn create(agent: &AgentDir, lease: &Lease, scripts: &[Script]) -> io::Result<Self> {
        let name = Self::name_for(lease);
        let dir = agent.dir.create_dir(&name)?;
        let mut created = Self {
            path: agent.path.join(&name),
            parent: agent.dir.clone(),
            name,
            item: item_name(lease),
            dir,
        };
        for script in scripts {
            created.place(script, agent.user).map_err(|error| {
                io::Error::new(error.kind(), format!("{}: {error}", script.word))
            })?;
        }
        if let Some((uid, gid)) = agent.user {
            created.dir = created.dir.clone().given_to(uid, gid)?;
        }
        for folder in [INPUT, OUTPUT, CHECKPOINT] {
            created.dir.create_dir(folder)?;
        }
        if large_payload(lease).is_none() {
            let mut item = created.dir.create_file(created.item)?;
            item.write_all(&lease.payload)?;
        }
        Ok(created)
    }

    /// Puts a script at the path by which the command names it. This uses paths, so the directory must still be private.
    fn place(&self, script: &Script, user: Option<(Uid, Gid)>) -> io::Result<()> {
        let path = self.path.join(normalized(&script.word));
        // A command can spell one path in several ways.
        if path.symlink_metadata().is_ok() {
            return Ok(());
        }
        std::fs::create_dir_all(path.parent().unwrap_or(&self.path))?;
        script.copy_to(&path)?;
        if let Some((uid, gid)) = user {
            for new in path
                .ancestors()
                .take_while(|new| *new != self.path.as_path())
            {
                std::os::unix::fs::lchown(new, Some(uid.as_raw()), Some(gid.as_raw()))?;
            }
        }
        Ok(())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Removes the directory in a thread that may block, because the command could have left any number of files.
    pub(crate) async fn remove(self) {
        let _ = tokio::task::spawn_blocking(move || drop(self)).await;
    }

    /// Returns the environment variables of the command.
    pub(crate) fn env(&self, lease: &Lease) -> Variables {
        let kind = lease.stage.as_ref().map(|stage| stage.kind);
        let has_manifest = lease.joins.is_some() || kind.is_some_and(StageKind::combines);
        let mut env = job_variables(lease);
        for (applies, name, file) in [
            (true, "WORK_ITEM_FILE", self.item),
            (true, "WORK_INPUT_DIR", INPUT),
            (true, "WORK_OUTPUT_DIR", OUTPUT),
            (true, "WORK_CHECKPOINT_DIR", CHECKPOINT),
            (true, "WORK_PROGRESS_FILE", PROGRESS),
            (has_manifest, "WORK_MANIFEST_FILE", MANIFEST),
            (kind.is_some_and(StageKind::emits), "WORK_EMIT_FILE", EMIT),
            (kind == Some(StageKind::Splitter), "WORK_ROUTE_FILE", ROUTE),
        ] {
            env.extend(applies.then(|| (name.to_owned(), self.path.join(file).into())));
        }
        env
    }
}

/// Returns the variables that describe a job, without the paths of its directory. A later value replaces an earlier one.
pub(super) fn job_variables(lease: &Lease) -> Variables {
    let mut env = Variables::new();
    let mut set =
        |name: &str, value: &dyn ToString| env.push((name.to_owned(), value.to_string().into()));
    let label = |key: &str| lease.labels.iter().find(|label| *label.0 == *key);
    set("WORK_FENCING_TOKEN", &lease.id.token());
    set("WORK_JOB_ID", &lease.job);
    set("WORK_ATTEMPT", &lease.attempt);
    set("WORK_QUEUE", &lease.queue);
    if let Some(traceparent) = &lease.traceparent {
        set("TRACEPARENT", traceparent);
    }
    for (key, name) in Schedule::LABELS
        .into_iter()
        .zip(["WORK_SCHEDULE", "WORK_TICK"])
    {
        if let Some((_, value)) = label(key) {
            set(name, value);
        }
    }
    if let Some((batch, index)) = lease.batch {
        set("WORK_BATCH_ID", &batch);
        set("WORK_BATCH_INDEX", &index);
    }
    if let Some(batch) = lease.joins {
        set("WORK_BATCH_ID", &batch);
    }
    if let Some(stage) = &lease.stage {
        set("WORK_RUN", &stage.run);
        set("WORK_STAGE", &stage.name);
        if let Some((_, shard)) = label(Stage::SHARD) {
            set("WORK_SHARD", shard);
        }
    }
    env
}

impl Drop for AttemptDir {
    fn drop(&mut self) {
        if let Err(error) = self.parent.remove_dir(&self.name, "")
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(dir = %self.path.display(), %error, "the directory of an attempt was not removed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;

    /// With the umask 002, the group could write to an ordinary temporary directory.
    fn private_dir() -> tempfile::TempDir {
        let mut builder = tempfile::Builder::new();
        builder.permissions(Permissions::from_mode(0o700));
        builder.tempdir().unwrap()
    }

    #[test]
    fn directories_of_dead_agents_are_removed_and_those_of_live_ones_are_not() {
        let base = private_dir();
        let live = AgentDir::create(base.path(), None).unwrap();
        let dead = base.path().join("agent-1-00000000");
        std::fs::create_dir_all(dead.join("job")).unwrap();
        std::fs::write(dead.join(LOCK), "").unwrap();
        let other = base.path().join("mine");
        std::fs::create_dir(&other).unwrap();
        let second = AgentDir::create(base.path(), None).unwrap();
        assert!(!dead.exists() && other.exists());
        assert!(live.path().exists() && second.path().exists());
        let path = second.path().to_owned();
        drop(second);
        assert!(!path.exists());
    }

    #[test]
    fn a_second_user_has_another_default_directory() {
        let temp = tempfile::tempdir().unwrap();
        let own = rustix::process::geteuid().as_raw();
        let usual = default_path(temp.path(), own);
        assert_eq!(usual, temp.path().join("quorate-work"));
        AgentDir::create(&usual, None).unwrap();
        assert_eq!(default_path(temp.path(), own), usual);
        let other = temp.path().join(format!("quorate-work-{}", own + 1));
        assert_eq!(default_path(temp.path(), own + 1), other);
    }

    #[test]
    fn an_unsafe_directory_is_rejected_with_the_remedy() {
        let base = private_dir();
        std::fs::set_permissions(&base, Permissions::from_mode(0o777)).unwrap();
        let error = AgentDir::create(base.path(), None).unwrap_err();
        assert!(error.to_string().contains("use --work-dir"), "{error}");
    }

    /// A command can replace everything that its agent has created.
    #[test]
    fn a_pipe_in_place_of_a_lock_does_not_block_the_next_agent() {
        let base = private_dir();
        let dead = base.path().join("agent-1-00000000");
        std::fs::create_dir(&dead).unwrap();
        quorate_harness::create_pipe(&dead.join(LOCK));
        AgentDir::create(base.path(), None).unwrap();
    }

    /// Agents that start at the same time sweep each other's directories during their creation.
    #[test]
    fn agents_that_start_together_keep_their_directories() {
        let base = private_dir();
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    for _ in 0..200 {
                        let dir = AgentDir::create(base.path(), None).unwrap();
                        std::fs::create_dir(dir.path().join("job")).unwrap();
                    }
                });
            }
        });
        assert_eq!(std::fs::read_dir(base.path()).unwrap().count(), 0);
    }
}
