//! Holds the most common errors as a whole output, and tests that advice acts on the cluster that the user has named.
//!
//! `UPDATE_EXPECT=1` rewrites the files in `cli/tests/snapshots/errors`.

use super::Home;
use crate::support::{Dev, free_address, send, text};
use expect_test::expect_file;
use serde_json::{Value, json};

/// Runs a command line, and compares its exit code and all its output with a snapshot. `addresses` differ between runs.
fn snapshot(name: &str, home: &Home, line: &str, addresses: &[&str]) {
    let output = home.command(line).output().unwrap();
    let mut shown = format!(
        "$ quorate {line}\n{}{}exit code: {}\n",
        text(&output.stdout),
        text(&output.stderr),
        output.status.code().unwrap()
    );
    for address in addresses {
        shown = shown.replace(address.trim_start_matches("http://"), "HOST:PORT");
    }
    let shown = shown.replace(home.0.path().to_str().unwrap(), "~");
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/snapshots/errors");
    expect_file![format!("{folder}/{name}.txt")].assert_eq(&shown);
}

#[test]
fn the_errors_of_a_command_line_match_their_snapshots() {
    let absent = format!("http://{}", free_address());
    let home = Home::with(&[("east", &absent)]);
    for (name, line) in [
        ("unknown_context", "queue list --context eats"),
        ("no_server", "queue list --context east"),
        ("no_job_id", "jobs get order-7"),
        ("nothing_to_submit", "submit mail"),
        (
            "watch_without_batch",
            "submit mail 1 --watch --context east",
        ),
    ] {
        snapshot(name, &home, line, &[&absent]);
    }
}

#[test]
fn the_errors_of_a_cluster_match_their_snapshots() {
    let dev = Dev::start();
    let home = Home::with(&[("east", &dev.api)]);
    dev.ends(0, &["submit", "mail", "1"]);
    let with_servers = format!("cluster transfer --servers {}", dev.api);
    for (name, line) in [
        ("no_such_queue", "queue get post --context east"),
        ("no_such_job", "jobs get j10000000000000999 --context east"),
        ("no_other_voter", "cluster transfer --context east"),
        ("no_other_voter_with_servers", &with_servers),
        ("queue_not_empty", "queue delete mail --context east"),
        ("not_confirmed", "queue purge mail --context east"),
        ("no_blob_store", "blobs gc --context east"),
    ] {
        snapshot(name, &home, line, &[&dev.api]);
    }
}

#[test]
fn the_error_without_a_token_matches_its_snapshot() {
    let secrets = Home::with(&[]);
    secrets.write("token", "0123456789abcdef0123456789abcdef");
    let dev = Dev::start_with(&["--token-file", secrets.path("token").to_str().unwrap()]);
    let home = Home::with(&[("east", &dev.api)]);
    snapshot("no_token", &home, "queue list --context east", &[&dev.api]);
}

#[test]
fn the_advice_of_views_names_the_context() {
    let dev = Dev::start();
    let home = Home::with(&[("east", &dev.api)]);
    home.ends(
        0,
        "blobs usage --context east",
        "`quorate --context east blobs gc`",
    );
    let batch = dev.json(&["batch", "create", "chunks"]);
    let why = format!("why {} --context east", batch["id"].as_str().unwrap());
    home.ends(0, &why, "`quorate --context east batch seal`");
}

#[test]
fn advice_for_the_local_state_acts_on_no_cluster() {
    let home = Home::with(&[]);
    home.write(
        "p.toml",
        "[[stages]]\nname = 's'\ncommand = ['sh', '-c', 'exit 65']",
    );
    home.ends(
        1,
        "pipeline run p.toml 1 --local",
        "`quorate pipeline results p --to DIR --local`",
    );
    home.ends(0, "blobs usage --local", "");
    // `queue causes` has no `--local`.
    let reasons = home.ends(0, "why --local", "1 dead job");
    assert!(!reasons.contains("quorate queue"), "{reasons}");
}

#[test]
fn rest_carries_reasons_and_hints() {
    let dev = Dev::start();
    let problem = |request, body: &str| -> Value {
        serde_json::from_slice(&send(dev.address, request, "", body.as_bytes()).1).unwrap()
    };
    assert_eq!(problem("GET /v1/nothing", "")["reason"], "no_such_route");
    let refusal = problem("DELETE /v1/cluster/members/9", "");
    let text = "`quorate cluster status` shows the members";
    assert_eq!(refusal["detail"], format!("node 9 is not a member; {text}"));
    let hint = json!({"text": text, "command": ["cluster", "status"], "on_cluster": true});
    assert_eq!(refusal["hints"], json!([hint]));
    let schemas = &dev.get("/openapi.json")["components"]["schemas"];
    let members = &schemas["Problem"]["properties"];
    assert!(members["detail"].is_object() && members["reason"].is_object());
    assert_eq!(
        members["hints"]["items"]["$ref"],
        "#/components/schemas/ErrorHint"
    );
    assert!(schemas["ErrorHint"].is_object());
}
