//! Runs the target that `FUZZ_TARGET` names under libFuzzer.
#![no_main]

use quorate_fuzz::coverage::TARGET;
use std::sync::LazyLock;

libfuzzer_sys::fuzz_target!(init: { LazyLock::force(&TARGET); }, |input: &[u8]| {
    (TARGET.run)(input);
});
