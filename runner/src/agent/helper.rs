//! Chooses the program that supervises commands.
//!
//! Each slot has a supervisor. `quorate-exec` contains nothing else, and so needs less memory than a large program such as
//! `quorate`, all of whose data the loader relocates.

use super::StartError;
use quorate_core::supervisor::{self, Helper};
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

const PROGRAM: &str = "quorate-exec";

/// Whether this program has called [`init`]. Any other would run its `main` again if it were started as a supervisor.
static IS_INITIALIZED: AtomicBool = AtomicBool::new(false);

/// Lets this program supervise the commands of its local runs. Call it first in `main`, which may be a `#[tokio::main]`.
///
/// A supervisor is a second process that ends a command with all its children, even if this process is killed. The runner starts
/// this program again for that purpose, and in that process `init` never returns.
///
/// A program that cannot call it, such as a test, needs `quorate-exec` of the same version, next to itself or in `PATH`.
pub fn init() {
    let ended = if tokio::runtime::Handle::try_current().is_ok() {
        supervisor::run_if_supervisor_beside_threads()
    } else {
        supervisor::run_if_supervisor()
    };
    if let Some(ended) = ended {
        // An `ExitCode` does not reveal its number.
        let code = (0..=u8::MAX).find(|code| ExitCode::from(*code) == ended);
        std::process::exit(code.map_or(1, i32::from));
    }
    IS_INITIALIZED.store(true, Ordering::Relaxed);
}

/// Fails if commands would have no supervisor.
pub(crate) fn check_supervisor() -> Result<(), StartError> {
    if IS_INITIALIZED.load(Ordering::Relaxed) {
        return Ok(());
    }
    find().map(drop)
}

/// Returns `quorate-exec` if it is installed next to the running program. Otherwise, returns that program if it can supervise, or
/// else the `quorate-exec` in `PATH`.
pub(super) fn find() -> Result<Helper, StartError> {
    let own = Helper::own().map_err(StartError::Helper)?;
    if let Some(helper) = of_own_version(own.program.with_file_name(PROGRAM)) {
        return Ok(helper);
    }
    if IS_INITIALIZED.load(Ordering::Relaxed) {
        return Ok(own);
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut dirs = std::env::split_paths(&path).filter(|dir| dir.is_absolute());
    let found = dirs.find_map(|dir| of_own_version(dir.join(PROGRAM)));
    found.ok_or(StartError::NoSupervisor)
}

/// Returns a program if it runs and has this version. An earlier installation may have left a supervisor that does less.
fn of_own_version(program: PathBuf) -> Option<Helper> {
    let mut command = Command::new(&program);
    let output = command
        .arg("--version")
        .stdin(Stdio::null())
        .output()
        .ok()?;
    let expected = format!("{PROGRAM} {}\n", env!("CARGO_PKG_VERSION"));
    let args = Vec::new();
    (output.stdout == expected.as_bytes()).then_some(Helper { program, args })
}
