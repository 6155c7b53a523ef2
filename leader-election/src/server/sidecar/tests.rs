//! Proves that a sidecar ends no leadership while its application may rely on it, and that it keeps its session when
//! requests to the cluster fail.

use super::app_monitor::{AppLiveness, AppMonitor};
use super::auto_campaign;
use super::service::SidecarService;
use crate::NodeConfig;
use crate::api::Api;
use crate::election::{Election, SessionManager};
use crate::machine::{Answer, Campaign, Campaigned, Command, Query, Renewal, Renewed, Reply};
use crate::node::ElectionNode;
use crate::service::{ClusterInfo, ElectionService, Executed, Observation, RequestContext};
use async_trait::async_trait;
use futures::StreamExt as _;
use quorate_core::clock;
use quorate_core::error::{Code, Error};
use quorate_core::node::Node;
use quorate_core::runtime::settings::FlagValues;
use quorate_core::runtime::{Pattern, ProcessRole, Settings};
use quorate_core::types::{MonoInstant, Name};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

const TIMEOUT: Duration = Duration::from_secs(60);

fn name(name: &str) -> Name {
    Name::new(name).unwrap()
}

/// Returns the campaign of the candidate `two`, whose session does not expire during a test.
fn second_campaign() -> Command {
    Command::Campaign(Campaign {
        election: name("e"),
        candidate: name("two"),
        session: None,
        ttl_ms: 3_600_000,
        priority: 0,
        metadata: "".into(),
    })
}

/// A cluster with simulated failures.
struct Cluster {
    node: ElectionNode,
    /// The errors of the next campaigns.
    failures: Mutex<VecDeque<Code>>,
    /// Whether requests to close a session fail.
    keeps_sessions: AtomicBool,
    /// Every observation breaks when this changes.
    breaks: watch::Sender<()>,
    seen: Mutex<ReceivedRequests>,
}

/// The number of requests that it has received.
#[derive(Default)]
struct ReceivedRequests {
    opened: u32,
    campaigns: u32,
    closed: u32,
}

#[async_trait]
impl ElectionService for Cluster {
    async fn execute(&self, caller: &RequestContext, command: Command) -> Result<Executed, Error> {
        let failure = {
            let mut seen = self.seen.lock().unwrap();
            match &command {
                Command::OpenSession { .. } => seen.opened += 1,
                Command::CloseSession { .. } => seen.closed += 1,
                Command::Campaign(_) => seen.campaigns += 1,
                _ => {}
            }
            match &command {
                Command::Campaign(_) => self.failures.lock().unwrap().pop_front(),
                Command::CloseSession { .. } if self.keeps_sessions.load(Ordering::SeqCst) => {
                    Some(Code::NoQuorum)
                }
                _ => None,
            }
        };
        match failure {
            Some(code) => Err(Error::new(code, "simulated failure")),
            None => self.node.execute(caller, command).await,
        }
    }

    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        self.node.query(caller, query).await
    }

    async fn renew(&self, caller: &RequestContext, renewal: Renewal) -> Result<Renewed, Error> {
        self.node.renew(caller, renewal).await
    }

    async fn observe(
        &self,
        caller: &RequestContext,
        election: Name,
        after: Option<u64>,
        state: bool,
    ) -> Result<Observation, Error> {
        let mut breaks = self.breaks.subscribe();
        let observed = self.node.observe(caller, election, after, state).await?;
        let broken = async move {
            let _ = breaks.changed().await;
        };
        let error = Error::new(Code::NoQuorum, "simulated failure");
        let end = futures::stream::iter([Err(error)]);
        Ok(observed.take_until(Box::pin(broken)).chain(end).boxed())
    }

    async fn open_stream(
        &self,
        caller: &RequestContext,
        election: Option<Name>,
    ) -> Result<u64, Error> {
        self.node.open_stream(caller, election).await
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        self.node.cluster().await
    }
}

/// A sidecar whose application is alive.
struct Sidecar {
    cluster: Arc<Cluster>,
    service: Arc<SidecarService>,
    stop: CancellationToken,
}

impl Drop for Sidecar {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Sidecar {
    async fn start() -> Self {
        let node = Node::start(NodeConfig::in_memory()).await.unwrap();
        let cluster = Arc::new(Cluster {
            node: ElectionNode::new(node),
            failures: Mutex::default(),
            keeps_sessions: AtomicBool::new(false),
            breaks: watch::Sender::new(()),
            seen: Mutex::default(),
        });
        let settings =
            Settings::load_from(Pattern::LeaderElection, &FlagValues::new(), &[]).unwrap();
        let app = AppMonitor::start(&settings).unwrap();
        app.set(AppLiveness::Proven);
        let client = Arc::clone(&cluster) as Arc<dyn ElectionService>;
        let sessions = Arc::new(SessionManager::new(client, app.is_proven()));
        let service = Arc::new(SidecarService { sessions, app });
        let stop = CancellationToken::new();
        let run = Arc::clone(&service).run();
        tokio::spawn(stop.clone().run_until_cancelled_owned(run));
        Self {
            cluster,
            service,
            stop,
        }
    }

    /// Starts a sidecar with `--election e` and the candidate `one`, and waits until it leads.
    async fn leading(ttl_ms: u64) -> Self {
        let sidecar = Self::start().await;
        let SidecarService { sessions, app } = &*sidecar.service;
        let handle = Election::with_sessions(Arc::clone(sessions), name("one"));
        let handle = handle.ttl(Duration::from_millis(ttl_ms));
        let run = auto_campaign::run(handle, name("e"), Arc::clone(app));
        tokio::spawn(sidecar.stop.clone().run_until_cancelled_owned(run));
        sidecar
            .until("it leads", || sidecar.relied_on_until().is_some())
            .await;
        sidecar
    }

    async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let waited = async {
            while !holds() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let waited = tokio::time::timeout(TIMEOUT, waited).await;
        waited.unwrap_or_else(|_| panic!("never: {what}"));
    }

    /// Returns the time until which the application may rely on its leadership, according to the sidecar.
    fn relied_on_until(&self) -> Option<MonoInstant> {
        let asked = clock::boottime();
        let key = (name("e"), name("one"));
        let (_, valid_for) = self.service.sessions.promise_validity(&key)?;
        Some(asked + valid_for)
    }

    fn seen<T>(&self, look: impl Fn(&ReceivedRequests) -> T) -> T {
        look(&self.cluster.seen.lock().unwrap())
    }

    /// Makes the health check fail until the sidecar reports no leadership, and then the next campaigns fail with these
    /// errors.
    async fn unwell(&self, failures: &[Code]) {
        self.cluster.failures.lock().unwrap().extend(failures);
        self.service.app.set(AppLiveness::Failing);
        self.until("it no longer leads", || self.relied_on_until().is_none())
            .await;
        self.service.app.set(AppLiveness::Proven);
        let failed = || self.cluster.failures.lock().unwrap().is_empty();
        self.until("the campaigns failed", failed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_campaign_is_retried_with_the_same_session() {
    // Proves: the application may still rely on the session, so no failure closes it.
    let sidecar = Sidecar::leading(2_000).await;
    let failures = [
        Code::OutcomeUnknown,
        Code::NoQuorum,
        Code::CandidateTaken,
        Code::StorageFull,
    ];
    sidecar.unwell(&failures).await;
    let campaigns = || sidecar.seen(|seen| seen.campaigns) == 6;
    sidecar.until("it campaigns again", campaigns).await;
    assert_eq!(sidecar.seen(|seen| (seen.opened, seen.closed)), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_broken_observation_is_resumed_with_the_same_session() {
    // Proves: the sidecar continues to observe under the session that leads, and opens no other one.
    let sidecar = Sidecar::leading(1_000).await;
    sidecar.cluster.breaks.send_replace(());
    let transfer = Command::Transfer {
        election: name("e"),
        to: name("two"),
        drain_ms: 3_600_000,
        token: None,
    };
    let (node, caller) = (&sidecar.cluster.node, RequestContext::default());
    node.execute(&caller, second_campaign()).await.unwrap();
    let ordered = node.execute(&caller, transfer).await.unwrap();
    assert!(matches!(ordered.reply, Reply::TransferStarted(_)));
    let mut observed = node.observe(&caller, name("e"), None, false).await.unwrap();
    let handed_over = async {
        loop {
            let event = observed.next().await.unwrap().unwrap();
            if event
                .leader()
                .is_some_and(|leader| leader.candidate == name("two"))
            {
                return;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, handed_over).await.unwrap();
    assert_eq!(sidecar.seen(|seen| (seen.opened, seen.closed)), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_that_shuts_down_is_not_elected_again() {
    // A confirmation of the drain would elect the sidecar again if it arrived before the end of the session. The session cannot be
    // closed here, so a confirmation would always arrive first.
    let sidecar = Sidecar::leading(2_000).await;
    let (cluster, service) = (&sidecar.cluster, &sidecar.service);
    cluster.keeps_sessions.store(true, Ordering::SeqCst);
    let key = (name("e"), name("one"));
    let (token, _) = service.sessions.promise_validity(&key).unwrap();
    let (node, caller) = (&cluster.node, RequestContext::default());
    node.execute(&caller, second_campaign()).await.unwrap();
    let mut observed = node.observe(&caller, name("e"), None, false).await.unwrap();

    // The application exits while the sidecar waits for it.
    let exit = async { service.app.set(AppLiveness::Gone) };
    futures::future::join(service.stop(), exit).await;
    let successor = async {
        loop {
            let event = observed.next().await.unwrap().unwrap();
            if let Some(leader) = event.leader().filter(|leader| leader.token != token) {
                return leader.candidate.clone();
            }
        }
    };
    let successor = tokio::time::timeout(TIMEOUT, successor).await.unwrap();
    assert_eq!(successor, name("two"));
}

async fn execute(service: &SidecarService, command: Command) -> Reply {
    let executed = service.execute(&RequestContext::default(), command).await;
    executed.unwrap().reply
}

#[tokio::test(start_paused = true)]
async fn a_session_opened_by_the_application_is_kept_while_it_lives() {
    let sidecar = Sidecar::start().await;
    let campaign = Command::Campaign(Campaign {
        election: name("e"),
        candidate: name("one"),
        session: None,
        ttl_ms: 1_000,
        priority: 0,
        metadata: "".into(),
    });
    execute(&sidecar.service, campaign).await;
    // It still leads after several lengths of its lease, although it sends no renewals.
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(sidecar.relied_on_until().is_some());
}

#[tokio::test]
async fn a_late_request_ends_no_later_leadership_and_no_later_candidacy() {
    let sidecar = Sidecar::start().await;
    let service = &sidecar.service;
    let campaign = |session| {
        Command::Campaign(Campaign {
            election: name("e"),
            candidate: name("one"),
            session,
            ttl_ms: 60_000,
            priority: 0,
            metadata: "".into(),
        })
    };
    let first = Campaigned::try_from(execute(service, campaign(None)).await).unwrap();
    let leave = |candidacy| Command::Leave {
        election: name("e"),
        candidate: name("one"),
        session: first.session,
        candidacy: Some(candidacy),
    };
    execute(service, leave(first.candidacy)).await;
    assert!(sidecar.relied_on_until().is_none());
    let again = execute(service, campaign(Some(first.session))).await;
    let again = Campaigned::try_from(again).unwrap();
    sidecar
        .until("it leads again", || sidecar.relied_on_until().is_some())
        .await;
    execute(service, leave(first.candidacy)).await;
    let resign = |token| Command::Resign {
        election: name("e"),
        session: first.session,
        token,
        candidate: None,
    };
    execute(service, resign(first.token.unwrap())).await;
    assert!(sidecar.relied_on_until().is_some());
    execute(service, resign(again.token.unwrap())).await;
    assert!(sidecar.relied_on_until().is_none());
}

#[tokio::test]
async fn the_application_relies_on_a_lost_leadership_until_it_expires_or_the_application_stops() {
    let sidecar = Sidecar::leading(60_000).await;
    let until = sidecar.relied_on_until().unwrap();
    let session = sidecar.service.sessions.all().pop().unwrap();
    let force = Command::ForceRelease {
        election: name("e"),
        token: None,
        reason: "a test".into(),
        i_accept_two_leaders: true,
    };
    execute(&sidecar.service, force).await;
    sidecar
        .until("it no longer leads", || sidecar.relied_on_until().is_none())
        .await;
    assert!(session.relied_on_until() >= until);
    // Neither a new leadership nor the end of the session affects this time.
    session.end();
    assert!(session.relied_on_until() >= until);
}

#[tokio::test]
async fn the_application_does_not_lead_with_the_token_of_its_successor() {
    let sidecar = Sidecar::leading(60_000).await;
    // Another cluster provides the state after a release by force that the sidecar has not observed yet.
    let later = Election::in_memory().await.unwrap();
    let later = later.candidate("two").unwrap().ttl(TIMEOUT);
    let successor = later.campaign("e").await.unwrap();
    let api = Api::new(
        later.service(),
        ProcessRole::Sidecar,
        None,
        CancellationToken::new(),
    );
    let api = api.with_sessions(Arc::clone(&sidecar.service.sessions));
    let request = http::Request::get("/v1/elections/e?candidate=one");
    let request = request.body(axum::body::Body::empty()).unwrap();
    let response = api.router().unwrap().oneshot(request).await.unwrap();
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
    let answer: serde_json::Value = serde_json::from_slice(&body.unwrap()).unwrap();
    assert_eq!(answer["fencing_token"], successor.token().0);
    assert_eq!(answer["self"], "observer");
    assert_eq!(answer["valid_for_ms"], 0);
}
