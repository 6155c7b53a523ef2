//! Selects the target of `tests/coverage`, whose arguments belong to libFuzzer.

use super::{TARGETS, Target};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::{env, fs, process};

/// The target that `FUZZ_TARGET` names. Its first use writes its valid inputs and those of earlier bugs to the directory
/// `FUZZ_SEEDS`. Without such a target, the process prints the names of all targets and ends.
#[allow(clippy::print_stdout, reason = "the output of a command")]
pub static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = env::var("FUZZ_TARGET").unwrap_or_default();
    let Some(target) = TARGETS.iter().find(|target| target.name == name) else {
        TARGETS.iter().for_each(|it| println!("{}", it.name));
        process::exit(if name.is_empty() { 0 } else { 2 });
    };
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../corpus/fuzz");
    let inputs = target.inputs(&corpus).expect("the corpus is readable");
    if let Some(dir) = env::var_os("FUZZ_SEEDS").map(PathBuf::from) {
        for (number, input) in inputs.iter().enumerate() {
            fs::write(dir.join(format!("seed-{number}")), input).expect("a writable directory");
        }
    }
    target
});
