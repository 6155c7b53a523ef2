//! Proves that the real programs accept each example in their help.
//!
//! `pages` finds the examples, `shell` splits them, and `trial` runs each in a `sandbox`. If a new example names a file, add that to
//! the table in `trial`.

mod pages;
mod sandbox;
mod shell;
mod trial;

use crate::support::{Dev, quorate};
use pages::Examples;
use quorate_harness::built_program;
use std::path::PathBuf;
use std::sync::LazyLock;

const IMAGE_PROGRAMS: [&str; 3] = [
    "quorate-leader-election",
    "quorate-work-queue",
    "quorate-scatter-gather",
];

/// The number of processes that run at the same time.
const THREADS: usize = 4;

fn is_ours(program: &str) -> bool {
    ["quorate", "transcode"].contains(&program) || IMAGE_PROGRAMS.contains(&program)
}

fn path_of(program: &str) -> PathBuf {
    if program == "quorate" {
        quorate()
    } else {
        built_program(program)
    }
}

fn in_parallel<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    std::thread::scope(|scope| {
        let start = |first: usize| {
            let share = items.iter().skip(first).step_by(THREADS);
            scope.spawn(|| share.map(&work).collect::<Vec<R>>())
        };
        let threads: Vec<_> = (0..THREADS).map(start).collect();
        let results = threads.into_iter().map(|thread| thread.join().unwrap());
        results.flatten().collect()
    })
}

/// Returns each rejected example with its output.
fn rejected(examples: &Examples) -> Vec<String> {
    let server: LazyLock<Dev> = LazyLock::new(Dev::start);
    let commands: Vec<_> = examples.commands.iter().collect();
    let results = in_parallel(&commands, |command| {
        trial::check(command, &examples.files, &server)
    });
    results.into_iter().filter_map(Result::err).collect()
}

/// `count_min` guards against a change of the pages that hides their examples from this test.
#[track_caller]
fn assert_accepted(examples: &Examples, count_min: usize) {
    let count = examples.commands.len();
    assert!(count >= count_min, "there are only {count} examples");
    let rejected = rejected(examples);
    assert!(rejected.is_empty(), "\n{}", rejected.join("\n"));
}

#[test]
fn quorate_accepts_its_examples() {
    assert_accepted(&Examples::of_quorate(), 140);
}

#[test]
fn the_programs_of_the_images_accept_their_examples() {
    for program in IMAGE_PROGRAMS {
        assert_accepted(&Examples::of_program(program), 3);
    }
}

#[test]
fn the_benchmarks_accept_their_examples() {
    assert_accepted(&Examples::of_program("quorate-bench"), 25);
}

#[test]
#[ignore = "needs the program transcode, which `cargo build --workspace` builds"]
fn the_transcoder_accepts_its_examples() {
    assert_accepted(&Examples::of_program("transcode"), 10);
}

/// Only the first example has a fault that the parser of the command line finds.
#[test]
fn wrong_examples_are_found() {
    let page = "Examples:
  quorate queue list --unknown
  0 3 * * * quorate election exec backup --ttl 5s --kill-grace 5s -- true
  seq 3 | quorate submit count --lines \\
    --template '{unknown}'
  QUORATE_LOG_FORMAT=xml quorate queue list
  quorate schedule set report --cron '61 * * * *' --queue mail
  quorate election exec backup --once --ttl 5s --kill-grace 2s -- psql < migration.sql && ./deploy
  quorate serve work-queue
  quorate-scatter-gather serve --fanouts-file quorate.json
  quorate bench work-queue --kill-leader 10 --nodes 1
";
    let mut examples = Examples::default();
    examples.add(page);
    let rejected = rejected(&examples);
    assert_eq!(rejected.len(), 9, "{}", rejected.join("\n"));
}
