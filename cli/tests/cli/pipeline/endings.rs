//! Proves that a command exits with 0 only if its results are right and complete, and that it ends if nothing can progress.

use super::local::Project;
use super::{Bench, stage, with};
use crate::support::Dev;
use serde_json::json;

const RUN: &str = "pipeline run p.yaml a b c --local --env DIR --slots 1 --to out";

/// A script whose job for `b` replaces it with the file `next.txt`, as its author would during a run.
const EDITED: &str = r#"s=$WORK_INPUT_STEM; printf old > "$WORK_OUTPUT_DIR/$s"
if test $s = b; then cp "$DIR/next.txt" "$DIR/step.new"; mv "$DIR/step.new" "$DIR/step.sh"; fi
"#;
const CORRECTED: &str = r#"printf new > "$WORK_OUTPUT_DIR/$WORK_INPUT_STEM""#;

fn edited_project(is_cached: bool) -> Project {
    let project = Project::new(&[json!({"name": "s", "shell": "sh step.sh", "cache": is_cached})]);
    for name in ["a", "b", "c"] {
        project.write(name, name);
    }
    project.write("step.sh", EDITED);
    project.write("next.txt", CORRECTED);
    project
}

#[test]
fn a_script_that_is_edited_during_a_local_run_gives_all_results() {
    let project = edited_project(true);
    let (_, said) = project.ends(0, RUN);
    assert!(
        said.contains("step.sh has changed during the run"),
        "{said}"
    );
    let results = ["out/a", "out/b", "out/c"].map(|path| project.read(path));
    assert_eq!(results, ["new"; 3]);
}

#[test]
fn a_script_that_is_edited_in_the_directory_of_a_worker_gives_all_results() {
    let bench = Bench::new(Dev::start(), &[json!({"name": "s", "shell": "sh step.sh"})]);
    for (name, text) in [
        ("a", "a"),
        ("b", "b"),
        ("step.sh", EDITED),
        ("next.txt", CORRECTED),
    ] {
        std::fs::write(bench.dev.path(name), text).unwrap();
    }
    let _worker = bench.work(&["--slots", "1"]);
    bench.ends(0, &["pipeline", "run", "p.yaml", "a", "b", "--to", "out"]);
    assert_eq!([bench.read("out/a"), bench.read("out/b")], ["new"; 2]);
}

#[test]
fn an_edit_fails_a_run_whose_jobs_are_not_cached() {
    let project = edited_project(false);
    let (_, said) = project.ends(1, RUN);
    assert!(
        said.contains("step.sh has changed during the run"),
        "{said}"
    );
    assert!(!project.path("out/a").exists());
    project.ends(0, RUN);
    assert_eq!(project.read("out/a"), "new");
}

#[test]
fn a_script_that_always_changes_itself_fails() {
    let project = edited_project(true);
    let edit = r#"echo '# more' >> "$DIR/step.sh""#;
    project.write("step.sh", &format!("{CORRECTED}; {edit}\n"));
    let (_, said) = project.ends(1, RUN);
    assert!(said.contains("are outdated"), "{said}");
}

#[test]
fn the_same_command_replaces_a_run_whose_dead_job_has_emitted_other_items() {
    let script = r#"cat "$DIR/state" >> "$WORK_EMIT_FILE"
        if ! test -e "$DIR/go"; then until test -e "$DIR/seen"; do sleep 0.05; done; exit 65; fi"#;
    let project = Project::new(&[
        with(stage("list", "map", &[], script), "emits", json!(true)),
        stage(
            "use",
            "map",
            &["list"],
            r#"touch "$DIR/seen"; echo $n > $result"#,
        ),
    ]);
    let run = "pipeline run p.yaml 0 --local --env DIR";
    project.write("state", "1\n");
    project.ends(1, run);
    project.write("state", "2\n");
    project.write("go", "");
    project.ends(0, run);
    let (results, _) = project.ends(0, "pipeline results p --local --lines");
    assert_eq!(results, "2\n");
}

#[test]
fn a_watch_on_a_cluster_ends_once_only_dead_jobs_are_left() {
    let bench = Bench::new(Dev::start(), &[stage("s", "map", &[], "exit 65")]);
    let _worker = bench.work(&[]);
    for args in [
        &["pipeline", "run", "p.yaml", "1", "--watch"][..],
        &["pipeline", "watch", "p"],
        &["pipeline", "watch", "p", "--exit-when-held"],
    ] {
        let (_, said) = bench.ends(1, args);
        assert!(said.contains("only dead jobs are left"), "{said}");
        assert!(said.contains("quorate pipeline retry p"), "{said}");
    }
}

#[test]
fn a_local_run_ends_if_this_host_lacks_the_resources_of_its_jobs() {
    let job = json!({"requires": {"gpu": 2}});
    let project = Project::new(&[with(stage("s", "map", &[], "true"), "job", job)]);
    let (_, said) = project.ends(1, "pipeline run p.yaml 1 --local --provides gpu=1");
    assert!(said.contains("stage s requires gpu=2"), "{said}");
    project.ends(0, "pipeline run p.yaml 1 --local --provides gpu=2");
}

#[test]
fn a_dry_run_that_lists_a_failure_exits_with_1() {
    let project = Project::new(&[stage("s", "map", &[], r#"echo new > "$out/r""#)]);
    project.write("a", "a");
    let run = "pipeline run p.yaml a --local";
    project.ends(0, run);
    project.write("out/r", "mine");
    let (report, _) = project.ends(1, &format!("{run} --to out --dry-run"));
    assert!(report.contains("would fail"), "{report}");
    project.ends(0, &format!("{run} --to other --dry-run"));
}
