//! Event streams behind nginx, and during outages.

use crate::adapters::read;
use crate::support::{Dev, TIMEOUT, free_address, quorate, send, text, until};
use quorate_harness::{Server, clean_command};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use tempfile::TempDir;

/// The headers of a script, of a browser's `EventSource`, and of any client that continues a stream of jobs.
const SCRIPT: &str = "accept: text/event-stream\r\n";
const BROWSER: &str = "accept: text/event-stream\r\ncache-control: no-cache\r\n";
const CONTINUING: &str = "accept: text/event-stream\r\nlast-event-id: e10000000000000000\r\n";

/// A process that listens on an address. Dropping it stops the process.
struct Listening {
    address: SocketAddr,
    _process: Server,
    _dir: TempDir,
}

impl Listening {
    fn start(command: Command, address: SocketAddr, dir: TempDir) -> Self {
        let mut process = Server::start("listener", command, dir.path().join("log")).unwrap();
        until("the port is open", || {
            process.check().unwrap();
            TcpStream::connect(address).is_ok()
        });
        Self {
            address,
            _process: process,
            _dir: dir,
        }
    }

    /// Starts nginx with these locations, and otherwise its defaults.
    fn nginx(locations: &str) -> Self {
        let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let paths = paths.map(|it| format!("{it}_temp_path {it};")).concat();
        let config = format!(
            "daemon off; master_process off; pid pid; events {{}}
             http {{ access_log off; {paths} server {{ listen {address}; {locations} }} }}"
        );
        std::fs::write(dir.path().join("conf"), config).unwrap();
        let mut command = Command::new(quorate_harness::find_program("nginx"));
        command
            .args(["-e", "stderr", "-c", "conf", "-p"])
            .arg(dir.path());
        Self::start(command, address, dir)
    }

    fn quorate(args: &[&str]) -> Self {
        let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
        let mut command = clean_command(&quorate());
        command
            .args(args)
            .env("QUORATE_LISTEN", address.to_string())
            .env("QUORATE_OPS_LISTEN", free_address().to_string())
            .env("QUORATE_DATA_DIR", dir.path().join("data"));
        Self::start(command, address, dir)
    }
}

/// Waits for a line of a stream that contains a text. Returns whether the stream forbids buffering, which nginx does not pass on.
fn receive(address: SocketAddr, path: &str, expected: &str) -> bool {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n{SCRIPT}\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut is_unbuffered = false;
    for line in BufReader::new(stream).lines().map(Result::unwrap) {
        is_unbuffered |= line == "x-accel-buffering: no";
        if line.contains(expected) {
            return is_unbuffered;
        }
    }
    panic!("{path} has ended without {expected:?}");
}

#[test]
#[ignore = "needs nginx"]
fn all_event_streams_pass_nginx_with_its_defaults() {
    let dev = Dev::start();
    let (_, job) = send(
        dev.address,
        "POST /v1/queues/q/jobs",
        "",
        br#"{"payload":1}"#,
    );
    let job: serde_json::Value = serde_json::from_slice(&job).unwrap();
    let job = format!("/v1/jobs/{}/events", job["jobs"][0]["id"].as_str().unwrap());
    let sidecar = Listening::quorate(&["sidecar", "work-queue", "--servers", &dev.api]);
    let root = Listening::quorate(&["serve", "scatter-gather"]);
    let election = dev.election.trim_start_matches("http://").parse().unwrap();
    let queue = [
        ("/v1/queues/q/events", "event: start"),
        (&*job, "event: job"),
    ];
    let common = [
        ("/v1/hints/events", "event: start"),
        ("/ui", "data: </html>"),
    ];
    for (address, streams) in [
        (dev.address, &queue[..]),
        (sidecar.address, &queue[..]),
        (election, &[("/v1/elections/e/events", "event: state")][..]),
        (root.address, &[][..]),
    ] {
        until("ready", || send(address, "GET /v1/hints", "", b"").0 == 200);
        let locations = format!("location / {{ proxy_pass http://{address}; }}");
        let nginx = Listening::nginx(&locations);
        for (path, expected) in streams.iter().chain(&common) {
            assert!(receive(address, path, expected), "{path}");
            receive(nginx.address, path, expected);
        }
    }
}

#[test]
fn an_event_source_retries_a_server_that_is_starting_and_a_script_gets_the_error() {
    // The other members of the cluster never start.
    let peers = [1, 2, 3]
        .map(|id| format!("{id}={}", free_address()))
        .join(",");
    let node = Listening::quorate(&["serve", "work-queue", "--node-id", "1", "--peers", &peers]);
    let get = |path: &str, headers| send(node.address, &format!("GET /v1/{path}"), headers, b"");
    for subject in ["queues/q", "jobs/j", "elections/e", "hints"] {
        let path = format!("{subject}/events");
        for headers in [BROWSER, CONTINUING] {
            let (status, body) = get(&path, headers);
            let body = text(&body);
            assert!(
                status == 200 && body.starts_with("retry: 1000\n: {"),
                "{status} {body}"
            );
            assert!(
                body.contains("no_quorum") && body.lines().count() == 2,
                "{body}"
            );
        }
        for headers in ["", SCRIPT, "last-event-id: 1\r\n"] {
            assert_eq!(get(&path, headers).0, 503, "{path}: {headers}");
        }
    }
    for path in ["queues/events", "blobs/a/events"] {
        assert_eq!(get(path, BROWSER).0, 503, "{path}");
    }
}

#[test]
#[ignore = "needs nginx"]
fn the_documented_proxy_passes_rejections_and_lets_an_event_source_wait_for_its_server() {
    let (dev, page) = (Dev::start(), read("docs/api.md"));
    let (_, block) = page.split_once("```nginx\n").unwrap();
    let locations = block.split("```").next().unwrap();
    let nginx = Listening::nginx(&locations.replace("http://127.0.0.1:7072", &dev.api));
    let get = |headers| send(nginx.address, "GET /v1/queues/none/events", headers, b"");
    assert_eq!(get(BROWSER).0, 404);
    drop(dev);
    assert_eq!(get(BROWSER), (200, b"retry: 1000\n".to_vec()));
    assert_eq!(get("").0, 502);
}
