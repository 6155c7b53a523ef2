//! Decodes a value from the format that [`super`] describes.

use super::cache::CACHED;
use super::{CONFIG, CodecError, SMALL_MAX};
use serde::de::{self, DeserializeSeed, IntoDeserializer as _, Visitor};
use std::fmt;

/// The bytes from which an absent field is decoded. A new field must not need more zeros than this.
static ZEROS: [u8; 256] = [0; 256];

/// The bytes that are not yet decoded.
pub(super) struct Reader<'de>(pub(super) &'de [u8]);

impl de::Error for CodecError {
    #[cold]
    fn custom<T: fmt::Display>(text: T) -> Self {
        Self::Malformed(text.to_string())
    }
}

impl<'de> Reader<'de> {
    #[inline]
    fn take<T: bincode::Decode<()>>(&mut self) -> Result<T, CodecError> {
        let (value, read) = bincode::decode_from_slice(self.0, CONFIG)
            .map_err(<CodecError as de::Error>::custom)?;
        self.0 = self.0.get(read..).unwrap_or_default();
        Ok(value)
    }

    /// Reads an unsigned number. Most are small, and `bincode` is slow for them.
    #[inline]
    fn number(&mut self) -> Result<u64, CodecError> {
        match self.0 {
            [small @ 0..=SMALL_MAX, rest @ ..] => {
                self.0 = rest;
                Ok((*small).into())
            }
            _ => self.take(),
        }
    }

    /// Reads a length or a count. Every element has at least one byte, so the number is limited by the bytes that
    /// follow. An invalid length therefore cannot cause large allocations or long loops.
    #[inline]
    fn len(&mut self) -> Result<usize, CodecError> {
        match usize::try_from(self.number()?) {
            Ok(len) if len <= self.0.len() => Ok(len),
            _ => Err(de::Error::custom("a length is beyond the end")),
        }
    }

    #[inline]
    fn bytes(&mut self) -> Result<&'de [u8], CodecError> {
        let len = self.len()?;
        let (bytes, rest) = self.0.split_at(len);
        self.0 = rest;
        Ok(bytes)
    }

    /// Reads the frame of a struct or variant.
    #[inline]
    fn frame<V: Visitor<'de>>(
        &mut self,
        name: &'static str,
        fields: usize,
        visitor: V,
    ) -> Result<V::Value, CodecError> {
        let frame = self.bytes()?;
        let rest = std::mem::replace(&mut self.0, frame);
        let value = visitor.visit_seq(Parts {
            reader: self,
            left: fields,
            framed: true,
        })?;
        if !self.0.is_empty() {
            return Err(CodecError::Newer(name));
        }
        self.0 = rest;
        Ok(value)
    }
}

/// Elements of a sequence, a map or a tuple, or the fields of a frame.
struct Parts<'a, 'de> {
    reader: &'a mut Reader<'de>,
    left: usize,
    framed: bool,
}

impl<'de> de::SeqAccess<'de> for Parts<'_, 'de> {
    type Error = CodecError;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, CodecError> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        if self.framed && self.reader.0.is_empty() {
            return seed.deserialize(&mut Reader(&ZEROS)).map(Some);
        }
        seed.deserialize(&mut *self.reader).map(Some)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> de::MapAccess<'de> for Parts<'_, 'de> {
    type Error = CodecError;

    #[inline]
    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, CodecError> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    #[inline]
    fn next_value_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<T::Value, CodecError> {
        seed.deserialize(&mut *self.reader)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

/// The same bytes twice. Only the second element advances the reader.
struct Twice<'a, 'de>(Option<Reader<'de>>, &'a mut Reader<'de>);

impl<'de> de::SeqAccess<'de> for Twice<'_, 'de> {
    type Error = CodecError;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, CodecError> {
        seed.deserialize(self.0.take().as_mut().unwrap_or(self.1))
            .map(Some)
    }
}

/// Reads an enum: first the number of its variant, then the content of that variant.
struct Variant<'a, 'de> {
    reader: &'a mut Reader<'de>,
    name: &'static str,
    known: u64,
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = CodecError;
    type Variant = Self;

    #[inline]
    fn variant_seed<T: DeserializeSeed<'de>>(
        self,
        seed: T,
    ) -> Result<(T::Value, Self), CodecError> {
        let variant = self.reader.number()?;
        if variant >= self.known {
            return Err(CodecError::Newer(self.name));
        }
        let variant: de::value::U64Deserializer<CodecError> = variant.into_deserializer();
        Ok((seed.deserialize(variant)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = CodecError;

    #[inline]
    fn unit_variant(self) -> Result<(), CodecError> {
        Ok(())
    }
    #[inline]
    fn newtype_variant_seed<T: DeserializeSeed<'de>>(
        self,
        seed: T,
    ) -> Result<T::Value, CodecError> {
        seed.deserialize(self.reader)
    }
    #[inline]
    fn tuple_variant<V: Visitor<'de>>(
        self,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, CodecError> {
        self.reader.frame(self.name, len, visitor)
    }
    #[inline]
    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, CodecError> {
        self.reader.frame(self.name, fields.len(), visitor)
    }
}

macro_rules! scalars {
    ($($name:ident $visit:ident;)*) => {$(
        #[inline]
        fn $name<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
            visitor.$visit(self.take()?)
        }
    )*};
}

macro_rules! numbers {
    ($($name:ident $visit:ident $type:ident;)*) => {$(
        #[inline]
        fn $name<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
            let number = $type::try_from(self.number()?).map_err(<CodecError as de::Error>::custom)?;
            visitor.$visit(number)
        }
    )*};
}

impl<'de> de::Deserializer<'de> for &mut Reader<'de> {
    type Error = CodecError;

    scalars! {
        deserialize_bool visit_bool;
        deserialize_i8 visit_i8;
        deserialize_i16 visit_i16;
        deserialize_i32 visit_i32;
        deserialize_i64 visit_i64;
        deserialize_i128 visit_i128;
        deserialize_u8 visit_u8;
        deserialize_u128 visit_u128;
        deserialize_f32 visit_f32;
        deserialize_f64 visit_f64;
        deserialize_char visit_char;
    }
    numbers! {
        deserialize_u16 visit_u16 u16;
        deserialize_u32 visit_u32 u32;
        deserialize_u64 visit_u64 u64;
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        let text = std::str::from_utf8(self.bytes()?).map_err(<CodecError as de::Error>::custom)?;
        visitor.visit_borrowed_str(text)
    }
    #[inline]
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        self.deserialize_str(visitor)
    }
    #[inline]
    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        visitor.visit_borrowed_bytes(self.bytes()?)
    }
    #[inline]
    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        self.deserialize_bytes(visitor)
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        if self.take()? {
            visitor.visit_some(self)
        } else {
            visitor.visit_none()
        }
    }
    #[inline]
    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        visitor.visit_unit()
    }
    #[inline]
    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, CodecError> {
        if self.len()? != 0 {
            return Err(CodecError::Newer(name));
        }
        visitor.visit_unit()
    }
    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, CodecError> {
        if name == CACHED {
            return visitor.visit_seq(Twice(Some(Reader(self.0)), self));
        }
        if name == super::REFERENCE
            && let [super::REFERENCE_TAG, rest @ ..] = self.0
        {
            self.0 = rest;
            return visitor.visit_borrowed_bytes(self.bytes()?);
        }
        visitor.visit_newtype_struct(self)
    }
    #[inline]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        let left = self.len()?;
        self.deserialize_tuple(left, visitor)
    }
    #[inline]
    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        left: usize,
        visitor: V,
    ) -> Result<V::Value, CodecError> {
        visitor.visit_seq(Parts {
            reader: self,
            left,
            framed: false,
        })
    }
    #[inline]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CodecError> {
        let left = self.len()?;
        visitor.visit_map(Parts {
            reader: self,
            left,
            framed: false,
        })
    }
    #[inline]
    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, CodecError> {
        self.frame(name, len, visitor)
    }
    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, CodecError> {
        self.frame(name, fields.len(), visitor)
    }
    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, CodecError> {
        visitor.visit_enum(Variant {
            reader: self,
            name,
            known: variants.len() as u64,
        })
    }
    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, CodecError> {
        Err(de::Error::custom("values do not describe themselves"))
    }
    serde::forward_to_deserialize_any! { identifier ignored_any }

    #[inline]
    fn is_human_readable(&self) -> bool {
        false
    }
}
