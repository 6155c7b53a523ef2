//! Finds the programs that `make setup` installs for the ignored tests, and those of this workspace.

use std::path::PathBuf;
use std::process::Command;

/// Returns the path of a program, which need not be in `PATH`.
///
/// # Panics
/// The program is missing. The message names `make setup`.
#[track_caller]
pub fn find_program(name: &str) -> PathBuf {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tools/find-program.sh");
    let found = Command::new(script).arg(name).output();
    let found = found.expect("the script is in the repository");
    let errors = String::from_utf8_lossy(&found.stderr);
    assert!(found.status.success(), "{errors}");
    PathBuf::from(String::from_utf8_lossy(&found.stdout).trim_end())
}

/// Returns the path of a program of another crate in the build of the running test.
///
/// # Panics
/// The program is not built.
#[track_caller]
pub fn built_program(name: &str) -> PathBuf {
    let test = std::env::current_exe().expect("the test has a path");
    let mut places = test.ancestors().skip(1).take(2).map(|dir| dir.join(name));
    let Some(program) = places.find(|path| path.is_file()) else {
        panic!("{name} is not built; run `cargo build --bin {name}` first");
    };
    program
}
