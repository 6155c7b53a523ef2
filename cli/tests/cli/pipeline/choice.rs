//! Tests which run a command starts or continues, and which files are its inputs.

use super::local::Project;
use super::{Bench, stage, with};
use crate::support::{Dev, until};
use serde_json::{Value, json};

const RUN: &str = "pipeline run p.yaml in/* --local --env DIR --to out";

/// Returns a pipeline that writes `word` for each file. The job of `b` dies until the file `go` exists.
fn pipeline(word: &str) -> String {
    let script = format!(
        r#"s=$WORK_INPUT_STEM; printf $s >> "$DIR/ran"; test $s != b || test -e "$DIR/go" || exit 65; printf {word} > "$out/$s""#
    );
    json!({"stages": [stage("s", "map", &[], &script)]}).to_string()
}

/// Returns a project with a held run, which has delivered its one result.
fn held(run: &str) -> Project {
    let project = Project::new(&[]);
    project.write("p.yaml", &pipeline("old"));
    project.write("in/a", "a");
    project.write("in/b", "b");
    project.ends(1, run);
    assert_eq!(project.read("out/a"), "old");
    project
}

#[test]
fn only_resume_keeps_the_work_of_an_old_command() {
    let project = held(RUN);
    let (_, said) = project.ends(1, RUN);
    assert!(said.contains("continues, and retries"), "{said}");
    project.write("p.yaml", &pipeline("new"));
    project.ends(1, &format!("{RUN} --resume"));
    assert_eq!(project.read("out/a"), "old");
    project.write("go", "");
    let (_, said) = project.ends(0, RUN);
    assert!(said.contains("because it was resumed"), "{said}");
    assert_eq!(project.read("out/a"), "new");
}

#[test]
fn an_interrupted_from_continues_and_applies_to_the_run_that_replaces_it() {
    let project = Project::new(&[]);
    let script = r#"s=$WORK_INPUT_STEM; printf $s >> "$DIR/ran"; test ! -e "$DIR/slow-$s" || sleep 60; cp "$DIR/v" "$out/$s""#;
    let spec = json!({"stages": [stage("s", "map", &[], script)]});
    for (name, text) in [
        ("p.yaml", &*spec.to_string()),
        ("in/a", "a"),
        ("in/b", "b"),
        ("v", "old"),
    ] {
        project.write(name, text);
    }
    project.ends(0, RUN);
    for (name, text) in [("v", "new"), ("slow-b", ""), ("ran", "")] {
        project.write(name, text);
    }
    for started in ["ab", "abb"] {
        let _killed = project.start("log", &format!("{RUN} --slots 1 --from s"));
        until(started, || project.read("ran") == started);
    }
    std::fs::remove_file(project.path("slow-b")).unwrap();
    project.write("in/c", "c");
    project.ends(0, RUN);
    assert_eq!(project.read("out/b"), "new");
}

#[test]
fn a_run_with_a_key_does_not_continue_with_other_work() {
    let run = format!("{RUN} --key monday");
    let project = held(&run);
    project.write("p.yaml", &pipeline("new"));
    project.write("go", "");
    let (_, said) = project.ends(1, &run);
    assert!(said.contains("add `--from s`"), "{said}");
    project.ends(0, &format!("{run} --from s"));
    assert_eq!(project.read("out/a"), "new");
}

#[test]
fn a_run_whose_files_are_deleted_is_replaced() {
    let project = held(RUN);
    std::fs::remove_dir_all(project.path(".quorate/blobs")).unwrap();
    std::fs::remove_file(project.path("out/a")).unwrap();
    project.write("go", "");
    let (_, said) = project.ends(0, RUN);
    assert!(said.contains("no longer in the blob store"), "{said}");
    assert_eq!(project.read("out/b"), "old");
}

#[test]
fn a_held_run_in_a_cluster_delivers_what_it_has_and_is_then_replaced() {
    let bench = Bench::new(Dev::start(), &[]);
    let write = |name: &str, text: &str| std::fs::write(bench.dev.path(name), text).unwrap();
    write("p.yaml", &pipeline("old"));
    write("a", "a");
    write("b", "b");
    let _worker = bench.work(&[]);
    let run = ["pipeline", "run", "p.yaml", "a", "b", "--to", "out"];
    bench.ends(1, &run);
    assert_eq!(bench.read("out/a"), "old");
    write("go", "");
    write("ran", "");
    bench.ends(0, &run);
    assert_eq!((bench.runs(), bench.read("ran")), (2, "b".to_owned()));
}

#[test]
fn a_dry_run_stores_nothing_and_results_are_never_inputs() {
    let script = r#"cat "$WORK_FILES_DIR/logo" "$WORK_ITEM_FILE" > "$out/a.txt""#;
    let marked = with(stage("s", "map", &[], script), "files", json!(["logo"]));
    let project = Project::new(&[]);
    project.write("p.yaml", &json!({"stages": [marked]}).to_string());
    project.write("in/a.txt", "a");
    project.write("logo", "one ");
    let run = "pipeline run p.yaml **/*.txt --local --to out --template {path}";
    let forecast = || {
        let (report, _) = project.ends(0, &format!("{run} --dry-run -o json"));
        serde_json::from_str::<Value>(&report).unwrap()["stages"][0]["run"].clone()
    };
    assert_eq!(forecast(), 1);
    project.ends(2, &format!("{run} --param unknown=1"));
    project.ends(2, &format!("{run} --label quorate.input=x"));
    assert!(!project.path(".quorate").exists() && !project.path("out").exists());

    project.ends(0, run);
    assert_eq!(project.read("out/in/a.txt"), "one in/a.txt");
    std::os::unix::fs::symlink("out/in/a.txt", project.path("link.txt")).unwrap();
    assert_eq!(forecast(), 0);
    let (_, error) = project.ends(2, "pipeline run p.yaml link.txt --local --to out");
    assert!(error.contains("never inputs"), "{error}");

    project.write("logo", "two ");
    assert_eq!(forecast(), 1);
    project.write("logo", "one ");
    let (stored, _) = project.ends(0, "pipeline apply p.yaml --local -o json");
    assert_eq!(
        serde_json::from_str::<Value>(&stored).unwrap()["version"],
        1
    );
}
