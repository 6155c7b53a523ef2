//! Reads and changes the parameters of a request. All other bytes of its query string and body stay as they are.

use super::{ConstantParameter, CountParameter, RefusedParameter, SortParameter};
use crate::definition::template::ESCAPED;
use crate::merge::{Pointer, edit, json};
use bytes::Bytes;
use percent_encoding::{percent_decode_str, utf8_percent_encode};
use quorate_core::error::Error;
use serde_json::Value;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt::{self, Display};

/// One place of a parameter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place<'a> {
    Query(&'a str),
    Body(&'a Pointer),
}

/// The places of a parameter in the query string and in the body.
#[derive(Clone, Copy)]
pub(super) struct Places<'a>(Option<&'a str>, Option<&'a Pointer>);

impl<'a> Places<'a> {
    pub(super) fn iter(self) -> impl Iterator<Item = Place<'a>> {
        self.0
            .map(Place::Query)
            .into_iter()
            .chain(self.1.map(Place::Body))
    }
}

impl CountParameter {
    pub(super) fn places(&self) -> Places<'_> {
        Places(self.query.as_deref(), self.body.as_ref())
    }
}

impl SortParameter {
    pub(super) fn places(&self) -> Places<'_> {
        Places(self.query.as_deref(), self.body.as_ref())
    }
}

impl ConstantParameter {
    pub(super) fn places(&self) -> Places<'_> {
        Places(self.query.as_deref(), self.body.as_ref())
    }
}

impl RefusedParameter {
    pub(super) fn places(&self) -> Places<'_> {
        Places(self.query.as_deref(), self.body.as_ref())
    }
}

impl Place<'_> {
    /// Returns the error for a client whose parameter has this problem.
    pub(super) fn refusal(self, problem: impl Display) -> Error {
        Error::invalid(format!("{self}: {problem}"))
    }
}

impl Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Query(name) => write!(f, "the parameter {name}"),
            Self::Body(pointer) => write!(f, "{pointer} in the body"),
        }
    }
}

/// The value of a parameter.
pub(super) enum Given<'a> {
    Text(Cow<'a, str>),
    Json(&'a RawValue),
}

/// The parts of a request that have parameters.
pub(super) struct Parameters {
    pub(super) query: String,
    pub(super) body: Bytes,
    /// Whether the client has sent a body.
    has_body: bool,
    /// Whether the leaves receive the body.
    forwards_body: bool,
}

impl Parameters {
    pub(super) fn new(query: &str, body: &Bytes, forwards_body: bool) -> Self {
        Self {
            query: query.to_owned(),
            body: body.clone(),
            has_body: !body.is_empty(),
            forwards_body,
        }
    }

    /// Returns the place that a parameter has in this request.
    pub(super) fn place<'a>(&self, places: Places<'a>) -> Result<Place<'a>, Error> {
        match places {
            // Some servers would use the value in the query string, and others would ignore it.
            Places(Some(name), Some(pointer))
                if self.has_body && self.has(Place::Query(name))? =>
            {
                Err(Place::Query(name).refusal(format!(
                    "this request has a body: send the value there as JSON, at {pointer}"
                )))
            }
            Places(_, Some(pointer)) if self.has_body => Ok(Place::Body(pointer)),
            _ => places
                .iter()
                .next()
                .ok_or_else(|| Error::invalid("page: a parameter has neither query nor body")),
        }
    }

    /// Whether the request has a value at this place.
    pub(super) fn has(&self, place: Place<'_>) -> Result<bool, Error> {
        match place {
            Place::Query(name) => Ok(self.values(name).next().is_some() || self.is_in_form(name)),
            Place::Body(_) => Ok(self.get(place)?.is_some()),
        }
    }

    /// Returns the value at a place. `null` is no value.
    pub(super) fn get(&self, place: Place<'_>) -> Result<Option<Given<'_>>, Error> {
        match place {
            Place::Query(name) if self.is_in_form(name) => {
                Err(place.refusal("send it in the query string, and not in a form"))
            }
            Place::Query(name) => {
                let mut values = self.values(name);
                match (values.next(), values.next()) {
                    (_, Some(_)) => Err(place.refusal("send it once")),
                    (value, None) => Ok(value.map(|value| Given::Text(decode(value)))),
                }
            }
            Place::Body(pointer) => {
                let value = self.json().and_then(|text| json::at(text, pointer).ok());
                let value = value.ok_or_else(|| {
                    Error::invalid("the body is not JSON: send JSON in UTF-8, without compression")
                })?;
                let value = value.filter(|value| value.get() != "null");
                value
                    .map(|value| self.check_forwarded(place).map(|()| Given::Json(value)))
                    .transpose()
            }
        }
    }

    /// Returns the count at a place.
    pub(super) fn count(&self, place: Place<'_>) -> Result<Option<usize>, Error> {
        let given = self.get(place)?;
        let text = match &given {
            None => return Ok(None),
            Some(Given::Text(text)) => text,
            Some(Given::Json(value)) => value.get(),
        };
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(
                place.refusal("send a whole number from 0, without quotes or other characters")
            );
        }
        // A number with too many digits is beyond each `max`.
        Ok(Some(text.parse().unwrap_or(usize::MAX)))
    }

    /// Replaces or adds a value.
    pub(super) fn set(&mut self, place: Place<'_>, value: &Value) -> Result<(), Error> {
        match place {
            Place::Query(name) => {
                let text = value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned);
                let [key, text] = [name, &text].map(|it| utf8_percent_encode(it, ESCAPED));
                let new = format!("{key}={text}");
                let mut pairs: Vec<&str> = self.query.split_terminator('&').collect();
                let position = pairs.iter().position(|pair| value_of(pair, name).is_some());
                pairs.retain(|pair| value_of(pair, name).is_none());
                pairs.insert(position.unwrap_or(pairs.len()), &new);
                self.query = pairs.join("&");
            }
            Place::Body(pointer) => {
                self.check_forwarded(place)?;
                let body = self
                    .json()
                    .and_then(|text| edit::with(text, pointer, &value.to_string()));
                self.body = body
                    .ok_or_else(|| place.refusal("it must be the member of a JSON object"))?
                    .into();
            }
        }
        Ok(())
    }

    fn check_forwarded(&self, place: Place<'_>) -> Result<(), Error> {
        if self.forwards_body {
            return Ok(());
        }
        Err(place.refusal("the leaves receive no body with this method: use POST"))
    }

    /// Whether the body is a form with this parameter. Many servers prefer it to the one in the query string.
    fn is_in_form(&self, name: &str) -> bool {
        !matches!(self.body.trim_ascii_start(), [] | [b'{' | b'[', ..])
            && String::from_utf8_lossy(&self.body)
                .split('&')
                .any(|pair| pair.contains('=') && value_of(pair, name).is_some())
    }

    fn values<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        self.query
            .split('&')
            .filter_map(move |pair| value_of(pair, name))
    }

    fn json(&self) -> Option<&str> {
        match self.body.is_empty() {
            true => Some("{}"),
            false => json::text(&self.body).ok(),
        }
    }
}

/// Returns the value of `name=value`, if the pair has this name.
pub(super) fn value_of<'a>(pair: &'a str, name: &str) -> Option<&'a str> {
    let (own, value) = pair.split_once('=').unwrap_or((pair, ""));
    (decode(own) == name).then_some(value)
}

/// Returns the decoded names in a query string.
pub(crate) fn parameter_names(query: &str) -> impl Iterator<Item = Cow<'_, str>> {
    let names = query
        .split('&')
        .map(|pair| pair.split_once('=').map_or(pair, |(name, _)| name));
    names.filter(|name| !name.is_empty()).map(decode)
}

/// Decodes a name or a value as `application/x-www-form-urlencoded`.
fn decode(text: &str) -> Cow<'_, str> {
    if text.contains('+') {
        return decode(&text.replace('+', " ")).into_owned().into();
    }
    percent_decode_str(text).decode_utf8_lossy()
}
