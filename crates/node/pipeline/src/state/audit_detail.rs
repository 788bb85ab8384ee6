//! The named resources of an audit record. Caches keep those that name a credential.

use std::fmt::Display;

use twinkeep_audit::Text;
use twinkeep_audit::call::{NAME_BYTES_MAX, Resource};

/// Adds a value. If it is too long for one resource, the name ends in `…` and the value continues
/// in a resource of the kind `continued`.
pub(crate) fn add(resources: &mut Vec<Resource>, mut kind: &'static str, value: impl Display) {
    let mut text = value.to_string();
    while text.len() > NAME_BYTES_MAX {
        let end = text.floor_char_boundary(NAME_BYTES_MAX - '…'.len_utf8());
        let rest = text.split_off(end);
        text.push('…');
        resources.push(named(kind, text));
        (kind, text) = ("continued", rest);
    }
    resources.push(named(kind, text));
}

/// Returns as much of a text as fits into one resource.
pub(crate) fn named(kind: &'static str, text: String) -> Resource {
    Resource::Named { kind: Text::new(kind), name: Text::new(text) }
}
