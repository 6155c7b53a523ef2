//! Placeholders, which a state machine puts into its replies instead of values. The types of the replies therefore need not know
//! about values, and the state hash covers a checksum instead of all bytes.
//!
//! The first byte of a placeholder determines what follows. An empty value is its own placeholder. While the values are active,
//! every [`Field`] contains a placeholder, so that the data of users is never taken for one.

use super::{Value, ValueRef};
use bytes::Bytes;
use std::sync::Arc;

/// The bytes of the value follow.
const INLINE: u8 = b'=';
/// A reference follows.
const STORED: u8 = b'@';
/// A reference follows in hexadecimal digits, because the field is a text.
const STORED_AS_TEXT: u8 = b'#';

/// A field of a reply that contains a value.
#[derive(Debug)]
pub enum Field<'a> {
    /// Opaque bytes.
    Bytes(&'a mut Bytes),
    /// A text.
    Text(&'a mut Arc<str>),
}

/// The content of a field that is being filled.
#[derive(Debug)]
pub enum Piece {
    /// The bytes are known.
    Loaded(Bytes),
    /// The bytes must be read.
    Wanted(ValueRef),
}

#[inline]
pub(super) fn of(value: &Value) -> Bytes {
    match value {
        _ if value.is_empty() => Bytes::new(),
        Value::Inline(bytes) => [&[INLINE], &bytes[..]].concat().into(),
        Value::Stored(stored) => [&[STORED], &stored.to_bytes()[..]].concat().into(),
    }
}

pub(super) fn of_text(value: &Value) -> Arc<str> {
    let Value::Stored(stored) = value else {
        return String::from_utf8_lossy(&of(value)).into();
    };
    let digits = hex::encode(stored.to_bytes());
    format!("{}{digits}", char::from(STORED_AS_TEXT)).into()
}

impl Field<'_> {
    fn content(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Text(text) => text.as_bytes(),
        }
    }

    /// Whether the value is empty, so that the field needs no filling.
    pub fn is_empty(&self) -> bool {
        self.content().is_empty()
    }

    /// Returns the reference in the placeholder, if it has one.
    #[inline]
    pub fn reference(&self) -> Option<ValueRef> {
        match self.content().split_first()? {
            (&STORED, bytes) => ValueRef::from_bytes(bytes),
            (&STORED_AS_TEXT, digits) => ValueRef::from_bytes(&hex::decode(digits).ok()?),
            _ => None,
        }
    }

    /// Returns what the placeholder stands for.
    #[inline]
    pub fn piece(&self) -> Piece {
        if let Some(stored) = self.reference() {
            return Piece::Wanted(stored);
        }
        let (kind, bytes) = self.content().split_first().unwrap_or((&INLINE, &[]));
        assert_eq!(*kind, INLINE, "each field contains a placeholder");
        Piece::Loaded(Bytes::copy_from_slice(bytes))
    }

    /// Replaces the placeholder.
    #[inline]
    pub fn fill(self, value: Bytes) {
        match self {
            Self::Bytes(bytes) => *bytes = value,
            Self::Text(text) => *text = String::from_utf8_lossy(&value).into(),
        }
    }
}
