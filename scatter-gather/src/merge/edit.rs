//! Changes single members of JSON texts.

use super::json::{members, nearest, quoted};
use super::pointer::{Pointer, index, wrap};
use serde_json::value::RawValue;
use std::borrow::Cow;

/// Returns a document with the JSON text `value` at `pointer`, and all other bytes unchanged. Missing objects are created.
/// Returns `None` if the text is not JSON, or has another value in the place of such an object.
pub(crate) fn with(text: &str, pointer: &Pointer, value: &str) -> Option<String> {
    let (old, missing) = nearest(text, pointer.tokens())?;
    let mut new = wrap(missing, value);
    if !missing.is_empty() && old != "null" {
        let members = old.strip_prefix('{')?.strip_suffix('}')?;
        if !members.trim().is_empty() {
            new = format!("{{{members},{}", &new[1..]);
        }
    }
    let start = old.as_ptr().addr() - text.as_ptr().addr();
    Some([&text[..start], &new, &text[start + old.len()..]].concat())
}

/// Returns a value without the members at these pointers, in which `*` stands for each name and index. An element of an array
/// becomes `null`, so that the others keep their places.
pub(super) fn without<'a>(value: &'a RawValue, pointers: &[&[String]]) -> Cow<'a, str> {
    let rest = |inner: &'a RawValue, is_named: &dyn Fn(&str) -> bool| {
        let below = pointers.iter().filter_map(|tokens| tokens.split_first());
        let below = below.filter(|(token, _)| *token == "*" || is_named(token));
        let below: Vec<&[String]> = below.map(|(_, rest)| rest).collect();
        below
            .iter()
            .all(|rest| !rest.is_empty())
            .then(|| without(inner, &below))
    };
    let text = value.get();
    let changed = match text.as_bytes() {
        _ if pointers.is_empty() => None,
        [b'{', ..] => members(value).ok().map(|members| {
            let members = members.iter().filter_map(|(name, member)| {
                let member = rest(member, &|token| token == name)?;
                Some(format!("{}:{member}", quoted(name)))
            });
            format!("{{{}}}", members.collect::<Vec<_>>().join(","))
        }),
        [b'[', ..] => serde_json::from_str(text)
            .ok()
            .map(|elements: Vec<&RawValue>| {
                let elements = elements.into_iter().enumerate().map(|(position, element)| {
                    rest(element, &|token| index(token) == Some(position)).unwrap_or("null".into())
                });
                format!("[{}]", elements.collect::<Vec<_>>().join(","))
            }),
        _ => None,
    };
    changed.map_or(text.into(), Cow::Owned)
}
