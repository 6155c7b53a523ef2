//! The calls of `quorate.queue.v1.Queues`.

use super::{Answers, enqueue, requests};
use crate::api::{Api, trace};
use crate::check::within;
use crate::machine::{
    Answer, Command, JobFilter, LeaseRequest, Query, Renewal, Reply, unexpected_reply,
};
use crate::methods::methods;
use crate::queue::JobSelection;
use crate::service::{QueueService as _, RequestContext};
use crate::wire::{Wire, read};
use crate::worker::work_stream;
use futures::{StreamExt as _, TryStreamExt as _};
use prost::Message;
use quorate_core::error::Error;
use quorate_core::runtime::ProcessRole;
use quorate_core::runtime::api::{grpc_caller, grpc_mutation, header};
use quorate_core::types::Name;
use quorate_proto::queue as pb;
use quorate_proto::queue::queues_server;
use std::sync::Arc;
use tonic::{Request, Response, Status, Streaming};

pub(super) struct Queues(pub(super) Api);

type Answered<T> = Result<Response<T>, Status>;

impl Queues {
    /// Returns the caller of a request that changes something. `method` scopes its idempotency key.
    fn mutation<R: Message>(
        &self,
        request: &Request<R>,
        method: &str,
    ) -> Result<RequestContext, Error> {
        let mut caller = grpc_mutation(request, method)?;
        Api::apply_key_ttl(&mut caller, request.metadata().as_ref())?;
        Ok(caller)
    }

    /// Executes a command.
    async fn command<R, T>(&self, method: &str, request: Request<R>) -> Answered<T>
    where
        R: Message,
        Command: TryFrom<R, Error = Error>,
        T: TryFrom<Reply, Error = Error>,
    {
        let caller = self.mutation(&request, method)?;
        let context = header(request.metadata().as_ref(), "traceparent")?.map(Arc::from);
        let mut command = Command::try_from(request.into_inner())?;
        trace(&mut command, context.as_ref());
        let reply = self.0.execute(&caller, command).await?;
        Ok(Response::new(reply.try_into()?))
    }

    /// Executes a query.
    async fn query<R, T>(&self, request: Request<R>) -> Answered<T>
    where
        Query: TryFrom<R, Error = Error>,
        T: TryFrom<Answer, Error = Error>,
    {
        let caller = grpc_caller(&request)?;
        let query = Query::try_from(request.into_inner())?;
        let answer = self.0.query(&caller, query).await?;
        Ok(Response::new(answer.try_into()?))
    }
}

/// Reads a request for work, and how long it waits.
fn lease_request(message: pb::LeaseRequest) -> Result<(LeaseRequest, u64), Error> {
    let wait_ms = message.wait_ms;
    let request = LeaseRequest::from_pb(message)?;
    let max = request.max.max(request.temporary_ms.is_none().into());
    Ok((LeaseRequest { max, ..request }, wait_ms))
}

/// Reads a request to cancel jobs: their queue and their filters.
fn job_selection(message: pb::CancelJobsRequest) -> Result<(Name, JobSelection), Error> {
    let filter = JobFilter {
        state: read("state", message.state)?,
        label: read("label", message.label)?,
        error_contains: read("error_contains", message.error_contains)?,
        cause: read("cause", message.cause)?,
        payload_contains: read("payload_contains", message.payload_contains)?,
        origin: read("origin", message.origin)?,
    };
    let selection = JobSelection {
        after: read("page_token", message.page_token)?,
        through: read("through", message.through)?,
        dry_run: message.dry_run,
        ..JobSelection::of_request(filter)
    };
    Ok((read("queue", message.queue)?, selection))
}

macro_rules! server {
    (
        commands { $($command:ident $request:ident $response:ident = $c:ident $of:tt $calls:tt;)* }
        queries { $($query:ident $question:ident $answer:ident = $q:ident $about:tt;)* }
    ) => {
        #[tonic::async_trait]
        impl queues_server::Queues for Queues {
            $(async fn $command(&self, request: Request<pb::$request>) -> Answered<pb::$response> {
                self.command(stringify!($command), request).await
            })*

            $(async fn $query(&self, request: Request<pb::$question>) -> Answered<pb::$answer> {
                self.query(request).await
            })*

            async fn get_info(&self, _: Request<pb::GetInfoRequest>) -> Answered<pb::Info> {
                let info = self.0.service.cluster().await?;
                // A sidecar returns the state of one of its servers, but is not a node itself.
                let node_id = if self.0.role == ProcessRole::Sidecar { 0 } else { info.node_id };
                Ok(Response::new(pb::Info {
                    version: self.0.version.to_owned(),
                    role: self.0.role.name().to_owned(),
                    node_id,
                    level: self.0.service.known_level().into(),
                    ..info.into_pb()
                }))
            }

            async fn open_stream(
                &self,
                request: Request<pb::OpenStreamRequest>,
            ) -> Answered<pb::OpenStreamResponse> {
                let caller = grpc_caller(&request)?;
                let queue = read("queue", request.into_inner().queue)?;
                let stream = self.0.service.open_stream(&caller, queue).await?;
                Ok(Response::new(pb::OpenStreamResponse { stream }))
            }

            async fn cancel_jobs(&self, request: Request<pb::CancelJobsRequest>) -> Answered<pb::CancelJobsResponse> {
                let caller = self.mutation(&request, "cancel_jobs")?;
                let (queue, selection) = job_selection(request.into_inner())?;
                let cancelled = self.0.cancel_jobs(&caller, &queue, selection).await?;
                Ok(Response::new(pb::CancelJobsResponse {
                    count: cancelled.count,
                    last_job_id: cancelled.last.into_pb(),
                    next_page_token: cancelled.next.into_pb(),
                }))
            }

            async fn lease(&self, request: Request<pb::LeaseRequest>) -> Answered<pb::LeaseResponse> {
                let caller = self.mutation(&request, "lease")?;
                let (request, wait_ms) = lease_request(request.into_inner())?;
                let (_, leased) = self.0.settle(&caller, Vec::new(), Some(request), wait_ms).await?;
                Ok(Response::new(leased.ok_or_else(unexpected_reply)?.into_pb()))
            }

            async fn settle(&self, request: Request<pb::SettleRequest>) -> Answered<pb::SettleResponse> {
                let caller = self.mutation(&request, "settle")?;
                let message = request.into_inner();
                let then = message.then.map(lease_request).transpose();
                let (then, wait_ms) = then.map_err(|e| within("then", e))?.unzip();
                let settle = read("settle", message.settle)?;
                let wait_ms = wait_ms.unwrap_or_default();
                let (outcomes, leased) = self.0.settle(&caller, settle, then, wait_ms).await?;
                Ok(Response::new(pb::SettleResponse {
                    outcomes: outcomes.into_pb(),
                    leased: leased.into_pb(),
                }))
            }

            async fn heartbeat(
                &self,
                request: Request<pb::HeartbeatRequest>,
            ) -> Answered<pb::HeartbeatResponse> {
                let caller = grpc_caller(&request)?;
                let renewal = Renewal::from_pb(request.into_inner())?;
                let renewed = self.0.service.renew(&caller, renewal).await?;
                Ok(Response::new(renewed.into_pb()))
            }

            type EnqueueStreamStream = Answers<pb::EnqueueStreamResponse>;

            async fn enqueue_stream(
                &self,
                request: Request<Streaming<pb::EnqueueStreamRequest>>,
            ) -> Answered<Self::EnqueueStreamStream> {
                let caller = grpc_caller(&request)?;
                let context = header(request.metadata().as_ref(), "traceparent")?.map(Arc::from);
                let requests = requests(&self.0, request);
                let responses = enqueue::stream(self.0.clone(), caller, context, requests);
                Ok(Response::new(responses))
            }

            type WatchEventsStream = Answers<pb::Event>;

            async fn watch_events(&self, request: Request<pb::WatchEventsRequest>) -> Answered<Self::WatchEventsStream> {
                // The gRPC timeout applies to the whole stream, so each query uses the default timeout instead.
                let caller = RequestContext { timeout: RequestContext::default().timeout, ..grpc_caller(&request)? };
                let pb::WatchEventsRequest { subject, after } = request.into_inner();
                let events = self.0.events(caller, read("subject", subject)?, read("after", after)?).await?;
                Ok(Response::new(events.map_ok(Wire::into_pb).map_err(Status::from).boxed()))
            }

            type WorkStream = Answers<pb::WorkResponse>;

            async fn work(
                &self,
                request: Request<Streaming<pb::WorkRequest>>,
            ) -> Answered<Self::WorkStream> {
                let caller = grpc_caller(&request)?;
                let requests = requests(&self.0, request);
                let responses = work_stream::serve(self.0.service.clone(), caller, requests);
                Ok(Response::new(responses.map_err(Status::from).boxed()))
            }
        }
    };
}

methods!(server);
