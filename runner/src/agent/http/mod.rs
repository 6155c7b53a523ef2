//! Runs a job by sending a POST request to an endpoint of the application.
//!
//! The body of the request is the payload, and its headers contain the metadata. The status of the response decides the outcome:
//!
//! - 2xx completes the job, with the body as the result, unless the body may be incomplete.
//! - 429 and 503 return the job to the queue, with the delay of `Retry-After` if given. The job also returns if the application
//!   does not accept the connection, does not read the request, or *refuses* it with a status such as 401 or 404.
//! - Any other 4xx makes the job dead.
//! - Everything else is a failed attempt, except a connection that breaks while the agent shuts down.
//!
//! The URL is part of the agent's configuration. Neither a job nor a redirect can name another one.

mod address;
mod call;
mod connection;
mod files;
mod monitor;
mod rejection;
mod request;
mod response;
mod throttle;

pub(super) use monitor::{Throttled, monitor};

use super::cache::KeyedJob;
use super::emit::{Emission, Outbox};
use super::workdir::job_variables;
use super::{Config, StartError};
use address::Address;
use call::Call;
use connection::Connections;
use quorate_core::lock;
use quorate_core::token::BearerToken;
use quorate_work_queue::machine::{Completion, Failure, Lease, Settlement};
use quorate_work_queue::{Context, Queue};
use response::CallError;
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use throttle::{Change, REFUSALS_MAX, Throttle, Verdict};
use tokio::time::Instant;

/// A valid endpoint, with what the agent knows about its state.
pub(crate) struct Endpoint {
    address: Address,
    config: Config,
    token: Option<BearerToken>,
    connections: Connections,
    throttle: Arc<Mutex<Throttle>>,
    /// Whether a response without framing has had a body. An empty one is then the sign of a crash.
    sends_unframed_content: AtomicBool,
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
            sends_unframed_content: AtomicBool::new(false),
        })
    }

    /// Runs one job without a directory.
    pub(super) async fn run(
        &self,
        queue: &Queue,
        lease: &Lease,
        context: &Context,
        keyed: Option<&KeyedJob>,
    ) -> Result<Settlement, Failure> {
        let mut call = Call::new(self, lease, context);
        let exchange = Box::pin(self.exchange(&mut call, queue, lease, context, keyed));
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
        keyed: Option<&KeyedJob>,
    ) -> Result<Completion, CallError> {
        let request = self.request(queue, lease, job_variables(lease)).await?;
        let response = call.send(request).await?;
        let emission = Emission::of(lease, keyed);
        if let Some(stage) = lease.stage.as_ref().filter(|stage| stage.kind.emits()) {
            let recorder = keyed.and_then(|job| job.recorder.as_ref());
            let outbox = Outbox::new(context, stage.emitted, recorder);
            if response::has_lines(&response) {
                let completion = response::emit(call.lines(response)?, outbox).await?;
                call.finish();
                return Ok(completion);
            }
            outbox.finish()?;
        }
        let body = call.body(response).await?;
        body.check_as_only_output(lease.stage.as_deref(), emission)?;
        let mut completion = Completion {
            handover: body.decision(lease.stage.as_deref())?.boxed(),
            ..Completion::default()
        };
        body.add_to(queue, &mut completion).await?;
        Ok(completion)
    }

    /// Whether the agent belongs to a local run, whose options cannot change while it waits.
    fn is_of_local_run(&self) -> bool {
        self.config.local_files.is_some()
    }

    /// Returns the secrets that a request contains.
    fn secrets(&self) -> Vec<String> {
        let authorization = self.authorization();
        let credentials = authorization.as_ref().and_then(|value| {
            let (_scheme, credentials) = value.to_str().ok()?.split_once(' ')?;
            Some(credentials.to_owned())
        });
        let of_url = self.address.secrets.iter().cloned();
        credentials.into_iter().chain(of_url).collect()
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

    /// Notes a response. `problem` has the cause and the remedy, unless the response is regular.
    fn note_response(&self, mut verdict: Verdict, problem: &str) {
        if verdict == Verdict::Suspect && self.config.endpoint.no_backoff {
            verdict = Verdict::Regular;
        }
        let address = &self.address;
        let change = lock(&self.throttle).responded(verdict, problem, Instant::now());
        match change {
            Some(Change::FirstRefusal) => {
                tracing::warn!(
                    "{address} has refused a job, which returns to the queue: {problem}"
                );
            }
            Some(Change::DelayGrown(delay)) => tracing::warn!(
                "{address} has failed for at least {REFUSALS_MAX} jobs in a row, so the worker takes one job in {} s: {problem}",
                delay.as_secs(),
            ),
            Some(Change::DelayEnded) => {
                tracing::info!("{address} accepts jobs; the worker uses all slots again");
            }
            None => {}
        }
    }
}
