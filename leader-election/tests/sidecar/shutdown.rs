//! Proves that a sidecar that shuts down ends no leadership while its application may rely on it, even if the
//! leadership was lost before, and does not wait for leaderships that the application has stopped.

use super::{App, Hooks, PATIENCE, first, second, until_second_leads};
use crate::container::Container;
use quorate_proto::election as pb;
use serde_json::{Value, json};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Longer than any validity that the sidecar reports in these tests.
const GRACE: (&str, &str) = ("QUORATE_SHUTDOWN_GRACE_MS", "60000");

/// Returns the time until which an application may rely on its leadership after this response to a request that was
/// sent at `asked`. `None` if it does not lead.
fn believed(asked: Instant, answer: &Value) -> Option<Instant> {
    let valid_for = Duration::from_millis(answer["valid_for_ms"].as_u64().unwrap_or(0));
    (answer["self"] == "leader" && !valid_for.is_zero()).then(|| asked + valid_for)
}

/// Queries until the candidate leads (`leading`) or no longer leads. Returns the latest time until which the
/// application may rely on its leadership.
pub(super) async fn believed_until(leading: bool, sidecar: &Container, path: &str) -> Instant {
    let end = Instant::now() + PATIENCE;
    let mut latest = None;
    loop {
        let asked = Instant::now();
        assert!(asked < end, "the role of the candidate never changes");
        let answer = sidecar.http().get(path).await;
        match believed(asked, &answer.json()) {
            Some(until) if leading => return until,
            Some(until) => latest = latest.max(Some(until)),
            None if leading => {}
            None => return latest.unwrap_or(asked),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Checks that the second candidate leads only when the application no longer relies on its leadership.
pub(super) async fn second_leads_after(
    relied_on_until: Instant,
    server: &Container,
    election: &str,
) {
    until_second_leads(server, election).await;
    assert!(
        Instant::now() >= relied_on_until,
        "{election} has another leader while the application may rely on its leadership"
    );
}

#[derive(Clone, Copy)]
enum Lost {
    Unwell,
    Revoked,
    HandedOver,
}

/// The application leads and loses its leadership, and then the container shuts down.
async fn lost_and_stopped(how: Lost) {
    let server = Container::start().await;
    let hooks = Hooks::default();
    let url = hooks.serve().await;
    hooks.well.store(true, Ordering::SeqCst);
    let sidecar = first(
        server.address,
        &[
            ("QUORATE_APP_HEALTH_URL", &url),
            ("QUORATE_SESSION_TTL_MS", "6000"),
            GRACE,
        ],
    )
    .await;
    believed_until(true, &sidecar, "/v1/elections/e").await;
    second(&server).await;
    let relied_on_until = believed_until(true, &sidecar, "/v1/elections/e").await;
    let http = server.http();
    match how {
        Lost::Unwell => hooks.well.store(false, Ordering::SeqCst),
        Lost::Revoked => {
            let revoke = json!({"reason": "test"});
            http.post("/v1/elections/e/revoke", &revoke).await.ok();
        }
        Lost::HandedOver => {
            let transfer = json!({"to": "two", "drain_ms": 3_600_000});
            http.post("/v1/elections/e/transfer", &transfer).await.ok();
        }
    }
    let relied_on_until =
        relied_on_until.max(believed_until(false, &sidecar, "/v1/elections/e").await);
    sidecar.shutdown.trigger();
    second_leads_after(relied_on_until, &server, "e").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reported_validity_expires_first_after_a_failed_health_check() {
    lost_and_stopped(Lost::Unwell).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reported_validity_expires_first_after_a_revocation() {
    lost_and_stopped(Lost::Revoked).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reported_validity_expires_first_in_a_transfer_without_a_drain_hook() {
    lost_and_stopped(Lost::HandedOver).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_one_leadership_does_not_end_the_validity_of_another() {
    // Proves: of two leaderships of a session, the one that drained gets a successor at once. The one that was lost and
    // not stopped gets a successor when its reported validity has passed.
    let server = Container::start().await;
    let app = App::start();
    let hooks = Hooks {
        hung: Some("lost"),
        ..Hooks::default()
    };
    let (pid, url) = (app.pid(), hooks.serve().await);
    let sidecar = server
        .sidecar(&[
            ("QUORATE_APP_PID", &pid),
            ("QUORATE_APP_DRAIN_URL", &url),
            GRACE,
        ])
        .await;
    let (http, asked) = (sidecar.http(), Instant::now());
    let opened = http.post("/v1/sessions", &json!({"ttl_ms": 4_000})).await;
    let opened = opened.ok();
    let mut session_until = asked;
    for election in ["lost", "kept"] {
        let path = |id: &str| format!("/v1/elections/{election}/candidates/{id}");
        let one = json!({"session": opened["session"]});
        http.put(&path("one"), &one).await.ok();
        let two = json!({"ttl_ms": 3_600_000});
        server.http().put(&path("two"), &two).await.ok();
        session_until = Instant::now() + Duration::from_secs(4);
    }
    // Wait until the reported validity of the whole session has passed.
    tokio::time::sleep_until(session_until.into()).await;
    let lost = "/v1/elections/lost?candidate=one";
    believed_until(true, &sidecar, "/v1/elections/kept?candidate=one").await;
    let relied_on_until = believed_until(true, &sidecar, lost).await;
    let revoke = json!({"reason": "test"});
    let orders = server.http();
    let revoked = orders.post("/v1/elections/lost/revoke", &revoke).await;
    revoked.ok();
    let relied_on_until = relied_on_until.max(believed_until(false, &sidecar, lost).await);
    sidecar.shutdown.trigger();
    until_second_leads(&server, "kept").await;
    second_leads_after(relied_on_until, &server, "lost").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reported_validity_of_a_session_expires_before_it_is_closed() {
    // Proves: the application that opened a session may rely on its leaderships for the length of the session, even if
    // the sidecar does not know them.
    let server = Container::start().await;
    let sidecar = server.sidecar(&[GRACE]).await;
    let mut grpc = sidecar.grpc();
    let (ttl_ms, asked) = (5_000, Instant::now());
    let opened = grpc
        .open_session(pb::OpenSessionRequest {
            ttl_ms,
            ..pb::OpenSessionRequest::default()
        })
        .await;
    let session = opened.unwrap().into_inner().session;
    let relied_on_until = asked + Duration::from_millis(ttl_ms) * 99 / 100;
    let campaigned = grpc
        .campaign(pb::CampaignRequest {
            election: "e".to_owned(),
            candidate: "one".to_owned(),
            session,
            ..pb::CampaignRequest::default()
        })
        .await;
    assert!(campaigned.unwrap().into_inner().token.is_some());
    second(&server).await;
    drop(grpc);
    sidecar.shutdown.trigger();
    second_leads_after(relied_on_until, &server, "e").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_that_closed_its_session_is_not_waited_for() {
    let server = Container::start().await;
    let sidecar = server.sidecar(&[GRACE]).await;
    let http = sidecar.http();
    let body = json!({"ttl_ms": 3_600_000, "wait_ms": 9_000});
    let led = http.put("/v1/elections/e/candidates/one", &body).await.ok();
    assert_eq!(led["self"], "leader");
    let session = led["session"].as_str().unwrap();
    let closed = http.delete(&format!("/v1/sessions/{session}")).await;
    assert_eq!(closed.status, 204);
    sidecar.shutdown.trigger();
    // The grace period is as long as `PATIENCE`, so this proves that the sidecar does not wait for it.
    tokio::time::timeout(PATIENCE / 2, sidecar.ended)
        .await
        .unwrap()
        .unwrap();
}

/// Proves that a former leader is not asked to drain, although it still relies on its session.
#[tokio::test(flavor = "multi_thread")]
async fn a_leadership_that_has_ended_is_not_drained() {
    let server = Container::start().await;
    let (app, hooks) = (App::start(), Hooks::default());
    let (pid, url) = (app.pid(), hooks.serve().await);
    let sidecar = server
        .sidecar(&[
            ("QUORATE_APP_PID", &pid),
            ("QUORATE_APP_DRAIN_URL", &url),
            GRACE,
        ])
        .await;
    let http = sidecar.http();
    let body = json!({"ttl_ms": 3_000, "wait_ms": 9_000});
    let led = http.put("/v1/elections/e/candidates/one", &body).await.ok();
    assert_eq!(led["self"], "leader");
    let resign = json!({"session": led["session"], "fencing_token": led["fencing_token"]});
    let resigned = http
        .post("/v1/elections/e/candidates/one/resign", &resign)
        .await;
    resigned.ok();
    sidecar.shutdown.trigger();
    let ended = tokio::time::timeout(PATIENCE, sidecar.ended).await;
    ended.unwrap().unwrap();
    assert_eq!(hooks.drained.load(Ordering::SeqCst), 0);
}

/// The lease is longer than the test, so only a release lets the second candidate lead.
#[tokio::test(flavor = "multi_thread")]
async fn a_native_sidecar_hands_over_at_once_if_the_port_of_its_application_is_closed() {
    let server = Container::start().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let routes = axum::Router::new().fallback(async || "");
    let application = tokio::spawn(axum::serve(listener, routes).into_future());
    let settings = [
        ("QUORATE_APP_HEALTH_URL", &*url),
        ("QUORATE_APP_EXITS_FIRST", "1"),
        ("QUORATE_SESSION_TTL_MS", "600000"),
        GRACE,
    ];
    let sidecar = first(server.address, &settings).await;
    believed_until(true, &sidecar, "/v1/elections/e").await;
    second(&server).await;
    application.abort();
    application.await.unwrap_err();
    sidecar.shutdown.trigger();
    until_second_leads(&server, "e").await;
}
