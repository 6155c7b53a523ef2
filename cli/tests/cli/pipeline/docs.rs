//! Runs the examples of pipelines in the docs.

use crate::chain::wait;
use crate::support::{Dev, quorate};
use quorate_harness::clean_command;
use rustix::process::{Pid, Signal, kill_process_group};
use std::os::unix::process::CommandExt as _;
use std::process::Stdio;

/// Saves the files of a page, runs its commands in one shell, and looks for each line of the output that the page shows.
fn follow(page: &str) {
    let dev = Dev::start();
    let (mut script, mut expected) = ("set -e\n".to_owned(), Vec::new());
    for block in page.split("\n```").skip(1).step_by(2) {
        let (language, block) = block.split_once('\n').unwrap();
        if let Some((name, _)) = block.strip_prefix("# ").and_then(|it| it.split_once('\n')) {
            std::fs::write(dev.path(name), block).unwrap();
        }
        for line in block.lines().filter(|_| language == "console") {
            match line.strip_prefix("$ ") {
                Some(command) => script += &format!("{command}\n"),
                None => expected.push(line.trim_end_matches(['…', ' '])),
            }
        }
    }
    let path = format!(
        "{}:{}",
        quorate().parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );
    let output = std::fs::File::create(dev.path("output")).unwrap();
    let mut shell = clean_command("bash".as_ref());
    shell
        .args(["-c", &script])
        .current_dir(dev.path(""))
        .envs([("PATH", &path), ("QUORATE_SERVERS", &dev.api)])
        .env("TMPDIR", dev.path(""))
        .stdin(Stdio::null())
        .stdout(output)
        .process_group(0);
    let shell = shell.spawn().unwrap();
    let group = Pid::from_raw(shell.id().cast_signed()).unwrap();
    let code = std::thread::spawn(|| wait(shell)).join();
    let _ = kill_process_group(group, Signal::KILL);
    let output = std::fs::read_to_string(dev.path("output")).unwrap();
    assert_eq!(code.ok(), Some(0), "{output}");
    assert!(!expected.is_empty());
    // The widths of columns depend on the rates.
    let words = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ") + " ";
    let mut lines = output.lines().map(words);
    for line in expected.into_iter().filter(|line| !line.is_empty()) {
        assert!(
            lines.any(|found| found.starts_with(&words(line))),
            "{line}\n{output}"
        );
    }
}

#[test]
fn the_examples_of_the_docs_work() {
    // `make upgrade-test` names the sources of the last release.
    let source = std::env::var("DOCS_SOURCE");
    let source = source.unwrap_or_else(|_| format!("{}/..", env!("CARGO_MANIFEST_DIR")));
    let read = |page| std::fs::read_to_string(format!("{source}/{page}")).unwrap();
    follow(&read("docs/pipelines.md"));
    let page = read("docs/getting-started.md");
    let mut sections = page.split("\n## ");
    let pipeline = sections.find(|section| section.starts_with("A pipeline"));
    follow(pipeline.unwrap());
}
