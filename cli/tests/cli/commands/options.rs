//! Tests the refusals of options that depend on more than the command line. `cli/src/options/tests.rs` has the others.

use crate::support::{Dev, command, expect_exit, text};

const WITH_COMMAND: &str = "[[stages]]
name = 's'
shell = 'echo \"[${REGION-unset}]\" > \"$WORK_OUTPUT_DIR/a\"'";
const WITH_ENDPOINT: &str = "[[stages]]\nname = 's'\nhttp = 'http://127.0.0.1:1/'";

struct Project(tempfile::TempDir);

impl Project {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("command.toml"), WITH_COMMAND).unwrap();
        std::fs::write(dir.path().join("endpoint.toml"), WITH_ENDPOINT).unwrap();
        Self(dir)
    }

    /// Returns the stderr of a command, whose environment names a cluster that does not exist.
    #[track_caller]
    fn ends(&self, code: i32, line: &str) -> String {
        let mut command = command(&[]);
        command.args(line.split(' ')).current_dir(self.0.path());
        command.env("QUORATE_SERVERS", "127.0.0.1:1");
        command.env_remove("REGION");
        text(&expect_exit(code, command).stderr)
    }
}

#[test]
fn a_variable_that_is_not_set_is_refused_and_an_empty_one_is_passed() {
    let project = Project::new();
    for line in [
        "pipeline run command.toml 1 --local --env REGION",
        "pipeline work command.toml --env REGION",
        "pipeline shell command.toml j10000000000000007 --env REGION",
        "work q --env REGION -- true",
    ] {
        let error = project.ends(2, line);
        assert!(error.contains("write --env REGION="), "{line}: {error}");
    }
    project.ends(
        0,
        "pipeline run command.toml 1 --local --env REGION= --to out",
    );
    let mut files = project.0.path().join("out").read_dir().unwrap().flatten();
    let result = files.find(|file| file.file_name().to_string_lossy().ends_with('a'));
    assert_eq!(std::fs::read(result.unwrap().path()).unwrap(), b"[]\n");
}

#[test]
fn an_option_that_the_file_of_a_pipeline_cannot_use_is_refused() {
    let project = Project::new();
    for (file, option) in [
        ("command.toml", "--http-files"),
        ("command.toml", "--http-token-file=token"),
        ("command.toml", "--engine=podman"),
        ("endpoint.toml", "--env=A=1"),
    ] {
        for command in [format!("run {file} 1 --local"), format!("work {file}")] {
            let error = project.ends(2, &format!("pipeline {command} {option}"));
            assert!(error.contains("needs a stage with"), "{option}: {error}");
        }
    }
    let error = project.ends(2, "pipeline show command.toml --servers 127.0.0.1:1");
    assert!(error.contains("remove --servers"), "{error}");
    project.ends(0, "pipeline show command.toml");
}

#[test]
fn the_key_of_a_batch_with_other_options_is_refused() {
    let dev = Dev::start();
    let create = |code, options: &[&str]| {
        let line = [&["batch", "create", "q", "--key", "k"], options].concat();
        text(&dev.ends(code, &line).stderr)
    };
    create(0, &["--join", "sum"]);
    create(0, &["--join", "sum", "--on-dead", "hold"]);
    create(0, &[]);
    assert!(create(1, &["--join", "other"]).contains("join"));
    assert!(create(1, &["--on-dead", "cancel"]).contains("--on-dead"));
}
