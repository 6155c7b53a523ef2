//! Joins the whole bodies of `concat`, so that the result is valid under its content type.
//!
//! JSON arrays become one array, and other JSON values become lines. CSV keeps one header. Where the type does not say how to join
//! the bodies, their bytes follow each other, and a warning names the option that decides it.

use super::kind::{self, Kind};
use super::response::Node;
use super::{Merged, json, table};
use crate::Warning;
use bytes::Bytes;
use quorate_core::encoding::without_mark;
use quorate_core::text::media_type;

const JSON_LINES: &str = "application/x-ndjson";
const DIFFERENT_LINES: &str = r#"the bodies start with different lines, which all stay: let the leaves send the same columns, or add "header":false to concat if they send no header"#;
const REPEATED_LINE: &str = r#"all bodies start with the same line, which the result repeats: add "header":true to concat to keep it once, or "header":false to confirm it"#;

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
    let is_table = bodies.first().is_some_and(|body| is_table(body));
    let mut filled = bodies.to_vec();
    filled.retain(|body| !body.bytes.is_empty());
    if filled.len() > 1 && (is_table || header == Some(true)) {
        filled = without_blanks(&filled);
    }
    let is_one = match filled[..] {
        [] => true,
        [body] => !body.is_nested || !has_json(&filled) || is_one_value(body),
        _ => false,
    };
    if is_one {
        return verbatim(if filled.is_empty() { bodies } else { &filled });
    }
    if let Some(array) = join_arrays(&filled) {
        let joined = Joined::new(bodies, array);
        if has_json(&filled) {
            return joined;
        }
        // Go sends the same bytes for a whole array as for one row of JSON lines.
        let separator = if filled.iter().all(|body| ends_line(&body.bytes)) {
            ""
        } else {
            r"\n"
        };
        return joined.warn(format!(
            r#"the bodies are arrays that are not labeled as JSON, and the result is one array of their elements: add "pointer":"" to concat to confirm it, or "separator":"{separator}" if each is a row of JSON lines"#
        ));
    }
    if has_json(&filled) {
        return join_documents(&filled);
    }
    let content_type = filled[0].content_type.as_deref().unwrap_or_default();
    let media_type = media_type(content_type);
    let is_utf16 = matches!(*filled[0].bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    match &*media_type {
        _ if is_utf16 => cannot_join(bodies, "UTF-16"),
        _ if is_table => join_tables(&filled, header),
        _ if header == Some(true) => join_lines(&filled, header),
        lines if ["ndjson", "jsonl"].iter().any(|name| lines.contains(name)) => {
            join_lines(&filled, Some(false))
        }
        "text/plain" => join_texts(&filled, header),
        "" | "application/octet-stream" => verbatim(bodies),
        other => cannot_join(bodies, other),
    }
}

fn is_table(body: &Body) -> bool {
    let media_type = media_type(body.content_type.as_deref().unwrap_or_default());
    matches!(
        &*media_type,
        "text/csv" | "application/csv" | "text/tab-separated-values"
    )
}

/// Removes the bodies with only white space, which PostgREST sends for no rows. If all are such, the first stays.
fn without_blanks<'a>(bodies: &[&'a Body]) -> Vec<&'a Body> {
    let mut filled = bodies.to_vec();
    filled.retain(|body| !without_mark(&body.bytes).trim_ascii().is_empty());
    if filled.is_empty() {
        filled.extend(bodies.first());
    }
    filled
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
        let text = json::text(&body.bytes).ok();
        text.filter(|text| is_array_or_null(text))?;
        arrays.push(json::value(body.content_type.as_deref(), &body.bytes)?.get());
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

/// Joins CSV or TSV.
fn join_tables(bodies: &[&Body], header: Option<bool>) -> Joined {
    let declared = |body: &&Body| {
        body.content_type
            .as_deref()
            .and_then(table::declares_header)
    };
    let declared: Option<Vec<bool>> = bodies.iter().map(declared).collect();
    let header = header.or(declared.map(|declared| !declared.contains(&false)));
    let first = first_row(bodies[0]);
    if header.is_some() || !table::has_only_names(first) {
        return join_lines(bodies, header);
    }
    if !start_alike(bodies) {
        return join_lines(bodies, Some(false)).warn(DIFFERENT_LINES);
    }
    // A single word such as `ok` is as likely to be the data of each shard.
    if !table::has_several_fields(first) && !bodies.iter().any(|body| has_other_rows(body)) {
        return join_lines(bodies, Some(false)).warn(REPEATED_LINE);
    }
    join_below_guessed_header(bodies)
}

/// Joins bodies of the type `text/plain`, which some servers also give to JSON lines and CSV.
fn join_texts(bodies: &[&Body], header: Option<bool>) -> Joined {
    if bodies
        .iter()
        .all(|body| is_json_line(first_line(&body.bytes)))
    {
        return join_lines(bodies, Some(false));
    }
    let tables = without_blanks(bodies);
    let first = first_row(tables[0]);
    let is_csv = first.ends_with(b"\r\n") && first.contains(&b',') && table::has_only_names(first);
    if is_csv && header.is_none() && tables.len() > 1 && start_alike(&tables) {
        if !tables.iter().any(|body| has_other_rows(body)) {
            return join_lines(bodies, Some(false)).warn(REPEATED_LINE);
        }
        return join_below_guessed_header(&tables).warn(
            r#"all texts start with the same line, which looks like a header of CSV, so the result has it once: add "header":true to concat to confirm it, or "header":false to keep all lines"#,
        );
    }
    let mut continued = bodies.iter().rev().skip(1);
    if header.is_some() || continued.all(|body| ends_line(&body.bytes)) {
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
    let first = first_row(bodies[0]);
    let line_break = if first.ends_with(b"\r\n") {
        "\r\n"
    } else {
        "\n"
    };
    let mut bytes = bodies[0].bytes.to_vec();
    for body in &bodies[1..] {
        let mut text = without_mark(&body.bytes);
        if header == Some(true) && is_same_row(first_row(body), first) {
            text = &text[first_row(body).len()..];
        }
        if !text.is_empty() && !ends_line(&bytes) {
            bytes.extend_from_slice(line_break.as_bytes());
        }
        bytes.extend_from_slice(text);
    }
    let joined = Joined::new(bodies, bytes);
    let filled = without_blanks(bodies);
    let repeats = filled.len() > 1 && start_alike(&filled);
    match header {
        Some(true) if !start_alike(bodies) => joined.warn(DIFFERENT_LINES),
        None if repeats && filled.iter().any(|body| has_other_rows(body)) => {
            joined.warn(REPEATED_LINE)
        }
        _ => joined,
    }
}

/// Joins bodies that start alike, and keeps that row once.
fn join_below_guessed_header(bodies: &[&Body]) -> Joined {
    // An inner node whose leaves have only the header has not known that it is one, and has repeated it.
    let shorten = |body: &&Body| {
        let mut bytes = body.bytes.clone();
        if body.is_nested && !has_other_rows(body) {
            bytes = bytes.slice_ref(first_row(body));
        }
        Body {
            content_type: body.content_type.clone(),
            bytes,
            is_nested: body.is_nested,
        }
    };
    let shortened: Vec<Body> = bodies.iter().map(shorten).collect();
    let shortened: Vec<&Body> = shortened.iter().collect();
    join_lines(&shortened, Some(true))
}

fn start_alike(bodies: &[&Body]) -> bool {
    let first = first_row(bodies[0]);
    bodies
        .iter()
        .all(|body| is_same_row(first_row(body), first))
}

/// Whether a body has a row that differs from its first.
fn has_other_rows(body: &Body) -> bool {
    let first = first_row(body);
    let mut rest = without_mark(&body.bytes).trim_ascii_end();
    while !rest.is_empty() {
        let row = table::first_row(rest);
        if !is_same_row(row, first) {
            return true;
        }
        rest = &rest[row.len()..];
    }
    false
}

fn is_same_row(a: &[u8], b: &[u8]) -> bool {
    a.trim_ascii_end() == b.trim_ascii_end()
}

fn first_row(body: &Body) -> &[u8] {
    table::first_row(without_mark(&body.bytes))
}

/// Returns the first line with its line break.
fn first_line(text: &[u8]) -> &[u8] {
    let mut lines = without_mark(text).split_inclusive(|byte| *byte == b'\n');
    lines.next().unwrap_or_default()
}

fn ends_line(text: &[u8]) -> bool {
    text.ends_with(b"\n")
}
