//! Formats JSON for reading. Unlike a parser, it keeps the order of the members and the digits of the numbers.

use serde::de::IgnoredAny;
use std::borrow::Cow;

/// The limit on the size of a formatted text. Indentation can multiply the size, and a page has a limit too.
const BYTES_MAX: usize = 768 << 10;

/// Returns JSON with one value on each line, and with letters in place of escapes such as `\u00fc`. Returns `None` if the text is
/// not JSON, or would become too large.
pub(super) fn formatted(json: &str) -> Option<String> {
    serde_json::from_str::<IgnoredAny>(json).ok()?;
    let mut text = String::new();
    let mut depth = 0;
    let mut previous = "";
    for token in tokens(json) {
        let has_opened = matches!(previous, "{" | "[");
        let is_closing = matches!(token, "}" | "]");
        depth = depth + usize::from(has_opened) - usize::from(is_closing);
        // An empty object or array stays on its line.
        if previous == "," || has_opened != is_closing {
            text.push('\n');
            text.push_str(&"  ".repeat(depth));
        } else if previous == ":" {
            text.push(' ');
        }
        text.push_str(unescaped(token).as_deref().unwrap_or(token));
        if text.len() > BYTES_MAX {
            return None;
        }
        previous = token;
    }
    Some(text)
}

/// Returns JSON without spaces, and with letters in place of escapes. Returns `None` if the text is not JSON.
pub(super) fn compact(json: &str) -> Option<String> {
    serde_json::from_str::<IgnoredAny>(json).ok()?;
    let texts = tokens(json).map(|token| unescaped(token).map_or(Cow::from(token), Cow::from));
    Some(texts.collect())
}

/// Returns a string without its escapes for letters, if it has any.
fn unescaped(token: &str) -> Option<String> {
    let escaped = Some(token).filter(|token| token.contains("\\u"))?;
    let letters: String = serde_json::from_str(escaped).ok()?;
    // The page would drop a control character, so its escape stays.
    let is_hidden = |letter: char| letter > '\u{1f}' && quorate_core::text::is_control(letter);
    serde_json::to_string(&letters)
        .ok()
        .filter(|_| !letters.contains(is_hidden))
}

/// Splits valid JSON into its strings, literals and punctuation.
fn tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        rest = rest.trim_start();
        let bytes = rest.as_bytes();
        let len = match *bytes.first()? {
            b'"' => {
                let mut at = 1;
                while *bytes.get(at)? != b'"' {
                    at += if bytes[at] == b'\\' { 2 } else { 1 };
                }
                at + 1
            }
            b'{' | b'}' | b'[' | b']' | b',' | b':' => 1,
            _ => rest
                .find([',', '}', ']', ' ', '\t', '\r', '\n'])
                .unwrap_or(rest.len()),
        };
        let (token, after) = rest.split_at(len);
        rest = after;
        Some(token)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatting_changes_only_spaces_and_escapes() {
        let json =
            r#" {"z":[1.10, 12345678901234567890123,{}],"a":{"M\u00fcller":"\\\",:{"},"e":[ ]}"#;
        let expected = r#"{
  "z": [
    1.10,
    12345678901234567890123,
    {}
  ],
  "a": {
    "Müller": "\\\",:{"
  },
  "e": []
}"#;
        assert_eq!(formatted(json).as_deref(), Some(expected));
        assert_eq!(compact(json), Some(expected.replace([' ', '\n'], "")));
        for same in ["7", r#""\ud800""#, r#""\u202e""#] {
            assert_eq!(formatted(same).as_deref(), Some(same));
        }
    }

    #[test]
    fn other_texts_and_deep_nesting_stay_as_they_are() {
        let deep = "[".repeat(10_000) + &"]".repeat(10_000);
        for text in ["", "}", "{\"a\":", "plain", &deep] {
            assert_eq!(formatted(text), None);
        }
    }
}
