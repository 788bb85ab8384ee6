//! Converts a request from JSON to protobuf in one pass, without building a message.
//!
//! Only the forms that clients usually send are accepted: padded standard base64, enum names,
//! non-negative integers and no `null`. Any other request, valid or not, is left to the general
//! parser, so that parser alone decides what is refused and with which message.

use std::fmt;

use base64::Engine as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::schema::{Field, Kind, Schema};
use crate::encoding::BASE64;
use crate::limits::VALUES_MAX;

/// A length is a varint that is padded to this size, so that it can be filled in afterwards.
const LENGTH_BYTES: usize = 4;

/// Returns the request as protobuf, or `None` if the general parser must read it.
pub(super) fn to_protobuf(schema: &Schema, body: &[u8]) -> Option<Vec<u8>> {
    let mut out = Output { bytes: Vec::with_capacity(body.len()), values_left: VALUES_MAX };
    let mut parser = serde_json::Deserializer::from_slice(body);
    parser.deserialize_map(Object { schema, out: &mut out }).and_then(|()| parser.end()).ok()?;
    Some(out.bytes)
}

pub(super) fn unusual<E: Error>() -> E {
    E::custom("left to the general parser")
}

struct Output {
    bytes: Vec<u8>,
    /// Counts at least as many values as [`super::check_shape`] does.
    values_left: usize,
}

impl Output {
    fn count<E: Error>(&mut self) -> Result<(), E> {
        self.values_left = self.values_left.checked_sub(1).ok_or_else(unusual)?;
        Ok(())
    }

    fn varint(&mut self, field: &Field, value: u64) {
        encode_key(field.number, WireType::Varint, &mut self.bytes);
        encode_varint(value, &mut self.bytes);
    }

    fn delimited<E: Error>(
        &mut self,
        field: &Field,
        write: impl FnOnce(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        encode_key(field.number, WireType::LengthDelimited, &mut self.bytes);
        self.bytes.extend([0x80, 0x80, 0x80, 0]);
        let start = self.bytes.len();
        write(self)?;
        let mut rest = self.bytes.len() - start;
        for byte in &mut self.bytes[start - LENGTH_BYTES..start] {
            *byte |= (rest & 0x7f) as u8;
            rest >>= 7;
        }
        if rest == 0 { Ok(()) } else { Err(unusual()) }
    }
}

/// Reads the fields of a message.
struct Object<'a> {
    schema: &'a Schema,
    out: &'a mut Output,
}

impl<'de> Visitor<'de> for Object<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        let Self { schema, out } = self;
        out.count::<A::Error>()?;
        let mut excluded = 0_u128;
        while let Some(name) = object.next_key::<&str>()? {
            let field = schema.take_field(name, &mut excluded).ok_or_else(unusual::<A::Error>)?;
            object.next_value_seed(Value { field, is_list: field.is_list, out })?;
        }
        if schema.is_complete(excluded) { Ok(()) } else { Err(unusual()) }
    }
}

/// Reads the value of a field, or one element of it.
struct Value<'a> {
    field: &'a Field,
    is_list: bool,
    out: &'a mut Output,
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        self.out.count::<D::Error>()?;
        if self.is_list { parser.deserialize_seq(self) } else { parser.deserialize_any(self) }
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the field's type")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        let Kind::Bool = self.field.kind else { return Err(unusual()) };
        self.out.varint(self.field, value.into());
        Ok(())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        let Self { field, out, .. } = self;
        match (&field.kind, u32::try_from(value)) {
            (Kind::Uint64, _) | (Kind::Uint32, Ok(_)) => out.varint(field, value),
            (Kind::Int32, _) if i32::try_from(value).is_ok() => out.varint(field, value),
            (Kind::Fixed32, Ok(value)) => {
                encode_key(field.number, WireType::ThirtyTwoBit, &mut out.bytes);
                out.bytes.extend(value.to_le_bytes());
            }
            _ => return Err(unusual()),
        }
        Ok(())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        let field = self.field;
        match &field.kind {
            Kind::String => self.out.delimited(field, |out| {
                out.bytes.extend_from_slice(text.as_bytes());
                Ok(())
            }),
            Kind::Bytes => self.out.delimited(field, |out| {
                BASE64.decode_vec(text, &mut out.bytes).map_err(|_| unusual())
            }),
            Kind::Enum(values) => {
                let value = values.get_value_by_name(text).ok_or_else(unusual::<E>)?;
                self.out.varint(field, i64::from(value.number()).cast_unsigned());
                Ok(())
            }
            _ if text.bytes().all(|byte| byte.is_ascii_digit()) => {
                self.visit_u64(text.parse().map_err(|_| unusual::<E>())?)
            }
            _ => Err(unusual()),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<(), A::Error> {
        let Self { field, is_list: true, out } = self else { return Err(unusual()) };
        out.count::<A::Error>()?;
        while array.next_element_seed(Value { field, is_list: false, out })?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<(), A::Error> {
        let Kind::Message(schema) = &self.field.kind else { return Err(unusual()) };
        self.out.delimited(self.field, |out| Object { schema, out }.visit_map(object))
    }
}
