//! The Rust client as users have it: a producer and a worker for each connection. The worker completes jobs at once.

use super::ledger::Ledger;
use super::transport::{Failed, Lane, Transport};
use super::{QUEUE, WorkQueue, body, sharing};
use crate::Latency;
use async_trait::async_trait;
use quorate_core::error::{Code, Error, Kind};
use quorate_core::lock;
use quorate_work_queue::jobs::Producer;
use quorate_work_queue::machine::{
    Completion, Lease, LeaseId, NewJob, Resources, Settlement, Sharing,
};
use quorate_work_queue::{Context, Handler, Queue, Worker};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// All connections of a load.
pub(super) struct RustClient {
    connections: Vec<(Queue, Producer)>,
    payload: usize,
    inflight: usize,
    /// The options that the jobs get in turn, and the resources of the workers.
    sharing: Vec<Arc<Sharing>>,
    provides: Resources,
}

impl RustClient {
    /// Creates the connections, which start at different nodes.
    pub(super) fn new(addresses: &[SocketAddr], options: &WorkQueue) -> Result<Self, Error> {
        let connect = |connection: u32| {
            let mut servers: Vec<String> = addresses.iter().map(ToString::to_string).collect();
            servers.rotate_left(connection as usize % addresses.len());
            let queue = Queue::connect(&servers.join(","))?;
            let producer = queue
                .clone()
                .timeout(Duration::from_secs(30))
                .producer(QUEUE)?;
            Ok((queue, producer))
        };
        let (sharing, provides) = options.is_keyed.then(sharing::keys).unwrap_or_default();
        Ok(Self {
            sharing,
            provides,
            connections: (0..options.connections)
                .map(connect)
                .collect::<Result<_, Error>>()?,
            payload: options.payload as usize,
            inflight: options.inflight as usize,
        })
    }
}

#[async_trait]
impl Transport for RustClient {
    async fn enqueue(&self, lane: Lane, number: u64) -> Result<(), Failed> {
        let mut job = NewJob::default();
        job.payload = body::make(number, self.payload);
        job.payload_is_json = self.payload > 0;
        let place = usize::try_from(number)
            .unwrap_or(0)
            .checked_rem(self.sharing.len());
        job.sharing = place.map(|place| Arc::clone(&self.sharing[place]));
        let (_, producer) = &self.connections[lane.connection as usize];
        let receipt = match producer.send_job(job).await {
            Ok(receipt) => receipt.await,
            Err(error) => Err(error),
        };
        match receipt {
            Ok(_) => Ok(()),
            Err(error) if error.outcome == Kind::Unknown => Err(Failed::Unknown(error.to_string())),
            Err(error) if matches!(error.code, Code::OverQuota | Code::StorageFull) => {
                Err(Failed::Refused(error.to_string()))
            }
            Err(error) => Err(Failed::Rejected(error.to_string())),
        }
    }

    async fn work(
        &self,
        lane: Lane,
        ledger: &Arc<Ledger>,
        stop: &CancellationToken,
    ) -> Result<Latency, Failed> {
        if lane.slot != 0 {
            return Ok(Latency::default());
        }
        let (queue, _) = &self.connections[lane.connection as usize];
        let handler = Arc::new(Completer {
            ledger: Arc::clone(ledger),
            state: Mutex::default(),
        });
        let worker = Worker::new(queue, QUEUE)
            .name(format!("bench-{}", lane.connection))
            .slots(self.inflight)
            .provides(self.provides.clone())
            .shutdown(stop.clone());
        let worked = worker
            .run_handler(Arc::clone(&handler) as Arc<dyn Handler>)
            .await;
        worked.map_err(Failed::rejected)?;
        Ok(std::mem::take(&mut lock(&handler.state).latency))
    }
}

/// Completes each job at once.
struct Completer {
    ledger: Arc<Ledger>,
    state: Mutex<Completions>,
}

#[derive(Default)]
struct Completions {
    /// Number and start of each job whose completion is not yet acknowledged.
    pending: HashMap<LeaseId, (u64, Instant)>,
    latency: Latency,
}

#[async_trait]
impl Handler for Completer {
    async fn handle(&self, lease: Lease, _: Context) -> Settlement {
        // A payload without a number is not from this load. The ledger counts such jobs as doubled.
        let number = body::number(&lease.payload).unwrap_or(u64::MAX);
        self.ledger.leased(number);
        lock(&self.state)
            .pending
            .insert(lease.id, (number, Instant::now()));
        Settlement::Complete(Completion::default())
    }

    fn recorded(&self, lease: LeaseId) {
        let mut state = lock(&self.state);
        if let Some((number, start)) = state.pending.remove(&lease) {
            state.latency.record(start.elapsed());
            self.ledger.completed(number);
        }
    }
}
