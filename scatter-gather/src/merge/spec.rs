//! The definition of a merger.
//!
//! A merger is an object with one member, whose name is the merger and whose value is its options, such as
//! `{"sum":{"pointer":"/value"}}`. A merger that needs no options can be written as its name, such as `"concat"`.

use super::concat::{Concat, ConcatOptions};
use super::count::{Count, CountOptions};
use super::each::Each;
use super::first::First;
use super::fold::{Fold, Limited};
use super::group_by::{GroupBy, GroupByOptions};
use super::histogram::{Histogram, HistogramOptions};
use super::json_merge::{JsonMerge, JsonOptions};
use super::majority::{Majority, MajorityOptions};
use super::min_max::MinMax;
use super::sum::SumFold;
use super::top_k::{TopK, TopKOptions};
use super::{MergeAccumulator, Merger, Pointer};
use quorate_core::error::Error;
use serde::de::value::{MapAccessDeserializer, MapDeserializer};
use serde::de::{Deserializer, Error as _, IgnoredAny, MapAccess, Visitor};
use serde::ser::{Error as _, Serializer};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::cmp::Ordering;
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
    /// Returns the smallest number.
    Min(PointerOptions),
    /// Returns the largest number.
    Max(PointerOptions),
    /// Counts answers or elements of arrays.
    Count(CountOptions),
    /// Adds up the counts of buckets.
    Histogram(HistogramOptions),
    /// Adds up numbers by group.
    GroupBy(GroupByOptions),
    /// Merges documents member by member.
    Json(JsonOptions),
    /// Returns one of the answers.
    First(NoOptions),
    /// Returns the answer of more than half of the shards.
    Majority(MajorityOptions),
    /// Runs several mergers on the same answers.
    #[cfg_attr(feature = "server", schema(value_type = Vec<serde_json::Value>))]
    Each(Vec<MergeSpec>),
    /// Calls a merge container that accepts JSON lines.
    Http(MergeContainer),
    /// Calls a merge container that uses gRPC.
    Grpc(MergeContainer),
}

/// No options.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NoOptions {}

/// The options of `sum`, `min` and `max`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PointerOptions {
    /// The JSON pointer to the number.
    pub pointer: Pointer,
}

/// A merge container: its URL, or its options.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = Container))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "write the URL of the merge container, or {\"url\":…,\"pure\":true}"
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
    /// Whether the container is a pure function: its result depends only on the answers, and a call has no side effects. A
    /// failed call is retried only if this is true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pure: bool,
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
    /// in each answer, and `score` is the pointer to the number in each element.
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
        let alone = |part: &Self| matches!(part, Self::Each(_) | Self::Http(_) | Self::Grpc(_));
        if let Self::Each(parts) = self
            && parts.iter().any(alone)
        {
            return Err(Error::invalid(
                "merge.each: the list contains each, http or grpc, which cannot be nested; list only other mergers",
            ));
        }
        self.fold().map_or(Ok(()), |fold| fold.check())
    }

    /// Returns the initial state of the merger. Returns `None` for a merge container, which keeps its own state.
    pub(super) fn fold(&self) -> Option<Box<dyn Fold>> {
        Some(match self.clone() {
            Self::Concat(options) => Box::new(Concat::new(options)),
            Self::TopK(options) => Box::new(TopK::new(options)),
            Self::Sum(options) => Box::new(SumFold::new(options.pointer)),
            Self::Min(options) => Box::new(MinMax::new(options.pointer, Ordering::Less)),
            Self::Max(options) => Box::new(MinMax::new(options.pointer, Ordering::Greater)),
            Self::Count(options) => Box::new(Count::new(options)),
            Self::Histogram(options) => Box::new(Histogram::new(options)),
            Self::GroupBy(options) => Box::new(GroupBy::new(options)),
            Self::Json(options) => Box::new(JsonMerge::new(options)),
            Self::First(_) => Box::new(First::default()),
            Self::Majority(options) => Box::new(Majority::new(options)),
            Self::Each(parts) => {
                let parts: Option<Vec<_>> = parts.iter().map(Self::fold).collect();
                Box::new(Each { parts: parts? })
            }
            Self::Http(_) | Self::Grpc(_) => return None,
        })
    }

    /// Returns the merger, or `None` for a merge container.
    pub fn merger(&self) -> Option<Builtin> {
        self.fold().map(|_| Builtin(self.clone()))
    }
}

/// Whether a merger has an array in the place of its options, which serde would accept as the fields of a struct.
fn has_array_as_options(definition: &Value) -> bool {
    let mut members = definition.as_object().into_iter().flatten();
    members.any(|(name, options)| match options {
        Value::Array(parts) => name != "each" || parts.iter().any(has_array_as_options),
        _ => false,
    })
}

/// A built-in merger.
#[derive(Clone, Debug)]
pub struct Builtin(MergeSpec);

impl Builtin {
    fn fold(&self) -> Box<dyn Fold> {
        let fold = self.0.fold();
        fold.expect("a Builtin is created only from a specification that has a fold")
    }
}

impl Merger for Builtin {
    fn init(&self, merge_bytes: usize) -> Box<dyn MergeAccumulator> {
        Box::new(Limited {
            fold: self.fold(),
            merge_bytes,
        })
    }

    fn accepts(&self) -> &'static str {
        if self.fold().reads_json() {
            "application/json"
        } else {
            "*/*"
        }
    }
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
        let none = MapDeserializer::new(std::iter::empty::<(&str, &str)>());
        let object = MapDeserializer::new(std::iter::once((name, none)));
        MergeSpec::deserialize(MapAccessDeserializer::new(object))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<MergeSpec, A::Error> {
        let spec = MergeSpec::deserialize(MapAccessDeserializer::new(&mut map))?;
        match map.next_key::<IgnoredAny>()? {
            None => Ok(spec),
            Some(_) => Err(A::Error::custom(
                "the object has more than one member; name one merger, or several within {\"each\":[…]}",
            )),
        }
    }
}
