//! The program of the image `quorate/work-queue`.

use std::process::ExitCode;

/// With the allocator of glibc, a request needs a sixth more processor time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    quorate_work_queue::server::PROGRAM.main()
}
