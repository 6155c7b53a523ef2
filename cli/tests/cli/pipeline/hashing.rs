//! Counts the files whose SHA-256 a run computes. The temporary directory must have extended attributes.

use super::local::Project;
use super::stage;
use crate::support::quorate;
use quorate_harness::clean_command;
use serde_json::Value;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

const INPUT_BYTES: usize = 1_000_000;

/// Returns three stages, each of which writes a changed copy of its input.
fn stages() -> [Value; 3] {
    let script = r#"cat "$WORK_INPUT_DIR"/* | tr a-y b-z > "$out/file""#;
    [
        stage("first", "map", &[], script),
        stage("second", "map", &["first"], script),
        stage("third", "map", &["second"], script),
    ]
}

fn set_mode(project: &Project, name: &str, mode: u32) {
    fs::set_permissions(project.path(name), Permissions::from_mode(mode)).unwrap();
}

/// Runs the pipeline over an input with this mode, and returns how often a file of that size was hashed. The first hash of the input
/// precedes the log, and so does not count. Nor do programs such as `sh`, which are hashed if `PATH` has them outside the system's
/// directories. Here, it has one for the word `a-y`.
fn hashed_inputs(project: &Project, input_mode: u32) -> usize {
    project.write("input", &"a".repeat(INPUT_BYTES));
    set_mode(project, "input", input_mode);
    project.write("bin/a-y", &"#".repeat(2 * INPUT_BYTES));
    set_mode(project, "bin/a-y", 0o755);
    let path = format!(
        "{}:{}",
        project.path("bin").display(),
        std::env::var("PATH").unwrap()
    );
    let output = clean_command(&quorate())
        .args("pipeline run p.yaml input --local --to out".split(' '))
        .current_dir(project.path(""))
        .env("PATH", path)
        .env("RUST_LOG", "warn,quorate_work_queue::blobs::digest=trace")
        .output()
        .unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{log}");

    let mut results = fs::read_dir(project.path("out")).unwrap();
    let expected = Some("d".repeat(INPUT_BYTES));
    assert!(results.any(|result| fs::read_to_string(result.unwrap().path()).ok() == expected));

    let sizes = log.lines().filter_map(|line| {
        let (_, bytes) = line.split_once("computed the SHA-256 of a file bytes=")?;
        Some(bytes.parse::<usize>().unwrap())
    });
    sizes.filter(|size| *size == INPUT_BYTES).count()
}

#[test]
fn each_output_is_hashed_once_and_no_copy_is() {
    assert_eq!(hashed_inputs(&Project::new(&stages()), 0o644), 3);
}

#[test]
fn an_input_that_others_can_write_is_hashed_for_its_copy_too() {
    assert_eq!(hashed_inputs(&Project::new(&stages()), 0o664), 4);
}

#[test]
fn a_store_that_others_can_write_is_hashed_at_each_read() {
    let project = Project::new(&stages());
    fs::create_dir_all(project.path(".quorate/blobs")).unwrap();
    set_mode(&project, ".quorate/blobs", 0o770);
    assert_eq!(hashed_inputs(&project, 0o644), 6);
}
