//! The table of routes. The handlers, the router and the OpenAPI document are generated from it.

use super::bodies::*;
use super::call::{JsonResponse, Received};
use super::json::{
    Batch, BatchResult, BlobStatus, CancelledJobs, Causes, Count, Emitted, Enqueued, Job, Kept,
    Page, Pipeline, Queue, ReadyQueues, Redriven, Renewed, Run, RunItem, Scaling, Schedule, Worker,
};
use super::leases::{Leased, SettledMany, kept};
use super::pipelines::{Definition, items};
use crate::api::Api;
use crate::blobs::remote::{NewUpload, UploadTarget};
use crate::check::{range, within};
use crate::json::data::read_bytes;
use crate::json::job::{Enqueue, JobIn};
use crate::machine::{
    Answer, BatchId, BlobSettings, BlobUsage, Command, JobId, LeaseId, PipelineSpec, Query,
    Renewal, Reply, RunId, Settings, limits,
};
use crate::service::QueueService as _;
use axum::Router;
use axum::routing::MethodRouter;
use http::StatusCode;
use quorate_core::error::Error;
use quorate_core::runtime::extract::{Json, OptionalJson, Path, Query as Params, Raw};
use quorate_core::types::Name;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::PartialSchema as _;
use utoipa::openapi::{RefOr, Schema};

/// Selects the extractor for the body of a request. A `get` has no body. For other methods, the body is optional if the route
/// declares none.
macro_rules! body {
    (get) => { Raw };
    ($method:ident) => { OptionalJson<Empty> };
    ($method:ident $extract:ident $type:ident) => { $extract<$type> };
}

/// A row consists of the method, the path, the name of the operation, its parameters, its response, and the code that
/// produces it. The path parameters are written in `()`, the query string in `[]`, and the body in `{}`.
macro_rules! routes {
    ($($tag:literal {$(
        $(#[$doc:meta])*
        $method:ident $path:literal $name:ident
        $(($($id:ident: $id_type:ident),+))? $([$query:ident: $query_type:ident])? $({$body:ident: $extract:ident<$type:ident>})?
        -> $($status:literal)+ $response:ty: |$call:ident| $result:expr;
    )*})*) => {
        $($(
            $(#[$doc])*
            #[utoipa::path($method, path = $path, tag = $tag, $(params($query_type),)? $(request_body = $type,)?
                responses($((status = $status, body = $response)),+))]
            fn $name() -> MethodRouter<Api> {
                axum::routing::$method(
                    |$(Path(($($id,)+)): Path<($($id_type,)+)>,)? $(Params($query): Params<$query_type>,)?
                     received: Received<body!($method $($extract $type)?)>| async move {
                        let $call = received.0;
                        $(let $extract($body) = received.1;)?
                        let result: Result<JsonResponse<$response>, Error> = $result;
                        result
                    },
                )
            }
        )*)*

        #[derive(utoipa::OpenApi)]
        #[openapi(paths($($($name,)*)*))]
        pub(super) struct Documented;

        pub(super) fn router() -> Router<Api> {
            Router::new()$($(.route($path, $name()))*)*
        }

        /// Returns the schemas of the parameters in paths.
        pub(super) fn parameter_types() -> BTreeMap<&'static str, RefOr<Schema>> {
            BTreeMap::from_iter([$($($($((stringify!($id), <$id_type>::schema()),)+)?)*)*])
        }
    };
}

routes! {
    "queues" {
        /// Lists queues by name.
        get "/v1/queues" list_queues [page: PageQuery] -> 200 Page<Queue>: |call|
            call.show(Query::Queues { after: page_start(page.page_token)?, limit: page.page_size }, Answer::queues).await;
        /// Returns a queue with its settings, its counts by state, and the age of its oldest ready job.
        get "/v1/queues/{queue}" get_queue (queue: Name) -> 200 Queue: |call|
            call.show(Query::Queue { queue }, Answer::queue).await;
        /// Creates a queue or replaces its settings.
        put "/v1/queues/{queue}" configure_queue (queue: Name) {settings: Json<Settings>} -> 200 Queue: |call|
            call.change(Command::Configure { queue: queue.clone(), settings: settings.into() }, Query::Queue { queue }, Answer::queue).await;
        /// Deletes a queue. Fails unless all of its jobs are final.
        delete "/v1/queues/{queue}" delete_queue (queue: Name) -> 204 (): |call| {
            call.execute(Command::DeleteQueue { queue }).await?.done()?;
            Ok(JsonResponse(StatusCode::NO_CONTENT, ()))
        };
        /// Stops granting leases until the queue is resumed.
        post "/v1/queues/{queue}/pause" pause_queue (queue: Name) -> 200 Queue: |call|
            call.change(Command::Pause { queue: queue.clone() }, Query::Queue { queue }, Answer::queue).await;
        /// Ends a pause and a drain.
        post "/v1/queues/{queue}/resume" resume_queue (queue: Name) -> 200 Queue: |call|
            call.change(Command::Resume { queue: queue.clone() }, Query::Queue { queue }, Answer::queue).await;
        /// Rejects new jobs until no job waits or runs.
        post "/v1/queues/{queue}/drain" drain_queue (queue: Name) -> 200 Queue: |call|
            call.change(Command::Drain { queue: queue.clone() }, Query::Queue { queue }, Answer::queue).await;
        /// Cancels all jobs that are ready, delayed or blocked.
        post "/v1/queues/{queue}/purge" purge_queue (queue: Name) -> 200 Count: |call|
            call.reply(Command::Purge { queue }, Reply::count).await;
        /// Groups the dead and retrying jobs of a queue, and its dead letters, by cause.
        get "/v1/queues/{queue}/causes" list_causes (queue: Name) [query: CausesQuery] -> 200 Causes: |call|
            call.show(Query::Causes { queue, after: page_start(query.page_token)? }, Answer::causes).await;
        /// Makes failed jobs ready again, or moves jobs to another queue.
        post "/v1/queues/{queue}/redrive" redrive_queue (queue: Name) {body: OptionalJson<Redrive>} -> 200 Redriven: |call|
            call.reply(body.into_command(queue)?, Reply::redriven).await;
        /// Cancels up to 10,000 jobs that match a filter, one after the other. A job that changes its state meanwhile is cancelled too,
        /// unless it is completed.
        post "/v1/queues/{queue}/cancel" cancel_jobs (queue: Name) {body: Json<CancelJobs>} -> 200 CancelledJobs: |call|
            Ok(CancelledJobs::from(call.api.cancel_jobs(&call.caller, &queue, body.into_selection()?).await?).into());
        /// Returns metrics for an autoscaler. Leased jobs count, so that busy workers are not removed. A queue that does not
        /// exist yet has no jobs.
        get "/v1/queues/{queue}/scaling" queue_scaling (queue: Name) [query: ScalingQuery] -> 200 Scaling: |call| {
            let slots = query.slots.unwrap_or(1);
            range("slots", slots, 1..=limits::LEASES_PER_RENEWAL_MAX as u64)?;
            let queue = call.api.queue_if_exists(&call.caller, queue).await?;
            Ok(queue.map_or_else(Scaling::default, |queue| Scaling::from((queue, slots))).into())
        };
    }
    "jobs" {
        /// Enqueues all jobs or none.
        post "/v1/queues/{queue}/jobs" enqueue (queue: Name) {body: Json<Enqueue>} -> 201 Enqueued: |call| {
            let command = Command::Enqueue { queue, jobs: body.into_jobs()? };
            let JsonResponse(_, enqueued) = call.reply(command, Reply::enqueued).await?;
            Ok(JsonResponse(StatusCode::CREATED, enqueued))
        };
        /// Adds a copy of a job to each temporary queue that is called `name` or `name.SUFFIX`, where SUFFIX has no dot.
        ///
        /// Skips full queues, and creates none. The job has no `batch`, `dedupe_key` or `depends_on`.
        post "/v1/broadcasts/{name}" broadcast (name: Name) {body: Json<JobIn>} -> 200 Count: |call|
            call.reply(Command::Broadcast { name, job: body.into_job()? }, Reply::count).await;
        /// Lists the jobs of a queue in the order of their IDs.
        ///
        /// A search ends its page after three seconds, so a page can be short or empty although more follow.
        get "/v1/queues/{queue}/jobs" list_jobs (queue: Name) [query: JobsQuery] -> 200 Page<Job>: |call|
            call.show(query.query(queue)?, Answer::jobs).await;
        /// Returns a job with its state, attempts, progress and result, and the reasons why it is waiting.
        get "/v1/jobs/{job}" get_job (job: JobId) [query: WaitQuery] -> 200 Job: |call|
            call.show(Query::WaitJob { job, wait_ms: query.wait_ms }, Answer::job).await;
        /// Cancels a job. The next heartbeat notifies the worker of a running job, and its lease ends.
        post "/v1/jobs/{job}/cancel" cancel_job (job: JobId) -> 200 Job: |call|
            call.change(Command::CancelJob { job }, Query::Job { job }, Answer::job).await;
        /// Makes a dead or delayed job ready now and resets its counts.
        post "/v1/jobs/{job}/retry" retry_job (job: JobId) -> 200 Job: |call|
            call.change(Command::RetryJob { job }, Query::Job { job }, Answer::job).await;
        /// Counts a dead job of a batch or run as final, so that the batch or run continues without it.
        post "/v1/jobs/{job}/skip" skip_job (job: JobId) -> 200 Job: |call|
            call.change(Command::SkipChild { job }, Query::Job { job }, Answer::job).await;
    }
    "leases" {
        /// Settles earlier leases, then requests work and waits for it.
        ///
        /// Send the `session` of an earlier response to keep using it. Without one, a request that receives a job opens a
        /// session. The wait counts toward `deadline_ms`, so after a long wait, send a heartbeat before you start the job.
        post "/v1/queues/{queue}/leases" lease (queue: Name) {body: Json<LeaseIn>} -> 200 Leased: |call|
            call.lease(queue, body).await;
        /// Waits until the worker would get a job in one of several queues. Changes nothing.
        post "/v1/leases/wait" wait_for_work {body: Json<WaitForWork>} -> 200 ReadyQueues: |call| {
            let WaitForWork { queues, worker, session, provides, wait_ms } = body;
            let query = Query::WaitForWork { queues, worker: worker.into(), session, provides: provides.into(), wait_ms };
            call.show(query, Answer::ready_queues).await
        };
        /// Settles several leases independently.
        post "/v1/leases/settle" settle {body: Json<SettleMany>} -> 200 SettledMany: |call| call.settle_many(body).await;
        /// Completes the job. Repeating the same request returns the same response. A different settlement fails with
        /// `already_settled`.
        post "/v1/leases/{lease}/complete" complete (lease: LeaseId) {body: OptionalJson<Complete>} -> 200 Kept: |call|
            call.settle_one(body.of(lease)).await;
        /// Records a failed attempt.
        post "/v1/leases/{lease}/fail" fail (lease: LeaseId) {body: OptionalJson<Fail>} -> 200 Kept: |call|
            call.settle_one(body.of(lease)).await;
        /// Returns the job to the queue without charging an attempt.
        post "/v1/leases/{lease}/release" release (lease: LeaseId) {body: OptionalJson<Release>} -> 200 Kept: |call|
            call.settle_one(body.of(lease)).await;
        /// Renews a lease with a new duration, counted from now.
        post "/v1/leases/{lease}/extend" extend (lease: LeaseId) {body: Json<Extend>} -> 200 Kept: |call| {
            let command = Command::Extend { lease, session: body.session, lease_ms: body.lease_ms };
            let (cancel_requested, lease_ms) = call.execute(command).await?.kept()?;
            // The lease of a cancelled job is not renewed.
            kept(cancel_requested, (!cancel_requested).then_some(lease_ms))
        };
        /// Reports progress and renews the lease. The progress is not replicated, so a change of leader loses it.
        post "/v1/leases/{lease}/progress" progress (lease: LeaseId) {body: Json<ProgressIn>} -> 200 Kept: |call|
            call.progress(lease, body).await;
        /// Stores the state of an attempt for the next one.
        post "/v1/leases/{lease}/checkpoint" checkpoint (lease: LeaseId) {body: Json<Checkpoint>} -> 200 Kept: |call| {
            let (data, _) = read_bytes("data", body.data, body.data_base64)?;
            let command = Command::Checkpoint { lease, session: body.session, number: 0, data };
            kept(call.execute(command).await?.kept()?.0, None)
        };
        /// Renews a session and the listed leases. This writes nothing to disk.
        post "/v1/workers/{worker}/heartbeat" heartbeat {body: Json<Heartbeat>} -> 200 Renewed: |call| {
            let Heartbeat { session, leases } = body;
            let renewal = Renewal { session, number: 0, leases, progress: Vec::new(), progress_only: false };
            Ok(Renewed::from(call.api.service.renew(&call.caller, renewal).await?).into())
        };
    }
    "workers" {
        /// Lists workers by name.
        get "/v1/workers" list_workers [page: WorkersQuery] -> 200 Page<Worker>: |call|
            call.show(Query::Workers { after: page_start(page.page_token)?, limit: page.page_size, queue: page.queue }, Answer::workers).await;
        /// Returns a worker with its resources, jobs, outcomes and quarantines.
        get "/v1/workers/{worker}" get_worker (worker: String) -> 200 Worker: |call|
            call.show(Query::Worker { worker: worker.into() }, Answer::worker).await;
        /// Stops granting the jobs of a queue to a worker until it is released. Its leases continue.
        post "/v1/queues/{queue}/workers/{worker}/quarantine" quarantine_worker (queue: Name, worker: String)
            {body: OptionalJson<QuarantineWorker>} -> 200 Worker: |call| {
            let worker = Arc::<str>::from(worker);
            let command = Command::QuarantineWorker { queue, worker: worker.clone(), reason: body.reason.into() };
            call.change(command, Query::Worker { worker }, Answer::worker).await
        };
        /// Ends the quarantine or the probation of a worker.
        post "/v1/queues/{queue}/workers/{worker}/release" release_worker (queue: Name, worker: String) -> 200 Worker: |call| {
            let worker = Arc::<str>::from(worker);
            call.change(Command::ReleaseWorker { queue, worker: worker.clone() }, Query::Worker { worker }, Answer::worker).await
        };
    }
    "batches" {
        /// Creates a batch. Returns 201, or 200 with the existing batch that has the same key.
        post "/v1/batches" create_batch {body: Json<NewBatch>} -> 201 200 Batch: |call| {
            let (batch, existing) = call.execute(body.into_command()?).await?.batch()?;
            let shown = call.show(Query::Batch { batch }, Answer::batch).await;
            let JsonResponse(_, batch) = shown.map_err(|error| within(batch, error).after_execution())?;
            Ok(JsonResponse(if existing { StatusCode::OK } else { StatusCode::CREATED }, batch))
        };
        /// Lists batches in the order of their IDs.
        get "/v1/batches" list_batches [page: PageQuery] -> 200 Page<Batch>: |call|
            call.show(Query::Batches { after: page_start(page.page_token)?, limit: page.page_size }, Answer::batches).await;
        /// Returns a batch with its state, counts and estimated remaining time.
        get "/v1/batches/{batch}" get_batch (batch: BatchId) [query: WaitQuery] -> 200 Batch: |call|
            call.show(Query::WaitBatch { batch, counts: None, wait_ms: query.wait_ms }, Answer::batch).await;
        /// Seals a batch: it accepts no more jobs, and its join job runs once all its jobs are final.
        post "/v1/batches/{batch}/seal" seal_batch (batch: BatchId) {body: Json<Seal>} -> 200 Batch: |call| {
            let command = Command::SealBatch { batch, expected: body.expected };
            call.change(command, Query::Batch { batch }, Answer::batch).await
        };
        /// Cancels a batch and its jobs.
        post "/v1/batches/{batch}/cancel" cancel_batch (batch: BatchId) -> 200 Batch: |call|
            call.change(Command::CancelBatch { batch }, Query::Batch { batch }, Answer::batch).await;
        /// Lists the jobs of a batch by index, with their results. A join job reads this manifest.
        get "/v1/batches/{batch}/results" batch_results (batch: BatchId) [page: PageQuery] -> 200 Page<BatchResult>: |call| {
            let from = page_start(page.page_token)?;
            call.show(Query::BatchResults { batch, from, limit: page.page_size }, Answer::results).await
        };
    }
    "pipelines" {
        /// Lists pipelines by name.
        get "/v1/pipelines" list_pipelines [page: PageQuery] -> 200 Page<Pipeline>: |call|
            call.show(Query::Pipelines { after: page_start(page.page_token)?, limit: page.page_size }, Answer::pipelines).await;
        /// Returns the definition of a pipeline.
        get "/v1/pipelines/{pipeline}" get_pipeline (pipeline: Name) [query: VersionQuery] -> 200 Pipeline: |call|
            call.show(Query::Pipeline { pipeline, version: query.version }, Answer::pipeline).await;
        /// Validates and stores the definition of a pipeline. A changed definition becomes a new version, which later runs use.
        put "/v1/pipelines/{pipeline}" put_pipeline (pipeline: Name) {spec: Definition<PipelineSpec>} -> 200 Pipeline: |call| {
            let command = Command::PutPipeline { pipeline: pipeline.clone(), spec: spec.into() };
            call.change(command, Query::Pipeline { pipeline, version: None }, Answer::pipeline).await
        };
        /// Deletes a pipeline. Fails unless all of its runs are final. Its queues remain.
        delete "/v1/pipelines/{pipeline}" delete_pipeline (pipeline: Name) -> 204 (): |call| {
            call.execute(Command::DeletePipeline { pipeline }).await?.done()?;
            Ok(JsonResponse(StatusCode::NO_CONTENT, ()))
        };
        /// Removes the cached results of a pipeline, its final runs, and their jobs. Unfinished runs continue.
        ///
        /// The cleanup of the blob store deletes their files after the keep time. A repeated request cleans the pipeline again, even
        /// with the same `Idempotency-Key`.
        post "/v1/pipelines/{pipeline}/clean" clean_pipeline (pipeline: Name) -> 204 (): |call| {
            call.api.clean_pipeline(&call.caller, pipeline).await?;
            Ok(JsonResponse(StatusCode::NO_CONTENT, ()))
        };
        /// Starts a run. Returns 201, or 200 with the existing run that has the same key.
        post "/v1/pipelines/{pipeline}/runs" start_run (pipeline: Name) {body: Json<StartRun>} -> 201 200 Run: |call| {
            let (run, existing) = call.execute(body.into_command(pipeline.clone())?).await?.run()?;
            let shown = call.show(Query::run(pipeline, run), Answer::run).await;
            let JsonResponse(_, run) = shown.map_err(|error| within(run, error).after_execution())?;
            Ok(JsonResponse(if existing { StatusCode::OK } else { StatusCode::CREATED }, run))
        };
        /// Lists the runs of a pipeline, oldest first.
        get "/v1/pipelines/{pipeline}/runs" list_runs (pipeline: Name) [page: PageQuery] -> 200 Page<Run>: |call|
            call.show(Query::Runs { pipeline, after: page_start(page.page_token)?, limit: page.page_size }, Answer::runs).await;
        /// Returns a run with the state, the counts and the estimated remaining time of each stage.
        get "/v1/pipelines/{pipeline}/runs/{run}" get_run (pipeline: Name, run: RunId) [query: WaitQuery] -> 200 Run: |call|
            call.show(Query::Run { pipeline, run, revision: None, wait_ms: query.wait_ms }, Answer::run).await;
        /// Adds items to the input of an open run, or closes the input.
        post "/v1/pipelines/{pipeline}/runs/{run}/items" feed_run (pipeline: Name, run: RunId) {body: Json<FeedRun>} -> 200 Run: |call| {
            let (first, items, close) = (body.first, items(body.items)?, body.close);
            call.execute(Command::FeedRun { pipeline: pipeline.clone(), run, first, items, close }).await?.count()?;
            call.show(Query::run(pipeline, run), Answer::run).await.map_err(Error::after_execution)
        };
        /// Cancels a run and its jobs.
        post "/v1/pipelines/{pipeline}/runs/{run}/cancel" cancel_run (pipeline: Name, run: RunId) -> 200 Run: |call|
            call.change(Command::CancelRun { pipeline: pipeline.clone(), run }, Query::run(pipeline, run), Answer::run).await;
        /// Makes the dead jobs of a run ready again.
        post "/v1/pipelines/{pipeline}/runs/{run}/retry" retry_run (pipeline: Name, run: RunId) -> 200 Run: |call|
            call.change(Command::RetryRun { pipeline: pipeline.clone(), run }, Query::run(pipeline, run), Answer::run).await;
        /// Continues an unfinished run with the current version of its pipeline, and makes its dead jobs ready again.
        post "/v1/pipelines/{pipeline}/runs/{run}/resume" resume_run (pipeline: Name, run: RunId) {body: OptionalJson<ResumeRun>} -> 200 Run: |call| {
            let resume = Command::ResumeRun { pipeline: pipeline.clone(), run, from: body.from, key: body.key, environment: body.environment };
            call.change(resume, Query::run(pipeline, run), Answer::run).await
        };
        /// Lists the items that have left the last stages of a run or those that publish them, by stage and in order.
        get "/v1/pipelines/{pipeline}/runs/{run}/results" run_results (pipeline: Name, run: RunId) [page: PageQuery] -> 200 Page<RunItem>: |call|
            call.show(Query::RunResults { pipeline, run, from: page_start(page.page_token)?, limit: page.page_size }, Answer::items).await;
        /// Lists the items that a job of a join or reduce stage combines, in order.
        get "/v1/jobs/{job}/items" job_items (job: JobId) [page: PageQuery] -> 200 Page<RunItem>: |call|
            call.show(Query::JobItems { job, from: page_start(page.page_token)?, limit: page.page_size }, Answer::items).await;
        /// Passes items of a running job to the next stages. Its result is then not an item.
        post "/v1/leases/{lease}/emit" emit (lease: LeaseId) {body: Json<Emit>} -> 200 Emitted: |call|
            call.reply(Command::Emit { lease, session: body.session, first: body.first, items: items(body.items)? }, Reply::count).await;
    }
    "blobs" {
        /// Returns the keep time, the quota and the usage of the files that Quorate stores for this cluster.
        get "/v1/blob-store" get_blob_store -> 200 BlobStatus: |call|
            call.show(Query::BlobStore { names: Vec::new() }, Answer::blob_store).await;
        /// Replaces the keep time, the quota and the interval of the cleanup.
        put "/v1/blob-store" configure_blobs {settings: Json<BlobSettings>} -> 200 BlobStatus: |call|
            call.change(Command::ConfigureBlobs { settings }, Query::BlobStore { names: Vec::new() }, Answer::blob_store).await;
        /// Finds the copy of a file with this name and content, or returns the name for a new one. Stores nothing.
        post "/v1/blob-store/uploads" prepare_upload {body: Json<NewUpload>} -> 200 UploadTarget: |call|
            super::uploads::prepare(&call.api, &call.caller, body).await.map(JsonResponse::from);
        /// Deletes the files to which nothing has referred for the keep time, and measures the usage.
        post "/v1/blob-store/gc" collect_blobs {body: Json<Collect>} -> 200 BlobUsage: |call|
            super::blobs::collect(&call.api, &call.caller, body.dry_run).await.map(JsonResponse::from);
    }
    "schedules" {
        /// Lists schedules by name.
        get "/v1/schedules" list_schedules [page: PageQuery] -> 200 Page<Schedule>: |call|
            call.show(Query::Schedules { after: page_start(page.page_token)?, limit: page.page_size }, Answer::schedules).await;
        /// Returns a schedule with its next and last ticks.
        get "/v1/schedules/{schedule}" get_schedule (schedule: Name) -> 200 Schedule: |call|
            call.show(Query::Schedule { name: schedule }, Answer::schedule).await;
        /// Creates a schedule or replaces it.
        put "/v1/schedules/{schedule}" put_schedule (schedule: Name) {body: Json<ScheduleIn>} -> 200 Schedule: |call|
            call.change(body.into_command(&call, schedule.clone()).await?, Query::Schedule { name: schedule }, Answer::schedule).await;
        /// Deletes a schedule. Its jobs are not affected.
        delete "/v1/schedules/{schedule}" delete_schedule (schedule: Name) -> 204 (): |call| {
            call.execute(Command::DeleteSchedule { name: schedule }).await?.done()?;
            Ok(JsonResponse(StatusCode::NO_CONTENT, ()))
        };
    }
}
