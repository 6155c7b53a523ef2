//! Tests a real process: signals, exit codes, log lines on stdout, and the health check for images without a shell.
//!
//! The child process is this test program with only the first test, which then calls [`run_as_child`].

use crate::node::free_address;
use crate::runtime::harness::{HANG, get_from, ready, settings};
use quorate_core::output::{self, Destination};
use quorate_core::runtime::{
    ContainerSpec, Failure, Pattern, ProcessRole, Shutdown, StartContext, StartedService,
    healthcheck, run, telemetry,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::io::{BufRead as _, BufReader, Read};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// What the child process does.
const HANGS: &str = "hangs";
const STOPS: &str = "stops";
/// It logs more than a pipe and the process can hold.
const LOGS_MUCH: &str = "logs much";
/// It logs the same lines many times.
const REPEATS: &str = "repeats";
/// It panics while earlier lines are still waiting.
const PANICS: &str = "panics";

/// Runs a container, and exits the process.
fn run_as_child(ops: &str) {
    let settings = settings(&[
        ("QUORATE_LISTEN", "127.0.0.1:0"),
        ("QUORATE_OPS_LISTEN", ops),
        ("QUORATE_SHUTDOWN_GRACE_MS", "600000"),
        ("QUORATE_LOG_FORMAT", "json"),
    ]);
    telemetry::init(&settings, Destination::Stdout, "test").unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    let exit = runtime.block_on(async {
        let shutdown = Shutdown::on_signals().unwrap();
        let spec = ContainerSpec::new(Pattern::WorkQueue, ProcessRole::Serve, "1");
        let mode = std::env::var("CHILD_MODE").unwrap();
        let hangs = mode == HANGS;
        let start = async |_: StartContext| {
            let text = "x".repeat(10_000);
            match &*mode {
                LOGS_MUCH => (0..400).for_each(|_| tracing::info!(target: "audit", text)),
                REPEATS => (1..=50).for_each(|number| {
                    tracing::warn!(number, "again");
                    tracing::warn!(target: "audit", number, "audited");
                }),
                PANICS => {
                    (0..90).for_each(|_| tracing::info!(target: "audit", text));
                    // Like a release build, which aborts.
                    let _ = std::panic::catch_unwind(|| panic!("on purpose"));
                    std::process::abort();
                }
                _ => {}
            }
            let (status, watching) = tokio::sync::watch::channel(ready());
            Ok::<_, Failure>(StartedService {
                dashboard: None,
                api: axum::Router::new(),
                grpc_services: Vec::new(),
                status: watching,
                stop: Box::pin(async move {
                    if hangs {
                        std::future::pending::<()>().await;
                    }
                    drop(status);
                }),
            })
        };
        run(spec, settings, shutdown, start).await
    });
    output::exit(i32::from(exit.code()));
}

fn spawn(ops: SocketAddr, mode: &str) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args([
            "runtime::process::sigterm_drains_and_exits_0_with_its_log_on_stdout",
            "--exact",
            // With one thread, the name of the test would precede the first line of the log.
            "--test-threads=2",
            "--nocapture",
        ])
        .env("CHILD_OPS", ops.to_string())
        .env("CHILD_MODE", mode)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

fn wait_ready(ops: SocketAddr) {
    let end = Instant::now() + HANG;
    let probe = settings(&[("QUORATE_OPS_LISTEN", &ops.to_string())]);
    while healthcheck::check(&probe, "/readyz", Duration::from_secs(1)).is_err() {
        assert!(Instant::now() < end, "the child does not get ready");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Returns the lines of a log, without those of the test program.
fn lines(log: impl Read) -> impl Iterator<Item = Value> {
    let lines = BufReader::new(log).lines().map(Result::unwrap);
    let lines = lines.filter(|line| line.starts_with('{'));
    lines.map(|line| serde_json::from_str(&line).unwrap())
}

fn signal(child: &Child, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(child.id()).unwrap()).unwrap();
    kill_process(pid, signal).unwrap();
}

#[test]
fn sigterm_drains_and_exits_0_with_its_log_on_stdout() {
    if let Ok(ops) = std::env::var("CHILD_OPS") {
        run_as_child(&ops);
    }
    // The exit code after SIGTERM is 0, stdout contains JSON lines, and the health check reports the state before and
    // after the signal.
    let ops = free_address();
    let child = spawn(ops, STOPS);
    wait_ready(ops);
    signal(&child, Signal::TERM);
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(0));
    let lines: Vec<Value> = lines(&output.stdout[..]).collect();
    let said = |what: &str| {
        lines
            .iter()
            .any(|line| line["message"].as_str().is_some_and(|m| m.contains(what)))
    };
    assert!(
        said("listening") && said("ready") && said("draining") && said("stopped"),
        "{lines:?}"
    );
    let probe = settings(&[("QUORATE_OPS_LISTEN", &ops.to_string())]);
    let gone = healthcheck::check(&probe, "/readyz", Duration::from_secs(1)).unwrap_err();
    assert_eq!(gone.exit.code(), 69);
}

#[test]
fn a_log_reader_that_has_stopped_does_not_stop_the_process() {
    // The process becomes ready although nobody reads its log. Later, the reader receives complete lines, and the number of
    // those that were dropped.
    let ops = free_address();
    let mut child = spawn(ops, LOGS_MUCH);
    wait_ready(ops);
    let mut log = lines(child.stdout.take().unwrap());
    assert!(log.any(|line| line["dropped"].is_number()));
    signal(&child, Signal::TERM);
    assert!(log.any(|line| line["message"] == "stopped"));
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

#[test]
fn repeated_lines_are_suppressed_and_counted_except_in_the_audit_log() {
    let ops = free_address();
    let child = spawn(ops, REPEATS);
    wait_ready(ops);
    signal(&child, Signal::TERM);
    let output = child.wait_with_output().unwrap();
    let with = |message| {
        Vec::from_iter(lines(&output.stdout[..]).filter(|line| line["message"] == message))
    };
    let again = with("again");
    let counts = again
        .iter()
        .map(|line| line["suppressed"].as_u64().unwrap_or(1));
    assert_eq!((counts.sum::<u64>(), with("audited").len()), (50, 50));
    // An interval can end between the lines.
    assert!(
        again.len() <= 42 && again[19]["suppressed"].is_null(),
        "{again:?}"
    );
}

#[test]
fn the_log_contains_the_reason_of_a_panic() {
    // The reason is written before the process ends, after all earlier lines.
    let output = spawn(free_address(), PANICS).wait_with_output().unwrap();
    assert!(lines(&output.stdout[..]).any(|line| line["message"] == "panic: on purpose"));
}

#[test]
fn a_second_signal_exits_at_once() {
    // A service that does not stop delays the exit only until the second signal (exit code 75), long before the end of
    // the grace period.
    let ops = free_address();
    let child = spawn(ops, HANGS);
    wait_ready(ops);
    signal(&child, Signal::TERM);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        while get_from(ops, "/readyz").await.status == 200 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    signal(&child, Signal::INT);
    assert_eq!(child.wait_with_output().unwrap().status.code(), Some(75));
}
