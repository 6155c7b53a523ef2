//! Checks the modules that ARCHITECTURE.md marks with `*`. Clippy forbids clocks and randomness there. It cannot forbid whole
//! modules such as `std::fs`, so this test searches the source text for them.

/// The line that enables the list in `clippy.toml`.
const LINT: &str = "#![cfg_attr(not(test), deny(clippy::disallowed_methods))]";

const IMPURE: &[&str] = &[
    "rand::",
    "std::env::",
    "std::fs::",
    "std::net::",
    "std::thread::",
    "tokio::fs",
    "tokio::net",
    "tokio::spawn",
];

/// Returns the files of the pure modules, and checks that each module enables the lint.
fn pure_files() -> Vec<String> {
    let page = super::read("ARCHITECTURE.md");
    let mut files = super::files("");
    files.retain(|path| path.ends_with(".rs") && !path.contains("tests"));
    let mut pure = Vec::new();
    for row in page.lines().filter(|line| line.starts_with("| `")) {
        let Some((modules, _)) = row.split_once(" * |") else {
            continue;
        };
        for module in modules.split('`').skip(1).step_by(2) {
            let below = files.iter().filter(|path| path.starts_with(module));
            let root = match module.trim_end_matches('/') {
                file if file.ends_with(".rs") => file.to_owned(),
                folder => format!("{folder}/mod.rs"),
            };
            assert!(super::read(&root).contains(LINT), "{root} needs {LINT}");
            pure.extend(below.cloned());
        }
    }
    pure
}

#[test]
fn pure_modules_use_no_clock_no_randomness_and_no_io() {
    let pure = pure_files();
    assert!(
        pure.len() > 100,
        "ARCHITECTURE.md marks only {pure:?} as pure"
    );
    let mut found = Vec::new();
    for path in pure {
        for (number, line) in super::production(&path).lines().enumerate() {
            let code = line.split("//").next().unwrap();
            if let Some(call) = IMPURE.iter().find(|call| code.contains(**call)) {
                found.push(format!("{path}:{}: {call}", number + 1));
            }
        }
    }
    assert!(
        found.is_empty(),
        "ARCHITECTURE.md calls these modules pure:\n{}",
        found.join("\n")
    );
}
