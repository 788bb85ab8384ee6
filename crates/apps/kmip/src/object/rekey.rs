//! Re-key (specification 1.4, section 4.4), without an offset or new attributes.

use super::{Kind, Object};
use crate::attribute::{
    Attribute, DEACTIVATION_DATE, LAST_CHANGE_DATE, LINK, REPLACED, REPLACEMENT,
};
use crate::id::Id;
use crate::spec::{ObjectType, State, Tag};
use crate::ttlv::{Fields, Value};
use crate::{Result, require};

impl Object {
    /// Generates the key that replaces this one, which has the given id.
    pub fn replacement(&self, id: Id, payload: Fields<'_>, now_unix: i64) -> Result<Self> {
        payload.only(&[Tag::UniqueIdentifier, Tag::TemplateAttribute])?;
        payload.optional::<Fields<'_>>(Tag::TemplateAttribute)?.unwrap_or_default().only(&[])?;
        require!(self.kind == Kind::SymmetricKey, IllegalOperation, "Re-key needs a symmetric key");
        self.check_length()?;
        // With a date that has passed, the replacement would be useless.
        let has_ended = self.state() >= State::Deactivated;
        let is_copied = |own: &&Attribute| {
            own.rule().is_ok() && own.name != LINK && !(has_ended && own.name == DEACTIVATION_DATE)
        };
        let attributes = self.attributes.iter().filter(is_copied).map(Attribute::item);
        let template = Tag::TemplateAttribute.with(attributes.chain([link(REPLACED, id).item()]));
        Self::create(Fields(&[Tag::ObjectType.is(ObjectType::SymmetricKey), template]), now_unix)
    }

    /// Returns the ids of the keys that Re-key has linked to this one as its replacements.
    #[must_use]
    pub fn replacements(&self) -> Vec<Id> {
        let target = |link: &Value| {
            let fields: Fields<'_> = link.get()?;
            let id = Id::parse(fields.one(Tag::LinkedObjectIdentifier).ok()?);
            id.filter(|_| fields.one::<u32>(Tag::LinkType).is_ok_and(|kind| kind == REPLACEMENT))
        };
        self.values(LINK).filter_map(target).collect()
    }

    /// Links this key to its replacement.
    pub fn link_to(&mut self, replacement: Id, now_unix: i64) -> Result<()> {
        self.add(link(REPLACEMENT, replacement))?;
        self.set(LAST_CHANGE_DATE, now_unix);
        self.check_limits()
    }
}

fn link(kind: u32, id: Id) -> Attribute {
    let target = Tag::LinkedObjectIdentifier.is(id.to_string().as_str());
    Attribute::new(LINK, Value::Structure(vec![Tag::LinkType.is(kind), target]))
}
