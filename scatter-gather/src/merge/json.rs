//! Finds and compares values in JSON answers. Values are borrowed from the answer as raw text, so that only those that a merger
//! keeps need to be copied.

use super::kind::{self, Kind};
use super::number::Decimal;
use super::pointer::index;
use super::response::{Node, Response};
use super::{Pointer, RejectedAnswer};
use crate::gather::Reason;
use quorate_core::encoding::without_mark;
use quorate_core::text::media_type;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;

/// The maximum depth to which values are compared or merged by their structure. Deeper objects and arrays are equal only if
/// they have the same text.
pub(super) const LEVELS_MAX: usize = 32;

/// Returns the text of a JSON document without a byte order mark, which parsers may ignore (RFC 8259, section 8.1).
pub(crate) fn text(body: &[u8]) -> Result<&str, RejectedAnswer> {
    let text = without_mark(body);
    std::str::from_utf8(text).map_err(|error| {
        let position = body.len() - text.len() + error.valid_up_to();
        RejectedAnswer::malformed(format!("the answer is not UTF-8 at byte {position}"))
    })
}

/// Returns the whole answer. Rejects one that is not JSON.
pub(super) fn document<'a>(answer: &'a Response<'_>) -> Result<&'a RawValue, RejectedAnswer> {
    parse(answer, |root| {
        serde_json::from_str(root.text).map_err(|error| not_json(&error))
    })
}

/// Returns a body as JSON, if it is JSON and its content type allows that.
pub(super) fn value<'a>(content_type: Option<&str>, body: &'a [u8]) -> Option<&'a RawValue> {
    if !may_be_json(content_type) {
        return None;
    }
    serde_json::from_str(text(body).ok()?).ok()
}

/// Returns the text of the value at `pointer`, or `None`. Rejects a text that is not JSON.
pub(crate) fn at<'a>(
    text: &'a str,
    pointer: &Pointer,
) -> Result<Option<&'a RawValue>, RejectedAnswer> {
    follow(text, pointer.tokens())
}

/// Returns the last value that exists on the way of these tokens, and the tokens after it. Returns `None` if the text is not JSON.
pub(super) fn nearest<'a, 't>(
    text: &'a str,
    tokens: &'t [String],
) -> Option<(&'a str, &'t [String])> {
    (0..=tokens.len()).rev().find_map(|depth| {
        let (present, missing) = tokens.split_at(depth);
        Some((follow(text, present).ok()??.get(), missing))
    })
}

/// Returns the text of the value at the end of these tokens, like [`at`].
pub(super) fn follow<'a>(
    text: &'a str,
    tokens: &[String],
) -> Result<Option<&'a RawValue>, RejectedAnswer> {
    let mut reader = serde_json::Deserializer::from_str(text);
    let found = Descend(tokens).deserialize(&mut reader);
    match found.and_then(|found| reader.end().map(|()| found)) {
        // The pointer leads through a value that cannot have the next token.
        Err(error) if error.is_data() => serde_json::from_str(text).map(|_: &RawValue| None),
        found => found,
    }
    .map_err(|error| not_json(&error))
}

/// Returns the text of the value at `pointer`, or `None`. Rejects an answer that is not JSON.
pub(super) fn find<'a>(
    answer: &'a Response<'_>,
    pointer: &Pointer,
) -> Result<Option<&'a RawValue>, RejectedAnswer> {
    parse(answer, |root| root.find(pointer.tokens()))
}

/// Returns the text of the value at `pointer`. Rejects an answer that has none.
pub(super) fn require<'a>(
    answer: &'a Response<'_>,
    pointer: &Pointer,
) -> Result<&'a RawValue, RejectedAnswer> {
    find(answer, pointer)?
        .ok_or_else(|| RejectedAnswer::malformed(format!("the answer has nothing at {pointer}")))
}

/// Reads the text of a value. `what` describes the expected value.
pub(super) fn read<'a, T: serde::Deserialize<'a>>(
    raw: &'a RawValue,
    what: &str,
    pointer: &Pointer,
) -> Result<T, RejectedAnswer> {
    serde_json::from_str(raw.get())
        .map_err(|_| RejectedAnswer::malformed(format!("{} is not {what}", place(pointer))))
}

/// Returns the elements of the array at `pointer`.
pub(super) fn elements<'a>(
    answer: &'a Response<'_>,
    pointer: &Pointer,
) -> Result<Vec<&'a RawValue>, RejectedAnswer> {
    let array = kind::require(answer, pointer, &[Kind::Array])?;
    read(array, "an array", pointer)
}

/// Returns the name of the value at a pointer in a rejection.
pub(super) fn place(pointer: &Pointer) -> String {
    if pointer.is_root() {
        return "the answer".to_owned();
    }
    format!("the answer's {pointer}")
}

/// Reads a number for comparisons. It can be in a string.
pub(super) fn decimal(raw: &RawValue, pointer: &Pointer) -> Result<Decimal, RejectedAnswer> {
    Decimal::read(unquoted(raw).get()).ok_or_else(|| no_number(pointer))
}

/// Returns the JSON text within a string such as `"12.5"`, in which some servers write numbers. Other values stay as they are.
pub(super) fn unquoted(raw: &RawValue) -> &RawValue {
    let inside = raw.get().strip_prefix('"');
    let inside = inside.and_then(|rest| serde_json::from_str(rest.strip_suffix('"')?).ok());
    inside.unwrap_or(raw)
}

/// Returns the rejection of a value that is not a number within the limits.
pub(super) fn no_number(pointer: &Pointer) -> RejectedAnswer {
    RejectedAnswer::malformed(format!(
        "{} is not a number, or has too many digits",
        place(pointer)
    ))
}

/// Reads the text of an answer with `reader`. An answer that is neither JSON nor labelled as such is rejected for its type.
fn parse<'a, T>(
    answer: &Response<'a>,
    reader: impl FnOnce(&Node<'a>) -> Result<T, RejectedAnswer>,
) -> Result<T, RejectedAnswer> {
    let parsed = || answer.root().and_then(reader);
    let given = answer.content_type.as_deref();
    let Some(given) = given.filter(|given| !is_json(given)) else {
        return parsed();
    };
    if may_be_json(Some(given))
        && let Ok(value) = parsed()
    {
        return Ok(value);
    }
    Err(RejectedAnswer {
        reason: Reason::ContentType,
        detail: format!(
            "the answer is {:?} but this merger reads application/json: let the leaves send that, or use \"concat\" or a merge container",
            given.chars().take(80).collect::<String>()
        ),
    })
}

/// Whether a content type is JSON.
pub(crate) fn is_json(content_type: &str) -> bool {
    let essence = media_type(content_type);
    essence == "application/json" || essence == "text/json" || essence.ends_with("+json")
}

/// Whether a response with this content type is JSON if it can be parsed. A handler that sets no type sends none in Node, and
/// `text/plain` in Go.
pub(crate) fn may_be_json(content_type: Option<&str>) -> bool {
    content_type
        .is_none_or(|given| is_json(given) || matches!(&*media_type(given), "" | "text/plain"))
}

/// Returns a canonical text, which is the same for equal values. The order of members, white space, and the notation of numbers
/// and strings do not matter, down to [`LEVELS_MAX`].
pub(crate) fn canonical(value: &RawValue) -> String {
    canonical_within(value, LEVELS_MAX)
}

/// Whether two values are equal.
pub fn is_equal(a: &RawValue, b: &RawValue) -> bool {
    a.get() == b.get() || canonical(a) == canonical(b)
}

fn canonical_within(value: &RawValue, levels: usize) -> String {
    let text = value.get();
    let inner = |value: &RawValue| canonical_within(value, levels - 1);
    let canonical = match text.as_bytes() {
        [b'{', ..] if levels > 0 => members(value).map(|members| {
            let members = members.iter();
            let members: Vec<String> = members
                .map(|(name, member)| format!("{}:{}", quoted(name), inner(member)))
                .collect();
            format!("{{{}}}", members.join(","))
        }),
        [b'[', ..] if levels > 0 => serde_json::from_str(text).map(|elements: Vec<&RawValue>| {
            let elements: Vec<String> = elements.into_iter().map(inner).collect();
            format!("[{}]", elements.join(","))
        }),
        [b'"', ..] => serde_json::from_str(text).map(|text: String| quoted(&text)),
        _ => Ok(Decimal::read(text).map_or_else(|| text.to_owned(), |number| number.to_string())),
    };
    // A value that cannot be parsed, such as a string with half of a surrogate pair, is compared by its text.
    canonical.unwrap_or_else(|_| text.to_owned())
}

/// Returns the members of an object, ordered by name.
pub(super) fn members(value: &RawValue) -> serde_json::Result<BTreeMap<String, &RawValue>> {
    serde_json::from_str(value.get())
}

/// Returns a text as a JSON string.
pub(super) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn not_json(error: &serde_json::Error) -> RejectedAnswer {
    RejectedAnswer::malformed(format!(
        "the answer is not JSON (line {}, column {})",
        error.line(),
        error.column()
    ))
}

/// Follows the remaining tokens of a pointer through objects and arrays, and returns the value at its end.
struct Descend<'p>(&'p [String]);

impl<'de> DeserializeSeed<'de> for Descend<'_> {
    type Value = Option<&'de RawValue>;

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<Self::Value, D::Error> {
        if self.0.is_empty() {
            return serde::Deserialize::deserialize(reader).map(Some);
        }
        reader.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Descend<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Self::Value, A::Error> {
        let wanted = self.0.first().and_then(|token| index(token));
        let mut found = None;
        for position in 0.. {
            let read = if wanted == Some(position) {
                let element = array.next_element_seed(Descend(&self.0[1..]))?;
                element.map(|value| found = value)
            } else {
                array.next_element::<IgnoredAny>()?.map(drop)
            };
            if read.is_none() {
                break;
            }
        }
        Ok(found)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let Some((name, rest)) = self.0.split_first() else {
            return Ok(None);
        };
        let mut found = None;
        while let Some(hit) = map.next_key_seed(IsKey(name))? {
            // If a name occurs several times, the last member counts, as in most parsers.
            if hit {
                found = map.next_value_seed(Descend(rest))?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }
}

struct IsKey<'p>(&'p str);

impl<'de> DeserializeSeed<'de> for IsKey<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<bool, D::Error> {
        reader.deserialize_str(self)
    }
}

impl Visitor<'_> for IsKey<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_str<E>(self, name: &str) -> Result<bool, E> {
        Ok(name == self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(body: &str, pointer: &str) -> Option<String> {
        at(body, &pointer.parse().unwrap())
            .unwrap()
            .map(|raw| raw.get().to_owned())
    }

    /// Proves that values are returned byte for byte, that a pointer without a value gives `None`, and that malformed
    /// JSON is rejected.
    #[test]
    fn values_are_found_at_their_pointers() {
        let body = r#"{"a":{"b":[1, 2.50],"":null},"x\u0079":{}, "s":"t"}"#;
        assert_eq!(find(body, "").unwrap(), body);
        assert_eq!(find(body, "/a/b").unwrap(), "[1, 2.50]");
        assert_eq!(find(body, "/a/").unwrap(), "null");
        assert_eq!(find(body, "/xy").unwrap(), "{}");
        assert_eq!(find(body, "/a/b/1").unwrap(), "2.50");
        for nowhere in [
            "/b", "/a/c", "/a/b/2", "/a/b/01", "/a/b/-", "/a/b/0/0", "/s/t",
        ] {
            assert_eq!(find(body, nowhere), None, "{nowhere}");
        }
        for broken in ["", "{", "{}x", "nul", "{\"a\":}"] {
            assert!(at(broken, &"/a".parse().unwrap()).is_err(), "{broken}");
        }
        let deep = "[".repeat(1 << 20);
        assert!(at(&deep, &"/a".parse().unwrap()).is_err());
    }

    /// Equal values share a text, also when no double can hold a number.
    #[test]
    fn equal_values_share_a_text() {
        let same = |a: &str, b: &str| {
            let [a, b] = [a, b].map(|text| serde_json::from_str(text).unwrap());
            is_equal(a, b)
        };
        for (a, b) in [
            (
                r#"{"a":1,"b":[2.0,"\u0078"]}"#,
                r#"{ "b" : [2, "x"], "a" : 10e-1 }"#,
            ),
            ("-0.0", "0"),
            ("1e400", "10E399"),
            (r#""\ud800""#, r#""\ud800""#),
        ] {
            assert!(same(a, b), "{a} {b}");
        }
        for (a, b) in [
            ("12345678901234567890123", "12345678901234567890124"),
            ("0.1", "0.10000000000000000001"),
            ("[1,2]", "[12]"),
            (r#"{"a":1}"#, r#"{"a":"1"}"#),
            ("[]", "{}"),
        ] {
            assert!(!same(a, b), "{a} {b}");
        }
        let deep = format!("{}1{}", "[".repeat(100_000), "]".repeat(100_000));
        assert!(same(&deep, &deep));
    }
}
