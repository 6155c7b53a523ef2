//! Runs a job by sending a POST request to an endpoint of the application.
//!
//! The body of the request is the payload, and its headers contain the metadata. The status of the response decides the outcome:
//!
//! - 2xx completes the job, with the body as the result.
//! - 429 and 503 return the job to the queue, with a delay of `Retry-After` seconds if given. The job also returns if the
//!   application does not accept the connection, or does not read the request.
//! - Any other 4xx makes the job dead.
//! - Everything else is a failed attempt, except a connection that breaks while the agent shuts down.
//!
//! The URL is part of the agent's configuration. Neither a job nor a redirect can name another one.

mod address;
mod call;
mod connection;
mod files;
mod monitor;
mod request;
mod response;
mod throttle;

pub(super) use monitor::{Throttled, monitor};

use super::cache::entry::Recorder;
use super::emit::Outbox;
use super::workdir::job_variables;
use super::{Config, StartError};
use address::Address;
use call::Call;
use connection::Connections;
use hyper::StatusCode;
use quorate_core::lock;
use quorate_core::token::BearerToken;
use quorate_work_queue::machine::{Completion, Failure, Lease, Settlement};
use quorate_work_queue::{Context, Queue};
use response::{Body, CallError};
use std::io;
use std::sync::{Arc, Mutex, Once};
use throttle::{DelayChange, REFUSALS_MAX, Throttle};
use tokio::time::Instant;

/// A valid endpoint, with what the agent knows about its state.
pub(crate) struct Endpoint {
    address: Address,
    config: Config,
    token: Option<BearerToken>,
    connections: Connections,
    throttle: Arc<Mutex<Throttle>>,
    /// The warning that the application does not get the files of its jobs.
    files_warning: Once,
}

impl Endpoint {
    pub(crate) fn new(url: &str, config: &Config) -> Result<Self, StartError> {
        let address = Address::parse(url)?;
        let token = config.endpoint.token_file.as_deref().map(BearerToken::open);
        Ok(Self {
            token: token.transpose()?,
            connections: Connections::new(address.clone()),
            address,
            config: config.clone(),
            throttle: Arc::default(),
            files_warning: Once::new(),
        })
    }

    /// Runs one job without a directory.
    pub(super) async fn run(
        &self,
        queue: &Queue,
        lease: &Lease,
        context: &Context,
        recorder: Option<&Recorder>,
    ) -> Result<Settlement, Failure> {
        if !lease.inputs.is_empty() || lease.joins.is_some() {
            self.files_warning.call_once(|| {
                tracing::warn!(queue = %lease.queue, "the endpoint gets only references to the inputs of its jobs; for their files, add --http-files");
            });
        }
        let mut call = Call::new(self, lease, context);
        let exchange = Box::pin(self.exchange(&mut call, queue, lease, context, recorder));
        let responded = tokio::select! {
            completion = exchange => Some(completion),
            () = context.cancelled() => None,
        };
        match responded {
            Some(Ok(completion)) => Ok(Settlement::Complete(completion)),
            Some(Err(error)) => error.settle(context).await,
            None => {
                call.stop().await;
                Ok(Settlement::Release)
            }
        }
    }

    async fn exchange(
        &self,
        call: &mut Call<'_>,
        queue: &Queue,
        lease: &Lease,
        context: &Context,
        recorder: Option<&Recorder>,
    ) -> Result<Completion, CallError> {
        let request = self.request(queue, lease, job_variables(lease)).await?;
        let response = call.send(request).await?;
        if let Some(stage) = lease.stage.as_ref().filter(|stage| stage.kind.emits()) {
            let outbox = Outbox::new(context, stage.emitted, recorder);
            if response::has_lines(&response) {
                let completion = response::emit(response.into_body(), outbox).await?;
                call.finish();
                return Ok(completion);
            }
            outbox.finish()?;
        }
        let body = Body::read(response).await?;
        call.finish();
        let mut completion = Completion {
            handover: body.decision(lease.stage.as_deref())?.boxed(),
            ..Completion::default()
        };
        body.add_to(queue, &mut completion).await?;
        Ok(completion)
    }

    fn describe_unreachable(&self, error: &io::Error) -> String {
        // The error of a TLS handshake contains its own remedy.
        let question = match error.kind() {
            io::ErrorKind::InvalidData => "",
            _ => "; is the application running?",
        };
        format!("{} is unreachable: {error}{question}", self.address)
    }

    /// Notes whether a connection has reached the application, or why not.
    fn note_connection(&self, unreachable: Option<String>) {
        if lock(&self.throttle).checked(unreachable.clone(), Instant::now()) {
            match unreachable {
                Some(reason) => tracing::warn!("{reason}"),
                None => tracing::info!("{} accepts connections", self.address),
            }
        }
    }

    /// Notes a response. It has a remedy if its cause is probably the configuration, and not the job.
    fn note_response(&self, status: StatusCode, remedy: Option<String>) {
        let address = &self.address;
        let is_refusal = remedy.is_some() && !self.config.endpoint.no_backoff;
        let change = lock(&self.throttle).responded(is_refusal, Instant::now());
        match change {
            Some(DelayChange::Grown(delay)) => tracing::warn!(
                "{address} has refused at least {REFUSALS_MAX} jobs in a row, the last one with {status}; the worker takes one job in \
                 {} s; {}, or add --http-no-backoff if the jobs are at fault",
                delay.as_secs(),
                remedy.unwrap_or_default(),
            ),
            Some(DelayChange::Ended) => {
                tracing::info!("{address} has returned {status}; the worker uses all slots again");
            }
            None => {}
        }
    }
}
