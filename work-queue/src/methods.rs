//! The methods that execute a command or answer a query. The conversions, the gRPC server and client, and the calls that check
//! and apply each command are generated from this table.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use crate::machine::{Command, Query};

/// Passes the table to the macro `$with`. A row consists of the method, its request, its response, and the command with
/// its fields. `field = name` means that the request calls this field `name`.
///
/// A command also has a `check` and an `apply`. The former is evaluated in `check/mod.rs`, with mutable references to the
/// fields. The latter calls a method of the state machine, which receives the context of the log entry before these arguments.
macro_rules! methods {
    ($with:ident) => {
        $with! {
            commands {
                configure_queue ConfigureQueueRequest Done = Configure { queue, settings }
                    [check: settings::settings(settings), apply: configure(&queue, *settings)];
                delete_queue DeleteQueueRequest Done = DeleteQueue { queue }
                    [check: Ok(()), apply: delete_queue(&queue)];
                pause_queue PauseQueueRequest Done = Pause { queue }
                    [check: Ok(()), apply: pause(&queue, true)];
                resume_queue ResumeQueueRequest Done = Resume { queue }
                    [check: Ok(()), apply: pause(&queue, false)];
                mark_moved MarkMovedRequest Done = MarkMoved { queue, to }
                    [check: text("to", to), apply: mark_moved(&queue, to)];
                purge_queue PurgeQueueRequest CountResponse = Purge { queue }
                    [check: Ok(()), apply: purge(&queue)];
                drain_queue DrainQueueRequest Done = Drain { queue }
                    [check: Ok(()), apply: drain(&queue)];
                redrive_queue RedriveQueueRequest RedriveQueueResponse = Redrive { queue, redrive, after = page_token }
                    [check: self::redrive(queue, redrive), apply: redrive(&queue, &redrive, after)];
                enqueue EnqueueRequest EnqueueResponse = Enqueue { queue, jobs }
                    [check: new_jobs(jobs), apply: enqueue(&queue, jobs)];
                broadcast BroadcastRequest CountResponse = Broadcast { name, job }
                    [check: job::broadcast(job), apply: broadcast(&name, job)];
                extend ExtendRequest KeptResponse = Extend { lease, session, lease_ms }
                    [check: self::lease_ms(*lease_ms), apply: extend(lease, session, lease_ms)];
                checkpoint CheckpointRequest KeptResponse = Checkpoint { lease, session, number, data }
                    [check: bytes("data", data.len()), apply: checkpoint(lease, session, number, data)];
                open_session OpenSessionRequest OpenSessionResponse = OpenSession { worker, queue, provides }
                    [check: text("worker", worker).and_then(|()| resources("provides", provides)),
                     apply: open_requested_session(&worker, queue.as_ref(), &provides)];
                close_session CloseSessionRequest Done = CloseSession { session }
                    [check: Ok(()), apply: close_session(session)];
                cancel_job CancelJobRequest Done = CancelJob { job }
                    [check: Ok(()), apply: cancel_job(job)];
                cancel_listed CancelListedRequest CountResponse = CancelListed { queue, jobs }
                    [check: at_most("jobs", jobs.len(), limits::PAGE_MAX as usize), apply: cancel_listed(&queue, &jobs)];
                retry_job RetryJobRequest Done = RetryJob { job }
                    [check: Ok(()), apply: retry_job(job)];
                skip_child SkipChildRequest Done = SkipChild { job }
                    [check: Ok(()), apply: skip_child(job)];
                create_batch CreateBatchRequest CreateBatchResponse = CreateBatch { queue, join, on_dead, key }
                    [check: new_batch(join.as_mut().map(|(_, job)| job), key.as_ref()), apply: create_batch(&queue, join, on_dead, key)];
                seal_batch SealBatchRequest Done = SealBatch { batch, expected }
                    [check: range("expected", *expected, 0..=limits::BATCH_JOBS_MAX), apply: seal_batch(batch, expected)];
                cancel_batch CancelBatchRequest Done = CancelBatch { batch }
                    [check: Ok(()), apply: cancel_batch(batch)];
                put_schedule PutScheduleRequest Done = PutSchedule { name, schedule }
                    [check: job::schedule(schedule), apply: put_schedule(name, *schedule)];
                delete_schedule DeleteScheduleRequest Done = DeleteSchedule { name }
                    [check: Ok(()), apply: delete_schedule(&name)];
                quarantine_worker QuarantineWorkerRequest Done = QuarantineWorker { queue, worker, reason }
                    [check: quarantine(worker, reason), apply: quarantine(&queue, &worker, Some(reason))];
                release_worker ReleaseWorkerRequest Done = ReleaseWorker { queue, worker }
                    [check: text("worker", worker), apply: quarantine(&queue, &worker, None)];
                put_pipeline PutPipelineRequest Done = PutPipeline { pipeline, spec }
                    [check: self::pipeline::new_definition(pipeline, spec), apply: put_pipeline(&pipeline, *spec)];
                delete_pipeline DeletePipelineRequest Done = DeletePipeline { pipeline }
                    [check: Ok(()), apply: delete_pipeline(&pipeline)];
                clean_pipeline CleanPipelineRequest CountResponse = CleanPipeline { pipeline }
                    [check: Ok(()), apply: clean_pipeline(&pipeline)];
                start_run StartRunRequest StartRunResponse = StartRun { pipeline, run }
                    [check: pipeline::new_run(run), apply: start_run(&pipeline, *run)];
                feed_run FeedRunRequest CountResponse = FeedRun { pipeline, run, first, items, close }
                    [check: pipeline::items(items), apply: feed_run((&pipeline, run), first, items, close)];
                cancel_run CancelRunRequest Done = CancelRun { pipeline, run }
                    [check: Ok(()), apply: cancel_run(&pipeline, run)];
                retry_run RetryRunRequest Done = RetryRun { pipeline, run }
                    [check: Ok(()), apply: retry_run(&pipeline, run)];
                resume_run ResumeRunRequest Done = ResumeRun { pipeline, run, from, key, environment }
                    [check: optional("key", key.as_ref()).and_then(|()| self::environment::environment(environment.as_ref())),
                     apply: resume_run((&pipeline, run), from.as_ref(), key, environment)];
                emit EmitRequest CountResponse = Emit { lease, session, first, items }
                    [check: pipeline::items(items), apply: emit((lease, session), first, items)];
                configure_blobs ConfigureBlobsRequest Done = ConfigureBlobs { settings }
                    [check: blob_settings(settings), apply: configure_blobs(settings)];
                collect_blobs CollectBlobsRequest CollectBlobsResponse = CollectBlobs { cluster_id, names, usage }
                    [check: text("cluster_id", cluster_id).and_then(|()| blob_names(names)), apply: collect_blobs(&names, usage)];
            }
            queries {
                get_blob_store GetBlobStoreRequest BlobStore = BlobStore { names };
                get_queue GetQueueRequest Queue = Queue { queue };
                list_queues ListQueuesRequest ListQueuesResponse = Queues { after = page_token, limit = page_size };
                get_job GetJobRequest Job = Job { job };
                list_jobs ListJobsRequest ListJobsResponse = Jobs {
                    queue, state, label, after = page_token, limit = page_size
                };
                find_jobs FindJobsRequest ListJobsResponse = FindJobs { queue, filter, after = page_token, limit = page_size };
                list_causes ListCausesRequest ListCausesResponse = Causes { queue, after = page_token };
                get_batch GetBatchRequest Batch = Batch { batch };
                list_batches ListBatchesRequest ListBatchesResponse = Batches { after = page_token, limit = page_size };
                batch_results BatchResultsRequest BatchResultsResponse = BatchResults {
                    batch, from = page_token, limit = page_size
                };
                wait_job WaitJobRequest Job = WaitJob { job, wait_ms };
                wait_batch WaitBatchRequest Batch = WaitBatch { batch, counts, wait_ms };
                wait_for_work WaitForWorkRequest WaitForWorkResponse = WaitForWork { queues, worker, session, provides, wait_ms };
                list_events ListEventsRequest ListEventsResponse = Events { subject, after, wait_ms };
                get_schedule GetScheduleRequest ScheduleStatus = Schedule { name };
                list_schedules ListSchedulesRequest ListSchedulesResponse = Schedules { after = page_token, limit = page_size };
                get_worker GetWorkerRequest Worker = Worker { worker };
                list_workers ListWorkersRequest ListWorkersResponse = Workers { after = page_token, limit = page_size, queue };
                get_pipeline GetPipelineRequest Pipeline = Pipeline { pipeline, version };
                list_pipelines ListPipelinesRequest ListPipelinesResponse = Pipelines { after = page_token, limit = page_size };
                get_run GetRunRequest Run = Run { pipeline, run, revision, wait_ms };
                list_runs ListRunsRequest ListRunsResponse = Runs { pipeline, after = page_token, limit = page_size };
                run_results RunResultsRequest ListItemsResponse = RunResults {
                    pipeline, run, from = page_token, limit = page_size
                };
                get_cache_entry GetCacheEntryRequest CacheLookup = CacheEntry { pipeline, queue, key };
                job_items JobItemsRequest ListItemsResponse = JobItems { job, from = page_token, limit = page_size };
            }
        }
    };
}

pub(crate) use methods;

macro_rules! operations {
    (
        commands { $($command:ident $request:ident $response:ident = $variant:ident $of:tt $calls:tt;)* }
        queries { $($query:ident $question:ident $answer:ident = $kind:ident $about:tt;)* }
    ) => {
        impl Command {
            /// Returns the name of the method, for metrics.
            pub(crate) fn operation(&self) -> &'static str {
                match self {
                    $(Self::$variant { .. } => stringify!($command),)*
                    _ => "other",
                }
            }
        }

        impl Query {
            /// Returns the name of the method, for metrics.
            pub(crate) fn operation(&self) -> &'static str {
                match self {
                    $(Self::$kind { .. } => stringify!($query),)*
                    Self::Owners { .. } | Self::Scan { .. } | Self::Listed { .. } => "other",
                }
            }
        }
    };
}

methods!(operations);
