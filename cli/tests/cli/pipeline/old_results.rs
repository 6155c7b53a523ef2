//! Proves that no result in the directory of `--to` disappears by surprise.

use super::directory::{COPY, document, says};
use super::local::Project;
use super::{Bench, stage, with};
use crate::chain::wait;
use crate::support::{Dev, until};
use serde_json::json;
use std::fs;

const RUN: &str = "pipeline run p.yaml in/**/* --local --to out";

impl Project {
    /// Returns the visible names in a directory.
    fn list(&self, dir: &str) -> String {
        let entries = fs::read_dir(self.path(dir)).unwrap();
        let mut names: Vec<_> = entries
            .map(|it| it.unwrap().file_name().into_string().unwrap())
            .collect();
        names.retain(|name| !name.starts_with('.'));
        names.sort();
        names.join(" ")
    }
}

#[test]
fn other_parameters_add_results_and_only_prune_removes_them_as_a_dry_run_says() {
    let script = r#"echo > "$out/$WORK_INPUT_STEM-$WORK_PARAM_HEIGHT.$(cat "$WORK_INPUT")""#;
    let project = Project::new(&[with(
        stage("s", "map", &[], script),
        "params",
        json!({"height": "720"}),
    )]);
    project.write("in/a", "mp4");
    project.ends(0, RUN);
    let tall = format!("{RUN} --param height=1080");
    let (_, log) = project.ends(0, &tall);
    assert!(
        log.contains("keeps 1 old result") && log.contains("the parameter height has changed"),
        "{log}"
    );

    project.write("in/a", "mkv");
    let (table, _) = project.ends(0, &format!("{tall} --dry-run"));
    assert!(
        table.contains("would replace or remove out/a-1080.mp4") && !table.contains("720"),
        "{table}"
    );
    says(&project, 0, &tall, "removed out/a-1080.mp4\n");
    assert_eq!(project.list("out"), "a-1080.mkv a-720.mp4");

    let dry = document(
        &project,
        &format!("{} --prune --dry-run", tall.replace(" --local", "")),
    );
    assert_eq!(dry["removed"], json!(["out/a-720.mp4"]));
    says(
        &project,
        0,
        &format!("{tall} --prune"),
        "removed out/a-720.mp4\n",
    );
    assert_eq!(project.list("out"), "a-1080.mkv");
    project.write("in/b", "mp4");
    project.ends(0, &format!("{tall} --prune --exclude a"));
    assert_eq!(project.list("out"), "b-1080.mp4");
}

#[test]
fn two_files_with_one_name_keep_their_own_results_when_the_project_moves() {
    let project = Project::new(&[]);
    let define = |dir: &str, extension: &str| {
        let stages = [stage(
            "s",
            "map",
            &[],
            &format!(r#"echo > "$out/a.{extension}""#),
        )];
        project.write(
            &format!("{dir}/p.yaml"),
            &json!({"stages": stages}).to_string(),
        );
    };
    let run = |root: &str, dir: &str| {
        project.ends(
            0,
            &format!(
                "pipeline run {root}/{dir}/p.yaml {root}/in/a --local --to {root}/out --prune"
            ),
        );
    };
    project.write("old/in/a", "a");
    for (dir, extension) in [("pictures", "jpg"), ("words", "srt")] {
        define(&format!("old/{dir}"), extension);
        run("old", dir);
    }
    assert_eq!(project.list("old/out"), "a.jpg a.srt");
    fs::rename(project.path("old"), project.path("new")).unwrap();
    define("new/words", "vtt");
    run("new", "words");
    assert_eq!(project.list("new/out"), "a.jpg a.vtt");
}

#[test]
fn a_pipeline_never_removes_what_another_script_or_a_former_file_has_written() {
    let project = Project::new(&[]);
    let spec = json!({"stages": [{"name": "s", "shell": "sh step.sh"}]});
    let run = |dir: &str| {
        project.write(&format!("{dir}/p.yaml"), &spec.to_string());
        project.write(
            &format!("{dir}/step.sh"),
            &format!(r#"echo > "$WORK_OUTPUT_DIR/{dir}""#),
        );
        project.ends(
            0,
            &format!("pipeline run {dir}/p.yaml in/a --local --to out"),
        );
    };
    project.write("in/a", "a");
    run("one");
    run("two");
    run("two");
    let runs = document(&project, "pipeline runs p");
    let earlier = runs["items"][1]["id"].as_str().unwrap();
    project.ends(0, &format!("pipeline results p {earlier} --local --to out"));
    fs::remove_dir_all(project.path("one")).unwrap();
    run("three");
    assert_eq!(project.list("out"), "one three two");
}

#[test]
fn prune_refuses_a_missing_disk_until_it_is_confirmed() {
    let project = Project::new(&[stage("s", "map", &[], COPY)]);
    project.write("in/local", "");
    for number in 0..10 {
        project.write(&format!("in/disk/{number}"), "");
    }
    project.ends(0, RUN);
    fs::remove_dir_all(project.path("in/disk")).unwrap();
    says(&project, 1, &format!("{RUN} --prune"), "10 inputs below");
    project.write("in/disk/.DS_Store", "");
    says(
        &project,
        1,
        &format!("{RUN} --prune"),
        "had 10 inputs and is empty",
    );
    says(&project, 0, &format!("{RUN} --force-prune"), "10 removed");
    assert_eq!(project.list("out"), "local");
}

#[test]
fn a_trial_with_one_file_does_not_block_the_whole_folder() {
    let project = Project::new(&[stage("s", "map", &[], COPY)]);
    project.write("in/2025/a", "a");
    project.write("in/2026/b", "b");
    project.ends(0, "pipeline run p.yaml in/2025/a --local --to out");
    says(&project, 0, RUN, "2 files written, 1 removed");
    assert_eq!(project.list("out"), "2025 2026");
}

#[test]
fn a_path_that_cannot_be_written_stops_no_other() {
    let project = Project::new(&[stage("s", "map", &[], COPY)]);
    for name in ["a", "b", "c"] {
        project.write(&format!("in/{name}"), name);
    }
    project.ends(0, "pipeline run p.yaml in/* --local");
    let result = &document(&project, "pipeline results p")["items"][0];
    let file = result["inputs"][0]["uri"].as_str().unwrap();
    project.write(&format!(".quorate/blobs/{file}"), "damaged");
    says(
        &project,
        78,
        "pipeline results p --local --to out",
        "out/a: ",
    );
    assert_eq!(project.list("out"), "b c");
}

#[test]
fn a_run_that_ends_late_leaves_the_newer_result_unless_it_is_named() {
    let wait_if_draft = r#"if grep -q draft "$WORK_INPUT"; then : > "$DIR/began"; until [ -e "$DIR/go" ]; do sleep 0.05; done; fi"#;
    let bench = Bench::new(Dev::start(), &[]);
    let stages = [stage("s", "map", &[], &format!("{wait_if_draft}; {COPY}"))];
    fs::write(&bench.file, json!({"stages": stages}).to_string()).unwrap();
    let _worker = bench.work(&["--slots", "2"]);
    let run = ["pipeline", "run", &bench.file, "a", "--to", "out"];
    fs::write(bench.dev.path("a"), "draft").unwrap();
    let log = fs::File::create(bench.dev.path("late.log")).unwrap();
    let late = bench
        .command(&run)
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .spawn()
        .unwrap();
    until("the first job starts", || bench.dev.path("began").exists());
    fs::write(bench.dev.path("a"), "final").unwrap();
    bench.ends(0, &run);
    fs::write(bench.dev.path("go"), "").unwrap();
    assert_eq!((wait(late), bench.read("out/a").as_str()), (0, "final"));
    assert!(bench.read("late.log").contains("a newer run"));

    let runs = bench.dev.json(&["pipeline", "runs", "p"]);
    let first = runs["items"][0]["id"].as_str().unwrap();
    bench.ends(0, &["pipeline", "results", "p", first, "--to", "out"]);
    assert_eq!(bench.read("out/a"), "draft");
}
