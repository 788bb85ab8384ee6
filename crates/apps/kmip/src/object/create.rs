//! Create and Register.

use zeroize::Zeroizing;

use super::Object;
use crate::attribute::{
    ALGORITHM, Attribute, INITIAL_DATE, LAST_CHANGE_DATE, LENGTH, OBJECT_TYPE, STATE,
};
use crate::spec::{AES, KeyFormat, ObjectType, Reason, State, Tag};
use crate::ttlv::{Fields, Value};
use crate::{Result, require};

impl Object {
    /// Generates the AES key of a Create request.
    pub fn create(payload: Fields<'_>, now_unix: i64) -> Result<Self> {
        let mut object = Self {
            secret_type: None,
            format: KeyFormat::Raw,
            key_block: Vec::new(),
            attributes: Vec::new(),
        };
        object.add_template(payload)?;
        require!(object.value(ALGORITHM) == Some(AES), InvalidField, "{ALGORITHM} must be AES");
        let bits: i32 = object.value(LENGTH).unwrap_or(0);
        require!(matches!(bits, 128 | 192 | 256), InvalidField, "{LENGTH} must be 128, 192 or 256");
        let mut key = Zeroizing::new(vec![0; bits as usize / 8]);
        aws_lc_rs::rand::fill(&mut key).map_err(|_| {
            Reason::CryptographicFailure.error("the random number generator failed")
        })?;
        object.key_block.push(Tag::KeyValue.with([Tag::KeyMaterial.is(key.as_slice())]));
        object.complete(now_unix)
    }

    /// Reads the object of a Register request.
    pub fn register(payload: Fields<'_>, now_unix: i64) -> Result<Self> {
        let is_supported = ObjectType::of(payload.one(Tag::ObjectType)?).is_some();
        require!(is_supported, InvalidField, "ObjectType must be SymmetricKey or SecretData");
        let mut object = Self::from_content(payload)?;
        object.add_template(payload)?;
        object.complete(now_unix)
    }

    fn add_template(&mut self, payload: Fields<'_>) -> Result<()> {
        let template: Fields<'_> = payload.optional(Tag::TemplateAttribute)?.unwrap_or_default();
        template.only(&[Tag::Attribute])?;
        for attribute in Attribute::all(template)? {
            // MySQL Enterprise sends this field of Locate as an attribute.
            if attribute.name != "Storage Status Mask" && !self.attributes.contains(&attribute) {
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
            // The lengths of other algorithms, such as DES, leave out parity bits.
            let bits = self.material()?.len() as i32 * 8;
            let is_right = self.value(ALGORITHM) != Some(AES) || self.value(LENGTH) == Some(bits);
            require!(
                is_right,
                InvalidField,
                "{LENGTH} differs from the {bits} bits of KeyMaterial"
            );
        }
        self.set(STATE, State::PreActive);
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
