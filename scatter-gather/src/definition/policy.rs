//! The field `policy` of a definition. It is `"all"`, `"deadline"`, or an object that combines *minimums*, which an answer must
//! meet, with *stops*, which end the wait for the remaining shards. See [`crate::gather::Policy`].

use crate::gather::{Policy, Share};
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserializer, Error, MapAccess, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;

/// The shards that an answer must contain, and how long a request waits for the others.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub enum PolicySpec {
    /// Every shard, or an error.
    #[default]
    All,
    /// All shards that answer in time, at least one.
    Deadline,
    /// Minimums and stops.
    Options(PolicyOptions),
}

/// Minimums and stops.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct PolicyOptions {
    /// The smallest number of shards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum: Option<u32>,
    /// The smallest share of the weight, from 0 to 1. When it is reached, the root waits for a part of the remaining time.
    /// The more weight is missing, the longer it waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub coverage: Option<f64>,
    /// The number of shards after which the root stops waiting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first: Option<u32>,
    /// Shards without which there is no answer. If nothing else is set, the root waits for the others until the deadline.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub required: Vec<String>,
    /// Whether the root waits until the deadline for all shards.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub until_deadline: bool,
}

impl PolicySpec {
    /// Requires the answers of this many shards.
    pub fn quorum(shards: u32) -> Self {
        Self::Options(PolicyOptions {
            quorum: Some(shards),
            ..PolicyOptions::default()
        })
    }

    /// Requires this share of the weight of all shards, from 0 to 1.
    pub fn coverage(share: f64) -> Self {
        Self::Options(PolicyOptions {
            coverage: Some(share),
            ..PolicyOptions::default()
        })
    }

    /// Stops waiting when this many shards have answered.
    pub fn first(shards: u32) -> Self {
        Self::Options(PolicyOptions {
            first: Some(shards),
            ..PolicyOptions::default()
        })
    }

    /// Returns the shards without which there is no answer.
    pub(crate) fn required(&self) -> &[String] {
        match self {
            Self::Options(options) => &options.required,
            Self::All | Self::Deadline => &[],
        }
    }

    /// Returns the policy for a request that calls `shards` shards. `quorum` and `first` are reduced to that number.
    pub(crate) fn policy(&self, shards: usize) -> Policy {
        let most = u32::try_from(shards).unwrap_or(u32::MAX);
        match self {
            Self::All => Policy::ALL,
            Self::Deadline => Policy::DEADLINE,
            // Without this arm, the result would equal `Policy::ALL`, which requires the other shards too.
            Self::Options(PolicyOptions {
                quorum: None,
                coverage: None,
                first: None,
                required,
                ..
            }) if !required.is_empty() => Policy::DEADLINE,
            Self::Options(options) => Policy {
                quorum: options.quorum.map(|quorum| quorum.min(most)),
                coverage: options.coverage.map(Share::of),
                first: options.first.map(|first| first.min(most)),
                until_deadline: options.until_deadline,
            },
        }
    }
}

impl Serialize for PolicySpec {
    fn serialize<S: Serializer>(&self, writer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::All => writer.serialize_str("all"),
            Self::Deadline => writer.serialize_str("deadline"),
            Self::Options(options) => options.serialize(writer),
        }
    }
}

impl<'de> Deserialize<'de> for PolicySpec {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        reader.deserialize_any(NameOrOptions)
    }
}

struct NameOrOptions;

impl<'de> Visitor<'de> for NameOrOptions {
    type Value = PolicySpec;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("\"all\", \"deadline\" or an object such as {\"quorum\":3}")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<PolicySpec, E> {
        match name {
            "all" => Ok(PolicySpec::All),
            "deadline" => Ok(PolicySpec::Deadline),
            other => Err(E::invalid_value(serde::de::Unexpected::Str(other), &self)),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<PolicySpec, A::Error> {
        let options = PolicyOptions::deserialize(MapAccessDeserializer::new(map))?;
        if options == PolicyOptions::default() {
            return Err(A::Error::custom(
                "an empty policy: use \"all\", or name quorum, coverage, first or required",
            ));
        }
        Ok(PolicySpec::Options(options))
    }
}
