//! The program `quorate`.

/// With the allocator of glibc, a request needs a sixth more processor time than with mimalloc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    quorate::main()
}
