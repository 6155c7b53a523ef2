//! The searches and forms of the work queue's dashboard. Only a container serves its pages, so the inputs pass through loopback.

use super::http::{RUNTIME, send};
use super::targets::node;
use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{Method, Request, Response, StatusCode, request::Parts};
use http_body_util::BodyExt as _;
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use quorate_core::runtime::settings::FlagValues;
use quorate_core::runtime::{ContainerSpec, Pattern, ProcessRole, Settings, Shutdown, run};
use quorate_work_queue::machine::QueueStateMachine;
use quorate_work_queue::server::compose;
use serde_json::Value;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, LazyLock};

/// The requests that give the pages something to show. The IDs in their responses replace `JOB`, `BATCH` and `RUN`.
const CONTENT: [(&str, &str, &str); 6] = [
    ("POST /v1/queues/q/jobs", r#"{"payload":1}"#, ""),
    ("POST /v1/queues/q/leases", r#"{"worker":"w"}"#, ""),
    (
        "POST /v1/queues/q/jobs",
        r#"{"payload":"a","labels":{"k":"v"}}"#,
        "JOB",
    ),
    ("POST /v1/batches", r#"{"queue":"q"}"#, "BATCH"),
    ("PUT /v1/pipelines/p", r#"{"stages":[{"name":"a"}]}"#, ""),
    (
        "POST /v1/pipelines/p/runs",
        r#"{"items":[{"payload":1}]}"#,
        "RUN",
    ),
];

const PAGES: [&str; 15] = [
    "",
    "/find?q=JOB",
    "/find?q=A-1&matching=&after=",
    "/queues?page_token=",
    "/queues/q/causes",
    "/queues/q/jobs?state=any&error_contains=e&cause=0123456789ab&origin=q",
    "/queues/q",
    "/queues/q/jobs?state=ready&label=k%3Dv&search=a&page_token=",
    "/dead?search=a&after=&queue=q&page_token=",
    "/jobs/JOB",
    "/jobs/JOB/logs/1",
    "/workers?queue=q&stopped=true&page_token=",
    "/worker?name=w",
    "/batches/BATCH",
    "/pipelines/p/runs/RUN",
];

const FORMS: [(&str, &str); 8] = [
    ("/queues/q/pause", ""),
    ("/queues/q/purge", "confirm=other"),
    (
        "/queues/q/redrive",
        "state=dead&label=k%3Dv&error_contains=e&max=1",
    ),
    ("/queues/q/cancel", "state=delayed&label=k%3Dv&max=1"),
    ("/jobs/JOB/retry", "pipeline=p&run=RUN"),
    ("/selection", "verb=retry&job=JOB&queue=q&list=state%3Ddead"),
    ("/worker/release", "name=w&queue=q"),
    ("/sign-in", "token=t&next=%2Fui"),
];

/// A container with the valid inputs for it.
struct Site {
    /// Adds the CSRF token to each form, and passes the request on.
    proxy: Router,
    seeds: Vec<String>,
}

static SITE: LazyLock<Site> = LazyLock::new(|| {
    let server = Server::start();
    let form = "content-type:application/x-www-form-urlencoded";
    let pages = PAGES.map(|path| format!("GET /ui{path}\nx-forwarded-prefix:/p\ncookie:a=b\n\n"));
    let forms = FORMS.map(|(path, fields)| format!("POST /ui{path}\n{form}\n\n{fields}"));
    let mut seeds = [&pages[..], &forms].concat();
    for (request, body, placeholder) in CONTENT {
        let response = server.text(request, body);
        if !placeholder.is_empty() {
            let response: Value = serde_json::from_str(&response).expect("the response is JSON");
            let object = response.pointer("/jobs/0").unwrap_or(&response);
            let id = object["id"].as_str().expect("the response has an ID");
            seeds = seeds.iter().map(|it| it.replace(placeholder, id)).collect();
        }
    }
    let page = server.text("GET /ui/queues/q", "");
    let (_, field) = page
        .split_once(r#"name="csrf" value=""#)
        .expect("the page has a form");
    let csrf = format!("&csrf={}", field.split('"').next().unwrap_or_default());
    let proxy = Router::new().fallback(async move |mut parts: Parts, body: Bytes| {
        let token = if parts.method == Method::POST {
            csrf.as_bytes()
        } else {
            &[]
        };
        // The client frames the body.
        parts.headers.remove(CONTENT_LENGTH);
        parts.headers.remove(TRANSFER_ENCODING);
        let request = Request::from_parts(parts, [&body, token].concat().into());
        server.call(request).await.ok_or(StatusCode::BAD_GATEWAY)
    });
    Site { proxy, seeds }
});

#[derive(Clone)]
struct Server {
    address: SocketAddr,
    client: Client<HttpConnector, Body>,
}

impl Server {
    fn start() -> Self {
        let settings = Settings::load_from(Pattern::WorkQueue, &FlagValues::new(), &[]);
        let bind = || TcpListener::bind("127.0.0.1:0").expect("a free port");
        let (api, queue) = (bind(), Arc::new(node::<QueueStateMachine>()));
        let address = api.local_addr().expect("it is bound");
        let spec = ContainerSpec {
            api: Some(api),
            ops: Some(bind()),
            ..ContainerSpec::new(Pattern::WorkQueue, ProcessRole::Serve, "1")
        };
        // Without the routes of the cluster, no input can name another host.
        let start = |starting| async move { compose(queue, &starting) };
        RUNTIME.spawn(run(
            spec,
            settings.expect("valid defaults"),
            Shutdown::manual(),
            start,
        ));
        let client = Client::builder(TokioExecutor::new()).build_http();
        let server = Self { address, client };
        server.text("GET /v1/wait?timeout_ms=60000", "");
        server
    }

    /// Sends a request to this server, whatever host it names. An internal error is a bug.
    async fn call(&self, mut request: Request<Body>) -> Option<Response<Body>> {
        let path = request
            .uri()
            .path_and_query()
            .filter(|it| it.path().starts_with('/'))?;
        *request.uri_mut() = format!("http://{}{path}", self.address).parse().ok()?;
        let response = self.client.request(request).await.ok()?;
        assert_ne!(response.status(), StatusCode::INTERNAL_SERVER_ERROR);
        Some(response.map(Body::new))
    }

    /// Sends a request that must succeed.
    fn text(&self, line: &str, json: &'static str) -> String {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let request = Request::builder().method(method).uri(path);
        let request = request
            .header("content-type", "application/json")
            .body(json.into());
        RUNTIME.block_on(async {
            let response = self
                .call(request.expect("a valid request"))
                .await
                .expect("a response");
            assert!(response.status().is_success(), "{line}: {response:?}");
            let body = response.collect().await.expect("a complete body");
            String::from_utf8_lossy(&body.to_bytes()).into_owned()
        })
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    SITE.seeds.iter().map(|it| it.as_bytes().to_vec()).collect()
}

pub(super) fn visit(input: &[u8]) -> String {
    send(&SITE.proxy, input)
}
