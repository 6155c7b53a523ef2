//! Uses each page of the dashboard in Chromium, against real servers, with and without the script.

mod support;

use serde_json::{Value, json};
use support::{Browser, Server, TRACE_ID, leaf};

/// Tries to leave an attribute, a `pre`, a `title` and an `svg`, and to add an element and a script.
const HOSTILE: &str =
    r#""'></title></pre></svg><img id=injected src=x onerror=alert(1)><script>alert(1)</script>"#;

/// Checks that the open page shows a text and contains no injected element. The browser with the script also checks that it fits
/// a narrow screen, has two themes, and causes no error.
async fn check(browser: &Browser, name: &str, text: &str) {
    browser.sees_later(text).await;
    let injected = browser.evaluate("document.querySelectorAll('#injected, body script').length");
    assert_eq!(injected.await, 0, "{name}");
    assert_eq!(
        browser
            .evaluate("document.getElementById('keys').hidden")
            .await,
        !browser.has_script
    );
    if !browser.has_script {
        return;
    }
    let mut backgrounds = Vec::new();
    for (width, scheme) in [(360, "light"), (1280, "dark"), (1280, "light")] {
        browser.emulate(width, scheme);
        let overflow = browser.evaluate(
            "document.documentElement.scrollWidth - document.documentElement.clientWidth",
        );
        assert_eq!(overflow.await, 0, "{name} is wider than {width} pixels");
        backgrounds.push(
            browser
                .evaluate("getComputedStyle(document.body).backgroundColor")
                .await,
        );
        if let Some(dir) = std::env::var_os("SCREENSHOTS") {
            let file = std::path::Path::new(&dir).join(format!("{name}-{width}-{scheme}.png"));
            browser.driver.screenshot(&file).await.unwrap();
        }
    }
    assert_ne!(backgrounds[1], backgrounds[2]);
    assert_eq!(browser.errors(), [""; 0], "{name}");
}

fn id(value: &Value) -> &str {
    value.as_str().unwrap()
}

async fn use_the_work_queue(browser: &Browser) {
    let server = Server::quorate(
        "work-queue",
        "",
        &["--trace-url", "https://traces.example/{trace_id}"],
    );
    let counts =
        |state: &str| server.call("GET /v1/queues/mail", Value::Null)["counts"][state].clone();
    let enqueue = |count: usize, team: &str| {
        let job = json!({"payload": HOSTILE, "labels": {"team": team, "note": HOSTILE}, "fairness_key": HOSTILE});
        server.call(
            "POST /v1/queues/mail/jobs",
            json!({"jobs": vec![job; count]}),
        );
    };
    enqueue(3, "dead");
    let request = json!({"worker": HOSTILE, "max": 3, "lease_ms": 600_000, "provides": {"gpu": 1}});
    let leased = server.call("POST /v1/queues/mail/leases", request);
    let leases = leased["leases"].as_array().unwrap();
    for (lease, error) in leases.iter().zip([HOSTILE, "timeout", "timeout"]) {
        let failure = json!({"error": error, "log_tail": HOSTILE, "retry": false});
        server.call(
            &format!("POST /v1/leases/{}/fail", id(&lease["lease_id"])),
            failure,
        );
    }
    enqueue(4, "a");
    let batch = server.call(
        "POST /v1/batches",
        json!({"queue": "parts", "key": HOSTILE}),
    );
    server.call(
        "POST /v1/queues/parts/jobs",
        json!({"payload": 1, "batch": batch["id"], "index": 0, "requires": {"gpu": 2}}),
    );
    let stages = json!([{"name": "split"}, {"name": "encode", "from": ["split"]}, {"name": "join", "kind": "join", "from": ["encode"]}]);
    server.call("PUT /v1/pipelines/film", json!({"stages": stages}));
    server.call(
        "POST /v1/pipelines/film/runs",
        json!({"key": HOSTILE, "items": [{"payload": 1, "labels": {"quorate.input": HOSTILE}}]}),
    );

    server.call(
        "PUT /v1/schedules/nightly",
        json!({"cron": "0 3 * * *", "queue": "mail", "job": {"payload": HOSTILE}, "paused": true}),
    );

    browser.open(&server, "/ui").await;
    check(browser, "overview", "1 of 1 voter in contact").await;
    browser.click("#dead a", "Causes in mail").await;
    check(browser, "dead", HOSTILE).await;
    browser
        .submit("#filter [name=search]", "<IMG", "has found 3 jobs")
        .await;
    if browser.has_script {
        browser.sees("Live").await;
    }
    // An update has left the results in place.
    check(browser, "search", "has found 3 jobs").await;
    browser
        .submit("[type=search]", HOSTILE, "In the errors of mail")
        .await;
    check(browser, "find", "In the payloads of mail").await;
    browser
        .click("nav a[href='/ui/schedules']", "Next tick")
        .await;
    check(browser, "schedules", "onerror").await;
    browser
        .click("nav a[href='/ui/cluster']", "Snapshots")
        .await;
    check(browser, "cluster", "free").await;
    browser.click("nav a[href='/ui/queues']", "mail").await;
    check(browser, "queues", "parts").await;
    browser
        .click("a[href='/ui/queues/mail']", "Why nothing moves")
        .await;
    check(browser, "queue", "Ready 4").await;

    // An update does not destroy an input.
    browser.enter("#purge [name=confirm]", "ma").await;
    enqueue(2, "b");
    browser.sees_later("Ready 6").await;
    if browser.has_script {
        assert_eq!(
            browser
                .evaluate("document.querySelector('[name=confirm]').value")
                .await,
            "ma"
        );
    }
    browser
        .click("#pause button", "The queue mail is paused.")
        .await;
    browser
        .click("#pause button", "The queue mail accepts and grants jobs.")
        .await;
    browser.click("#redrive", "Open an example").await;
    check(browser, "causes", "timeout").await;
    browser.click("#causes button", "Retry 2 jobs?").await;
    check(browser, "preview", "They become ready").await;
    assert_eq!(counts("dead"), 3);
    browser.click("#confirm button", "Retried 2 jobs.").await;

    // An update does not clear a checkbox.
    browser.open(&server, "/ui/queues/mail/jobs").await;
    browser.choose("[name=job]").await;
    if browser.has_script {
        browser.sees("Partly paused").await;
    }
    browser
        .click("#selection [value=cancel]", "Cancel 1 job?")
        .await;
    check(browser, "selection", "never runs again").await;
    browser.click("#confirm a", "Cancel all").await;
    browser
        .submit("#filter [name=label]", "team=b", "has found 2 jobs")
        .await;
    check(browser, "jobs", "Cancel all matches").await;
    browser.sees("/jobs?state=ready&label=team%3Db").await;
    browser.click("#cancel button", "Cancel 2 jobs?").await;
    enqueue(1, "b");
    browser.click("#confirm button", "Cancelled 2 jobs.").await;
    assert_eq!((counts("ready"), counts("dead")), (json!(7), json!(1)));

    browser
        .submit("[type=search]", id(&leases[0]["job_id"]), HOSTILE)
        .await;
    check(browser, "job", "The last 4 KiB of its log").await;
    let trace = browser.evaluate("document.querySelector('#facts [rel]').href");
    assert_eq!(trace.await, format!("https://traces.example/{TRACE_ID}"));
    browser.click("#retry button", "Why it waits").await;
    browser
        .click("#cancel button", "The job is cancelled.")
        .await;

    browser
        .click("nav a[href='/ui/workers']", "Last active")
        .await;
    check(browser, "workers", HOSTILE).await;
    browser.click("#workers th a", "Running jobs").await;
    browser.click("#control button", "quarantined").await;
    check(browser, "worker", HOSTILE).await;
    browser
        .click("#control button", "The worker receives jobs of mail again.")
        .await;

    browser
        .click("nav a[href='/ui/batches']", "Time left")
        .await;
    check(browser, "batches", "0 of 1").await;
    browser.click("#batches th a", "If a job dies").await;
    check(browser, "batch", HOSTILE).await;
    browser
        .click("#cancel button", "The batch is cancelled.")
        .await;

    browser
        .click("nav a[href='/ui/pipelines']", "split, encode, join")
        .await;
    check(browser, "pipelines", "film").await;
    browser.click("#pipelines th a", "Input items").await;
    check(browser, "pipeline", "running").await;
    browser.click("#runs th a", "Items in").await;
    check(browser, "run", "with 1 item").await;
    let split = server.call("POST /v1/queues/film--split/leases", json!({"worker": "w"}));
    let fail = format!(
        "POST /v1/leases/{}/fail",
        id(&split["leases"][0]["lease_id"])
    );
    server.call(&fail, json!({"error": HOSTILE, "retry": false}));
    check(browser, "held-run", "It is held by 1 dead job.").await;
    browser.sees(HOSTILE).await;
    browser
        .click("#retry button", "The dead jobs are retried.")
        .await;
    let queue = server.call("GET /v1/queues/film--split", Value::Null);
    assert_eq!(queue["counts"]["ready"], 1, "{queue}");
    browser
        .click("#cancel button", "The run is cancelled.")
        .await;

    let items = json!({"items": [{"payload": 1}]});
    server.call("POST /v1/pipelines/film/runs", items);
    let split = server.call("POST /v1/queues/film--split/leases", json!({"worker": "w"}));
    let lease = id(&split["leases"][0]["lease_id"]);
    let failure = json!({"error": "e", "retry": false});
    server.call(&format!("POST /v1/leases/{lease}/fail"), failure);
    browser.open(&server, "/ui").await;
    check(browser, "attention", "is held by 1 dead job").await;
    browser.click("#dead a", "Items in").await;
    browser.click("#errors button", "The job is skipped.").await;
    browser.sees("Items in").await;

    browser.open(&server, "/ui/queues/mail").await;
    browser
        .click("#drain button", "The queue is draining")
        .await;
    browser.enter("#purge [name=confirm]", "mail").await;
    browser.click("#purge button", "Cancelled 7 jobs.").await;

    if browser.has_script {
        // The keys work only after the script has loaded.
        browser.sees("Live").await;
        browser.focuses("j", "tbody a").await;
        browser.focuses("/", "[type=search]").await;
        drop(server);
        browser.sees("The connection is lost.").await;
    }
}

async fn use_the_elections(browser: &Browser) {
    let server = Server::quorate("leader-election", "", &[]);
    let campaign = |candidate: &str| {
        let request = format!("PUT /v1/elections/planner/candidates/{candidate}");
        server.call(&request, json!({"ttl_ms": 600_000, "metadata": HOSTILE}))
    };
    for _ in 0..5 {
        server.call(
            &format!("DELETE /v1/sessions/{}", id(&campaign("app-0")["session"])),
            Value::Null,
        );
    }
    let token = campaign("app-1")["fencing_token"].to_string();
    campaign("app-2");
    browser.open(&server, "/ui").await;
    check(browser, "elections", "has lost its leader 5 times").await;
    browser.click("#hints a", "Lease expires in").await;
    check(browser, "election", &token).await;
    browser.sees("the session was closed").await;
    browser.choose("[name=to]").await;
    browser
        .click(
            "#candidates button",
            "The transfer from app-1 to app-2 has begun.",
        )
        .await;
    browser.driver.goto("about:blank").await.unwrap();
}

async fn use_the_fanouts(browser: &Browser) {
    let server = Server::quorate("scatter-gather", "", &[]);
    let shards = [("north", 0), ("south", 60_000), ("west", 0)]
        .map(|(id, ms)| json!({"id": id, "replicas": [leaf(ms)]}));
    let definition =
        json!({"shards": shards, "policy": "deadline", "timeout_ms": 2000, "merge": "concat"});
    server.call("PUT /v1/fanouts/search", definition);
    browser.open(&server, "/ui").await;
    check(browser, "fanouts", "search").await;
    browser.click("#fanouts th a", "Shard map").await;
    server.call("POST /v1/fanouts/search/query", json!({}));
    check(browser, "fanout", "south: ").await;
    browser.driver.goto("about:blank").await.unwrap();
}

async fn use_the_cluster(browser: &Browser) {
    let nodes = Server::cluster("leader-election");
    let leader =
        |node: &Server| node.call("GET /v1/cluster", Value::Null)["leader"]["node_id"].as_u64();
    browser.open(&nodes[0], "/ui/cluster").await;
    check(browser, "cluster-of-three", "continues if it loses 1 voter").await;
    let next = if leader(&nodes[0]) == Some(2) { 3 } else { 2 };
    browser
        .sees_later(&format!("Transfer to node {next}"))
        .await;
    let button = format!("#control button[value='{next}']");
    browser.click(&button, &format!("Node {next} leads.")).await;
    assert_eq!(leader(&nodes[next - 1]), Some(next as u64));
    browser.driver.goto("about:blank").await.unwrap();
}

async fn use_all(has_script: bool) {
    let browser = Browser::start(has_script).await;
    use_the_elections(&browser).await;
    use_the_fanouts(&browser).await;
    use_the_cluster(&browser).await;
    use_the_work_queue(&browser).await;
    browser.driver.quit().await.unwrap();
}

#[tokio::test]
async fn all_pages_work_with_the_script() {
    use_all(true).await;
}

#[tokio::test]
async fn all_pages_work_without_the_script() {
    use_all(false).await;
}

#[tokio::test]
async fn a_user_signs_in_and_out_and_an_open_page_ends_with_its_session() {
    const TOKEN: &str = "0123456789abcdef0123456789abcdef";
    let browser = Browser::start(true).await;
    let server = Server::quorate("work-queue", TOKEN, &[]);
    browser.open(&server, "/ui/cluster").await;
    browser
        .submit("[name=token]", "wrong", "The token was rejected.")
        .await;
    browser.submit("[name=token]", TOKEN, "Snapshots").await;
    assert_eq!(browser.evaluate("document.cookie").await, "");

    // The session on another port is separate. It may expire before the browser has shown a page.
    let brief = Server::quorate("work-queue", TOKEN, &["--dashboard-session-ms", "3000"]);
    browser.open(&brief, "/ui").await;
    browser.submit("[name=token]", TOKEN, "Sign in to").await;

    browser.open(&server, "/ui").await;
    browser.click(".foot button", "Sign in to").await;
    browser.driver.quit().await.unwrap();
}

#[tokio::test]
async fn the_dashboard_works_below_the_prefix_of_a_proxy() {
    const TOKEN: &str = "0123456789abcdef0123456789abcdef";
    let browser = Browser::start(true).await;
    let server = Server::quorate("work-queue", TOKEN, &[]);
    let docs = include_str!("../../docs/dashboard.md");
    let proxy = server.behind_nginx(docs, "/jobs/ui/icon.svg");
    browser.open(&proxy, "/jobs/ui/cluster").await;
    browser.submit("[name=token]", TOKEN, "Snapshots").await;
    // The form to sign in has the status 401.
    browser.errors();
    browser.click(".brand", "1 of 1 voter in contact").await;
    check(&browser, "below-a-prefix", "Live").await;
    // An update has replaced this link.
    browser.click("#cluster a", "Snapshots").await;
    browser.click(".foot button", "Sign in to").await;
    assert_eq!(browser.evaluate("location.pathname").await, "/jobs/ui");
    browser.driver.quit().await.unwrap();
}

#[tokio::test]
async fn an_event_source_continues_without_a_majority_and_without_its_server() {
    let browser = Browser::start(true).await;
    let [node, others @ ..] = Server::cluster("work-queue");
    node.call("PUT /v1/queues/mail", json!({}));
    let proxy = node.behind_nginx(include_str!("../../docs/api.md"), "/v1/info");
    browser.open(&proxy, "/v1/info").await;
    drop(others);
    // The state 0 means that the browser reconnects, and 2 that it has given up.
    let listen = "void (new EventSource('/v1/queues/mail/events').onerror = (event) => {
        document.body.innerText = `state ${event.target.readyState}`;
        window.errors = (window.errors ?? 0) + 1;
        if (window.errors >= 3) document.body.innerText += ', repeatedly';
    })";
    browser.evaluate(listen).await;
    browser.sees("state 0").await;
    drop(node);
    browser.sees("state 0, repeatedly").await;
    browser.driver.quit().await.unwrap();
}
