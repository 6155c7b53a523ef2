//! `group_by`: adds up the members with the same name in the JSON objects of all answers, for example facet counts. Each name
//! is a *group*.
//!
//! At most `groups_max` groups are kept. The choice must not depend on the order of arrival, so the groups whose names sort
//! first are kept. The sum of the rest is written at the pointer in the option `other`. Without `other`, an answer that exceeds
//! the limit is rejected. A dropped group is never kept again, because `groups_max` names already sort before it. Therefore the
//! sums of the kept groups are exact.

use super::fold::{Fold, Staged};
use super::number::Sum;
use super::sum;
use super::{
    JsonOptions, MergeFailure, Merged, Pointer, RejectedAnswer, ShardAnswer, json, json_merge,
};
use crate::gather::Reason;
use quorate_core::error::Error;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The upper limit of `groups_max`.
const GROUPS_MAX: usize = 100_000;
/// The size of a group without its name, in bytes.
const GROUP_BYTES: usize = 128;

/// The options of `group_by`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct GroupByOptions {
    /// The JSON pointer to the object of numbers.
    pub pointer: Pointer,
    /// The maximum number of groups. The first ones by name are kept.
    #[serde(default = "GroupByOptions::groups_max")]
    pub groups_max: usize,
    /// The JSON pointer to the sum of all other groups. If absent, an answer that exceeds the limit is rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other: Option<Pointer>,
    /// The number of groups in the result, the largest first. If absent, all are returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top: Option<usize>,
}

impl GroupByOptions {
    const fn groups_max() -> usize {
        10_000
    }
}

/// The state of `group_by`.
pub(super) struct GroupBy {
    options: GroupByOptions,
    groups: BTreeMap<Box<str>, Sum>,
    other: Sum,
    bytes: usize,
}

/// The changes that an answer causes.
struct Change {
    /// The new sums of the groups of the answer.
    groups: BTreeMap<Box<str>, Sum>,
    /// The number of stored groups to drop. They are those whose names sort last.
    dropped: usize,
    other: Sum,
    bytes: usize,
}

impl GroupBy {
    pub(super) fn new(options: GroupByOptions) -> Self {
        Self {
            options,
            groups: BTreeMap::new(),
            other: Sum::default(),
            bytes: 0,
        }
    }

    /// Returns the changes that an answer causes.
    fn change(&self, answer: &ShardAnswer) -> Result<Change, RejectedAnswer> {
        let pointer = &self.options.pointer;
        let raw = json::require(answer, pointer)?;
        let given: BTreeMap<Box<str>, &RawValue> =
            json::read(raw, "an object of numbers", pointer)?;
        let mut change = Change {
            groups: BTreeMap::new(),
            dropped: 0,
            other: self.other.clone(),
            bytes: self.bytes,
        };
        let mut new = 0;
        for (name, value) in given {
            let mut sum = sum::number(value, pointer)?;
            match self.groups.get(&name) {
                Some(stored) => sum.add(stored)?,
                None => new += 1,
            }
            change.groups.insert(name, sum);
        }
        if let Some(other) = &self.options.other
            && let Some(raw) = json::at(json::text(&answer.body)?, other)?
        {
            change.other.add(&sum::number(raw, other)?)?;
        }
        self.limit(&mut change, new)?;
        let added = change.groups.keys();
        let added = added.filter(|name| !self.groups.contains_key(*name));
        change.bytes += added.map(|name| GROUP_BYTES + name.len()).sum::<usize>();
        Ok(change)
    }

    /// Adds the groups whose names sort last to `other` and drops them, until at most `groups_max` are left. `new` is the
    /// number of groups that the answer adds.
    fn limit(&self, change: &mut Change, new: usize) -> Result<(), RejectedAnswer> {
        let GroupByOptions {
            groups_max, other, ..
        } = &self.options;
        let excess = (self.groups.len() + new).saturating_sub(*groups_max);
        if excess > 0 && other.is_none() {
            return Err(RejectedAnswer {
                reason: Reason::MergeBytes,
                detail: format!(
                    "with this answer there are more than groups_max ({groups_max}) groups: raise it, \
                     or name a place for the rest with other"
                ),
            });
        }
        let mut kept = self.groups.iter().rev().peekable();
        for _ in 0..excess {
            let last = kept.peek().map(|(name, _)| *name);
            let changed = change.groups.last_key_value().map(|(name, _)| name);
            let Some(name) = last.max(changed).cloned() else {
                break;
            };
            let stored = kept.next_if(|(stored, _)| **stored == name);
            let changed = change.groups.remove(&name);
            if stored.is_some() {
                change.dropped += 1;
                change.bytes -= GROUP_BYTES + name.len();
            }
            if let Some(sum) = changed.as_ref().or(stored.map(|(_, sum)| sum)) {
                change.other.add(sum)?;
            }
        }
        Ok(())
    }

    fn write<'a>(
        &self,
        groups: impl Iterator<Item = (&'a Box<str>, &'a Sum)>,
        other: &Sum,
    ) -> Result<Merged, MergeFailure> {
        let groups = groups.map(|(name, sum)| format!("{}:{sum}", json::quoted(name)));
        let groups = groups.collect::<Vec<_>>().join(",");
        let groups = self.options.pointer.wrap(&format!("{{{groups}}}"));
        let Some(pointer) = &self.options.other else {
            return Ok(Merged::json(groups));
        };
        let other = pointer.wrap(&other.to_string());
        json_merge::merge_documents(&[groups.into(), other.into()], JsonOptions::default())
    }
}

impl Fold for GroupBy {
    fn check(&self) -> Result<(), Error> {
        let refuse = |problem: &str| Err(Error::invalid(format!("merge.group_by.{problem}")));
        let options = &self.options;
        if options.groups_max == 0 || options.groups_max > GROUPS_MAX {
            return refuse(&format!("groups_max: use 1 to {GROUPS_MAX}"));
        }
        if options.top == Some(0) {
            return refuse("top: use 1 or more, or leave it out");
        }
        if let Some(other) = &options.other
            && other.overlaps(&options.pointer)
        {
            return refuse("other: it must not be within pointer, nor pointer within it");
        }
        Ok(())
    }

    fn result_pointers(&self) -> Vec<&Pointer> {
        let mut places = vec![&self.options.pointer];
        places.extend(&self.options.other);
        places
    }

    fn stage<'a>(&'a mut self, answer: &'a ShardAnswer) -> Result<Staged<'a>, RejectedAnswer> {
        let change = self.change(answer)?;
        Ok(Staged::new(change.bytes, move || {
            for _ in 0..change.dropped {
                self.groups.pop_last();
            }
            self.groups.extend(change.groups);
            self.other = change.other;
            self.bytes = change.bytes;
        }))
    }

    fn partial(&self) -> Result<Merged, MergeFailure> {
        self.write(self.groups.iter(), &self.other)
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        let top = self.options.top.unwrap_or(usize::MAX);
        if top >= self.groups.len() {
            return self.partial();
        }
        let mut groups: Vec<_> = self.groups.iter().collect();
        groups.sort_by(|(a_name, a), (b_name, b)| b.compare(a).then(a_name.cmp(b_name)));
        let mut other = self.other.clone();
        for (_, sum) in groups.drain(top..) {
            let added = other.add(sum);
            added.map_err(|rejected| MergeFailure::NoResult(rejected.detail))?;
        }
        // The result lists the groups by name.
        groups.sort_by_key(|(name, _)| *name);
        self.write(groups.into_iter(), &other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Proves that an answer stages only its own groups, so that its cost does not increase with the merged state.
    #[test]
    fn an_answer_stages_only_its_own_groups() {
        let options = serde_json::json!({"pointer": "", "groups_max": 1_000, "other": "/other"});
        let mut merger = GroupBy::new(serde_json::from_value(options).unwrap());
        let answer = |groups: serde_json::Value| ShardAnswer {
            shard: "0".into(),
            index: 0,
            status: 200,
            content_type: None,
            body: groups.to_string().into(),
            nested: false,
        };
        let many = (0..1_000).map(|i| (i.to_string(), serde_json::Value::from(1)));
        merger.stage(&answer(many.collect())).unwrap().commit();
        let few = serde_json::json!({"7": 1, "a": 1, "0a": 1});
        let change = merger.change(&answer(few)).unwrap();
        assert_eq!((change.groups.len(), change.dropped), (2, 1));
    }
}
