//! The dashboard as a browser without a script sees it: its sessions, its roles, its audit log and its hints. `tests/browser` has
//! the tests with a real browser.

use super::*;

const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");

/// A user who has signed in.
pub(super) struct Browser<'a> {
    api: &'a Api,
    cookie: String,
    csrf: String,
}

async fn submit(
    api: &Api,
    path: &str,
    headers: &[(&str, &str)],
    fields: &str,
) -> http::Response<Incoming> {
    let (request, headers) = (format!("POST {path}"), [headers, &[FORM]].concat());
    api.open("", &request, &headers, (fields.into(), false))
        .await
}

impl<'a> Browser<'a> {
    pub(super) async fn sign_in(api: &'a Api, client: &str) -> Self {
        let response = submit(api, "/ui/sign-in", &[], &format!("token={}", token(client))).await;
        let cookie = response.headers()["set-cookie"].to_str().unwrap();
        let cookie = cookie.split(';').next().unwrap().to_owned();
        let mut browser = Self {
            api,
            cookie,
            csrf: String::new(),
        };
        let page = browser.get("/ui/no-such-page").await.text;
        let (_, rest) = page.split_once(r#"name="csrf" value=""#).unwrap();
        browser.csrf = rest.split('"').next().unwrap().to_owned();
        browser
    }

    pub(super) async fn get(&self, path: &str) -> Response {
        let (request, headers) = (format!("GET {path}"), [("cookie", &*self.cookie)]);
        self.api
            .rest_with("", &request, &headers, Value::Null)
            .await
    }

    pub(super) async fn submit(&self, path: &str, fields: &str) -> Response {
        let fields = format!("csrf={}&{fields}", self.csrf);
        read(
            submit(self.api, path, &[("cookie", self.cookie.as_str())], &fields).await,
            false,
        )
        .await
    }
}

/// Whether the audit log has a line with all of these texts.
fn is_audited(api: &Api, texts: &[&str]) -> bool {
    let has_all = |line: &str| line.contains("audit") && texts.iter().all(|it| line.contains(it));
    api.log().lines().any(has_all)
}

/// The page or action in the dashboard, the fields of its form, the request in REST, and the operation in the audit log.
type Row = (&'static str, &'static str, &'static str, &'static str);

const CLUSTER: &[Row] = &[
    ("/ui/cluster", "", "GET /v1/cluster", ""),
    (
        "/ui/cluster/transfer",
        "to=1",
        "POST /v1/cluster/transfer",
        "transfer_cluster",
    ),
];

#[rustfmt::skip]
const QUEUE: &[Row] = &[
    ("/ui", "", "GET /v1/queues", ""),
    ("/ui/queues", "", "GET /v1/queues", ""),
    ("/ui/queues/a-1", "", "GET /v1/queues/a-1", ""),
    ("/ui/queues/a-1/jobs?state=leased", "", "GET /v1/queues/a-1/jobs", ""),
    ("/ui/queues/a-1/jobs?state=leased&search=secret", "", "GET /v1/queues/a-1/jobs", ""),
    ("/ui/queues/a-1/jobs?search=secret", "", "GET /v1/queues/a-1/jobs?payload_contains=secret", ""),
    ("/ui/queues/a-1/causes", "", "GET /v1/queues/a-1/causes", ""),
    ("/ui/find?q=secret", "", "GET /v1/queues", ""),
    ("/ui/dead", "", "GET /v1/queues", ""),
    ("/ui/schedules", "", "GET /v1/schedules", ""),
    ("/ui/jobs/{job}", "", "GET /v1/jobs/{job}", ""),
    ("/ui/workers", "", "GET /v1/workers", ""),
    ("/ui/workers?queue=a-1", "", "GET /v1/workers?queue=a-1", ""),
    ("/ui/worker?name={worker}", "", "GET /v1/workers/{worker}", ""),
    ("/ui/batches", "", "GET /v1/batches", ""),
    ("/ui/batches/{batch}", "", "GET /v1/batches/{batch}", ""),
    ("/ui/pipelines", "", "GET /v1/pipelines", ""),
    ("/ui/pipelines/a-p", "", "GET /v1/pipelines/a-p", ""),
    ("/ui/pipelines/a-p/runs/{run}", "", "GET /v1/pipelines/a-p/runs/{run}", ""),
    ("/ui/queues/a-1/pause", "", "POST /v1/queues/a-1/pause", "pause"),
    ("/ui/queues/a-1/drain", "", "POST /v1/queues/a-1/drain", "drain"),
    ("/ui/queues/a-1/resume", "", "POST /v1/queues/a-1/resume", "resume"),
    ("/ui/queues/a-1/purge", "confirm=a-1", "POST /v1/queues/a-1/purge", "purge"),
    ("/ui/queues/a-1/redrive", "dry_run=true", "POST /v1/queues/a-1/redrive", "redrive"),
    ("/ui/queues/a-1/cancel", "dry_run=true", "POST /v1/queues/a-1/cancel", "cancel_jobs"),
    ("/ui/worker/quarantine", "queue=a-1&name={worker}", "POST /v1/queues/a-1/workers/{worker}/quarantine", "quarantine"),
    ("/ui/worker/release", "queue=a-1&name={worker}", "POST /v1/queues/a-1/workers/{worker}/release", "release"),
    ("/ui/jobs/{job}/retry", "", "POST /v1/jobs/{job}/retry", "retry_job"),
    ("/ui/jobs/{job}/skip", "", "POST /v1/jobs/{job}/skip", "skip_child"),
    ("/ui/jobs/{job}/cancel", "", "POST /v1/jobs/{job}/cancel", "cancel_job"),
    ("/ui/batches/{batch}/cancel", "", "POST /v1/batches/{batch}/cancel", "cancel_batch"),
    ("/ui/pipelines/a-p/runs/{run}/retry", "", "POST /v1/pipelines/a-p/runs/{run}/retry", "retry_run"),
    ("/ui/pipelines/a-p/runs/{run}/cancel", "", "POST /v1/pipelines/a-p/runs/{run}/cancel", "cancel_run"),
];

#[rustfmt::skip]
const ELECTION: &[Row] = &[
    ("/ui", "", "GET /v1/elections", ""),
    ("/ui/elections/a-1", "", "GET /v1/elections/a-1/leaderships", ""),
    ("/ui/elections/a-1/transfer", "to=other&drain_s=1&fencing_token=1", "POST /v1/elections/a-1/transfer", "transfer"),
];

const FANOUT: &[Row] = &[
    ("/ui", "", "GET /v1/fanouts", ""),
    ("/ui/fanouts/a-1", "", "GET /v1/fanouts/a-1/targets", ""),
];

/// Tries each row with each role. The dashboard must deny exactly what REST denies, and log each action with its principal.
async fn compare(api: &Api, rows: &[Row], names: &Value) {
    let own = Role::ALL.map(|role| format!("a-{}", role.as_str()));
    let others = ["none", "b-admin", "all-operator"].map(String::from);
    for client in others[..2].iter().chain(&own).chain(&others[2..]) {
        let browser = Browser::sign_in(api, client).await;
        for (path, fields, request, operation) in rows {
            let (path, request) = (fill(path, names), fill(request, names));
            let (page, body) = match *operation {
                "" => (browser.get(&path).await, Value::Null),
                "transfer" => (browser.submit(&path, fields).await, json!({"to": "other"})),
                _ => (browser.submit(&path, &fill(fields, names)).await, json!({})),
            };
            // The request to REST follows later, so this line comes from the dashboard.
            if !operation.is_empty() && !page.is_denied() {
                let principal = format!("client:{client}");
                until(&path, || {
                    is_audited(api, &[&principal, operation, "allowed"])
                });
            }
            let rest = api.rest(client, &request, body).await;
            assert_eq!(
                page.is_denied(),
                rest.is_denied(),
                "{client}: {path}: {page:?}"
            );
            assert!(
                !operation.is_empty() || page.status == rest.status,
                "{client}: {path}: {page:?}"
            );
            assert!(page.status != 403 || !page.text.contains("data-updates"));
            if client == "b-admin" && page.status == 200 {
                assert!(
                    !page.text.contains("a-1") && !page.text.contains("/a-p"),
                    "{path}: {page:?}"
                );
            }
        }
    }
}

#[tokio::test]
async fn each_page_and_action_needs_the_role_of_its_request_in_rest() {
    let [queue, election, root] =
        ["work-queue", "leader-election", "scatter-gather"].map(Api::server);
    let mut names = queue_objects(&queue, "a").await;
    let stages = json!({"stages": [{"name": "only"}]});
    queue
        .rest("all-admin", "PUT /v1/pipelines/a-p", stages)
        .await
        .json();
    let items = json!({"items": [{"payload": 1}]});
    names["run"] = queue
        .rest("all-admin", "POST /v1/pipelines/a-p/runs", items)
        .await
        .get("/id")
        .into();
    let operator = Browser::sign_in(&queue, "a-operator").await;
    let preview = operator
        .submit("/ui/queues/a-p--only/cancel", "dry_run=true")
        .await;
    assert!(preview.text.contains("its whole run"), "{preview:?}");
    leader(&election, "a").await;
    compare(&queue, &[QUEUE, CLUSTER].concat(), &names).await;
    let run = fill("a-p, run {run}", &names);
    assert!(is_audited(&queue, &["cancel_run", &run]));
    compare(&election, &[ELECTION, CLUSTER].concat(), &names).await;
    compare(&root, FANOUT, &names).await;
}

#[tokio::test]
async fn dead_letters_are_redriven_from_the_queue_to_which_they_have_moved() {
    let api = Api::server("work-queue");
    for (request, body) in [
        ("PUT /v1/queues/a-1", json!({"dead_letter": "a-2"})),
        ("POST /v1/queues/a-1/jobs", json!({"payload": 1})),
    ] {
        api.rest("a-admin", request, body).await.json();
    }
    let leased = api
        .rest(
            "a-admin",
            "POST /v1/queues/a-1/leases",
            json!({"worker": "host"}),
        )
        .await;
    let fail = format!("POST /v1/leases/{}/fail", leased.get("/leases/0/lease_id"));
    api.rest("a-admin", &fail, json!({"error": "e", "retry": false}))
        .await
        .json();

    let user = Browser::sign_in(&api, "a-admin").await;
    let page = user.get("/ui/queues/a-1").await.text;
    assert!(!page.contains("1 dead job"), "{page}");
    assert!(page.contains("/ui/queues/a-2/causes"), "{page}");
    assert!(page.contains("now 0 jobs"), "{page}");
    let page = user.get("/ui/queues/a-1/jobs?state=dead").await.text;
    assert!(!page.contains("/redrive"), "{page}");
    // The job remains moved without the setting.
    api.rest("a-admin", "PUT /v1/queues/a-1", json!({}))
        .await
        .json();
    let page = user.get("/ui/queues/a-1").await.text;
    assert!(!page.contains("1 dead job"), "{page}");
    assert!(page.contains("now 0 jobs"), "{page}");
    let page = user.get("/ui/queues/a-2/jobs?state=ready").await.text;
    assert!(page.contains(r#"name="to""#), "{page}");

    let redrive = "/ui/queues/a-2/redrive";
    let preview = user
        .submit(redrive, "state=ready&to=a-1&dry_run=true")
        .await;
    for expected in [
        "Move 1 job?",
        r#"name="state" value="ready""#,
        r#"name="to" value="a-1""#,
    ] {
        assert!(preview.text.contains(expected), "{preview:?}");
    }
    user.submit(redrive, "state=ready&to=a-1&max=1").await;
    let queue = api.get("a-admin", "/v1/queues/a-1").await.json();
    assert_eq!(queue["counts"]["ready"], 1);
}

#[tokio::test]
async fn a_draining_queue_can_be_paused_and_resumed() {
    let api = Api::server("work-queue");
    queue_objects(&api, "a").await;
    let user = Browser::sign_in(&api, "a-operator").await;
    user.submit("/ui/queues/a-1/drain", "").await;
    let page = user.get("/ui/queues/a-1").await.text;
    for expected in [
        "is draining",
        "/ui/queues/a-1/pause",
        "/ui/queues/a-1/resume",
    ] {
        assert!(page.contains(expected), "{expected}: {page}");
    }
}

#[tokio::test]
async fn forms_need_a_session_its_csrf_token_and_the_own_origin() {
    let api = Api::server("work-queue");
    queue_objects(&api, "a").await;
    let (own, pause) = (format!("http://{}", api.address), "/ui/queues/a-1/pause");
    let stranger = api.get("", "/ui/queues/a-1").await;
    assert!(
        stranger.status == 401 && stranger.text.contains("Sign in"),
        "{stranger:?}"
    );
    assert_eq!(
        submit(&api, "/ui/sign-in", &[], "token=wrong")
            .await
            .status(),
        401
    );
    until("the denial", || is_audited(&api, &["sign_in", "denied"]));
    for (next, location) in [
        ("/ui/queues", "/ui/queues"),
        ("//evil.example/ui", "/ui"),
        ("https://evil.example/ui", "/ui"),
        ("/ui%23%0d%0a", "/ui"),
        ("/v1/info", "/ui"),
    ] {
        let response = submit(
            &api,
            "/ui/sign-in",
            &[],
            &format!("token={}&next={next}", token("a-reader")),
        )
        .await;
        let header = |name| response.headers()[name].to_str().unwrap();
        assert_eq!(
            (header("location"), header("referrer-policy")),
            (location, "same-origin")
        );
        assert!(header("set-cookie").contains("; HttpOnly; SameSite=Lax"));
        assert!(header("content-security-policy").starts_with("default-src 'none';"));
    }

    let [user, other] = [
        Browser::sign_in(&api, "a-admin").await,
        Browser::sign_in(&api, "a-admin").await,
    ];
    let cookie = ("cookie", &*user.cookie);
    let (valid, secure) = (user.csrf.as_str(), own.replace("http", "https"));
    let same_site = [
        ("sec-fetch-site", "same-site"),
        ("sec-fetch-dest", "document"),
    ];
    for (headers, csrf, status) in [
        (vec![], valid, 401),
        (vec![cookie], "", 403),
        (vec![cookie], other.csrf.as_str(), 403),
        (vec![cookie, ("origin", "http://evil.example")], valid, 403),
        (vec![cookie, ("origin", "null")], valid, 403),
        (vec![cookie, ("origin", secure.as_str())], valid, 403),
        (vec![cookie, same_site[0], same_site[1]], valid, 403),
    ] {
        let response = submit(&api, pause, &headers, &format!("csrf={csrf}")).await;
        assert_eq!(response.status(), status, "{headers:?}");
    }
    assert_eq!(user.get(pause).await.status, 405);
    assert_eq!(
        api.get("a-admin", "/v1/queues/a-1").await.json()["paused"],
        false
    );
    let accepted = submit(
        &api,
        pause,
        &[cookie, ("origin", own.as_str())],
        &format!("csrf={}", user.csrf),
    )
    .await;
    assert_eq!(accepted.status(), 303);

    // Another site may link to a page, but not embed it.
    for (destination, status) in [("document", 200), ("iframe", 403), ("script", 403)] {
        let headers = [
            cookie,
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-dest", destination),
        ];
        assert_eq!(
            api.rest_with("", "GET /ui", &headers, Value::Null)
                .await
                .status,
            status
        );
    }
    // A session is no credential for the API.
    for (path, status) in [
        ("/v1/queues", 401),
        ("/uix", 401),
        ("/ui/../v1/queues", 404),
    ] {
        assert_eq!(user.get(path).await.status, status, "{path}");
    }

    assert_eq!(other.submit("/ui/sign-out", "").await.status, 303);
    for operation in ["sign_in", "sign_out"] {
        until(operation, || {
            is_audited(&api, &["client:a-admin", operation, "allowed"])
        });
    }
    assert_eq!(
        (other.get("/ui").await.status, user.get("/ui").await.status),
        (401, 200)
    );
    let headers = [cookie, ("accept", "text/event-stream")];
    let updates = api.open("", "GET /ui", &headers, (Vec::new(), false)).await;
    let roles = roles_file().replace("admin = ['a-*']", "reader = ['a-*']");
    std::fs::write(api.path("roles.toml"), roles).unwrap();
    assert_eq!(read(updates, false).await.status, 200, "the stream ends");
    assert_eq!(user.get("/ui").await.status, 401);
}

#[tokio::test]
async fn links_redirections_and_the_cookie_stay_below_the_prefix_of_a_proxy() {
    let api = Api::server("work-queue");
    let names = queue_objects(&api, "a").await;
    let sign_in = format!("token={}&next=/ui/queues", token("a-admin"));
    for (header, prefix) in [
        ("/jobs/", "/jobs"),
        ("//other.example", ""),
        ("/\"><b>", ""),
    ] {
        let proxy = ("x-forwarded-prefix", header);
        let response = submit(&api, "/ui/sign-in", &[proxy], &sign_in).await;
        assert_eq!(
            response.headers()["location"],
            format!("{prefix}/ui/queues")
        );
        let cookie = response.headers()["set-cookie"].to_str().unwrap();
        assert!(cookie.contains(&format!("; Path={prefix}/ui;")), "{cookie}");
        let session = [proxy, ("cookie", cookie.split(';').next().unwrap())];
        let found = api.open("", "GET /ui/find?q=a-1", &session, Default::default());
        assert_eq!(
            found.await.headers()["location"],
            format!("{prefix}/ui/queues/a-1")
        );

        let mut pages = vec![api.rest_with("", "GET /ui", &[proxy], Value::Null).await];
        let rows = QUEUE.iter().chain(CLUSTER);
        for (path, ..) in rows.filter(|row| row.3.is_empty() && !row.0.contains("{run}")) {
            let request = format!("GET {}", fill(path, &names));
            pages.push(api.rest_with("", &request, &session, Value::Null).await);
        }
        let stream = [session[0], session[1], ("accept", "text/event-stream")];
        pages.push(
            read(
                api.open("", "GET /ui", &stream, Default::default()).await,
                true,
            )
            .await,
        );
        for page in pages {
            let others = ["name=\"next\" value=", "aria-keyshortcuts="];
            let addresses = page.text.replace(others[0], "").replace(others[1], "");
            let own = addresses.matches(&format!("=\"{prefix}/ui")).count();
            assert!(
                own > 0 && own == addresses.matches("=\"/").count(),
                "{page:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_search_ignores_spaces_and_reports_that_nothing_matches() {
    let [election, root] = ["leader-election", "scatter-gather"].map(Api::server);
    leader(&election, "a").await;
    for api in [&election, &root] {
        let found = api.get("a-reader", "/ui/find?q=a-1+").await;
        assert_eq!(found.status, 303, "{found:?}");
    }
    let page = election.get("a-reader", "/ui?prefix=a-2").await;
    assert!(page.text.contains("No election matches"), "{page:?}");
}

#[tokio::test]
async fn a_search_finds_pipelines_and_their_runs() {
    let api = Api::server("work-queue");
    let call = async |request: &str, body: Value| api.rest("all-admin", request, body).await;
    let stages = json!({"stages": [{"name": "only"}]});
    call("PUT /v1/pipelines/a-p", stages).await.json();
    let items = json!({"items": [{"payload": 1}]});
    let run = call("POST /v1/pipelines/a-p/runs", items).await.get("/id");
    let run_page = format!("/ui/pipelines/a-p/runs/{run}");
    for (text, page) in [
        ("a-p", "/ui/pipelines/a-p"),
        ("a-p--only", "/ui/queues/a-p--only"),
        (run.as_str(), run_page.as_str()),
    ] {
        let request = format!("GET /ui/find?q={text}");
        let found = api.open("a-reader", &request, &[], Default::default());
        assert_eq!(found.await.headers()["location"], page);
    }
    let hidden = api.get("b-admin", &format!("/ui/find?q={run}")).await;
    assert_eq!(hidden.status, 404, "{hidden:?}");
}

#[tokio::test]
async fn a_gate_has_no_dashboard_and_protects_that_path_of_its_leaf() {
    let gate = Api::start(&[
        "sidecar",
        "scatter-gather",
        "--upstream",
        "http://127.0.0.1:1",
    ]);
    for path in ["/ui", "/ui/style.css", "/ui/sign-in"] {
        let response = gate.get("", path).await;
        assert!(
            response.status == 401 && response.text.starts_with('{'),
            "{response:?}"
        );
    }
}

/// A preview limits a bulk cancellation, and pages do not grow with the jobs. `make soak` runs this with 100,000 jobs.
#[tokio::test]
async fn many_jobs_are_counted_and_not_listed() {
    let thousands = if cfg!(debug_assertions) { 2 } else { 100 };
    let api = Api::server("work-queue");
    let browser = Browser::sign_in(&api, "a-operator").await;
    let enqueue = async || {
        let requires = [json!({}), json!({"gpu": 1})];
        let job = |n: usize| json!({"payload": n, "labels": {"odd": (n % 2).to_string()}, "requires": requires[n % 2]});
        let jobs = json!({"jobs": Vec::from_iter((0..1000).map(job))});
        api.rest("a-producer", "POST /v1/queues/a-1/jobs", jobs)
            .await
            .json();
    };
    let rows = async || {
        let mut rows = Vec::new();
        for path in [
            "/ui",
            "/ui/queues",
            "/ui/queues/a-1",
            "/ui/queues/a-1/jobs?label=odd=1",
            // This filter examines the most jobs, because it matches none.
            "/ui/queues/a-1/jobs?label=odd=2",
        ] {
            let page = browser.get(path).await;
            assert_eq!(page.status, 200, "{path}: {page:?}");
            rows.push(page.text.matches("<tr>").count());
        }
        rows
    };
    enqueue().await;
    let few = rows().await;
    let cancel = async |body| {
        api.rest("a-operator", "POST /v1/queues/a-1/cancel", body)
            .await
            .json()
    };
    let preview = cancel(json!({"label": "odd=0", "dry_run": true})).await;
    for _ in 1..thousands {
        enqueue().await;
    }
    assert_eq!(rows().await, few);
    let (request, key) = ("POST /v1/queues/a-1/cancel", [("idempotency-key", "k")]);
    let keyed = api.rest_with("a-operator", request, &key, json!({})).await;
    assert!(keyed.text.contains("set through"), "{keyed:?}");
    let last = preview["last_job_id"].as_str().unwrap();
    let later = browser
        .submit("/ui/queues/a-1/cancel", &format!("later={last}"))
        .await;
    let start = format!(r#"name="page_token" value="{last}""#);
    assert!(later.text.contains(&start), "{later:?}");
    let cancelled = cancel(json!({"label": "odd=0", "through": preview["last_job_id"]})).await;
    assert_eq!(
        (&preview["count"], &cancelled["count"]),
        (&json!(500), &json!(500))
    );
    let queue = api.get("a-reader", "/v1/queues/a-1").await.json();
    let groups = queue["waiting"].as_array().unwrap().iter();
    let groups = Vec::from_iter(
        groups.map(|it| (it["rule"].as_str().unwrap(), it["jobs"].as_u64().unwrap())),
    );
    assert_eq!(
        groups,
        [
            ("resources", thousands * 500),
            ("no_worker", thousands * 500 - 500)
        ]
    );
}

#[tokio::test]
async fn a_held_run_shows_its_error_and_a_queue_its_number_of_workers() {
    let api = Api::server("work-queue");
    let call = async |request: &str, body: Value| api.rest("all-admin", request, body).await;
    let stages = json!({"stages": [{"name": "only"}]});
    call("PUT /v1/pipelines/a-p", stages).await.json();
    let items = json!({"items": vec![json!({"payload": 1}); 13]});
    let run = call("POST /v1/pipelines/a-p/runs", items).await.json();
    let mut leased = Value::Null;
    for worker in 0..13 {
        let request = json!({"worker": format!("w{worker}"), "max": 1, "lease_ms": 600_000});
        leased = call("POST /v1/queues/a-p--only/leases", request)
            .await
            .json();
    }
    let lease = leased["leases"][0]["lease_id"].as_str().unwrap();
    let failure = json!({"error": "no such codec", "retry": false});
    call(&format!("POST /v1/leases/{lease}/fail"), failure)
        .await
        .json();
    let run = format!("/ui/pipelines/a-p/runs/{}", run["id"].as_str().unwrap());
    for (path, text) in [
        (run.as_str(), "no such codec"),
        ("/ui/queues/a-p--only", "12 of 13 shown"),
    ] {
        let page = api.get("a-reader", path).await;
        assert!(page.text.contains(text), "{page:?}");
    }
}

#[tokio::test]
async fn a_hint_is_an_event_a_metric_a_line_on_the_dashboard_and_a_finding() {
    let [election, root, queue] =
        ["leader-election", "scatter-gather", "work-queue"].map(Api::server);
    for _ in 0..6 {
        let (session, _) = leader(&election, "a").await;
        election
            .rest(
                "a-candidate",
                &format!("DELETE /v1/sessions/{session}"),
                Value::Null,
            )
            .await
            .json();
        root.rest("a-producer", "POST /v1/fanouts/a-1/query", json!({}))
            .await;
    }
    let (_, fencing_token) = leader(&election, "a").await;
    let recent = election
        .get("a-reader", "/v1/elections/a-1/leaderships")
        .await
        .json();
    let causes = Vec::from_iter(
        recent["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it["cause"].as_str()),
    );
    assert_eq!(causes, [&[None][..], &[Some("closed"); 6]].concat());
    assert_eq!(recent["items"][0]["fencing_token"], fencing_token);
    let subscription = queue.open("a-reader", "GET /v1/hints/events", &[], Default::default());
    let mut events = subscription.await.into_body();
    // One worker fails every job. Counters have an increase from their second sample on.
    let work = async |worker: &str, end: &str, body: Value| {
        let job = json!({"payload": 1, "max_attempts": 1});
        queue
            .rest("a-producer", "POST /v1/queues/a-1/jobs", job)
            .await
            .json();
        let leased = queue
            .rest(
                "a-worker",
                "POST /v1/queues/a-1/leases",
                json!({"worker": worker}),
            )
            .await;
        let request = format!("POST /v1/leases/{}/{end}", leased.get("/leases/0/lease_id"));
        queue.rest("a-worker", &request, body).await.json();
    };
    let end = Instant::now() + 2 * TIMEOUT;
    while !queue.log().contains("failing_worker") {
        assert!(Instant::now() < end, "{}", queue.log());
        work("good", "complete", json!({})).await;
        work("bad", "fail", json!({"error": "e"})).await;
        root.rest("a-producer", "POST /v1/fanouts/a-1/query", json!({}))
            .await;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let mut received = String::new();
    while !received.contains("event: raised\ndata: {\"kind\":\"failing_worker\"") {
        assert!(Instant::now() < end + TIMEOUT, "{received}");
        let frame = events.frame().await.unwrap().unwrap();
        received.push_str(&String::from_utf8_lossy(frame.data_ref().unwrap()));
    }
    assert!(received.contains("event: start\n"), "{received}");
    for (api, kind, subject) in [
        (&root, "failing_shard", "shard 0 of a-1"),
        (&election, "unstable_leader", "election a-1"),
        (&queue, "failing_worker", "worker bad@a-worker of a-1"),
    ] {
        until(kind, || {
            api.log()
                .lines()
                .any(|it| it.contains("anomaly found") && it.contains(subject))
        });
        let (_, metrics) = healthcheck::get(api.ops, "/metrics", TIMEOUT).unwrap();
        let is_raised = |line: &str| {
            line.starts_with("quorate_hints{") && line.contains(kind) && line.ends_with(" 1")
        };
        assert!(metrics.lines().any(is_raised), "{metrics}");
        for (client, is_visible) in [("a-reader", true), ("b-admin", false)] {
            let doctor = api.command(client, &["doctor"]).output().unwrap().stdout;
            let doctor = String::from_utf8(doctor).unwrap();
            assert_eq!(
                doctor.contains(&format!("[{kind}] {subject}: it ")),
                is_visible,
                "{doctor}"
            );
            assert!(!doctor.contains("[servers]"), "{doctor}");
            for path in ["/ui", "/v1/hints"] {
                assert_eq!(
                    api.get(client, path).await.text.contains(subject),
                    is_visible,
                    "{client}: {path}"
                );
            }
        }
    }
    let doctor = root.command("none", &["doctor"]).output().unwrap().stdout;
    let doctor = String::from_utf8(doctor).unwrap();
    assert!(doctor.contains("its hints cannot be read"), "{doctor}");
    let later = election
        .get("a-reader", "/v1/elections/a-1/leaderships")
        .await
        .json();
    let [before, after] = [recent, later].map(|it| it["lease"]["expires_in_ms"].as_u64().unwrap());
    assert!(after < before && before <= 700_000, "{before} {after}");
    let history = queue.get("a-reader", "/v1/history?kind=queue").await.json();
    let completed = history["items"][0]["values"]["completed"]
        .as_array()
        .unwrap();
    assert!(
        completed.iter().filter_map(Value::as_u64).sum::<u64>() >= 10,
        "{history}"
    );
    assert!(
        !queue
            .get("b-admin", "/v1/history")
            .await
            .text
            .contains("a-1")
    );
}
