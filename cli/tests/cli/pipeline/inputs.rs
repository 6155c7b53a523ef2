//! Tests that a run takes all of its inputs as they are, or is refused.

use super::directory::{COPY, document, says};
use super::local::Project;
use super::{Bench, stage, with};
use crate::support::{Dev, expect_exit, until};
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

/// Describes a directory: its names, and each of its files with the content and the time.
const DESCRIBE: &str = r#"echo "$WORK_INPUT_STEM" >> "$DIR/ran"; cd "$WORK_INPUT"
    { echo "$WORK_INPUT_STEM $WORK_ORIGIN_STEM $n"
      find . -type f | LC_ALL=C sort | while read -r f; do echo "$f $(cat "$f") $(date -r "$f" +%s)"; done; } > "$out/stats""#;

fn run(inputs: &str) -> String {
    format!("pipeline run p.yaml {inputs} --local --to out --env DIR")
}

fn write_at(path: &Path, text: &str, seconds: u64) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
    let time = UNIX_EPOCH + Duration::from_secs(seconds);
    fs::File::open(path).unwrap().set_modified(time).unwrap();
}

/// Runs a command, and returns the sorted lines that its jobs have logged.
fn ran(project: &Project, line: &str) -> String {
    project.write("ran", "");
    project.ends(0, line);
    let log = project.read("ran");
    let mut lines: Vec<&str> = log.lines().collect();
    lines.sort_unstable();
    lines.join(" ")
}

/// Returns a join that writes the contents of all files in their order.
fn concatenate(from: &[&str]) -> Value {
    stage(
        "all",
        "join",
        from,
        r#"cat "$WORK_INPUT_DIR"/* > "$out/all""#,
    )
}

#[test]
fn a_pattern_follows_links_and_takes_each_file_once_in_the_order_of_its_numbers() {
    let project = Project::new(&[concatenate(&[])]);
    for (name, text) in [
        ("in/part10", "c"),
        ("in/part2", "b"),
        ("disk/2025/x", "a"),
        ("in/z/y", "d"),
    ] {
        project.write(name, text);
    }
    for (link, target) in [
        ("in/archive", "../disk"),
        ("disk/loop", "../in"),
        ("in/alias", "z"),
    ] {
        symlink(target, project.path(link)).unwrap();
    }
    for pattern in ["in/**/*", "in/**"] {
        project.ends(0, &run(pattern));
        assert_eq!(project.read("out/all"), "abcd");
    }
}

#[test]
fn what_cannot_be_an_input_is_refused_with_the_option_that_leaves_it_out() {
    let project = Project::new(&[stage("s", "map", &[], r#"echo > "$out/$WORK_INPUT_STEM""#)]);
    project.write("in/a.csv", "a");
    project.write("in/closed/b.csv", "b");
    symlink("unmounted", project.path("in/disk")).unwrap();
    quorate_harness::create_pipe(&project.path("in/pipe.csv"));
    let set_mode =
        |mode| fs::set_permissions(project.path("in/closed"), Permissions::from_mode(mode));
    set_mode(0o000).unwrap();
    let is_root = project.path("in/closed").read_dir().is_ok();

    for inputs in ["in/**/*.csv", "in"] {
        let (_, error) = project.ends(2, &run(inputs));
        let options = error
            .split("or add ")
            .nth(1)
            .unwrap()
            .lines()
            .next()
            .unwrap();
        let expected = "--exclude in/closed --exclude in/disk --exclude in/pipe.csv";
        assert!(is_root || options == expected, "{error}");
        assert!(!project.path("out").exists());
        project.ends(0, &run(&format!("{inputs} {options}")));
        fs::remove_dir_all(project.path("out")).unwrap();
    }
    if !is_root {
        says(&project, 2, &run("in/*/b.csv"), "--exclude in/closed");
    }
    set_mode(0o700).unwrap();
}

#[test]
fn a_run_without_inputs_is_refused() {
    let project = Project::new(&[concatenate(&[])]);
    project.write("a", "a");
    project.ends(0, &run("a"));
    says(&project, 2, &run("--lines"), "standard input is empty");
    assert_eq!(project.read("out/all"), "a");
}

#[test]
fn a_directory_is_one_input_with_all_its_files_and_their_times() {
    let project = Project::new(&[stage("s", "map", &[], DESCRIBE)]);
    for (name, seconds) in [
        ("a.1/x.bam", 1),
        ("a.1/sub/x.bai", 2),
        ("a.1/.meta", 3),
        ("2024/x.bam", 4),
    ] {
        write_at(&project.path(&format!("in/{name}")), "same", seconds);
    }
    symlink("..", project.path("in/a.1/sub/loop")).unwrap();
    assert_eq!(ran(&project, &run("in/*")), "2024 a.1");
    assert_eq!(
        project.read("out/a.1/stats"),
        "a.1 a.1 {\"name\":\"a.1\",\"path\":\"in/a.1\"}\n./.meta same 3\n./sub/x.bai same 2\n./x.bam same 1\n"
    );
    assert!(project.read("out/2024/stats").ends_with("./x.bam same 4\n"));

    write_at(&project.path("in/a.1/x.bam"), "same", 9);
    for inputs in ["in/*/", "in/a.1/ in/2024"] {
        assert_eq!(ran(&project, &run(inputs)), "");
    }
    fs::rename(
        project.path("in/a.1/sub/x.bai"),
        project.path("in/a.1/x.bai"),
    )
    .unwrap();
    let dry = document(&project, "pipeline run p.yaml in/* --env DIR --dry-run");
    assert_eq!(
        [&dry["stages"][0]["run"], &dry["stages"][0]["cached"]],
        [1, 1]
    );
    assert_eq!(ran(&project, &run("in/*")), "a.1");
    assert_eq!(ran(&project, &run("in/* --exclude *.bai")), "a.1");
    assert!(!project.read("out/a.1/stats").contains("bai"));

    fs::rename(project.path("in/2024"), project.path("2024")).unwrap();
    says(&project, 0, &run("in/* --prune"), "removed out/2024/stats");
    assert_eq!(
        ran(&project, "pipeline run p.yaml 2024 --local --env DIR"),
        "2024"
    );
}

#[test]
fn files_and_directories_together_leave_nothing_out_and_take_nothing_twice() {
    let script = r#"echo "$WORK_INPUT_STEM" >> "$DIR/ran"; ls -A "$WORK_INPUT_DIR" > "$out/$WORK_INPUT_STEM.txt""#;
    let project = Project::new(&[with(stage("s", "map", &[], script), "cache", json!(false))]);
    for name in ["in/a", "in/d/b", "in/d/c"] {
        project.write(name, "");
    }
    fs::create_dir(project.path("in/empty")).unwrap();
    assert_eq!(ran(&project, &run("in/*")), "a d");
    // A shell makes the second form of the first.
    for inputs in ["in/**/*", "in/a in/d in/d/b in/d/c in/empty"] {
        assert_eq!(ran(&project, &run(inputs)), "a b c");
    }
    says(&project, 2, &run("in/d in/d/b"), "name only one of them");
    says(&project, 2, &run("in/*/"), "--exclude in/empty");

    // The state and the results are no part of an input.
    let stages = [stage(
        "s",
        "map",
        &[],
        r#"ls -A "$WORK_INPUT" > "$out/names""#,
    )];
    project.define(&stages);
    for _ in 0..2 {
        project.ends(
            0,
            "pipeline run p.yaml . --local --to whole --exclude out --exclude last.*",
        );
    }
    let name = project.path("").file_name().unwrap().display().to_string();
    assert_eq!(
        project.read(&format!("whole/{name}/names")),
        "in\np.yaml\nran\n"
    );
}

#[test]
fn a_directory_with_many_files_reaches_a_cluster_also_through_its_server() {
    let store = tempfile::tempdir().unwrap();
    let url = format!("file://{}", store.path().display());
    let count =
        r#"{ cat "$WORK_INPUT"/*/* | wc -l; date -r "$WORK_INPUT/7/f" +%s; } > "$out/count""#;
    let stages = [
        with(
            stage("keep", "filter", &[], "true"),
            "drop_exit_code",
            json!(9),
        ),
        stage("count", "map", &["keep"], count),
    ];
    let bench = Bench::new(Dev::start_with(&["--blobs", &url]), &stages);
    let with_store = |args: &[&str], store: Option<&str>| {
        let mut command = bench.command(args);
        command.env_remove("QUORATE_BLOBS");
        command.envs(store.map(|url| ("QUORATE_BLOBS", url)));
        command
    };
    let work = ["pipeline", "work", &bench.file, "--work-dir", "work"];
    let log = bench.dev.path("worker.log");
    let _worker =
        quorate_harness::Server::start("worker", with_store(&work, Some(&url)), log).unwrap();
    for (name, store) in [("direct", Some(url.as_str())), ("served", None)] {
        for number in 0..40 {
            let path = bench.dev.path(&format!("in/{name}/{number}/f"));
            write_at(&path, &format!("{name} {}\n", number / 2), number);
        }
        for _ in 0..2 {
            let run = ["pipeline", "run", &bench.file, "in/*", "--to", "out"];
            expect_exit(0, with_store(&run, store));
        }
        let found = bench.read(&format!("out/{name}/count"));
        assert_eq!(found.split_whitespace().collect::<Vec<_>>(), ["40", "7"]);
    }
}

#[test]
fn an_input_has_its_real_time_which_repeats_only_a_stage_that_keeps_times() {
    let dated = |name: &str, kind: &str, from: &[&str]| {
        let script = format!(
            r#"echo {name} >> "$DIR/ran"; date -r "$WORK_INPUT_DIR"/* +%s > "$out/{name}""#
        );
        with(stage(name, kind, from, &script), "publish", json!(true))
    };
    let project = Project::new(&[
        dated("first", "map", &[]),
        dated("join", "join", &[]),
        with(dated("uncached", "map", &[]), "cache", json!(false)),
        dated("later", "map", &["first"]),
        with(dated("kept", "join", &["first"]), "keep_times", json!(true)),
    ]);
    let labels: Vec<String> = (0..14)
        .map(|number| format!("--label k{number}=v"))
        .collect();
    let line = run(&format!("in/a {}", labels.join(" ")));
    let times =
        || ["first", "join", "uncached", "kept"].map(|name| project.read(&format!("out/{name}")));

    write_at(&project.path("in/a"), "a", 5);
    assert_eq!(ran(&project, &line), "first join kept later uncached");
    assert_eq!(times(), ["5\n"; 4]);
    // The file of an earlier job is new.
    let later: u64 = project.read("out/later").trim().parse().unwrap();
    assert!(later.abs_diff(UNIX_EPOCH.elapsed().unwrap().as_secs()) < 600);

    write_at(&project.path("in/a"), "a", 7);
    assert_eq!(ran(&project, &line), "kept uncached");
    assert_eq!(times(), ["5\n", "5\n", "7\n", "7\n"]);
}

#[test]
fn with_keep_times_the_time_of_each_file_of_a_directory_counts() {
    let project = Project::new(&[with(
        stage("s", "map", &[], DESCRIBE),
        "keep_times",
        json!(true),
    )]);
    write_at(&project.path("in/d/new"), "x", 9);
    for seconds in [1, 2] {
        write_at(&project.path("in/d/old"), "x", seconds);
        assert_eq!(ran(&project, &run("in/d")), "d");
        assert!(
            project
                .read("out/d/stats")
                .ends_with(&format!("./new x 9\n./old x {seconds}\n"))
        );
    }
}

#[test]
fn an_unfinished_run_with_its_files_in_the_order_of_their_bytes_continues() {
    let script = format!(r#"test "$WORK_INPUT_STEM" = p2 || test -e "$DIR/go" || exit 65; {COPY}"#);
    let project = Project::new(&[stage("s", "map", &[], &script)]);
    project.write("in/p2", "2");
    project.write("in/p10", "10");
    project.ends(1, &run("in/p10 in/p2"));
    project.write("go", "");
    project.ends(0, &run("in/*"));
    let runs = document(&project, "pipeline runs p");
    assert_eq!(runs["items"].as_array().unwrap().len(), 1, "{runs}");
}

#[test]
fn submit_passes_times_and_directories_to_a_plain_worker() {
    let bench = Bench::new(Dev::start(), &[]);
    write_at(&bench.dev.path("in/file"), "", 5);
    write_at(&bench.dev.path("in/dir/sub/file"), "", 6);
    symlink("nowhere", bench.dev.path("in/link")).unwrap();
    let submit = ["submit", "q", "--glob", "in/*"];
    assert!(bench.ends(2, &submit).1.contains("--exclude in/link"));
    bench.ends(0, &[&submit[..], &["--exclude", "in/link"]].concat());

    let script =
        r#"cd "$WORK_INPUT_DIR"; f=$(find . -type f); echo "$f $(date -r "$f" +%s)" >> "$DIR/ran""#;
    let work = [
        "work", "q", "--slots", "1", "--env", "DIR", "--", "sh", "-c", script,
    ];
    let _worker = bench.start("worker.log", &work);
    until("both jobs have run", || {
        bench.read("ran").lines().count() == 2
    });
    assert_eq!(bench.read("ran"), "./sub/file 6\n./file 5\n");
}
