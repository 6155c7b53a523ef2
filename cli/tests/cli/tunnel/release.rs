//! A release `q` in the namespace `media`: one real server with TLS and a token, behind two pods and a stand-in for kubectl.

use crate::support::{Dev, TIMEOUT, command, expect_exit, poll, quorate, text};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_harness::{Server, clean_command, temp_dir};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

pub(super) const URL: &str = "kubernetes://media/q";

pub(crate) struct Release {
    pub(crate) dev: Dev,
    pub(crate) dir: TempDir,
}

impl Release {
    pub(crate) fn new() -> Self {
        let dir = temp_dir(None, "quorate-tunnel-test-").unwrap();
        let path = |name: &str| dir.path().join(name).display().to_string();
        expect_exit(
            0,
            command(&[
                "cluster",
                "certs",
                "--cluster",
                "q",
                "--dir",
                &path("certs"),
            ]),
        );
        let env = [
            ("QUORATE_TLS_CERT", path("certs/api.crt")),
            ("QUORATE_TLS_KEY", path("certs/api.key")),
            ("QUORATE_TOKEN_FILE", path("certs/token")),
        ];
        let release = Self {
            dev: Dev::start_in(&[], &env),
            dir,
        };
        release.write("context", "first\n");
        release.secret("client", &["ca.crt", "token"]);
        release.list(
            "replicas",
            &[pod("unready", "False"), pod("a", "True"), pod("b", "True")],
        );
        let labels = json!({"quorate.dev/chart-version": "1.2.3"});
        release.list("chart", &[json!({"metadata": {"labels": labels}})]);
        for name in ["a", "b"] {
            start_pod(release.dir.path().join(name), release.dev.address);
        }
        release
    }

    pub(crate) fn write(&self, name: &str, content: &str) {
        std::fs::write(self.dir.path().join(name), content).unwrap();
    }

    pub(crate) fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir.path().join(name)).unwrap_or_default()
    }

    pub(super) fn list(&self, name: &str, items: &[Value]) {
        self.write(name, &json!({"items": items}).to_string());
    }

    pub(super) fn secret(&self, suffix: &str, keys: &[&str]) {
        let mut secret = json!({"data": {}});
        for &key in keys {
            secret["data"][key] = BASE64_STANDARD
                .encode(self.read(&format!("certs/{key}")))
                .into();
        }
        self.write(&format!("q-work-queue-{suffix}"), &secret.to_string());
    }

    /// Makes all connections to a pod hang. It stays ready.
    pub(super) fn cut_power(&self, pod: &str) {
        std::fs::remove_file(self.dir.path().join(pod)).unwrap();
    }

    /// Returns a command whose arguments are separated by spaces.
    pub(crate) fn command(&self, line: &str) -> Command {
        let stand_in = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/tunnel");
        let mut command = clean_command(&quorate());
        command
            .args(line.split(' '))
            .current_dir(self.dir.path())
            .env(
                "PATH",
                format!("{stand_in}:{}", std::env::var("PATH").unwrap()),
            )
            .env("QUORATE_SERVERS", URL);
        command
    }

    /// Runs a command that must end with this code and print `expected`. Returns all its output.
    #[track_caller]
    pub(super) fn ends(&self, code: i32, line: &str, expected: &str) -> String {
        let output = expect_exit(code, self.command(line));
        let output = text(&[output.stdout, output.stderr].concat());
        assert!(output.contains(expected), "{line}: {output}");
        output
    }

    pub(super) fn start(&self, log: &str, line: &str) -> Server {
        Server::start(log, self.command(line), self.dir.path().join(log)).unwrap()
    }

    #[track_caller]
    pub(super) fn wait_for(&self, file: &str, expected: &str) {
        poll(TIMEOUT, || {
            let content = self.read(file);
            content.contains(expected).then_some(()).ok_or(content)
        });
    }

    /// Returns the flags that connect without a tunnel.
    pub(super) fn directly(&self) -> String {
        format!(
            "--servers https://{} --servers-ca certs/ca.crt --servers-token-file certs/token",
            self.dev.address
        )
    }
}

pub(super) fn pod(name: &str, ready: &str) -> Value {
    json!({"metadata": {"name": name}, "status": {"conditions": [{"type": "Ready", "status": ready}]}})
}

/// Starts a proxy, and writes its address to `file`. It passes nothing on without that file.
fn start_pod(file: PathBuf, server: SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    std::fs::write(&file, listener.local_addr().unwrap().to_string()).unwrap();
    std::thread::spawn(move || {
        while let Ok((client, _)) = listener.accept()
            && let Ok(server) = TcpStream::connect(server)
        {
            let back = (server.try_clone().unwrap(), client.try_clone().unwrap());
            for (mut from, mut to) in [(client, server), back] {
                let file = file.clone();
                std::thread::spawn(move || {
                    let mut buffer = [0; 4_096];
                    while let Ok(len @ 1..) = from.read(&mut buffer) {
                        if file.exists() {
                            let _ = to.write_all(&buffer[..len]);
                        }
                    }
                    if file.exists() {
                        let _ = to.shutdown(Shutdown::Write);
                    }
                });
            }
        }
    });
}
