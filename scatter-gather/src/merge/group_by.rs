//! `group_by`: adds up the members with the same name in the JSON objects of all answers, for example facet counts. Each name
//! is a *group*. In a list of groups, the key of an element is its name.
//!
//! At most `groups_max` groups are kept. The choice must not depend on the order of arrival, so the groups whose names sort
//! first are kept. The sum of the rest is written at the pointer in the option `other`. Without `other`, an answer that exceeds
//! the limit is rejected. A dropped group is never kept again, because `groups_max` names already sort before it. Therefore the
//! sums of the kept groups are exact.

use super::dropped::Dropped;
use super::fold::{Fold, Room, Staged};
use super::groups::{self, Group, Groups, Name};
use super::kind::{self, Kind};
use super::number::Sum;
use super::response::Response;
use super::sum;
use super::{JsonOptions, MergeFailure, Merged, Pointer, RejectedAnswer, json, json_merge};
use crate::Warning;
use crate::gather::Reason;
use quorate_core::error::Error;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The upper limit of `groups_max`.
const GROUPS_MAX: usize = 100_000;

/// The order of a list of groups.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum GroupOrder {
    /// The largest sum first, and equal sums by key.
    Sum,
    /// By key: `null`, then numbers, then texts.
    Key,
}

/// The options of `group_by`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "options such as {\"pointer\":\"/facets\"}"
)]
#[non_exhaustive]
pub struct GroupByOptions {
    /// The JSON pointer to the groups: an object of numbers or of such objects, or a list. A number can be in a string.
    /// An input can omit `""`, which is the whole answer.
    #[serde(default)]
    #[cfg_attr(feature = "server", schema(required = true))]
    pub pointer: Pointer,
    /// The maximum number of groups. The first ones by name are kept.
    #[serde(default = "GroupByOptions::groups_max")]
    pub groups_max: usize,
    /// The JSON pointer to the sum of all other groups. If absent, an answer that exceeds the limit is rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other: Option<Pointer>,
    /// The number of groups in the result, or in each of its nested objects. The largest are kept. If absent, all are returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top: Option<usize>,
    /// For a list: the JSON pointer to the key within a group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Pointer>,
    /// For a list: the JSON pointer to the number within a group. Its other members stay if the shards agree on them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Pointer>,
    /// For a list: the order of the result. Absent: `sum`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_by: Option<GroupOrder>,
    /// Whether an answer adds nothing if the value is absent or `null`. Otherwise, such an answer is rejected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

impl GroupByOptions {
    const fn groups_max() -> usize {
        10_000
    }
}

/// The state of `group_by`.
pub(super) struct GroupBy {
    options: GroupByOptions,
    room: Room,
    groups: Groups,
    other: Sum,
    /// The members of groups on which the answers disagree, by their pointers within a group.
    disputed: Dropped,
    bytes: usize,
}

/// The changes that an answer causes.
struct Change {
    /// The new sums of the groups of the answer.
    groups: Groups,
    /// The number of stored groups to drop. They are those whose names sort last.
    dropped: usize,
    disputed: Dropped,
    other: Sum,
    bytes: usize,
}

impl GroupBy {
    pub(super) fn new(options: GroupByOptions, room: Room) -> Self {
        Self {
            options,
            room,
            groups: Groups::new(),
            other: Sum::default(),
            disputed: Dropped::default(),
            bytes: 0,
        }
    }

    /// Returns the groups of an answer.
    fn read(
        &self,
        answer: &Response<'_>,
        disputed: &mut Dropped,
    ) -> Result<Groups, RejectedAnswer> {
        let GroupByOptions {
            pointer,
            key,
            value,
            other,
            ..
        } = &self.options;
        let (mut given, mut room) = (Groups::new(), self.room);
        if let (Some(key), Some(value)) = (key, value) {
            for element in json::elements(answer, pointer)? {
                let (name, mut group) = groups::read_element(element, key, value, &mut room)?;
                if let Some(earlier) = given.get(&name) {
                    group.add(earlier, disputed)?;
                }
                given.insert(name, group);
            }
            return Ok(given);
        }
        groups::read_object(
            kind::require(answer, pointer, &[Kind::Object])?,
            pointer,
            &Arc::default(),
            &mut given,
            &mut room,
        )?;
        if other.is_some() && given.keys().any(|name| !name.parents.is_empty()) {
            return Err(RejectedAnswer::malformed(format!(
                "the answer's {pointer} has nested objects, which cannot share the option other: use one group_by for each"
            )));
        }
        Ok(given)
    }

    /// Returns the changes that an answer causes.
    fn change(&self, answer: &Response<'_>) -> Result<Change, RejectedAnswer> {
        let mut disputed = Dropped::default();
        let mut change = Change {
            groups: self.read(answer, &mut disputed)?,
            disputed,
            dropped: 0,
            other: self.other.clone(),
            bytes: self.bytes,
        };
        let mut new = 0;
        for (name, group) in &mut change.groups {
            if let Some(stored) = self.groups.get(name) {
                group.add(stored, &mut change.disputed)?;
                change.bytes -= stored.bytes(name);
            } else {
                new += 1;
            }
            change.bytes += group.bytes(name);
        }
        if let Some(other) = &self.options.other
            && let Some(raw) = json::find(answer, other)?
        {
            change.other.add(&sum::number(raw, other)?)?;
        }
        self.limit(&mut change, new)?;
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
            change.dropped += usize::from(stored.is_some());
            if let Some(group) = changed.as_ref().or(stored.map(|(_, group)| group)) {
                change.bytes -= group.bytes(&name);
                change.other.add(&group.sum)?;
            }
        }
        Ok(())
    }

    /// Returns the result with the `top` largest groups of each object or list.
    fn write(&self, top: usize) -> Result<Merged, MergeFailure> {
        let GroupByOptions {
            pointer,
            value,
            order_by,
            ..
        } = &self.options;
        let by_sum = value.is_some() && *order_by != Some(GroupOrder::Key);
        let mut all: Vec<(&Name, &Group)> = self.groups.iter().collect();
        if top < all.len() && all.iter().any(|(name, _)| !name.parents.is_empty()) {
            // `top` must not hide a conflict that an inner node would report.
            groups::write_object(&all)?;
        }
        let (mut kept, mut other) = (Vec::new(), self.other.clone());
        for siblings in all.chunk_by_mut(|(a, _), (b, _)| a.parents == b.parents) {
            if by_sum || siblings.len() > top {
                // The sort is stable, so equal sums stay ordered by name.
                siblings.sort_by(|(a_name, a), (b_name, b)| {
                    let real_first = a_name.is_placeholder().cmp(&b_name.is_placeholder());
                    real_first.then_with(|| b.sum.compare(&a.sum))
                });
            }
            let (largest, rest) = siblings.split_at(top.min(siblings.len()));
            kept.extend_from_slice(largest);
            for (_, group) in rest {
                let added = other.add(&group.sum);
                added.map_err(|rejected| MergeFailure::NoResult(rejected.detail))?;
            }
        }
        if !by_sum {
            kept.sort_by_key(|(name, _)| *name);
        }
        let groups = pointer.wrap(&match value {
            Some(value) => groups::write_list(&kept, value),
            None => groups::write_object(&kept)?,
        });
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
        match (&options.key, &options.value) {
            (Some(key), Some(value)) if key.overlaps(value) => {
                refuse("value: it must not be within key, nor key within it")
            }
            (Some(_), None) => refuse("value: a list of groups needs both key and value"),
            (None, Some(_)) => refuse("key: a list of groups needs both key and value"),
            (None, None) if options.order_by.is_some() => {
                refuse("order_by: only a list has an order: name key and value, or leave it out")
            }
            _ => Ok(()),
        }
    }

    fn result_pointers(&self) -> Vec<&Pointer> {
        let mut places = vec![&self.options.pointer];
        places.extend(&self.options.other);
        places
    }

    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer> {
        let change = self.change(answer)?;
        Ok(Staged::new(change.bytes, move || {
            for _ in 0..change.dropped {
                self.groups.pop_last();
            }
            self.groups.extend(change.groups);
            self.other = change.other;
            self.disputed.extend("", &change.disputed);
            self.bytes = change.bytes;
        }))
    }

    fn warnings(&self, ignored: &[Pointer]) -> Vec<Warning> {
        let mut lost = Dropped::default();
        lost.extend(&format!("{}/*", self.options.pointer), &self.disputed);
        let warning = lost.warning(
            ignored,
            |named| format!("groups lack {named}, because the leaves disagree and group_by adds up only \"value\""),
            |_, _| "use a merge container".to_owned(),
        );
        warning.into_iter().collect()
    }

    fn partial(&self) -> Result<Merged, MergeFailure> {
        self.write(usize::MAX)
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        self.write(self.options.top.unwrap_or(usize::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::merge::ShardAnswer;

    /// Proves that an answer stages only its own groups, so that its cost does not increase with the merged state.
    #[test]
    fn an_answer_stages_only_its_own_groups() {
        let options = serde_json::json!({"pointer": "", "groups_max": 1_000, "other": "/other"});
        let mut merger = GroupBy::new(serde_json::from_value(options).unwrap(), Room::new(0));
        let answer = |groups: serde_json::Value| ShardAnswer {
            shard: "0".into(),
            index: 0,
            status: 200,
            content_type: None,
            body: groups.to_string().into(),
            nested: false,
        };
        let many = (0..1_000).map(|i| (i.to_string(), serde_json::Value::from(1)));
        let many = answer(many.collect());
        merger.stage(&Response::new(&many)).unwrap().commit();
        let few = serde_json::json!({"7": 1, "a": 1, "0a": 1});
        let change = merger.change(&Response::new(&answer(few))).unwrap();
        assert_eq!((change.groups.len(), change.dropped), (2, 1));
    }
}
