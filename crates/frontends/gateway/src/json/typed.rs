//! Converts between JSON and the messages of the crypto RPCs, without protobuf bytes in between.
//!
//! Like `direct`, it reads only the usual forms of a request, and leaves the others to the general
//! parser. Names and enum values come from the [`Schema`].

use std::fmt;

use base64::Engine as _;
use bytes::Bytes;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use twinkeep_proto::v1;

use super::direct::unusual;
use super::schema::{Field, Kind, Schema};
use super::write::{Wire, from_values};
use crate::encoding::{BASE64, wiped};
use crate::limits::VALUES_MAX;

/// A message that can be read from JSON.
pub(crate) trait FromJson: Default {
    /// Returns the place of a field, by its name in the `.proto` file.
    fn slot(&mut self, name: &str) -> Option<Slot<'_>>;

    /// Returns `None` if the general parser must read the body.
    fn from_json(schema: &Schema, body: &[u8]) -> Option<Self> {
        // A shorter body cannot have too many values.
        if body.len() > VALUES_MAX {
            return None;
        }
        let mut parser = serde_json::Deserializer::from_slice(body);
        let message = Object(schema, Self::default()).deserialize(&mut parser).ok()?;
        parser.end().ok().map(|()| message)
    }
}

/// A message that can be written as JSON.
pub(crate) trait ToJson {
    /// Returns `None` if the schema is another message's.
    fn to_json(&self, schema: &Schema) -> Option<Vec<u8>>;
}

macro_rules! slots {
    ($($name:ident($type:ty),)*) => {
        /// A field of a request.
        pub(crate) enum Slot<'a> {
            $($name(&'a mut $type),)*
        }

        $(impl<'a> From<&'a mut $type> for Slot<'a> {
            fn from(field: &'a mut $type) -> Self {
                Self::$name(field)
            }
        })*
    };
}

slots! {
    Bool(bool),
    Uint32(u32),
    OptionalUint32(Option<u32>),
    OptionalInt32(Option<i32>),
    Uint64(u64),
    Enum(i32),
    String(String),
    Bytes(Bytes),
    Context(Vec<v1::ContextPair>),
}

impl Slot<'_> {
    fn read<'de>(self, field: &Field, object: &mut impl MapAccess<'de>) -> Option<()> {
        match (self, &field.kind) {
            (Self::Bool(slot), _) => *slot = object.next_value().ok()?,
            (Self::Uint32(slot), _) => *slot = object.next_value().ok()?,
            (Self::OptionalUint32(slot), _) => *slot = Some(object.next_value().ok()?),
            (Self::OptionalInt32(slot), _) => *slot = Some(object.next_value().ok()?),
            (Self::Uint64(slot), _) => *slot = object.next_value::<&str>().ok()?.parse().ok()?,
            (Self::Enum(slot), Kind::Enum(values)) => {
                *slot = values.get_value_by_name(object.next_value().ok()?)?.number();
            }
            (Self::String(slot), _) => *slot = object.next_value().ok()?,
            // As bytes, which the parser need not validate, because the decoder does.
            (Self::Bytes(slot), _) => {
                *slot = wiped(BASE64.decode(object.next_value::<&[u8]>().ok()?).ok()?);
            }
            (Self::Context(slot), Kind::Message(pair)) => {
                *slot = object.next_value_seed(Context(pair)).ok()?;
            }
            _ => return None,
        }
        Some(())
    }
}

/// Reads the fields of a message.
struct Object<'a, M>(&'a Schema, M);

impl<'de, M: FromJson> DeserializeSeed<'de> for Object<'_, M> {
    type Value = M;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<M, D::Error> {
        parser.deserialize_map(self)
    }
}

impl<'de, M: FromJson> Visitor<'de> for Object<'_, M> {
    type Value = M;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<M, A::Error> {
        let (Self(schema, mut message), mut excluded) = (self, 0);
        while let Some(name) = object.next_key::<&str>()? {
            schema
                .take_field(name, &mut excluded)
                .and_then(|field| message.slot(&field.name)?.read(field, &mut object))
                .ok_or_else(unusual::<A::Error>)?;
        }
        if schema.is_complete(excluded) { Ok(message) } else { Err(unusual()) }
    }
}

/// Reads an encryption context.
struct Context<'a>(&'a Schema);

impl<'de> DeserializeSeed<'de> for Context<'_> {
    type Value = Vec<v1::ContextPair>;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Self::Value, D::Error> {
        parser.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for Context<'_> {
    type Value = Vec<v1::ContextPair>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Self::Value, A::Error> {
        let pair = || Object(self.0, v1::ContextPair::default());
        std::iter::from_fn(|| array.next_element_seed(pair()).transpose()).collect()
    }
}

/// The patterns have no `..`, so a new field does not compile until it is listed.
macro_rules! requests {
    ($($message:ident: $($field:ident)+;)*) => {
        $(impl FromJson for v1::$message {
            fn slot(&mut self, name: &str) -> Option<Slot<'_>> {
                let Self { $($field),+ } = self;
                match name {
                    $(stringify!($field) => Some($field.into()),)+
                    _ => None,
                }
            }
        })*
    };
}

/// Fields are listed in the order of their numbers.
macro_rules! responses {
    ($($message:ident: $($field:ident)+;)*) => {
        $(impl ToJson for v1::$message {
            fn to_json(&self, schema: &Schema) -> Option<Vec<u8>> {
                let Self { $($field),+ } = self;
                from_values(schema, &[$(Wire::from($field)),+])
            }
        })*
    };
}

macro_rules! wire_values {
    ($($type:ty: |$value:ident| $wire:expr;)*) => {
        $(impl<'a> From<&'a $type> for Wire<'a> {
            fn from($value: &'a $type) -> Self {
                $wire
            }
        })*
    };
}

wire_values! {
    bool: |flag| Wire::Number((*flag).into());
    u32: |number| Wire::Number((*number).into());
    u64: |number| Wire::Number(*number);
    i32: |number| Wire::Number(number.cast_unsigned().into());
    String: |text| Wire::Delimited(text.as_bytes());
    Bytes: |bytes| Wire::Delimited(bytes);
}

requests! {
    ContextPair: key value;
    EncryptRequest: key_id plaintext encryption_context aad algorithm plaintext_crc32c aad_crc32c
        min_state_index key_version derivation_context;
    DecryptRequest: key_id ciphertext encryption_context aad algorithm ciphertext_crc32c aad_crc32c
        key_version_id min_state_index key_version derivation_context accept_former_key;
    ReEncryptRequest: ciphertext source_key_id source_encryption_context source_aad source_algorithm
        destination_key_id destination_encryption_context destination_aad destination_algorithm
        ciphertext_crc32c source_key_version_id min_state_index source_key_version
        source_derivation_context destination_key_version destination_derivation_context;
    GenerateDataKeyRequest: key_id length_bytes encryption_context aad aad_crc32c min_state_index
        key_version derivation_context;
    GenerateDataKeyWithoutPlaintextRequest: key_id length_bytes encryption_context aad aad_crc32c
        min_state_index key_version derivation_context;
    SignRequest: key_id message message_type algorithm message_crc32c low_s min_state_index
        key_version derivation_context pss_salt_length;
    VerifyRequest: key_id message message_type signature algorithm message_crc32c signature_crc32c
        key_version_id min_state_index key_version derivation_context pss_salt_length;
    GenerateMacRequest: key_id message algorithm message_crc32c min_state_index key_version;
    VerifyMacRequest: key_id message mac algorithm message_crc32c mac_crc32c key_version_id
        min_state_index key_version;
    GenerateRandomRequest: length_bytes min_state_index;
}

responses! {
    EncryptResponse: ciphertext ciphertext_crc32c key_id key_version_id algorithm
        verified_plaintext_crc32c verified_aad_crc32c state_age_ms state_index key_version;
    DecryptResponse: plaintext plaintext_crc32c key_id key_version_id algorithm
        verified_ciphertext_crc32c verified_aad_crc32c state_age_ms state_index;
    ReEncryptResponse: ciphertext ciphertext_crc32c source_key_id source_key_version_id
        destination_key_id destination_key_version_id verified_ciphertext_crc32c state_age_ms
        state_index destination_key_version;
    GenerateDataKeyResponse: plaintext plaintext_crc32c ciphertext ciphertext_crc32c key_id
        key_version_id verified_aad_crc32c state_age_ms state_index key_version;
    GenerateDataKeyWithoutPlaintextResponse: ciphertext ciphertext_crc32c key_id key_version_id
        verified_aad_crc32c state_age_ms state_index key_version;
    SignResponse: signature signature_crc32c key_id key_version_id algorithm verified_message_crc32c
        low_s state_age_ms state_index key_version;
    VerifyResponse: valid key_id key_version_id algorithm verified_message_crc32c
        verified_signature_crc32c state_age_ms state_index;
    GenerateMacResponse: mac mac_crc32c key_id key_version_id algorithm verified_message_crc32c
        state_age_ms state_index key_version;
    VerifyMacResponse: valid key_id key_version_id algorithm verified_message_crc32c
        verified_mac_crc32c state_age_ms state_index;
    GenerateRandomResponse: data data_crc32c state_age_ms state_index;
}
