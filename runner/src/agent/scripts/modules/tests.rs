//! Proves which modules and packages are found for each language.

use crate::agent::scripts::{Dependencies, DependencyKind, Subject, project_scripts};
use quorate_core::types::Name;
use quorate_work_queue::machine::{PipelineSpec, Stage, StageKind};
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// Creates these files in a project, and a stage with this command. `@` stands for the directory of the project.
fn with_project<T>(
    command: &[&str],
    files: &[(&str, &str)],
    find: impl FnOnce(&Stage, &Path) -> T,
) -> T {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().canonicalize().unwrap().join("project");
    let filled = |text: &str| text.replace("@/", &format!("{}/", dir.display()));
    for (name, text) in files {
        let path = dir.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, filled(text)).unwrap();
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    let mut stage = Stage::new(Name::new("a").unwrap(), StageKind::Map);
    stage.command = command.iter().map(|word| filled(word)).collect();
    stage.cache = Some(true);
    find(&stage, &dir)
}

/// Returns the sorted names of the modules, or of the packages.
fn names(command: &[&str], files: &[(&str, &str)], are_packages: bool) -> String {
    with_project(command, files, |stage, dir| {
        let env = [
            ("HOME".into(), dir.into()),
            ("PATH".into(), dir.join("bin").into()),
        ];
        let spec = PipelineSpec::new(Vec::new());
        let subject = Subject::new((&stage.name, &spec), stage, (dir, &env), &BTreeMap::new());
        let found = Dependencies::find(&subject);
        let above = dir.parent().unwrap().to_str().unwrap();
        let mut names = Vec::new();
        for dependency in found.list {
            if (dependency.kind == DependencyKind::Package) == are_packages {
                names.push(
                    dependency
                        .name
                        .rsplit(' ')
                        .next()
                        .unwrap()
                        .replace(above, ""),
                );
            }
        }
        names.sort();
        names.join(" ")
    })
}

fn modules(command: &[&str], files: &[(&str, &str)]) -> String {
    names(command, files, false)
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
    assert_eq!(modules(&["./step"], &files), all);
}

#[test]
fn python_searches_further_directories() {
    let files = [
        ("step.py", "import a"),
        ("path.py", "sys.path.insert(0, join(HERE, 'lib'))\nimport a"),
        ("lib/a.py", ""),
        ("env.sh", "export PYTHONPATH=@/lib"),
        ("tool/__init__.py", ""),
        ("tool/__main__.py", ""),
    ];
    for (script, expected) in [
        ("python3 step.py", ""),
        ("python3 path.py", "lib/a.py"),
        ("PYTHONPATH=lib python3 step.py", "lib/a.py"),
        (". @/env.sh; python3 step.py", "lib/a.py"),
        ("python3 -um tool", "tool/__init__.py tool/__main__.py"),
        ("python3 -c 'import lib.a'", "lib/a.py"),
        ("python3 <<E\nimport tool\nE", "tool/__init__.py"),
    ] {
        assert_eq!(modules(&["sh", "-c", script], &files), expected, "{script}");
    }
}

#[test]
fn packages_are_those_of_the_environment_that_the_command_uses() {
    let files = [
        ("venv/pyvenv.cfg", "home = /usr/bin"),
        ("venv/bin/python", ""),
        ("venv/bin/activate", ""),
        (
            "venv/lib/python3.12/site-packages/textlib-1.0.dist-info/RECORD",
            "",
        ),
        (
            "venv/lib/python3.12/site-packages/own.pth",
            "import os\n@/src",
        ),
        ("src/own.py", ""),
        ("step", "#!@/venv/bin/python\nimport own"),
        ("conda/bin/samtools", ""),
        ("conda/conda-meta/sam-tools-1.9-h1_0.json", ""),
        ("bin/python3", ""),
        (
            ".local/lib/python3.12/site-packages/mine-2.dist-info/RECORD",
            "",
        ),
        ("step.js", "require('@scope/left/pad'); require('fs')"),
        ("plain.js", "require('fs')"),
        ("node_modules/@scope/left/package.json", ""),
    ];
    for (script, expected) in [
        ("venv/bin/python x", "textlib"),
        ("./step", "textlib"),
        (". @/venv/bin/activate; x", "textlib"),
        ("PATH=@/venv/bin:$PATH x", "textlib"),
        ("@/conda/bin/samtools", "mine sam-tools"),
        ("python3 x", "mine"),
        ("node step.js", "@scope/left"),
        ("node plain.js; sort", ""),
    ] {
        assert_eq!(
            names(&["sh", "-c", script], &files, true),
            expected,
            "{script}"
        );
    }
    assert_eq!(modules(&["./step"], &files), "src/own.py");
}

#[test]
fn hosts_share_scripts_and_modules_but_no_programs() {
    let files = [
        ("step.py", "import a"),
        ("a.py", ""),
        ("tool", "\x7fELF"),
        ("venv/pyvenv.cfg", ""),
        ("venv/bin/black", "#!/bin/sh"),
    ];
    let command = ["sh", "-c", "./tool; venv/bin/black; python3 step.py"];
    let shared = with_project(&command, &files, project_scripts);
    assert_eq!(shared.keys().collect::<Vec<_>>(), ["a.py", "step.py"]);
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
    let all = "/out.mjs a.js data.json lib/index.js";
    assert_eq!(modules(&["./step.js"], &files), all);
}

#[test]
fn a_shell_script_reaches_its_neighbors_through_its_own_path() {
    for (step, expected) in [
        (r#". "$(dirname "$0")/lib/a""#, "lib/a lib/b.sh"),
        ("source ${0%/*}/lib/b.sh", "lib/b.sh"),
        (r#"cd "$(dirname "$0")"; python3 c.py"#, "c.py d.py"),
        (". ./lib/b.sh; python3 c.py", "c.py d.py lib/b.sh"),
        (r#"echo $0; . "$WORK_FILES_DIR/lib/a" # . $D/lib/a"#, ""),
    ] {
        let files = [
            ("step.sh", step),
            ("lib/a", r#"if true; then . "$DIR/lib/b.sh"; fi"#),
            ("lib/b.sh", ""),
            ("c.py", "import d"),
            ("d.py", ""),
        ];
        assert_eq!(modules(&["./step.sh"], &files), expected, "{step}");
    }
}

#[test]
fn indirect_forms_of_imports_are_followed() {
    let files = [
        ("late.py", "import paths, a"),
        ("paths.py", "sys.path.insert(0, join(HERE, 'lib'))"),
        ("lib/a.py", ""),
        ("call.py", "importlib.import_module('lib.a')"),
        ("spread.js", "module.exports = {...require('./b')}"),
        ("common.cjs", "require('./b')"),
        ("b.js", ""),
    ];
    for (script, expected) in [
        ("python3 late.py", "lib/a.py paths.py"),
        ("python3 call.py", "lib/a.py"),
        ("node spread.js", "b.js"),
        ("node common.cjs", "b.js"),
    ] {
        assert_eq!(modules(&["sh", "-c", script], &files), expected, "{script}");
    }
}

#[test]
fn a_module_that_no_package_owns_counts_in_an_environment() {
    let files = [
        ("venv/pyvenv.cfg", "home = /usr/bin"),
        ("venv/bin/python", ""),
        (
            "venv/lib/python3/site-packages/PyYAML-6.dist-info/RECORD",
            "yaml/__init__.py,,",
        ),
        ("venv/lib/python3/site-packages/yaml/__init__.py", ""),
        ("venv/lib/python3/site-packages/mine.py", ""),
        ("step", "#!@/venv/bin/python\nimport yaml, mine"),
    ];
    assert_eq!(
        modules(&["./step"], &files),
        "venv/lib/python3/site-packages/mine.py"
    );
}

#[test]
fn a_path_in_a_string_counts_unless_the_module_writes_it() {
    for (text, is_read) in [
        ("out.write(open('@/d/a').read())", true),
        ("TABLES = Path(\"@/d\")", true),
        ("open(f'@/d/{name}', 'rb')", true),
        ("fs.readFileSync(`@/d/${name}`)", true),
        ("open('@/d/a', 'a').write('x')", false),
        ("LOG = '@/d/a'\nopen(LOG, mode='w')", false),
        ("Path('@/d/a').write_text('x')", false),
        ("os.makedirs('@/d'); join('@/d', name)", false),
        ("# see '@/d/a'\nsplit('/'); join('/tmp', name)", false),
    ] {
        let found = modules(&["./step.py"], &[("step.py", text), ("d/a", "")]);
        assert_eq!(found, if is_read { "/project/d/a" } else { "" }, "{text}");
    }
}
