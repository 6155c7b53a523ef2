//! Reads and writes the groups of `group_by`: the members of objects, which can be nested, or the elements of a list.

use super::dropped::Dropped;
use super::fold::Room;
use super::frame::{Frame, Role};
use super::kind::Kind;
use super::number::Sum;
use super::sort::Comparable;
use super::{MergeFailure, Pointer, RejectedAnswer, json, sum};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The size of a group without its name, in bytes.
const GROUP_BYTES: usize = 128;
/// The maximum length of all names of the objects around a group, in bytes. Each comparison of two groups reads them.
const PARENTS_BYTES_MAX: usize = 1_024;

/// Identifies a group.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    /// The names of the nested objects that contain the group.
    pub(super) parents: Arc<[String]>,
    /// The key in a list, or the name of the member. An empty nested object has one group with null, so that it stays.
    key: Comparable,
}

/// The sum of a group.
#[derive(Clone, Default)]
pub(super) struct Group {
    pub(super) sum: Sum,
    /// Whether a leaf has written the number as a string.
    is_string: bool,
    /// The rest of the element of a list.
    frame: Option<Box<Frame>>,
}

pub(super) type Groups = BTreeMap<Name, Group>;

impl Name {
    /// Whether this only stands for an empty object.
    pub(super) fn is_placeholder(&self) -> bool {
        self.key == Comparable::Null && !self.parents.is_empty()
    }
}

impl Group {
    fn read(number: &RawValue, pointer: &Pointer) -> Result<Self, RejectedAnswer> {
        // The sum of SQL is null if a group has no values.
        if number.get() == "null" {
            return Ok(Self::default());
        }
        Ok(Self {
            sum: sum::number(number, pointer)?,
            is_string: number.get().starts_with('"'),
            frame: None,
        })
    }

    /// Adds another part of this group. `dropped` receives the pointers within the group at which they disagree.
    pub(super) fn add(
        &mut self,
        other: &Self,
        dropped: &mut Dropped,
    ) -> Result<(), RejectedAnswer> {
        self.is_string |= other.is_string;
        if let (Some(own), Some(other)) = (&mut self.frame, &other.frame) {
            own.agree(other, &mut |pointer, text| {
                dropped.insert(pointer, Kind::of(text));
            });
        }
        self.sum.add(&other.sum)
    }

    /// Returns the size with its name, in bytes.
    pub(super) fn bytes(&self, name: &Name) -> usize {
        let parents = name.parents.iter().map(|it| size_of::<String>() + it.len());
        GROUP_BYTES
            + name.key.bytes()
            + parents.sum::<usize>()
            + self.frame.as_deref().map_or(0, Frame::bytes)
    }

    fn number(&self) -> String {
        let quote = if self.is_string { "\"" } else { "" };
        format!("{quote}{}{quote}", self.sum)
    }
}

/// Adds the members of an object and of the objects in it to `groups`.
pub(super) fn read_object(
    object: &RawValue,
    pointer: &Pointer,
    parents: &Arc<[String]>,
    groups: &mut Groups,
    room: &mut Room,
) -> Result<(), RejectedAnswer> {
    if parents.len() > json::LEVELS_MAX
        || parents.iter().map(String::len).sum::<usize>() > PARENTS_BYTES_MAX
    {
        return Err(RejectedAnswer::malformed(format!(
            "the answer's {pointer} has more than {} nested objects, or their names have more than {PARENTS_BYTES_MAX} bytes",
            json::LEVELS_MAX
        )));
    }
    let mut members: BTreeMap<Box<str>, &RawValue> = json::read(object, "an object", pointer)?;
    // `null` can stand for a number or for an object.
    members.retain(|_, value| value.get() != "null");
    if !parents.is_empty() {
        let names = size_of_val(&**parents) + parents.iter().map(String::len).sum::<usize>();
        room.take((GROUP_BYTES + names) * members.len().max(1))?;
    }
    let name = |key| Name {
        parents: Arc::clone(parents),
        key,
    };
    if members.is_empty() && !parents.is_empty() {
        groups.insert(name(Comparable::Null), Group::default());
    }
    for (key, value) in members {
        if value.get().starts_with('{') {
            let parents = parents.iter().cloned().chain([key.into()]).collect();
            read_object(value, pointer, &parents, groups, room)?;
        } else {
            let group = Group::read(value, pointer).map_err(|_| {
                RejectedAnswer::malformed(format!(
                    "a member of {} is not a number, or has too many digits: set the pointer to an object of numbers, or to a list with \"key\" and \"value\"",
                    json::place(pointer)
                ))
            })?;
            groups.insert(name(Comparable::Text(key)), group);
        }
    }
    Ok(())
}

/// Returns the group of an element of a list.
pub(super) fn read_element(
    element: &RawValue,
    key: &Pointer,
    value: &Pointer,
    room: &mut Room,
) -> Result<(Name, Group), RejectedAnswer> {
    let part = |pointer: &Pointer| {
        json::at(element.get(), pointer)?.ok_or_else(|| {
            RejectedAnswer::malformed(format!("a group of the answer has nothing at {pointer}"))
        })
    };
    let name = Name {
        parents: Arc::default(),
        key: Comparable::read(part(key)?),
    };
    let mut group = Group::read(part(value)?, value)?;
    let named = [(key.tokens(), Role::Kept), (value.tokens(), Role::Omitted)];
    group.frame = Some(Box::new(Frame::read(element, &named, Role::Kept, room)?));
    Ok((name, group))
}

/// Returns the text of an object with these groups, which are ordered by their parents.
pub(super) fn write_object(groups: &[(&Name, &Group)]) -> Result<String, MergeFailure> {
    let mut whole = Frame::default();
    for siblings in groups.chunk_by(|(a, _), (b, _)| a.parents == b.parents) {
        let parents = &siblings[0].0.parents;
        if (1..=parents.len()).any(|depth| whole.get(&parents[..depth]).is_some()) {
            return Err(MergeFailure::NoResult(
                "a group of group_by is a number in one answer and an object in another".to_owned(),
            ));
        }
        let object = whole.container(parents);
        for (name, group) in siblings {
            if let Comparable::Text(name) = &name.key {
                object.insert(name, &group.number());
            }
        }
    }
    Ok(whole.text())
}

/// Returns the text of a list with these groups. `value` is the place of the sum in each.
pub(super) fn write_list(groups: &[(&Name, &Group)], value: &Pointer) -> String {
    let elements = groups.iter().map(|(_, group)| {
        let mut element = group.frame.clone().unwrap_or_default();
        element.set(value.tokens(), &group.number());
        element.text()
    });
    format!("[{}]", elements.collect::<Vec<_>>().join(","))
}
