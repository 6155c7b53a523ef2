//! KEDA's external scaler, which reports the *depth* of a queue: the number of jobs that run or could start now. KEDA divides it
//! by the slots of a worker.

use super::Answers;
use crate::api::Api;
use crate::check::range;
use crate::machine::limits;
use crate::service::RequestContext;
use futures::{StreamExt as _, stream};
use quorate_core::access::Role;
use quorate_core::error::{Code, Error};
use quorate_core::runtime::api::grpc_caller;
use quorate_core::types::Name;
use quorate_proto::scaler as pb;
use quorate_proto::scaler::external_scaler_server::ExternalScaler;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

/// Maximum size of a request, which contains only the metadata of a trigger.
pub(super) const MESSAGE_BYTES_MAX: usize = 16 << 10;

/// The time between two queries of a stream. It is short compared with the start of a pod.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The limit on open streams, which bounds the rate of their queries.
const STREAMS_MAX: usize = 2_000;

/// The keys of a trigger that KEDA itself uses. It sends them with the others.
const KEDA_KEYS: [&str; 4] = ["scalerAddress", "enableTLS", "unsafeSsl", "tlsCertFile"];

pub(super) struct Scaler {
    api: Api,
    streams: Arc<Semaphore>,
}

/// The trigger of a scaled object, and the caller that asks for it.
struct Trigger {
    api: Api,
    caller: RequestContext,
    queue: Name,
    slots: u32,
}

impl Scaler {
    pub(super) fn new(api: Api) -> Self {
        let streams = Arc::new(Semaphore::new(STREAMS_MAX));
        Self { api, streams }
    }

    fn trigger(
        &self,
        caller: RequestContext,
        object: pb::ScaledObjectRef,
    ) -> Result<Trigger, Error> {
        let mut metadata = object.scaler_metadata;
        let (queue, slots) = (metadata.remove("queue"), metadata.remove("slots"));
        if let Some(key) = metadata
            .keys()
            .find(|key| !KEDA_KEYS.contains(&key.as_str()))
        {
            return Err(Error::invalid(format!(
                "the metadata of the trigger has the unknown key {key:?}; use queue and slots"
            )));
        }
        let queue = queue.ok_or_else(|| {
            Error::invalid("queue is missing; add it to the metadata of the trigger")
        })?;
        let queue = Name::new(&queue).map_err(|error| Error::invalid(format!("queue: {error}")))?;
        let slots = slots.map_or(Ok(1), |text| text.parse::<u32>());
        let slots =
            slots.map_err(|_| Error::invalid("slots: use a whole number, such as \"4\""))?;
        range("slots", slots, 1..=limits::LEASES_PER_RENEWAL_MAX as u32)?;
        Ok(Trigger {
            api: self.api.clone(),
            caller,
            queue,
            slots,
        })
    }
}

impl Trigger {
    fn metric_name(&self) -> String {
        format!("quorate-{}", self.queue)
    }

    /// Returns the depth of the queue. A queue that does not exist yet has no jobs.
    async fn depth(&self) -> Result<u64, Error> {
        let name = self.queue.clone();
        let queue = self.api.queue_if_exists(&self.caller, name).await?;
        Ok(queue.map_or(0, |it| it.counts.depth(it.paused, &it.settings)))
    }

    /// Waits until an active queue becomes inactive, or the reverse. Returns false if the server stops first.
    async fn changes_from(&self, was_active: bool) -> Result<bool, Error> {
        loop {
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                () = self.api.drain.cancelled() => return Ok(false),
            }
            if (self.depth().await? > 0) != was_active {
                return Ok(true);
            }
        }
    }
}

#[tonic::async_trait]
impl ExternalScaler for Scaler {
    type StreamIsActiveStream = Answers<pb::IsActiveResponse>;

    /// Needs no quorum. Without this response, KEDA cannot create its autoscaler, and so cannot apply its `fallback` number of
    /// replicas while the cluster is down.
    async fn get_metric_spec(
        &self,
        request: Request<pb::ScaledObjectRef>,
    ) -> Result<Response<pb::GetMetricSpecResponse>, Status> {
        let trigger = self.trigger(grpc_caller(&request)?, request.into_inner())?;
        let (caller, queue) = (&trigger.caller, &trigger.queue);
        caller.require("get_queue", Role::Reader, queue.into())?;
        let metric_specs = vec![pb::MetricSpec {
            metric_name: trigger.metric_name(),
            target_size: trigger.slots.into(),
            target_size_float: trigger.slots.into(),
        }];
        Ok(Response::new(pb::GetMetricSpecResponse { metric_specs }))
    }

    async fn get_metrics(
        &self,
        request: Request<pb::GetMetricsRequest>,
    ) -> Result<Response<pb::GetMetricsResponse>, Status> {
        let caller = grpc_caller(&request)?;
        // A trigger has only one metric, so its name selects nothing.
        let object = request.into_inner().scaled_object_ref;
        let trigger = self.trigger(caller, object.unwrap_or_default())?;
        let depth = trigger.depth().await?;
        let metric_values = vec![pb::MetricValue {
            metric_name: trigger.metric_name(),
            metric_value: i64::try_from(depth).unwrap_or(i64::MAX),
            metric_value_float: depth as f64,
        }];
        Ok(Response::new(pb::GetMetricsResponse { metric_values }))
    }

    async fn is_active(
        &self,
        request: Request<pb::ScaledObjectRef>,
    ) -> Result<Response<pb::IsActiveResponse>, Status> {
        let trigger = self.trigger(grpc_caller(&request)?, request.into_inner())?;
        let result = trigger.depth().await? > 0;
        Ok(Response::new(pb::IsActiveResponse { result }))
    }

    async fn stream_is_active(
        &self,
        request: Request<pb::ScaledObjectRef>,
    ) -> Result<Response<Self::StreamIsActiveStream>, Status> {
        let trigger = self.trigger(grpc_caller(&request)?, request.into_inner())?;
        let first = trigger.depth().await? > 0;
        let permit = Arc::clone(&self.streams).try_acquire_owned().map_err(|_| {
            let detail = format!("this server already has {STREAMS_MAX} streams; use the trigger type external, which polls");
            Error::new(Code::OverQuota, detail)
        })?;
        let changes = stream::try_unfold(
            (trigger, first, permit),
            |(trigger, last, permit)| async move {
                let has_changed = trigger.changes_from(last).await?;
                Ok::<_, Status>(has_changed.then_some((!last, (trigger, !last, permit))))
            },
        );
        let results = stream::iter([Ok(first)]).chain(changes);
        let responses = results.map(|result| Ok(pb::IsActiveResponse { result: result? }));
        Ok(Response::new(responses.boxed()))
    }
}
