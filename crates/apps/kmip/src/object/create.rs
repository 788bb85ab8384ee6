//! Create and Register.

use std::ops::RangeInclusive;

use zeroize::Zeroizing;

use super::{Kind, Object};
use crate::attribute::{
    ALGORITHM, Attribute, INITIAL_DATE, LAST_CHANGE_DATE, LENGTH, OBJECT_TYPE, STATE,
    STORAGE_STATUS_MASK,
};
use crate::spec::{AES, KeyFormat, ObjectType, Reason, State, Tag};
use crate::ttlv::{Fields, Value};
use crate::{Result, require};

/// The Cryptographic Algorithms HMAC-SHA1 to HMAC-SHA512, whose keys FortiGate creates.
const HMACS: RangeInclusive<u32> = 7..=11;

impl Object {
    /// Generates the key of a Create request.
    pub fn create(payload: Fields<'_>, now_unix: i64) -> Result<Self> {
        payload.only(&[Tag::ObjectType, Tag::TemplateAttribute])?;
        let mut object = Self::empty(Kind::SymmetricKey);
        object.add_template(payload)?;
        let bits: i32 = object.value(LENGTH).unwrap_or(0);
        if object.value(ALGORITHM).is_some_and(|algorithm: u32| HMACS.contains(&algorithm)) {
            let is_valid = (128..=1024).contains(&bits) && bits % 8 == 0;
            require!(is_valid, InvalidField, "{LENGTH} must be a multiple of 8 from 128 to 1024");
        } else {
            let is_aes = object.value(ALGORITHM) == Some(AES);
            require!(is_aes, InvalidField, "{ALGORITHM} must be AES, or HMAC with SHA-1 or SHA-2");
            let is_valid = matches!(bits, 128 | 192 | 256);
            require!(is_valid, InvalidField, "{LENGTH} must be 128, 192 or 256");
        }
        let mut key = Zeroizing::new(vec![0; bits as usize / 8]);
        aws_lc_rs::rand::fill(&mut key).map_err(|_| {
            Reason::CryptographicFailure.error("the random number generator failed")
        })?;
        object.key_block.push(Tag::KeyValue.with([Tag::KeyMaterial.is(key.as_slice())]));
        object.complete(now_unix)
    }

    /// Reads the object of a Register request.
    pub fn register(payload: Fields<'_>, now_unix: i64) -> Result<Self> {
        let content = match ObjectType::of(payload.one(Tag::ObjectType)?) {
            Some(ObjectType::SymmetricKey) => Tag::SymmetricKey,
            Some(ObjectType::SecretData) => Tag::SecretData,
            Some(ObjectType::Template) => Tag::Template,
            None => {
                let message = "ObjectType must be SymmetricKey, SecretData or Template";
                return Err(Reason::InvalidField.error(message));
            }
        };
        payload.only(&[Tag::ObjectType, Tag::TemplateAttribute, content])?;
        let mut object = match content {
            Tag::Template => Self::from_template(payload)?,
            _ => Self::from_content(payload)?,
        };
        object.add_template(payload)?;
        object.complete(now_unix)
    }

    fn add_template(&mut self, payload: Fields<'_>) -> Result<()> {
        let template: Fields<'_> = payload.optional(Tag::TemplateAttribute)?.unwrap_or_default();
        template.only(&[Tag::Attribute])?;
        for attribute in Attribute::all(template)? {
            if attribute.name != STORAGE_STATUS_MASK && !self.attributes.contains(&attribute) {
                self.add(attribute)?;
            }
        }
        let kind = self.object_type();
        let is_same = payload.one::<u32>(Tag::ObjectType)? == kind as u32;
        require!(is_same, InvalidField, "ObjectType must be {kind:?}");
        self.set(OBJECT_TYPE, kind);
        Ok(())
    }

    fn complete(mut self, now_unix: i64) -> Result<Self> {
        if self.object_type() == ObjectType::SymmetricKey {
            self.reconcile(ALGORITHM, Tag::CryptographicAlgorithm)?;
            self.reconcile(LENGTH, Tag::CryptographicLength)?;
            // Rook registers a passphrase of 128 bytes as an Opaque AES key of 256 bits.
            if self.format == KeyFormat::Raw {
                self.check_length()?;
            }
        }
        if !self.is_template() {
            self.set(STATE, State::PreActive);
        }
        self.set(INITIAL_DATE, now_unix);
        self.set(LAST_CHANGE_DATE, now_unix);
        self.check_limits()?;
        Ok(self)
    }

    /// Copies a value that the client gave as an attribute or in the key block to both places.
    fn reconcile(&mut self, name: &str, tag: Tag) -> Result<()> {
        let (block, attribute) = (Fields(&self.key_block), self.value::<&Value>(name));
        let value = block.one::<&Value>(tag).or_else(|missing| attribute.ok_or(missing))?.clone();
        let agrees = attribute.is_none_or(|attribute| *attribute == value);
        require!(agrees, InvalidField, "{name} differs from the value in KeyBlock");
        self.key_block.retain(|field| field.tag != tag as u32);
        self.key_block.push(tag.is(value.clone()));
        self.set(name, value);
        Ok(())
    }
}
