//! The queue of a gate.
//!
//! In a queue that is too long, requests are served after their clients have given up, and the leaf works for nothing. A
//! request is therefore rejected at once if twice its expected wait, plus the latency of the leaf, exceeds the time until its
//! deadline. Its client can then still use another replica. The wait counts twice to allow for deviations from the average.

use super::limit::AdaptiveLimit;
use super::service_rate::ServiceRate;
use quorate_core::lock;
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The reason why a request does not reach the leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GateRejection {
    /// The leaf is busy, and the request is a hedge, the queue is full, or the request would probably miss its deadline.
    Full,
    /// The deadline has passed, or too little time is left for the leaf.
    Expired,
}

/// The load of a gate.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = Load))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct GateLoad {
    /// The number of requests that the leaf is processing now.
    pub in_flight: usize,
    /// The largest number of requests that the leaf gets at the same time.
    pub limit: usize,
    /// The number of requests in the queue.
    pub queued: usize,
    /// The number of requests that the queue can hold.
    pub queue_max: usize,
    /// The number of requests that were rejected because the leaf was busy.
    pub refused: u64,
    /// The number of requests that had too little time left for the leaf.
    pub expired: u64,
}

/// The queue in front of a leaf.
#[derive(Debug)]
pub struct GateQueue {
    state: Mutex<State>,
    queue_max: usize,
}

#[derive(Debug, Default)]
struct State {
    limit: AdaptiveLimit,
    rate: ServiceRate,
    in_flight: usize,
    queue: VecDeque<Waiting>,
    refused: u64,
    expired: u64,
}

#[derive(Debug)]
struct Waiting {
    deadline: Instant,
    permit: oneshot::Sender<GatePermit>,
}

/// The permission to call the leaf, until it is dropped.
#[derive(Debug)]
pub struct GatePermit {
    queue: Arc<GateQueue>,
}

/// The place of a request at a gate.
#[derive(Debug)]
pub enum Place {
    /// The request can call the leaf now.
    Free(GatePermit),
    /// It waits, until this is dropped.
    Queued(QueuedRequest),
}

/// A request in the queue.
#[derive(Debug)]
pub struct QueuedRequest {
    queue: Arc<GateQueue>,
    deadline: Instant,
    permit: oneshot::Receiver<GatePermit>,
}

impl Place {
    /// Waits for the permit until the deadline of the request.
    pub async fn permit(self) -> Result<GatePermit, GateRejection> {
        let mut queued = match self {
            Self::Free(permit) => return Ok(permit),
            Self::Queued(queued) => queued,
        };
        if let Ok(Ok(permit)) = tokio::time::timeout_at(queued.deadline, &mut queued.permit).await {
            return Ok(permit);
        }
        queued.queue.lock().expired += 1;
        Err(GateRejection::Expired)
    }
}

/// Half of all tied requests are cancelled in the queue. They must not count toward the wait of others.
impl Drop for QueuedRequest {
    fn drop(&mut self) {
        self.permit.close();
        let queue = &mut self.queue.lock().queue;
        queue.retain(|waiting| !waiting.permit.is_closed());
    }
}

impl GateQueue {
    /// Returns an empty queue for at most `queue_max` requests.
    pub fn new(queue_max: usize) -> Self {
        Self::with_limit(queue_max, AdaptiveLimit::default())
    }

    /// Like [`GateQueue::new`], with this limit on the requests in flight.
    pub fn with_limit(queue_max: usize, limit: AdaptiveLimit) -> Self {
        Self {
            state: Mutex::new(State {
                limit,
                ..State::default()
            }),
            queue_max,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Returns the load.
    pub fn load(&self) -> GateLoad {
        let state = self.lock();
        GateLoad {
            in_flight: state.in_flight,
            limit: state.limit.get(),
            queued: state.queue.len(),
            queue_max: self.queue_max,
            refused: state.refused,
            expired: state.expired,
        }
    }

    /// Returns the place of a new request. A hedge does not wait, because it is an additional request.
    pub fn enter(self: &Arc<Self>, deadline: Instant, hedge: bool) -> Result<Place, GateRejection> {
        let mut state = self.lock();
        let now = Instant::now();
        if deadline <= now {
            state.expired += 1;
            return Err(GateRejection::Expired);
        }
        if state.in_flight < state.limit.get() && state.queue.is_empty() {
            state.in_flight += 1;
            return Ok(Place::Free(self.permit()));
        }
        let late = state.rate.is_late(state.queue.len() + 1, deadline - now);
        if hedge || late || state.queue.len() >= self.queue_max {
            state.refused += 1;
            return Err(GateRejection::Full);
        }
        let (sender, permit) = oneshot::channel();
        state.queue.push_back(Waiting {
            deadline,
            permit: sender,
        });
        Ok(Place::Queued(QueuedRequest {
            queue: Arc::clone(self),
            deadline,
            permit,
        }))
    }

    fn permit(self: &Arc<Self>) -> GatePermit {
        GatePermit {
            queue: Arc::clone(self),
        }
    }

    /// Gives permits to waiting requests up to the limit.
    fn admit(self: &Arc<Self>) {
        let now = Instant::now();
        loop {
            let waiting = {
                let mut state = self.lock();
                if state.in_flight >= state.limit.get() {
                    return;
                }
                let Some(waiting) = state.queue.pop_front() else {
                    return;
                };
                let remaining = waiting.deadline.saturating_duration_since(now);
                // If the leaf is idle, it gets the request even if too little time seems to be left. Without new measurements,
                // the estimate of its latency could never fall again.
                let too_late = remaining < state.rate.latency() && state.in_flight > 0;
                if too_late || remaining.is_zero() || waiting.permit.is_closed() {
                    continue;
                }
                state.in_flight += 1;
                waiting
            };
            // If the client has gone, this drops the permit, which must happen without the lock.
            let _ = waiting.permit.send(self.permit());
        }
    }
}

impl GatePermit {
    /// Records the latency of a response.
    pub fn record_latency(&self, took: Duration) {
        let mut state = self.queue.lock();
        let in_flight = state.in_flight;
        state.limit.record_latency(took, in_flight);
        state.rate.record_latency(took);
    }

    /// Records that the leaf is overloaded.
    pub fn overloaded(&self) {
        self.queue.lock().limit.overloaded();
    }
}

impl Drop for GatePermit {
    fn drop(&mut self) {
        {
            let mut state = self.queue.lock();
            let busy = state.in_flight >= state.limit.get();
            state.rate.completed(Instant::now(), busy);
            state.in_flight -= 1;
        }
        self.queue.admit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl GateQueue {
        async fn acquire(
            self: &Arc<Self>,
            deadline: Instant,
            hedge: bool,
        ) -> Result<GatePermit, GateRejection> {
            self.enter(deadline, hedge)?.permit().await
        }
    }

    fn soon(ms: u64) -> Instant {
        Instant::now() + Duration::from_millis(ms)
    }

    /// A leaf with two workers, which need 10 ms for a request, receives twice its capacity. It still completes as many
    /// requests as it can, for clients that still wait, and the others are rejected at once.
    #[tokio::test(start_paused = true)]
    async fn an_overloaded_leaf_completes_as_many_requests_as_it_can() {
        let queue = Arc::new(GateQueue::new(256));
        let leaf = Arc::new(tokio::sync::Semaphore::new(2));
        let begin = Instant::now();
        let mut calls = tokio::task::JoinSet::new();
        for number in 0..8_000 {
            tokio::time::sleep_until(begin + Duration::from_micros(2_500) * number).await;
            let (queue, leaf) = (Arc::clone(&queue), Arc::clone(&leaf));
            calls.spawn(async move {
                let sent = Instant::now();
                let deadline = sent + Duration::from_secs(1);
                let Ok(permit) = queue.acquire(deadline, false).await else {
                    return Err(sent.elapsed());
                };
                let passed = Instant::now();
                let work = async {
                    let _worker = leaf.acquire().await;
                    tokio::time::sleep(Duration::from_millis(10)).await;
                };
                if tokio::time::timeout_at(deadline, work).await.is_err() {
                    permit.overloaded();
                    return Err(sent.elapsed());
                }
                permit.record_latency(passed.elapsed());
                Ok(sent.elapsed())
            });
        }
        let ended: Vec<_> = calls.join_all().await;
        let good = ended.iter().filter(|call| call.is_ok()).count();
        assert!(good >= 3_800, "{good} of 4,000 that are possible");
        let mut refused: Vec<_> = ended.into_iter().filter_map(Result::err).collect();
        refused.sort_unstable();
        assert_eq!(
            refused[refused.len() / 2],
            Duration::ZERO,
            "rejected at once"
        );
    }

    /// Requests are served in their order, hedges do not wait, the queue is limited, and expired requests are dropped.
    #[tokio::test]
    async fn requests_are_served_in_order() {
        let queue = Arc::new(GateQueue::new(2));
        let limit = queue.load().limit;
        let mut permits = Vec::new();
        for _ in 0..limit {
            permits.push(queue.acquire(soon(60_000), false).await.unwrap());
        }
        assert_eq!(
            queue.acquire(soon(1_000), true).await.unwrap_err(),
            GateRejection::Full
        );
        assert_eq!(
            queue.acquire(soon(10), false).await.unwrap_err(),
            GateRejection::Expired
        );
        let wait = |ms| {
            let queue = Arc::clone(&queue);
            tokio::spawn(async move { queue.acquire(soon(ms), false).await })
        };
        let first = wait(60_000);
        tokio::task::yield_now().await;
        let second = wait(60_000);
        tokio::task::yield_now().await;
        assert_eq!(queue.load().queued, 2);
        assert_eq!(
            queue.acquire(soon(60_000), false).await.unwrap_err(),
            GateRejection::Full
        );
        drop(permits.pop());
        let first = first.await.unwrap().unwrap();
        assert_eq!(queue.load().queued, 1);
        drop(first);
        drop(second.await.unwrap().unwrap());
        drop(permits);
        let load = queue.load();
        assert_eq!(
            (load.in_flight, load.queued, load.refused, load.expired),
            (0, 0, 2, 1)
        );
    }

    /// A request that is cancelled in the queue leaves it at once, and takes no permit.
    #[tokio::test]
    async fn a_cancelled_request_takes_no_permit() {
        let queue = Arc::new(GateQueue::new(8));
        let mut permits = Vec::new();
        for _ in 0..queue.load().limit {
            permits.push(queue.acquire(soon(60_000), false).await.unwrap());
        }
        let waiting = tokio::spawn({
            let queue = Arc::clone(&queue);
            async move { queue.acquire(soon(60_000), false).await }
        });
        tokio::task::yield_now().await;
        waiting.abort();
        assert!(waiting.await.is_err());
        assert_eq!(queue.load().queued, 0);
        permits.clear();
        assert_eq!(queue.load().in_flight, 0);
        assert!(queue.acquire(soon(60_000), false).await.is_ok());
    }
}
