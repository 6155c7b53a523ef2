//! The traces and the log lines of real processes.

mod collector;
mod lines;
mod traces;

use crate::support::{TIMEOUT, free_address, quorate, send, wait_for};
use quorate_core::runtime::healthcheck;
use quorate_harness::clean_command;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::io::Write as _;
use std::net::SocketAddr;
use std::process::{Child, Stdio};
use tempfile::TempDir;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const PARENT: &str = "b7ad6b7169203331";
const TRACED: &str = "traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01\r\ntracestate: a=1, b=2\r\n";

type Variables = Vec<(&'static str, String)>;

/// A process of `quorate`. Dropping it kills the process.
struct Process {
    child: Child,
    api: SocketAddr,
    ops: SocketAddr,
    dir: TempDir,
}

impl Process {
    fn spawn(args: &[&str], variables: &Variables) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (api, ops, peer) = (free_address(), free_address(), free_address());
        let log = std::fs::File::create(dir.path().join("log")).unwrap();
        let child = clean_command(&quorate())
            .args(args)
            .env("QUORATE_LISTEN", api.to_string())
            .env("QUORATE_OPS_LISTEN", ops.to_string())
            .env("QUORATE_PEER_LISTEN", peer.to_string())
            .env("QUORATE_DATA_DIR", dir.path().join("data"))
            .env("TMPDIR", dir.path())
            .envs(variables.iter().cloned())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        Self {
            child,
            api,
            ops,
            dir,
        }
    }

    /// Starts a container, and waits until it is ready.
    fn start(args: &[&str], variables: &Variables) -> Self {
        let mut process = Self::spawn(args, variables);
        wait_for("ready", || {
            assert_eq!(process.child.try_wait().unwrap(), None, "{}", process.log());
            let ready = healthcheck::get(process.ops, "/readyz", TIMEOUT);
            ready.ok().filter(|(status, _)| *status == 200)
        });
        process
    }

    /// Starts a command that connects to this server.
    fn client(&self, args: &[&str], variables: &Variables) -> Self {
        let servers = vec![("QUORATE_SERVERS", self.api.to_string())];
        Self::spawn(args, &[variables.clone(), servers].concat())
    }

    /// Sends a request such as `GET /v1/info`. Returns the status and the body.
    fn send(&self, request: &str, headers: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let (status, body) = send(self.api, request, headers, body.as_bytes());
        (status, serde_json::from_slice(&body).unwrap_or_default())
    }

    #[track_caller]
    fn ok(&self, request: &str, headers: &str, body: &Value) -> Value {
        let (status, body) = self.send(request, headers, body);
        assert!(status < 300, "{request}: {body}");
        body
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    /// Returns the lines of the log that are JSON.
    fn lines(&self) -> Vec<Value> {
        let log = self.log();
        Vec::from_iter(
            log.lines()
                .filter_map(|line| serde_json::from_str(line).ok()),
        )
    }

    /// Waits for a line with this text in a field.
    #[track_caller]
    fn line(&self, field: &str, text: &str) -> Value {
        let matches = |line: &Value| line[field].as_str().is_some_and(|it| it.contains(text));
        wait_for(text, || self.lines().into_iter().find(matches))
    }

    /// Sends SIGTERM, and waits for the exit.
    fn stop(&mut self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        let status = wait_for("the exit", || self.child.try_wait().unwrap());
        assert!(status.success(), "{status}: {}", self.log());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            let _ = writeln!(std::io::stderr(), "{:.5000}", self.log());
        }
    }
}
