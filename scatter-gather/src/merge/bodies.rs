//! Joins the whole bodies of `concat`, so that the result is valid under its content type.
//!
//! JSON arrays become one array, and other JSON values become lines. CSV keeps one header. Where the type does not say how to join
//! the bodies, their bytes follow each other, and a warning names the option that decides it.

use super::kind::{self, Kind, is_number};
use super::response::Node;
use super::{Merged, json};
use crate::Warning;
use bytes::Bytes;
use quorate_core::text::media_type;
use serde_json::value::RawValue;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
const JSON_LINES: &str = "application/x-ndjson";

/// The body of a shard.
pub(super) struct Body {
    pub(super) content_type: Option<Box<str>>,
    pub(super) bytes: Bytes,
    /// Whether it comes from an inner node, and can thus consist of several bodies.
    pub(super) is_nested: bool,
}

/// The joined bodies.
pub(super) struct Joined {
    /// The bytes, with the content type of the leaves, which a parent compares with that of its other shards.
    pub(super) merged: Merged,
    /// The content type for the client, if that of the leaves is not true any more.
    pub(super) final_type: Option<&'static str>,
    pub(super) warning: Option<Warning>,
}

impl Joined {
    fn new(bodies: &[&Body], bytes: impl Into<Bytes>) -> Self {
        let content_type = bodies.first().and_then(|body| body.content_type.clone());
        Self {
            merged: Merged {
                content_type,
                body: bytes.into(),
            },
            final_type: None,
            warning: None,
        }
    }

    fn warn(mut self, detail: impl Into<String>) -> Self {
        self.warning = Some(Warning::new("joined_bodies", detail));
        self
    }
}

/// Joins the unchanged bytes, with a separator also next to an empty body.
pub(super) fn join_with(bodies: &[&Body], separator: &str) -> Joined {
    let parts: Vec<&[u8]> = bodies.iter().map(|body| &*body.bytes).collect();
    let mut joined = Joined::new(bodies, parts.join(separator.as_bytes()));
    let is_one = matches!(bodies, [body] if !body.is_nested);
    let bytes = &joined.merged.body;
    if has_json(bodies) && !is_one && json::value(None, bytes).is_none() {
        let mut lines = bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        let has_lines = lines.all(|line| line.is_empty() || json::value(None, line).is_some());
        joined.final_type = Some(if has_lines {
            JSON_LINES
        } else {
            "text/plain; charset=utf-8"
        });
    }
    joined
}

/// Joins the bodies by their content type. `header` is the option of `concat`.
pub(super) fn join(bodies: &[&Body], header: Option<bool>) -> Joined {
    let filled = bodies.iter().filter(|body| !body.bytes.is_empty());
    let filled: Vec<&Body> = filled.copied().collect();
    let is_one = match filled[..] {
        [] => true,
        [body] => !body.is_nested || !has_json(&filled) || is_one_value(body),
        _ => false,
    };
    if is_one {
        return verbatim(bodies);
    }
    if let Some(array) = join_arrays(&filled) {
        return Joined::new(bodies, array);
    }
    if has_json(&filled) {
        return join_documents(&filled);
    }
    let content_type = filled[0].content_type.as_deref().unwrap_or_default();
    let media_type = media_type(content_type);
    let is_utf16 = matches!(*filled[0].bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    match &*media_type {
        _ if is_utf16 => cannot_join(bodies, "UTF-16"),
        "text/csv" | "application/csv" | "text/tab-separated-values" => {
            let is_absent = content_type.to_ascii_lowercase().contains("header=absent");
            let has_names = looks_like_header(first_line(&filled[0].bytes));
            let guess = Some(!is_absent).filter(|_| is_absent || has_names);
            join_lines(&filled, header.or(guess))
        }
        _ if header == Some(true) => join_lines(&filled, header),
        lines if ["ndjson", "jsonl"].iter().any(|name| lines.contains(name)) => {
            join_lines(&filled, Some(false))
        }
        "text/plain" => join_texts(&filled, header),
        "" | "application/octet-stream" => verbatim(bodies),
        other => cannot_join(bodies, other),
    }
}

fn verbatim(bodies: &[&Body]) -> Joined {
    let parts: Vec<&[u8]> = bodies.iter().map(|body| &*body.bytes).collect();
    Joined::new(bodies, parts.concat())
}

fn cannot_join(bodies: &[&Body], format: &str) -> Joined {
    let format: String = format.chars().take(80).collect();
    verbatim(bodies).warn(format!(
        r#"the result is several bodies in {format}, one after the other: use a merge container to get one document, or add "separator":"" to concat to confirm it"#
    ))
}

fn has_json(bodies: &[&Body]) -> bool {
    let mut types = bodies.iter().flat_map(|body| body.content_type.as_deref());
    types.any(json::is_json)
}

fn is_one_value(body: &Body) -> bool {
    json::value(body.content_type.as_deref(), &body.bytes).is_some()
}

/// Returns one array, if all bodies are arrays. Go writes an empty one as `null`.
fn join_arrays(bodies: &[&Body]) -> Option<String> {
    let mut arrays = Vec::new();
    for body in bodies {
        if body.is_nested && has_json(&[body]) {
            // A node of version 0.1.2 sends its arrays one after the other.
            let reader = serde_json::Deserializer::from_str(json::text(&body.bytes).ok()?);
            for value in reader.into_iter::<&RawValue>() {
                arrays.push(Some(value.ok()?.get()).filter(|text| is_array_or_null(text))?);
            }
        } else {
            let text = json::text(&body.bytes).ok();
            text.filter(|text| is_array_or_null(text))?;
            arrays.push(json::value(body.content_type.as_deref(), &body.bytes)?.get());
        }
    }
    arrays.retain(|text| *text != "null");
    if arrays.is_empty() {
        return Some("null".to_owned());
    }
    let insides = arrays.iter().map(|text| text[1..text.len() - 1].trim());
    let insides: Vec<&str> = insides.filter(|text| !text.is_empty()).collect();
    Some(format!("[{}]", insides.join(",")))
}

fn is_array_or_null(text: &str) -> bool {
    matches!(Kind::of(text), Kind::Array | Kind::Null)
}

/// Puts each JSON document on a line.
fn join_documents(bodies: &[&Body]) -> Joined {
    let mut bytes = Vec::new();
    for body in bodies {
        let text = without_mark(&body.bytes).trim_ascii();
        if text.contains(&b'\n') && is_one_value(body) {
            // A string cannot contain a line break, so each one is white space.
            bytes.extend(text.iter().filter(|byte| !matches!(byte, b'\r' | b'\n')));
        } else {
            bytes.extend_from_slice(text);
        }
        bytes.push(b'\n');
    }
    let mut joined = Joined::new(bodies, bytes);
    joined.final_type = Some(JSON_LINES);
    let first = Node::new(json::text(&bodies[0].bytes).unwrap_or_default());
    let arrays = kind::places_of(&first, Kind::Array);
    let remedy = match arrays.first() {
        Some(array) => format!(r#"name their array, as in {{"concat":{{"pointer":{array}}}}}"#),
        None => "use another merger".to_owned(),
    };
    joined.warn(format!(
        r#"not all answers are arrays, so the result has one on each line: {remedy}, or add "separator":"\n" to confirm it"#
    ))
}

/// Joins bodies of the type `text/plain`, which some servers also give to JSON lines and CSV.
fn join_texts(bodies: &[&Body], header: Option<bool>) -> Joined {
    if bodies
        .iter()
        .all(|body| is_json_line(first_line(&body.bytes)))
    {
        return join_lines(bodies, Some(false));
    }
    let first = first_line(&bodies[0].bytes);
    let is_csv = first.ends_with(b"\r\n") && first.contains(&b',') && looks_like_header(first);
    if is_csv && bodies.iter().all(|body| first_line(&body.bytes) == first) {
        return join_lines(bodies, header.or(Some(true)));
    }
    if bodies
        .iter()
        .rev()
        .skip(1)
        .all(|body| ends_line(&body.bytes))
    {
        return join_lines(bodies, header);
    }
    verbatim(bodies).warn(
        r#"a text ends without a line break, so the next one continues its last line: add "separator":"\n" to concat, or "separator":"" to confirm it"#,
    )
}

fn is_json_line(line: &[u8]) -> bool {
    matches!(line, [b'{' | b'[', ..]) && json::value(None, line).is_some()
}

/// Joins the lines of texts. `header` says whether each starts with one, if that is known.
fn join_lines(bodies: &[&Body], header: Option<bool>) -> Joined {
    let first = first_line(&bodies[0].bytes);
    let line_break = if first.ends_with(b"\r\n") {
        "\r\n"
    } else {
        "\n"
    };
    let mut bytes = bodies[0].bytes.to_vec();
    let mut all_repeat = true;
    for body in &bodies[1..] {
        let mut text = without_mark(&body.bytes);
        let line = first_line(text);
        let repeats = line.trim_ascii_end() == first.trim_ascii_end();
        all_repeat &= repeats;
        if repeats && header == Some(true) {
            text = &text[line.len()..];
        }
        if !text.is_empty() && !ends_line(&bytes) {
            bytes.extend_from_slice(line_break.as_bytes());
        }
        bytes.extend_from_slice(text);
    }
    let joined = Joined::new(bodies, bytes);
    let has_rows = |body: &&Body| first_line(&body.bytes) != without_mark(&body.bytes);
    match header {
        Some(true) if !all_repeat => joined.warn(
            r#"the bodies start with different lines, which all stay: let the leaves send the same columns, or add "header":false to concat if they send no header"#,
        ),
        None if all_repeat && bodies.iter().any(has_rows) => joined.warn(
            r#"all bodies start with the same line, which the result repeats: add "header":true to concat to keep it once, or "header":false to confirm it"#,
        ),
        _ => joined,
    }
}

/// Whether a line of CSV has only names. Numbers and empty fields are typical of a row.
fn looks_like_header(line: &[u8]) -> bool {
    let line = String::from_utf8_lossy(line);
    let mut fields = line.split([',', ';', '\t']);
    fields.all(|field| {
        let field = field.trim().trim_matches('"');
        !field.is_empty() && !is_number(field)
    })
}

/// Returns the first line with its line break.
fn first_line(text: &[u8]) -> &[u8] {
    let mut lines = without_mark(text).split_inclusive(|byte| *byte == b'\n');
    lines.next().unwrap_or_default()
}

fn ends_line(text: &[u8]) -> bool {
    text.ends_with(b"\n")
}

fn without_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)
}
