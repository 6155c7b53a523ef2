//! Formats text, and makes text from clients, jobs and servers safe to show in terminals and logs.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use std::fmt::Write as _;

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
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./=:,@".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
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
    let mut hex = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        // Writing to a String cannot fail.
        let _ = write!(hex, "{byte:02x}");
    }
    hex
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
    fn text_cannot_control_a_terminal() {
        let text = "\x1b[31mred\x07\t\u{9b}2J\u{202e}end\r\nö\u{7f}";
        assert_eq!(on_one_line(text), "[31mred 2Jend ö");
        assert_eq!(printable(text), "[31mred 2Jend\nö");
    }
}
