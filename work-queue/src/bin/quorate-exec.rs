//! The supervisor of commands as a separate program, for programs that embed the worker agent but cannot be started as the
//! supervisor themselves (`quorate_runner::init`). `quorate` contains the supervisor too, but its workers prefer this program,
//! which starts faster.

use std::io::Write as _;
use std::process::ExitCode;

fn main() -> ExitCode {
    if std::env::args_os().skip(1).eq(["--version"]) {
        let printed = writeln!(
            std::io::stdout(),
            "quorate-exec {}",
            env!("CARGO_PKG_VERSION")
        );
        return printed.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    quorate_core::supervisor::main(std::env::args_os().skip(1))
}
