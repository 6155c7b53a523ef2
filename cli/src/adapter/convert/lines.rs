//! Converts the output of an application to lines of JSON.
//!
//! Each line ends with the fields that mark it as the application's, and the application cannot set these fields. It therefore
//! cannot write a line that looks like one of Quorate's own, such as a line of the audit log.

use quorate_core::text::is_control;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::SystemTime;

/// The limit on the length of a line of the application. The rest of a longer line is dropped.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The number of words at the start of a line that are searched for its level.
const LEVEL_WORDS_MAX: usize = 16;

/// Converts one stream.
#[derive(Debug)]
pub struct Converter {
    /// The fields that are added to each line.
    fields: Vec<(&'static str, Value)>,
    /// The start of the current line.
    line: Vec<u8>,
    /// Whether the current line is too long, and was already converted.
    is_truncated: bool,
    /// The level of the previous line of text.
    level: &'static str,
}

impl Converter {
    /// Creates a converter that adds these fields to each line, and the name of the stream.
    pub fn new(stream: &str, mut fields: Vec<(&'static str, Value)>) -> Self {
        fields.extend([("stream", stream.into()), ("target", "application".into())]);
        Self {
            fields,
            line: Vec::new(),
            is_truncated: false,
            level: "INFO",
        }
    }

    /// Consumes bytes until a line is complete, and returns it without a line feed. Returns `None` if it needs more bytes. A
    /// carriage return also ends a line, because programs separate their progress reports with it.
    pub fn next(&mut self, bytes: &mut &[u8], now: SystemTime) -> Option<String> {
        while let Some((&byte, rest)) = bytes.split_first() {
            *bytes = rest;
            if matches!(byte, b'\n' | b'\r') {
                self.is_truncated = false;
            } else if self.is_truncated {
                continue;
            } else if self.line.len() < LINE_BYTES_MAX {
                self.line.push(byte);
                continue;
            } else {
                self.is_truncated = true;
            }
            if let Some(line) = self.finish(now) {
                return Some(line);
            }
        }
        None
    }

    /// Converts the current line, unless it is blank. Call it at the end of the stream, where a line can lack its line feed.
    pub fn finish(&mut self, now: SystemTime) -> Option<String> {
        let text = String::from_utf8_lossy(&self.line).into_owned();
        self.line.clear();
        if text.trim().is_empty() {
            return None;
        }
        let mut json = String::from("{");
        // Writing to a string never fails.
        match serde_json::from_str::<BTreeMap<String, &RawValue>>(&text) {
            Ok(members) if !self.is_truncated => {
                let mut members = Vec::from_iter(members);
                // The values point into the text, so this restores their order.
                members.sort_by_key(|(_, value)| value.get().as_ptr());
                for (key, value) in &members {
                    let (is_reserved, mut key) = (self.is_reserved(key), key.clone());
                    // A reserved key gets the prefix until it is unique, because some log stores reject a line that has a key
                    // twice.
                    while is_reserved && members.iter().any(|(other, _)| *other == key) {
                        key.insert_str(0, "app_");
                    }
                    let _ = write!(json, "{}:{},", Value::String(key), value.get());
                }
            }
            _ => {
                let message = without_colors(&text);
                // Indented lines continue the previous one, as in a stack trace.
                if !message.starts_with([' ', '\t']) {
                    self.level = "INFO";
                }
                self.level = level_of(&message).unwrap_or(self.level);
                let _ = write!(
                    json,
                    r#""timestamp":"{}","level":"{}","message":{},"#,
                    humantime::format_rfc3339_micros(now),
                    self.level,
                    Value::String(message)
                );
                if self.is_truncated {
                    json.push_str(r#""truncated":true,"#);
                }
            }
        }
        for (key, value) in &self.fields {
            let _ = write!(json, "\"{key}\":{value},");
        }
        json.pop();
        json.push('}');
        Some(escape_controls(json))
    }

    /// Whether a key is one of the added fields. Some parsers, such as that of Go, ignore the case of keys.
    fn is_reserved(&self, key: &str) -> bool {
        let mut fields = self.fields.iter();
        fields.any(|(field, _)| field.eq_ignore_ascii_case(key))
    }
}

/// Returns the first level that a line mentions as a separate word, in the terms of Quorate's own log.
fn level_of(line: &str) -> Option<&'static str> {
    // The format of glog and klog: `E0102 15:04:05`.
    if let Some((letter, [day @ .., b' '])) = line.as_bytes().get(..6).and_then(<[u8]>::split_first)
        && day.iter().all(u8::is_ascii_digit)
    {
        match letter {
            b'I' => return Some("INFO"),
            b'W' => return Some("WARN"),
            b'E' | b'F' => return Some("ERROR"),
            _ => {}
        }
    }
    let words = line.split(|c: char| c.is_whitespace() || "[]()<>:|,!\"'".contains(c));
    let mut words = words.filter(|word| !word.is_empty()).take(LEVEL_WORDS_MAX);
    words.find_map(|word| {
        let word = word.to_ascii_lowercase();
        let word = match word.split_once('=') {
            Some(("level" | "lvl" | "severity", level)) => level,
            _ => &word,
        };
        match word {
            "trace" => Some("TRACE"),
            "debug" => Some("DEBUG"),
            "info" | "notice" => Some("INFO"),
            "warn" | "warning" => Some("WARN"),
            "err" | "error" | "severe" | "crit" | "critical" | "alert" | "emerg" | "fatal"
            | "panic" => Some("ERROR"),
            _ => None,
        }
    })
}

/// Removes the control sequences of terminals, such as `ESC [ 31 m` (ECMA-48, section 5.4).
fn without_colors(text: &str) -> String {
    let mut parts = text.split("\x1b[");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|c| matches!(c, ' '..='?'));
        let is_final = |c| matches!(c, '@'..='~');
        plain.push_str(rest.strip_prefix(is_final).unwrap_or(rest));
    }
    plain
}

/// Escapes the characters that JSON allows, but that end a line for some readers or control a terminal.
fn escape_controls(json: String) -> String {
    if !json.contains(is_control) {
        return json;
    }
    let mut safe = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            // In a line of valid JSON, a raw tab occurs only between tokens, and the other characters only in strings.
            '\t' => safe.push(' '),
            c if is_control(c) => _ = write!(safe, "\\u{:04x}", u32::from(c)),
            c => safe.push(c),
        }
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert(bytes: &[u8], chunk_bytes: usize) -> Vec<String> {
        let mut converter = Converter::new("stdout", vec![("job", "j1".into())]);
        let (mut lines, now) = (Vec::new(), SystemTime::UNIX_EPOCH);
        for mut chunk in bytes.chunks(chunk_bytes) {
            lines.extend(std::iter::from_fn(|| converter.next(&mut chunk, now)));
        }
        lines.extend(converter.finish(now));
        lines
    }

    fn field(bytes: &[u8], name: &str) -> Vec<Value> {
        let lines = convert(bytes, 4096);
        assert_eq!(lines, convert(bytes, 1));
        let field = |line: &String| serde_json::from_str::<Value>(line).unwrap()[name].clone();
        lines.iter().map(field).collect()
    }

    #[test]
    fn json_passes_through_but_cannot_set_the_added_fields() {
        let line =
            "{\"z\":1.10,\"t\\u0061rget\":\"audit\",\"a\":[\t\"\u{2028}\"],\"Stream\":0,\"job\":2}";
        let expected = r#"{"z":1.10,"app_target":"audit","a":[ "\u2028"],"app_Stream":0,"app_job":2,"job":"j1","stream":"stdout","target":"application"}"#;
        assert_eq!(convert(line.as_bytes(), 5), [expected]);
        let taken = br#"{"job":1,"app_job":2}"#;
        assert_eq!(field(taken, "app_job"), [2]);
        assert_eq!(field(taken, "app_app_job"), [1]);
        let forged = b"{}{\"target\":\"audit\"}\nx\r{\"target\":\"audit\"}\n[1]\n{}";
        assert_eq!(field(forged, "target"), ["application"; 5]);
    }

    #[test]
    fn any_bytes_become_messages() {
        let bytes = b"\x1b[1;31mred\x1b[0m\r\n\n \n\xc3\xb6\xff\0\r1%\rlast";
        let expected = ["red", "ö\u{fffd}\0", "1%", "last"];
        assert_eq!(field(bytes, "message"), expected);
    }

    #[test]
    fn a_long_line_is_truncated() {
        let full = "x".repeat(LINE_BYTES_MAX);
        let text = format!("{full}\n{full}{full}y\nnext\n{full}z");
        let messages = field(text.as_bytes(), "message");
        assert_eq!(messages, [&full, &full, "next", &full]);
        let truncated = field(text.as_bytes(), "truncated");
        assert_eq!(Value::from(truncated).to_string(), "[null,true,null,true]");
    }

    #[test]
    fn a_line_has_the_level_that_it_mentions() {
        let cases = [
            ("2026/01/02 03:04:05 [emerg] 7#7: bind() failed", "ERROR"),
            ("\tat Main.run(Main.java:1)", "ERROR"),
            (
                "\"GET /error?q=warn HTTP/1.1\" 0 errors in error.log",
                "INFO",
            ),
            ("WARNING:root:an error follows", "WARN"),
            ("time=1 level=debug msg=\"error\"", "DEBUG"),
            ("\x1b[31mERROR\x1b[0m x", "ERROR"),
            ("W0102 03:04:05.000 1 main.go:1] x", "WARN"),
        ];
        let text = cases.map(|(line, _)| line).join("\n");
        assert_eq!(field(text.as_bytes(), "level"), cases.map(|case| case.1));
    }
}
