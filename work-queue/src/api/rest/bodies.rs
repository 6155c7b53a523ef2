//! The bodies and query strings of requests.

use super::call::Call;
use crate::check::within;
use crate::json::data::{Base64, present, read_bytes};
use crate::json::job::{JobIn, JoinIn};
use crate::machine::{
    Blob, Command, Completion, Failure, Handover, JobFilter, JobId, LeaseId, Missed, OnDead,
    Overlap, Query, ResourcesIn, RunEnvironment, Schedule, SessionId, Settle, Settlement, State,
};
use crate::queue::JobSelection;
use crate::service::QueueService as _;
use crate::wire::{Wire, read};
use quorate_core::access::Role;
use quorate_core::error::{Code, Error};
use quorate_core::types::{Name, integer};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::{IntoParams, ToSchema};

/// Returns the filter in a body or a query string. All of them have the same members.
macro_rules! job_filter {
    ($request:ident) => {
        JobFilter {
            state: $request.state,
            label: $request.label.as_deref().map(label).transpose()?,
            error_contains: $request.error_contains,
            cause: $request.cause,
            payload_contains: $request.payload_contains,
            origin: $request.origin,
        }
    };
}

/// Declares the bodies of other requests.
macro_rules! bodies {
    ($($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $field:ident: $type:ty,)* })*) => {$(
        #[derive(Deserialize, ToSchema)]
        #[serde(deny_unknown_fields)]
        $(#[$doc])*
        pub(super) struct $name {
            $($(#[$about])* pub(super) $field: $type,)*
        }
    )*};
}

bodies! {
    /// A body without fields.
    #[derive(Default)]
    Empty {}

    /// Selects jobs, which must match all filters, and states what happens to them.
    #[derive(Default)]
    Redrive {
        /// `dead`, `ready` or `delayed`. Ready jobs must move. Delayed jobs that stay become ready only if they have had an attempt.
        /// The default is `dead`. With `cause`, `payload_contains`, `origin` or `to_origin`, it is each job that has a cause.
        state: Option<State>,
        /// Only jobs with this label, as `key=value`.
        #[schema(pattern = "^[^=]+=")] label: Option<String>,
        /// Only jobs whose last error, or whose reason for being dead, contains this text.
        #[schema(value_type = Option<String>, min_length = 1, max_length = 1024)] error_contains: Option<Arc<str>>,
        /// Only the jobs of the cause with this ID.
        #[schema(value_type = Option<String>, pattern = "^[0-9a-f]{12}$")] cause: Option<Arc<str>>,
        /// Only jobs whose payload contains this text, in any case.
        #[schema(value_type = Option<String>, min_length = 1, max_length = 1024)] payload_contains: Option<Arc<str>>,
        /// Only jobs that have moved here from this queue.
        origin: Option<Name>,
        /// The minimum time since the job died or, in other states, was enqueued.
        #[serde(default, deserialize_with = "integer")] older_than_ms: u64,
        /// Maximum number of jobs. One request examines at most 10,000.
        #[serde(default, deserialize_with = "integer")] #[schema(minimum = 1)] max: Option<u32>,
        /// Jobs that become ready in each second. Until then, they are delayed.
        #[serde(default, deserialize_with = "integer")] #[schema(minimum = 1)] rate: Option<u32>,
        /// Another queue, in which the jobs get new IDs.
        to: Option<Name>,
        /// Returns dead letters to the queues in which they have died. `origin` without `to` implies it.
        #[serde(default)] to_origin: bool,
        /// Only counts the jobs.
        #[serde(default)] dry_run: bool,
        /// An opaque string: the `next_page_token` of the previous response.
        #[serde(default)] page_token: String,
    }

    /// The options of a cleanup.
    #[derive(Default)]
    Collect {
        /// Only counts the files.
        #[serde(default)] dry_run: bool,
    }

    /// Selects the jobs to cancel, which must match all filters.
    #[derive(Default)]
    CancelJobs {
        /// `ready`, `delayed`, `blocked`, `leased` or `dead`. The default is `ready`. With `error_contains`, `cause`,
        /// `payload_contains` or `origin`, it is all of these.
        state: Option<State>,
        /// Only jobs with this label, as `key=value`.
        #[schema(pattern = "^[^=]+=")] label: Option<String>,
        /// Only jobs whose last error, or whose reason for being dead, contains this text.
        #[schema(value_type = Option<String>, min_length = 1, max_length = 1024)] error_contains: Option<Arc<str>>,
        /// Only the jobs of the cause with this ID.
        #[schema(value_type = Option<String>, pattern = "^[0-9a-f]{12}$")] cause: Option<Arc<str>>,
        /// Only jobs whose payload contains this text, in any case.
        #[schema(value_type = Option<String>, min_length = 1, max_length = 1024)] payload_contains: Option<Arc<str>>,
        /// Only jobs that have moved here from this queue.
        origin: Option<Name>,
        /// Only this job and earlier ones. With the `last_job_id` of a dry run, no job is cancelled that was enqueued after it.
        through: Option<JobId>,
        /// Only counts the jobs.
        #[serde(default)] dry_run: bool,
        /// An opaque string: the `next_page_token` of the previous response.
        #[serde(default)] page_token: String,
    }

    /// The definition of a schedule.
    #[schema(as = ScheduleSpec)]
    ScheduleIn {
        /// Five fields, or six with the seconds first, or a name such as `@daily`.
        #[schema(min_length = 1, max_length = 1024)] cron: String,
        /// A name of the IANA database, such as `Europe/Berlin`. Default `UTC`.
        #[serde(default)] timezone: String,
        queue: Name,
        /// Each tick enqueues this job with the labels `schedule` and `tick`.
        job: JobIn,
        /// Which ticks run if they are more than a minute late. Default `one`.
        #[serde(default)] missed: Missed,
        /// The action of a tick while the previous job is not final. Default `allow`.
        #[serde(default)] overlap: Overlap,
        /// There are no ticks while the schedule is paused. Without this field, a paused schedule stays paused.
        paused: Option<bool>,
    }

    /// A batch to create.
    #[schema(as = BatchSpec)]
    NewBatch {
        /// Queue of its jobs.
        queue: Name,
        /// The job to run once all jobs of the batch are final.
        join: Option<JoinIn>,
        /// How a dead job is handled. Default `hold`.
        #[serde(default)] on_dead: OnDead,
        /// Creating another batch with the same key returns the first one.
        #[schema(min_length = 1, max_length = 1024)] key: Option<String>,
    }

    /// The data that passes from one stage to the next. It needs a payload or files.
    #[schema(as = NewItem)]
    ItemIn {
        /// Any JSON value, up to 512 KiB.
        #[serde(default, deserialize_with = "present")]
        #[schema(value_type = Option<Value>)] payload: Option<Box<RawValue>>,
        /// Any bytes, instead of `payload`.
        payload_base64: Option<Base64>,
        /// Files.
        #[serde(default)] #[schema(max_items = 16)] inputs: Vec<Blob>,
        /// The items that a job produces inherit its labels.
        #[serde(default)] #[schema(value_type = BTreeMap<String, String>)] labels: BTreeMap<Arc<str>, Arc<str>>,
    }

    /// A run to start.
    #[schema(as = RunSpec)]
    StartRun {
        /// Starting a run with the same key and the same items returns the first one, unless that was cancelled.
        #[schema(min_length = 1, max_length = 1024)] key: Option<String>,
        /// The input, or its beginning.
        #[schema(max_items = 1000)] items: Vec<ItemIn>,
        /// Whether more items follow in other requests.
        #[serde(default)] open: bool,
        /// Overrides parameters, in each stage that declares them.
        #[serde(default)] params: BTreeMap<String, String>,
        /// This stage and the later ones take no results from the cache.
        from: Option<Name>,
        /// Whether a completed run with the same key gives it to a new run, instead of being returned.
        #[serde(default)] again: bool,
        /// The scripts that its workers must have, and the locale of their commands. Needs machine level 5.
        environment: Option<RunEnvironment>,
    }

    /// More input for an open run.
    FeedRun {
        /// The index of the first item. Items at indexes that the run already has are ignored, and a gap is rejected.
        #[serde(deserialize_with = "integer")] first: u32,
        #[schema(max_items = 1000)] items: Vec<ItemIn>,
        /// Whether these are the last items.
        #[serde(default)] close: bool,
    }

    /// The options with which a run continues.
    #[derive(Default)]
    ResumeRun {
        /// This stage and the later ones are repeated.
        from: Option<Name>,
        /// Replaces the key of the run.
        #[schema(value_type = Option<String>, min_length = 1, max_length = 1024)] key: Option<Arc<str>>,
        /// Replaces the environment of the run. Without it, the run loses only the scripts of changed stages. Needs machine level 5.
        environment: Option<RunEnvironment>,
    }

    /// Items that a running job passes to the next stages.
    Emit {
        /// The index of the first item. Items at indexes that an earlier attempt has emitted must equal those, and a gap is rejected.
        #[serde(deserialize_with = "integer")] first: u32,
        #[schema(max_items = 1000)] items: Vec<ItemIn>,
        /// The session that holds the lease. Verified if present.
        session: Option<SessionId>,
    }

    /// The size of a batch.
    Seal {
        /// The number of jobs, which are at the indexes from 0 without a gap.
        #[serde(deserialize_with = "integer")] #[schema(maximum = 1_000_000)] expected: u32,
    }

    /// A request for work. It can also settle earlier leases.
    #[schema(as = LeaseRequest)]
    LeaseIn {
        /// Name of the worker in lists.
        #[schema(min_length = 1, max_length = 1024)] worker: String,
        /// Session of the worker, as returned by an earlier request. If absent, a new one is opened.
        session: Option<SessionId>,
        /// Maximum number of leases, from 1 to 1000. Default 1. With `temporary_ms`, 0 only creates or renews the queue.
        #[serde(default, deserialize_with = "integer")] #[schema(minimum = 0, maximum = 1000)] max: Option<u32>,
        /// Creates the queue as a temporary one, or renews it. It is removed with its jobs after this time without a request for
        /// work.
        #[serde(default, deserialize_with = "integer")] #[schema(minimum = 1, maximum = 86_400_000)]
        temporary_ms: Option<u64>,
        /// Duration of each lease. Defaults to the queue's setting.
        #[serde(default, deserialize_with = "integer")] #[schema(minimum = 500, maximum = 86_400_000)]
        lease_ms: Option<u64>,
        /// How long to wait if there is no work, up to 60000. Default 0.
        #[serde(default, deserialize_with = "integer")] #[schema(maximum = 60_000)] wait_ms: u64,
        /// All resources of the worker, including those that its jobs use.
        #[serde(default)] provides: ResourcesIn,
        /// Leases to complete before the request for work.
        #[serde(default)] complete: Vec<Complete>,
        /// Leases to fail before the request for work.
        #[serde(default)] fail: Vec<Fail>,
        /// Leases to release before the request for work.
        #[serde(default)] release: Vec<Release>,
    }

    /// Several queues, and the worker that would request their jobs.
    WaitForWork {
        /// The queues need not exist.
        #[schema(min_items = 1, max_items = 1000)] queues: Vec<Name>,
        /// Name of the worker.
        #[schema(min_length = 1, max_length = 1024)] worker: String,
        /// Session of the worker. It is ignored if it has expired.
        session: Option<SessionId>,
        /// All resources of the worker, including those that its jobs use.
        #[serde(default)] provides: ResourcesIn,
        /// How long to wait if there is no work, up to 60000. Default 0.
        #[serde(default, deserialize_with = "integer")] #[schema(maximum = 60_000)] wait_ms: u64,
    }

    /// Settlements of several leases.
    SettleMany {
        #[serde(default)] complete: Vec<Complete>,
        #[serde(default)] fail: Vec<Fail>,
        #[serde(default)] release: Vec<Release>,
    }

    /// A new duration for a lease.
    Extend {
        /// Duration, counted from now.
        #[serde(deserialize_with = "integer")] #[schema(minimum = 500, maximum = 86_400_000)] lease_ms: u64,
        /// The session that holds the lease. Verified if present.
        session: Option<SessionId>,
    }

    /// Progress of a job.
    #[schema(as = ProgressReport)]
    ProgressIn {
        /// The session that holds the lease. Verified if present.
        session: Option<SessionId>,
        /// Completed units.
        #[schema(minimum = 0)] done: f64,
        /// Total units; 0, the default, if unknown.
        #[serde(default)] #[schema(minimum = 0)] total: f64,
        /// Name of the unit, such as `frames` or `bytes`.
        #[serde(default)] unit: String,
        /// Human-readable message.
        #[serde(default)] message: String,
    }

    /// The state of an attempt, for the next one.
    Checkpoint {
        /// Any JSON value, up to 512 KiB. The next attempt receives it.
        #[serde(default, deserialize_with = "present")]
        #[schema(value_type = Option<Value>)] data: Option<Box<RawValue>>,
        /// Any bytes, instead of `data`. The next attempt receives them as JSON if they are JSON text.
        data_base64: Option<Base64>,
        /// The session that holds the lease. Verified if present.
        session: Option<SessionId>,
    }

    /// The quarantine of a worker by an operator.
    #[derive(Default)]
    QuarantineWorker {
        /// Shown to other operators. Truncated to 1 KiB.
        #[serde(default)] reason: String,
    }

    /// A heartbeat of a worker.
    Heartbeat {
        /// The session, as returned by a request for work.
        session: SessionId,
        /// The leases to renew.
        #[serde(default)] #[schema(max_items = 10_000)] leases: Vec<LeaseId>,
    }
}

impl Redrive {
    pub(super) fn into_command(self, queue: Name) -> Result<Command, Error> {
        let redrive = crate::machine::Redrive {
            older_than_ms: self.older_than_ms,
            max: self.max,
            rate: self.rate,
            to: self.to,
            to_origin: self.to_origin,
            dry_run: self.dry_run,
            ..crate::machine::Redrive::matching(job_filter!(self))
        };
        Ok(Command::Redrive {
            queue,
            redrive,
            after: page_start(self.page_token)?,
        })
    }
}

impl CancelJobs {
    pub(super) fn into_selection(self) -> Result<JobSelection, Error> {
        Ok(JobSelection {
            after: page_start(self.page_token)?,
            through: self.through,
            dry_run: self.dry_run,
            ..JobSelection::of_request(job_filter!(self))
        })
    }
}

impl ScheduleIn {
    /// Returns the command. Reads the stored schedule if the request leaves out `paused`.
    pub(super) async fn into_command(self, call: &Call, name: Name) -> Result<Command, Error> {
        let mut schedule = Box::new(Schedule {
            cron: self.cron.into(),
            timezone: self.timezone.into(),
            queue: self.queue,
            job: self.job.into_job().map_err(|e| within("job", e))?,
            missed: self.missed,
            overlap: self.overlap,
            paused: self.paused.unwrap_or_default(),
        });
        if self.paused.is_none() {
            // A refusal names the change that the caller requested, and not the query.
            let caller = &call.caller;
            caller.require("put_schedule", Role::Operator, (&name).into())?;
            let query = Query::Schedule { name: name.clone() };
            schedule.paused = match call.api.service.query(caller, query).await {
                Err(error) if error.code == Code::NotFound => false,
                stored => stored?.schedule()?.schedule.paused,
            };
        }
        Ok(Command::PutSchedule { name, schedule })
    }
}

impl NewBatch {
    pub(super) fn into_command(self) -> Result<Command, Error> {
        let join = self.join.map(|join| join.into_join(&self.queue));
        Ok(Command::CreateBatch {
            join: join.transpose()?,
            queue: self.queue,
            on_dead: self.on_dead,
            key: self.key.map(Arc::from),
        })
    }
}

macro_rules! settlements {
    ($($(#[$doc:meta])* $name:ident {
        $($(#[$about:meta])* $field:ident: $type:ty,)*
    } |$value:ident| $settlement:expr;)*) => {$(
        $(#[$doc])*
        #[derive(Default, Deserialize, ToSchema)]
        #[serde(default, deny_unknown_fields)]
        pub(super) struct $name {
            /// The lease. Required in a list. In a single settlement, the path names the lease instead.
            pub(super) lease_id: Option<String>,
            /// The session that holds the lease. Verified if present.
            session: Option<SessionId>,
            $($(#[$about])* $field: $type,)*
        }

        impl $name {
            /// Returns the settlement of this lease.
            pub(super) fn of(self, lease: LeaseId) -> Result<Settle, Error> {
                let $value = self;
                ensure!(
                    $value.lease_id.is_none(),
                    InvalidArgument,
                    "lease_id: the path already contains the lease; leave the field out"
                );
                Ok(Settle { lease, session: $value.session, settlement: $settlement })
            }
        }
    )*};
}

settlements! {
    /// Completes a job.
    Complete {
        /// The result: any JSON value, up to 512 KiB.
        #[serde(deserialize_with = "present")] #[schema(value_type = Option<Value>)] result: Option<Box<RawValue>>,
        /// Any bytes, instead of `result`.
        result_base64: Option<Base64>,
        /// Files that the job produced. A server with a blob store accepts more than 16, and replaces them by a list in the store.
        outputs: Vec<Blob>,
        /// The output of the worker, in the blob store.
        log: Option<Blob>,
        /// In a pipeline: a filter or splitter drops its item. In other stages, the result is not an item.
        drop: bool,
        /// In a pipeline: the routes on which a splitter sends its item.
        #[schema(value_type = Vec<String>, max_items = 64)] routes: Vec<Arc<str>>,
    } |value| {
        let (result, result_is_json) = match (value.result, value.result_base64) {
            (None, None) => Default::default(),
            (json, base64) => read_bytes("result", json, base64)?,
        };
        let handover = Handover { drop: value.drop, routes: value.routes }.boxed();
        Settlement::Complete(Completion { result, result_is_json, outputs: value.outputs, log: value.log.map(Box::new), handover, cache: None })
    };

    /// Records a failed attempt.
    Fail {
        /// Reason for the failure. Truncated to 2 KiB.
        error: String,
        /// Whether another attempt may succeed. If not, the job is dead immediately. Default true.
        retry: Option<bool>,
        /// Delay before the next attempt, instead of the queue's backoff.
        #[serde(deserialize_with = "integer")] #[schema(maximum = 31_622_400_000_u64)] delay_ms: Option<u64>,
        /// Exit code of the worker's process.
        #[serde(deserialize_with = "integer")] exit_code: Option<i32>,
        /// Signal that ended the process.
        #[serde(deserialize_with = "integer")] signal: Option<i32>,
        /// Last output of the process. Truncated to the last 4 KiB.
        log_tail: String,
        /// Whether the attempt counts as a release and not as a failed attempt, because it was not the fault of the job.
        uncounted: bool,
        /// More of the output, in the blob store.
        log: Option<Blob>,
    } |value| Settlement::Fail(Failure {
        error: value.error.into(),
        retry: value.retry.unwrap_or(true),
        delay_ms: value.delay_ms,
        exit_code: value.exit_code,
        signal: value.signal,
        log_tail: value.log_tail.into(),
        uncounted: value.uncounted,
        log: value.log.map(Box::new),
    });

    /// Returns a job to the queue without charging an attempt.
    Release {} |value| Settlement::Release;
}

/// Declares query strings.
macro_rules! queries {
    ($($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Default, Deserialize, IntoParams)]
        #[into_params(parameter_in = Query)]
        #[serde(default, deny_unknown_fields)]
        pub(super) struct $name {
            $($(#[$about])* pub(super) $field: $type,)*
        }
    )*};
}

queries! {
    /// Selects a page of a list.
    PageQuery {
        /// Number of items in the page, at most 1000. Default 100.
        #[param(maximum = 1000)] page_size: u32,
        /// An opaque string: the `next_page_token` of the previous page.
        page_token: String,
    }

    /// Selects the jobs of a list.
    JobsQuery {
        /// Only jobs in this state.
        state: Option<State>,
        /// Only jobs with this label, as `key=value`.
        #[param(pattern = "^[^=]+=")] label: Option<String>,
        /// Only jobs whose last error, or whose reason for being dead, contains this text.
        #[param(value_type = Option<String>, min_length = 1, max_length = 1024)] error_contains: Option<Arc<str>>,
        /// Only the jobs of the cause with this ID.
        #[param(value_type = Option<String>, pattern = "^[0-9a-f]{12}$")] cause: Option<Arc<str>>,
        /// Only jobs whose payload contains this text, in any case.
        #[param(value_type = Option<String>, min_length = 1, max_length = 1024)] payload_contains: Option<Arc<str>>,
        /// Only jobs that have moved here from this queue.
        origin: Option<Name>,
        /// Number of items in the page, at most 1000. Default 100.
        #[param(maximum = 1000)] page_size: u32,
        /// An opaque string: the `next_page_token` of the previous page.
        page_token: String,
    }

    /// Continues the causes of a large queue.
    CausesQuery {
        /// An opaque string: the `next_page_token` of the previous response.
        page_token: String,
    }

    /// Selects the workers of a list.
    WorkersQuery {
        /// Only the workers of this queue.
        queue: Option<Name>,
        /// Number of items in the page, at most 1000. Default 100.
        #[param(maximum = 1000)] page_size: u32,
        /// An opaque string: the `next_page_token` of the previous page.
        page_token: String,
    }

    /// The time to wait for the end of a job, batch or run.
    WaitQuery {
        /// How long to wait until it is final, up to 60000. Default 0.
        #[param(maximum = 60_000)] wait_ms: u64,
    }

    /// Selects a version of a pipeline.
    VersionQuery {
        /// Defaults to the current version. An older one is stored as long as one of its runs.
        version: Option<u64>,
    }

    /// Capacity of a worker.
    ScalingQuery {
        /// Number of leases that one worker holds at a time. Default 1.
        #[param(minimum = 1, maximum = 10_000)] slots: Option<u64>,
    }
}

/// Parses a page token. An empty token selects the first page.
pub(super) fn page_start<T>(page_token: String) -> Result<Option<T>, Error>
where
    Option<T>: Wire<String>,
{
    read("page_token", page_token)
}

/// Reads a label in the form `key=value`.
pub(in crate::api) fn label(text: &str) -> Result<(Arc<str>, Arc<str>), Error> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.into(), value.into())),
        _ => bail!(
            InvalidArgument,
            "label: the value has the wrong form; write key=value"
        ),
    }
}

impl JobsQuery {
    pub(super) fn query(self, queue: Name) -> Result<Query, Error> {
        let filter = job_filter!(self);
        let after = page_start::<JobId>(self.page_token)?;
        Ok(Query::jobs(queue, filter, after, self.page_size))
    }
}
