//! The definition of a merger.
//!
//! A merger is an object with one member, whose name is the merger and whose value is its options, such as
//! `{"sum":{"pointer":"/value"}}`. A merger that needs no options can be written as its name, such as `"concat"`.

use super::dropped::IGNORED_MAX;
use super::each::PARTS_MAX;
use super::{
    Builtin, ConcatOptions, CountOptions, FirstOptions, GroupByOptions, HistogramOptions,
    JsonOptions, MajorityOptions, Page, Pointer, TopKOptions,
};
use quorate_core::error::Error;
use serde::de::value::{MapAccessDeserializer, MapDeserializer};
use serde::de::{
    DeserializeSeed, Deserializer, Error as _, IgnoredAny, IntoDeserializer as _, MapAccess,
    Visitor,
};
use serde::ser::{Error as _, Serializer};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::fmt;

/// An object with one member, whose name is the merger and whose value is its options. A merger that needs no options
/// can be written as its name: `"concat"`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = MergeOptions))]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", remote = "Self")]
#[non_exhaustive]
pub enum MergeSpec {
    /// Joins bodies or arrays.
    Concat(ConcatOptions),
    /// Keeps the best elements of arrays.
    TopK(TopKOptions),
    /// Adds up numbers.
    Sum(PointerOptions),
    /// Returns the smallest number. Of flags, it returns whether all are true.
    Min(PointerOptions),
    /// Returns the largest number. Of flags, it returns whether any is true.
    Max(PointerOptions),
    /// Counts answers or elements of arrays.
    Count(CountOptions),
    /// Adds up the counts of buckets.
    Histogram(HistogramOptions),
    /// Adds up numbers by group.
    GroupBy(GroupByOptions),
    /// Merges documents member by member.
    Json(JsonOptions),
    /// Returns one of the answers. In `each`, it keeps the members that no other merger names, if all shards agree on them.
    First(FirstOptions),
    /// Returns the answer of more than half of the shards.
    Majority(MajorityOptions),
    /// Runs several mergers on the same answers.
    #[cfg_attr(feature = "server", schema(value_type = Vec<serde_json::Value>))]
    Each(Vec<MergeSpec>),
    /// Calls a merge container that accepts JSON lines.
    Http(MergeContainer),
    /// Calls a merge container that uses gRPC.
    Grpc(MergeContainer),
    /// In `each`, lists the JSON pointers to the members that the result may lose without a warning. `*` stands for each name or index.
    Ignore(Vec<Pointer>),
}

/// The options of `sum`, `min` and `max`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "options such as {\"pointer\":\"/value\"}"
)]
#[non_exhaustive]
pub struct PointerOptions {
    /// The JSON pointer to the number, which can be in a string. An input can omit `""`, which is the whole answer.
    #[serde(default)]
    #[cfg_attr(feature = "server", schema(required = true))]
    pub pointer: Pointer,
    /// Whether an answer adds nothing if the value is absent. Otherwise, such an answer is rejected. `null` never adds anything.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// A merge container: its URL, or its options.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = Container))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "write the URL of the merge container, or {\"url\":…,\"pure\":true,\"body\":true,\"headers\":[…]}"
)]
pub enum MergeContainer {
    /// The URL.
    Url(String),
    /// The options.
    Options(#[serde(deserialize_with = "object")] HttpOptions),
}

/// Rejects an array, which an untagged enum would accept as the fields of a struct.
fn object<'de, D: Deserializer<'de>>(reader: D) -> Result<HttpOptions, D::Error> {
    HttpOptions::deserialize(Map::deserialize(reader)?).map_err(D::Error::custom)
}

/// The options of `http` and `grpc`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct HttpOptions {
    /// The URL of the merge container, without a path for gRPC.
    pub url: String,
    /// Whether the container is a pure function: its result depends only on its input, and a call has no side effects. A
    /// failed call is retried only if this is true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pure: bool,
    /// Whether the container receives the body of the client's request before the answers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub body: bool,
    /// The headers of the client's request that the container receives, as `Quorate-Request-Header-NAME`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
}

impl MergeContainer {
    /// Returns the URL.
    pub fn url(&self) -> &str {
        match self {
            Self::Url(url) | Self::Options(HttpOptions { url, .. }) => url,
        }
    }

    /// Whether the container has no side effects, so that a failed call can be retried.
    pub fn is_pure(&self) -> bool {
        matches!(self, Self::Options(options) if options.pure)
    }
}

impl MergeSpec {
    /// Returns a merger that adds up the numbers at this JSON pointer.
    ///
    /// # Errors
    /// The text is not a JSON pointer.
    pub fn sum(pointer: &str) -> Result<Self, Error> {
        Self::from_json(json!({"sum": {"pointer": pointer}}))
    }

    /// Returns a merger that keeps the `k` elements with the highest scores. `pointer` is the JSON pointer to the array
    /// in each answer, and `score` is the pointer to the number or text in each element. With `page` in the definition, `k` can be 0.
    ///
    /// # Errors
    /// A text is not a JSON pointer.
    pub fn top_k(pointer: &str, score: &str, k: usize) -> Result<Self, Error> {
        Self::from_json(json!({"top_k": {"pointer": pointer, "score": score, "k": k}}))
    }

    /// Returns any merger from its definition: the name of a variant in snake case, with the fields of its options.
    ///
    /// ```
    /// # use quorate_scatter_gather::{Error, MergeSpec};
    /// let merge = MergeSpec::from_json(serde_json::json!({"each": [
    ///     {"concat": {"pointer": "/rows"}},
    ///     {"group_by": {"pointer": "/facets"}},
    /// ]}))?;
    /// # Ok::<(), Error>(())
    /// ```
    ///
    /// # Errors
    /// An unknown merger, or an option that is unknown, missing or malformed.
    pub fn from_json(definition: Value) -> Result<Self, Error> {
        if has_array_as_options(&definition) {
            return Err(Error::invalid(
                "merge: the options of a merger are an array; write an object",
            ));
        }
        serde_json::from_value(definition)
            .map_err(|error| Error::invalid(format!("merge: {error}")))
    }

    /// Rejects invalid options. The message names the field and the remedy.
    pub fn check(&self) -> Result<(), Error> {
        self.check_for(None)
    }

    /// Rejects options that are invalid for requests with this page.
    pub(crate) fn check_for(&self, page: Option<&Page>) -> Result<(), Error> {
        if !(1..=PARTS_MAX).contains(&self.parts().len()) {
            return Err(Error::invalid(format!(
                "merge.each: name 1 to {PARTS_MAX} mergers"
            )));
        }
        let alone = |part: &Self| matches!(part, Self::Each(_) | Self::Http(_) | Self::Grpc(_));
        if let Self::Each(parts) = self
            && parts.iter().any(alone)
        {
            return Err(Error::invalid(
                "merge.each: the list contains each, http or grpc, which cannot be nested; list only other mergers",
            ));
        }
        let accepts_any = |part: &Self| matches!(part, Self::First(options) if options.any);
        if let Self::Each(parts) = self
            && parts.iter().any(accepts_any)
        {
            return Err(Error::invalid(
                "merge.each: first keeps only the members on which all shards agree; leave out any, or use first without each",
            ));
        }
        if self.ignored().count() > IGNORED_MAX {
            return Err(Error::invalid(format!(
                "merge.each: name at most {IGNORED_MAX} pointers in ignore"
            )));
        }
        if self.parts().iter().all(Self::is_ignore) {
            return Err(Error::invalid(
                "merge.ignore: it merges nothing: list it in {\"each\":[…]} beside a merger",
            ));
        }
        self.fold(page, 0).map_or(Ok(()), |fold| fold.check())
    }

    /// Returns the mergers of `each`, or this merger.
    pub(crate) fn parts(&self) -> &[Self] {
        match self {
            Self::Each(parts) => parts,
            _ => std::slice::from_ref(self),
        }
    }

    pub(super) fn is_ignore(&self) -> bool {
        matches!(self, Self::Ignore(_))
    }

    /// Returns the pointers of `ignore`.
    pub(super) fn ignored(&self) -> impl Iterator<Item = &Pointer> {
        self.parts().iter().flat_map(|part| match part {
            Self::Ignore(pointers) => &pointers[..],
            _ => &[],
        })
    }

    fn top_ks(&self) -> impl Iterator<Item = &TopKOptions> {
        self.parts().iter().filter_map(|part| match part {
            Self::TopK(options) => Some(options),
            _ => None,
        })
    }

    /// Returns the mergers that cut the page of a client: the only `top_k`, or those without `k`.
    pub(crate) fn paged(&self) -> impl Iterator<Item = &TopKOptions> {
        let is_alone = self.top_ks().count() == 1;
        self.top_ks()
            .filter(move |options| is_alone || options.k == 0)
    }

    /// Returns the number of best elements that an inner node sends to its parent, or `None` without a `top_k`.
    pub(crate) fn kept(&self, page: Option<&Page>) -> Option<usize> {
        let kept = |options: &TopKOptions| page.map_or(options.k + options.offset, Page::end);
        self.top_ks().map(kept).min()
    }

    /// Returns the merger, or `None` for a merge container.
    pub fn merger(&self) -> Option<Builtin> {
        Builtin::new(self)
    }
}

/// Whether a merger has an array in the place of its options, which serde would accept as the fields of a struct.
fn has_array_as_options(definition: &Value) -> bool {
    let mut members = definition.as_object().into_iter().flatten();
    members.any(|(name, options)| match options {
        Value::Array(_) if name == "ignore" => false,
        Value::Array(parts) => name != "each" || parts.iter().any(has_array_as_options),
        _ => false,
    })
}

impl Serialize for MergeSpec {
    /// Writes a merger without options as its name.
    fn serialize<S: Serializer>(&self, writer: S) -> Result<S::Ok, S::Error> {
        let written = Self::serialize(self, serde_json::value::Serializer);
        let written = written.map_err(S::Error::custom)?;
        let bare = |written: &Map<String, Value>| {
            let (name, options) = written.iter().next()?;
            (*options == Value::Object(Map::new())).then(|| name.clone())
        };
        match written.as_object().and_then(bare) {
            Some(name) => writer.serialize_str(&name),
            None => written.serialize(writer),
        }
    }
}

impl<'de> Deserialize<'de> for MergeSpec {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        reader.deserialize_any(NameOrObject)
    }
}

struct NameOrObject;

impl<'de> Visitor<'de> for NameOrObject {
    type Value = MergeSpec;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "a merger: \"concat\", or an object with one member such as {\"sum\":{\"pointer\":\"/value\"}}",
        )
    }

    fn visit_str<E: serde::de::Error>(self, name: &str) -> Result<MergeSpec, E> {
        refuse_guess(name)?;
        let none = MapDeserializer::new(std::iter::empty::<(&str, &str)>());
        let object = MapDeserializer::new(std::iter::once((name, none)));
        MergeSpec::deserialize(MapAccessDeserializer::new(object))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<MergeSpec, A::Error> {
        let spec = MergeSpec::deserialize(MapAccessDeserializer::new(CheckedName(&mut map)))?;
        match map.next_key::<IgnoredAny>()? {
            None => Ok(spec),
            Some(_) => Err(A::Error::custom(
                "the object has more than one member; name one merger, or several within {\"each\":[…]}",
            )),
        }
    }
}

/// Rejects a name that other tools have for a merger, and says what replaces it.
fn refuse_guess<E: serde::de::Error>(name: &str) -> Result<(), E> {
    let remedy = match name {
        "any" | "or" => "use max, which is true if any flag is",
        "all" | "and" => "use min, which is true if all flags are",
        "avg" | "average" | "mean" => {
            "averages cannot be merged: let the leaves send a sum and a count, and add up both"
        }
        "drop" => "use ignore, which lists the members that may be lost",
        _ => return Ok(()),
    };
    Err(E::custom(format!("there is no merger `{name}`: {remedy}")))
}

/// An object whose names pass [`refuse_guess`].
struct CheckedName<A>(A);

impl<'de, A: MapAccess<'de>> MapAccess<'de> for CheckedName<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        let Some(name) = self.0.next_key::<String>()? else {
            return Ok(None);
        };
        refuse_guess::<A::Error>(&name)?;
        seed.deserialize(name.into_deserializer()).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.0.next_value_seed(seed)
    }
}
