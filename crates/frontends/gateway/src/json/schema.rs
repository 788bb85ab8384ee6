//! The fields of a message, in the form that conversion needs for every call.

use prost_reflect::{EnumDescriptor, FieldDescriptor, MessageDescriptor};

use super::strict::DATA_FIELDS;

/// A message type.
#[derive(Debug)]
pub struct Schema {
    pub(super) descriptor: MessageDescriptor,
    /// In the order of their numbers.
    pub(super) fields: Vec<Field>,
    /// One bit for each field that a request must have, by position.
    pub(super) required: u128,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) number: u32,
    pub(super) name: String,
    pub(super) json_name: String,
    pub(super) kind: Kind,
    pub(super) is_list: bool,
    /// Whether an absent field differs from one with the default value.
    pub(super) has_presence: bool,
    /// One bit for this field and for each other field of its oneof, by position.
    pub(super) excludes: u128,
}

/// The protobuf types that the API uses.
#[derive(Debug)]
pub(super) enum Kind {
    Bool,
    Int32,
    Uint32,
    Fixed32,
    Uint64,
    Sint64,
    String,
    Bytes,
    Enum(EnumDescriptor),
    Message(Schema),
}

impl Schema {
    /// Reads a message of the API, which must not contain itself.
    ///
    /// # Panics
    /// For a protobuf type that is not supported here. A test reads every RPC's messages.
    #[must_use]
    pub fn of(descriptor: MessageDescriptor) -> Self {
        let all: Vec<_> = descriptor.fields().collect();
        assert!(all.len() <= 128, "{} has too many fields", descriptor.full_name());
        let fields = all.iter().map(|field| Field::of(field, &all)).collect();
        let data = all.iter().enumerate().filter(|(_, one)| DATA_FIELDS.contains(&one.full_name()));
        let required = data.map(|(position, _)| 1_u128 << position).sum();
        Self { descriptor, fields, required }
    }

    /// Returns whether the fields that [`Self::take_field`] took include all required ones.
    pub(super) const fn is_complete(&self, taken: u128) -> bool {
        taken & self.required == self.required
    }

    /// Finds a field by either spelling, unless it or another field of its oneof was taken before.
    pub(super) fn take_field(&self, name: &str, excluded: &mut u128) -> Option<&Field> {
        let field = self.fields.iter().find(|field| field.json_name == name || field.name == name);
        let field = field.filter(|field| field.excludes & *excluded == 0)?;
        *excluded |= field.excludes;
        Some(field)
    }
}

impl Field {
    fn of(field: &FieldDescriptor, all: &[FieldDescriptor]) -> Self {
        let oneof = field.containing_oneof();
        let is_excluded = |other: &FieldDescriptor| {
            other == field || (oneof.is_some() && other.containing_oneof() == oneof)
        };
        let positions = all.iter().enumerate().filter(|(_, other)| is_excluded(other));
        Self {
            number: field.number(),
            name: field.name().to_owned(),
            json_name: field.json_name().to_owned(),
            kind: Kind::of(field),
            is_list: field.is_list(),
            has_presence: field.supports_presence(),
            excludes: positions.map(|(position, _)| 1 << position).sum(),
        }
    }
}

impl Kind {
    fn of(field: &FieldDescriptor) -> Self {
        use prost_reflect::Kind as Declared;
        match field.kind() {
            Declared::Bool => Self::Bool,
            Declared::Int32 => Self::Int32,
            Declared::Uint32 => Self::Uint32,
            Declared::Fixed32 => Self::Fixed32,
            Declared::Uint64 => Self::Uint64,
            Declared::Sint64 => Self::Sint64,
            Declared::String => Self::String,
            Declared::Bytes => Self::Bytes,
            Declared::Enum(values) => Self::Enum(values),
            // Maps and the well-known types have JSON forms of their own.
            Declared::Message(message)
                if message.package_name() == "twinkeep.v1" && !message.is_map_entry() =>
            {
                Self::Message(Schema::of(message))
            }
            other => panic!("{} has the type {other:?}; add it here", field.full_name()),
        }
    }
}
