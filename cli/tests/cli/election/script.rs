//! A process of `election exec` with a script as its command, and with a log.

use super::{Exec, json};
use crate::support::{Dev, quorate, until, wait_for};
use quorate_harness::clean_command;
use rustix::process::{Signal, kill_process};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

/// Defines `await FILE`, which waits until the test creates that file, or removes the directory.
const PRELUDE: &str = r#"await() { until [ -e "$1" ] || [ ! -d "$PWD" ]; do sleep 0.02; done; }"#;

pub(super) struct Script {
    exec: Exec,
    log: PathBuf,
}

impl Script {
    /// Runs `script` in the directory of the server, as the candidate `id`. `arguments` are separated by spaces.
    pub(super) fn start(dev: &Dev, id: &str, arguments: &str, script: &str) -> Self {
        Self::with_input(dev, id, arguments, script, Stdio::null())
    }

    pub(super) fn with_input(
        dev: &Dev,
        id: &str,
        arguments: &str,
        script: &str,
        input: Stdio,
    ) -> Self {
        let log = tempfile::NamedTempFile::new_in(dev.path("")).unwrap();
        let (file, log): (File, PathBuf) = log.keep().unwrap();
        let mut command = clean_command(Path::new("env"));
        command
            .arg("--default-signal")
            .arg(quorate())
            .args(["election", "exec", "--candidate", id])
            .args(arguments.split(' '))
            .args(["--", "sh", "-c", &format!("{PRELUDE}\n{script}")])
            .env("QUORATE_SERVERS", &dev.election)
            .current_dir(dev.path(""))
            .stdin(input)
            .stderr(file);
        let exec = Exec(command.spawn().unwrap());
        Self { exec, log }
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(self.exec.pid(), signal).unwrap();
    }

    #[track_caller]
    pub(super) fn status(&mut self) -> ExitStatus {
        wait_for("the end of exec", || self.exec.0.try_wait().unwrap())
    }

    #[track_caller]
    pub(super) fn exits_with(&mut self, code: i32) {
        assert_eq!(self.status().code(), Some(code), "{}", self.log());
    }

    pub(super) fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    #[track_caller]
    pub(super) fn logs(&self, text: &str) {
        until(text, || self.log().contains(text));
    }
}

#[track_caller]
pub(super) fn await_file(dev: &Dev, name: &str) {
    until(name, || dev.path(name).exists());
}

pub(super) fn create_file(dev: &Dev, name: &str) {
    std::fs::write(dev.path(name), "").unwrap();
}

#[track_caller]
pub(super) fn await_candidates(dev: &Dev, election: &str, count: usize) {
    until("the candidates", || {
        let shown = json(dev, &["get", election]);
        shown["candidates"].as_array().unwrap().len() == count
    });
}
