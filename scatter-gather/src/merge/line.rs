//! The answers that a merge container receives over HTTP: one JSON line for each shard. If the definition asks for the body of
//! the client's request, a line with it comes first.
//!
//! ```text
//! {"request":true,"body":{"q":"shoes"}}
//! {"shard":"0","status":200,"body":{"value":1}}
//! {"shard":"1","status":200,"content_type":"text/plain","body_base64":"aGVsbG8="}
//! {"shard":"2","status":200,"content_type":"text/plain","body":41,"body_base64":"NDE="}
//! ```

use super::{RejectedAnswer, ShardAnswer, json};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;

/// An answer, or the body of the request, as a JSON line.
#[derive(Default, Serialize, Deserialize)]
struct Line<'a> {
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    request: bool,
    #[serde(borrow, default, skip_serializing_if = "Option::is_none")]
    shard: Option<Cow<'a, str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    status: Option<u16>,
    #[serde(borrow, default, skip_serializing_if = "Option::is_none")]
    content_type: Option<Cow<'a, str>>,
    #[serde(
        borrow,
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    body: Option<&'a RawValue>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    body_base64: Option<String>,
}

/// Reads a body that is present. `Option` alone would read the body `null` as an absent one.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

impl<'a> Line<'a> {
    /// Returns a line with only a body, which is in base64 unless it is JSON.
    fn with_body(content_type: Option<&'a str>, bytes: &'a [u8]) -> Self {
        // A body without a content type may be JSON or not.
        let text = json::text(bytes).ok();
        let text = text.filter(|_| content_type.is_none_or(json::is_json));
        let body = text.and_then(|text| serde_json::from_str::<&RawValue>(text).ok());
        Self {
            content_type: content_type.filter(|_| body.is_none()).map(Cow::Borrowed),
            body,
            body_base64: body.is_none().then(|| STANDARD.encode(bytes)),
            ..Self::default()
        }
    }

    fn encode(&self) -> Bytes {
        let mut text = serde_json::to_vec(self).expect("JSON can represent all fields of a line");
        // Line breaks in JSON are white space between tokens, so spaces can replace them.
        for byte in &mut text {
            if matches!(*byte, b'\n' | b'\r') {
                *byte = b' ';
            }
        }
        text.push(b'\n');
        text.into()
    }
}

/// Returns an answer as a JSON line.
pub(crate) fn line(answer: &ShardAnswer) -> Result<Bytes, RejectedAnswer> {
    let given = answer.content_type.as_deref();
    let mut line = Line {
        shard: Some(Cow::Borrowed(&*answer.shard)),
        status: Some(answer.status),
        ..Line::with_body(given, &answer.body)
    };
    if line.body.is_none() && !answer.is_no_content() {
        if given.is_some_and(json::is_json) {
            return Err(RejectedAnswer::malformed(
                "the content type of the answer is JSON but the body is not",
            ));
        }
        // Text that is JSON has both members, because a container may need its exact bytes.
        line.body = json::value(given, &answer.body);
    }
    Ok(line.encode())
}

/// Returns the body of the client's request as a JSON line.
pub(crate) fn request_line(content_type: Option<&str>, body: &[u8]) -> Bytes {
    let line = Line {
        request: true,
        ..Line::with_body(content_type, body)
    };
    line.encode()
}

/// The content of a line, or of the gRPC messages that correspond to one.
#[cfg(feature = "server")]
pub(crate) enum Entry {
    /// The body of the client's request.
    Request {
        content_type: Option<Box<str>>,
        body: Bytes,
    },
    /// The answer of a shard.
    Answer(ShardAnswer),
}

/// Reads a JSON line.
///
/// # Errors
/// The line is malformed. The error describes why.
#[cfg(feature = "server")]
pub(crate) fn read_line(line: &[u8], index: u32) -> Result<Entry, String> {
    let line: Line<'_> = serde_json::from_slice(line).map_err(|error| error.to_string())?;
    let (content_type, body) = match (line.body, line.body_base64) {
        (Some(json), None) => (
            Some("application/json".into()),
            Bytes::copy_from_slice(json.get().as_bytes()),
        ),
        (_, Some(text)) => (
            line.content_type.map(Into::into),
            STANDARD
                .decode(text)
                .map_err(|_| "body_base64 is not base64")?
                .into(),
        ),
        (None, None) => return Err("send body or body_base64".to_owned()),
    };
    if line.request {
        return Ok(Entry::Request { content_type, body });
    }
    Ok(Entry::Answer(ShardAnswer {
        shard: line.shard.ok_or("shard is missing")?.into(),
        index,
        status: line.status.ok_or("status is missing")?,
        content_type,
        body,
        nested: false,
    }))
}

#[cfg(all(test, feature = "server"))]
mod tests {
    use super::*;

    /// A merger in Rust gets the exact bytes and the content type of a line that has both members.
    #[test]
    fn json_as_text_is_read_unchanged() {
        let sent = ShardAnswer {
            content_type: Some("text/plain".into()),
            ..ShardAnswer::new(0, " 41\n")
        };
        let Ok(Entry::Answer(read)) = read_line(&line(&sent).unwrap(), 0) else {
            panic!("the line is no answer");
        };
        assert_eq!(
            (read.content_type, read.body),
            (sent.content_type, sent.body)
        );
    }

    /// The JSON value `null` is an answer like any other.
    #[test]
    fn null_is_a_body() {
        let text = concat!(r#"{"shard":"0","status":200,"body":null}"#, "\n");
        let Ok(Entry::Answer(answer)) = read_line(text.as_bytes(), 0) else {
            panic!("the line is no answer");
        };
        assert_eq!(answer.body, "null");
        assert_eq!(line(&answer).unwrap(), text);
    }
}
