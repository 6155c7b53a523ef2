//! The kinds of JSON values, and the advice for an answer that has another kind than its merger needs.

use super::number::Decimal;
use super::pointer::escape;
use super::response::{Node, Response};
use super::{Pointer, RejectedAnswer, json};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::VecDeque;

/// The number of pointers that a rejection suggests.
const SUGGESTIONS_MAX: usize = 3;
/// The number of objects and arrays that are searched for them.
const SEARCHED_MAX: usize = 8;
/// The length of such a pointer in bytes.
const SUGGESTION_BYTES_MAX: usize = 64;

/// The kind of a value. Those that a warning names first come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    /// `true` or `false`.
    Flag,
    Array,
    /// A number, also in a string.
    Number,
    Object,
    Text,
    Null,
}

impl Kind {
    /// Returns the kind of a JSON text.
    pub(super) fn of(text: &str) -> Self {
        match text.trim_start().as_bytes() {
            [b't' | b'f', ..] => Self::Flag,
            [b'[', ..] => Self::Array,
            [b'{', ..] => Self::Object,
            [b'n', ..] => Self::Null,
            [b'"', ..] if !is_number(text.trim().trim_matches('"')) => Self::Text,
            _ => Self::Number,
        }
    }

    fn noun(self) -> &'static str {
        match self {
            Self::Flag => "a flag",
            Self::Array => "an array",
            Self::Number => "a number",
            Self::Object => "an object",
            Self::Text => "a text",
            Self::Null => "null",
        }
    }
}

/// Whether a text is a JSON number.
pub(super) fn is_number(text: &str) -> bool {
    text.starts_with(|first: char| first == '-' || first.is_ascii_digit())
        && serde_json::from_str(text).is_ok_and(|raw: &RawValue| Decimal::read(raw.get()).is_some())
}

/// Returns the value at `pointer`. Rejects an answer that has none of these kinds there, with advice for the first kind.
pub(super) fn require<'a>(
    answer: &'a Response<'_>,
    pointer: &Pointer,
    kinds: &[Kind],
) -> Result<&'a RawValue, RejectedAnswer> {
    let value = json::find(answer, pointer)?;
    let found = value.map(|value| Kind::of(value.get()));
    if let Some(value) = value
        && found.is_some_and(|found| kinds.contains(&found))
    {
        return Ok(value);
    }
    let wanted = kinds[0];
    let problem = match found {
        None => format!("the answer has nothing at {pointer}"),
        Some(found) => {
            let place = json::place(pointer);
            format!("{place} is not {} but {}", wanted.noun(), found.noun())
        }
    };
    let mut remedies = Vec::new();
    let places = places_of(answer.root()?, wanted);
    if !places.is_empty() && found != Some(Kind::Null) {
        remedies.push(format!("set the pointer to {}", places.join(" or ")));
    }
    match found {
        None | Some(Kind::Null) => remedies.push(r#"add "optional":true"#.to_owned()),
        Some(Kind::Array) if wanted == Kind::Object => {
            let remedy = r#"add "key" and "value", the pointers within a group of the list"#;
            remedies = vec![remedy.to_owned()];
        }
        Some(_) if remedies.is_empty() => remedies.push("use another merger".to_owned()),
        Some(_) => {}
    }
    let remedies = remedies.join(", or ");
    Err(RejectedAnswer::malformed(format!("{problem}: {remedies}")))
}

/// Returns the quoted pointers to some values of this kind, the outer ones first. Of an array, only the first element is searched.
pub(super) fn places_of(root: &Node<'_>, wanted: Kind) -> Vec<String> {
    let mut places = Vec::new();
    let mut waiting = VecDeque::from([(String::new(), root)]);
    let mut searched = 0;
    while places.len() < SUGGESTIONS_MAX
        && let Some((pointer, node)) = waiting.pop_front()
    {
        let kind = Kind::of(node.text);
        if kind == wanted {
            places.push(json::quoted(&pointer));
        }
        let count = match kind {
            _ if searched == SEARCHED_MAX => continue,
            Kind::Object => usize::MAX,
            Kind::Array if wanted != Kind::Array => 1,
            _ => continue,
        };
        searched += 1;
        let members = node.members().iter().take(count);
        let members = members.map(|member| {
            let pointer = format!("{pointer}/{}", escape(&member.name));
            (pointer, &member.node)
        });
        waiting.extend(members.filter(|(pointer, _)| pointer.len() <= SUGGESTION_BYTES_MAX));
    }
    places
}
