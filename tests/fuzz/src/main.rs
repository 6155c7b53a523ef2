//! Passes changed inputs to each parser of outside bytes.
#![allow(clippy::print_stdout, reason = "a command")]

use clap::Parser;
use clap::builder::PossibleValuesParser;
use quorate_fuzz::TARGETS;
use rustix::process::{Resource, Rlimit, setrlimit};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::Duration;

/// The limit on the address space of the process, so that an input that needs too much memory ends it.
const MEMORY_BYTES_MAX: u64 = 8 << 30;

/// Pass changed inputs to each parser of outside bytes; ends with the first one that causes a panic
#[derive(Parser)]
struct Arguments {
    /// Names of the targets; all without names
    #[arg(value_parser = PossibleValuesParser::new(TARGETS.iter().map(|target| target.name)))]
    targets: Vec<String>,
    /// Seconds for each target
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Print the result of each valid input, to check that its parser accepts it
    #[arg(long)]
    show: bool,
    /// Seed of the changes
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Directory with the inputs that revealed bugs
    #[arg(long, value_name = "DIR", default_value = "tests/corpus/fuzz")]
    corpus: PathBuf,
    /// Directory for the current input of each target
    #[arg(long, value_name = "DIR", default_value = "target/fuzz")]
    inputs: PathBuf,
}

fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let limit = Some(MEMORY_BYTES_MAX);
    setrlimit(
        Resource::As,
        Rlimit {
            current: limit,
            maximum: limit,
        },
    )?;
    std::fs::create_dir_all(&arguments.inputs)?;
    let print = std::panic::take_hook();
    let inputs = arguments.inputs.display().to_string();
    let corpus = arguments.corpus.display().to_string();
    // A panic in any thread ends the process.
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        println!("{inputs} contains the input; fix the bug, and add the input to {corpus}");
        std::process::exit(1);
    }));
    let chosen = |name: &str| {
        arguments.targets.is_empty() || arguments.targets.iter().any(|target| target == name)
    };
    for target in TARGETS.iter().filter(|target| chosen(target.name)) {
        if arguments.show {
            for input in (target.seeds)() {
                println!("{}: {:.200}", target.name, (target.run)(&input));
            }
        }
        let path = arguments.inputs.join(target.name);
        let file = File::create(&path)?;
        let write = |input: &[u8]| {
            let written = file.set_len(input.len() as u64);
            let written = written.and_then(|()| file.write_all_at(input, 0));
            written.expect("the directory of the inputs is writable");
        };
        let time = Duration::from_secs(arguments.seconds);
        let (count, kinds) = target.fuzz(&arguments.corpus, time, arguments.seed, write)?;
        println!("{}: {count} inputs, {kinds} kinds of results", target.name);
        // Another process may have removed it.
        let _ = std::fs::remove_file(&path);
    }
    Ok(())
}
