//! Checks that each layer of `core`, of the work queue, of the runner and of the command line imports only the layers below it.

use std::collections::BTreeMap;

/// The folders of `core/src`, from the lowest layer. Folders in one row may import each other.
const CORE: &[&[&str]] = &[
    &["pure", "hooks"],
    &["host"],
    &["request"],
    &["net"],
    &["replica"],
    &["log"],
    &["node"],
    &["runtime"],
];

/// The modules of these folders are also named without the folder, as in `crate::error`.
const FLATTENED: &[&str] = &["pure", "hooks", "host", "request", "net"];

/// The modules of `work-queue/src`, in the same form.
const WORK_QUEUE: &[&[&str]] = &[
    // These are pure. The machine checks settlements and reads the rows from SQL, and both use its types.
    &["machine", "methods", "check", "json"],
    &["file_io", "follow", "graph"],
    &["dir"],
    &["blobs"],
    &["file_list"],
    &["wire"],
    // `QueueService::client` returns the client, which implements that trait.
    &["service", "client"],
    &["messaging"],
    &["node"],
    &["queue"],
    &["moving"],
    &["worker"],
    &["pipeline", "task"],
    &["api"],
    &["server"],
    &["internal", "topics"],
    &["testing"],
    &["bin"],
];

/// The modules of `runner/src`, in the same form.
const RUNNER: &[&[&str]] = &[
    &["error", "event"],
    &["hashes", "input_time", "order", "value"],
    &["agent", "inputs"],
    &["local"],
    &["runner"],
    &["definition"],
    &["choice", "results"],
    &["run"],
    &["failures"],
    &["watch", "watch_dir"],
    &["builder", "manage"],
];

/// The modules of `cli/src`, in the same form.
const CLI: &[&[&str]] = &[
    &["endpoint", "errors", "parse", "table"],
    &["advice", "runtime"],
    &["output"],
    &[
        "adapter",
        "backup_source",
        "confirm",
        "pid1",
        "rest",
        "source",
    ],
    &["tunnel"],
    &["connect", "local"],
    // The views show the inputs and the graph of a pipeline, whose commands print views.
    &["view", "progress", "pipeline", "stuck", "values"],
    &["contexts"],
    &["doctor"],
    &["args", "options", "cmd", "help", "reference"],
    &["main"],
];

/// Returns each word of the `pub use` declarations, with the module from which the declaration exports.
fn exports(lib: &str) -> Vec<(&str, &str)> {
    let mut found = Vec::new();
    for rest in lib.split("\npub use ").skip(1) {
        let (module, names) = rest.split(';').next().unwrap().split_once("::").unwrap();
        let names = names.split(|it: char| !it.is_alphanumeric() && it != '_');
        found.extend(names.filter(|it| !it.is_empty()).map(|it| (it, module)));
    }
    found
}

/// Returns the first segment of each path that starts at the root of the crate. `depth` is the number of modules between the
/// root and the code, including its own.
pub(crate) fn imports(code: &str, depth: usize) -> Vec<String> {
    let lines = code.lines().map(|line| line.split("//").next().unwrap());
    let code = lines.collect::<String>();
    let code = code.replace(&"super::".repeat(depth), "crate::");
    let name = |path: &str| {
        let mut words = path
            .trim_start()
            .split(|it: char| !it.is_alphanumeric() && it != '_');
        words.next().unwrap().to_owned()
    };
    let mut found = Vec::new();
    for path in code.split("crate::").skip(1) {
        if !path.starts_with('{') {
            found.push(name(path));
            continue;
        }
        let mut open = 0;
        for (at, letter) in path.char_indices() {
            open += i32::from(letter == '{') - i32::from(letter == '}');
            match (open, letter) {
                (0, _) => break,
                (1, '{' | ',') => found.push(name(&path[at + 1..])),
                _ => {}
            }
        }
    }
    found
}

#[test]
fn imports_are_found_in_each_form() {
    let code = "use crate::node::Node; // crate::log\nuse crate::{a::{b, c},\n d};\nsuper::super::net::f(super::g)";
    assert_eq!(imports(code, 2), ["node", "a", "d", "net"]);
}

#[test]
fn a_layer_of_core_imports_only_lower_layers() {
    check("core/src", CORE, FLATTENED);
}

#[test]
fn a_layer_of_the_work_queue_imports_only_lower_layers() {
    check("work-queue/src", WORK_QUEUE, &[]);
}

#[test]
fn a_layer_of_the_runner_imports_only_lower_layers() {
    check("runner/src", RUNNER, &[]);
}

#[test]
fn a_layer_of_the_command_line_imports_only_lower_layers() {
    check("cli/src", CLI, &[]);
}

fn check(source: &str, layers: &[&[&str]], flattened: &[&str]) {
    let height = |module: &str| layers.iter().position(|row| row.contains(&module));
    let lib = format!("{source}/lib.rs");
    let mut files = super::files(source);
    files.retain(|path| path.ends_with(".rs") && *path != lib);
    let segments = |path: &str| -> Vec<String> {
        let module = path.trim_end_matches(".rs").trim_end_matches("/mod");
        module.split('/').skip(2).map(str::to_owned).collect()
    };
    let mut heights = BTreeMap::new();
    for path in &files {
        let module = segments(path);
        let height = height(&module[0]).unwrap_or_else(|| panic!("{path} is in no layer"));
        let names = 1 + usize::from(flattened.contains(&module[0].as_str()));
        heights.extend(module.into_iter().take(names).map(|name| (name, height)));
    }
    // A name at the root, such as `crate::Worker`, is in the layer of its module.
    for (name, module) in exports(&super::read(&lib)) {
        if let Some(height) = height(module) {
            heights.entry(name.to_owned()).or_insert(height);
        }
    }
    let mut upward = Vec::new();
    for path in files.iter().filter(|path| !path.contains("tests")) {
        let module = segments(path);
        for name in imports(&super::production(path), module.len()) {
            if heights.get(&name) > heights.get(&module[0]) {
                upward.push(format!("{path} imports {name}"));
            }
        }
    }
    assert!(upward.is_empty(), "{}", upward.join("\n"));
}
