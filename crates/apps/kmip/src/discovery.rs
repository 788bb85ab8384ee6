//! Query and Discover Versions, which need no object.

use crate::Result;
use crate::message::Version;
use crate::spec::{ObjectType, Operation, Tag};
use crate::ttlv::{Fields, Item};

/// Values of Query Function.
const OPERATIONS: u32 = 1;
const OBJECTS: u32 = 2;
const SERVER_INFORMATION: u32 = 3;

/// Responds to Query. Other query functions have empty results.
pub fn query(payload: Fields<'_>, version: Version) -> Result<Vec<Item>> {
    let (functions, mut fields) = (payload.all::<u32>(Tag::QueryFunction)?, Vec::new());
    if functions.contains(&OPERATIONS) {
        let known = Operation::ALL.iter().filter(|operation| match operation {
            Operation::DiscoverVersions => version >= Version(1),
            Operation::Encrypt | Operation::Decrypt => version >= Version(2),
            _ => true,
        });
        fields.extend(known.map(|operation| Tag::Operation.is(*operation)));
    }
    if functions.contains(&OBJECTS) {
        fields.extend(ObjectType::ALL.iter().map(|kind| Tag::ObjectType.is(*kind)));
    }
    if functions.contains(&SERVER_INFORMATION) {
        fields.push(Tag::VendorIdentification.is("Twinkeep"));
    }
    Ok(fields)
}

/// Responds to Discover Versions.
pub fn versions(payload: Fields<'_>) -> Result<Vec<Item>> {
    let offered: Vec<_> =
        payload.all(Tag::ProtocolVersion)?.into_iter().map(Version::parse).collect();
    let is_common = |version: &Version| offered.is_empty() || offered.contains(&Ok(*version));
    Ok(Version::ALL.into_iter().filter(is_common).map(Version::item).collect())
}
