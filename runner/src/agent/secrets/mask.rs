//! Replaces the values of secrets in text, which can arrive in pieces.

use quorate_work_queue::machine::{Failure, Progress};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// What a log shows instead of a value.
const REPLACEMENT: &[u8] = b"***";
/// A shorter line of a value, such as the `{` of JSON, is masked only within the whole value. It would match unrelated output.
const LINE_BYTES_MIN: usize = 4;
/// Begins the sequence that sets a color, which ends with a letter.
const ESCAPE: u8 = 0x1b;
/// The limit on the bytes of such sequences within one value.
const COLOR_BYTES_MAX: usize = 256;

/// The texts to hide, by their first byte.
#[derive(Clone)]
pub(in crate::agent) struct Mask(Arc<BTreeMap<u8, Vec<Vec<u8>>>>);

impl Mask {
    pub(super) fn new<'a>(values: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut patterns = BTreeMap::<u8, Vec<Vec<u8>>>::new();
        for value in values {
            // A program can indent the lines of a value, or change their ends. A shell drops the white space around it.
            let lines = value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
            let lines = lines.filter(|line| line.len() >= LINE_BYTES_MIN);
            for pattern in lines.chain([value.trim_ascii()]) {
                if let Some(first) = pattern.first() {
                    patterns.entry(*first).or_default().push(pattern.to_vec());
                }
            }
        }
        Self(Arc::new(patterns))
    }

    pub(in crate::agent) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Masks the error of a failure. It can name a file of the command.
    pub(in crate::agent) fn failure(&self, failure: Failure) -> Failure {
        Failure {
            error: self.text(&failure.error).into(),
            ..failure
        }
    }

    /// Masks the unit and the message of a report. A value with a space can be in both.
    pub(in crate::agent) fn progress(&self, progress: Progress) -> Progress {
        let text = format!("{} {}", progress.unit, progress.message);
        let masked = self.text(&text);
        if masked == text {
            return progress;
        }
        let (unit, message) = masked.split_once(' ').unwrap_or((&masked, ""));
        Progress::new(progress.done, progress.total, unit, message)
    }

    fn text(&self, text: &str) -> String {
        let mut masker = Masker::new(self.clone());
        let mut masked = masker.push(text.as_bytes());
        masked.extend(masker.finish());
        String::from_utf8_lossy(&masked).into_owned()
    }

    /// Returns the patterns that begin with this byte.
    fn patterns(&self, first: u8) -> &[Vec<u8>] {
        self.0.get(&first).map_or(&[], Vec::as_slice)
    }
}

impl fmt::Debug for Mask {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Mask").finish_non_exhaustive()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    No,
    /// The text ends within the pattern.
    Undecided,
    Bytes(usize),
}

/// Compares the start of a text with a pattern. Colors can interrupt it, because a terminal would still show the value.
fn match_at_start(pattern: &[u8], text: &[u8]) -> Match {
    let mut rest = pattern;
    let mut is_in_color = false;
    for (index, byte) in text
        .iter()
        .enumerate()
        .take(pattern.len() + COLOR_BYTES_MAX)
    {
        if is_in_color {
            is_in_color = !byte.is_ascii_alphabetic();
        } else if let Some(after) = rest.strip_prefix(&[*byte]) {
            rest = after;
        } else if *byte == ESCAPE {
            is_in_color = true;
        } else {
            return Match::No;
        }
        if rest.is_empty() {
            return Match::Bytes(index + 1);
        }
    }
    if text.len() < pattern.len() + COLOR_BYTES_MAX {
        Match::Undecided
    } else {
        Match::No
    }
}

/// Masks one stream. The result does not depend on how the stream is divided.
pub(super) struct Masker {
    mask: Mask,
    /// The end of the input, which may be the start of a value.
    held: Vec<u8>,
    /// The number of next bytes that the last replacement covers. Values that overlap share one replacement.
    covered: usize,
}

impl Masker {
    pub(super) fn new(mask: Mask) -> Self {
        Self {
            mask,
            held: Vec::new(),
            covered: 0,
        }
    }

    /// Takes the next bytes, and returns the output that later ones cannot change.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.held.extend_from_slice(bytes);
        self.release(false)
    }

    /// Returns the remaining output at the end of the stream.
    pub(super) fn finish(&mut self) -> Vec<u8> {
        self.release(true)
    }

    fn release(&mut self, has_ended: bool) -> Vec<u8> {
        let mut output = Vec::with_capacity(self.held.len());
        let mut rest = self.held.as_slice();
        while let Some((&first, after)) = rest.split_first() {
            let patterns = self.mask.patterns(first);
            let matches = || patterns.iter().map(|pattern| match_at_start(pattern, rest));
            if !has_ended && matches().any(|found| found == Match::Undecided) {
                break;
            }
            let length = match matches().max() {
                Some(Match::Bytes(length)) => length,
                _ => 0,
            };
            if self.covered == 0 && length > 0 {
                output.extend_from_slice(REPLACEMENT);
            } else if self.covered == 0 {
                output.push(first);
            }
            self.covered = self.covered.max(length).saturating_sub(1);
            rest = after;
        }
        self.held = rest.to_vec();
        output
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mask(values: &[&str]) -> Mask {
        Mask::new(values.iter().map(|value| value.as_bytes()))
    }

    #[test]
    fn values_are_masked_wherever_the_stream_is_divided() {
        let table: [(&[&str], &str, &str); 10] = [
            (
                &["hunter2"],
                "hun\x1b[1;31mter\x1b[0m2 \x1b[0m",
                "*** \x1b[0m",
            ),
            (&[], "a b", "a b"),
            (&["hunter2"], "a hunter2 b hunter2", "a *** b ***"),
            (&["hunter2"], "hunhunter2 hunter", "hun*** hunter"),
            (&["ab\n"], "<ab>\n", "<***>\n"),
            (&["abc", "abcdef"], "abcdef abcde", "*** ***de"),
            (&["abcd", "cdef"], "<abcdef>", "<***>"),
            (&["abab"], "ababab", "***"),
            (&["{\n key1\n}"], "a {\n key1\n} b {}", "a *** b {}"),
            (&["key1\r\nkey2"], "> key1\n> key2\n", "> ***\n> ***\n"),
        ];
        for (values, text, expected) in table {
            for size in 1..=text.len() {
                let mut masker = Masker::new(mask(values));
                let pieces = text.as_bytes().chunks(size);
                let mut masked: Vec<u8> = pieces.flat_map(|piece| masker.push(piece)).collect();
                masked.extend(masker.finish());
                assert_eq!(String::from_utf8(masked).unwrap(), expected, "{size}");
            }
        }
    }

    #[test]
    fn only_the_possible_start_of_a_value_is_held_back() {
        let mut masker = Masker::new(mask(&["hunter2"]));
        assert_eq!(masker.push(b"a line\nhun"), b"a line\n");
        assert_eq!(masker.push(b"gry\n"), b"hungry\n");
    }

    #[test]
    fn a_value_is_found_across_the_unit_and_the_message() {
        let progress = Progress::new(1.0, 2.0, "open", "sesame now");
        let masked = mask(&["open sesame"]).progress(progress);
        assert_eq!(masked, Progress::new(1.0, 2.0, "***", "now"));
    }
}
