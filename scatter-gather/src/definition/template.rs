//! Templates for the requests to leaves, with placeholders for the values that differ between shards or requests, such as
//! `/shard/${shard}?${query}`.
//!
//! The values are escaped for a path, a header or a body, so that a key cannot add a header or change a path.

use bytes::{Bytes, BytesMut};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// The characters that are escaped in paths: all but the unreserved ones (RFC 3986, section 2.3).
pub(super) const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// A text with placeholders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Template {
    parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(String),
    Value(Placeholder),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Placeholder {
    Shard,
    From,
    To,
    Body,
    Query,
}

/// A text that is not a template.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a placeholder: use ${{shard}}, ${{from}}, ${{to}}, ${{body}} or ${{query}}, and $$ for a dollar"
)]
pub(crate) struct TemplateError(pub(crate) String);

/// The values of the placeholders.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Values<'a> {
    /// The ID of the shard.
    pub(crate) shard: &'a str,
    /// The start of its key range.
    pub(crate) from: &'a str,
    /// The end of its key range.
    pub(crate) to: &'a str,
    /// The body of the request.
    pub(crate) body: &'a Bytes,
    /// The query string of the request, without the question mark.
    pub(crate) query: &'a str,
}

impl Template {
    /// Reads a template.
    pub(crate) fn parse(text: &str) -> Result<Self, TemplateError> {
        let mut parts = Vec::new();
        let mut pieces = text.split('$');
        parts.push(Part::Text(pieces.next().unwrap_or_default().to_owned()));
        while let Some(piece) = pieces.next() {
            let rest = if piece.is_empty()
                && let Some(after) = pieces.next()
            {
                parts.push(Part::Text("$".to_owned()));
                after
            } else {
                let cut =
                    || TemplateError(format!("${}", piece.chars().take(32).collect::<String>()));
                let inside = piece
                    .strip_prefix('{')
                    .and_then(|after| after.split_once('}'));
                let (name, after) = inside.ok_or_else(cut)?;
                parts.push(Part::Value(match name {
                    "shard" => Placeholder::Shard,
                    "from" => Placeholder::From,
                    "to" => Placeholder::To,
                    "body" => Placeholder::Body,
                    "query" => Placeholder::Query,
                    _ => return Err(cut()),
                }));
                after
            };
            parts.push(Part::Text(rest.to_owned()));
        }
        Ok(Self { parts })
    }

    /// Whether it contains the body.
    pub(crate) fn has_body(&self) -> bool {
        self.parts.contains(&Part::Value(Placeholder::Body))
    }

    /// Whether it contains the query string.
    pub(super) fn has_query(&self) -> bool {
        self.parts.contains(&Part::Value(Placeholder::Query))
    }

    /// Whether it contains the ID of the shard.
    pub(super) fn has_shard(&self) -> bool {
        self.parts.contains(&Part::Value(Placeholder::Shard))
    }

    /// Whether it contains the start or the end of the shard's range.
    pub(super) fn has_range(&self) -> bool {
        let is_bound =
            |part: &Part| matches!(part, Part::Value(Placeholder::From | Placeholder::To));
        self.parts.iter().any(is_bound)
    }

    /// Returns a path. The values are escaped as `%XX`, except the query string, which is escaped already.
    pub(crate) fn path(&self, values: &Values<'_>) -> String {
        let mut path = self.text(values, |placeholder, text| match placeholder {
            Placeholder::Query => text.to_owned(),
            _ => utf8_percent_encode(text, ESCAPED).to_string(),
        });
        // Adding `?${query}` or `&${query}` to a path must not change the requests that have no query string.
        if values.query.is_empty() && self.appends_query() {
            path.pop();
        }
        path
    }

    /// Whether it ends with `?${query}` or `&${query}`.
    fn appends_query(&self) -> bool {
        matches!(
            &self.parts[..],
            [.., Part::Text(before), Part::Value(Placeholder::Query), Part::Text(after)]
                if before.ends_with(['?', '&']) && after.is_empty()
        )
    }

    /// Returns the value of a header. Control characters become spaces.
    pub(crate) fn header(&self, values: &Values<'_>) -> String {
        self.text(values, |_, text| {
            text.replace(|c: char| c.is_ascii_control(), " ")
        })
    }

    fn text(&self, values: &Values<'_>, escape: impl Fn(Placeholder, &str) -> String) -> String {
        let mut whole = String::new();
        for part in &self.parts {
            match part {
                Part::Text(text) => whole.push_str(text),
                Part::Value(placeholder) => {
                    whole.push_str(&escape(*placeholder, values.of(*placeholder)));
                }
            }
        }
        whole
    }

    /// Returns a body. The values are escaped as in a JSON string, except `${body}`, which is inserted unchanged.
    pub(crate) fn body(&self, values: &Values<'_>) -> Bytes {
        let mut whole = BytesMut::new();
        for part in &self.parts {
            match part {
                Part::Text(text) => whole.extend_from_slice(text.as_bytes()),
                Part::Value(Placeholder::Body) => whole.extend_from_slice(values.body),
                Part::Value(placeholder) => {
                    let quoted = serde_json::Value::from(values.of(*placeholder)).to_string();
                    whole.extend_from_slice(&quoted.as_bytes()[1..quoted.len() - 1]);
                }
            }
        }
        whole.freeze()
    }
}

impl<'a> Values<'a> {
    fn of(&self, placeholder: Placeholder) -> &'a str {
        match placeholder {
            Placeholder::Shard => self.shard,
            Placeholder::From => self.from,
            Placeholder::To => self.to,
            Placeholder::Query => self.query,
            // Validation allows `${body}` only in the template of a body, and `Template::body` inserts it itself.
            Placeholder::Body => "",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Values are escaped for their context.
    #[test]
    fn filled_and_escaped() {
        let body = Bytes::from_static(br#"{"q":"x"}"#);
        let values = Values {
            shard: "s/1",
            from: "a\"b",
            to: "m\r\nx: y",
            body: &body,
            query: "a=1&b=%20",
        };
        let path = Template::parse("/x/${shard}?${query}&to=${to}$$").unwrap();
        assert_eq!(path.path(&values), "/x/s%2F1?a=1&b=%20&to=m%0D%0Ax%3A%20y$");
        let text = Template::parse(r#"{"shard":"${shard}","from":"${from}","q":${body}}"#).unwrap();
        assert_eq!(
            text.body(&values),
            r#"{"shard":"s/1","from":"a\"b","q":{"q":"x"}}"#
        );
        assert!(text.has_body());
        assert_eq!(Template::parse("${to}").unwrap().header(&values), "m  x: y");
        for bad in ["$", "${", "${shard", "${colour}", "$x"] {
            assert!(Template::parse(bad).is_err(), "{bad}");
        }
    }

    /// An empty query string leaves no separator at the end of a path.
    #[test]
    fn an_empty_query_adds_nothing() {
        let values = Values {
            shard: "s",
            from: "",
            to: "",
            body: &Bytes::new(),
            query: "",
        };
        for (template, path) in [
            ("/n?${query}", "/n"),
            ("/n?a=1&${query}", "/n?a=1"),
            ("/n?a=${query}", "/n?a="),
            ("/n?", "/n?"),
        ] {
            assert_eq!(Template::parse(template).unwrap().path(&values), path);
        }
    }
}
