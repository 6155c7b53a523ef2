//! Encodes a value in the format that [`super`] describes.

use super::{CONFIG, LARGE_TAG, SMALL_MAX};
use crate::value::ValueRef;
use bincode::error::EncodeError;
use serde::ser::{self, Serialize};
use std::fmt;

/// The error type of the encoder, which has no values: all types of Quorate can be encoded, and writing to a `Vec`
/// cannot fail. Without error checks, encoding is a third faster.
#[derive(Debug)]
pub(super) enum Never {}

type Written = Result<(), Never>;

impl fmt::Display for Never {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {}
    }
}

impl std::error::Error for Never {}

impl ser::Error for Never {
    #[cold]
    fn custom<T: fmt::Display>(text: T) -> Self {
        panic!("a value without an encoding: {text}")
    }
}

/// The output of [`super::encode_into`] and [`super::encode_without_hints`].
pub(super) struct Buffer {
    pub(super) bytes: Vec<u8>,
    pub(super) hints: Hints,
    /// The addresses of the stored values so far, if they are collected.
    pub(super) references: Option<Vec<std::ops::Range<u64>>>,
}

/// Determines how the values that [`super::hint`] marks are encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hints {
    /// The values are written.
    Written,
    /// Zeros are written instead.
    Omitted,
    /// Zeros are written instead, and there was at least one such value.
    Found,
}

/// Appends values to a buffer.
pub(super) struct Writer<'a>(pub(super) &'a mut Buffer);

impl bincode::enc::write::Writer for Writer<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.0.bytes.extend_from_slice(bytes);
        Ok(())
    }
}

impl<'a> Writer<'a> {
    fn put(&mut self, value: impl bincode::Encode) {
        bincode::encode_into_writer(value, self, CONFIG)
            .expect("scalars encode, and the writer takes everything");
    }

    /// Writes an unsigned number. Most are small, or are IDs and times, and `bincode` is slow for them.
    #[inline]
    fn number(&mut self, value: u64) {
        match u8::try_from(value) {
            Ok(small @ 0..=SMALL_MAX) => self.0.bytes.push(small),
            _ if value > u32::MAX.into() => {
                let mut large = [LARGE_TAG; 9];
                large[1..].copy_from_slice(&value.to_le_bytes());
                self.0.bytes.extend_from_slice(&large);
            }
            _ => self.put(value),
        }
    }

    #[inline]
    fn bytes(mut self, bytes: &[u8]) -> Written {
        self.number(bytes.len() as u64);
        self.0.bytes.extend_from_slice(bytes);
        Ok(())
    }

    /// Writes a reference to a stored value, which is given as bytes.
    fn reference<T: Serialize + ?Sized>(self, bytes: &T) -> Written {
        self.0.bytes.push(super::REFERENCE_TAG);
        let after_length = self.0.bytes.len() + 1;
        bytes.serialize(Writer(self.0))?;
        if let Some(references) = &mut self.0.references {
            let stored = ValueRef::from_bytes(&self.0.bytes[after_length..]);
            references.push(stored.expect("a reference has a fixed length").range());
        }
        Ok(())
    }

    /// Writes the length of a sequence or map.
    #[inline]
    fn count(mut self, len: Option<usize>) -> Result<Self, Never> {
        self.number(len.expect("std's collections know their length") as u64);
        Ok(self)
    }

    /// Begins a frame, with one byte for its length.
    #[inline]
    fn frame(self) -> Frame<'a> {
        self.0.bytes.push(0);
        let begin = self.0.bytes.len();
        Frame {
            out: self.0,
            begin,
            end: begin,
        }
    }
}

/// The fields of a struct or variant.
pub(super) struct Frame<'a> {
    out: &'a mut Buffer,
    /// The offset of the first field.
    begin: usize,
    /// The end of the last field that contains a byte other than zero.
    end: usize,
}

impl Frame<'_> {
    #[inline]
    fn field<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        let at = self.out.bytes.len();
        value.serialize(Writer(self.out))?;
        match &self.out.bytes[at..] {
            [] | [0] => {}
            [0, rest @ ..] if is_zero(rest) => {}
            _ => self.end = self.out.bytes.len(),
        }
        Ok(())
    }

    #[inline]
    fn close(self) -> Written {
        let Self { out, begin, end } = self;
        let out = &mut out.bytes;
        out.truncate(end);
        match u8::try_from(end - begin) {
            Ok(length @ 0..=SMALL_MAX) => out[begin - 1] = length,
            _ => make_room(out, begin),
        }
        Ok(())
    }
}

#[cold]
fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

/// Writes a frame length that needs more than the one reserved byte, and moves the fields to make room for it. The fields extend
/// from `begin` to the end of `out`.
fn make_room(out: &mut Vec<u8>, begin: usize) {
    let end = out.len();
    let mut length = [0; 9];
    let bytes = bincode::encode_into_slice(end - begin, &mut length, CONFIG)
        .expect("a length has at most 9 bytes");
    out.extend_from_slice(&length[1..bytes]);
    out.copy_within(begin..end, begin + bytes - 1);
    out[begin - 1..begin + bytes - 1].copy_from_slice(&length[..bytes]);
}

macro_rules! scalars {
    ($($name:ident $type:ty;)*) => {$(
        #[inline]
        fn $name(mut self, value: $type) -> Written {
            self.put(value);
            Ok(())
        }
    )*};
}

impl<'a> ser::Serializer for Writer<'a> {
    type Ok = ();
    type Error = Never;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeMap = Self;
    type SerializeStruct = Frame<'a>;
    type SerializeTupleStruct = Frame<'a>;
    type SerializeStructVariant = Frame<'a>;
    type SerializeTupleVariant = Frame<'a>;

    scalars! {
        serialize_bool bool;
        serialize_i8 i8;
        serialize_i16 i16;
        serialize_i32 i32;
        serialize_i64 i64;
        serialize_i128 i128;
        serialize_u8 u8;
        serialize_u128 u128;
        serialize_f32 f32;
        serialize_f64 f64;
        serialize_char char;
    }

    #[inline]
    fn serialize_u16(self, value: u16) -> Written {
        self.serialize_u64(value.into())
    }
    #[inline]
    fn serialize_u32(self, value: u32) -> Written {
        self.serialize_u64(value.into())
    }
    #[inline]
    fn serialize_u64(mut self, value: u64) -> Written {
        self.number(value);
        Ok(())
    }
    #[inline]
    fn serialize_str(self, value: &str) -> Written {
        self.bytes(value.as_bytes())
    }
    #[inline]
    fn serialize_bytes(self, value: &[u8]) -> Written {
        self.bytes(value)
    }

    #[inline]
    fn serialize_none(self) -> Written {
        self.0.bytes.push(0);
        Ok(())
    }
    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Written {
        self.0.bytes.push(1);
        value.serialize(self)
    }
    #[inline]
    fn serialize_unit(self) -> Written {
        Ok(())
    }
    #[inline]
    fn serialize_unit_struct(self, _: &'static str) -> Written {
        self.frame().close()
    }
    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Written {
        if name == super::HINT && self.0.hints != Hints::Written {
            self.0.hints = Hints::Found;
            self.0.bytes.push(0);
            return Ok(());
        }
        if name == super::REFERENCE {
            return self.reference(value);
        }
        value.serialize(self)
    }
    #[inline]
    fn serialize_unit_variant(mut self, _: &'static str, variant: u32, _: &'static str) -> Written {
        self.number(variant.into());
        Ok(())
    }
    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        mut self,
        _: &'static str,
        variant: u32,
        _: &'static str,
        value: &T,
    ) -> Written {
        self.number(variant.into());
        value.serialize(self)
    }
    #[inline]
    fn serialize_seq(self, len: Option<usize>) -> Result<Self, Never> {
        self.count(len)
    }
    #[inline]
    fn serialize_map(self, len: Option<usize>) -> Result<Self, Never> {
        self.count(len)
    }
    #[inline]
    fn serialize_tuple(self, _: usize) -> Result<Self, Never> {
        Ok(self)
    }
    #[inline]
    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Frame<'a>, Never> {
        Ok(self.frame())
    }
    #[inline]
    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Frame<'a>, Never> {
        Ok(self.frame())
    }
    #[inline]
    fn serialize_struct_variant(
        mut self,
        _: &'static str,
        variant: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Frame<'a>, Never> {
        self.number(variant.into());
        Ok(self.frame())
    }
    #[inline]
    fn serialize_tuple_variant(
        self,
        name: &'static str,
        variant: u32,
        variant_name: &'static str,
        len: usize,
    ) -> Result<Frame<'a>, Never> {
        self.serialize_struct_variant(name, variant, variant_name, len)
    }
    #[inline]
    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! parts {
    ($($trait:ident $name:ident for $type:ident: $put:expr, $end:expr;)*) => {$(
        impl ser::$trait for $type<'_> {
            type Ok = ();
            type Error = Never;
            #[inline]
            fn $name<T: Serialize + ?Sized>(&mut self, value: &T) -> Written { $put(self, value) }
            #[inline]
            fn end(self) -> Written { $end(self) }
        }
    )*};
}

#[inline]
fn element<T: Serialize + ?Sized>(writer: &mut Writer<'_>, value: &T) -> Written {
    value.serialize(Writer(writer.0))
}

parts! {
    SerializeSeq serialize_element for Writer: element, |_| Ok(());
    SerializeTuple serialize_element for Writer: element, |_| Ok(());
    SerializeTupleStruct serialize_field for Frame: Frame::field, Frame::close;
    SerializeTupleVariant serialize_field for Frame: Frame::field, Frame::close;
}

impl ser::SerializeMap for Writer<'_> {
    type Ok = ();
    type Error = Never;
    #[inline]
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Written {
        element(self, key)
    }
    #[inline]
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        element(self, value)
    }
    #[inline]
    fn end(self) -> Written {
        Ok(())
    }
}

macro_rules! named_fields {
    ($($trait:ident)*) => {$(
        impl ser::$trait for Frame<'_> {
            type Ok = ();
            type Error = Never;
            #[inline]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, _: &'static str, value: &T) -> Written {
                self.field(value)
            }
            #[inline]
            fn end(self) -> Written { self.close() }
        }
    )*};
}

named_fields! { SerializeStruct SerializeStructVariant }
