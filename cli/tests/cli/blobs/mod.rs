//! Tests of the blob store with real processes and a real S3 server.

mod backups;
pub(crate) mod bucket;
mod cleanup;
mod credentials;
mod responses;
mod s3;
mod served;
mod stand_ins;

use crate::support::{Dev, TIMEOUT, poll, quorate, send};
use quorate_harness::{Server, clean_command};
use serde_json::Value;

/// The size of a file with three parts.
const LARGE: usize = (16 << 20) + 1_000;

/// Waits until a condition holds, for twice as long as in other tests.
#[track_caller]
fn until(mut condition: impl FnMut() -> bool) {
    let unmet = || "the condition does not hold".to_owned();
    poll(2 * TIMEOUT, || condition().then_some(()).ok_or_else(unmet));
}

/// Returns content in which all parts differ.
fn content(size: usize, seed: u8) -> Vec<u8> {
    let mut bytes = Vec::from_iter((0..251).map(|byte| byte ^ seed)).repeat(size / 251 + 1);
    bytes.truncate(size);
    bytes
}

/// A server, and the variables that its clients and workers need for their blob store.
struct Site {
    dev: Dev,
    env: Vec<(&'static str, String)>,
}

impl Site {
    fn start(mut env: Vec<(&'static str, String)>) -> Self {
        let dev = Dev::start_in(&[], &env);
        env.push(("QUORATE_SERVERS", dev.api.clone()));
        Self { dev, env }
    }

    fn command(&self, args: &[&str]) -> std::process::Command {
        let mut command = clean_command(&quorate());
        command
            .args(args)
            .envs(self.env.clone())
            .current_dir(self.dev.path(""));
        command
    }

    /// Runs a command in the directory of the server, and returns the JSON that it prints.
    fn json(&self, args: &[&str]) -> Value {
        let output = self.command(args).args(["-o", "json"]).output().unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    /// Starts a command. Dropping it kills the process.
    fn spawn(&self, log: &str, args: &[&str]) -> Server {
        Server::start(log, self.command(args), self.dev.path(log)).unwrap()
    }

    /// Starts a worker with a shell script, in which `$0` is the directory of the server.
    fn worker(&self, queue: &str, script: &str) -> Server {
        let (dir, work) = (self.dev.path(""), self.dev.path("work"));
        let (dir, work) = (dir.to_str().unwrap(), work.to_str().unwrap());
        self.spawn(
            &format!("{queue}.log"),
            &[
                "work",
                queue,
                "--work-dir",
                work,
                "--",
                "sh",
                "-c",
                script,
                dir,
            ],
        )
    }

    /// Submits one job, and returns its ID.
    fn submit(&self, args: &[&str]) -> String {
        let submitted = self.json(&[&["submit"], args].concat());
        submitted["jobs"][0]["id"].as_str().unwrap().to_owned()
    }

    fn job(&self, id: &str) -> Value {
        self.json(&["jobs", "get", id])
    }

    /// Waits until a job is completed, and returns it.
    fn completed(&self, id: &str) -> Value {
        until(|| {
            let job = self.dev.get(&format!("/v1/jobs/{id}?wait_ms=5000"));
            assert_ne!(job["state"], "dead", "{job}");
            job["state"] == "completed"
        });
        self.job(id)
    }

    /// Sends a request such as `GET /path`, and returns the status and the body of the response.
    fn http(&self, request: &str, body: &[u8]) -> (u16, Vec<u8>) {
        send(self.dev.address, request, "", body)
    }
}
