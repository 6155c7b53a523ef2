//! Chooses the program that supervises commands.
//!
//! Each slot has a supervisor. `quorate-exec` contains nothing else, and so needs less memory than a large program such as
//! `quorate`, all of whose data the loader relocates.

use quorate_core::supervisor::Helper;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

/// Returns `quorate-exec` if it is installed next to the running program, and otherwise that program.
pub(super) fn find() -> io::Result<Helper> {
    let own = Helper::own()?;
    let program = own.program.with_file_name("quorate-exec");
    if !has_own_version(&program) {
        return Ok(own);
    }
    let args = Vec::new();
    Ok(Helper { program, args })
}

/// Whether a program runs and has this version. An earlier installation may have left a supervisor that does less.
fn has_own_version(program: &Path) -> bool {
    let mut command = Command::new(program);
    let output = command.arg("--version").stdin(Stdio::null()).output();
    let expected = concat!("quorate-exec ", env!("CARGO_PKG_VERSION"), "\n");
    output.is_ok_and(|output| output.stdout == expected.as_bytes())
}
