//! An answer while the mergers read it.
//!
//! Several mergers look for their values in the same answer, and the warnings need the members beside those values. A
//! [`Response`] therefore parses each object or array once, when it is first needed, and remembers where its members are.

use super::note::Note;
use super::{RejectedAnswer, ShardAnswer, json};
use serde::Deserialize;
use serde::de::{Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::cell::OnceCell;
use std::fmt;
use std::ops::Deref;

/// The number of members that are remembered of one object or array. A larger one is parsed again for each pointer.
pub(super) const MEMBERS_MAX: usize = 256;

/// An answer, with the parts of it that were parsed.
pub(super) struct Response<'a> {
    answer: &'a ShardAnswer,
    root: OnceCell<Result<Node<'a>, RejectedAnswer>>,
    /// The note of an inner node. A leaf sends none.
    pub(super) note: Option<Note>,
}

impl<'a> Response<'a> {
    pub(super) fn new(answer: &'a ShardAnswer) -> Self {
        Self {
            answer,
            root: OnceCell::new(),
            note: Note::of(answer),
        }
    }

    /// Returns the whole body, which need not be JSON. Rejects one that is not UTF-8.
    pub(super) fn root(&self) -> Result<&Node<'a>, RejectedAnswer> {
        let read = || json::text(&self.answer.body).map(Node::new);
        self.root.get_or_init(read).as_ref().map_err(Clone::clone)
    }
}

impl Deref for Response<'_> {
    type Target = ShardAnswer;

    fn deref(&self) -> &ShardAnswer {
        self.answer
    }
}

/// A value in an answer.
pub(super) struct Node<'a> {
    pub(super) text: &'a str,
    /// `None` if the text is neither an object nor an array.
    members: OnceCell<Option<Members<'a>>>,
}

/// A member of an object, or an element of an array with its index as the name.
pub(super) struct Member<'a> {
    pub(super) name: Cow<'a, str>,
    pub(super) node: Node<'a>,
    raw: &'a RawValue,
}

#[derive(Default)]
struct Members<'a> {
    first: Vec<Member<'a>>,
    has_more: bool,
}

impl<'a> Node<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self {
            text,
            members: OnceCell::new(),
        }
    }

    /// Returns the first [`MEMBERS_MAX`] members of an object or an array.
    pub(super) fn members(&self) -> &[Member<'a>] {
        self.parsed().map_or(&[], |members| &members.first)
    }

    /// Returns the value at the end of these tokens, or `None`. Rejects a text that is not JSON.
    pub(super) fn find(&self, tokens: &[String]) -> Result<Option<&'a RawValue>, RejectedAnswer> {
        let Some((name, rest)) = tokens.split_first() else {
            return json::follow(self.text, tokens);
        };
        let Some(members) = self.parsed().filter(|members| !members.has_more) else {
            return json::follow(self.text, tokens);
        };
        // If a name occurs several times, the last member counts, as in most parsers.
        match members.first.iter().rfind(|member| member.name == **name) {
            None => Ok(None),
            Some(member) if rest.is_empty() => Ok(Some(member.raw)),
            Some(member) => member.node.find(rest),
        }
    }

    fn parsed(&self) -> Option<&Members<'a>> {
        let parse = || serde_json::from_str(self.text).ok();
        self.members.get_or_init(parse).as_ref()
    }
}

impl<'a> Members<'a> {
    fn push(&mut self, name: Cow<'a, str>, raw: &'a RawValue) {
        let node = Node::new(raw.get());
        self.first.push(Member { name, node, raw });
    }
}

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        reader.deserialize_any(Self::default())
    }
}

/// The name of a member, which is copied only if it has escapes.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut array: A) -> Result<Self, A::Error> {
        while self.first.len() < MEMBERS_MAX {
            let Some(raw) = array.next_element()? else {
                return Ok(self);
            };
            self.push(self.first.len().to_string().into(), raw);
        }
        while array.next_element::<IgnoredAny>()?.is_some() {
            self.has_more = true;
        }
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<Self, A::Error> {
        while self.first.len() < MEMBERS_MAX {
            let Some((Name(name), raw)) = object.next_entry()? else {
                return Ok(self);
            };
            self.push(name, raw);
        }
        while object.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {
            self.has_more = true;
        }
        Ok(self)
    }
}
