//! Tests the commands that submit batches and collect their results.

use crate::support::{Dev, text};
use serde_json::json;

#[test]
fn a_batch_of_files_is_joined_once_and_the_same_command_again_attaches_to_it() {
    let dev = Dev::start();
    let store = format!("file://{}", dev.path("blobs").display());
    std::fs::create_dir(dev.path("in")).unwrap();
    for name in ["a", "b", "c d"] {
        std::fs::write(
            dev.path("in").join(format!("{name}.txt")),
            format!("{name}\n"),
        )
        .unwrap();
    }
    let upper = r#"cat "$WORK_INPUT_DIR"/* | tr a-z A-Z > "$WORK_OUTPUT_DIR/upper.txt""#;
    let join = r#"cat "$WORK_INPUT_DIR"/* > "$WORK_OUTPUT_DIR/all.txt""#;
    let _workers = [
        dev.worker(
            "upper",
            &[
                "upper", "--slots", "2", "--blobs", &store, "--", "sh", "-c", upper,
            ],
        ),
        dev.worker("join", &["join", "--blobs", &store, "--", "sh", "-c", join]),
    ];
    let pattern = dev.path("in").join("*.txt").display().to_string();
    let submit = [
        "submit",
        "upper",
        "--glob",
        &pattern,
        "--blobs",
        &store,
        "--template",
        r#"{"file":"{stem}"}"#,
        "--batch",
        "--join",
        "join",
        "--key",
        "once",
        "--watch",
    ];
    dev.ends(0, &submit);
    let batches = dev.json(&["batch", "list"]);
    let batch = batches["items"][0]["id"].as_str().unwrap().to_owned();
    assert_eq!(batches["items"][0]["state"], json!("completed"));

    let results = dev.json(&["batch", "results", &batch]);
    let indexes: Vec<_> = results["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|child| &child["index"])
        .collect();
    assert_eq!(indexes, [&json!(0), &json!(1), &json!(2)]);
    let joined = dev.json(&["batch", "get", &batch])["join_job_id"]
        .as_str()
        .unwrap()
        .to_owned();
    let to = dev.path("out").display().to_string();
    let typo = format!("{store}-typo");
    dev.ends(
        78,
        &["jobs", "outputs", &batch, "--to", &to, "--blobs", &typo],
    );
    dev.ends(2, &["submit", "other", "no file", "--blobs", &typo]);
    assert!(!dev.path("blobs-typo").exists());
    let copied = dev.json(&["jobs", "outputs", &batch, "--to", &to, "--blobs", &store]);
    assert_eq!(copied["files"][3]["job_id"], json!(joined));
    for (name, content) in [("000002-upper.txt", "C D\n"), ("all.txt", "A\nB\nC D\n")] {
        let path = dev.path("out").join(name);
        assert_eq!(std::fs::read_to_string(path).unwrap(), content);
    }

    dev.ends(0, &submit);
    assert_eq!(
        dev.json(&["batch", "list"])["items"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    assert_eq!(
        dev.json(&["queue", "get", "upper"])["counts"]["completed"],
        json!(3)
    );

    std::fs::write(dev.path("in/d.txt"), "d").unwrap();
    let error = text(&dev.ends(1, &submit).stderr);
    assert!(
        error.contains("is sealed") && error.contains("another key"),
        "{error}"
    );
    assert!(!error.contains("run the same command again"), "{error}");
}

#[test]
fn a_dead_job_holds_its_batch_until_it_is_skipped() {
    let dev = Dev::start();
    dev.json(&["queue", "set", "q", "--max-attempts", "1"]);
    let submitted = dev.json(&["submit", "q", "x", "--batch"]);
    let batch = submitted["batch"].as_str().unwrap();
    let job = submitted["jobs"][0]["id"].as_str().unwrap();
    let _worker = dev.worker("fails", &["q", "--", "false"]);
    dev.ends(1, &["jobs", "watch", job]);
    assert_eq!(dev.json(&["batch", "get", batch])["state"], json!("held"));
    dev.ends(0, &["jobs", "skip", job]);
    dev.ends(0, &["batch", "watch", batch]);
}

#[test]
fn cancelling_a_batch_frees_its_key() {
    let dev = Dev::start();
    let submit = || dev.json(&["submit", "q", "x", "--batch", "--key", "k"])["batch"].take();
    let first = submit();
    assert_eq!(submit(), first);
    let cancel = format!("POST /v1/batches/{}/cancel", first.as_str().unwrap());
    assert_eq!(crate::support::send(dev.address, &cancel, "", b"{}").0, 200);
    assert_ne!(submit(), first);
}

#[test]
fn a_key_with_other_payloads_is_refused() {
    let dev = Dev::start();
    let submit = |payload| ["submit", "q", "same", payload, "--batch", "--key", "k"];
    dev.ends(0, &submit("first"));
    dev.ends(0, &submit("first"));
    let error = text(&dev.ends(1, &submit("second")).stderr);
    assert!(error.contains("another payload"), "{error}");
}
