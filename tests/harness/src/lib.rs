//! What the tests and the benchmarks share: ports, directories, child processes, an HTTP client and seeded random numbers.

mod host;
pub mod http;
mod process;
mod programs;
mod recording;
mod rng;

pub use host::{create_pipe, free_ports, temp_dir};
pub use process::{Server, Usage, clean_command, memory};
pub use programs::{built_program, find_program};
pub use recording::Exchanges;
pub use rng::Rng;
