//! The gRPC methods that execute a command or answer a query. The conversions, the server and the client are generated from this
//! table.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use crate::machine::{Command, Query};

/// Passes the table to the macro `$with`. A row consists of the method, its request, its response, and the command with
/// its fields. `field = name` means that the request calls this field `name`.
macro_rules! methods {
    ($with:ident) => {
        $with! {
            commands {
                configure_queue ConfigureQueueRequest Done = Configure { queue, settings };
                delete_queue DeleteQueueRequest Done = DeleteQueue { queue };
                pause_queue PauseQueueRequest Done = Pause { queue };
                resume_queue ResumeQueueRequest Done = Resume { queue };
                purge_queue PurgeQueueRequest CountResponse = Purge { queue };
                drain_queue DrainQueueRequest Done = Drain { queue };
                redrive_queue RedriveQueueRequest RedriveQueueResponse = Redrive { queue, redrive, after = page_token };
                enqueue EnqueueRequest EnqueueResponse = Enqueue { queue, jobs };
                extend ExtendRequest KeptResponse = Extend { lease, session, lease_ms };
                checkpoint CheckpointRequest KeptResponse = Checkpoint { lease, session, number, data };
                open_session OpenSessionRequest OpenSessionResponse = OpenSession { worker, queue, provides };
                close_session CloseSessionRequest Done = CloseSession { session };
                cancel_job CancelJobRequest Done = CancelJob { job };
                retry_job RetryJobRequest Done = RetryJob { job };
                skip_child SkipChildRequest Done = SkipChild { job };
                create_batch CreateBatchRequest CreateBatchResponse = CreateBatch { queue, join, on_dead, key };
                seal_batch SealBatchRequest Done = SealBatch { batch, expected };
                cancel_batch CancelBatchRequest Done = CancelBatch { batch };
                put_schedule PutScheduleRequest Done = PutSchedule { name, schedule };
                delete_schedule DeleteScheduleRequest Done = DeleteSchedule { name };
                quarantine_worker QuarantineWorkerRequest Done = QuarantineWorker { queue, worker, reason };
                release_worker ReleaseWorkerRequest Done = ReleaseWorker { queue, worker };
                put_pipeline PutPipelineRequest Done = PutPipeline { pipeline, spec };
                delete_pipeline DeletePipelineRequest Done = DeletePipeline { pipeline };
                start_run StartRunRequest StartRunResponse = StartRun { pipeline, run };
                feed_run FeedRunRequest CountResponse = FeedRun { pipeline, run, first, items, close };
                cancel_run CancelRunRequest Done = CancelRun { pipeline, run };
                retry_run RetryRunRequest Done = RetryRun { pipeline, run };
                emit EmitRequest CountResponse = Emit { lease, session, first, items };
                configure_blobs ConfigureBlobsRequest Done = ConfigureBlobs { settings };
                collect_blobs CollectBlobsRequest CollectBlobsResponse = CollectBlobs { cluster_id, names, usage };
            }
            queries {
                get_blob_store GetBlobStoreRequest BlobStore = BlobStore { names };
                get_queue GetQueueRequest Queue = Queue { queue };
                list_queues ListQueuesRequest ListQueuesResponse = Queues { after = page_token, limit = page_size };
                get_job GetJobRequest Job = Job { job };
                list_jobs ListJobsRequest ListJobsResponse = Jobs {
                    queue, state, label, after = page_token, limit = page_size
                };
                get_batch GetBatchRequest Batch = Batch { batch };
                list_batches ListBatchesRequest ListBatchesResponse = Batches { after = page_token, limit = page_size };
                batch_results BatchResultsRequest BatchResultsResponse = BatchResults {
                    batch, from = page_token, limit = page_size
                };
                wait_job WaitJobRequest Job = WaitJob { job, wait_ms };
                wait_batch WaitBatchRequest Batch = WaitBatch { batch, counts, wait_ms };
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
                job_items JobItemsRequest ListItemsResponse = JobItems { job, from = page_token, limit = page_size };
            }
        }
    };
}

pub(crate) use methods;

macro_rules! operations {
    (
        commands { $($command:ident $request:ident $response:ident = $variant:ident $of:tt;)* }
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
                    Self::Owners { .. } => "other",
                }
            }
        }
    };
}

methods!(operations);
