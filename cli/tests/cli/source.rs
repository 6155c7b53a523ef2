//! `quorate source` with an application that the test controls.

use crate::support::{Dev, TIMEOUT, free_address, quorate, run, text, until};
use quorate_core::runtime::healthcheck;
use quorate_harness::{Server, clean_command};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

/// The start of a response that never ends.
const ENDLESS: &str = "HTTP/1.1 200 OK\r\ncontent-length: 1000\r\n\r\n{";

/// Serves fixed responses below `/api/v1/items`, and 404 for other paths.
struct Application {
    url: String,
    responses: Arc<Mutex<HashMap<String, String>>>,
}

impl Application {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let application = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            responses: Arc::default(),
        };
        let responses = Arc::clone(&application.responses);
        std::thread::spawn(move || {
            let mut unfinished = Vec::new();
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                let path = head.first().and_then(|line| line.split(' ').nth(1));
                let response = path.and_then(|path| responses.lock().unwrap().get(path).cloned());
                let response = response.unwrap_or_else(|| "HTTP/1.0 404 Not Found\r\n\r\n".into());
                // The source closes the connection if the response is too large.
                let _ = stream.write_all(response.as_bytes());
                if response == ENDLESS {
                    unfinished.push(stream);
                }
            }
        });
        application
    }

    fn respond(&self, path: &str, response: &str) {
        let mut responses = self.responses.lock().unwrap();
        responses.insert(format!("/api/v1/items{path}"), response.to_owned());
    }

    fn body(&self, path: &str, body: &str) {
        self.respond(path, &format!("HTTP/1.0 200 OK\r\n\r\n{body}"));
    }

    fn item(&self, escaped_name: &str, data: &Value) {
        let item = json!({"kind": "Item", "apiVersion": "v1", "data": data});
        self.body(&format!("/{escaped_name}"), &item.to_string());
    }

    fn list(&self, names: &[&str]) {
        let list = json!({"kind": "ItemList", "apiVersion": "v1", "items": names});
        self.body("", &list.to_string());
    }

    /// Lists items whose data is their name.
    fn offer(&self, names: &[&str]) {
        for name in names {
            self.item(name, &json!(name));
        }
        self.list(names);
    }

    /// Starts a source for the queue `q`. It logs to the file `name`.
    fn source(&self, dev: &Dev, name: &str, args: &[&str]) -> Server {
        let mut command = clean_command(&quorate());
        command
            .args(["source", "--queue", "q", "--interval", "50ms"])
            .args(["--url", &self.url, "--servers", &dev.api])
            .args(args);
        Server::start(name, command, dev.path(name)).unwrap()
    }
}

/// Returns the item and the payload of each job, in the order of the queue.
fn jobs(dev: &Dev) -> Vec<(String, Value)> {
    let page = dev.get("/v1/queues/q/jobs");
    let item = |job: &Value| job["labels"]["item"].as_str().unwrap().to_owned();
    let jobs = page["items"].as_array().unwrap().iter();
    jobs.map(|job| (item(job), job["payload"].clone()))
        .collect()
}

/// Waits for the job of the last of these items, and checks that the queue contains exactly their jobs.
#[track_caller]
fn expect_items(dev: &Dev, expected: &[&str]) {
    let items = || -> Vec<_> { jobs(dev).into_iter().map(|(item, _)| item).collect() };
    until("the last item", || {
        items().iter().any(|item| Some(&&**item) == expected.last())
    });
    assert_eq!(items(), expected);
}

fn log(dev: &Dev, name: &str) -> String {
    std::fs::read_to_string(dev.path(name)).unwrap()
}

#[test]
fn an_item_has_one_job_with_two_sources_and_after_a_restart_although_its_job_is_removed() {
    let (dev, application) = (Dev::start(), Application::start());
    dev.ends(0, &["queue", "set", "q", "--retention", "10s"]);
    let mut first = application.source(&dev, "first", &[]);
    let mut second = application.source(&dev, "second", &[]);
    until("both sources poll", || {
        log(&dev, "first").contains("404") && log(&dev, "second").contains("404")
    });
    application.offer(&["b", "a", "b", "c"]);
    until("both sources recover", || {
        ["first", "second"].map(|name| log(&dev, name).contains("works again")) == [true, true]
    });
    expect_items(&dev, &["b", "a", "c"]);

    let _worker = dev.worker("worker", &["q", "--", "true"]);
    until("the queue is empty", || jobs(&dev).is_empty());
    first.kill().unwrap();
    second.kill().unwrap();
    application.offer(&["b", "a", "c", "d"]);
    first.restart().unwrap();
    expect_items(&dev, &["d"]);
}

#[test]
fn an_item_has_one_job_if_the_queue_is_killed() {
    let data = tempfile::tempdir().unwrap();
    let mut dev = Dev::start_with(&["--data-dir", data.path().to_str().unwrap()]);
    let application = Application::start();
    let names: Vec<_> = (0..60).map(|number| number.to_string()).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    application.offer(&names[..59]);
    let mut source = application.source(&dev, "log", &[]);
    until("an enqueue", || {
        log(&dev, "log").contains("enqueued an item")
    });
    dev.server.kill().unwrap();
    until("a failure", || {
        log(&dev, "log").contains("cannot enqueue items")
    });
    dev.server.restart().unwrap();
    until("the recovery", || log(&dev, "log").contains("works again"));
    expect_items(&dev, &names[..59]);

    source.kill().unwrap();
    application.offer(&names);
    source.restart().unwrap();
    expect_items(&dev, &names);
}

#[test]
fn a_name_is_new_again_after_its_window() {
    let (dev, application) = (Dev::start(), Application::start());
    dev.ends(0, &["queue", "set", "q"]);
    application.offer(&["a"]);
    let _source = application.source(&dev, "log", &["--dedupe-window", "1ms"]);
    expect_items(&dev, &["a"]);
    application.offer(&["b"]);
    expect_items(&dev, &["a", "b"]);
    application.offer(&["b", "a", "c"]);
    expect_items(&dev, &["a", "b", "a", "c"]);
}

#[test]
fn a_bad_item_is_logged_once_and_retried_and_does_not_stop_the_others() {
    let (dev, application) = (Dev::start(), Application::start());
    dev.ends(0, &["queue", "set", "q"]);
    let (odd, long) = ("../a b/ü?#%\n", "n".repeat(1_001));
    let escaped = "..%2Fa%20b%2F%C3%BC%3F%23%25%0A";
    application.item(escaped, &json!({"n": [1, null]}));
    for name in ["", "..", &long, "last"] {
        application.item(name, &Value::Null);
    }
    application.item("large", &json!("x".repeat(524_287)));
    application.item("huge", &json!("x".repeat(1_100_000)));
    application.body("/html", "<html>");
    application.body("/no-data", r#"{"kind":"Item"}"#);
    application.respond("/slow", ENDLESS);
    let bad = [
        "", "..", &long, "large", "huge", "html", "no-data", "slow", "missing",
    ];
    application.list(&[&bad[..], &[odd, "last"]].concat());
    let _source = application.source(&dev, "log", &["--timeout", "6s"]);
    expect_items(&dev, &[odd, "last"]);
    assert_eq!(jobs(&dev)[0].1, json!({"n": [1, null]}));

    application.item("missing", &json!(1));
    expect_items(&dev, &[odd, "last", "missing"]);
    let log = log(&dev, "log");
    assert_eq!(log.matches("this item").count(), bad.len(), "{log}");
    for reason in ["524289 bytes", "more than 1048576", "after 6s", "`data`"] {
        assert!(log.contains(reason), "{reason}: {log}");
    }
}

#[test]
fn a_name_that_is_not_unicode_does_not_invalidate_the_list() {
    let (dev, application) = (Dev::start(), Application::start());
    dev.ends(0, &["queue", "set", "q"]);
    application.item("last", &Value::Null);
    application.body("", r#"{"items":["a\udcff","b\ud800","last"]}"#);
    let _source = application.source(&dev, "log", &[]);
    expect_items(&dev, &["last"]);
    assert_eq!(log(&dev, "log").matches("not valid Unicode").count(), 2);
}

#[test]
fn a_source_continues_after_bad_lists_and_a_full_queue() {
    let (dev, application) = (Dev::start(), Application::start());
    dev.ends(0, &["queue", "set", "q", "--max-jobs", "2"]);
    let ops = free_address();
    let args = ["--timeout", "3s", "--ops-listen", &ops.to_string()];
    let _source = application.source(&dev, "log", &args);
    let logs = |text: &str| until(text, || log(&dev, "log").contains(text));
    for (body, reason) in [
        ("{}", "missing field `items`"),
        (r#"{"items":[1]}"#, "expected a string"),
        (&" ".repeat(9 << 20), "more than 8388608 bytes"),
        (r#"{"items":null}"#, "works again"),
    ] {
        application.body("", body);
        logs(reason);
    }
    application.respond("", ENDLESS);
    logs("after 3s");
    let page = |path: &str| healthcheck::get(ops, path, TIMEOUT).unwrap();
    assert_eq!(page("/readyz").0, 200);
    let errors = r#"quorate_source_errors_total{kind="list"}"#;
    let (_, metrics) = page("/metrics");
    assert!(metrics.contains(errors) && !metrics.contains(&format!("{errors} 0\n")));

    application.offer(&["a", "b", "c", "d"]);
    logs("its limit is 2");
    expect_items(&dev, &["a", "b"]);
    dev.ends(0, &["queue", "set", "q", "--max-jobs", "4"]);
    expect_items(&dev, &["a", "b", "c", "d"]);
    assert_eq!(log(&dev, "log").matches("its limit is 2").count(), 1);

    drop(dev);
    until("the source is not ready", || page("/readyz").0 == 503);
}

#[test]
fn a_response_can_begin_with_a_byte_order_mark() {
    let (dev, application) = (Dev::start(), Application::start());
    dev.ends(0, &["queue", "set", "q", "--retention", "1h"]);
    application.body("/a", "\u{feff}{\"data\":1}");
    application.body("", "\u{feff}{\"items\":[\"a\"]}\r\n");
    let _source = application.source(&dev, "source", &[]);
    expect_items(&dev, &["a"]);
}

#[test]
fn items_are_offered_again_to_a_new_cluster_and_to_a_new_queue() {
    let mut dev = Dev::start();
    let application = Application::start();
    dev.ends(0, &["queue", "set", "q"]);
    application.offer(&["a"]);
    let _source = application.source(&dev, "source", &[]);
    let enqueued = |dev: &Dev| log(dev, "source").matches("enqueued an item").count();
    until("the first job", || enqueued(&dev) == 1);

    dev.server.kill().unwrap();
    dev.server.restart().unwrap();
    until("a job in the new cluster", || enqueued(&dev) == 2);

    // The source sees the queue once more before it is replaced.
    application.offer(&["a", "b"]);
    expect_items(&dev, &["a", "b"]);
    for job in dev.get("/v1/queues/q/jobs")["items"].as_array().unwrap() {
        dev.ends(0, &["jobs", "cancel", job["id"].as_str().unwrap()]);
    }
    dev.ends(0, &["queue", "delete", "q", "--yes"]);
    dev.ends(0, &["queue", "set", "q"]);
    expect_items(&dev, &["a", "b"]);
}

#[test]
fn the_error_for_a_url_with_a_password_does_not_show_it() {
    let output = run(&["source", "--queue=q", "--url=http://me:secret@127.0.0.1:1"]);
    let error = text(&output.stderr);
    assert_eq!(output.status.code(), Some(2));
    assert!(
        error.contains("--url") && !error.contains("secret"),
        "{error}"
    );
}
