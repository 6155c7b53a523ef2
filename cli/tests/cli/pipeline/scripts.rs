//! Tests the scripts, modules and programs that a command names by relative paths.

use super::local::Project;
use serde_json::json;

const RUN: &str = "pipeline run p.yaml a --local --to out";

fn project(shell: &str, files: &[&str]) -> Project {
    let project = Project::new(&[]);
    let stage = json!({"name": "s", "shell": shell, "files": files, "job": {"max_attempts": 1}});
    project.write("p.yaml", &json!({"stages": [stage]}).to_string());
    project.write("a", "input");
    project
}

#[test]
fn a_job_that_writes_to_the_path_of_a_script_changes_only_its_copy() {
    let project = project("cp input/a q.sql; cat q.sql > output/r", &[]);
    project.write("q.sql", "mine");
    project.ends(0, RUN);
    assert_eq!(
        [project.read("q.sql"), project.read("out/r")],
        ["mine", "input"]
    );
}

#[test]
fn a_job_is_repeated_if_its_module_was_edited_during_the_run() {
    let edit = r#"if mkdir "$DIR/once"; then echo v=other > "$DIR/lib/m.sh"; fi"#;
    let project = project("sh ./step.sh", &["lib"]);
    let step = format!(r#". ./lib/m.sh; {edit}; . "$DIR/lib/m.sh"; printf $v > output/r"#);
    project.write("step.sh", &step);
    for expected in ["other", "own"] {
        project.write("lib/m.sh", "v=own");
        project.ends(0, &format!("{RUN} --env DIR"));
        assert_eq!(project.read("out/r"), expected);
    }
}

#[test]
fn a_native_program_runs_in_its_own_place() {
    let project = project("bin/sh -c 'printf %s \"$0\"' > output/r", &[]);
    std::fs::create_dir(project.path("bin")).unwrap();
    std::os::unix::fs::symlink("/bin/sh", project.path("bin/sh")).unwrap();
    project.ends(0, RUN);
    let own = project.path("bin").canonicalize().unwrap().join("sh");
    assert_eq!(project.read("out/r"), own.to_str().unwrap());
}
