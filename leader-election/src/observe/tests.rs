//! Tests when an observation becomes unknown and known again, with a simulated cluster.

use super::{ClusterProbe, at, resume};
use crate::machine::{
    Answer, Change, ChangeKind, Command, ElectionPage, ElectionView, Query, Renewal, Renewed,
};
use crate::service::{
    ClusterInfo, ElectionService, Executed, Observation, Observed, RequestContext,
};
use async_trait::async_trait;
use futures::{FutureExt as _, StreamExt as _};
use quorate_core::error::{Code, Error};
use quorate_core::types::{LogTime, Name};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

const PATIENCE: Duration = Duration::from_secs(60);

fn election() -> Name {
    Name::new("e").unwrap()
}

fn state(revision: u64) -> Observed {
    Observed::State(ElectionView::absent(&election(), revision, LogTime(0)))
}

fn change(revision: u64) -> Observed {
    Observed::Change(Arc::new(Change {
        revision,
        previous: 0,
        time: LogTime(0),
        election: election(),
        what: ChangeKind::Elected,
        candidate: None,
        cause: None,
        operator: None,
        ended: None,
        locked_until: None,
        leader: None,
    }))
}

type Events = mpsc::UnboundedSender<Result<Observed, Error>>;

/// A cluster that can only be observed.
struct Cluster {
    is_reachable: Mutex<bool>,
    /// The arguments of each observation, and the sender for its events.
    observations: mpsc::UnboundedSender<(Option<u64>, bool, Events)>,
}

#[async_trait]
impl ElectionService for Cluster {
    async fn execute(&self, _: &RequestContext, _: Command) -> Result<Executed, Error> {
        unreachable!("this cluster can only be observed")
    }

    async fn query(&self, _: &RequestContext, _: Query) -> Result<Answer, Error> {
        if !*self.is_reachable.lock().unwrap() {
            return Err(Error::new(Code::NoQuorum, "disconnected"));
        }
        Ok(Answer::Elections(ElectionPage {
            items: Vec::new(),
            next: None,
        }))
    }

    async fn renew(&self, _: &RequestContext, _: Renewal) -> Result<Renewed, Error> {
        unreachable!("this cluster has no sessions")
    }

    async fn observe(
        &self,
        _: &RequestContext,
        _: Name,
        after: Option<u64>,
        state: bool,
    ) -> Result<Observation, Error> {
        let (events, observed) = mpsc::unbounded_channel();
        self.observations.send((after, state, events)).unwrap();
        Ok(UnboundedReceiverStream::new(observed).boxed())
    }

    async fn open_stream(&self, _: &RequestContext, _: Option<Name>) -> Result<u64, Error> {
        unreachable!("this cluster accepts no commands")
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        unreachable!("this request is not part of the test")
    }
}

struct Rig {
    cluster: Arc<Cluster>,
    observations: mpsc::UnboundedReceiver<(Option<u64>, bool, Events)>,
    observation: Observation,
}

impl Rig {
    /// An observation that has returned the state at revision 5.
    async fn start() -> (Self, Events) {
        let (to, observations) = mpsc::unbounded_channel();
        let cluster = Arc::new(Cluster {
            is_reachable: Mutex::new(true),
            observations: to,
        });
        let service = Arc::clone(&cluster) as Arc<dyn ElectionService>;
        let probe = Arc::new(ClusterProbe::new(Arc::clone(&service)));
        let staleness = probe.staleness(|| None);
        let begin = at(service, RequestContext::default(), election());
        let mut rig = Self {
            cluster,
            observations,
            observation: resume(begin, (None, false), None, Some(staleness)),
        };
        // It begins when it is first polled.
        assert!(rig.observation.next().now_or_never().is_none());
        let events = rig.begins_with(None, false).await;
        events.send(Ok(state(5))).unwrap();
        assert_eq!(rig.next().await, state(5));
        (rig, events)
    }

    async fn begins_with(&mut self, after: Option<u64>, state: bool) -> Events {
        let begun = tokio::select! {
            begun = self.observations.recv() => begun.unwrap(),
            event = self.observation.next() => panic!("{event:?}"),
        };
        assert_eq!((begun.0, begun.1), (after, state));
        begun.2
    }

    async fn next(&mut self) -> Observed {
        let observed = tokio::time::timeout(PATIENCE, self.observation.next()).await;
        observed.expect("in time").unwrap().unwrap()
    }
}

#[tokio::test]
async fn a_state_is_unknown_until_the_cluster_has_sent_the_missed_changes_and_the_state() {
    let (mut rig, events) = Rig::start().await;
    *rig.cluster.is_reachable.lock().unwrap() = false;
    assert_eq!(rig.next().await, Observed::Unknown);
    assert!(events.is_closed(), "a stale stream is left");
    *rig.cluster.is_reachable.lock().unwrap() = true;
    let events = rig.begins_with(Some(5), true).await;
    events.send(Ok(change(8))).unwrap();
    assert_eq!(rig.next().await, change(8));
    // If the stream breaks before the state arrives, the next one must send it too.
    drop(events);
    let events = rig.begins_with(Some(8), true).await;
    events.send(Ok(state(9))).unwrap();
    assert_eq!(rig.next().await, state(9));
    drop(events);
    rig.begins_with(Some(9), false).await;
}

#[tokio::test]
async fn only_the_sidecar_that_reports_unknown_can_end_it() {
    // Proves: a sidecar whose candidate's lease has expired is not overruled by a cluster that still shows its leader.
    let (mut rig, events) = Rig::start().await;
    for _ in 0..2 {
        events.send(Ok(Observed::Unknown)).unwrap();
    }
    assert_eq!(rig.next().await, Observed::Unknown);
    events.send(Ok(change(6))).unwrap();
    assert_eq!(rig.next().await, change(6), "`Unknown` is returned once");
    events.send(Ok(state(6))).unwrap();
    assert_eq!(rig.next().await, state(6));
    assert!(rig.observations.try_recv().is_err(), "the stream continues");
}

#[tokio::test]
async fn a_rejection_ends_an_observation_and_other_errors_do_not() {
    let (mut rig, events) = Rig::start().await;
    let error = |code| Err(Error::new(code, "simulated failure"));
    events.send(error(Code::NoQuorum)).unwrap();
    let events = rig.begins_with(Some(5), false).await;
    events.send(error(Code::Forbidden)).unwrap();
    let rejected = rig.observation.next().await.unwrap().unwrap_err();
    assert_eq!(rejected.code, Code::Forbidden);
    assert!(rig.observation.next().await.is_none());
}
