//! Tests `quorate scatter` with a real root, two shards, and a server that has the sum of both.

use crate::support::{
    Dev, command, expect_exit, free_address, quorate, run, send, text, until, wait_for,
};
use axum::Router;
use axum::routing::{get, post};
use quorate_harness::{Server, clean_command};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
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
        }, "strict": {
            "shards": [{"id": "east", "replicas": [east]}, {"id": "west", "replicas": [west]}],
            "request": {"method": "GET", "path": "/?down"}, "merge": {"sum": {"pointer": "/n"}},
            "timeout_ms": 20_000,
        }, "fixed": {
            "shards": [{"id": "east", "replicas": [east]}, {"id": "west%20", "replicas": [west]}],
            "request": {"method": "GET", "path": "/"}, "merge": {"sum": {"pointer": "/n"}},
            "timeout_ms": 20_000,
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

    /// Returns stdout and stderr of a command that ends with `code`.
    #[track_caller]
    fn ends(&self, code: i32, line: &str) -> (String, String) {
        let output = expect_exit(code, self.scatter(line));
        (text(&output.stdout), text(&output.stderr))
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

#[test]
fn warnings_go_to_stderr_and_leave_the_result_and_the_exit_code() {
    let setup = Setup::start();
    let (result, errors) = setup.ends(0, "query fixed?größe=1");
    assert_eq!(result, r#"{"n":42}"#);
    assert!(
        errors.starts_with("warning: ignored_parameters: "),
        "{errors}"
    );
    assert_has(&errors, "größe");
    assert_eq!(setup.ends(0, "explain fixed?größe=1").1, errors);
    assert_eq!(setup.ends(0, "query fixed").1, "");

    std::fs::write(setup.dir.path().join("requests"), "?a=1\n?a=2\n?b=1").unwrap();
    let check = format!(
        "check fixed requests --ignore /took --against {}",
        setup.against
    );
    let (_, errors) = setup.ends(0, &check);
    let places: Vec<&str> = errors.lines().map(|line| &line[..16]).collect();
    assert_eq!(places, ["warning: line 1:", "warning: line 3:"], "{errors}");
}

#[test]
fn parameters_in_another_place_get_advice() {
    let setup = Setup::start();
    for (code, line) in [
        (2, "query f --query status=open"),
        (0, "query f status=open"),
        (0, "explain f ?status"),
    ] {
        assert_has(&setup.ends(code, line).1, "follow the name of the fan-out");
    }
    assert_eq!(setup.ends(0, r#"query f {"a":"b=c"}"#).1, "");
}

#[test]
fn shards_are_selected_by_their_ids() {
    let setup = Setup::start();
    for (shards, sum) in [
        ("--shard west%20", r#"{"n":0}"#),
        ("--shard east --shard east", r#"{"n":42}"#),
        ("--shard east --shard west%20", r#"{"n":42}"#),
    ] {
        assert_eq!(setup.ends(0, &format!("query fixed {shards}")).0, sum);
    }
    assert_has(&setup.ends(2, "query fixed --shard north").1, "north");
}

#[test]
fn a_failed_request_is_explained_before_its_error() {
    let setup = Setup::start();
    let (table, errors) = setup.ends(75, "explain strict?status=open");
    let west = table.lines().find(|line| line.starts_with("west "));
    assert_has(west.unwrap_or(&table), "failed");
    assert_has(&table, "primary");
    let (warning, error) = errors.split_once('\n').unwrap();
    assert!(
        warning.starts_with("warning: ignored_parameters"),
        "{errors}"
    );
    assert!(error.starts_with("quorate: "), "{errors}");

    let (json, _) = setup.ends(75, "explain strict -o json");
    let report: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(report["code"], "insufficient_shards");
    assert_eq!(report["shards"][1]["outcome"], "failed");
    assert!(report["explain"]["attempts"].is_array(), "{report}");

    // No shard was called, so this error has no report.
    let (table, errors) = setup.ends(1, "explain absent");
    assert_eq!(table, "");
    assert_has(&errors, "there is no fan-out absent");
}

/// Returns the address of the root of `quorate dev` after its start with this number, from 1.
fn root_of(dev: &Dev, start: usize) -> SocketAddr {
    wait_for("the greeting of the root", || {
        let log = dev.server.log();
        let greeting = log.split("scatter/gather is ready").nth(start)?;
        let (_, rest) = greeting.split_once("http://")?;
        rest.split_once(' ')?.0.parse().ok()
    })
}

#[test]
fn the_definition_in_the_help_gives_a_filtered_sum_also_after_a_crash() {
    let orders = |request: &str| {
        if request.starts_with("GET /orders.json?status=open&city=New%20York ") {
            (200, r#"{"total":21}"#)
        } else {
            (200, r#"{"total":100}"#)
        }
    };
    let help = text(&run(&["scatter", "--help"]).stdout);
    let (_, rest) = help.split_once("--json '").unwrap();
    let (definition, _) = rest.split_once('\'').unwrap();
    let definition = definition
        .replace("http://127.0.0.1:8001", &serve(orders).0)
        .replace("http://127.0.0.1:8002", &serve(orders).0);

    let data = tempfile::tempdir().unwrap();
    let mut dev = Dev::start_with(&["--data-dir", data.path().to_str().unwrap()]);
    let root = root_of(&dev, 1);
    for (request, status) in [
        ("PUT /v1/fanouts/sum", 200),
        ("PUT /v1/fanouts/deleted", 200),
        ("DELETE /v1/fanouts/deleted", 204),
    ] {
        assert_eq!(send(root, request, "", definition.as_bytes()).0, status);
    }
    dev.server.kill().unwrap();
    dev.server.restart().unwrap();

    let root = root_of(&dev, 2);
    let mut query = command(&["scatter", "query", "sum?status=open&city=New York"]);
    query.args(["--servers", &root.to_string()]);
    let output = expect_exit(0, query);
    assert_eq!(text(&output.stdout), r#"{"total":42}"#);
    assert_eq!(text(&output.stderr), "");
    assert_eq!(send(root, "GET /v1/fanouts/deleted", "", b"").0, 404);

    // A damaged file prevents the start, so that no PUT can overwrite it.
    dev.server.kill().unwrap();
    let file = data.path().join("scatter-gather/fanouts.json");
    std::fs::write(&file, "{").unwrap();
    dev.server.restart().unwrap();
    let exit = wait_for("the exit", || dev.server.check().err());
    assert_has(&exit.to_string(), "exit status: 78");
    assert_has(&dev.server.log(), "correct that file, or move it away");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "{");
}

/// The mergers in the help are complete values of `merge`, and none is missing.
#[test]
fn the_mergers_in_the_help_are_valid() {
    let help = text(&run(&["scatter", "--help"]).stdout);
    let (_, rest) = help.split_once("Mergers:\n").unwrap();
    let rows: Vec<&str> = rest.lines().take_while(|row| !row.is_empty()).collect();
    let parse = |merge: &str| {
        let shards = r#"[{"id": "a", "replicas": ["http://127.0.0.1:1"]}]"#;
        let file = format!(r#"{{"f": {{"shards": {shards}, "merge": {merge}}}}}"#);
        quorate_scatter_gather::server::fanouts_file::parse(&file, false)
    };
    for row in &rows {
        let (_, merge) = row.split_once(": ").unwrap();
        parse(merge).unwrap();
    }
    let problem = parse(r#"{"unknown": {}}"#).unwrap_err();
    let known = problem.split('`').skip(3).step_by(2);
    let known: Vec<&str> = known.collect();
    assert!(known.contains(&"sum"), "{problem}");
    for name in known {
        let has_name = |row: &&str| row[..24].split([' ', ',']).any(|word| word == name);
        assert!(rows.iter().any(has_name), "the help lacks {name}");
    }
}

/// A root of 0.1.2 would ignore `Quorate-Shard`, and return the data of all shards.
#[test]
fn an_unsupported_root_gets_no_request_for_one_shard() {
    let answer = ([("quorate-complete", "true")], r#"{"n":42}"#);
    let root = Router::new()
        .route("/v1/info", get(r#"{"version":"0.1.2"}"#))
        .route("/v1/fanouts/f/query", post(answer));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"));
    let listener = listener.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    runtime.spawn(axum::serve(listener, root).into_future());

    let mut scatter = command(&["scatter", "--servers", &address]);
    scatter.args(["query", "f", "--shard", "east"]);
    let output = expect_exit(1, scatter);
    assert_eq!(text(&output.stdout), "");
    assert_has(&text(&output.stderr), "upgrade the servers");
}
