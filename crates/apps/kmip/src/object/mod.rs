//! A managed object: key material with its attributes.
//!
//! Stored format 1 is a TTLV structure with the tag 0x540001. It holds the Symmetric Key or Secret
//! Data structure, then the attributes without Unique Identifier. Format 2, with the tag 0x540002,
//! has a Template structure in the first place. Another format gets another tag.

mod change;
mod create;
mod rekey;
pub mod template;

use aws_lc_rs::digest::{SHA256, digest};
use zeroize::Zeroizing;

use crate::attribute::{
    ACTIVATION_DATE, ALGORITHM, Attribute, CONSTANTS, DEACTIVATION_DATE, DIGEST, ID, LENGTH, STATE,
};
use crate::message::Version;
use crate::spec::{AES, KeyFormat, ObjectType, Reason, State, Tag};
use crate::ttlv::{Fields, FromValue, Item, Value};
use crate::{Result, require};

/// The Hashing Algorithm SHA-256.
const SHA_256: u32 = 6;

/// A symmetric key, secret data or a template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    kind: Kind,
    format: KeyFormat,
    /// The fields of the Key Block that follow its format. A template has none.
    key_block: Vec<Item>,
    attributes: Vec<Attribute>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Kind {
    SymmetricKey,
    /// With the Secret Data Type.
    SecretData(u32),
    /// With the attributes that it gives to new objects.
    Template(Vec<Attribute>),
}

impl Object {
    /// Returns the stored format.
    #[must_use]
    pub fn encode(&self) -> Zeroizing<Vec<u8>> {
        let tag = if self.is_template() { Tag::StoredTemplate } else { Tag::StoredObject };
        let attributes = self.attributes.iter().map(Attribute::item);
        tag.with([self.content(self.format)].into_iter().chain(attributes)).encode()
    }

    /// Reads the stored format, and applies the dates that have passed.
    pub fn decode(bytes: &[u8], now_unix: i64) -> Result<Self> {
        let stored = [Item::decode(bytes)?];
        if let Some(fields) = Fields(&stored).optional::<Fields<'_>>(Tag::StoredTemplate)? {
            let kind = Kind::Template(Attribute::all(fields.one(Tag::Template)?)?);
            return Ok(Self { attributes: Attribute::all(fields)?, ..Self::empty(kind) });
        }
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

    /// Returns all values of an attribute.
    pub fn values<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Value> {
        self.attributes.iter().filter(move |own| own.name == name).map(|own| &own.value)
    }

    /// Returns the first value of an attribute.
    #[must_use]
    pub fn value<'a, T: FromValue<'a>>(&'a self, name: &str) -> Option<T> {
        self.attributes.iter().find(|attribute| attribute.name == name)?.value.get()
    }

    /// Returns the object's type.
    #[must_use]
    pub fn object_type(&self) -> ObjectType {
        match self.kind {
            Kind::SymmetricKey => ObjectType::SymmetricKey,
            Kind::SecretData(_) => ObjectType::SecretData,
            Kind::Template(_) => ObjectType::Template,
        }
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

    /// Removes a name.
    pub fn remove_name(&mut self, name: &str) {
        self.attributes.retain(|attribute| attribute.as_name() != Some(name));
    }

    /// Tells whether the object has all attributes of a Locate request.
    #[must_use]
    pub fn matches(&self, id: &str, filters: &[Attribute]) -> bool {
        let attributes = self.attributes_with(id, Version(4));
        filters.iter().all(|filter| attributes.iter().any(|own| own.matches(filter, filters)))
    }

    /// Responds to Get, in any state: several clients never activate their keys.
    pub fn get(&self, id: &str, payload: Fields<'_>) -> Result<Vec<Item>> {
        payload.only(&[Tag::UniqueIdentifier, Tag::KeyFormatType, Tag::KeyCompressionType])?;
        let format = payload.optional(Tag::KeyFormatType)?.map_or(Ok(self.format), key_format)?;
        if format == KeyFormat::Raw {
            self.check_length()?;
        }
        Ok(vec![
            Tag::ObjectType.is(self.object_type()),
            Tag::UniqueIdentifier.is(id),
            self.content(format),
        ])
    }

    /// Returns the attributes that a Get Attributes request names, or else all.
    pub fn get_attributes(
        &self,
        id: &str,
        payload: Fields<'_>,
        version: Version,
    ) -> Result<Vec<Item>> {
        let names: Vec<&str> = payload.all(Tag::AttributeName)?;
        let position = |own: &Attribute| names.iter().position(|name| *name == own.name);
        let mut found = self.attributes_with(id, version);
        found.retain(|own| {
            position(own).is_some() || (names.is_empty() && !own.needs_request(version))
        });
        found.sort_by_cached_key(position);
        Ok(found.iter().map(Attribute::item).collect())
    }

    /// Returns the names of the attributes, for Get Attribute List.
    #[must_use]
    pub fn attribute_list(&self, version: Version) -> Vec<Item> {
        let mut attributes = self.attributes_with("", version);
        attributes.retain(|own| !own.is_unlisted(version));
        let names: std::collections::BTreeSet<_> =
            attributes.iter().map(|own| own.name.as_str()).collect();
        names.into_iter().map(|name| Tag::AttributeName.is(name)).collect()
    }

    pub(crate) fn material(&self) -> Result<&[u8]> {
        Fields(&self.key_block).one::<Fields<'_>>(Tag::KeyValue)?.one(Tag::KeyMaterial)
    }

    /// Checks that an AES key has its stated length. The lengths of other algorithms, such as DES,
    /// leave out parity bits.
    pub(crate) fn check_length(&self) -> Result<()> {
        if self.kind == Kind::SymmetricKey && self.value(ALGORITHM) == Some(AES) {
            let bits = self.material()?.len() as i32 * 8;
            require!(
                self.value(LENGTH) == Some(bits),
                InvalidField,
                "{LENGTH} differs from the {bits} bits of KeyMaterial"
            );
        }
        Ok(())
    }

    fn empty(kind: Kind) -> Self {
        Self { kind, format: KeyFormat::Raw, key_block: Vec::new(), attributes: Vec::new() }
    }

    fn is_template(&self) -> bool {
        matches!(self.kind, Kind::Template(_))
    }

    /// Returns the stored attributes and the computed ones.
    fn attributes_with(&self, id: &str, version: Version) -> Vec<Attribute> {
        let mut all = [&[Attribute::new(ID, id)], self.attributes.as_slice()].concat();
        if let Ok(material) = self.material() {
            let mut fields = vec![
                Tag::HashingAlgorithm.is(SHA_256),
                Tag::DigestValue.is(digest(&SHA256, material).as_ref()),
            ];
            fields.extend((version >= Version(1)).then(|| Tag::KeyFormatType.is(self.format)));
            all.push(Attribute::new(DIGEST, Value::Structure(fields)));
            all.extend(CONSTANTS.map(|(name, value)| Attribute::new(name, value)));
        }
        all.retain(|attribute| attribute.exists_in(version));
        all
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
        match &self.kind {
            Kind::SymmetricKey => Tag::SymmetricKey.with([block]),
            Kind::SecretData(kind) => Tag::SecretData.with([Tag::SecretDataType.is(*kind), block]),
            Kind::Template(attributes) => {
                Tag::Template.with(attributes.iter().map(Attribute::item))
            }
        }
    }

    /// Reads the Symmetric Key or Secret Data among the fields of a structure.
    fn from_content(fields: Fields<'_>) -> Result<Self> {
        let (content, kind) = match fields.optional::<Fields<'_>>(Tag::SecretData)? {
            Some(content) => (content, Kind::SecretData(content.one(Tag::SecretDataType)?)),
            None => (fields.one(Tag::SymmetricKey)?, Kind::SymmetricKey),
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
        let object = Self { kind, format, key_block, attributes: Vec::new() };
        require!(!object.material()?.is_empty(), InvalidField, "KeyMaterial is empty");
        Ok(object)
    }
}

fn key_format(number: u32) -> Result<KeyFormat> {
    KeyFormat::of(number).ok_or_else(|| {
        Reason::KeyFormatTypeNotSupported.error("KeyFormatType must be Raw or Opaque")
    })
}
