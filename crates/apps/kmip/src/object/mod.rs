//! A managed object: key material with its attributes.
//!
//! Stored format 1 is a TTLV structure with the tag 0x540001. It holds the Symmetric Key or Secret
//! Data structure, then the attributes without Unique Identifier. Another format gets another tag.

mod change;
mod create;

use zeroize::Zeroizing;

use crate::attribute::{
    ACTIVATION_DATE, Attribute, DEACTIVATION_DATE, ID, REVOCATION_REASON, STATE,
};
use crate::spec::{KeyFormat, ObjectType, Reason, State, Tag};
use crate::ttlv::{Fields, FromValue, Item, Value};
use crate::{Result, require};

/// A symmetric key or secret data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    /// The Secret Data Type, or `None` for a symmetric key.
    secret_type: Option<u32>,
    format: KeyFormat,
    /// The fields of the Key Block that follow its format.
    key_block: Vec<Item>,
    attributes: Vec<Attribute>,
}

impl Object {
    /// Returns the stored format.
    #[must_use]
    pub fn encode(&self) -> Zeroizing<Vec<u8>> {
        let attributes = self.attributes.iter().map(Attribute::item);
        Tag::StoredObject.with([self.content(self.format)].into_iter().chain(attributes)).encode()
    }

    /// Reads the stored format, and applies the dates that have passed.
    pub fn decode(bytes: &[u8], now_unix: i64) -> Result<Self> {
        let stored = [Item::decode(bytes)?];
        let fields: Fields<'_> = Fields(&stored).one(Tag::StoredObject)?;
        let mut object = Self::from_content(fields)?;
        object.attributes = Attribute::all(fields)?;
        for (date, state) in
            [(ACTIVATION_DATE, State::Active), (DEACTIVATION_DATE, State::Deactivated)]
        {
            if object.value::<i64>(date).is_some_and(|date| date <= now_unix) {
                object.set(STATE, state.max(object.state()));
            }
        }
        Ok(object)
    }

    /// Returns the first value of an attribute.
    #[must_use]
    pub fn value<'a, T: FromValue<'a>>(&'a self, name: &str) -> Option<T> {
        self.attributes.iter().find(|attribute| attribute.name == name)?.value.get()
    }

    /// Returns the object's type.
    #[must_use]
    pub fn object_type(&self) -> ObjectType {
        self.secret_type.map_or(ObjectType::SymmetricKey, |_| ObjectType::SecretData)
    }

    /// Returns the object's state.
    #[must_use]
    pub fn state(&self) -> State {
        self.value(STATE).and_then(State::of).unwrap_or(State::PreActive)
    }

    /// Returns the object's unique names.
    #[must_use]
    pub fn names(&self) -> Vec<&str> {
        self.attributes.iter().filter_map(Attribute::as_unique_name).collect()
    }

    /// Tells whether the object has all attributes of a Locate request.
    #[must_use]
    pub fn matches(&self, id: &str, filters: &[Attribute]) -> bool {
        let attributes = self.attributes_with(id);
        filters.iter().all(|filter| attributes.iter().any(|own| own.matches(filter, filters)))
    }

    /// Responds to Get, in any state: several clients never activate their keys.
    pub fn get(&self, id: &str, payload: Fields<'_>) -> Result<Vec<Item>> {
        payload.only(&[Tag::UniqueIdentifier, Tag::KeyFormatType, Tag::KeyCompressionType])?;
        let format = payload.optional(Tag::KeyFormatType)?.map_or(Ok(self.format), key_format)?;
        Ok(vec![
            Tag::ObjectType.is(self.object_type()),
            Tag::UniqueIdentifier.is(id),
            self.content(format),
        ])
    }

    /// Returns the attributes that a Get Attributes request names, or else all.
    pub fn get_attributes(&self, id: &str, payload: Fields<'_>) -> Result<Vec<Item>> {
        let names: Vec<&str> = payload.all(Tag::AttributeName)?;
        let position = |own: &Attribute| names.iter().position(|name| *name == own.name);
        let mut found = self.attributes_with(id);
        // PyKMIP cannot decode Revocation Reason, so a client has to ask for it.
        found.retain(|own| {
            position(own).is_some() || (names.is_empty() && own.name != REVOCATION_REASON)
        });
        found.sort_by_cached_key(position);
        Ok(found.iter().map(Attribute::item).collect())
    }

    /// Returns the names of the attributes, for Get Attribute List.
    #[must_use]
    pub fn attribute_list(&self) -> Vec<Item> {
        let names = self.attributes.iter().map(|attribute| attribute.name.as_str());
        let names: std::collections::BTreeSet<_> = names.chain([ID]).collect();
        names.into_iter().map(|name| Tag::AttributeName.is(name)).collect()
    }

    pub(crate) fn material(&self) -> Result<&[u8]> {
        Fields(&self.key_block).one::<Fields<'_>>(Tag::KeyValue)?.one(Tag::KeyMaterial)
    }

    fn attributes_with(&self, id: &str) -> Vec<Attribute> {
        [&[Attribute::new(ID, id)], self.attributes.as_slice()].concat()
    }

    fn set(&mut self, name: &str, value: impl Into<Value>) {
        match self.attributes.iter_mut().find(|attribute| attribute.name == name) {
            Some(attribute) => attribute.value = value.into(),
            None => self.attributes.push(Attribute::new(name, value)),
        }
    }

    fn content(&self, format: KeyFormat) -> Item {
        let block = Tag::KeyBlock
            .with([Tag::KeyFormatType.is(format)].into_iter().chain(self.key_block.clone()));
        match self.secret_type {
            Some(kind) => Tag::SecretData.with([Tag::SecretDataType.is(kind), block]),
            None => Tag::SymmetricKey.with([block]),
        }
    }

    /// Reads the Symmetric Key or Secret Data among the fields of a structure.
    fn from_content(fields: Fields<'_>) -> Result<Self> {
        let (content, secret_type) = match fields.optional::<Fields<'_>>(Tag::SecretData)? {
            Some(content) => (content, Some(content.one(Tag::SecretDataType)?)),
            None => (fields.one(Tag::SymmetricKey)?, None),
        };
        let block: Fields<'_> = content.one(Tag::KeyBlock)?;
        let format = key_format(block.one(Tag::KeyFormatType)?)?;
        // Compression has no meaning for these objects, but pg_tde sends it.
        block.only(&[
            Tag::KeyFormatType,
            Tag::KeyCompressionType,
            Tag::KeyValue,
            Tag::CryptographicAlgorithm,
            Tag::CryptographicLength,
        ])?;
        let value: Fields<'_> = block.one(Tag::KeyValue)?;
        value.only(&[Tag::KeyMaterial])?;
        let mut key_block = vec![Tag::KeyValue.is(value)];
        let (algorithm, length) = (Tag::CryptographicAlgorithm, Tag::CryptographicLength);
        key_block.extend(block.optional::<u32>(algorithm)?.map(|number| algorithm.is(number)));
        key_block.extend(block.optional::<i32>(length)?.map(|bits| length.is(bits)));
        let object = Self { secret_type, format, key_block, attributes: Vec::new() };
        require!(!object.material()?.is_empty(), InvalidField, "KeyMaterial is empty");
        Ok(object)
    }
}

fn key_format(number: u32) -> Result<KeyFormat> {
    KeyFormat::of(number).ok_or_else(|| {
        Reason::KeyFormatTypeNotSupported.error("KeyFormatType must be Raw or Opaque")
    })
}
