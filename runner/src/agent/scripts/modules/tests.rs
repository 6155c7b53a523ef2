//! Proves which modules are reported for each language.

use super::*;
use quorate_core::types::Name;
use quorate_work_queue::machine::StageKind;
use std::os::unix::fs::PermissionsExt as _;

/// Returns the undeclared modules of a command in a directory with these files.
fn undeclared(command: &[&str], declared: &[&str], files: &[(&str, &str)]) -> Vec<String> {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().canonicalize().unwrap();
    for (name, text) in files {
        let path = dir.join("project").join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    let mut stage = Stage::new(Name::new("a").unwrap(), StageKind::Map);
    stage.command = command.iter().map(|&word| word.to_owned()).collect();
    stage.files = declared.iter().map(|&path| path.to_owned()).collect();
    let found = undeclared_modules(&stage, &dir.join("project"), &[]);
    let shown = |path: &PathBuf| path.to_str().unwrap().replace(dir.to_str().unwrap(), "");
    found.iter().map(shown).collect()
}

#[test]
fn python_imports_neighbors_and_packages_and_what_those_import() {
    let step = "#!/usr/bin/env python3\n'''\nimport unused\n'''\nimport json, time, a as x # import unused\n\
        print('; import unused')\ntry: from pkg.b import (\n  f,\n)\nexcept: import \\\n  space.e\n";
    let files = [
        ("step", step),
        ("a.py", "import a"),
        ("pkg/__init__.py", ""),
        ("pkg/b.py", "from .sub import c"),
        ("pkg/sub/c.py", "from .. import d\nimport unused_too"),
        ("pkg/d.py", ""),
        ("pkg/unused.py", ""),
        ("pkg/sub/unused_too.py", ""),
        ("space/e.py", ""),
        ("json/data", ""),
        ("time.py", ""),
        ("unused.py", ""),
    ];
    let all = "a.py pkg/__init__.py pkg/b.py pkg/d.py pkg/sub/c.py space/e.py";
    assert_eq!(undeclared(&["./step"], &[], &files).join(" "), all);
    assert_eq!(
        undeclared(&["./step"], &["a.py", "pkg"], &files),
        ["space/e.py"]
    );
}

#[test]
fn a_script_needs_its_modules_whether_it_is_copied_or_not() {
    let files = [("step.py", "import a"), ("a.py", "")];
    assert_eq!(undeclared(&["./step.py"], &[], &files), ["a.py"]);
    let copied = ["sh", "-c", "python3 ./step.py"];
    assert_eq!(undeclared(&copied, &[], &files), ["a.py"]);
    assert!(undeclared(&copied, &["a.py"], &files).is_empty());
}

#[test]
fn node_loads_relative_paths() {
    let step = "// require('./unused')\nconst q = /'/;\nconst a = require(\"./a\"), fs = require('fs');\n\
        import { b } from './lib';\nlog('./unused.js'); require('./node_modules/m.js'); import('../out.mjs')";
    let files = [
        ("step.js", step),
        ("a.js", "/* import './unused' */"),
        ("lib/index.js", "require('../data.json')"),
        ("data.json", ""),
        ("../out.mjs", ""),
        ("fs.js", ""),
        ("unused.js", ""),
        ("node_modules/m.js", ""),
    ];
    let all = ["/out.mjs", "a.js", "data.json", "lib/index.js"];
    assert_eq!(undeclared(&["./step.js"], &[], &files), all);
}

#[test]
fn a_shell_script_reaches_its_neighbors_through_its_own_path() {
    for (step, expected) in [
        (r#". "$(dirname "$0")/lib/a""#, "lib/a lib/b.sh"),
        ("source ${0%/*}/lib/b.sh", "lib/b.sh"),
        (r#"cd "$(dirname "$0")"; python3 c.py"#, "c.py d.py"),
        (
            r#"echo $0; . ./lib/a; . "$WORK_FILES_DIR/lib/a" # . $D/lib/a"#,
            "",
        ),
    ] {
        let files = [
            ("step.sh", step),
            ("lib/a", r#"if true; then . "$DIR/lib/b.sh"; fi"#),
            ("lib/b.sh", ""),
            ("c.py", "import d"),
            ("d.py", ""),
        ];
        assert_eq!(
            undeclared(&["./step.sh"], &[], &files).join(" "),
            expected,
            "{step}"
        );
    }
}
