//! Fuzzing of all parsers of outside bytes, without instrumentation. `tests/coverage` runs the same targets under libFuzzer.
//!
//! A [`Target`] passes an input to a parser and returns what the parser did. The inputs are mutations of valid ones. An
//! input with a new kind of result is added to them, so that the fuzzer advances without knowledge of the code. Inputs that
//! once revealed a bug are in `tests/corpus/fuzz`, in files whose names begin with the target.

mod adapters;
mod buckets;
pub mod coverage;
mod dashboard;
mod film;
mod http;
mod peers;
mod scatter;
mod settings;
mod stored;
mod stores;
mod submit;
mod targets;
mod values;

pub use targets::TARGETS;

use quorate_harness::Rng;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

/// The limit on the size of an input.
const INPUT_BYTES_MAX: usize = 64 << 10;

/// The limit on the duration of one input. Parsers need microseconds.
const DURATION_MAX: Duration = Duration::from_secs(5);

/// Texts and numbers that parsers often treat incorrectly.
const TOKENS: &[&[u8]] = &[
    b"0",
    b"-1",
    b"1e999",
    b"0.1",
    b"9007199254740993",
    b"18446744073709551616",
    b"null",
    b"true",
    b"[]",
    b"{}",
    b"\"\"",
    b"\"",
    b"\\u0000",
    b"\\ud800",
    b",",
    b":",
    b"\n",
    b"\r\n",
    b"\0",
    b" ",
    b"%00",
    b"%2e%2e/",
    b"../",
    b"{{",
    b"}}",
    "\u{feff}".as_bytes(),
    "\u{202e}".as_bytes(),
    b"\xff\xff\xff\xff",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    b"\x80\x80\x80\x80\x10",
    &[b'['; 300],
    &[b'9'; 40],
];

/// A parser of outside bytes.
#[derive(Debug)]
pub struct Target {
    /// The name, for the command line and for files.
    pub name: &'static str,
    /// Returns valid inputs.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Passes an input to the parser, and returns its result in human-readable form. A panic is a bug.
    pub run: fn(&[u8]) -> String,
}

impl Target {
    /// Returns the valid inputs, and those of earlier bugs.
    fn inputs(&self, corpus: &Path) -> std::io::Result<Vec<Vec<u8>>> {
        let mut inputs = (self.seeds)();
        for entry in fs::read_dir(corpus)? {
            let entry = entry?;
            if entry
                .file_name()
                .as_encoded_bytes()
                .starts_with(self.name.as_bytes())
            {
                inputs.push(fs::read(entry.path())?);
            }
        }
        Ok(inputs)
    }

    /// Runs the valid inputs, the inputs of earlier bugs, and mutations for this time. `before` receives each input first, so
    /// that it is known even if the process aborts. Returns the number of inputs and of the kinds of results.
    ///
    /// # Errors
    /// The corpus cannot be read.
    pub fn fuzz(
        &self,
        corpus: &Path,
        time: Duration,
        seed: u64,
        before: impl Fn(&[u8]),
    ) -> std::io::Result<(u64, usize)> {
        let mut inputs = self.inputs(corpus)?;
        let (mut count, mut kinds) = (0, BTreeSet::new());
        let mut run = |input: &[u8]| {
            before(input);
            let begin = Instant::now();
            let result = (self.run)(input);
            assert!(
                begin.elapsed() < DURATION_MAX,
                "{} took too long",
                self.name
            );
            count += 1;
            // Texts that differ only in numbers are of one kind.
            let letters = result.chars().filter(|c| !c.is_ascii_digit());
            kinds.insert(letters.take(200).collect::<String>())
        };
        for input in &inputs {
            run(input);
        }
        let (end, mut rng) = (Instant::now() + time, Rng::new(seed));
        while Instant::now() < end {
            let input = mutate(&mut rng, &inputs);
            if run(&input) {
                inputs.push(input);
            }
        }
        Ok((count, kinds.len()))
    }
}

/// Returns a changed copy of one of the inputs.
fn mutate(rng: &mut Rng, inputs: &[Vec<u8>]) -> Vec<u8> {
    let mut input = pick(rng, inputs).cloned().unwrap_or_default();
    for _ in 0..=rng.below(5) {
        let at = below(rng, input.len() + 1);
        let end = (at + below(rng, 12)).min(input.len());
        match rng.below(6) {
            0 if at < input.len() => input[at] ^= 1 << rng.below(8),
            1 => drop(input.drain(at..end)),
            2 => {
                let copies = input[at..end].repeat(below(rng, 40));
                input.splice(at..at, copies);
            }
            3 => {
                let other = pick(rng, inputs).map_or(&[][..], Vec::as_slice);
                let from = below(rng, other.len() + 1);
                let to = (from + below(rng, 60)).min(other.len());
                input.splice(at..end, other[from..to].iter().copied());
            }
            kind => {
                let token = pick(rng, TOKENS).copied().unwrap_or_default();
                let end = if kind == 4 { at } else { end };
                input.splice(at..end, token.iter().copied());
            }
        }
    }
    input.truncate(INPUT_BYTES_MAX);
    input
}

/// Returns a number below `end`, or 0.
fn below(rng: &mut Rng, end: usize) -> usize {
    usize::try_from(rng.below(end as u64)).unwrap_or(0)
}

fn pick<'a, T>(rng: &mut Rng, all: &'a [T]) -> Option<&'a T> {
    all.get(below(rng, all.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Proves that the fuzzer finds a bug behind a check.
    #[test]
    fn a_hidden_bug_is_found() {
        let target = Target {
            name: "test",
            seeds: || vec![b"{\"n\":1}".to_vec()],
            run: |input| {
                let text = String::from_utf8_lossy(input);
                let number = text.strip_prefix("{\"n\":").unwrap_or_default();
                let number = number.trim_end_matches('}').parse::<f64>();
                assert!(
                    number.is_err() || number == Ok(1.0) || text.len() < 12,
                    "found"
                );
                format!("{}", number.is_ok())
            },
        };
        let corpus = tempfile::tempdir().expect("a temporary directory");
        let fuzz = || target.fuzz(corpus.path(), Duration::from_secs(20), 1, |_| {});
        let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(fuzz));
        let panic = panic.expect_err("no bug was found");
        assert_eq!(panic.downcast_ref::<&str>(), Some(&"found"));
    }
}
