//! `top_k`: returns the best elements of the arrays of all shards.
//!
//! At most `k + offset` elements are kept. They are ordered by score, key, shard and position, so that elements with equal
//! scores have the same order for every order of arrival. If the option `key` is set, only the best element for each key
//! counts.
//!
//! The page of a client is right only if the leaves have cut their arrays by the same order. With a page, an answer in another
//! order is therefore rejected, and elements with equal scores stay in the order of their leaf.

use super::fold::{Fold, Staged};
use super::kind::is_number;
use super::response::Response;
use super::sort::{Comparable, FIELDS_MAX, MissingScores, Order, ScoreKind, SortField};
use super::{MergeFailure, Merged, Page, Pointer, RejectedAnswer, json};
use crate::Warning;
use crate::gather::Reason;
use quorate_core::error::Error;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The maximum of `k + offset`.
pub(crate) const KEPT_MAX: usize = 10_000;
/// The size of an entry without its texts, in bytes.
const ENTRY_BYTES: usize = 96;

/// The options of `top_k`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "options such as {\"pointer\":\"/hits\",\"score\":\"/score\",\"k\":10}"
)]
#[non_exhaustive]
pub struct TopKOptions {
    /// The JSON pointer to the array. An input can omit `""`, which is the whole answer.
    #[serde(default)]
    #[cfg_attr(feature = "server", schema(required = true))]
    pub pointer: Pointer,
    /// The JSON pointer to the score within an element.
    pub score: Pointer,
    /// The JSON pointer to the key within an element. Elements with the same key count once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Pointer>,
    /// The number of elements in the result. It can be 0 if the definition has `page`, whose limit replaces it. An input can
    /// omit a 0.
    #[serde(default)]
    #[cfg_attr(feature = "server", schema(required = true))]
    pub k: usize,
    /// The number of best elements to skip.
    #[serde(default, skip_serializing_if = "crate::definition::is_default")]
    pub offset: usize,
    /// The order of the scores.
    #[serde(default)]
    pub order: Order,
    /// How the scores are read. Absent: as numbers, or as texts in the order of their code points.
    #[serde(rename = "as", default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<ScoreKind>,
    /// The place of elements whose score is absent or `null`. Absent: their answer is rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<MissingScores>,
    /// The fields that order elements with equal scores.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub then: Vec<SortField>,
    /// Whether an answer adds nothing if the value is absent or `null`. Otherwise, such an answer is rejected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// The state of `top_k`.
pub(super) struct TopK {
    options: TopKOptions,
    /// The whole order, which has at least one field.
    fields: Vec<SortField>,
    is_paged: bool,
    /// The member in which a leaf may repeat its limit.
    echo: Option<Pointer>,
    /// The lowest limit at which a leaf has cut its array, although the page needs more.
    capped_at: Option<usize>,
    types: Types,
    /// The elements, the best first.
    kept: Vec<Entry>,
}

struct Entry {
    rank: Rank,
    element: Box<str>,
}

/// The values that determine the order of the elements.
struct Rank {
    /// The score of the first field. It is separate, so that an order with one field allocates no list.
    score: Comparable,
    further: Box<[Comparable]>,
    key: Comparable,
    /// The greatest key of the elements with equal scores that the leaf has put before this one, if it exceeds `key`.
    behind: Option<Arc<Comparable>>,
    index: u32,
    position: usize,
}

impl Rank {
    fn scores(&self) -> impl Iterator<Item = &Comparable> {
        std::iter::once(&self.score).chain(&self.further)
    }

    fn tiebreak(&self) -> &Comparable {
        self.behind.as_deref().unwrap_or(&self.key)
    }

    fn bytes(&self) -> usize {
        let values = self
            .scores()
            .chain([&self.key])
            .chain(self.behind.as_deref());
        size_of_val(&*self.further) + values.map(Comparable::bytes).sum::<usize>()
    }
}

/// The types that the scores have had, with one bit for each field. Servers differ in how they order numbers among texts.
#[derive(Clone, Copy, Default)]
struct Types {
    numbers: u64,
    texts: u64,
    /// The fields with a text that is not a number.
    words: u64,
}

impl Types {
    fn add(&mut self, rank: &Rank) {
        for (field, score) in rank.scores().take(2 * FIELDS_MAX).enumerate() {
            self.numbers |= u64::from(matches!(score, Comparable::Number(_))) << field;
            self.texts |= u64::from(matches!(score, Comparable::Text(_))) << field;
            if self.words & (1 << field) == 0
                && matches!(score, Comparable::Text(text) if !is_number(text))
            {
                self.words |= 1 << field;
            }
        }
    }

    /// Returns the description of the first field that has both types as an error.
    fn check(self, fields: &[SortField]) -> Result<(), String> {
        let mixed = fields.get((self.numbers & self.texts).trailing_zeros() as usize);
        mixed.map_or(Ok(()), |field| {
            Err(format!(
                "the scores at {} are both numbers and texts: let the leaves send one type, or set \"as\":\"number\"",
                field.score
            ))
        })
    }
}

impl TopK {
    pub(super) fn new(
        mut options: TopKOptions,
        page: Option<&Page>,
        echo: Option<Pointer>,
    ) -> Self {
        let mut fields = Vec::new();
        if let Some(page) = page {
            (options.offset, options.k) = (page.offset, page.limit);
            fields.clone_from(&page.order);
        }
        if fields.is_empty() {
            fields.push(SortField {
                score: options.score.clone(),
                order: options.order,
                kind: options.kind,
                missing: options.missing,
            });
        }
        fields.extend_from_slice(&options.then);
        Self {
            options,
            fields,
            is_paged: page.is_some(),
            echo,
            capped_at: None,
            types: Types::default(),
            kept: Vec::new(),
        }
    }

    fn capacity(&self) -> usize {
        self.options.k.saturating_add(self.options.offset)
    }

    /// Compares by the scores, the better element first.
    fn by_scores(&self, a: &Rank, b: &Rank) -> Ordering {
        self.fields[0].compare(&a.score, &b.score).then_with(|| {
            let further = self.fields[1..]
                .iter()
                .zip(a.further.iter().zip(&b.further));
            let mut further = further.map(|(field, (a, b))| field.compare(a, b));
            further
                .find(|order| order.is_ne())
                .unwrap_or(Ordering::Equal)
        })
    }

    fn compare(&self, a: &Rank, b: &Rank) -> Ordering {
        self.by_scores(a, b)
            .then_with(|| a.tiebreak().cmp(b.tiebreak()))
            .then(a.index.cmp(&b.index))
            .then(a.position.cmp(&b.position))
    }

    /// Returns the elements of an answer that may be among the best, with their texts, and records the types of all scores.
    fn read<'a>(
        &self,
        elements: Vec<&'a RawValue>,
        index: u32,
        types: &mut Types,
    ) -> Result<Vec<(Rank, &'a str)>, RejectedAnswer> {
        let full = self.kept.len() == self.capacity();
        let worst = self.kept.last().filter(|_| full);
        let is_candidate = |(rank, _): &(Rank, &str)| {
            worst.is_none_or(|worst| self.by_scores(rank, &worst.rank).is_le())
        };
        let mut found = Vec::new();
        let mut previous: Option<(Rank, &str)> = None;
        for (position, element) in elements.into_iter().enumerate() {
            let further = self.fields[1..].iter().map(|field| field.read(element));
            let mut rank = Rank {
                score: self.fields[0].read(element)?,
                further: further.collect::<Result<_, _>>()?,
                key: self.key(element)?,
                behind: None,
                index,
                position,
            };
            types.add(&rank);
            types
                .check(&self.fields)
                .map_err(RejectedAnswer::malformed)?;
            if self.is_paged
                && let Some((previous, _)) = &previous
            {
                self.follow(previous, &mut rank)?;
            }
            found.extend(previous.replace((rank, element.get())).filter(is_candidate));
        }
        found.extend(previous.filter(is_candidate));
        Ok(found)
    }

    /// Keeps an element behind its predecessor in the answer. If a smaller key moved it forward, a longer answer of the leaf would
    /// change the earlier pages.
    fn follow(&self, previous: &Rank, rank: &mut Rank) -> Result<(), RejectedAnswer> {
        match self.by_scores(previous, rank) {
            Ordering::Equal if *previous.tiebreak() > rank.key => {
                let behind = previous.behind.clone();
                rank.behind = behind.or_else(|| Some(Arc::new(previous.key.clone())));
                Ok(())
            }
            Ordering::Less | Ordering::Equal => Ok(()),
            Ordering::Greater => {
                let equal = previous
                    .scores()
                    .zip(rank.scores())
                    .take_while(|(a, b)| a == b);
                Err(RejectedAnswer {
                    reason: Reason::Unordered,
                    detail: format!(
                        "element {} of the answer is out of order by {}, so the page could be wrong: top_k and page.sort must have the order of the leaves",
                        rank.position,
                        self.fields[equal.count()].score
                    ),
                })
            }
        }
    }

    /// Returns the limit that a leaf has echoed, if that has cut its array of `length` elements before the end of the page.
    fn cap(&self, answer: &Response<'_>, length: usize) -> Result<Option<usize>, RejectedAnswer> {
        let Some(echo) = self.echo.as_ref().filter(|_| length < self.capacity()) else {
            return Ok(None);
        };
        let limit =
            json::find(answer, echo)?.and_then(|limit| json::unquoted(limit).get().parse().ok());
        Ok(limit.filter(|limit| *limit == length))
    }

    fn key(&self, element: &RawValue) -> Result<Comparable, RejectedAnswer> {
        let Some(pointer) = &self.options.key else {
            return Ok(Comparable::Null);
        };
        let key = json::at(element.get(), pointer)?.ok_or_else(|| {
            RejectedAnswer::malformed(format!("an element of the answer has no key at {pointer}"))
        })?;
        Ok(Comparable::read(key))
    }

    fn write(&self, entries: &[Entry]) -> Result<Merged, MergeFailure> {
        if let (Some(limit), Some(echo)) = (self.capped_at, &self.echo) {
            return Err(MergeFailure::NoResult(format!(
                "a leaf has lowered the limit from {} to {limit}, so the page could lack elements: set page.max to {limit}. \
                 If {echo} is not the leaf's limit, name it in page.drop",
                self.capacity()
            )));
        }
        self.types
            .check(&self.fields)
            .map_err(MergeFailure::NoResult)?;
        let elements: Vec<&str> = entries.iter().map(|entry| &*entry.element).collect();
        let elements = format!("[{}]", elements.join(","));
        Ok(Merged::json(self.options.pointer.wrap(&elements)))
    }
}

impl Fold for TopK {
    fn check(&self) -> Result<(), Error> {
        let (k, all) = (self.options.k, self.capacity());
        if k == 0 {
            return Err(Error::invalid(format!(
                "merge.top_k.k: it is missing or 0: use 1 to {KEPT_MAX}, or let the client choose with page"
            )));
        }
        if all > KEPT_MAX {
            return Err(Error::invalid(format!(
                "merge.top_k.k: k is {k} and k + offset is {all}: use 1 to {KEPT_MAX}"
            )));
        }
        if self.options.then.len() > FIELDS_MAX {
            return Err(Error::invalid(format!(
                "merge.top_k.then: name at most {FIELDS_MAX} fields"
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

    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer> {
        let mut types = Types::default();
        let elements = json::elements(answer, &self.options.pointer)?;
        let cap = self.cap(answer, elements.len())?;
        let new = self.read(elements, answer.index, &mut types)?;
        let kept = self.kept.iter().map(|entry| (&entry.rank, &*entry.element));
        let all = kept.chain(new.iter().map(|(rank, element)| (rank, *element)));
        let mut all: Vec<_> = all.enumerate().collect();
        all.sort_by(|(_, (a, _)), (_, (b, _))| self.compare(a, b));
        if self.options.key.is_some() {
            let mut seen = BTreeSet::new();
            all.retain(|(_, (rank, _))| seen.insert(&rank.key));
        }
        all.truncate(self.capacity());
        let size = |rank: &Rank, element: &str| ENTRY_BYTES + rank.bytes() + element.len();
        let sizes = all.iter().map(|(_, (rank, element))| size(rank, element));
        let bytes = sizes.sum();
        let page: Vec<usize> = all.into_iter().map(|(at, _)| at).collect();
        Ok(Staged::new(bytes, move || {
            self.capped_at = self.capped_at.into_iter().chain(cap).min();
            self.types.numbers |= types.numbers;
            self.types.texts |= types.texts;
            self.types.words |= types.words;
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

    fn warnings(&self, _ignored: &[Pointer]) -> Vec<Warning> {
        // With a page, an answer in another order than that of the texts is rejected.
        if self.is_paged {
            return Vec::new();
        }
        let only_numbers = self.types.texts & !self.types.words;
        let mut fields = self.fields.iter().take(2 * FIELDS_MAX).enumerate();
        let found =
            fields.find(|(bit, field)| field.kind.is_none() && only_numbers & (1 << bit) != 0);
        let warning = found.map(|(_, field)| {
            let detail = format!(
                r#"the scores at {} are numbers in strings, and as texts, "9" exceeds "10": add "as":"number", or "as":"lowercase" to compare texts"#,
                json::quoted(&field.score.to_string())
            );
            Warning::new("compared_texts", detail)
        });
        warning.into_iter().collect()
    }

    fn partial(&self) -> Result<Merged, MergeFailure> {
        self.write(&self.kept)
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        let from = self.options.offset.min(self.kept.len());
        self.write(&self.kept[from..])
    }
}
