//! Templates: named sets of attributes for new objects (specification 1.4, section 2.2.6).

use super::{Kind, Object};
use crate::attribute::{Attribute, NAME, Rule};
use crate::spec::{Reason, Tag};
use crate::ttlv::{Fields, Item};
use crate::{Result, require};

/// Each costs reads from the cluster, and stays in memory until all are read.
const TEMPLATES_MAX: usize = 3;

/// Returns the names of the templates that a Create or Register request uses.
pub fn names(payload: Fields<'_>) -> Result<Vec<&str>> {
    let names: Vec<Fields<'_>> = given(payload)?.all(Tag::Name)?;
    let count = names.len();
    require!(count <= TEMPLATES_MAX, InvalidField, "name at most {TEMPLATES_MAX} templates");
    names.into_iter().map(|name| name.one(Tag::NameValue)).collect()
}

/// Returns the payload with the templates' attributes in place of their names. Of an attribute that
/// has one value, the request's applies, or else that of the last template.
pub fn expand(payload: Fields<'_>, templates: Vec<Object>) -> Result<Vec<Item>> {
    given(payload)?.only(&[Tag::Name, Tag::Attribute])?;
    let mut attributes = Attribute::all(given(payload)?)?;
    for template in templates.into_iter().rev() {
        let Kind::Template(offered) = template.kind else {
            return Err(
                Reason::InvalidField.error("a Name in TemplateAttribute is not a template's")
            );
        };
        for attribute in offered {
            if attribute.rule()? == Rule::Multiple
                || attributes.iter().all(|own| own.name != attribute.name)
            {
                attributes.push(attribute);
            }
        }
    }
    let others = payload.0.iter().filter(|field| field.tag != Tag::TemplateAttribute as u32);
    let expanded = Tag::TemplateAttribute.with(attributes.iter().map(Attribute::item));
    Ok(others.cloned().chain([expanded]).collect())
}

fn given(payload: Fields<'_>) -> Result<Fields<'_>> {
    Ok(payload.optional(Tag::TemplateAttribute)?.unwrap_or_default())
}

impl Object {
    /// Reads the Template of a Register request. KMIP 1.0 puts the template's own name inside it.
    pub(super) fn from_template(payload: Fields<'_>) -> Result<Self> {
        let content: Fields<'_> = payload.one(Tag::Template)?;
        content.only(&[Tag::Attribute])?;
        let is_named = Attribute::all(given(payload)?)?.iter().any(|own| own.name == NAME);
        let (mut object, mut offered) = (Self::empty(Kind::SymmetricKey), Vec::new());
        for attribute in Attribute::all(content)? {
            attribute.rule()?;
            if attribute.name == NAME && !is_named {
                object.add(attribute)?;
            } else {
                offered.push(attribute);
            }
        }
        Ok(Self { kind: Kind::Template(offered), ..object })
    }
}
