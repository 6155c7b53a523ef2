//! Pipelines and their runs.

use super::{Queue, events, jobs, results};
use crate::follow::POLL_MS;
use crate::machine::{
    Answer, CacheKey, CacheLookup, Command, Item, ItemPosition, ItemView, JobId, NewRun,
    PipelineSpec, PipelineView, Query, Reply, RunEnvironment, RunId, RunState, RunView, limits,
};
use futures::{Stream, TryStreamExt as _, stream};
use quorate_core::error::{Code, Error};
use quorate_core::retry::{Backoff, lacks_room};
use quorate_core::types::Name;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::VecDeque;
use std::time::Duration;

/// Maximum number of requests that clean a pipeline. Each removes 1,000 rows, but running jobs can keep adding some.
const CLEAN_REQUESTS_MAX: usize = 10_000;

/// The items of several requests, each with the index of its first item.
type ItemRequests = VecDeque<(u32, Vec<Item>)>;

/// Splits items into requests. There is at least one request.
pub(crate) fn item_requests(mut first: u32, items: Vec<Item>) -> ItemRequests {
    if items.is_empty() {
        return [(first, items)].into();
    }
    let requests = jobs::split(items, Item::bytes).map(|items| {
        let next = first.saturating_add(items.len().try_into().unwrap_or(u32::MAX));
        (std::mem::replace(&mut first, next), items)
    });
    requests.collect()
}

/// Puts the halves of a request in front of the other `requests`, if it has failed because it exceeds the whole capacity of a
/// queue. Otherwise returns its error.
pub(crate) fn halve_request(
    requests: &mut ItemRequests,
    (first, mut items): (u32, Vec<Item>),
    error: Error,
) -> Result<(), Error> {
    if error.code != Code::TooLarge || items.len() < 2 {
        return Err(error);
    }
    let rest = items.split_off(items.len() / 2);
    let next = first.saturating_add(items.len().try_into().unwrap_or(u32::MAX));
    requests.push_front((next, rest));
    requests.push_front((first, items));
    Ok(())
}

impl Queue {
    /// Validates and stores the definition of a pipeline. A changed definition becomes a new version, which later runs use. A
    /// program can call this at each start, because storing the same definition again changes nothing.
    pub async fn put_pipeline(&self, name: &str, spec: PipelineSpec) -> Result<(), Error> {
        let pipeline = Name::new(name)?;
        // A server of an earlier version would store the logins, and return them.
        let spec = Box::new(spec.without_logins());
        self.done(Command::PutPipeline { pipeline, spec }).await
    }

    /// Returns a version of a pipeline, or the current one. An old version is stored as long as one of its runs.
    pub async fn pipeline(&self, name: &str, version: Option<u64>) -> Result<PipelineView, Error> {
        let pipeline = Name::new(name)?;
        let query = Query::Pipeline { pipeline, version };
        let mut answer = self.query(query).await?;
        answer.mask_logins();
        answer.pipeline()
    }

    /// Returns the current version of all pipelines, by name.
    pub async fn pipelines(&self) -> Result<Vec<PipelineView>, Error> {
        let query = |after, limit| Query::Pipelines { after, limit };
        let masked = |mut answer: Answer| {
            answer.mask_logins();
            answer.pipelines()
        };
        self.list(usize::MAX, query, masked).await
    }

    /// Deletes a pipeline whose runs are all final. Its queues remain, and its runs remain for their retention.
    pub async fn delete_pipeline(&self, name: &str) -> Result<(), Error> {
        let pipeline = Name::new(name)?;
        self.done(Command::DeletePipeline { pipeline }).await
    }

    /// Removes what a final run has only taken from the cache. Only an embedded replica offers this.
    #[doc(hidden)]
    pub async fn clean_run(&self, name: &Name, run: RunId) -> Result<(), Error> {
        let pipeline = name.clone();
        let clean = Command::CleanRun { pipeline, run };
        for _ in 0..CLEAN_REQUESTS_MAX {
            if self.execute(clean.clone()).await?.count()? == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Removes the cached results of a pipeline, its final runs, and their jobs. The [cleanup](Queue::collect_blobs) then deletes their
    /// files after the keep time. Unfinished runs continue.
    pub async fn clean_pipeline(&self, name: &str) -> Result<(), Error> {
        let pipeline = Name::new(name)?;
        let (clean, mut backoff) = (Command::CleanPipeline { pipeline }, Backoff::default());
        for request in 0..CLEAN_REQUESTS_MAX {
            match self.execute(clean.clone()).await.and_then(Reply::count) {
                Ok(0) => return Ok(()),
                Ok(_) => backoff.reset(),
                // A deleted pipeline disappears with its last run.
                Err(error) if error.code == Code::NotFound && request > 0 => return Ok(()),
                Err(error) if error.code == Code::OverQuota => {
                    tokio::time::sleep(backoff.next(error.retry_after_ms)).await;
                }
                Err(error) => return Err(error),
            }
        }
        bail!(
            DeadlineExceeded,
            "pipeline {name} is only partly cleaned, because its runs keep adding results; repeat this when they have ended"
        )
    }

    /// Returns what the cache of a pipeline has for a job in this queue.
    #[doc(hidden)]
    pub async fn cache_entry(
        &self,
        pipeline: &Name,
        queue: &Name,
        key: CacheKey,
    ) -> Result<CacheLookup, Error> {
        let (pipeline, queue) = (pipeline.clone(), queue.clone());
        self.query(Query::CacheEntry {
            pipeline,
            queue,
            key,
        })
        .await?
        .cache_entry()
    }

    /// Returns an item with this payload as JSON. A large payload is moved to the [blob store](Queue::blobs).
    pub async fn item<T: Serialize + ?Sized>(&self, payload: &T) -> Result<Item, Error> {
        let mut job = jobs::encode(payload)?;
        self.store_payload(&mut job).await?;
        Ok(Item {
            payload: job.payload,
            payload_is_json: job.payload_is_json,
            inputs: job.inputs,
            labels: Vec::new(),
        })
    }

    /// Loads the payload of an item if it is in the blob store, and removes its file from the inputs.
    ///
    /// # Errors
    /// Fails if that file cannot be read.
    pub async fn load_item(&self, item: &mut Item) -> Result<(), Error> {
        for what in ["payload", "result"] {
            self.load(what, &mut item.payload, &mut item.inputs).await?;
        }
        Ok(())
    }

    /// Decodes the payload of an item from JSON. An empty payload counts as `null`.
    pub async fn decode_item<T: DeserializeOwned>(&self, mut item: Item) -> Result<T, Error> {
        self.load_item(&mut item).await?;
        results::from_json(&item.payload).map_err(|error| {
            Error::invalid(format!(
                "the item cannot be decoded: {error}; use the type that its stage produces"
            ))
        })
    }

    /// Starts a run, or returns the one with the same key and input. A large input is sent in several requests. Once the run
    /// exists, they wait for room in its queues and on the disks, so the workers must already be running. The wait ends with
    /// [`OverQuota`](Code::OverQuota) or [`StorageFull`](Code::StorageFull) if a dead job holds the run.
    ///
    /// If the call fails or is dropped after the first request, the run stays open, and the error names it. A call with the same key
    /// and input continues it. Without a key, use [`Queue::open_run`].
    ///
    /// A cluster at machine level 4 starts the run without its [environment](NewRun::environment) and its own retention.
    pub async fn start_run(&self, pipeline: &str, mut new: NewRun) -> Result<Run, Error> {
        let pipeline = Name::new(pipeline)?;
        new.fingerprint
            .get_or_insert_with(|| Item::fingerprint(&new.items));
        new.traceparent = new.traceparent.or_else(quorate_core::trace::traceparent);
        let (close, mut requests) = (!new.open, item_requests(0, std::mem::take(&mut new.items)));
        // An invalid item must not leave a run with a part of its input.
        for (_, items) in &mut requests {
            crate::check::items(items)?;
        }
        let start = async |items: &[Item], open| {
            let command = Command::StartRun {
                pipeline: pipeline.clone(),
                run: Box::new(NewRun {
                    items: items.to_vec(),
                    open,
                    ..new.clone()
                }),
            };
            self.execute_at_any_level(command).await?.run()
        };
        let (id, existing) = match start(&requests[0].1, !close || requests.len() > 1).await {
            Ok((id, false)) => {
                requests.pop_front();
                (id, false)
            }
            // The items exceed the whole capacity of a queue.
            Err(error) if error.code == Code::TooLarge && requests[0].1.len() > 1 => {
                start(&requests[0].1[..1], true).await?
            }
            // If the run exists, the first request is sent again below, because the run may have been started with fewer items
            // than this request has.
            started => started?,
        };
        let queue = self.clone();
        let run = Run {
            queue,
            pipeline,
            id,
            existing,
        };
        match run.send(requests, close, Some(Backoff::default())).await {
            // The run was removed after its retention, but its key still applies (`key_window_ms`). A deleted file causes the
            // same code, and matters only if the run still needs it.
            Err(error)
                if existing && error.code == Code::NotFound && run.needs_no_input().await =>
            {
                Ok(run)
            }
            Err(mut error) => {
                error.detail += &format!("; run {id} lacks a part of its input");
                Err(error)
            }
            Ok(()) => Ok(run),
        }
    }

    /// Executes a command, without the fields that the machine level of the cluster lacks.
    async fn execute_at_any_level(&self, command: Command) -> Result<Reply, Error> {
        match self.execute(command.clone()).await {
            Err(error) if error.code == Code::LevelNotActive => {
                self.execute(command.at_level_4()).await
            }
            executed => executed,
        }
    }

    /// Returns a handle to an existing run.
    pub fn open_run(&self, pipeline: &str, id: RunId) -> Result<Run, Error> {
        Ok(Run {
            queue: self.clone(),
            pipeline: Name::new(pipeline)?,
            id,
            existing: true,
        })
    }

    /// Returns the first `limit` runs of a pipeline, oldest first.
    pub async fn runs(&self, pipeline: &str, limit: usize) -> Result<Vec<RunView>, Error> {
        let pipeline = Name::new(pipeline)?;
        let query = |after, limit| Query::Runs {
            pipeline: pipeline.clone(),
            after,
            limit,
        };
        self.list(limit, query, Answer::runs).await
    }

    /// Returns the items that a job of a join or reduce stage combines, in order. The stream fails once the job has ended.
    pub fn job_items(
        &self,
        job: JobId,
    ) -> impl Stream<Item = Result<ItemView, Error>> + Send + use<> {
        self.clone()
            .items(move |from, limit| Query::JobItems { job, from, limit })
    }

    /// Reads items one page at a time, and continues through outages of the cluster.
    fn items(
        self,
        query: impl Fn(Option<ItemPosition>, u32) -> Query + Send,
    ) -> impl Stream<Item = Result<ItemView, Error>> + Send {
        let pages = stream::try_unfold(Some(None), move |from| {
            let (queue, query) = (self.clone(), from.map(|from| query(from, limits::PAGE_MAX)));
            async move {
                let Some(query) = query else {
                    return Ok::<_, Error>(None);
                };
                let (items, next) = queue.query_through_outages(query).await?.items()?;
                Ok(Some((
                    stream::iter(items.into_iter().map(Ok)),
                    next.map(Some),
                )))
            }
        });
        pages.try_flatten()
    }
}

/// A run of a pipeline.
///
/// # Dropped futures
/// The [rules of `Queue`](Queue#dropped-futures) apply, except that [`Run::feed`] may have added only some of its items.
#[derive(Clone, Debug)]
pub struct Run {
    queue: Queue,
    pipeline: Name,
    id: RunId,
    existing: bool,
}

impl Run {
    /// Returns the ID of the run.
    pub fn id(&self) -> RunId {
        self.id
    }

    /// Whether the run already existed. This is false only if the call that returned this handle started the run.
    pub fn is_existing(&self) -> bool {
        self.existing
    }

    /// Adds items to the input of an open run, at the indexes `first`, `first + 1` and so on. Indexes that the run already has
    /// are ignored, so the call can be repeated. [`RunView::items`] is the next index. `close` ends the input after these items.
    pub async fn feed(&self, first: u32, items: Vec<Item>, close: bool) -> Result<(), Error> {
        self.send(item_requests(first, items), close, None).await
    }

    /// Sends input. With a `backoff`, it waits while a queue or a disk is full.
    async fn send(
        &self,
        mut requests: ItemRequests,
        close: bool,
        mut backoff: Option<Backoff>,
    ) -> Result<(), Error> {
        let mut fed = 0;
        while let Some((first, items)) = requests.pop_front() {
            // Skips a request whose items the run already has. The last request is always sent, because it may close the input.
            if !requests.is_empty() && u64::from(first) + items.len() as u64 <= fed {
                continue;
            }
            let command = Command::FeedRun {
                pipeline: self.pipeline.clone(),
                run: self.id,
                first,
                items: items.clone(),
                close: close && requests.is_empty(),
            };
            match (self.queue.execute(command).await, &mut backoff) {
                (Ok(reply), backoff) => {
                    fed = reply.count()?;
                    backoff.iter_mut().for_each(Backoff::reset);
                }
                (Err(error), Some(backoff)) if lacks_room(&error) => {
                    // Dead jobs count towards the limits of their queue, so a held run might wait for room forever.
                    if self.view_through_outages().await?.state == RunState::Held {
                        return Err(error);
                    }
                    requests.push_front((first, items));
                    tokio::time::sleep(backoff.failed(&error, "the input of a run waits for room"))
                        .await;
                }
                (Err(error), _) => halve_request(&mut requests, (first, items), error)?,
            }
        }
        Ok(())
    }

    /// Whether the run is known to be closed or removed.
    async fn needs_no_input(&self) -> bool {
        match self.view().await {
            Ok(view) => !view.open,
            Err(error) => error.code == Code::NotFound,
        }
    }

    /// Cancels the run and its jobs.
    pub async fn cancel(&self) -> Result<(), Error> {
        let (pipeline, run) = (self.pipeline.clone(), self.id);
        self.queue.done(Command::CancelRun { pipeline, run }).await
    }

    /// Makes the dead jobs of the run ready again.
    pub async fn retry(&self) -> Result<(), Error> {
        let (pipeline, run) = (self.pipeline.clone(), self.id);
        self.queue.done(Command::RetryRun { pipeline, run }).await
    }

    /// Continues an unfinished run with the current version of its pipeline, and makes its dead jobs ready again. Completed jobs are
    /// kept, except those of the stage `from` and the later ones. `key` replaces the key of the run.
    ///
    /// # Errors
    /// `invalid_argument` if the version has another [graph](crate::pipelines::PipelineSpec::has_graph_of), or if an unfinished job has emitted
    /// items with a command that has changed, and its stage is not repeated.
    pub async fn resume(&self, from: Option<&str>, key: Option<&str>) -> Result<(), Error> {
        self.resume_in(from, key, None).await
    }

    /// Like [`Run::resume`], and replaces the [environment](NewRun::environment) of the run, unless the cluster is at machine level 4.
    /// Without one, the run loses only the scripts of the stages whose command has changed.
    pub async fn resume_in(
        &self,
        from: Option<&str>,
        key: Option<&str>,
        environment: Option<RunEnvironment>,
    ) -> Result<(), Error> {
        let resume = Command::ResumeRun {
            pipeline: self.pipeline.clone(),
            run: self.id,
            from: from.map(Name::new).transpose()?,
            key: key.map(Into::into),
            environment,
        };
        self.queue.execute_at_any_level(resume).await.map(drop)
    }

    fn query(&self, revision: Option<u64>, wait_ms: u64) -> Query {
        Query::Run {
            pipeline: self.pipeline.clone(),
            run: self.id,
            revision,
            wait_ms,
        }
    }

    /// Returns the state of the run and of its stages.
    pub async fn view(&self) -> Result<RunView, Error> {
        self.queue.query(self.query(None, 0)).await?.run()
    }

    #[doc(hidden)]
    pub async fn view_through_outages(&self) -> Result<RunView, Error> {
        self.queue
            .query_through_outages(self.query(None, 0))
            .await?
            .run()
    }

    /// Returns the state of the run as soon as it is final or differs from `seen`, or after `wait`. The wait is limited to one
    /// minute. This continues through outages of the cluster.
    pub async fn next_change(&self, seen: &RunView, wait: Duration) -> Result<RunView, Error> {
        let query = self.query(Some(seen.revision), events::wait_ms(wait));
        self.queue.query_through_outages(query).await?.run()
    }

    /// Waits until the run is completed or cancelled. If a dead job holds the run, this waits until it is retried or skipped.
    pub async fn wait(&self) -> Result<RunView, Error> {
        loop {
            let query = self.query(None, POLL_MS);
            let view = self.queue.query_through_outages(query).await?.run()?;
            if view.state.is_final() {
                return Ok(view);
            }
        }
    }

    /// Returns the items that have left the last stages, by stage and in order. They are complete once the run is completed.
    pub fn results(&self) -> impl Stream<Item = Result<ItemView, Error>> + Send + use<> {
        let (pipeline, run) = (self.pipeline.clone(), self.id);
        self.queue
            .clone()
            .items(move |from, limit| Query::RunResults {
                pipeline: pipeline.clone(),
                run,
                from,
                limit,
            })
    }
}
