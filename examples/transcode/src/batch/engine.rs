//! The queue that encodes the films: a cluster, or the one of `--local`.

use super::admission::{Backlog, FILMS_MAX};
use super::local::Local;
use super::space::Room;
use crate::item::Request;
use crate::job::start::{self, Film};
use crate::job::{self, watch};
use crate::run;
use anyhow::Context as _;
use quorate_core::runtime::{Pattern, Settings};
use quorate_work_queue::Queue;
use quorate_work_queue::files::{Blob, Blobs};
use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

/// The time in which the cluster must respond at the start of a command, and after a film has failed.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// The number of consecutive films that share a connection. A server admits 100 requests at a time on each, and every film
/// keeps one open, so further requests would wait for seconds.
const FILMS_PER_CONNECTION: usize = 32;

pub(super) struct Engine<'a> {
    queue: Queue,
    /// The clients that the films use in turn. The first is `queue`, and the others connect at their first request.
    clients: Vec<Queue>,
    /// The number of films that have started.
    started: Cell<usize>,
    blobs: Blobs,
    /// The name of the queue.
    name: &'a str,
    local: Option<&'a Local>,
    /// How to start workers, if they can be missing.
    advice: Option<String>,
    /// The number of further failed films whose chunks the local state keeps for the next command.
    keeps: Cell<usize>,
}

impl<'a> Engine<'a> {
    /// Connects to the cluster. Without a blob store in the settings, the files pass through its servers.
    pub(super) async fn connect(options: &'a run::Options) -> anyhow::Result<Self> {
        let settings = Settings::load(Pattern::WorkQueue, &options.client.values)?;
        let config = settings.cluster()?;
        let queue = job::connect(&config)?;
        let reached = queue.clone().timeout(CONNECT_MAX).blob_store().await;
        reached
            .context("add --local to use only this host, or check --servers (QUORATE_SERVERS)")?;
        let blobs = match settings.blobs {
            Some(url) => Blobs::open(&url.0)?,
            None => Box::pin(Blobs::of_servers(&config))
                .await?
                .context(run::NO_BLOBS)?,
        };
        let queue = queue.blobs(blobs.clone());
        let mut clients = vec![queue.clone()];
        for _ in 1..usize::from(FILMS_MAX).div_ceil(FILMS_PER_CONNECTION) {
            clients.push(job::connect(&config)?.blobs(blobs.clone()));
        }
        Ok(Self {
            queue,
            clients,
            started: Cell::new(0),
            blobs,
            name: &options.queue,
            local: None,
            advice: Some(watch::worker_advice(&options.queue, &options.client.values)),
            keeps: Cell::new(0),
        })
    }

    pub(super) fn local(local: &'a Local, name: &'a str, keeps: usize) -> Self {
        Self {
            queue: local.queue.clone(),
            clients: vec![local.queue.clone()],
            started: Cell::new(0),
            blobs: local.blobs.clone(),
            name,
            local: Some(local),
            advice: None,
            keeps: Cell::new(keeps),
        }
    }

    pub(super) fn queue(&self) -> &Queue {
        &self.queue
    }

    pub(super) fn blobs(&self) -> &Blobs {
        &self.blobs
    }

    /// Returns how to start workers, if they can be missing.
    pub(super) fn advice(&self) -> Option<String> {
        self.advice.clone()
    }

    /// Returns the jobs of the queue, unless the query fails. The films themselves report an outage.
    pub(super) async fn backlog(&self) -> Option<Backlog> {
        let counts = self.queue.inspect(self.name).await.ok()?.counts;
        Some(Backlog {
            ready: counts.ready,
            leased: counts.leased,
        })
    }

    /// Waits until there is room for the copies of a source with this size.
    pub(super) async fn reserve(&self, key: &str, bytes: u64) -> anyhow::Result<Option<Room<'a>>> {
        match self.local {
            Some(local) => local.reserve(key, bytes).await.map(Some),
            None => Ok(None),
        }
    }

    /// Starts or continues the run of a film, and returns it with the copy of the source.
    pub(super) async fn start(
        &self,
        key: &str,
        source: &Path,
        request: &Request,
    ) -> anyhow::Result<(Film, Blob)> {
        let pipeline = if self.local.is_some() { key } else { self.name };
        let start = start::start_in(
            self.next_client(),
            (pipeline, self.name),
            source,
            request,
            key.as_bytes(),
        );
        match self.local {
            Some(local) => {
                local.define(key, self.name).await?;
                local.add(key, Box::pin(start)).await
            }
            None => start.await,
        }
    }

    fn next_client(&self) -> &Queue {
        let number = self.started.get();
        self.started.set(number + 1);
        &self.clients[number / FILMS_PER_CONNECTION % self.clients.len()]
    }

    /// Frees the copies of a film, unless the next command `can_continue` it. Fails if the queue does.
    pub(super) async fn end(
        &self,
        key: &str,
        film: Option<&Film>,
        can_continue: bool,
    ) -> anyhow::Result<()> {
        let ended = async {
            match (self.local, film) {
                (Some(local), _)
                    if can_continue
                        && self.keeps.get() > 0
                        && (film.is_some() || local.has_begun(key)) =>
                {
                    self.keeps.update(|it| it - 1);
                }
                (Some(local), _) => local.free(key).await?,
                // A run with dead jobs would keep its files forever.
                (None, Some(film)) if !can_continue => {
                    if film.run.view().await.is_ok_and(|it| !it.state.is_final()) {
                        let _needs_a_role = film.run.cancel().await;
                    }
                }
                (None, _) => _ = self.queue.clone().timeout(CONNECT_MAX).blob_store().await?,
            }
            anyhow::Ok(())
        };
        ended
            .await
            .context("the queue fails, so the batch stops; the same command continues it")
    }
}
