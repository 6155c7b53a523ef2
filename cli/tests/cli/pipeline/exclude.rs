//! Tests `pipeline run --exclude`.

use super::local::Project;
use serde_json::json;

#[test]
fn excluded_inputs_are_left_out_and_the_other_results_keep_their_paths() {
    let project = Project::new(&[]);
    let stage = json!({"name": "s", "shell": "cp input/* output"});
    project.write("p.yaml", &json!({"stages": [stage]}).to_string());
    for name in ["in/x/a1", "in/x/a[1]", "in/y/b"] {
        project.write(name, "text");
    }
    std::os::unix::fs::symlink("nowhere", project.path("in/y/link")).unwrap();
    let run = "pipeline run p.yaml in/x/* in/y/* --local --to out --exclude";

    let (_, messages) = project.ends(0, &format!("{run} y --exclude in/x/a[1] --exclude *.tmp"));
    assert!(
        messages.contains(r#"--exclude "*.tmp" matches no input"#),
        "{messages}"
    );
    let results = ["out/x/a1", "out/x/a[1]", "out/y/b"].map(|name| project.read(name));
    assert_eq!(results, ["text", "", ""]);

    for (pattern, error) in [
        ("in", "leaves out all inputs"),
        ("b", "cannot follow the link"),
    ] {
        let (_, messages) = project.ends(2, &format!("{run} {pattern}"));
        assert!(messages.contains(error), "{messages}");
    }
}
