//! Reads the file of requests.

use super::diff::excerpt;
use crate::cmd::scatter::ESCAPED;
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use percent_encoding::utf8_percent_encode;
use quorate_core::encoding::{BYTE_ORDER_MARK, decode};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::path::Path;

/// The limits of a file. It is kept in memory, so that no request is sent if a later one is invalid.
const FILE_BYTES_MAX: u64 = 64 << 20;
const REQUESTS_MAX: usize = 100_000;

const METHODS: [&str; 8] = [
    "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "QUERY",
];
/// Headers that belong to a connection, or that would compress one of the responses.
const RESERVED_HEADERS: [&str; 5] = [
    "accept-encoding",
    "connection",
    "content-length",
    "host",
    "transfer-encoding",
];

/// A line of the file.
#[derive(Debug, Default)]
pub(super) struct Request {
    /// The number of the line, from 1.
    pub(super) line: usize,
    /// The request in a report. It has no headers, because they can contain credentials.
    pub(super) shown: String,
    pub(super) method: Option<Method>,
    /// Empty if the line has no path.
    pub(super) path: String,
    /// The query string, without the question mark.
    pub(super) query: String,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

/// A request that is written as a JSON object.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Described {
    method: String,
    path: String,
    headers: BTreeMap<String, String>,
    body: Option<Box<RawValue>>,
}

/// Reads a file or stdin. Each request gets `headers`, unless it has its own with the same names.
pub(super) fn read(
    file: Option<&Path>,
    headers: &HeaderMap,
    output: Output,
) -> Outcome<Vec<Request>> {
    if file.is_none() && io::stdin().is_terminal() {
        output.note("reading requests from the terminal; end them with Ctrl-D");
    }
    let text = match file {
        Some(path) => File::open(path).and_then(read_text),
        None => read_text(io::stdin()),
    };
    let name = file.unwrap_or(Path::new("stdin"));
    let text = text.map_err(|error| Failure::file(name, error))?;
    let mut requests = Vec::new();
    for (line, text) in (1..).zip(text.lines()) {
        // Concatenated files can contain several marks.
        let text = text.trim_start_matches(BYTE_ORDER_MARK).trim();
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        if requests.len() == REQUESTS_MAX {
            let problem = format!("there are more than {REQUESTS_MAX} requests: divide the file");
            return Err(invalid(line, &problem));
        }
        let request = parse(text, headers.clone()).map_err(|problem| invalid(line, &problem))?;
        requests.push(Request { line, ..request });
    }
    if requests.is_empty() {
        return Err(Failure::usage(format!(
            "{} has no requests: write one on each line, such as GET /search?q=raft",
            name.display()
        )));
    }
    Ok(requests)
}

/// Returns the failure for a line that cannot be sent.
pub(super) fn invalid(line: usize, problem: &str) -> Failure {
    Failure::usage(format!("line {line}: {problem}\nNo request was sent."))
}

fn read_text(reader: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    reader.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let problem = format!("it has more than {} MiB: divide it", FILE_BYTES_MAX >> 20);
        return Err(io::Error::other(problem));
    }
    decode(&bytes)
}

/// Reads `METHOD /path?query BODY`, of which each part is optional, or a JSON object with these parts.
pub(super) fn parse(text: &str, headers: HeaderMap) -> Result<Request, String> {
    if is_described(text) {
        return parse_described(text, headers);
    }
    let (method, rest) = first_word(text, char::is_alphabetic);
    let (target, body) = first_word(rest, |first| matches!(first, '/' | '?'));
    if target.is_empty() && (body.starts_with("http://") || body.starts_with("https://")) {
        return Err("write only the path and the query; --against names the server".to_owned());
    }
    let is_json = !body.is_empty() && !headers.contains_key(CONTENT_TYPE);
    let request = assemble(method, target, headers, body)?;
    if is_json && let Err(error) = serde_json::from_str::<&RawValue>(body) {
        return Err(format!(
            "the body is not JSON ({error}): write METHOD /path?query BODY on one line, with %20 for a space in the \
             query, or set Content-Type for another kind of body"
        ));
    }
    Ok(request)
}

/// Splits off the first word if it begins with such a character.
fn first_word(text: &str, begins: fn(char) -> bool) -> (&str, &str) {
    if !text.starts_with(begins) {
        return ("", text);
    }
    let (word, rest) = text.split_once([' ', '\t']).unwrap_or((text, ""));
    (word, rest.trim_start())
}

/// Whether a line describes a request in JSON, and is not just a body.
fn is_described(text: &str) -> bool {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(text).unwrap_or_default();
    let is_part = |name: &String| matches!(name.as_str(), "method" | "headers" | "body");
    members.contains_key("path") || (!members.is_empty() && members.keys().all(is_part))
}

fn parse_described(text: &str, mut headers: HeaderMap) -> Result<Request, String> {
    let described: Described = serde_json::from_str(text)
        .map_err(|error| format!("{error}; if the line is a body, write POST before it"))?;
    for (name, value) in &described.headers {
        let (name, value) = header(name, value)?;
        headers.insert(name, value);
    }
    let json = described.body.as_deref().map_or("", RawValue::get);
    // A string is the text of the body, so that a body need not be JSON.
    let body = serde_json::from_str::<String>(json).unwrap_or_else(|_| json.to_owned());
    assemble(&described.method, &described.path, headers, &body)
}

fn assemble(
    method: &str,
    target: &str,
    mut headers: HeaderMap,
    body: &str,
) -> Result<Request, String> {
    let known = METHODS.iter().find(|it| it.eq_ignore_ascii_case(method));
    if known.is_none() && !method.is_empty() {
        return Err(format!(
            "{} is neither a method nor a path: write a request such as GET /search?q=raft",
            excerpt(method.as_bytes())
        ));
    }
    if !target.is_empty() && !target.starts_with(['/', '?']) {
        return Err("the path must begin with / or ?".to_owned());
    }
    if !body.is_empty() {
        let json = HeaderValue::from_static("application/json");
        headers.entry(CONTENT_TYPE).or_insert(json);
    }
    let escaped = utf8_percent_encode(target, ESCAPED).to_string();
    let (path, query) = escaped.split_once('?').unwrap_or((escaped.as_str(), ""));
    Ok(Request {
        shown: excerpt(format!("{method} {target} {body}").trim().as_bytes()),
        method: known.and_then(|name| name.parse().ok()),
        path: path.to_owned(),
        query: query.to_owned(),
        headers,
        body: Bytes::copy_from_slice(body.as_bytes()),
        ..Request::default()
    })
}

/// Parses `NAME: VALUE`.
pub(super) fn header_option(text: &str) -> Result<(HeaderName, HeaderValue), String> {
    let (name, value) = text.split_once(':').ok_or("write it as 'NAME: VALUE'")?;
    header(name, value)
}

fn header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), String> {
    let (Ok(name), Ok(value)) = (
        name.parse::<HeaderName>(),
        value.trim().parse::<HeaderValue>(),
    ) else {
        return Err(format!("the header {name:?} has an invalid name or value"));
    };
    if RESERVED_HEADERS.contains(&name.as_str()) {
        return Err(format!("the header {name} cannot be set: leave it out"));
    }
    Ok((name, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_of_a_request_is_optional() {
        for (line, expected) in [
            ("get /a?b=1", "GET|/a|b=1|"),
            ("/ä?p>1%20", "|/%C3%A4|p%3E1%20|"),
            ("POST\t/a  [1, 2]", "POST|/a||[1, 2]"),
            ("?q", "||q|"),
            ("{}", "|||{}"),
            (r#"{"q":1,"body":2}"#, r#"|||{"q":1,"body":2}"#),
            (r#"POST {"path":1}"#, r#"POST|||{"path":1}"#),
            (r#"{"path":"/a?b c","body":[1e400]}"#, "|/a|b%20c|[1e400]"),
            (r#"{"method":"PUT","body":"a=1"}"#, "PUT|||a=1"),
        ] {
            let it = parse(line, HeaderMap::new()).unwrap();
            let method = it.method.as_ref().map_or("", Method::as_str);
            let body = String::from_utf8_lossy(&it.body);
            assert_eq!(
                format!("{method}|{}|{}|{body}", it.path, it.query),
                expected
            );
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (line, expected) in [
            ("GTE /a", "neither a method nor a path"),
            ("GET /a?q=two words", "%20"),
            ("{", "not JSON"),
            (r#"{"path":"a"}"#, "must begin with /"),
            (r#"{"path":"/a","bdy":1}"#, "bdy"),
            (r#"{"headers":{"a":"b\nc"}}"#, "invalid name or value"),
            (r#"{"headers":{"Content-Length":"1"}}"#, "cannot be set"),
        ] {
            let problem = parse(line, HeaderMap::new()).unwrap_err();
            assert!(problem.contains(expected), "{line}: {problem}");
        }
    }
}
