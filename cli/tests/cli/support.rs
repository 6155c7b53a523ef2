//! Runs the real binary with a real `quorate dev`.

use quorate_core::runtime::healthcheck;
use quorate_harness::{Server, clean_command, free_ports, temp_dir};
use serde_json::Value;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The limit on each wait. It is long, because the host may be busy.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Repeats `attempt` until it succeeds. After `timeout`, panics with its last error.
#[track_caller]
pub(crate) fn poll<T>(timeout: Duration, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let end = Instant::now() + timeout;
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < end, "timeout: {error}"),
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Waits until `find` returns a value.
#[track_caller]
pub(crate) fn wait_for<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    poll(TIMEOUT, || find().ok_or_else(|| what.to_owned()))
}

/// Waits until a condition holds.
#[track_caller]
pub(crate) fn until(what: &str, mut condition: impl FnMut() -> bool) {
    wait_for(what, || condition().then_some(()));
}

/// Returns the path of the binary under test.
pub(crate) fn quorate() -> PathBuf {
    PathBuf::from(env!("CARGO_BIN_EXE_quorate"))
}

/// Runs a command without the settings of the caller's shell.
pub(crate) fn run(args: &[&str]) -> Output {
    command(args).output().unwrap()
}

/// Returns such a command, so that the test can change it.
pub(crate) fn command(args: &[&str]) -> Command {
    // The tests may run with `nohup`, which ignores the signal.
    let mut command = Command::new("env");
    command
        .arg("--default-signal=HUP")
        .arg(quorate())
        .args(args);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("QUORATE_") {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a command, and panics unless its exit code is `code`.
#[track_caller]
pub(crate) fn expect_exit(code: i32, mut command: Command) -> Output {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{command:?}: {output:?}");
    output
}

/// Returns a free address on this host.
pub(crate) fn free_address() -> SocketAddr {
    ([127, 0, 0, 1], free_ports(1).unwrap()[0]).into()
}

/// Sends a request such as `GET /path`, and returns the status and the body of the response. Each header ends with CRLF.
pub(crate) fn send(to: SocketAddr, request: &str, headers: &str, body: &[u8]) -> (u16, Vec<u8>) {
    let mut stream = TcpStream::connect(to).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let fixed = "host: localhost\r\nconnection: close\r\ncontent-type: application/json";
    let len = body.len();
    let head = format!("{request} HTTP/1.1\r\n{fixed}\r\ncontent-length: {len}\r\n{headers}\r\n");
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    let end = response.windows(4).position(|it| it == b"\r\n\r\n");
    let status = text(&response[9..12]).parse().unwrap();
    (status, response.split_off(end.unwrap() + 4))
}

/// A server in memory. Dropping it stops the server.
pub(crate) struct Dev {
    pub(crate) server: Server,
    /// Address and URL of the API of the work queue.
    pub(crate) address: SocketAddr,
    pub(crate) api: String,
    /// Address of the health checks and metrics.
    pub(crate) ops: SocketAddr,
    /// URL of the leader election API.
    pub(crate) election: String,
    dir: TempDir,
}

impl Dev {
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts it with additional arguments.
    pub(crate) fn start_with(args: &[&str]) -> Self {
        Self::start_in(args, &[])
    }

    /// Starts it with additional arguments and variables.
    pub(crate) fn start_in(args: &[&str], env: &[(&str, String)]) -> Self {
        let dir = temp_dir(None, "quorate-cli-test-").unwrap();
        let (address, ops) = (free_address(), free_address());
        let (api, election) = (address.to_string(), free_address().to_string());
        let ops_listen = ops.to_string();
        let mut command = clean_command(&quorate());
        command
            .args(["dev", "--listen", &api, "--ops-listen", &ops_listen])
            .args(["--election-listen", &election])
            .envs(env.to_vec())
            .args(args);
        let server = Server::start("dev", command, dir.path().join("log")).unwrap();
        let dev = Self {
            server,
            address,
            api: format!("http://{api}"),
            ops,
            election: format!("http://{election}"),
            dir,
        };
        poll(TIMEOUT, || {
            let is_ready = run(&["healthcheck", "--ops-listen", &ops_listen])
                .status
                .success();
            is_ready.then_some(()).ok_or_else(|| dev.server.log_tail())
        });
        dev
    }

    /// Returns a client command that is connected to this server.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = command(args);
        command.env("QUORATE_SERVERS", &self.api);
        command
    }

    /// Runs a command, and panics unless its exit code is `code`.
    pub(crate) fn ends(&self, code: i32, args: &[&str]) -> Output {
        expect_exit(code, self.command(args))
    }

    /// Returns the JSON document that a command prints.
    pub(crate) fn json(&self, args: &[&str]) -> Value {
        let output = self.ends(0, &[args, &["-o", "json"]].concat());
        serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{args:?}: {error}"))
    }

    /// Returns the response of the REST API.
    pub(crate) fn get(&self, path: &str) -> Value {
        let (status, body) = healthcheck::get(self.address, path, TIMEOUT).unwrap();
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str(&body).unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    /// Starts a worker for a queue. Dropping it stops the worker.
    pub(crate) fn worker(&self, name: &str, args: &[&str]) -> Server {
        let mut command = clean_command(&quorate());
        command
            .arg("work")
            .args(args)
            .env("QUORATE_SERVERS", &self.api);
        Server::start(name, command, self.path(name)).unwrap()
    }

    /// Returns a path in the directory of this server.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}

/// Converts bytes to text.
pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
