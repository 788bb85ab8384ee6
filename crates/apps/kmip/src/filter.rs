//! The filters of Locate (specification 1.4, section 4.9).
//!
//! A client that finds nothing may create another key. A filter that no object could match because
//! the server does not understand it is therefore an error.

use crate::attribute::{Attribute, ID, STORAGE_STATUS_MASK};
use crate::id::Id;
use crate::spec::Tag;
use crate::ttlv::{Fields, Value};
use crate::{Result, require};

/// Bits of Storage Status Mask.
const ON_LINE: i32 = 1;
const ARCHIVAL: i32 = 2;

/// Returns the attributes that an object must have, or `None` if the request selects only archived
/// objects.
pub fn parse(payload: Fields<'_>) -> Result<Option<Vec<Attribute>>> {
    payload.only(&[
        Tag::MaximumItems,
        Tag::OffsetItems,
        Tag::StorageStatusMask,
        Tag::Attribute,
        Tag::TemplateAttribute,
    ])?;
    // FortiGate wraps its filters in a Template-Attribute.
    let wrapped: Fields<'_> = payload.optional(Tag::TemplateAttribute)?.unwrap_or_default();
    wrapped.only(&[Tag::Attribute])?;
    let (mut filters, mut masks) = (Vec::new(), payload.all::<i32>(Tag::StorageStatusMask)?);
    for mut filter in Attribute::all(payload)?.into_iter().chain(Attribute::all(wrapped)?) {
        if let (STORAGE_STATUS_MASK, Some(mask)) = (filter.name.as_str(), filter.value.get()) {
            masks.push(mask);
            continue;
        }
        filter.classify()?;
        if let Some(id) = filter.value.get().filter(|_| filter.name == ID).and_then(Id::parse) {
            filter.value = Value::Text(id.to_string());
        }
        filters.push(filter);
    }
    let is_date = |filter: &&Attribute| matches!(filter.value, Value::DateTime(_));
    for Attribute { name, .. } in filters.iter().filter(is_date) {
        let count = filters.iter().filter(|other| other.name == *name).count();
        require!(count <= 2, InvalidField, "give {name} once, or twice for a range");
    }
    let is_known = masks.iter().all(|mask| mask & !(ON_LINE | ARCHIVAL) == 0);
    require!(is_known, InvalidField, "{STORAGE_STATUS_MASK} has an unknown bit");
    Ok((!masks.contains(&ARCHIVAL)).then_some(filters))
}
