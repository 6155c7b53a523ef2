//! The *frame* of a document is what surrounds its merged values: the objects and arrays on the way to them, and their other
//! members.
//!
//! Those other members are compared as a whole. Of two objects with counts, the part on which the shards happen to agree would
//! be a wrong result.

use super::fold::Room;
use super::pointer::{escape, index};
use super::{RejectedAnswer, json};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The size of a member without its texts, in bytes.
const MEMBER_BYTES: usize = 96;
/// The size of a container without its members, in bytes. Most of it is the first node of its map.
const CONTAINER_BYTES: usize = 512;

/// Whether a value belongs to the frame.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Kept,
    Omitted,
    /// Omitted, by a pointer in which `*` stands for each name.
    Dropped,
}

/// An object or an array. The names in an array are its indexes, and its absent elements are written as `null`.
#[derive(Clone, Default)]
pub(super) struct Frame {
    /// The length of an array, or `None` for an object.
    length: Option<usize>,
    members: BTreeMap<String, Member>,
}

#[derive(Clone)]
enum Member {
    /// A JSON text.
    Value(Box<str>),
    Container(Box<Frame>),
}

impl Frame {
    /// Reads the frame around the `named` pointers. `others` is the role of all other members.
    pub(super) fn read(
        container: &RawValue,
        named: &[(&[String], Role)],
        others: Role,
        room: &mut Room,
    ) -> Result<Self, RejectedAnswer> {
        let malformed = |_| RejectedAnswer::malformed("the answer is not an object or an array");
        room.take(CONTAINER_BYTES)?;
        let mut frame = Self::default();
        if container.get().starts_with('[') {
            let elements: Vec<&RawValue> =
                serde_json::from_str(container.get()).map_err(malformed)?;
            frame.length = Some(elements.len());
            for (position, element) in elements.into_iter().enumerate() {
                frame.read_member(position.to_string(), element, named, others, room)?;
            }
        } else {
            for (name, value) in json::members(container).map_err(malformed)? {
                frame.read_member(name, value, named, others, room)?;
            }
        }
        Ok(frame)
    }

    fn read_member(
        &mut self,
        name: String,
        value: &RawValue,
        named: &[(&[String], Role)],
        others: Role,
        room: &mut Room,
    ) -> Result<(), RejectedAnswer> {
        let below = named.iter().filter(|(tokens, role)| {
            tokens
                .first()
                .is_some_and(|token| *token == name || *role == Role::Dropped && token == "*")
        });
        let below: Vec<_> = below.map(|(tokens, role)| (&tokens[1..], *role)).collect();
        if below
            .iter()
            .any(|(tokens, role)| tokens.is_empty() && *role != Role::Kept)
        {
            return Ok(());
        }
        let leads_on = below.iter().any(|(tokens, _)| !tokens.is_empty());
        if leads_on && value.get().starts_with(['{', '[']) {
            let inner = Box::new(Self::read(value, &below, others, room)?);
            self.members.insert(name, Member::Container(inner));
        } else if others == Role::Kept || below.contains(&(&[], Role::Kept)) {
            room.take(MEMBER_BYTES + name.len() + value.get().len())?;
            self.members.insert(name, Member::Value(value.get().into()));
        }
        Ok(())
    }

    /// Keeps the values that `other` has too. A container that only one of the frames has stays, because a shard without
    /// matches may omit it. The order and the grouping of the frames do not change the result. `lose` receives the pointer
    /// and the text of each value that is not kept.
    pub(super) fn agree(&mut self, other: &Self, lose: &mut dyn FnMut(&str, &str)) {
        let pointer = |name: &str| format!("/{}", escape(name));
        for (name, member) in &other.members {
            if let Member::Value(text) = member
                && !self.members.contains_key(name)
            {
                lose(&pointer(name), text);
            }
        }
        self.length = self.length.max(other.length);
        self.members
            .retain(|name, own| match (own, other.members.get(name)) {
                (Member::Value(own), Some(Member::Value(other))) if is_equal(own, other) => {
                    // Equal values can have different texts.
                    if (other.len(), other) < (own.len(), own) {
                        own.clone_from(other);
                    }
                    true
                }
                (Member::Value(own), other) => {
                    lose(&pointer(name), own);
                    if let Some(Member::Value(other)) = other {
                        lose(&pointer(name), other);
                    }
                    false
                }
                (Member::Container(own), Some(Member::Container(other))) => {
                    own.agree(other, &mut |rest, text| lose(&(pointer(name) + rest), text));
                    true
                }
                (Member::Container(_), _) => true,
            });
        for (name, member) in &other.members {
            if matches!(member, Member::Container(_)) && !self.members.contains_key(name) {
                self.members.insert(name.clone(), member.clone());
            }
        }
    }

    /// Returns the text of a value.
    pub(super) fn get(&self, tokens: &[String]) -> Option<&str> {
        let (name, rest) = tokens.split_first()?;
        match self.members.get(name)? {
            Member::Value(text) => rest.is_empty().then_some(text),
            Member::Container(inner) => inner.get(rest),
        }
    }

    /// Whether there is a value at the end of these tokens, or around it.
    pub(super) fn has(&self, tokens: &[String]) -> bool {
        (1..=tokens.len()).any(|length| self.get(&tokens[..length]).is_some())
    }

    /// Returns a container. Where there is none on the way to it, an object is created.
    pub(super) fn container(&mut self, tokens: &[String]) -> &mut Self {
        let Some((name, rest)) = tokens.split_first() else {
            return self;
        };
        if !matches!(self.members.get(name), Some(Member::Container(_))) {
            self.members
                .insert(name.clone(), Member::Container(Box::default()));
        }
        match self.members.get_mut(name) {
            Some(Member::Container(inner)) => inner.container(rest),
            _ => unreachable!("the container was found or inserted above"),
        }
    }

    /// Sets a value below this container to a JSON text.
    pub(super) fn set(&mut self, tokens: &[String], text: &str) {
        if let Some((name, parents)) = tokens.split_last() {
            self.container(parents).insert(name, text);
        }
    }

    /// Sets a member of this container to a JSON text.
    pub(super) fn insert(&mut self, name: &str, text: &str) {
        self.members
            .insert(name.to_owned(), Member::Value(text.into()));
    }

    /// Returns the size in bytes, which covers that of the text.
    pub(super) fn bytes(&self) -> usize {
        let members = self.members.iter().map(|(name, member)| {
            let own = match member {
                Member::Value(text) => text.len(),
                Member::Container(inner) => inner.bytes(),
            };
            MEMBER_BYTES + name.len() + own
        });
        CONTAINER_BYTES + self.length.unwrap_or(0) * "null,".len() + members.sum::<usize>()
    }

    /// Returns the JSON text.
    pub(super) fn text(&self) -> String {
        let mut text = String::new();
        self.write(&mut text);
        text
    }

    fn write(&self, text: &mut String) {
        let write = |member: Option<&Member>, text: &mut String| match member {
            None => text.push_str("null"),
            Some(Member::Value(value)) => text.push_str(value),
            Some(Member::Container(inner)) => inner.write(text),
        };
        // An array cannot hold the members of a shard that has an object in its place.
        let holds_all = |length: &usize| {
            let mut names = self.members.keys();
            names.all(|name| index(name).is_some_and(|position| position < *length))
        };
        if let Some(length) = self.length.filter(holds_all) {
            text.push('[');
            for position in 0..length {
                text.extend((position > 0).then_some(','));
                write(self.members.get(&position.to_string()), text);
            }
            text.push(']');
        } else {
            text.push('{');
            for (position, (name, member)) in self.members.iter().enumerate() {
                text.extend((position > 0).then_some(','));
                text.push_str(&json::quoted(name));
                text.push(':');
                write(Some(member), text);
            }
            text.push('}');
        }
    }
}

fn is_equal(a: &str, b: &str) -> bool {
    a == b || matches!([a, b].map(serde_json::from_str), [Ok(a), Ok(b)] if json::is_equal(a, b))
}
