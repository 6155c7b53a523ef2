//! Sends each request that the OpenAPI documents and the gRPC descriptors list with each role. The table in
//! `docs/request-roles.md` follows from the responses.

use super::*;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The requests that need no role. Any other request fails the test if a client without roles may send it.
const OPEN: &[&str] = &[
    "GET /openapi.json",
    "GET /v1/info",
    "GET /v1/wait",
    "GET /v1/cluster",
    "GET /v1/fanouts",
    "GET /v1/gate",
    "Cluster/Get",
    "Elections/GetInfo",
    "Queues/GetInfo",
];

/// The requests that the client of another team may send, because they show or change only what belongs to their sender.
/// `teams` tests that.
const FOR_ANY_NAME: &[&str] = &[
    "GET /v1/hints",
    "GET /v1/hints/events",
    "GET /v1/history",
    "GET /v1/queues",
    "GET /v1/batches",
    "GET /v1/blob-store",
    "GET /v1/schedules",
    "GET /v1/pipelines",
    "GET /v1/workers",
    "GET /v1/workers/{worker}",
    "POST /v1/workers/{worker}/heartbeat",
    "Queues/ListQueues",
    "Queues/ListBatches",
    "Queues/ListSchedules",
    "Queues/ListPipelines",
    "Queues/ListWorkers",
    "Queues/GetWorker",
    "Queues/GetBlobStore",
    "Queues/Heartbeat",
    "Queues/CloseSession",
    "Queues/OpenStream",
    "GET /v1/elections",
    "DELETE /v1/sessions/{session}",
    "POST /v1/sessions/{session}/renew",
    "Elections/List",
    "Elections/KeepAlive",
    "Elections/GetSession",
    "Elections/CloseSession",
    "Elections/OpenStream",
];

/// The role and the names that each request needs.
type Table = BTreeMap<String, String>;

/// Returns a valid body for a request.
fn body(request: &str, names: &Value) -> Value {
    let (session, lease) = (&names["session"], &names["lease"]);
    let (method, path) = request.split_once(' ').unwrap();
    match (method, path.rsplit('/').next().unwrap()) {
        ("GET" | "DELETE", _) => Value::Null,
        (_, "jobs") => json!({"payload": 1}),
        ("POST", "{name}") => json!({"payload": 1}),
        (_, "wait") => json!({"worker": "host", "queues": ["a-1"]}),
        (_, "leases") => json!({"worker": "host"}),
        (_, "settle") => json!({"release": [{"lease_id": lease}]}),
        (_, "fail") => json!({"error": "e"}),
        (_, "extend") => json!({"lease_ms": 600_000}),
        (_, "progress") => json!({"done": 1}),
        (_, "checkpoint") => json!({"data": 1}),
        (_, "heartbeat") => json!({"session": session}),
        (_, "batches") => json!({"queue": "a-1"}),
        (_, "seal") => json!({"expected": 1}),
        (_, "{schedule}") => json!({"cron": "@daily", "queue": "a-1", "job": {"payload": 1}}),
        (_, "{pipeline}") => json!({"stages": [{"name": "s"}]}),
        (_, "runs") => json!({"items": []}),
        (_, "items" | "emit") => json!({"first": 0, "items": []}),
        (_, "members" | "replace") => json!({"peer": "invalid"}),
        (_, "sessions") => json!({"ttl_ms": 600_000, "election": "a-1"}),
        (_, "renew") if path.contains("candidates") => json!({"session": session}),
        (_, "resign") => json!({"session": session, "fencing_token": 1}),
        (_, "check") => json!({"fencing_token": 1}),
        (_, "transfer") if path.contains("elections") => json!({"to": "other"}),
        (_, "revoke" | "force-release") => json!({"reason": "r"}),
        (_, "blob-store") => json!({"keep_ms": 172_800_000}),
        (_, "uploads") => json!({"name": "a", "sha256": "0".repeat(64), "size": 1}),
        (_, "log") => json!({"filter": "info"}),
        (_, "{fanout}") => fanout(),
        _ => json!({}),
    }
}

/// Sends a request for the objects of team a.
async fn send(api: &Api, client: &str, request: &str, names: &Value) -> Response {
    if !request.contains(' ') {
        return api.grpc(client, request, &[], names).await;
    }
    let path = request
        .replace("members/{id}", "members/9")
        .replace("{schedule}", "a-1");
    let path = match path.starts_with("DELETE") && path.contains("candidates") {
        true => path + "?session={session}",
        false => path,
    };
    api.rest(client, &fill(&path, names), body(request, names))
        .await
}

/// Tries the requests of an API, those of its gRPC services, and `others`, which its OpenAPI document lacks.
async fn table(api: &Api, services: &[&str], others: &[&str], mut names: Value) -> Table {
    let common = json!({
        "election": "a-1", "fanout": "a-1", "name": "a-1", "id": "host", "candidate": "host", "to": "other", "cron": "@daily",
        "ttl_ms": 600_000, "lease_ms": 600_000, "token": 1, "sessions": names["session"],
        "pipeline": "a-1", "run": "r10000000000000001", "queues": "a-1",
    });
    names
        .as_object_mut()
        .unwrap()
        .extend(common.as_object().unwrap().clone());
    let mut requests = Vec::from_iter(others.iter().map(ToString::to_string));
    requests.push("GET /openapi.json".to_owned());
    let document = api.get("none", "/openapi.json").await.json();
    for (path, item) in document["paths"].as_object().unwrap() {
        let methods = item
            .as_object()
            .unwrap()
            .keys()
            .filter(|key| *key != "parameters");
        requests.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    let short = |request: &str| request.rsplit(".v1.").next().unwrap().to_owned();
    let is_served = |name: &String| {
        services
            .iter()
            .any(|service| short(name).starts_with(service))
    };
    requests.extend(methods().map(|(name, _)| name).filter(is_served));

    // The other team comes first, while all objects exist.
    for request in &requests {
        let name = short(request);
        let is_open = OPEN.contains(&&*name);
        for (client, is_allowed) in [
            ("none", is_open),
            ("b-admin", is_open || FOR_ANY_NAME.contains(&&*name)),
        ] {
            let response = send(api, client, request, &names).await;
            assert_eq!(
                !response.is_denied(),
                is_allowed,
                "{client}: {request}: {response:?}"
            );
        }
    }
    let mut table = Table::new();
    for request in &requests {
        let (mut limited, mut all) = (Vec::new(), Vec::new());
        for (team, allowed) in [("a", &mut limited), ("all", &mut all)] {
            for role in Role::ALL {
                let client = format!("{team}-{}", role.as_str());
                if !send(api, &client, request, &names).await.is_denied() {
                    allowed.push(role);
                }
            }
        }
        let is_least = |role: &Role| {
            all.iter()
                .all(|other| other == role || !role.includes(*other))
        };
        let least = Vec::from_iter(all.iter().copied().filter(is_least));
        let including = Role::ALL
            .into_iter()
            .filter(|role| least.iter().any(|it| role.includes(*it)));
        assert_eq!(all, Vec::from_iter(including), "{request}");
        assert!(
            !all.is_empty() && (limited.is_empty() || limited == all),
            "{request}: {limited:?}"
        );
        let roles = Vec::from_iter(least.iter().map(|role| role.as_str())).join(" or ");
        let name = short(request);
        let needs = match () {
            () if OPEN.contains(&&*name) => "– | –".to_owned(),
            () if FOR_ANY_NAME.contains(&&*name) => format!("{roles} | any name"),
            () if limited.is_empty() => format!("{roles} | `*`"),
            () => format!("{roles} | its name"),
        };
        table.insert(name, needs);
    }
    table
}

async fn queue_table(api: &Api) -> Table {
    table(
        api,
        &["Queues/", "Cluster/"],
        &[],
        queue_objects(api, "a").await,
    )
    .await
}

async fn election_table(api: &Api, others: &[&str]) -> Table {
    let names = json!({"session": leader(api, "a").await.0});
    table(api, &["Elections/", "Cluster/"], others, names).await
}

#[tokio::test]
async fn each_request_needs_the_role_in_the_documented_table() {
    let [queue, behind_queue] = ["work-queue"; 2].map(Api::server);
    let [election, behind_election] = ["leader-election"; 2].map(Api::server);
    let queue_sidecar = behind_queue.sidecar("work-queue", "all-admin", &[]);
    let pid = std::process::id().to_string();
    let own = [
        "--election",
        "a-2",
        "--candidate-id",
        "app",
        "--app-pid",
        &pid,
    ];
    let election_sidecar = behind_election.sidecar("leader-election", "all-admin", &own);
    let root = Api::server("scatter-gather");
    let gate = Api::start(&[
        "sidecar",
        "scatter-gather",
        "--upstream",
        "http://127.0.0.1:1",
    ]);
    let (queue, queue_sidecar, mut election, election_sidecar, root, gate) = tokio::join!(
        queue_table(&queue),
        queue_table(&queue_sidecar),
        election_table(&election, &[]),
        election_table(&election_sidecar, &["GET /"]),
        table(&root, &["Scatter/"], &["GET /route"], json!({})),
        table(&gate, &[], &["GET /leaf"], json!({})),
    );
    election.insert("GET /".to_owned(), election_sidecar["GET /"].clone());
    assert_eq!(queue, queue_sidecar);
    assert_eq!(election, election_sidecar);

    let mut rows = Table::new();
    for (request, needs) in [queue, election, root, gate].into_iter().flatten() {
        // REST comes first, sorted by path.
        let (order, request) = match request.split_once(' ') {
            Some((_, "/")) => ("1".to_owned(), "`GET /` of an election sidecar".to_owned()),
            Some((_, "/route")) => ("2".to_owned(), "The routes of a fan-out".to_owned()),
            Some((_, "/leaf")) => ("3".to_owned(), "Requests that a gate forwards".to_owned()),
            Some((method, path)) => (format!("{path} {method}"), format!("`{request}`")),
            None => (request.clone(), format!("`{request}`")),
        };
        let row = format!("| {request} | {needs} |");
        let other = rows.insert(order, row.clone());
        assert!(
            other.is_none_or(|other| other == row),
            "the patterns differ in {row}"
        );
    }
    let head = "| Request | Role | For |\n| --- | --- | --- |\n";
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/request-roles.md");
    let page = std::fs::read_to_string(path).unwrap();
    let (before, rest) = page.split_once(head).unwrap();
    let mut fresh = format!("{before}{head}");
    rows.values()
        .for_each(|row| writeln!(fresh, "{row}").unwrap());
    fresh.extend(
        rest.split_inclusive('\n')
            .skip_while(|line| line.starts_with('|')),
    );
    if std::env::var_os("UPDATE_DOCS").is_some() {
        return std::fs::write(path, fresh).unwrap();
    }
    let new = Vec::from_iter(rows.values().filter(|row| !page.contains(*row)));
    assert!(
        page == fresh,
        "the table in docs/request-roles.md is stale; if these rows are right, run UPDATE_DOCS=1 cargo test -p quorate --test cli \
         roles::table: {new:#?}"
    );
}
