//! Whole payloads and results.

use super::text::size;
use quorate_core::text::on_one_line;
use serde::de::IgnoredAny;

/// A longer value gets its own lines below the fields of its job.
const FIELD_CHARS_MAX: usize = 100;
/// Deeper JSON is not indented further, so that the text grows in proportion to the value.
const LEVELS_MAX: usize = 16;

/// Returns the text of a value, or the size of one that is no text.
pub(super) fn whole(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => format!("{} of binary data", size(bytes.len() as u64)),
    }
}

/// Returns [`whole`] with the `\uXXXX` escapes of JSON decoded, so that a search for the text finds it. Control characters, quotes
/// and backslashes keep their escapes.
pub(super) fn unescaped(bytes: &[u8]) -> String {
    let text = whole(bytes);
    if !text.contains("\\u") || serde_json::from_str::<IgnoredAny>(&text).is_err() {
        return text;
    }
    let mut plain = String::with_capacity(text.len());
    let mut rest = text.as_str();
    while let Some(start) = rest.find('\\') {
        plain += &rest[..start];
        rest = &rest[start..];
        // In valid JSON, an ASCII character follows each backslash.
        let (decoded, length) = decoded_escape(rest).unwrap_or_else(|| (rest[..2].to_owned(), 2));
        plain += &decoded;
        rest = &rest[length..];
    }
    plain + rest
}

/// Decodes the escape or the surrogate pair with which `text` begins. Returns its character, if that is printable, and the length of
/// the escape in bytes.
fn decoded_escape(text: &str) -> Option<(String, usize)> {
    let unit = |start: usize| {
        u16::from_str_radix(text.get(start..start + 6)?.strip_prefix("\\u")?, 16).ok()
    };
    let decoded = char::decode_utf16([unit(0)?].into_iter().chain(unit(6)))
        .next()?
        .ok()?;
    let plain = decoded.to_string();
    let is_printable = on_one_line(&plain) == plain && !matches!(decoded, '"' | '\\');
    is_printable.then_some((plain, 6 * decoded.len_utf16()))
}

/// Whether a value fits next to its name.
pub(super) fn is_short(text: &str) -> bool {
    !text.trim_end().contains('\n') && text.chars().count() <= FIELD_CHARS_MAX
}

/// Puts each member of JSON on its own line, and returns other text as it is. Parsing and printing would change large numbers and
/// the order of the members.
pub(super) fn formatted(text: &str) -> String {
    if serde_json::from_str::<IgnoredAny>(text).is_err() {
        return text.to_owned();
    }
    let new_line = |level: usize| format!("\n{}", "  ".repeat(level.min(LEVELS_MAX)));
    let mut lines = String::new();
    let mut level = 0;
    let mut is_in_string = false;
    let mut chars = text.chars().peekable();
    while let Some(next) = chars.next() {
        match next {
            '"' => {
                is_in_string = !is_in_string;
                lines.push(next);
            }
            '\\' => lines.extend([Some(next), chars.next()].into_iter().flatten()),
            _ if is_in_string => lines.push(next),
            '{' | '[' => {
                lines.push(next);
                if let Some(end) = chars.next_if(|end| matches!(end, '}' | ']')) {
                    lines.push(end);
                } else {
                    level += 1;
                    lines += &new_line(level);
                }
            }
            '}' | ']' => {
                level -= 1;
                lines += &format!("{}{next}", new_line(level));
            }
            ',' => lines += &format!(",{}", new_line(level)),
            ':' => lines += ": ",
            _ if next.is_whitespace() => {}
            _ => lines.push(next),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_printable_escapes_of_json_are_decoded() {
        assert_eq!(
            unescaped(br#"["M\u00fc\u00DFler \ud83d\ude00"]"#),
            r#"["Müßler 😀"]"#
        );
        for same in [r#""\u001b\u000a\u202e\u0022\\u00fc\n""#, r"C:\u00fc\"] {
            assert_eq!(unescaped(same.as_bytes()), same);
        }
    }

    #[test]
    fn formatting_changes_only_the_white_space_between_tokens() {
        assert_eq!(
            formatted(r#"{"z":[123456789012345678901,{}], "a":"\", {\\"}"#),
            "{\n  \"z\": [\n    123456789012345678901,\n    {}\n  ],\n  \"a\": \"\\\", {\\\\\"\n}"
        );
        assert_eq!(formatted("a, b}"), "a, b}");
    }
}
