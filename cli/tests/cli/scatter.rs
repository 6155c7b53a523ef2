//! Tests `quorate scatter` with a real root, two shards, and a server that has the sum of both.

use crate::support::{command, expect_exit, free_address, quorate, text, until};
use quorate_harness::{Server, clean_command};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use tempfile::TempDir;

/// Starts a server that knows only HTTP/1.0. Returns its URL and the requests that it receives.
fn serve(respond: fn(&str) -> (u16, &'static str)) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, received) = channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut reader = BufReader::new(stream.unwrap());
            let mut request = String::new();
            while reader.read_line(&mut request).is_ok_and(|len| len > 2) {}
            let len = request
                .lines()
                .find_map(|it| it.strip_prefix("content-length: "));
            let len: u64 = len.unwrap_or("0").parse().unwrap();
            let _ = reader.by_ref().take(len).read_to_string(&mut request);
            let (status, body) = if request.contains("?wrong") {
                (400, r#"{"error":"bad filter"}"#)
            } else {
                respond(&request)
            };
            let _ = sender.send(request);
            let response =
                format!("HTTP/1.0 {status} X\r\ncontent-type: application/json\r\n\r\n{body}");
            let _ = reader.get_mut().write_all(response.as_bytes());
        }
    });
    (url, received)
}

struct Setup {
    _root: Server,
    root_url: String,
    against: String,
    /// The requests to the unsharded server.
    received: Receiver<String>,
    dir: TempDir,
}

impl Setup {
    fn start() -> Self {
        let (east, _) = serve(|_| (200, r#"{"n":42}"#));
        let (west, _) = serve(|request| {
            let status = if request.contains("?down") { 500 } else { 200 };
            (status, r#"{"n":0}"#)
        });
        let (against, received) = serve(|_| (200, r#"{"took": 3, "n": 42.0}"#));
        let fanouts = json!({"f": {
            "shards": [{"id": "east", "replicas": [east]}, {"id": "west", "replicas": [west]}],
            "routes": [{"path": "/sum"}], "merge": {"sum": {"pointer": "/n"}},
            "policy": "deadline", "timeout_ms": 20_000,
        }});
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("fanouts.json"), fanouts.to_string()).unwrap();
        let address = free_address().to_string();
        let mut root = clean_command(&quorate());
        root.args(["serve", "scatter-gather", "--listen", &address])
            .args(["--ops-listen", "127.0.0.1:0", "--fanouts-file"])
            .arg(dir.path().join("fanouts.json"));
        let setup = Self {
            _root: Server::start("root", root, dir.path().join("log")).unwrap(),
            root_url: format!("http://{address}"),
            against,
            received,
            dir,
        };
        until("the root responds", || {
            setup.scatter("query f").output().unwrap().status.success()
        });
        setup
    }

    fn scatter(&self, line: &str) -> Command {
        let mut command = command(&["scatter"]);
        command
            .args(line.split_whitespace())
            .current_dir(self.dir.path());
        command.env("QUORATE_SERVERS", &self.root_url);
        command
    }

    /// Checks requests, which are both on stdin and in the file `requests`. Returns stdout, followed by stderr.
    #[track_caller]
    fn check(&self, code: i32, requests: impl AsRef<[u8]>, options: &str) -> String {
        let file = self.dir.path().join("requests");
        std::fs::write(&file, requests).unwrap();
        let mut command = self.scatter(&format!("check f --against {} {options}", self.against));
        command.stdin(File::open(file).unwrap());
        let output = expect_exit(code, command);
        text(&[output.stdout, output.stderr].concat())
    }
}

#[track_caller]
fn assert_has(output: &str, expected: &str) {
    assert!(output.contains(expected), "no {expected:?} in:\n{output}");
}

#[test]
fn a_check_shows_differences_and_passes_when_they_are_ignored() {
    let setup = Setup::start();
    let requests = "\u{feff}# Sums\r\n\r\n/sum?a\r\nPOST /sum [1]\r\n?b [2]\r\n";
    let output = setup.check(1, requests, "requests");
    assert_has(
        &output,
        "line 3: /sum?a\n  /took\n    root:    (absent)\n    against: 3\n",
    );
    assert_has(&output, "add --ignore /took");
    for (start, end) in [
        ("GET /sum?a ", "\n"),
        ("POST /sum ", "[1]"),
        ("POST /?b ", "[2]"),
    ] {
        let request = setup.received.try_recv().unwrap();
        assert!(
            request.starts_with(start) && request.ends_with(end),
            "{request}"
        );
    }

    let output = setup.check(1, requests, "--requests requests -o json");
    let report: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(
        report["different"][2]["differences"],
        json!([{"pointer": "/took", "root": null, "against": "3"}])
    );

    let utf16: Vec<u8> = requests.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(
        setup.check(0, utf16, "--ignore /took"),
        "3 requests: 3 equal, 0 different; 3 succeeded on both sides\n"
    );
}

#[test]
fn partial_responses_refusals_and_errors_alone_do_not_pass() {
    let setup = Setup::start();
    assert_has(
        &setup.check(1, "/sum?down", "--ignore /took"),
        "partial: planned=2;merged=1",
    );
    assert_has(
        &setup.check(1, "/sum", "--header quorate-range:a"),
        "root:    400: quorate-range: send FROM,TO",
    );
    assert_has(
        &setup.check(1, "/sum?wrong", ""),
        "no request succeeded on both sides; line 1 has the status 400",
    );
    setup.check(0, "/sum?wrong\n/sum", "--ignore /took");
}

#[test]
fn nothing_is_sent_unless_the_whole_file_is_valid() {
    let setup = Setup::start();
    for (requests, expected) in [
        ("# Nothing\n", "stdin has no requests"),
        ("/sum\n/sum {", "line 2: the body is not JSON"),
        ("/sum\n/other", "line 2: GET /other is no route"),
    ] {
        assert_has(&setup.check(2, requests, ""), expected);
    }
    assert_has(&setup.check(78, "/sum", "missing"), "missing: ");
    assert!(setup.received.try_recv().is_err());
}

#[test]
fn the_unsharded_server_receives_headers_but_not_the_token() {
    let setup = Setup::start();
    std::fs::write(setup.dir.path().join("token"), "0123456789abcdef".repeat(4)).unwrap();
    setup.check(
        0,
        "/sum",
        "--ignore /took --servers-token-file token --header x-tenant:a",
    );
    let request = setup.received.try_recv().unwrap();
    assert_has(&request, "x-tenant: a");
    assert!(!request.contains("authorization"), "{request}");
}

#[test]
fn a_silent_server_ends_the_check() {
    let mut setup = Setup::start();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    setup.against = format!("http://{}", silent.local_addr().unwrap());
    assert_has(
        &setup.check(75, "/sum", "--timeout 1s"),
        "has not responded within 1s",
    );
}

#[test]
fn a_query_ends_with_a_newline_only_on_a_terminal() {
    let setup = Setup::start();
    assert_eq!(
        text(&expect_exit(0, setup.scatter("query f")).stdout),
        r#"{"n":42}"#
    );
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let screen = openpt(flags).unwrap();
    unlockpt(&screen).unwrap();
    let mut query = setup.scatter("query f");
    query.stdout(ioctl_tiocgptpeer(&screen, flags).unwrap());
    expect_exit(0, query);
    let mut shown = Vec::new();
    // Reading ends with an error, because the other side is closed.
    let _ = File::from(screen).read_to_end(&mut shown);
    assert_eq!(text(&shown), "{\"n\":42}\r\n");
}
