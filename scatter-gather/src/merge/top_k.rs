//! `top_k`: returns the best elements of the arrays of all shards.
//!
//! At most `k + offset` elements are kept. They are ordered by score, key, shard and position, so that elements with equal
//! scores have the same order for every order of arrival. If the option `key` is set, only the best element for each key
//! counts.

use super::fold::{Fold, Staged};
use super::number::Decimal;
use super::{MergeFailure, Merged, Pointer, RejectedAnswer, ShardAnswer, json};
use quorate_core::error::Error;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// The maximum of `k + offset`.
const KEPT_MAX: usize = 10_000;
/// The size of an entry without its texts, in bytes.
const ENTRY_BYTES: usize = 96;

/// The order of the scores.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// The highest score is the best.
    #[default]
    Desc,
    /// The lowest score is the best.
    Asc,
}

/// The options of `top_k`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TopKOptions {
    /// The JSON pointer to the array.
    pub pointer: Pointer,
    /// The JSON pointer to the score within an element.
    pub score: Pointer,
    /// The JSON pointer to the key within an element. Elements with the same key count once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Pointer>,
    /// The number of elements in the result.
    pub k: usize,
    /// The number of best elements to skip.
    #[serde(default, skip_serializing_if = "crate::definition::is_default")]
    pub offset: usize,
    /// The order of the scores.
    #[serde(default)]
    pub order: Order,
}

/// The state of `top_k`.
pub(super) struct TopK {
    options: TopKOptions,
    /// The elements, the best first.
    kept: Vec<Entry>,
}

struct Entry {
    rank: Rank,
    element: Box<str>,
}

/// The values that determine the order of the elements.
struct Rank {
    score: Decimal,
    key: Option<Box<str>>,
    index: u32,
    position: usize,
}

impl TopK {
    pub(super) fn new(options: TopKOptions) -> Self {
        Self {
            options,
            kept: Vec::new(),
        }
    }

    fn capacity(&self) -> usize {
        self.options.k.saturating_add(self.options.offset)
    }

    /// Compares by score, the better one first.
    fn by_score(&self, a: &Rank, b: &Rank) -> Ordering {
        match self.options.order {
            Order::Asc => a.score.cmp(&b.score),
            Order::Desc => b.score.cmp(&a.score),
        }
    }

    fn compare(&self, a: &Rank, b: &Rank) -> Ordering {
        self.by_score(a, b)
            .then_with(|| a.key.cmp(&b.key))
            .then(a.index.cmp(&b.index))
            .then(a.position.cmp(&b.position))
    }

    /// Returns the elements of an answer that may be among the best, with their texts.
    fn read<'a>(&self, answer: &'a ShardAnswer) -> Result<Vec<(Rank, &'a str)>, RejectedAnswer> {
        let elements = json::elements(answer, &self.options.pointer)?;
        let full = self.kept.len() == self.capacity();
        let worst = self.kept.last().filter(|_| full);
        let mut found = Vec::new();
        for (position, element) in elements.into_iter().enumerate() {
            let rank = Rank {
                score: self.score(element)?,
                key: self.key(element)?,
                index: answer.index,
                position,
            };
            if worst.is_none_or(|worst| self.by_score(&rank, &worst.rank).is_le()) {
                found.push((rank, element.get()));
            }
        }
        Ok(found)
    }

    fn score(&self, element: &RawValue) -> Result<Decimal, RejectedAnswer> {
        let score = part(element, &self.options.score, "score")?;
        json::decimal(score, &self.options.score)
    }

    fn key(&self, element: &RawValue) -> Result<Option<Box<str>>, RejectedAnswer> {
        let Some(pointer) = &self.options.key else {
            return Ok(None);
        };
        Ok(Some(json::canonical(part(element, pointer, "key")?).into()))
    }

    fn write(&self, entries: &[Entry]) -> Merged {
        let elements: Vec<&str> = entries.iter().map(|entry| &*entry.element).collect();
        let elements = format!("[{}]", elements.join(","));
        Merged::json(self.options.pointer.wrap(&elements))
    }
}

fn part<'e>(
    element: &'e RawValue,
    pointer: &Pointer,
    name: &str,
) -> Result<&'e RawValue, RejectedAnswer> {
    json::at(element.get(), pointer)?.ok_or_else(|| {
        RejectedAnswer::malformed(format!(
            "an element of the answer has no {name} at {pointer}"
        ))
    })
}

impl Fold for TopK {
    fn check(&self) -> Result<(), Error> {
        let (k, all) = (self.options.k, self.capacity());
        if k == 0 || all > KEPT_MAX {
            return Err(Error::invalid(format!(
                "merge.top_k.k: k is {k} and k + offset is {all}: use 1 to {KEPT_MAX}"
            )));
        }
        if self.options.score.is_root() && self.options.key.is_some() {
            return Err(Error::invalid(
                "merge.top_k.key: an element that is its own score has no key",
            ));
        }
        Ok(())
    }

    fn result_pointers(&self) -> Vec<&Pointer> {
        vec![&self.options.pointer]
    }

    fn stage<'a>(&'a mut self, answer: &'a ShardAnswer) -> Result<Staged<'a>, RejectedAnswer> {
        let new = self.read(answer)?;
        let kept = self.kept.iter().map(|entry| (&entry.rank, &*entry.element));
        let all = kept.chain(new.iter().map(|(rank, element)| (rank, *element)));
        let mut all: Vec<_> = all.enumerate().collect();
        all.sort_by(|(_, (a, _)), (_, (b, _))| self.compare(a, b));
        if self.options.key.is_some() {
            let mut seen = BTreeSet::new();
            all.retain(|(_, (rank, _))| seen.insert(&rank.key));
        }
        all.truncate(self.capacity());
        let size = |rank: &Rank, element: &str| {
            ENTRY_BYTES
                + rank.score.bytes()
                + element.len()
                + rank.key.as_ref().map_or(0, |key| key.len())
        };
        let sizes = all.iter().map(|(_, (rank, element))| size(rank, element));
        let bytes = sizes.sum();
        let page: Vec<usize> = all.into_iter().map(|(at, _)| at).collect();
        Ok(Staged::new(bytes, move || {
            let mut old: Vec<_> = self.kept.drain(..).map(Some).collect();
            let mut new: Vec<_> = new.into_iter().map(Some).collect();
            self.kept.extend(page.into_iter().filter_map(|at| {
                let Some(at) = at.checked_sub(old.len()) else {
                    return old[at].take();
                };
                // Only the new elements that are kept are copied.
                let (rank, element) = new[at].take()?;
                let element = element.into();
                Some(Entry { rank, element })
            }));
        }))
    }

    fn partial(&self) -> Result<Merged, MergeFailure> {
        Ok(self.write(&self.kept))
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        let from = self.options.offset.min(self.kept.len());
        Ok(self.write(&self.kept[from..]))
    }
}
