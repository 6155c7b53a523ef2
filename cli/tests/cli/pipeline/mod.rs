//! Tests pipelines of shell commands, with real workers and a real server.

mod choice;
mod dependencies;
mod directory;
mod docs;
mod emit;
mod endings;
mod endpoints;
mod exclude;
mod failures;
mod files;
mod hashing;
mod hosts;
mod inputs;
mod keys;
mod library;
mod local;
mod no_edition;
mod old_results;
mod origin;
mod outputs;
mod removals;
mod resume;
mod runs;
mod scripts;
mod secrets;
mod shells;
mod stages;
mod supervisor;
mod watch_dir;

use crate::chain::wait;
use crate::support::{Dev, quorate, until};
use quorate_harness::{Server, clean_command};
use serde_json::{Value, json};
use std::process::Command;

/// Precedes the script of each stage.
const SHORT_NAMES: &str =
    r#"set -e; n=$(cat "$WORK_ITEM_FILE"); out=$WORK_OUTPUT_DIR; result=$out/result.json"#;

/// Returns a stage whose command is a shell script.
fn stage(name: &str, kind: &str, from: &[&str], script: &str) -> Value {
    let command = json!(["sh", "-c", format!("{SHORT_NAMES}\n{script}")]);
    json!({"name": name, "kind": kind, "from": from, "command": command, "job": {"max_attempts": 20}})
}

fn with(mut stage: Value, field: &str, value: Value) -> Value {
    stage[field] = value;
    stage
}

/// A server, and the file of the pipeline `p`.
struct Bench {
    dev: Dev,
    file: String,
}

impl Bench {
    fn new(dev: Dev, stages: &[Value]) -> Self {
        let file = dev.path("p.yaml").display().to_string();
        let bench = Self { dev, file };
        bench.write(stages);
        bench
    }

    fn write(&self, stages: &[Value]) {
        let spec = json!({"stages": stages, "retention_ms": 3_600_000});
        std::fs::write(&self.file, spec.to_string()).unwrap();
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = clean_command(&quorate());
        command
            .args(args)
            .current_dir(self.dev.path(""))
            .env("QUORATE_SERVERS", &self.dev.api)
            .env(
                "QUORATE_BLOBS",
                format!("file://{}", self.dev.path("blobs").display()),
            )
            .env("DIR", self.dev.path(""));
        command
    }

    fn start(&self, log: &str, args: &[&str]) -> Server {
        Server::start(log, self.command(args), self.dev.path(log)).unwrap()
    }

    /// Starts a worker whose commands find the directory of the test in `DIR`.
    fn work(&self, args: &[&str]) -> Server {
        let work = [
            "pipeline",
            "work",
            &self.file,
            "--env",
            "DIR",
            "--work-dir",
            "work",
        ];
        self.start("worker.log", &[&work, args].concat())
    }

    /// Runs a command that must end with this exit code, and returns its stdout and stderr.
    fn ends(&self, code: i32, args: &[&str]) -> (String, String) {
        let mut command = self.command(args);
        let file = |name| std::fs::File::create(self.dev.path(name)).unwrap();
        command.stdout(file("stdout")).stderr(file("stderr"));
        let found = wait(command.spawn().unwrap());
        assert_eq!(found, code, "{args:?}: {}", self.read("stderr"));
        (self.read("stdout"), self.read("stderr"))
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.dev.path(name)).unwrap_or_default()
    }

    fn start_run(&self, args: &[&str]) -> Value {
        let (run, _) = self.ends(
            0,
            &[&["pipeline", "run", &self.file, "-o", "json"], args].concat(),
        );
        serde_json::from_str(&run).unwrap()
    }

    /// Waits for the newest run, and returns the payloads of its results.
    fn results(&self) -> Vec<String> {
        until("the run ends", || {
            let run = self.dev.json(&["pipeline", "get", "p"]);
            assert_ne!(run["state"], "held", "{}", self.read("worker.log"));
            run["state"] == "completed"
        });
        let (lines, _) = self.ends(0, &["pipeline", "results", "p", "--lines"]);
        lines.lines().map(str::to_owned).collect()
    }

    fn runs(&self) -> usize {
        self.dev.json(&["pipeline", "runs", "p"])["items"]
            .as_array()
            .unwrap()
            .len()
    }
}
