//! Tests the commands of an incident: find the causes of failed jobs, retry one cause, and find one job.

use crate::support::{Dev, TIMEOUT, poll, send, text, until};
use serde_json::{Value, json};

fn post(dev: &Dev, path: &str, body: &Value) -> Value {
    let request = format!("POST /v1/{path}");
    let (status, response) = send(dev.address, &request, "", body.to_string().as_bytes());
    assert!(status < 300, "{path}: {}", text(&response));
    serde_json::from_slice(&response).unwrap()
}

/// Enqueues a job for each error, and fails its first attempt with it. The queue must have no ready job.
pub(super) fn fail(dev: &Dev, queue: &str, errors: &[&str], retry: bool) {
    for error in errors {
        let job = json!({"payload": {"note": "x".repeat(120), "order": format!("for {error}")}});
        post(dev, &format!("queues/{queue}/jobs"), &job);
        let work = json!({"worker": "w"});
        let leased = post(dev, &format!("queues/{queue}/leases"), &work);
        let lease = leased["leases"][0]["lease_id"].as_str().unwrap();
        let failure = json!({"error": error, "retry": retry});
        post(dev, &format!("leases/{lease}/fail"), &failure);
    }
}

/// Runs a command, and returns its stdout and its stderr.
pub(super) fn run(dev: &Dev, code: i32, line: &str) -> (String, String) {
    let words: Vec<&str> = line.split_whitespace().collect();
    let output = dev.ends(code, &words);
    (text(&output.stdout), text(&output.stderr))
}

pub(super) fn jobs(dev: &Dev, queue: &str, state: &str) -> Value {
    dev.get(&format!("/v1/queues/{queue}"))["counts"][state].take()
}

/// Returns the first suggested command that begins with these words, without the name of the program.
pub(super) fn suggested<'a>(text: &'a str, words: &str) -> &'a str {
    let start = text.find(words).unwrap_or_else(|| panic!("{text}"));
    text[start..].split(['`', '\n']).next().unwrap()
}

#[test]
fn the_causes_name_the_commands_that_select_their_jobs() {
    let dev = Dev::start();
    run(&dev, 0, "queue set q --backoff-initial 1h --backoff-max 1h");
    fail(&dev, "q", &["port 1 down", "port 2 down", "no-vat"], false);
    fail(&dev, "q", &["port 3 down"], true);
    run(&dev, 0, "submit q reminder --delay 1h");

    for view in ["queue get q", "why q"] {
        let shown = run(&dev, 0, view).0;
        assert!(shown.contains("deleted in 13d23h"), "{shown}");
        assert!(shown.contains("`quorate queue causes q`"), "{shown}");
    }
    let causes = run(&dev, 0, "queue causes q --limit 1").0;
    assert!(causes.contains("2 dead jobs, 1 retrying job"), "{causes}");
    assert!(causes.contains("Not listed: 1 job"), "{causes}");
    let served = dev.get("/v1/queues/q/causes");
    assert_eq!(
        dev.json(&["queue", "causes", "q"])["items"],
        served["items"]
    );

    let listed = run(&dev, 0, suggested(&causes, "jobs list")).0;
    assert!(listed.contains(" port 3 down  ") && !listed.contains("no-vat"));
    let asked = run(&dev, 2, suggested(&causes, "queue cancel")).1;
    assert!(asked.contains("1 delayed job and 2 dead jobs"), "{asked}");
    let left_out = run(&dev, 0, "queue retry q --error-contains port --dry-run").1;
    let delayed = run(&dev, 0, suggested(&left_out, "queue retry")).0;
    assert_eq!(delayed, "1 job would run again\n");
    run(&dev, 0, suggested(&causes, "queue retry"));
    let counts = ["ready", "delayed", "dead"].map(|state| jobs(&dev, "q", state));
    assert_eq!(counts, [3, 1, 1]);
}

#[test]
fn a_job_is_found_by_its_payload_and_shown_whole_with_its_error_once() {
    let dev = Dev::start();
    fail(&dev, "q", &["first", "no-vat"], false);
    let listed = run(&dev, 0, "jobs list q --payload-contains no-vat").0;
    let rows: Vec<&str> = listed.lines().skip(1).collect();
    assert!(matches!(rows[..], [row] if row.ends_with(r#""for no-vat"}"#)));
    let id = rows[0].split(' ').next().unwrap();
    let shown = run(&dev, 0, &format!("jobs get {id}")).0;
    let (job, payload) = shown.split_once("payload:\n").unwrap();
    assert_eq!(job.matches("no-vat").count(), 1, "{job}");
    assert!(payload.ends_with("\n  \"order\": \"for no-vat\"\n}\n"));
}

#[test]
fn dead_letters_show_their_errors_and_return_to_their_own_queues() {
    let dev = Dev::start();
    for queue in ["mail", "refunds"] {
        run(&dev, 0, &format!("queue set {queue} --dead-letter letters"));
        fail(&dev, queue, &["declined"], false);
    }
    assert!(run(&dev, 0, "jobs list letters").0.contains(" declined  "));
    let mixing = "queue retry letters --state ready --to mail --dry-run";
    let warning = run(&dev, 0, mixing).1;
    assert!(warning.contains(": 1 job from refunds."), "{warning}");
    assert_eq!(run(&dev, 0, &format!("{mixing} --origin mail")).1, "");

    let advice = run(&dev, 0, "queue retry mail").1;
    run(&dev, 0, suggested(&advice, "queue retry"));
    let ready = || ["mail", "refunds"].map(|queue| jobs(&dev, queue, "ready"));
    assert_eq!(ready(), [1, 0]);
    let advice = run(&dev, 0, "queue retry letters").1;
    run(&dev, 0, suggested(&advice, "queue retry"));
    assert_eq!(ready(), [1, 1]);
}

#[test]
fn a_question_names_the_cluster_and_counts_the_loss_by_state() {
    let dev = Dev::start();
    fail(&dev, "q", &["a", "b"], false);
    let question = |code, line, loss| {
        let asked = run(&dev, code, line).1;
        assert!(asked.contains(&dev.api) && asked.contains(loss), "{asked}");
    };
    question(2, "queue delete q", "loses 2 dead jobs.");
    run(&dev, 0, "submit q now");
    run(&dev, 0, "submit q later --delay 1h");
    question(2, "queue purge q", "loses 1 ready job and 1 delayed job.");
    question(2, "queue cancel q", "loses 1 ready job.");
    question(1, "queue delete q", "has 1 ready job and 1 delayed job");
    question(2, "pipeline delete p", "loses the definition");
}

#[test]
fn a_list_that_is_cut_says_so_in_a_pipe_and_in_its_document() {
    let dev = Dev::start();
    let pipeline = dev.path("p.yaml");
    std::fs::write(&pipeline, "stages: [{name: a, queue: items}]").unwrap();
    let mut batch = Value::Null;
    for payload in ["1", "2"] {
        dev.json(&["pipeline", "run", pipeline.to_str().unwrap(), payload]);
        batch = dev.json(&["submit", "q", "a", "b", "--batch"])["batch"].take();
    }
    let results = format!("batch results {}", batch.as_str().unwrap());
    for list in ["jobs list items", "batch list", "pipeline runs p", &results] {
        let (cut, note) = run(&dev, 0, &format!("{list} --limit 1 -o json"));
        assert!(cut.contains(r#""truncated": true"#), "{list}: {cut}");
        assert!(note.contains("--limit"), "{list}: {note}");
        let (whole, note) = run(&dev, 0, &format!("{list} --limit 2 -o json"));
        assert!(!whole.contains("truncated") && note.is_empty(), "{list}");
    }
    let many = json!({"jobs": vec![json!({"payload": 1}); 101]});
    post(&dev, "queues/many/jobs", &many);
    assert_eq!(run(&dev, 0, "jobs list many --all").0.lines().count(), 102);
}

#[test]
fn the_retention_of_dead_jobs_changes_only_on_request() {
    let dev = Dev::start();
    for (options, shown) in [
        ("", "dead 14d"),
        ("--retention-completed 1h", "dead 14d"),
        ("--retention-completed 1d --retention-dead 1d", "  1d\n"),
        ("--retention-dead 30d", "dead 30d"),
        ("--retention 2h", "  2h\n"),
        ("--retention-dead 14d", "dead 14d"),
    ] {
        let queue = run(&dev, 0, &format!("queue set q {options}")).0;
        assert!(queue.contains(shown), "{options}: {queue}");
    }
}

#[test]
fn why_counts_the_dead_jobs_that_it_does_not_describe() {
    let dev = Dev::start();
    let batch = dev.json(&["submit", "q", "1", "2", "3", "4", "5", "--batch"])["batch"].take();
    let _worker = dev.worker("w", &["q", "--", "sh", "-c", "exit 65"]);
    run(&dev, 1, "queue get q --watch");
    let why = run(&dev, 0, &format!("why {}", batch.as_str().unwrap())).0;
    assert!(why.contains("and 2 more dead jobs"), "{why}");
}

#[test]
fn a_lack_of_memory_is_reported_with_the_largest_queues() {
    let dev = Dev::start_in(&[], &[("QUORATE_MEMORY_BYTES", (64 << 20).to_string())]);
    let label = |number| (format!("key{number}"), json!("x".repeat(1_000)));
    let labels: Value = (0..16).map(label).collect();
    let body = json!({"jobs": vec![json!({"payload": 1, "labels": labels}); 20]}).to_string();
    // On a busy host, a request can also fail for another reason.
    poll(TIMEOUT, || {
        let response = text(&send(dev.address, "POST /v1/queues/big/jobs", "", body.as_bytes()).1);
        let is_full = response.contains("give every node more memory");
        is_full.then_some(()).ok_or(response)
    });
    // A node measures its usage periodically.
    until("the cluster reports its memory", || {
        run(&dev, 0, "why").0.contains("memory")
    });
    for (code, command) in [(0, "why"), (1, "doctor")] {
        let report = run(&dev, code, command).0;
        let named = report.matches("The most jobs are in big (");
        assert_eq!(named.count(), 1, "{report}");
    }
}
