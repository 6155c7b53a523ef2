//! Tests `--context`, `--all-contexts` and the contexts file.

mod advice;
mod all;
mod credentials;
mod file;
mod selection;

use crate::support::{expect_exit, quorate, text};
use quorate_harness::{Server, clean_command, temp_dir};
use serde_json::Value;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

const FILE: &str = ".config/quorate/contexts.toml";

/// The home directory of a user.
struct Home(TempDir);

impl Home {
    /// Writes a contexts file with these names and servers.
    fn with(contexts: &[(&str, &str)]) -> Self {
        let home = Self(temp_dir(None, "quorate-contexts-test-").unwrap());
        let entries = contexts
            .iter()
            .map(|(name, it)| format!("[contexts.{name}]\nservers = {it:?}\n"));
        home.write(FILE, String::from_iter(entries));
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        std::fs::write(self.path(name), content).unwrap();
    }

    /// Returns the command for a line with variables and then arguments, which are separated by spaces.
    fn command(&self, line: &str) -> Command {
        let mut command = clean_command(&quorate());
        let variables = line.split(' ').map_while(|it| it.split_once('='));
        command
            .current_dir(self.0.path())
            .env("HOME", self.0.path())
            .args(line.split(' ').skip_while(|it| it.contains('=')))
            .envs(variables);
        command
    }

    /// Runs a command that must end with this code, and print `expected` but no secret. Returns all its output.
    #[track_caller]
    fn ends(&self, code: i32, line: &str, expected: &str) -> String {
        let output = expect_exit(code, self.command(line));
        let output = text(&[output.stdout, output.stderr].concat());
        assert!(
            output.contains(expected) && !output.contains("canary"),
            "{line}: {output}"
        );
        output
    }

    #[track_caller]
    fn json(&self, code: i32, line: &str) -> Value {
        let output = expect_exit(code, self.command(&format!("{line} -o json")));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn start(&self, line: &str) -> Server {
        Server::start("quorate", self.command(line), self.path("log")).unwrap()
    }
}

/// Returns one field of each item.
fn column(items: &Value, field: &str) -> Value {
    items
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it[field].clone())
        .collect()
}
