//! The health checks of workers and sidecars.

use crate::support::{Dev, TIMEOUT, poll, quorate, until};
use quorate_core::runtime::healthcheck;
use quorate_harness::{Server, clean_command, free_ports};
use serde_json::json;
use std::net::SocketAddr;

/// Waits until a page contains this text. Returns the status and the page.
pub(crate) fn page_with(address: SocketAddr, path: &str, expected: &str) -> (u16, String) {
    poll(TIMEOUT, || match healthcheck::get(address, path, TIMEOUT) {
        Ok((status, page)) if page.contains(expected) => Ok((status, page)),
        page => Err(format!("{path}: no {expected:?} in {page:?}")),
    })
}

#[test]
fn a_worker_and_a_sidecar_report_a_rejected_token_once_and_continue_with_a_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let (accepted, used) = (dir.path().join("accepted"), dir.path().join("used"));
    std::fs::write(&accepted, "a".repeat(40)).unwrap();
    std::fs::write(&used, "b".repeat(40)).unwrap();
    let dev = Dev::start_with(&["--token-file", accepted.to_str().unwrap()]);
    let ports = free_ports(3).unwrap();
    let address = |index: usize| SocketAddr::from(([127, 0, 0, 1], ports[index]));
    let start = |name: &str, ops: SocketAddr, args: &[&str]| {
        let mut command = clean_command(&quorate());
        command
            .args(args)
            .env("QUORATE_OPS_LISTEN", ops.to_string())
            .env("QUORATE_SERVERS", &dev.api)
            .env("QUORATE_SERVERS_TOKEN_FILE", &used);
        Server::start(name, command, dir.path().join(name)).unwrap()
    };
    let listen = address(2).to_string();
    let _worker = start("worker", address(0), &["work", "q", "--", "true"]);
    let sidecar = ["sidecar", "work-queue", "--listen", &listen];
    let _sidecar = start("sidecar", address(1), &sidecar);
    for index in [0, 1] {
        let (status, _) = page_with(address(index), "/readyz", "token");
        assert_eq!(status, 503);
        assert_eq!(page_with(address(index), "/livez", "live").0, 200);
    }
    // Each of them has made several attempts.
    let refused = || {
        let refused = "quorate_http_refused_total{code=\"unauthenticated\"}";
        let (_, metrics) = page_with(dev.ops, "/metrics", refused);
        let line = metrics.lines().find(|line| line.starts_with(refused));
        let count = line.and_then(|line| line.rsplit(' ').next());
        count.unwrap().parse::<u32>().unwrap()
    };
    until("ten rejections", || refused() >= 10);
    for name in ["worker", "sidecar"] {
        let log = std::fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(log.matches("unauthenticated").count(), 1, "{log}");
    }
    std::fs::copy(&accepted, &used).unwrap();
    for index in [0, 1] {
        assert_eq!(page_with(address(index), "/readyz", "\"ready\"").0, 200);
        page_with(
            address(index),
            "/metrics",
            "quorate_ready{pattern=\"work-queue\"} 1",
        );
    }
    let status = dev.json(&["cluster", "status", "--servers", &listen]);
    let role = |index: usize| &status["nodes"][index]["role"];
    assert_eq!((role(0), role(1)), (&json!("sidecar"), &json!("leader")));
    // Another worker with the same settings works without health checks.
    let _second = start("second", address(0), &["work", "q", "--", "true"]);
    let log = || std::fs::read_to_string(dir.path().join("second")).unwrap();
    poll(TIMEOUT, || log().find("waiting for jobs").ok_or_else(log));
}
