//! Tests stages that call an endpoint in a local run.

use super::Bench;
use crate::support::Dev;
use percent_encoding::percent_decode_str;
use serde_json::json;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

/// Responds with this status, and with the content of the job's input file. Returns its address.
fn application(status: Arc<AtomicU16>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let lines = (&mut stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let header = |name| head.iter().find_map(|line| line.strip_prefix(name));
            // A probe sends nothing.
            let Some(length) = header("content-length: ") else {
                continue;
            };
            let mut payload = vec![0; length.parse().unwrap()];
            stream.read_exact(&mut payload).unwrap();
            let input = percent_decode_str(header("work-input: ").unwrap());
            let body = std::fs::read_to_string(&*input.decode_utf8_lossy()).unwrap();
            let status = status.load(Ordering::Relaxed);
            let head = format!("HTTP/1.0 {status} X\r\ncontent-length: {}", body.len());
            write!(stream.get_mut(), "{head}\r\n\r\n{body}").unwrap();
        }
    });
    address
}

/// Proves that refusals end a local run without a dead job or a leaked password, and that the endpoint gets files by default.
#[test]
fn a_local_run_ends_while_its_endpoint_refuses_jobs_and_continues_after_the_correction() {
    let status = Arc::new(AtomicU16::new(401));
    let url = format!("http://me:pass-word@{}/", application(Arc::clone(&status)));
    let stage = json!({"name": "read", "http": url, "job": {"max_attempts": 1}});
    let bench = Bench::new(Dev::start(), &[stage]);
    std::fs::write(bench.dev.path("a.txt"), "42").unwrap();
    let run = ["pipeline", "run", &bench.file, "a.txt", "--local"];
    let run = [&run[..], &["--to", "out"]].concat();

    let (stdout, stderr) = bench.ends(78, &run);
    assert!(stderr.contains("401 Unauthorized"), "{stderr}");
    assert!(stderr.contains("--http-token-file"), "{stderr}");
    assert!(!(stdout + &stderr).contains("pass-word"), "{stderr}");
    let (view, _) = bench.ends(0, &["pipeline", "get", "p", "--local", "-o", "json"]);
    let view: serde_json::Value = serde_json::from_str(&view).unwrap();
    assert_eq!(view["state"], "running");

    status.store(200, Ordering::Relaxed);
    bench.ends(0, &run);
    assert_eq!(bench.read("out/a.txt.result.json").trim(), "42");
}
