//! Decodes the JSON of requests, with three rules that serde does not have.
//!
//! First, the memory of the decoded value is limited, because the three bytes `{},` can become a struct of hundreds of bytes. The
//! items are measured while serde decodes them, because only the target type knows which parts of a document are decoded. A
//! payload, for example, stays text, however many items it has.
//!
//! Second, a struct must be a JSON object. Serde would also accept an array of its fields.
//!
//! Third, a field that is `null` counts as absent. The entries of a map, and all data of users, stay as they are.

mod nulls;

use crate::error::{Code, Error};
use nulls::WithoutNulls;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use std::any::type_name;
use std::cell::Cell;
use std::fmt;

/// The limit on the size of all decoded items of lists and objects, without their texts. The largest valid request, a fan-out
/// with 4,096 shards of 64 replicas, needs 7 MiB.
const DECODED_BYTES_MAX: usize = 8 << 20;

/// Decodes a document. The inner result is that of the parser.
///
/// # Errors
/// The document has too many items.
pub fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<serde_json::Result<T>, Error> {
    let mut reader = serde_json::Deserializer::from_slice(json);
    let document = Document::new(json);
    let value = T::deserialize(Measured(&mut reader, &document));
    if document.decoded_bytes.get() > DECODED_BYTES_MAX {
        let detail = "the lists and objects of the body have too many items; split the request";
        return Err(Error::new(Code::TooLarge, detail));
    }
    Ok(value.and_then(|value| reader.end().map(|()| value)))
}

/// Returns the path of the field at which decoding fails. It is determined only after a failure, because it needs allocations.
pub fn error_path<T: DeserializeOwned>(json: &[u8]) -> Option<String> {
    let mut reader = serde_json::Deserializer::from_slice(json);
    let document = Document::new(json);
    let error = serde_path_to_error::deserialize::<_, T>(Measured(&mut reader, &document)).err()?;
    Some(error.path().to_string()).filter(|path| path != ".")
}

/// A document that is being decoded.
struct Document<'a> {
    text: &'a [u8],
    /// The total size of the items decoded so far.
    decoded_bytes: Cell<usize>,
}

impl<'a> Document<'a> {
    fn new(text: &'a [u8]) -> Self {
        Self {
            text,
            decoded_bytes: Cell::new(0),
        }
    }
}

/// Wraps a deserializer, visitor, seed or accessor of serde.
struct Measured<'a, T>(T, &'a Document<'a>);

impl<'de, T: DeserializeSeed<'de>> DeserializeSeed<'de> for Measured<'_, T> {
    type Value = T::Value;

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<T::Value, D::Error> {
        let bytes = &self.1.decoded_bytes;
        bytes.set(bytes.get() + size_of::<T::Value>());
        if bytes.get() > DECODED_BYTES_MAX {
            return Err(de::Error::custom("too many items"));
        }
        self.0.deserialize(Measured(reader, self.1))
    }
}

/// Forwards methods whose last argument is a visitor.
macro_rules! forward {
    ($($method:ident($($name:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, T::Error> {
            self.0.$method($($name,)* Measured(visitor, self.1))
        }
    )*};
}

type Names = &'static [&'static str];

impl<'de, T: Deserializer<'de>> Deserializer<'de> for Measured<'_, T> {
    type Error = T::Error;

    forward! {
        deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_option() deserialize_unit() deserialize_seq() deserialize_map()
        deserialize_identifier() deserialize_ignored_any() deserialize_tuple(len: usize)
        deserialize_unit_struct(name: &'static str) deserialize_newtype_struct(name: &'static str)
        deserialize_tuple_struct(name: &'static str, len: usize)
    }

    /// A type with several forms, such as a name or its options, reads an object as fields. A `Value` is data.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, T::Error> {
        // `TypeId` does not exist for types that borrow.
        if type_name::<V::Value>() == type_name::<serde_json::Value>() {
            return self.0.deserialize_any(Measured(visitor, self.1));
        }
        self.0.deserialize_any(Fields(visitor, self.1))
    }

    /// Lists the choices if the value has the wrong type. `serde_json` reports that like a missing value, as a syntax error.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, T::Error> {
        match self
            .0
            .deserialize_enum(name, variants, Measured(visitor, self.1))
        {
            Err(error) if error.to_string().starts_with("expected value") => {
                let choices = variants.join("`, `");
                Err(de::Error::custom(format!(
                    "invalid type, expected one of `{choices}`"
                )))
            }
            result => result,
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: Names,
        visitor: V,
    ) -> Result<V::Value, T::Error> {
        self.0.deserialize_map(Fields(Object(visitor), self.1))
    }
}

/// The visitor of a struct. Its errors do not contain the name of the Rust type.
struct Object<V>(V);

impl<'de, V: Visitor<'de>> Visitor<'de> for Object<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(map)
    }
}

/// Forwards the methods of a visitor for values without parts.
macro_rules! scalars {
    ($($method:ident($($value:ident: $type:ty)?))*) => {$(
        fn $method<E: de::Error>(self $(, $value: $type)?) -> Result<T::Value, E> {
            self.0.$method($($value)?)
        }
    )*};
}

/// Forwards the methods of a visitor for values with parts.
macro_rules! compounds {
    ($($method:ident($access:ident))*) => {$(
        fn $method<A: $access<'de>>(self, access: A) -> Result<T::Value, A::Error> {
            self.0.$method(Measured(access, self.1))
        }
    )*};
}

impl<'de, T: Visitor<'de>> Visitor<'de> for Measured<'_, T> {
    type Value = T::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    scalars! {
        visit_none() visit_unit() visit_bool(value: bool) visit_i64(value: i64) visit_u64(value: u64) visit_f64(value: f64)
        visit_str(value: &str) visit_borrowed_str(value: &'de str) visit_string(value: String) visit_bytes(value: &[u8])
    }

    compounds! {
        visit_some(Deserializer) visit_newtype_struct(Deserializer) visit_seq(SeqAccess) visit_map(MapAccess)
        visit_enum(EnumAccess)
    }
}

/// Like a measured visitor, but the members of an object are fields, which are absent if they are `null`.
struct Fields<'a, T>(T, &'a Document<'a>);

impl<'de, T: Visitor<'de>> Visitor<'de> for Fields<'_, T> {
    type Value = T::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    scalars! {
        visit_unit() visit_bool(value: bool) visit_i64(value: i64) visit_u64(value: u64) visit_f64(value: f64)
        visit_str(value: &str) visit_borrowed_str(value: &'de str)
    }

    compounds! { visit_seq(SeqAccess) }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<T::Value, A::Error> {
        let document = self.1.text;
        let fields = WithoutNulls { members, document };
        self.0.visit_map(Measured(fields, self.1))
    }
}

impl<'de, T: SeqAccess<'de>> SeqAccess<'de> for Measured<'_, T> {
    type Error = T::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, T::Error> {
        self.0.next_element_seed(Measured(seed, self.1))
    }
}

impl<'de, T: MapAccess<'de>> MapAccess<'de> for Measured<'_, T> {
    type Error = T::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, T::Error> {
        self.0.next_key_seed(Measured(seed, self.1))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, T::Error> {
        self.0.next_value_seed(Measured(seed, self.1))
    }
}

impl<'a, 'de, T: EnumAccess<'de>> EnumAccess<'de> for Measured<'a, T> {
    type Error = T::Error;
    type Variant = Measured<'a, T::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), T::Error> {
        let (name, variant) = self.0.variant_seed(seed)?;
        Ok((name, Measured(variant, self.1)))
    }
}

impl<'de, T: VariantAccess<'de>> VariantAccess<'de> for Measured<'_, T> {
    type Error = T::Error;

    fn unit_variant(self) -> Result<(), T::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, T::Error> {
        self.0.newtype_variant_seed(Measured(seed, self.1))
    }

    fn struct_variant<V: Visitor<'de>>(self, _: Names, visitor: V) -> Result<V::Value, T::Error> {
        self.0.struct_variant(&[], Fields(Object(visitor), self.1))
    }

    forward! { tuple_variant(len: usize) }
}
