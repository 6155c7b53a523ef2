//! Finds a text in payloads, however their producer has written the JSON.

use serde_json::Value;

/// A text to search for, in lower case.
pub(super) struct PayloadText {
    text: String,
    /// The text without the spaces around the punctuation of JSON, if it has any such punctuation.
    compact: Option<String>,
}

impl PayloadText {
    pub(super) fn new(text: &str) -> Self {
        let text = text.to_lowercase();
        Self {
            compact: text.contains([':', ',']).then(|| compact(&text)),
            text,
        }
    }

    /// Whether a payload contains the text as it is, or in another case, or with other escapes or spaces.
    pub(super) fn is_in(&self, payload: &[u8]) -> bool {
        let written = String::from_utf8_lossy(payload);
        if self.matches(&written) {
            return true;
        }
        // Python writes `ü` as `\u00fc`, and PHP writes `/` as `\/`.
        written.contains('\\') && self.matches(&unescape(&written))
    }

    fn matches(&self, payload: &str) -> bool {
        let payload = payload.to_lowercase();
        let matches_compact = |text: &String| compact(&payload).contains(text);
        payload.contains(&self.text) || self.compact.as_ref().is_some_and(matches_compact)
    }
}

/// Removes the white space next to the punctuation of JSON.
fn compact(text: &str) -> String {
    let is_punctuation = |c: char| matches!(c, ':' | ',' | '{' | '}' | '[' | ']');
    let mut compact = String::with_capacity(text.len());
    for word in text.split_whitespace() {
        if !(compact.is_empty()
            || compact.ends_with(is_punctuation)
            || word.starts_with(is_punctuation))
        {
            compact.push(' ');
        }
        compact.push_str(word);
    }
    compact
}

/// Replaces the escapes in the strings of a JSON text by their characters.
fn unescape(mut json: &str) -> String {
    let mut plain = String::with_capacity(json.len());
    while let Some(quote) = json.find('"') {
        plain.push_str(&json[..quote]);
        json = &json[quote..];
        let mut strings = serde_json::Deserializer::from_str(json).into_iter();
        let Some(Ok(Value::String(string))) = strings.next() else {
            break;
        };
        plain.extend(["\"", &string, "\""]);
        json = &json[strings.byte_offset()..];
    }
    plain + json
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_found_in_the_json_of_any_producer() {
        for (text, payload, is_found) in [
            ("A-7", &br#"{"order":"A-7"}"#[..], true),
            ("a-7", br#"{"order":"A-7"}"#, true),
            ("A-8", br#"{"order":"A-7"}"#, false),
            (r#""order": "A-7""#, br#"{"order":"A-7"}"#, true),
            (r#""id":7,"#, b"{\n  \"id\" : 7,\n  \"n\": 1}", true),
            (r#""id":7,"#, br#"{"id": 71, "n": 1}"#, false),
            ("MÜLLER", br#"{"name": "M\u00fcller"}"#, true),
            ("😀", br#"["\ud83d\ude00"]"#, true),
            ("in/a.mov", br#"{"path":"in\/a.mov"}"#, true),
            (r"C:\films", br#"{"path":"C:\\films"}"#, true),
            ("Ada Lovelace", br#"{"name":"AdaLovelace"}"#, false),
            ("A-7", b"\xff\x00A-7\xfe", true),
            ("x", br#""unterminated \"#, false),
        ] {
            assert_eq!(PayloadText::new(text).is_in(payload), is_found, "{text}");
        }
    }
}
