//! The resources that jobs require and workers provide.

use quorate_core::error::Error;
use quorate_core::hash;
use quorate_core::types::integer;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The number of bytes that a resource counts toward size limits in addition to its texts. It exceeds the overhead of the
/// encoding.
const RESOURCE_BYTES: usize = 16;

/// The resources that a job requires or a worker provides, by name.
///
/// ```
/// # use quorate_work_queue::workers::Resources;
/// let resources = Resources::new().quantity("gpu", 1).labels("codec", ["av1", "h264"]);
/// assert_eq!(resources.to_string(), "codec=av1,h264 gpu=1");
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Resources(Vec<(Arc<str>, Resource)>);

/// The value of a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Resource {
    /// An amount that a job uses up while it runs.
    Quantity(u64),
    /// Properties that any number of jobs can use. A worker must have all that a job names.
    Labels(Vec<Arc<str>>),
}

impl Resources {
    /// Returns an empty set of resources.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Sets an amount that a job uses up while it runs.
    #[must_use]
    pub fn quantity(self, name: &str, amount: u64) -> Self {
        self.with(name, Resource::Quantity(amount))
    }

    /// Sets properties that any number of jobs can use.
    #[must_use]
    pub fn labels<'a>(self, name: &str, labels: impl IntoIterator<Item = &'a str>) -> Self {
        self.with(
            name,
            Resource::Labels(labels.into_iter().map(Arc::from).collect()),
        )
    }

    fn with(self, name: &str, resource: Resource) -> Self {
        self.into_iter().chain([(name.into(), resource)]).collect()
    }

    /// Returns the resources in the order of their names.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&Arc<str>, &Resource)> {
        self.0.iter().map(|(name, resource)| (name, resource))
    }

    /// Whether there are no resources.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the labels of a resource, if it exists.
    pub fn labels_of(&self, name: &str) -> Option<&[Arc<str>]> {
        let found = self.iter().find(|(other, _)| ***other == *name);
        found.map(|(_, resource)| resource.labels())
    }

    /// Returns the name and amount of each resource that is a quantity.
    pub(crate) fn quantities(&self) -> impl Iterator<Item = (&Arc<str>, u64)> {
        self.iter().filter_map(|(name, resource)| match resource {
            Resource::Quantity(amount) => Some((name, *amount)),
            Resource::Labels(_) => None,
        })
    }

    /// Whether these provided resources satisfy `required`, while other jobs occupy the amounts in `used`.
    pub(crate) fn cover(&self, required: &Self, used: &BTreeMap<Arc<str>, u64>) -> bool {
        required.iter().all(|(name, required)| {
            let provided = self.iter().find(|(provided, _)| *provided == name);
            match (required, provided.map(|(_, resource)| resource)) {
                (Resource::Quantity(0), _) => true,
                (Resource::Quantity(amount), Some(Resource::Quantity(total))) => {
                    *amount <= total.saturating_sub(used.get(name).copied().unwrap_or(0))
                }
                (Resource::Labels(labels), Some(Resource::Labels(all))) => {
                    labels.iter().all(|label| all.binary_search(label).is_ok())
                }
                _ => false,
            }
        })
    }

    /// Returns a hash of the resources, which is 0 if there are none. Waiting requests for work are grouped by it.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.iter().fold(0, |hash, (name, resource)| {
            let hash = hash::fold_bytes(hash, name.as_bytes());
            match resource {
                Resource::Quantity(amount) => hash::fold(hash, *amount),
                Resource::Labels(labels) => {
                    let labels = labels.iter().map(|label| label.as_bytes());
                    labels.fold(hash, hash::fold_bytes)
                }
            }
        })
    }

    /// Returns the number of resources and labels.
    pub(crate) fn elements(&self) -> usize {
        self.0.iter().map(|(_, it)| 1 + it.labels().len()).sum()
    }

    /// Returns the size that counts towards limits, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.iter().fold(0, |sum, (name, resource)| {
            let labels = resource.labels().iter().map(|label| label.len() + 1);
            sum + name.len() + RESOURCE_BYTES + labels.sum::<usize>()
        })
    }
}

impl Resource {
    fn labels(&self) -> &[Arc<str>] {
        match self {
            Self::Labels(labels) => labels,
            Self::Quantity(_) => &[],
        }
    }
}

impl FromIterator<(Arc<str>, Resource)> for Resources {
    /// Sorts names and labels, so that equal requirements have equal values. If a name occurs twice, its last value wins.
    fn from_iter<I: IntoIterator<Item = (Arc<str>, Resource)>>(resources: I) -> Self {
        let mut all = Vec::from_iter(resources);
        all.reverse();
        all.sort_by(|one, other| one.0.cmp(&other.0));
        all.dedup_by(|one, other| one.0 == other.0);
        for (_, resource) in &mut all {
            if let Resource::Labels(labels) = resource {
                labels.sort();
                labels.dedup();
            }
        }
        Self(all)
    }
}

impl IntoIterator for Resources {
    type Item = (Arc<str>, Resource);
    type IntoIter = std::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl fmt::Display for Resources {
    /// Writes `codec=av1,h264 gpu=1`. Labels that look like a number are in double quotes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (name, resource)) in self.iter().enumerate() {
            let space = if place == 0 { "" } else { " " };
            match resource {
                Resource::Quantity(amount) => write!(f, "{space}{name}={amount}")?,
                Resource::Labels(labels) => {
                    let text = labels.join(",");
                    let quote = if looks_like_number(&text) { "\"" } else { "" };
                    write!(f, "{space}{name}={quote}{text}{quote}")?;
                }
            }
        }
        Ok(())
    }
}

impl FromStr for Resources {
    type Err = Error;

    /// Reads what [`Display`](fmt::Display) writes. Each name may occur only once.
    fn from_str(text: &str) -> Result<Self, Error> {
        let mut all = BTreeMap::new();
        for item in text.split_whitespace() {
            let Some((name, value)) = item.split_once('=').filter(|(name, _)| !name.is_empty())
            else {
                bail!(
                    InvalidArgument,
                    "{item:?} is not a resource; write NAME=QUANTITY or NAME=LABEL,…, such as gpu=1 or codec=av1,h264"
                );
            };
            let resource = match value.parse() {
                Ok(amount) => Resource::Quantity(amount),
                Err(_) if looks_like_number(value) => bail!(
                    InvalidArgument,
                    "{item}: a quantity is a whole number of 0 or more; use a smaller unit for fractions, or write a label as '{name}=\"{value}\"'"
                ),
                Err(_) => {
                    Resource::Labels(value.trim_matches('"').split(',').map(Arc::from).collect())
                }
            };
            ensure!(
                all.insert(Arc::from(name), resource).is_none(),
                InvalidArgument,
                "the resource {name} is given twice; give one quantity, or all labels as {name}=LABEL,…"
            );
        }
        Ok(all.into_iter().collect())
    }
}

/// Resources by name.
#[derive(Default, Deserialize, Serialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = Resources))]
pub(crate) struct ResourcesIn(BTreeMap<String, ResourceIn>);

/// The value of a resource.
#[derive(Deserialize, Serialize)]
#[serde(
    untagged,
    expecting = r#"write a resource as a whole number of 0 or more, a label, or a list of labels, such as {"gpu":1,"codec":["av1"]}"#
)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = Resource))]
enum ResourceIn {
    /// An amount that a job uses up while it runs.
    Quantity(#[serde(deserialize_with = "integer")] u64),
    /// One label.
    Label(String),
    /// Properties that any number of jobs can use. A worker must have all that a job names.
    Labels(Vec<String>),
}

impl From<ResourcesIn> for Resources {
    fn from(resources: ResourcesIn) -> Self {
        let read = |resource| match resource {
            ResourceIn::Quantity(amount) => Resource::Quantity(amount),
            ResourceIn::Label(label) => Resource::Labels(vec![label.into()]),
            ResourceIn::Labels(labels) => {
                Resource::Labels(labels.into_iter().map(Arc::from).collect())
            }
        };
        resources
            .0
            .into_iter()
            .map(|(name, resource)| (name.into(), read(resource)))
            .collect()
    }
}

impl From<Resources> for ResourcesIn {
    fn from(resources: Resources) -> Self {
        let show = |resource| match resource {
            Resource::Quantity(amount) => ResourceIn::Quantity(amount),
            Resource::Labels(labels) => {
                ResourceIn::Labels(labels.iter().map(ToString::to_string).collect())
            }
        };
        Self(
            resources
                .into_iter()
                .map(|(name, resource)| (name.to_string(), show(resource)))
                .collect(),
        )
    }
}

/// Writes and reads resources by name in JSON, TOML and YAML, and as they are in the log.
pub(super) mod by_name {
    use super::{Resources, ResourcesIn};
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

    pub(crate) fn serialize<S: Serializer>(all: &Resources, to: S) -> Result<S::Ok, S::Error> {
        match to.is_human_readable() {
            true => ResourcesIn::from(all.clone()).serialize(to),
            false => all.serialize(to),
        }
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Resources, D::Error> {
        match from.is_human_readable() {
            true => ResourcesIn::deserialize(from).map(Resources::from),
            false => Resources::deserialize(from),
        }
    }
}

/// Whether labels with this text need quotes, because they could be mistaken for a quantity.
fn looks_like_number(text: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_digit() || "+-.".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_read_as_they_are_shown_and_have_one_value() {
        let text = r#"codec=av1,h264 cuda="12.1" gpu=1 zone="1""#;
        let expected = Resources::new()
            .labels("codec", ["av1", "h264"])
            .labels("cuda", ["12.1"])
            .quantity("gpu", 1)
            .labels("zone", ["1"]);
        assert_eq!(expected.to_string(), text);
        assert_eq!(text.parse(), Ok(expected));
        for bad in ["gpu", "gpu=-1", "gpu=+0.5", "codec=av1 codec=h264"] {
            assert!(bad.parse::<Resources>().is_err(), "{bad}");
        }
    }
}
