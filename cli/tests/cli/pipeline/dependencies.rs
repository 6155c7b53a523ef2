//! Tests that a job runs again if a module, a package or named data has changed, and only then.

use super::local::Project;
use serde_json::{Value, json};

const RUN: &str = "pipeline run p.yaml a --local --to out --env DIR --slots 1";

/// Returns a project whose stage counts its jobs in the file `ran`.
fn project(shell: &str, fields: &Value) -> Project {
    let shell = format!("echo >> \"$DIR/ran\"; {shell}");
    let mut stage = json!({"name": "s", "shell": shell, "job": {"max_attempts": 1}});
    let own = stage.as_object_mut().unwrap();
    own.extend(fields.as_object().cloned().unwrap_or_default());
    let project = Project::new(&[stage]);
    project.write("a", "input");
    project
}

/// Runs a command, and returns the number of its jobs and its stderr.
#[track_caller]
fn run(project: &Project, line: &str) -> (usize, String) {
    project.write("ran", "");
    let (_, stderr) = project.ends(0, line);
    (project.read("ran").len(), stderr)
}

/// Changes the text "old" in a file, which the result shows and the run names.
#[track_caller]
fn check_edit(project: &Project, line: &str, file: &str, name: &str) {
    assert_eq!(run(project, line).0, 1);
    assert_eq!(project.read("out/r").trim(), "old");
    assert_eq!(run(project, line).0, 0);
    project.write(file, &project.read(file).replace("old", "new"));
    let change = format!("{name} has changed");
    let (forecast, _) = project.ends(0, &format!("{line} --dry-run"));
    assert!(forecast.contains(&change), "{forecast}");
    let (jobs, stderr) = run(project, line);
    assert_eq!((jobs, project.read("out/r").trim()), (1, "new"));
    assert!(
        stderr.contains(&change) && !stderr.contains("warning"),
        "{stderr}"
    );
}

#[test]
fn a_copied_script_finds_its_modules_and_their_changes_repeat_its_job() {
    for shell in ["python3 step.py > output/r", "python3 -m step > output/r"] {
        let project = project(shell, &Value::Null);
        project.write("step.py", "from pkg import a\nprint(a.TEXT)");
        project.write("pkg/a.py", "from .b import TEXT");
        project.write("pkg/b.py", "TEXT = 'old'");
        check_edit(&project, RUN, "pkg/b.py", "the module pkg/b.py");
    }
}

#[test]
fn a_module_on_the_pythonpath_counts() {
    let project = project(
        "PYTHONPATH=$DIR/lib python3 -B step.py > output/r",
        &Value::Null,
    );
    project.write("step.py", "import textlib\nprint(textlib.TEXT)");
    project.write("lib/textlib.py", "TEXT = 'old'");
    check_edit(&project, RUN, "lib/textlib.py", "the module lib/textlib.py");
}

#[test]
fn a_directory_counts_without_the_log_and_the_results_in_it() {
    let project = project("", &Value::Null);
    project.write("tables/t", "old");
    let shell =
        r#"echo >> "$DIR/ran"; echo >> "$DIR/tables/log"; cat "$WORK_PARAM_ROOT/t" > output/r"#;
    project.define(&[
        json!({"name": "s", "shell": shell, "params": {"root": project.path("tables")}}),
    ]);
    std::os::unix::fs::symlink("tables/out", project.path("out")).unwrap();
    std::fs::create_dir(project.path("tables/out")).unwrap();
    check_edit(&project, RUN, "tables/t", "tables/t");
}

#[test]
fn a_large_directory_counts_with_its_stamps() {
    let project = project(r#"sort -u "$DIR"/tables/* > output/r"#, &Value::Null);
    project.write("tables/t", "old");
    for number in 0..300 {
        project.write(&format!("tables/{number}"), "");
    }
    check_edit(&project, RUN, "tables/t", "tables/*");
}

#[test]
fn an_upgraded_package_repeats_the_job_and_the_run_names_what_its_key_has_gained() {
    let project = project("sh venv/bin/tool.sh > output/r", &Value::Null);
    let installed = |version| {
        project.path(&format!(
            "venv/lib/python3/site-packages/textlib-{version}.dist-info"
        ))
    };
    project.write("venv/pyvenv.cfg", "home = /usr/bin");
    project.write("venv/bin/tool.sh", "echo");
    run(&project, RUN);
    std::fs::create_dir_all(installed(1)).unwrap();
    let (jobs, stderr) = run(&project, RUN);
    assert!(
        jobs == 1 && stderr.contains("its key now covers the package textlib"),
        "{stderr}"
    );
    std::fs::rename(installed(1), installed(2)).unwrap();
    let (jobs, stderr) = run(&project, RUN);
    assert!(
        jobs == 1 && stderr.contains("the package textlib has changed"),
        "{stderr}"
    );
    assert_eq!(run(&project, RUN).0, 0);
}

#[test]
fn a_path_that_each_job_writes_unnoticed_fails_no_run_and_the_advice_restores_the_cache() {
    let writer =
        r#"sh -c 'eval "echo $2 >> \"\$1\""' - "$DIR/log" x; echo > output/$WORK_INPUT_STEM"#;
    let line = RUN.replace(" a ", " a b ");
    let unnoticed = project(writer, &Value::Null);
    unnoticed.write("b", "input");
    for _ in 0..2 {
        let (jobs, stderr) = run(&unnoticed, &line);
        assert!(
            jobs == 2 && stderr.contains("begin the command with `touch "),
            "{stderr}"
        );
    }
    let declared = project(&format!("touch \"$DIR/log\"; {writer}"), &Value::Null);
    assert_eq!([run(&declared, RUN).0, run(&declared, RUN).0], [1, 0]);
}

#[test]
fn jobs_that_have_read_old_data_are_repeated_after_an_edit_during_the_run() {
    let shell = r#"cat "$DIR/prices" > output/$WORK_INPUT_STEM; python3 edit.py"#;
    let project = project(shell, &Value::Null);
    let edit = "import os\npath = os.environ['DIR'] + '/prices'\n\
        if os.environ['WORK_INPUT_STEM'] == 'b' and open(path).read() == 'old': open(path, 'w').write('new')";
    project.write("edit.py", edit);
    project.write("b", "input");
    project.write("prices", "old");
    run(&project, &RUN.replace(" a ", " a b "));
    assert_eq!(
        [project.read("out/a"), project.read("out/b")],
        ["new", "new"]
    );
}

#[test]
fn a_job_without_a_result_is_cached_only_on_request() {
    let upload = r#"cp "$WORK_INPUT" "$DIR/site/""#;
    for (fields, repeated) in [(Value::Null, 1), (json!({"cache": true}), 0)] {
        let project = project(upload, &fields);
        project.write("site/other", "");
        assert_eq!(run(&project, RUN).0, 1);
        let (forecast, _) = project.ends(0, &format!("{RUN} --dry-run"));
        assert_eq!(
            forecast.contains("cache = true"),
            repeated == 1,
            "{forecast}"
        );
        // The third run could be served by the second.
        for _ in 0..2 {
            let (jobs, stderr) = run(&project, RUN);
            assert_eq!(
                (jobs, stderr.contains("cache = true")),
                (repeated, repeated == 1),
                "{stderr}"
            );
        }
    }
}

#[test]
fn a_stage_that_reads_what_another_writes_aside_is_not_cached() {
    let read = r#"cat "$DIR/shared/$WORK_ORIGIN_STEM" > output/r"#;
    let project = Project::new(&[
        json!({"name": "write", "shell": r#"cp "$WORK_INPUT" "$DIR/shared/""#}),
        json!({"name": "read", "from": ["write"], "shell": read}),
    ]);
    project.write("shared/other", "");
    for text in ["old", "new"] {
        project.write("a", text);
        let (_, stderr) = project.ends(0, RUN);
        assert!(stderr.contains("to which stage write writes"), "{stderr}");
        assert_eq!(project.read("out/r"), text);
    }
}
