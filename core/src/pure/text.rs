//! Formats text, and makes text from clients, jobs and servers safe to show in terminals and logs.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use bytesize::{ByteSize, ParseOptions};

/// Whether a character controls the terminal, or changes the order in which it shows other characters.
pub fn is_control(c: char) -> bool {
    let is_direction = matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let is_line_end = matches!(c, '\u{2028}' | '\u{2029}');
    c.is_control() || is_direction || is_line_end
}

/// Returns the text on one line and without control characters, so that it cannot control a terminal or forge a line.
pub fn on_one_line(text: &str) -> String {
    let space = |c| if matches!(c, '\t' | '\n') { ' ' } else { c };
    text.chars()
        .map(space)
        .filter(|c| !is_control(*c))
        .collect()
}

/// Returns the text without control characters except line feeds.
pub fn printable(text: &str) -> String {
    let lines: Vec<String> = text.split('\n').map(on_one_line).collect();
    lines.join("\n")
}

/// Returns a word as a POSIX shell needs it.
pub fn shell_word(word: &str) -> String {
    let quoted = shlex::Quoter::new().allow_nul(true).quote(word);
    quoted.expect("only a NUL can be refused").into_owned()
}

/// Replaces the line ends CRLF and CR by LF.
pub fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// Returns the items of a list with commas, without the spaces around them and without empty ones.
pub fn list_items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|it| !it.is_empty())
}

/// Returns a `Content-Type` without its parameters, in lower case.
pub fn media_type(content_type: &str) -> String {
    let text = content_type.split(';').next();
    text.unwrap_or_default().trim().to_ascii_lowercase()
}

/// Returns a number with its noun, which gets an `s` unless the number is 1.
pub fn count(number: impl Into<u64>, noun: &str) -> String {
    let number = number.into();
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

/// Returns two lowercase hexadecimal digits for each byte.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Returns a number of bytes with a unit and at most one decimal: `512 B`, `1.5 KiB`, `8 GiB`.
pub fn size(bytes: u64) -> String {
    let text = ByteSize(bytes).display().iec().to_string();
    text.replace(".0 ", " ")
}

/// Parses a number of bytes: `4096`, `64KiB`, `1.5GiB`, `10 MB`.
///
/// # Errors
/// The text is no size, is ambiguous like `1G` and `1.500`, or is too large.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let invalid = || format!("{text:?} is not a size; write it as 4096, 64KiB, 1.5GiB or 10MB");
    let without_unit = text.trim().trim_end_matches(['B', 'b', ' ']);
    if !without_unit.ends_with(char::is_alphabetic) {
        // The library would drop the fraction of a byte.
        return without_unit.parse().map_err(|_| invalid());
    }
    let parser = ParseOptions::default().reject_short_units();
    match parser.parse(text.strip_prefix('+').unwrap_or(text)) {
        // The library saturates.
        Ok(ByteSize(u64::MAX)) => Err("the number is too large".to_owned()),
        Ok(ByteSize(bytes)) => Ok(bytes),
        Err(_) => Err(invalid()),
    }
}

/// Returns milliseconds with at most two units, rounded down and as an option accepts them: `7ms`, `1.2s`, `59s`, `6m26s`, `2h`.
/// The script of the dashboard, `core/assets/live.js`, has the same rules.
pub fn duration(ms: u64) -> String {
    let seconds = ms / 1_000;
    let (large, large_unit, small, small_unit) = match seconds {
        0 => return format!("{ms}ms"),
        1..10 => return format!("{}s", (ms / 100) as f64 / 10.0),
        10..60 => return format!("{seconds}s"),
        60..3_600 => (seconds / 60, 'm', seconds % 60, 's'),
        3_600..86_400 => (seconds / 3_600, 'h', seconds / 60 % 60, 'm'),
        _ => (seconds / 86_400, 'd', seconds / 3_600 % 24, 'h'),
    };
    if small == 0 {
        format!("{large}{large_unit}")
    } else {
        format!("{large}{large_unit}{small:02}{small_unit}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_noun_is_singular_only_after_1() {
        let counts = [0_u32, 1, 2].map(|number| count(number, "job"));
        assert_eq!(counts, ["0 jobs", "1 job", "2 jobs"]);
    }

    #[test]
    fn sizes_and_durations_are_short() {
        let sizes = [0, 1_023, 1_536, (1 << 20) - 1, 8 << 30].map(size);
        assert_eq!(sizes, ["0 B", "1023 B", "1.5 KiB", "1 MiB", "8 GiB"]);
        let short = [0, 7, 1_000, 1_250, 59_999].map(duration);
        assert_eq!(short, ["0ms", "7ms", "1s", "1.2s", "59s"]);
        let long = [61_000, 300_000, 3_700_000, 7_200_000, 90_000_000].map(duration);
        assert_eq!(long, ["1m01s", "5m", "1h01m", "2h", "1d01h"]);
    }

    #[test]
    fn a_size_is_exact_or_refused() {
        for (text, bytes) in [
            ("7", 7),
            ("7B", 7),
            ("64KiB", 64 << 10),
            ("+3MiB", 3 << 20),
            ("1.5GiB", 3 << 29),
            ("1.5 GiB", 3 << 29),
            ("16777215TiB", 16_777_215 << 40),
            ("10MB", 10_000_000),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
        let too_large = ["16777216TiB", "18446744073709551616"];
        let ambiguous = ["1G", "1.500", "0.5B", "1,5GiB"];
        for text in [&["", "KiB", "-1", "1XiB"][..], &too_large, &ambiguous].concat() {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn text_cannot_control_a_terminal() {
        let text = "\x1b[31mred\x07\t\u{9b}2J\u{202e}end\r\nö\u{7f}";
        assert_eq!(on_one_line(text), "[31mred 2Jend ö");
        assert_eq!(printable(text), "[31mred 2Jend\nö");
    }
}
