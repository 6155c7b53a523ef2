//! Converts domain types to protobuf and back, for the server and the client. Each field is declared once, for both
//! directions.
//!
//! Incoming messages are checked only for their shape: names, IDs, enum values and required fields. The error names the
//! field. [`crate::check`] enforces the limits, also for REST.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use crate::check::within;
use crate::machine::{
    Answer, Attempt, AttemptOutcome, BatchId, BatchState, BatchView, Blob, BlobSettings,
    BlobStoreView, BlobUsage, CacheAction, CacheKey, CacheLookup, CacheNote, CacheOrigin, Cause,
    Causes, ChildView, Command, Completion, Counts, Dedupe, DedupeUntil, Dependency, DependencyId,
    EventKind, Failure, Fairness, FolderState, Handover, Item, ItemPosition, ItemView, JobChange,
    JobFilter, JobId, JobRules, JobView, JoinBy, Lease, LeaseId, LeaseRequest, Missed, NewJob,
    NewRun, OnDead, OnDeadDependency, Order, Origin, Overlap, PipelineSpec, PipelineView, Position,
    Progress, Quarantine, Query, QueueEvent, QueueView, Redrive, Renewal, Renewed, Reply, Resource,
    Resources, Rule, RunEnvironment, RunId, RunState, RunView, Schedule, ScheduleView, SessionId,
    Settings, Settle, Settled, Settlement, Sharing, Speculation, Stage, StageInfo, StageJob,
    StageKind, StageResources, StageState, StageView, State, Subject, Tick, Waiting, WorkerJob,
    WorkerQueue, WorkerState, WorkerView, unexpected_reply,
};
use crate::methods::methods;
use bytes::Bytes;
use quorate_core::error::Error;
use quorate_core::service::ClusterInfo;
use quorate_core::types::{LogTime, Name};
use quorate_proto::queue as pb;
use quorate_proto::queue::settlement::Outcome;
use serde::Deserialize as _;
use serde::de::value::{Error as ValueError, StrDeserializer};
use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

/// A type with the protobuf representation `P`.
pub trait Wire<P>: Sized {
    /// Returns the value as protobuf.
    fn into_pb(self) -> P;

    /// Reads the value from protobuf.
    ///
    /// # Errors
    /// Fails if the value has the wrong shape.
    fn from_pb(pb: P) -> Result<Self, Error>;
}

/// Reads a field. An error contains its name.
pub(crate) fn read<T: Wire<P>, P>(field: &str, value: P) -> Result<T, Error> {
    T::from_pb(value).map_err(|error| within(field, error))
}

/// Declares simple conversions: `Type = Protobuf, to protobuf, from protobuf;`.
macro_rules! values {
    ($($type:ty = $pb:ty, |$value:ident| $into:expr, |$message:ident| $from:expr;)*) => {$(
        impl Wire<$pb> for $type {
            fn into_pb(self) -> $pb {
                let $value = self;
                $into
            }
            fn from_pb($message: $pb) -> Result<Self, Error> {
                $from
            }
        }
    )*};
}

values! {
    bool = bool, |value| value, |pb| Ok(pb);
    i32 = i32, |value| value, |pb| Ok(pb);
    u32 = u32, |value| value, |pb| Ok(pb);
    u64 = u64, |value| value, |pb| Ok(pb);
    f64 = f64, |value| value, |pb| Ok(pb);
    String = String, |value| value, |pb| Ok(pb);
    // Received data is copied, because it points into the buffer of the connection. A small payload would otherwise keep the
    // memory of whole requests alive.
    Bytes = Bytes, |value| value, |pb| Ok(Self::copy_from_slice(&pb));
    Arc<str> = String, |text| String::from(&*text), |pb| Ok(pb.into());
    Name = String, |name| name.into(), |pb| Ok(Self::new(&pb)?);
    JobId = u64, |id| id.0, |pb| required_id(pb).map(Self);
    BatchId = u64, |id| id.0, |pb| required_id(pb).map(Self);
    LeaseId = u64, |id| id.0, |pb| required_id(pb).map(Self);
    SessionId = u64, |id| id.0, |pb| Ok(Self(pb));
    LogTime = u64, |time| time.0, |pb| Ok(Self(pb));
    Option<Name> = String, |next| page_token(next), |pb| page_start(&pb);
    Option<JobId> = String, |next| page_token(next), |pb| page_start(&pb);
    Option<BatchId> = String, |next| page_token(next), |pb| page_start(&pb);
    Option<u32> = String, |next| page_token(next), |pb| page_start(&pb);
    Position = String, |position| position.to_string(), |pb| pb.parse();
    Option<Position> = String, |after| page_token(after), |pb| (!pb.is_empty()).then(|| pb.parse()).transpose();
    Rule = String, |rule| rule.to_string(), |pb| {
        Ok(Self::deserialize(StrDeserializer::<ValueError>::new(&pb)).unwrap_or(Self::Other))
    };
    Box<Blob> = Box<pb::Blob>, |blob| Box::new((*blob).into_pb()), |pb| Blob::from_pb(*pb).map(Self::new);
    Box<JobRules> = Box<pb::JobRules>, |rules| Box::new((*rules).into_pb()), |pb| JobRules::from_pb(*pb).map(Self::new);
    Arc<Sharing> = Box<pb::Sharing>, |sharing| Box::new(Self::unwrap_or_clone(sharing).into_pb()), |pb| Sharing::from_pb(*pb).map(Self::new);
    Option<Arc<str>> = String, |next| page_token(next), |pb| Ok((!pb.is_empty()).then(|| pb.into()));
    Resources = Vec<pb::Resource>, |all| all.into_iter().map(Wire::into_pb).collect(), |pb| pb.into_iter().map(<(Arc<str>, Resource)>::from_pb).collect();
    (Arc<str>, Resource) = pb::Resource, |resource| match resource {
        (name, Resource::Quantity(amount)) => pb::Resource { name: name.into_pb(), quantity: Some(amount), labels: Vec::new() },
        (name, Resource::Labels(labels)) => pb::Resource { name: name.into_pb(), quantity: None, labels: labels.into_pb() },
    }, |pb| Ok((pb.name.into(), match pb.quantity {
        Some(amount) if pb.labels.is_empty() => Resource::Quantity(amount),
        Some(_) => bail!(InvalidArgument, "a resource has both a quantity and labels; set only one of them"),
        None => Resource::Labels(read("labels", pb.labels)?),
    }));
    Quarantine = pb::Quarantine, |rule| pb::Quarantine { failures: Some(rule.failures), duration_ms: Some(rule.duration_ms) }, |pb| {
        let Self { failures, duration_ms } = Self::default();
        Ok(Self { failures: pb.failures.unwrap_or(failures), duration_ms: pb.duration_ms.unwrap_or(duration_ms) })
    };
    Speculation = pb::Speculation, |rule| pb::Speculation { quantile: Some(rule.quantile), budget: Some(rule.budget) }, |pb| {
        let Self { quantile, budget } = Self::default();
        Ok(Self { quantile: pb.quantile.unwrap_or(quantile), budget: pb.budget.unwrap_or(budget) })
    };
    Box<Settings> = Option<pb::Settings>, |settings| (*settings).into_pb(), |pb| Settings::from_pb(pb).map(Self::new);
    Box<Schedule> = Option<pb::Schedule>, |schedule| (*schedule).into_pb(), |pb| Schedule::from_pb(pb).map(Self::new);
    Redrive = Option<pb::Redrive>, |redrive| Some(redrive.into_pb()), |pb| Self::from_pb(pb.unwrap_or_default());
    JobFilter = Option<pb::JobFilter>, |filter| Some(filter.into_pb()), |pb| Self::from_pb(pb.unwrap_or_default());
    Dedupe = pb::job_rules::Dedupe, |dedupe| match dedupe {
        Self::Until(until) => pb::job_rules::Dedupe::DedupeUntil(until.into_pb()),
        Self::WindowMs(ms) => pb::job_rules::Dedupe::DedupeWindowMs(ms),
    }, |pb| match pb {
        pb::job_rules::Dedupe::DedupeUntil(until) => DedupeUntil::from_pb(until).map(Self::Until),
        pb::job_rules::Dedupe::DedupeWindowMs(ms) => Ok(Self::WindowMs(ms)),
    };
    DependencyId = Option<pb::dependency::Id>, |id| Some(match id {
        Self::Job(job) => pb::dependency::Id::Job(job.0),
        Self::Batch(batch) => pb::dependency::Id::Batch(batch.0),
    }), |pb| match pb.ok_or_else(missing)? {
        pb::dependency::Id::Job(job) => JobId::from_pb(job).map(Self::Job),
        pb::dependency::Id::Batch(batch) => BatchId::from_pb(batch).map(Self::Batch),
    };
    Subject = Option<pb::Subject>, |subject| Some(pb::Subject { subject: Some(match subject {
        Self::Queue(queue) => pb::subject::Subject::Queue(queue.into()),
        Self::Job(job) => pb::subject::Subject::Job(job.0),
    }) }), |pb| match pb.and_then(|pb| pb.subject).ok_or_else(missing)? {
        pb::subject::Subject::Queue(queue) => Name::from_pb(queue).map(Self::Queue),
        pb::subject::Subject::Job(job) => JobId::from_pb(job).map(Self::Job),
    };
    EventKind = Option<pb::event::Kind>, |kind| Some(match kind {
        Self::Start => pb::event::Kind::Start(pb::Done {}),
        Self::Reset => pb::event::Kind::Reset(pb::Done {}),
        Self::Job(change) => pb::event::Kind::Job(change.into_pb()),
    }), |pb| Ok(match pb.ok_or_else(missing)? {
        pb::event::Kind::Start(_) => Self::Start,
        pb::event::Kind::Reset(_) => Self::Reset,
        pb::event::Kind::Job(change) => Self::Job(Wire::from_pb(change)?),
    });
    RunId = u64, |id| id.0, |pb| required_id(pb).map(Self);
    Option<RunId> = String, |next| page_token(next), |pb| page_start(&pb);
    Option<ItemPosition> = String, |next| page_token(next), |pb| page_start(&pb);
    Box<Handover> = Box<pb::Handover>, |handover| Box::new((*handover).into_pb()), |pb| Handover::from_pb(*pb).map(Self::new);
    Box<CacheNote> = Box<pb::CacheNote>, |note| Box::new((*note).into_pb()), |pb| CacheNote::from_pb(*pb).map(Self::new);
    Box<StageInfo> = Box<pb::StageInfo>, |stage| Box::new((*stage).into_pb()), |pb| StageInfo::from_pb(*pb).map(Self::new);
    Box<PipelineSpec> = Option<pb::PipelineSpec>, |spec| (*spec).into_pb(), |pb| PipelineSpec::from_pb(pb).map(Self::new);
    Box<NewRun> = Option<pb::NewRun>, |run| Some((*run).into_pb()), |pb| NewRun::from_pb(pb.unwrap_or_default()).map(Self::new);
    StageJob = Option<pb::StageJob>, |job| Some(job.into_pb()), |pb| Self::from_pb(pb.unwrap_or_default());
    BlobSettings = Option<pb::BlobSettings>, |settings| Some(pb::BlobSettings {
        keep_ms: Some(settings.keep_ms), interval_ms: Some(settings.interval_ms), quota_bytes: settings.quota_bytes,
    }), |pb| {
        let pb = pb.unwrap_or_default();
        let keep_ms = pb.keep_ms.ok_or_else(|| Error::invalid("keep_ms: the field is missing; repeat its current value to keep it"))?;
        Ok(Self { keep_ms, interval_ms: pb.interval_ms.unwrap_or(Self::default().interval_ms), quota_bytes: pb.quota_bytes })
    };
    // The priority of a job. If absent, the default applies.
    u8 = Option<u32>, |priority| Some(priority.into()), |pb| {
        let priority = pb.unwrap_or(NewJob::PRIORITY_DEFAULT.into());
        let wrong = |_| Error::invalid(format!("{priority} is out of range; use 0 (first) to 15 (last)"));
        Self::try_from(priority).map_err(wrong)
    };
    Failure = pb::Fail, |failure| pb::Fail {
        error: failure.error.into_pb(),
        dead: !failure.retry,
        delay_ms: failure.delay_ms,
        exit_code: failure.exit_code,
        signal: failure.signal,
        log_tail: failure.log_tail.into_pb(),
        uncounted: failure.uncounted,
        log: failure.log.into_pb(),
    }, |pb| Ok(Self {
        error: pb.error.into(),
        retry: !pb.dead,
        delay_ms: pb.delay_ms,
        exit_code: pb.exit_code,
        signal: pb.signal,
        log_tail: pb.log_tail.into(),
        uncounted: pb.uncounted,
        log: read("log", pb.log)?,
    });
    Settlement = Option<Outcome>, |settlement| Some(match settlement {
        Self::Complete(completion) => Outcome::Complete(completion.into_pb()),
        Self::Fail(failure) => Outcome::Fail(failure.into_pb()),
        Self::Release => Outcome::Release(pb::Release {}),
    }), |pb| Ok(match pb.ok_or_else(missing)? {
        Outcome::Complete(complete) => Self::Complete(Wire::from_pb(complete)?),
        Outcome::Fail(fail) => Self::Fail(Wire::from_pb(fail)?),
        Outcome::Release(pb::Release {}) => Self::Release,
    });
    Error = pb::Error, |error| pb::Error {
        code: error.code.as_str().to_owned(),
        detail: error.detail,
        retry_after_ms: error.retry_after_ms,
        outcome: error.outcome.as_str().to_owned(),
    }, |pb| Ok(Self::received(&pb.code, &pb.outcome, pb.detail, pb.retry_after_ms));
    Settled = pb::SettleOutcome, |settled| pb::SettleOutcome { error: settled.err().into_pb() }, |pb| {
        pb.error.map_or(Ok(Ok(())), |error| Error::from_pb(error).map(Err))
    };
}

fn missing() -> Error {
    Error::invalid("the field is missing, but it is required")
}

fn required_id(pb: u64) -> Result<u64, Error> {
    ensure!(
        pb != 0,
        InvalidArgument,
        "the ID is missing; pass it as it was returned"
    );
    Ok(pb)
}

/// Returns the start of a page as an opaque text.
fn page_token<T: ToString>(next: Option<T>) -> String {
    next.map(|next| next.to_string()).unwrap_or_default()
}

/// Reads a page token. An empty text selects the first page.
fn page_start<T: FromStr>(token: &str) -> Result<Option<T>, Error> {
    if token.is_empty() {
        return Ok(None);
    }
    let wrong = |_| {
        let token: String = token.chars().take(64).collect();
        Error::invalid(format!(
            "{token:?} is not a page token of this list; pass the next_page_token of the previous page"
        ))
    };
    token.parse().map(Some).map_err(wrong)
}

impl<T: Wire<P>, P> Wire<Option<P>> for Option<T> {
    fn into_pb(self) -> Option<P> {
        self.map(T::into_pb)
    }
    fn from_pb(pb: Option<P>) -> Result<Self, Error> {
        pb.map(T::from_pb).transpose()
    }
}

impl<T: Wire<P>, P> Wire<Vec<P>> for Vec<T> {
    fn into_pb(self) -> Vec<P> {
        self.into_iter().map(T::into_pb).collect()
    }
    fn from_pb(pb: Vec<P>) -> Result<Self, Error> {
        let items = pb.into_iter().enumerate();
        items
            .map(|(i, item)| T::from_pb(item).map_err(|e| within(format_args!("[{i}]"), e)))
            .collect()
    }
}

impl<T, P> Wire<Vec<P>> for BTreeMap<String, T>
where
    (String, T): Wire<P>,
{
    fn into_pb(self) -> Vec<P> {
        self.into_iter().map(Wire::into_pb).collect()
    }
    fn from_pb(pb: Vec<P>) -> Result<Self, Error> {
        let (len, map) = (pb.len(), Self::from_iter(Vec::<(String, T)>::from_pb(pb)?));
        ensure!(
            map.len() == len,
            InvalidArgument,
            "a name occurs more than once; use each name once"
        );
        Ok(map)
    }
}

macro_rules! enums {
    ($($type:ident = $pb:ident { $($variant:ident)* } $(+ $default:ident)?)*) => {$(
        impl Wire<i32> for $type {
            fn into_pb(self) -> i32 {
                match self {
                    $(Self::$variant => pb::$pb::$variant.into(),)*
                }
            }
            fn from_pb(pb: i32) -> Result<Self, Error> {
                match pb::$pb::try_from(pb) {
                    $(Ok(pb::$pb::$variant) => Ok(Self::$variant),)*
                    $(Ok(pb::$pb::Unspecified) => Ok(Self::$default),)?
                    _ => Err(Error::invalid(format!("{pb} is not a {} that this version supports; use matching versions of client and server", stringify!($pb)))),
                }
            }
        }

        /// The protobuf value 0, `Unspecified`, is `None`.
        impl Wire<i32> for Option<$type> {
            fn into_pb(self) -> i32 {
                self.map_or(0, Wire::into_pb)
            }
            fn from_pb(pb: i32) -> Result<Self, Error> {
                (pb != 0).then(|| $type::from_pb(pb)).transpose()
            }
        }
    )*};
}

enums! {
    State = JobState { Ready Delayed Leased Completed Dead Cancelled Blocked }
    AttemptOutcome = AttemptOutcome { Completed Failed Lost Released Unclaimed Stalled Cancelled }
    OnDead = OnDead { Hold Join Cancel } + Hold
    BatchState = BatchState { Open Running Held Joining Completed Dead Cancelled }
    FolderState = FolderState { Used Unused Kept Due }
    Order = Order { Fifo Deadline } + Fifo
    Fairness = Fairness { None Weighted } + None
    WorkerState = WorkerState { Active Quarantined Probation }
    DedupeUntil = DedupeUntil { Begun Final }
    OnDeadDependency = OnDeadDependency { Wait Fail Run } + Wait
    Missed = Missed { One Skip All } + One
    Overlap = Overlap { Allow Hold Skip } + Allow
    StageKind = StageKind { Map Copier Filter Splitter Sharder Merger Join Reduce } + Map
    JoinBy = JoinBy { Input }
    CacheAction = CacheAction { Bypass Store Reuse Unpinned Restore } + Bypass
    RunState = RunState { Open Running Held Completed Cancelled }
    StageState = StageState { Waiting Running Held Completed Cancelled }
}

/// Declares the conversions of structs. An entry lists the fields that have the same name in protobuf, and then those with
/// another name, as `field = protobuf_name`. `+` adds a field that only protobuf has, and `-` one that it lacks.
macro_rules! messages {
    ($($type:ident = $pb:ident { $($same:ident)* $(, $field:ident = $as:ident)* } $(+ $extra:ident |$from:ident| $value:block)* $(- $local:ident = $absent:block)*)*) => {$(
        impl Wire<pb::$pb> for $type {
            fn into_pb(self) -> pb::$pb {
                pb::$pb {
                    $($extra: { let $from = &self; $value },)*
                    $($same: self.$same.into_pb(),)*
                    $($as: self.$field.into_pb(),)*
                }
            }
            fn from_pb(pb: pb::$pb) -> Result<Self, Error> {
                Ok(Self {
                    $($local: $absent,)*
                    $($same: read(stringify!($same), pb.$same)?,)*
                    $($field: read(stringify!($as), pb.$as)?,)*
                })
            }
        }
    )*};
}

messages! {
    Blob = Blob { uri sha256 size }
    BlobUsage = BlobUsage { files bytes unused_files unused_bytes deleted_files deleted_bytes }
    BlobStoreView = BlobStore { cluster_id settings usage states, measured = measured_ms }
    NewJob = NewJob {
        payload payload_is_json inputs priority dedupe_key max_attempts batch labels traceparent rules sharing,
        not_before = not_before_ms
    }
    Counts = Counts { ready delayed leased completed dead cancelled blocked }
    QueueView = Queue {
        name settings paused counts bytes oldest_age_ms waiting draining held_dead temporary_ms is_dead_letter_queue moved_to id,
        dead_removed_at = dead_removed_at_ms
    }
    Waiting = Waiting { rule detail jobs, since = since_ms }
    JobRules = JobRules { dedupe depends_on timeout_ms, deadline = deadline_ms }
    Sharing = Sharing { concurrency_key fairness_key weight requires idempotent }
    WorkerView = Worker { name provides used sessions jobs queues, started = started_ms, seen = seen_ms }
    WorkerJob = WorkerJob { job lease queue, started = started_ms }
    WorkerQueue = WorkerQueue { queue state reason running completed failed lost, since = since_ms, until = until_ms }
    Dependency = Dependency { id on_dead }
    Origin = Origin { job queue error }
    Redrive = Redrive { state label error_contains older_than_ms max rate to dry_run cause payload_contains origin to_origin }
    JobFilter = JobFilter { state label error_contains cause payload_contains origin }
    Cause = Cause { id text origin dead retrying dead_letters example example_error, first = first_ms, last = last_ms }
    QueueEvent = Event { position kind }
    JobChange = JobChange { job state attempts, at = at_ms }
    Schedule = Schedule { cron timezone queue job missed overlap paused }
    Tick = Tick { job, at = at_ms }
    ScheduleView = ScheduleStatus { name schedule last waiting, next = next_ms }
    Attempt = Attempt {
        number lease worker outcome error exit_code signal log_tail log speculative,
        started = started_ms, ended = ended_ms
    } + fencing_token |attempt| { attempt.lease.token().0 }
    Progress = ProgressReport { done total unit message }
    JobView = Job {
        id queue state job failures losses releases attempts progress result result_is_json outputs waiting
        dead_reason cancel_requested origin moved_to stage lost_values last_error attempt_count,
        enqueued = enqueued_ms, finished = finished_ms, ready_at = ready_at_ms, removed_at = removed_at_ms
    }
    BatchView = Batch {
        id key queue state on_dead expected counts skipped join join_queue eta_ms,
        created = created_ms, finished = finished_ms
    }
    ChildView = Child { index job state attempts result result_is_json outputs }
    LeaseRequest = LeaseRequest { queue worker session max lease_ms heartbeat provides temporary_ms } + wait_ms |_request| { 0 }
    Lease = Lease {
        id job queue attempt lease_ms payload payload_is_json inputs labels checkpoint traceparent joins batch stage timeout_ms
        last_attempt
    } + fencing_token |lease| { lease.id.token().0 }
    Completion = Complete { result result_is_json outputs log handover cache }
    CacheKey = CacheKey { item recipe }
    CacheNote = CacheNote { key action items files file_bytes }
    CacheLookup = CacheLookup { entry other_recipe evicted }
    PipelineSpec = PipelineSpec { name stages retention_ms free_intermediate_files edition cache_retention_ms cache_max_bytes }
    Stage = Stage {
        name kind from queue command http label values drop_exit_code routes shards group job emits
        publish by shell params files stored_files cache image resources bash keep_times
    } - cache_origin = { CacheOrigin::Definition }
    StageResources = StageResources { cpu memory gpu }
    StageJob = StageJob { priority max_attempts concurrency_key fairness_key weight requires idempotent timeout_ms }
    PipelineView = Pipeline { name version spec, created = created_ms }
    Item = Item { payload payload_is_json inputs labels }
    NewRun = NewRun { key items open fingerprint key_window_ms traceparent params from again absent_files environment retention_ms }
    RunEnvironment = RunEnvironment { scripts variables }
    Handover = Handover { drop routes }
    StageInfo = StageInfo { pipeline version run name kind path emitted drop_exit_code edition forced environment }
    RunView = Run {
        id pipeline version key state items open stages eta_ms revision fingerprint params absent_files environment,
        created = created_ms, finished = finished_ms, requested = requested_ms
    }
    StageView = StageStatus {
        name kind queue state items_in items_out dropped counts skipped dead_jobs per_second eta_ms cached mixed unpinned
        declined is_declined mixed_parts
    }
    ItemView = RunItem { stage path item }
    Settle = Settlement { lease session, settlement = outcome }
    Renewal = HeartbeatRequest { session number leases progress progress_only }
    Renewed = HeartbeatResponse { live ended cancelled }
    ClusterInfo = Info { cluster_id node_id leader ready reason term commit applied }
        + version |_info| { String::new() } + role |_info| { String::new() } + level |_info| { 0 }
}

/// Declares the conversions of messages that are required fields of other messages. Protobuf represents them as `Option`.
macro_rules! required {
    ($($type:ident = $pb:ident)*) => {$(
        impl Wire<Option<pb::$pb>> for $type {
            fn into_pb(self) -> Option<pb::$pb> {
                Some(self.into_pb())
            }
            fn from_pb(pb: Option<pb::$pb>) -> Result<Self, Error> {
                Self::from_pb(pb.ok_or_else(missing)?)
            }
        }
    )*};
}

required! { BlobUsage = BlobUsage NewJob = NewJob Counts = Counts Progress = ProgressReport Schedule = Schedule PipelineSpec = PipelineSpec Item = Item }
required! { Blob = Blob CacheKey = CacheKey }

/// Declares the conversion of `Settings`, as `protobuf_name = field`. An absent setting gets its default. The settings after
/// `with` are converted through `Wire`, which also handles their defaults.
macro_rules! settings {
    ($($as:ident = $($field:ident).+;)* + with $($own:ident = $($place:ident).+;)*) => {
        impl Wire<Option<pb::Settings>> for Settings {
            fn into_pb(self) -> Option<pb::Settings> {
                Some(pb::Settings {
                    $($as: Some(self.$($field).+),)*
                    $($own: self.$($place).+.into_pb(),)*
                })
            }
            fn from_pb(pb: Option<pb::Settings>) -> Result<Self, Error> {
                let (pb, mut settings) = (pb.unwrap_or_default(), Self::default());
                $(settings.$($field).+ = pb.$as.unwrap_or(settings.$($field).+);)*
                $(settings.$($place).+ = read(stringify!($own), pb.$own)?;)*
                Ok(settings)
            }
        }
    };
}

settings! {
    lease_ms = lease_ms;
    stall_ms = stall_ms;
    max_attempts = max_attempts;
    backoff_initial_ms = backoff.initial_ms;
    backoff_max_ms = backoff.max_ms;
    max_jobs = max_jobs;
    max_bytes = max_bytes;
    retention_completed_ms = retention_ms.completed;
    retention_dead_ms = retention_ms.dead;
    retention_cancelled_ms = retention_ms.cancelled;
    ageing_ms = ageing_ms;
    timeout_ms = timeout_ms;
    + with
    order = order;
    dead_letter = dead_letter;
    concurrency_max = concurrency.max;
    concurrency_per_key = concurrency.per_key;
    rate_per_second = rate.per_second;
    rate_burst = rate.burst;
    rate_per_key_per_second = rate.per_key.per_second;
    rate_per_key_burst = rate.per_key.burst;
    fairness = fairness;
    max_jobs_per_key = max_jobs_per_key;
    max_bytes_per_key = max_bytes_per_key;
    quarantine = quarantine;
    speculation = speculation;
    dead_retention_ms = dead_retention_ms;
}

macro_rules! pairs {
    ($(($first:ty, $second:ty) = $pb:ident { $one:ident, $two:ident })*) => {$(
        impl Wire<pb::$pb> for ($first, $second) {
            fn into_pb(self) -> pb::$pb {
                pb::$pb { $one: self.0.into_pb(), $two: self.1.into_pb() }
            }
            fn from_pb(pb: pb::$pb) -> Result<Self, Error> {
                Ok((read(stringify!($one), pb.$one)?, read(stringify!($two), pb.$two)?))
            }
        }
    )*};
}

pairs! {
    (Arc<str>, Arc<str>) = Label { key, value }
    (BatchId, u32) = Place { batch, index }
    (Name, NewJob) = Join { queue, job }
    (String, String) = Param { name, value }
    (String, BTreeMap<String, String>) = StageScripts { stage, hashes }
    (String, Blob) = StoredFile { path, content }
    (String, Name) = Route { name, stage }
    (LeaseId, Progress) = LeaseProgress { lease, progress }
    (SessionId, Vec<Lease>) = LeaseResponse { session, leases }
}

macro_rules! requests {
    (commands { $($command:tt)* } queries { $($query:tt)* }) => {
        requests! { @ Command $($command)* }
        requests! { @ Query $($query)* }
    };
    (@ $enum:ident $($method:ident $request:ident $response:ident =
        $variant:ident { $($field:ident $(= $as:ident)?),* } $([$($calls:tt)*])?;)*) => {$(
        requests! { @ $enum $request $variant $([$field $($as)? $field])* }
    )*};
    // The second word in each pair of brackets is the name of the field in the request.
    (@ $enum:ident $request:ident $variant:ident $([$field:ident $as:ident $($_unused:ident)?])*) => {
        impl TryFrom<$enum> for pb::$request {
            type Error = Error;
            fn try_from(request: $enum) -> Result<Self, Error> {
                match request {
                    $enum::$variant { $($field,)* } => Ok(Self {
                        $($as: $field.into_pb(),)*
                    }),
                    _ => Err(unexpected_reply()),
                }
            }
        }

        impl TryFrom<pb::$request> for $enum {
            type Error = Error;
            fn try_from(pb: pb::$request) -> Result<Self, Error> {
                Ok(Self::$variant {
                    $($field: read(stringify!($as), pb.$as)?,)*
                })
            }
        }
    };
}

methods!(requests);

/// Converts the content of a reply to a response message, and back in the client.
macro_rules! responses {
    ($($pb:ident $pattern:pat => $response:expr, $enum:ident |$message:ident| $reply:expr;)*) => {$(
        impl TryFrom<$enum> for pb::$pb {
            type Error = Error;
            fn try_from(reply: $enum) -> Result<Self, Error> {
                match reply {
                    $pattern => Ok($response),
                    _ => Err(unexpected_reply()),
                }
            }
        }

        impl TryFrom<pb::$pb> for $enum {
            type Error = Error;
            fn try_from($message: pb::$pb) -> Result<Self, Error> {
                Ok($reply)
            }
        }
    )*};
}

responses! {
    Done Reply::Done => pb::Done {}, Reply |_done| Self::Done;
    CountResponse Reply::Count(count) => pb::CountResponse { count }, Reply |r| Self::Count(r.count);
    EnqueueResponse Reply::Enqueued(jobs) => enqueued_into_pb(jobs), Reply |r| enqueued_from_pb(r)?;
    SettleResponse Reply::Settled { outcomes, leased } => pb::SettleResponse {
        outcomes: outcomes.into_pb(),
        leased: leased.into_pb(),
    }, Reply |r| Self::Settled {
        outcomes: read("outcomes", r.outcomes)?,
        leased: read("leased", r.leased)?,
    };
    OpenSessionResponse Reply::Session(session) => pb::OpenSessionResponse { session: session.0 },
        Reply |r| Self::Session(SessionId(r.session));
    CreateBatchResponse Reply::Batch(batch, existing) => pb::CreateBatchResponse { batch: batch.0, existing },
        Reply |r| Self::Batch(read("batch", r.batch)?, r.existing);
    KeptResponse Reply::LeaseUpdated { cancel_requested, lease_ms } => pb::KeptResponse { cancel_requested, lease_ms },
        Reply |r| Self::LeaseUpdated { cancel_requested: r.cancel_requested, lease_ms: r.lease_ms };
    RedriveQueueResponse Reply::Redriven(count, next) => pb::RedriveQueueResponse { count, next_page_token: next.into_pb() },
        Reply |r| Self::Redriven(r.count, read("next_page_token", r.next_page_token)?);
    ListEventsResponse Answer::Events(items, next) => pb::ListEventsResponse { items: items.into_pb(), position: next.into_pb() },
        Answer |r| Self::Events(read("items", r.items)?, read("position", r.position)?);
    ListCausesResponse Answer::Causes(causes, next) => pb::ListCausesResponse {
        items: causes.items.into_pb(),
        other_jobs: causes.other_jobs,
        next_page_token: next.into_pb(),
    }, Answer |r| Self::Causes(
        Causes { items: read("items", r.items)?, other_jobs: r.other_jobs },
        read("next_page_token", r.next_page_token)?,
    );
    ScheduleStatus Answer::Schedule(view) => (*view).into_pb(), Answer |r| Self::Schedule(Box::new(Wire::from_pb(r)?));
    StartRunResponse Reply::Run(run, existing) => pb::StartRunResponse { run: run.0, existing },
        Reply |r| Self::Run(read("run", r.run)?, r.existing);
    Pipeline Answer::Pipeline(view) => (*view).into_pb(), Answer |r| Self::Pipeline(Box::new(Wire::from_pb(r)?));
    Run Answer::Run(view) => (*view).into_pb(), Answer |r| Self::Run(Box::new(Wire::from_pb(r)?));
    CollectBlobsResponse Reply::Folders(states) => pb::CollectBlobsResponse { states: states.into_pb() },
        Reply |r| Self::Folders(read("states", r.states)?);
    BlobStore Answer::BlobStore(view) => (*view).into_pb(), Answer |r| Self::BlobStore(Box::new(Wire::from_pb(r)?));
    CacheLookup Answer::CacheEntry(found) => (*found).into_pb(), Answer |r| Self::CacheEntry(Box::new(Wire::from_pb(r)?));
    WaitForWorkResponse Answer::ReadyQueues(queues) => pb::WaitForWorkResponse { queues: queues.into_pb() },
        Answer |r| Self::ReadyQueues(read("queues", r.queues)?);
    Worker Answer::Worker(view) => (*view).into_pb(), Answer |r| Self::Worker(Box::new(Wire::from_pb(r)?));
    Queue Answer::Queue(queue) => (*queue).into_pb(), Answer |r| Self::Queue(Box::new(Wire::from_pb(r)?));
    Job Answer::Job(job) => (*job).into_pb(), Answer |r| Self::Job(Box::new(Wire::from_pb(r)?));
    Batch Answer::Batch(batch) => (*batch).into_pb(), Answer |r| Self::Batch(Box::new(Wire::from_pb(r)?));
}

macro_rules! pages {
    ($($variant:ident $pb:ident)*) => { responses! {$(
        $pb Answer::$variant(items, next) => pb::$pb { items: items.into_pb(), next_page_token: next.into_pb() },
            Answer |r| Self::$variant(read("items", r.items)?, read("next_page_token", r.next_page_token)?);
    )*} };
}

pages! {
    Queues ListQueuesResponse Jobs ListJobsResponse Batches ListBatchesResponse BatchResults BatchResultsResponse
    Schedules ListSchedulesResponse Workers ListWorkersResponse
    Pipelines ListPipelinesResponse Runs ListRunsResponse Items ListItemsResponse
}

fn enqueued_into_pb(jobs: Vec<(JobId, bool)>) -> pb::EnqueueResponse {
    let duplicates = (0..).zip(&jobs).filter(|(_, (_, duplicate))| *duplicate);
    pb::EnqueueResponse {
        duplicates: duplicates.map(|(position, _)| position).collect(),
        ids: jobs.into_iter().map(|(job, _)| job.0).collect(),
    }
}

fn enqueued_from_pb(response: pb::EnqueueResponse) -> Result<Reply, Error> {
    let ids = response.ids.into_iter();
    let mut jobs: Vec<_> = ids.map(|id| (JobId(id), false)).collect();
    for position in response.duplicates {
        let position = usize::try_from(position).unwrap_or(usize::MAX);
        jobs.get_mut(position).ok_or_else(unexpected_reply)?.1 = true;
    }
    Ok(Reply::Enqueued(jobs))
}

#[cfg(test)]
mod tests;
