//! Checks that the transcoder imports only the public API of the queue and the runner, which shows that this is enough for a real
//! application. Its demo is exempt, because it starts servers and workers as `quorate` does.

use super::layers::imports;

/// Returns the modules and the other names that the root of a crate hides.
fn hidden_names(lib: &str) -> Vec<&str> {
    let items = lib.split("#[doc(hidden)]\npub ").skip(1);
    items.flat_map(declared).collect()
}

/// Returns the names that the first declaration in the code introduces.
fn declared(code: &str) -> impl Iterator<Item = &str> {
    let paths = code.split(';').next().unwrap().split([',', '}']);
    let names = paths.map(|path| path.trim().rsplit([':', ' ', '{']).next().unwrap());
    names.filter(|name| !name.is_empty())
}

/// Returns the hidden names of a crate that the code uses.
fn hidden_imports(code: &str, name: &str, lib: &str) -> Vec<String> {
    let hidden = hidden_names(lib);
    let code = code.replace("crate::", "own::").replace("super::", "own::");
    let mut found = imports(&code.replace(&format!("{name}::"), "crate::"), 1);
    found.retain(|import| hidden.contains(&import.as_str()));
    found
}

#[test]
fn a_hidden_import_is_found_in_each_form() {
    let lib = "#[doc(hidden)]\npub mod agent;\n#[doc(hidden)]\npub use event::{Events, Other};\npub mod open;";
    let code = "use other::{open, agent::run};\nuse crate::agent;\nfn f(_: other::Events) {}";
    assert_eq!(hidden_imports(code, "other", lib), ["agent", "Events"]);
}

#[test]
fn the_transcoder_imports_no_hidden_module() {
    let mut files = super::files("examples/transcode/src");
    files.retain(|path| path.ends_with(".rs") && !path.contains("/demo/"));
    let mut found = Vec::new();
    for (name, folder) in [
        ("quorate_work_queue", "work-queue"),
        ("quorate_runner", "runner"),
    ] {
        let lib = super::read(&format!("{folder}/src/lib.rs"));
        assert!(
            hidden_names(&lib).len() > 5,
            "{folder} has more hidden names"
        );
        for path in &files {
            let hidden = hidden_imports(&super::read(path), name, &lib);
            found.extend(
                hidden
                    .iter()
                    .map(|module| format!("{path}: {name}::{module}")),
            );
        }
    }
    assert!(
        found.is_empty(),
        "use the public API, or extend it: {found:#?}"
    );
}
