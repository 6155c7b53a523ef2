//! The queue and the worker of `--local`, which run in this process.
//!
//! Each output has its own state below `.quorate/transcode/`. Each film has its own pipeline there, because the queue frees the
//! files of a pipeline only as a whole. All films share one queue.

use super::file::{from_here, short_hash, shown};
use super::space::{Room, Space, unless_full};
use crate::ffmpeg::tether;
use crate::film::encoder::{ALLOW_ALL, ALLOW_VARIABLE};
use crate::job::start::{self, Film};
use anyhow::{Context as _, anyhow};
use quorate_core::text::count;
use quorate_runner::{LocalHost, Reason};
use quorate_work_queue::errors::Code;
use quorate_work_queue::files::{Blob, Blobs};
use quorate_work_queue::pipelines::{RunId, RunView};
use quorate_work_queue::{Error, Queue, limits};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::RwLock;

/// The time between two looks at the jobs of a cancelled run.
const INTERVAL: Duration = Duration::from_millis(50);
/// The directory of all states, below the current one.
pub(super) const DIR: &str = ".quorate";

pub(super) struct Local {
    dir: PathBuf,
    host: LocalHost,
    pub(super) queue: Queue,
    pub(super) blobs: Blobs,
    /// The films that an earlier command has begun.
    begun: BTreeSet<String>,
    /// Uploads hold it until a run refers to their file, because the cleanup has no keep time here.
    uploads: RwLock<()>,
    space: Space,
}

pub(super) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Returns the directory of the state for an output.
pub(super) fn directory(output: &Path) -> std::io::Result<PathBuf> {
    let hash = short_hash(from_here(output).as_os_str().as_encoded_bytes());
    std::path::absolute(Path::new(DIR).join("transcode").join(hash))
}

impl Local {
    /// Opens or creates a state, and discards its films except those whose key `is_wanted`.
    pub(super) async fn open(
        dir: PathBuf,
        is_wanted: impl Fn(&str) -> bool,
        note: impl Fn(String),
    ) -> anyhow::Result<Self> {
        unless_full(Box::pin(Self::recover(dir, is_wanted, note))).await
    }

    async fn recover(
        dir: PathBuf,
        is_wanted: impl Fn(&str) -> bool,
        note: impl Fn(String),
    ) -> anyhow::Result<Self> {
        fs::create_dir_all(&dir).with_context(|| {
            format!("cannot write to {DIR} in this directory; run the command in another one")
        })?;
        let host = LocalHost::open(&dir)
            .await
            .map_err(|error| cannot_open(&dir, &error))?;
        let queue = host.queue();
        let keys = queue
            .pipelines()
            .await?
            .into_iter()
            .map(|it| it.name.to_string());
        let (begun, others): (BTreeSet<_>, _) = keys.partition(|it| is_wanted(it));
        let this = Self {
            dir,
            queue,
            blobs: host.blobs().clone(),
            host,
            begun,
            uploads: RwLock::default(),
            space: Space::default(),
        };
        for key in &others {
            this.remove(key).await?;
        }
        this.collect().await?;
        for (verb, keys, rest) in [
            ("Continuing", &this.begun, ""),
            (
                "Freeing the copies of",
                &others,
                ", which this one does not need",
            ),
        ] {
            if !keys.is_empty() {
                note(format!(
                    "{verb} {} of an earlier command{rest}",
                    count(keys.len() as u64, "film")
                ));
            }
        }
        Ok(this)
    }

    /// Stores the pipeline of a film, whose jobs are in the queue `name`.
    pub(super) async fn define(&self, key: &str, name: &str) -> anyhow::Result<()> {
        let mut spec = start::definition(name)?;
        // An encoded film can wait for the command that checks and delivers it.
        spec.retention_ms = Some(*limits::RETENTION_MS.end());
        Ok(self.queue.put_pipeline(key, spec).await?)
    }

    pub(super) fn has_begun(&self, key: &str) -> bool {
        self.begun.contains(key)
    }

    /// Runs the jobs of the queue `name` until `work` ends. Then it removes the state, unless a film is left in it.
    pub(super) async fn serve<T>(
        &self,
        name: &str,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let command = [tether::this_binary()?.into(), OsString::from("item")];
        let env = self.worker_env()?;
        let working = async {
            let worked = self.host.work(name, command, env, work).await;
            worked.context(
                "the worker cannot run in this directory; run the command in one on a local disk",
            )
        };
        let outcome = unless_full(Box::pin(working)).await?;
        let is_empty = self.queue.pipelines().await.is_ok_and(|it| it.is_empty());
        self.queue.shutdown().await;
        if is_empty {
            // A part of a log would be taken for damage.
            let _best_effort = fs::rename(self.dir.join("log"), self.dir.join("tmp/log"))
                .and_then(|()| fs::remove_dir_all(&self.dir));
            let _unless_used = self
                .dir
                .ancestors()
                .skip(1)
                .take(2)
                .try_for_each(fs::remove_dir);
        }
        outcome
    }

    /// Returns the variables of the commands, and empties their directory for temporary files, which a killed one leaves.
    fn worker_env(&self) -> anyhow::Result<Vec<(OsString, OsString)>> {
        let temporary = self.dir.join("tmp");
        let _absent = fs::remove_dir_all(&temporary);
        fs::create_dir_all(&temporary)?;
        // The ffmpeg of the user may need variables such as LD_LIBRARY_PATH.
        let inherited =
            std::env::vars_os().filter(|(name, _)| !name.as_encoded_bytes().starts_with(b"WORK_"));
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths(std::env::split_paths(&path).flat_map(std::path::absolute))
            .unwrap_or(path);
        let own = [("PATH".into(), path), ("TMPDIR".into(), temporary.into())];
        // The user is the operator of this worker.
        let allowed = (ALLOW_VARIABLE.into(), ALLOW_ALL.into());
        Ok(inherited.chain(own).chain([allowed]).collect())
    }

    /// See [`Space::reserve`].
    pub(super) async fn reserve(&self, key: &str, bytes: u64) -> anyhow::Result<Room<'_>> {
        self.space.reserve(bytes, self.has_begun(key)).await
    }

    /// Awaits the start of a film, and cancels the run of an earlier content of its source.
    pub(super) async fn add(
        &self,
        key: &str,
        start: impl Future<Output = anyhow::Result<(Film, Blob)>>,
    ) -> anyhow::Result<(Film, Blob)> {
        let _uploading = self.uploads.read().await;
        let (film, copy) = start.await?;
        self.cancel(key, Some(film.run.id())).await?;
        Ok((film, copy))
    }

    /// Deletes all copies of a film.
    pub(super) async fn free(&self, key: &str) -> anyhow::Result<()> {
        match self.remove(key).await {
            Err(error) if error.code != Code::NotFound => Err(error.into()),
            _ => self.collect().await,
        }
    }

    async fn remove(&self, key: &str) -> Result<(), Error> {
        self.cancel(key, None).await?;
        // A running job keeps all chunks until its worker notices the cancellation, or its lease expires.
        let is_running = |run: &RunView| run.stages.iter().any(|it| it.counts.leased > 0);
        while self
            .queue
            .runs(key, usize::MAX)
            .await?
            .iter()
            .any(is_running)
        {
            tokio::time::sleep(INTERVAL).await;
        }
        self.queue.clean_pipeline(key).await?;
        self.queue.delete_pipeline(key).await
    }

    async fn cancel(&self, key: &str, except: Option<RunId>) -> Result<(), Error> {
        for view in self.queue.runs(key, usize::MAX).await? {
            let run = self.queue.open_run(key, view.id)?;
            if !view.state.is_final() && Some(view.id) != except {
                // The run may have completed meanwhile.
                if let Err(error) = run.cancel().await
                    && !run.view().await?.state.is_final()
                {
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    async fn collect(&self) -> anyhow::Result<()> {
        let _no_upload = self.uploads.write().await;
        match self.host.collect_blobs().await {
            Ok(_) => Ok(()),
            // The caller recognizes a full disk by the error of the queue.
            Err(error) => Err(error
                .queue_error()
                .cloned()
                .map_or_else(|| error.into(), Into::into)),
        }
    }
}

fn cannot_open(dir: &Path, error: &quorate_runner::Error) -> anyhow::Error {
    if let Some(error) = error.queue_error() {
        error.clone().into()
    } else if error.reason() == Some(Reason::InUse) {
        anyhow!("the output is in use by another `transcode run`: {error}")
    } else {
        anyhow!(
            "{error}\nIf you delete {}, only the chunks of unfinished films are lost.",
            shown(dir)
        )
    }
}
