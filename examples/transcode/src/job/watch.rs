//! Waits for the end of a run, and fetches its files.

use super::history;
use super::returns::Returns;
use super::start::Film;
use crate::ffmpeg::Failure;
use crate::film::summary::Summary;
use crate::item::{self, ENCODE, SPLIT, SUMMARY_FILE};
use anyhow::{Context as _, anyhow, bail};
use futures::TryStreamExt as _;
use quorate_core::runtime::settings::FlagValues;
use quorate_core::text::shell_word;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::pipelines::{RunState, RunView, StageState};
use std::path::Path;
use std::time::{Duration, Instant};

/// The shortest time between two queries for the state of a run.
const INTERVAL: Duration = Duration::from_millis(100);
/// The longest time for which such a query waits for a change.
const WAIT: Duration = Duration::from_secs(2);
/// The number of files that are transferred at the same time, which hides the latency of a bucket.
pub const TRANSFERS_MAX: usize = 8;

/// The progress of a film.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct FilmProgress {
    /// Number of encoded pieces. It grows while the film is still being split.
    pub done: u64,
    /// Total number of pieces. It is 0 until the film is split.
    pub jobs: u64,
    /// Number of leased jobs.
    pub running: u64,
    /// Whether the run is completed.
    pub is_completed: bool,
}

impl FilmProgress {
    /// Returns the completed share, from 0 to 1.
    pub fn share(&self) -> f64 {
        match self.jobs {
            0 => 0.0,
            jobs => self.done as f64 / jobs as f64,
        }
    }
}

/// Returns how to start workers for a queue. The command repeats the flags that select the cluster and its blob store.
pub(crate) fn worker_advice(queue: &str, flags: &FlagValues) -> String {
    let mut command = format!("quorate work {queue}");
    for name in ["context", "servers", "blobs"] {
        if let Some(value) = flags.get(name) {
            command += &format!(" --{name} {}", shell_word(value));
        }
    }
    format!("start workers with: {command} -- transcode item")
}

impl Film {
    /// Reads the state once. Fails if the run cannot complete.
    pub async fn progress(&self) -> anyhow::Result<FilmProgress> {
        self.progress_in(&self.run.view().await?).await
    }

    async fn progress_in(&self, view: &RunView) -> anyhow::Result<FilmProgress> {
        match view.state {
            RunState::Held => return Err(self.dead_letters(view).await?),
            RunState::Cancelled => bail!("the run {} was cancelled", view.id),
            _ => {}
        }
        let stage = |name: &str| {
            let stage = view.stages.iter().find(|stage| stage.name.as_str() == name);
            stage.with_context(|| format!("the pipeline {} has no stage {name}", self.name))
        };
        let is_split = stage(SPLIT)?.state == StageState::Completed;
        let encode = stage(ENCODE)?;
        Ok(FilmProgress {
            done: encode.counts.completed,
            // A share of the pieces so far would fall again, and could look like the end.
            jobs: if is_split { encode.items_in } else { 0 },
            running: view.stages.iter().map(|stage| stage.counts.leased).sum(),
            is_completed: view.state == RunState::Completed,
        })
    }

    /// Waits until the run is completed, and passes its progress to `on_progress`. Fails if no job completes for `patience`,
    /// or if no worker can use the encoder.
    pub async fn follow(
        &self,
        patience: Duration,
        mut on_progress: impl FnMut(FilmProgress),
    ) -> anyhow::Result<()> {
        let mut last = ((0, 0), Instant::now());
        let mut returns = Returns::new();
        let mut view = self.run.view().await?;
        loop {
            let progress = self.progress_in(&view).await?;
            on_progress(progress);
            if progress.is_completed {
                return Ok(());
            }
            if (progress.done, progress.jobs) != last.0 {
                last = ((progress.done, progress.jobs), Instant::now());
                returns.note_progress();
            } else if last.1.elapsed() > patience {
                bail!(
                    "no job of the run {} was completed for {} s, and {} are running; increase --patience, or \
                     {}",
                    self.run.id(),
                    patience.as_secs(),
                    progress.running,
                    self.worker_advice
                );
            }
            // The future is large, and a batch has one of these loops for each film.
            Box::pin(returns.look(self, &view)).await?;
            tokio::time::sleep(INTERVAL).await;
            let waited = tokio::time::timeout(2 * WAIT, self.run.next_change(&view, WAIT)).await;
            view = match waited {
                Ok(changed) => changed?,
                // `next_change` would wait through an outage of any length, but this query has a time limit.
                Err(_) => self.run.view().await?,
            };
        }
    }

    /// Copies the files of a completed run to `dir`, and returns its summary.
    pub async fn fetch(&self, blobs: &Blobs, dir: &Path) -> anyhow::Result<Summary> {
        let results = self.run.results().err_into::<anyhow::Error>();
        let fetched = results.try_for_each_concurrent(TRANSFERS_MAX, |result| async move {
            for blob in &blobs.expand(&result.item.inputs).await? {
                let name = Path::new(&*blob.uri).file_name().unwrap_or_default();
                blobs.fetch(blob, &dir.join(name)).await?;
            }
            Ok(())
        });
        let advice = "cannot fetch the result; if its files were deleted, add --again";
        fetched.await.context(advice)?;
        let summary = item::read_json(&dir.join(SUMMARY_FILE))?;
        std::fs::remove_file(dir.join(SUMMARY_FILE))?;
        Ok(summary)
    }

    /// Returns the error for a run with dead jobs.
    async fn dead_letters(&self, view: &RunView) -> anyhow::Result<anyhow::Error> {
        let mut text = format!("the run {} cannot continue:", view.id);
        let mut is_unreadable = false;
        for id in view.stages.iter().flat_map(|stage| &stage.dead_jobs) {
            let job = self.queue.get(*id).await?;
            let (name, reason) = (history::name(&job), history::reason(&job));
            let said = history::refusal(&job);
            if let (SPLIT, Some(said)) = (&*name, said) {
                return Ok(Failure::unreadable(format!("the film is refused: {said}")).into());
            }
            text += &format!("\n  {name} ({id}): {reason}");
            is_unreadable |= said.is_some();
        }
        Ok(match is_unreadable {
            true => Failure::Unreadable(text).into(),
            false => anyhow!("{text}\nRun the same command again to retry these jobs."),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_workers_use_the_cluster_and_the_store_of_the_command() {
        let flags = [
            ("servers", "a:1"),
            ("blobs", "file:///my films"),
            ("log", "info"),
        ];
        let flags = flags.map(|(name, value)| (name, value.to_owned())).into();
        assert_eq!(
            worker_advice("q", &flags),
            "start workers with: quorate work q --servers a:1 --blobs 'file:///my films' -- transcode item"
        );
    }
}
