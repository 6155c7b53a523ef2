//! A queue service without replication. It applies commands one by one to the real machine, with the real leader state,
//! under a lock. It imitates the features of the replica (deduplication by key, waiting requests) in a few lines, to
//! test what the API passes on. Its lease clock advances only when a test advances it, so that no lease expires because
//! the host is busy.

use async_trait::async_trait;
use quorate_core::clock;
use quorate_core::error::{Code, Error};
use quorate_core::machine::{ApplyContext, LeaderState, OpKey, StateMachine};
use quorate_core::service::{BackupStream, ClusterService};
use quorate_core::types::{FencingToken, LogTime, MonoInstant, Name, Principal, Slot, number_of};
use quorate_proto::cluster::GetResponse;
use quorate_work_queue::check;
use quorate_work_queue::machine::{
    Answer, Command, Event, Query, QueueLeaderState, QueueStateMachine, Renewal, Renewed, Reply,
};
use quorate_work_queue::service::{ClusterInfo, QueueService, RequestContext};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Interval at which a waiting request polls.
const LOOK_EVERY: Duration = Duration::from_millis(5);

type Outcome = Result<Reply, Error>;

struct Inner {
    machine: QueueStateMachine,
    leader_state: QueueLeaderState,
    now: MonoInstant,
    token: FencingToken,
    answers: BTreeMap<OpKey, Outcome>,
    bodies: BTreeMap<u128, u128>,
    streams: u64,
    parked: usize,
    fails_queries: bool,
    stalls_commands: bool,
    last_key: Option<OpKey>,
}

pub struct Backend(Mutex<Inner>);

impl Default for Backend {
    fn default() -> Self {
        let machine = QueueStateMachine::new();
        let now = clock::monotonic();
        Self(Mutex::new(Inner {
            leader_state: QueueLeaderState::new(&machine, now),
            machine,
            now,
            token: FencingToken(1 << 40),
            answers: BTreeMap::new(),
            bodies: BTreeMap::new(),
            streams: 0,
            parked: 0,
            fails_queries: false,
            stalls_commands: false,
            last_key: None,
        }))
    }
}

impl Backend {
    /// Advances the lease clock.
    pub fn pass(&self, time: Duration) {
        let mut inner = self.0.lock().unwrap();
        inner.now = inner.now + time;
    }

    /// Makes all later queries fail, as after the loss of a majority.
    pub fn fail_queries(&self) {
        self.0.lock().unwrap().fails_queries = true;
    }

    /// Makes all later commands wait, as without a leader.
    pub fn stall_commands(&self) {
        self.0.lock().unwrap().stalls_commands = true;
    }

    /// Returns the key of the last command.
    pub fn last_key(&self) -> Option<OpKey> {
        self.0.lock().unwrap().last_key.clone()
    }

    /// Returns the number of waiting requests.
    pub fn parked(&self) -> usize {
        self.0.lock().unwrap().parked
    }
}

/// A waiting request. It ends when it is answered or cancelled.
struct Parked<'a>(&'a Backend);

impl<'a> Parked<'a> {
    fn new(backend: &'a Backend) -> Self {
        backend.0.lock().unwrap().parked += 1;
        Self(backend)
    }
}

impl Drop for Parked<'_> {
    fn drop(&mut self) {
        self.0.0.lock().unwrap().parked -= 1;
    }
}

impl Inner {
    /// Applies a log entry with this command, after the commands that the leader proposes.
    fn entry(&mut self, principal: &Principal, command: Option<Command>) -> Option<Outcome> {
        let mut due = Vec::new();
        self.leader_state
            .take_due_commands(&self.machine, self.now, &mut due);
        for command in due {
            self.apply(principal, Some(command));
        }
        self.apply(principal, command)
    }

    fn apply(&mut self, principal: &Principal, command: Option<Command>) -> Option<Outcome> {
        let mut events: Vec<Event> = Vec::new();
        let mut ctx = ApplyContext {
            time: LogTime(clock::wall_ms()),
            level: QueueStateMachine::LEVEL,
            principal,
            token_last: &mut self.token,
            events: &mut events,
        };
        self.machine.advance(&mut ctx);
        let outcome = command.map(|command| self.machine.apply(&mut ctx, command));
        for event in &events {
            self.leader_state
                .event_applied(&self.machine, event, self.now);
        }
        outcome
    }

    /// Returns the stored response for this key.
    fn remembered(&mut self, key: &OpKey) -> Option<Outcome> {
        match key {
            OpKey::Stream { stream, .. } if !(1..=self.streams).contains(&number_of(*stream)) => {
                Some(Err(Error::new(
                    Code::SessionExpired,
                    "no such stream; open one",
                )))
            }
            OpKey::Stream { stream, seq, .. } => {
                let key = OpKey::Stream {
                    stream: *stream,
                    seq: *seq,
                    done_below: 0,
                };
                self.answers.get(&key).cloned()
            }
            OpKey::Idempotency { key: number, body } => {
                if self.bodies.entry(*number).or_insert(*body) != body {
                    return Some(Err(Error::new(
                        Code::IdempotencyMismatch,
                        "the key was used for another request; use a new one",
                    )));
                }
                self.answers.get(key).cloned()
            }
        }
    }

    fn remember(&mut self, key: OpKey, outcome: Outcome) {
        let key = match key {
            OpKey::Stream { stream, seq, .. } => OpKey::Stream {
                stream,
                seq,
                done_below: 0,
            },
            key @ OpKey::Idempotency { .. } => key,
        };
        self.answers.insert(key, outcome);
    }
}

#[async_trait]
impl ClusterService for Backend {
    async fn describe(&self) -> Result<GetResponse, Error> {
        Ok(GetResponse::default())
    }

    async fn change(
        &self,
        _: &Principal,
        _: quorate_proto::cluster::ChangeRequest,
    ) -> Result<GetResponse, Error> {
        self.describe().await
    }

    async fn transfer(&self, _: &Principal, _: u64) -> Result<GetResponse, Error> {
        self.describe().await
    }

    async fn upgrade(&self, _: &Principal, _: u16) -> Result<u16, Error> {
        Ok(QueueStateMachine::LEVEL)
    }

    async fn backup(&self, _: &Principal) -> Result<BackupStream, Error> {
        Ok(Box::pin(futures::stream::empty()))
    }

    async fn facts(&self) -> Result<quorate_proto::cluster::ExamineResponse, Error> {
        Ok(Default::default())
    }
}

#[async_trait]
impl QueueService for Backend {
    async fn execute(&self, caller: &RequestContext, mut command: Command) -> Outcome {
        if self.0.lock().unwrap().stalls_commands {
            let _parked = Parked::new(self);
            return std::future::pending().await;
        }
        check::command(&mut command)?;
        self.0.lock().unwrap().last_key.clone_from(&caller.key);
        let scope = caller.key.as_ref().and_then(|_| command.scope());
        let caller = caller.within(scope.as_ref());
        let until = Instant::now() + caller.wait;
        let mut parked = None;
        loop {
            {
                let mut inner = self.0.lock().unwrap();
                if let Some(key) = &caller.key
                    && let Some(outcome) = inner.remembered(key)
                {
                    return outcome;
                }
                inner.entry(&caller.principal, None);
                let wait_key = inner.machine.wait_key(&command).is_some();
                if !wait_key || caller.wait.is_zero() {
                    let outcome = inner.entry(&caller.principal, Some(command)).unwrap();
                    if let Some(key) = caller.key.clone() {
                        inner.remember(key, outcome.clone());
                    }
                    return outcome;
                }
            }
            if Instant::now() >= until {
                return Ok(QueueStateMachine::wait_timeout_reply(&command));
            }
            parked.get_or_insert_with(|| Parked::new(self));
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        check::query(&query)?;
        let until = Instant::now() + query.wait();
        while Instant::now() < until
            && !self.0.lock().unwrap().machine.watch_keys(&query).is_empty()
        {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        let mut inner = self.0.lock().unwrap();
        if inner.fails_queries {
            return Err(Error::new(Code::NoQuorum, "there is no majority"));
        }
        inner.entry(&caller.principal, None);
        let now = LogTime(clock::wall_ms());
        let mut answer =
            inner
                .machine
                .query(&inner.leader_state, now, QueueStateMachine::LEVEL, query)?;
        if let Answer::BlobStore(view) = &mut answer {
            view.cluster_id = "c".into();
        }
        Ok(answer)
    }

    async fn renew(&self, caller: &RequestContext, mut renewal: Renewal) -> Result<Renewed, Error> {
        check::renewal(&mut renewal)?;
        let mut inner = self.0.lock().unwrap();
        inner.entry(&caller.principal, None);
        let inner = &mut *inner;
        let receipt = inner.now;
        inner
            .leader_state
            .renewal_received(&inner.machine, &renewal, receipt);
        inner
            .leader_state
            .renewal_confirmed(&inner.machine, renewal, receipt)
    }

    async fn open_stream(&self, _: &RequestContext, queue: Option<Name>) -> Result<u64, Error> {
        let mut inner = self.0.lock().unwrap();
        inner.streams += 1;
        let slot = queue.as_ref().map(Slot::of).unwrap_or_default();
        Ok(slot.id(inner.streams))
    }

    fn known_level(&self) -> u16 {
        QueueStateMachine::LEVEL
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        Ok(ClusterInfo {
            cluster_id: "c".into(),
            node_id: 1,
            leader: Some(1),
            ready: true,
            ..ClusterInfo::default()
        })
    }
}
