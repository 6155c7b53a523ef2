//! Starts the films of a batch as `admission` allows, and awaits them.

use super::Batch;
use super::admission::{self, Backlog, Limit};
use super::decide::Task;
use super::engine::Engine;
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt as _, stream};
use std::pin::pin;
use std::time::{Duration, Instant};

/// The time between two queries for the backlog. It is short against a job, so the reserve of ready jobs lasts until the next.
const INTERVAL: Duration = Duration::from_millis(100);

/// The response to one query for the backlog.
#[derive(Clone, Copy)]
struct Sample {
    backlog: Option<Backlog>,
    requested_at: Instant,
}

impl Sample {
    fn unknown() -> Self {
        Self {
            backlog: None,
            requested_at: Instant::now(),
        }
    }
}

/// Puts the films with the most work first, so that no long film is left alone at the end. Equal films keep their order.
pub(super) fn longest_first(tasks: &mut [Task<'_>]) {
    tasks.sort_by_cached_key(|task| std::cmp::Reverse(task.pixel_seconds()));
}

impl Batch<'_> {
    /// Transcodes the films, and starts them in their order. It fails only if no film can continue.
    pub(super) async fn transcode_all(
        &self,
        engine: &Engine<'_>,
        tasks: &[Task<'_>],
    ) -> anyhow::Result<()> {
        let limit = self.options.limit();
        let mut waiting = tasks.iter().peekable();
        let mut running = FuturesUnordered::new();
        let mut samples = pin!(samples(engine));
        let mut sample = Sample::unknown();
        loop {
            while let Some(task) = waiting.next_if(|task| self.admits(task, limit, sample)) {
                self.turns.begin(task.at, task.download_bytes());
                running.push(async move {
                    let outcome = self.transcode(engine, task).await;
                    self.update_sidecars(task.at..task.at + 1).await;
                    self.turns.end(task.at);
                    outcome
                });
            }
            let needs_sample = limit == Limit::Demand && waiting.peek().is_some();
            tokio::select! {
                ended = running.next() => {
                    // Without a film in progress, a waiting one would have been admitted.
                    let Some(outcome) = ended else { return Ok(()) };
                    outcome?;
                    sample = Sample::unknown();
                }
                Some(fresh) = samples.next(), if needs_sample => sample = fresh,
            }
        }
    }

    fn admits(&self, task: &Task<'_>, limit: Limit, sample: Sample) -> bool {
        let mut load = self.turns.load(sample.requested_at);
        load.download_bytes += task.download_bytes();
        admission::admits(limit, load, sample.backlog)
    }
}

/// A stream keeps its query while films end, so that a steady flow of those cannot postpone it.
fn samples(engine: &Engine<'_>) -> impl Stream<Item = Sample> {
    stream::repeat(()).then(move |()| async move {
        tokio::time::sleep(INTERVAL).await;
        let requested_at = Instant::now();
        Sample {
            backlog: engine.backlog().await,
            requested_at,
        }
    })
}
