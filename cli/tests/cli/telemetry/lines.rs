//! The content of the log, and its settings.

use super::*;
use serde_json::json;

#[test]
fn requests_log_nothing_at_info_and_the_lines_of_a_job_have_its_ids() {
    let start = |pattern| Process::start(&["serve", pattern], &Vec::new());
    let [queue, election, root] = ["work-queue", "leader-election", "scatter-gather"].map(start);
    let shards = json!([{"id": "s", "replicas": [format!("http://{}/v1/info", queue.api)]}]);
    let fanout = json!({"shards": shards, "merge": "first", "request": {"method": "GET"}, "timeout_ms": 60_000});
    root.ok("PUT /v1/fanouts/f", "", &fanout);
    // The audit log has a line for this request, which separates the start from the steady state.
    let mark = |server: &Process| server.ok("GET /v1/log", "", &Value::Null);
    for server in [&queue, &election, &root] {
        server.line("message", "ready");
        mark(server);
    }

    assert_eq!(queue.line("message", "this node leads")["node"], 1);

    let job =
        queue.ok("POST /v1/queues/q/jobs", TRACED, &json!({"payload": 1}))["jobs"][0]["id"].clone();
    let worker = queue.client(&["work", "q", "--", "true"], &Vec::new());
    let done = worker.line("message", "job done");
    let ids = ["job", "queue", "attempt", "trace_id"].map(|name| done[name].clone());
    assert_eq!(ids, [job, json!("q"), json!(1), json!(TRACE)]);
    queue.ok("POST /v1/queues/r/jobs", "", &json!({"payload": 1}));
    let leased = queue.ok("POST /v1/queues/r/leases", "", &json!({"worker": "w"}));
    let lease = leased["leases"][0]["lease_id"].as_str().unwrap();
    queue.ok(
        &format!("POST /v1/leases/{lease}/fail"),
        "",
        &json!({"error": "e"}),
    );
    queue.ok("GET /v1/queues/r", "", &Value::Null);
    assert_eq!(queue.send("GET /v1/jobs/wrong", "", &Value::Null).0, 400);
    let candidate = election.ok(
        "PUT /v1/elections/e/candidates/c",
        "",
        &json!({"ttl_ms": 60_000}),
    );
    let session = candidate["session"].as_str().unwrap();
    election.ok(
        &format!("POST /v1/sessions/{session}/renew"),
        "",
        &json!({}),
    );
    election.ok("GET /v1/elections/e", "", &Value::Null);
    root.ok("POST /v1/fanouts/f/query", "", &Value::Null);

    for (server, node) in [
        (&queue, json!(1)),
        (&election, json!(1)),
        (&root, Value::Null),
    ] {
        mark(server);
        let parts = wait_for("both marks", || {
            let lines = server.lines();
            let parts = lines.split(|line| line["operation"] == "get_log");
            Some(Vec::from_iter(parts.map(<[Value]>::to_vec))).filter(|parts| parts.len() == 3)
        });
        assert_eq!(parts[1], [] as [Value; 0]);
        assert_eq!(server.line("message", "ready")["node"], node);
        assert_eq!(server.lines().len(), server.log().lines().count());
    }
}

#[test]
fn the_access_log_has_each_request_without_its_secrets() {
    let token = tempfile::NamedTempFile::new().unwrap();
    let secret = "canary".repeat(8);
    std::fs::write(&token, &secret).unwrap();
    let variables = vec![
        ("QUORATE_ACCESS_LOG", "1".to_owned()),
        ("QUORATE_TOKEN_FILE", token.path().display().to_string()),
        ("RUST_LOG", "warn".to_owned()),
    ];
    let mut root = Process::start(&["serve", "scatter-gather"], &variables);
    let headers = format!("{TRACED}authorization: Bearer {secret}\r\n");
    for _ in 0..30 {
        root.ok("GET /v1/info?key=canary", &headers, &Value::Null);
    }
    root.send(
        "PUT /v1/log",
        "authorization: Bearer canary\r\n",
        &Value::Null,
    );
    root.stop();
    let lines = Vec::from_iter(
        root.lines()
            .into_iter()
            .filter(|line| line["target"] == "access"),
    );
    let fields = |line: &Value| {
        json!(["method", "path", "status", "from", "trace_id"].map(|name| &line[name]))
    };
    assert_eq!(lines.len(), 31);
    assert_eq!(
        fields(&lines[29]),
        json!(["GET", "/v1/info", 200, "127.0.0.1", TRACE])
    );
    assert_eq!(
        fields(&lines[30]),
        json!(["PUT", "/v1/log", 401, "127.0.0.1", null])
    );
    assert!(lines[0]["principal"].is_string() && lines[0]["duration_ms"].is_number());
    assert!(!root.log().contains("canary"));
}

#[test]
fn the_filter_changes_at_run_time_but_keeps_the_audit_log() {
    let mut server = Process::start(&["serve", "work-queue"], &Vec::new());
    let put = |filter| {
        server
            .send("PUT /v1/log", TRACED, &json!({"filter": filter}))
            .0
    };
    let get = || server.ok("GET /v1/log", "", &Value::Null)["filter"].clone();
    assert_eq!((put("info,h2=trace"), get()), (400, json!("info")));
    assert_eq!(
        (put("trace,access=info"), get()),
        (200, json!("trace,access=info"))
    );
    // This uses HTTP/2, whose library logs much.
    let _submit = server.client(&["submit", "q", "1"], &Vec::new());
    assert_eq!(server.line("operation", "enqueue")["level"], "DEBUG");
    assert_eq!(
        server.line("path", "Queues/EnqueueStream")["grpc_status"],
        0
    );
    assert_eq!(put("off,audit=off"), 200);
    assert_eq!(server.line("object", "off,audit=off")["trace_id"], TRACE);
    server.stop();
    let is_verbose = |line: &&Value| line["level"] == "DEBUG" || line["level"] == "TRACE";
    for line in server.lines().iter().filter(is_verbose) {
        let target = line["target"].as_str().unwrap();
        assert!(target == "audit" || target.starts_with("quorate"), "{line}");
    }
    assert!(!server.log().contains("stopped"));
}
