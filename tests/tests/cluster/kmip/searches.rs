//! Locate returns nothing only if no object matches.

use twinkeep_kmip::spec::Operation::*;
use twinkeep_kmip::spec::{Reason, Tag};
use twinkeep_tests::kmip::{Connection, attribute, name, new_key};

use super::assert_fails;

pub(super) fn unknown_filters_are_errors(client: &mut Connection) -> anyhow::Result<()> {
    client.create("filtered")?;
    let date = |unix: i64| attribute("Initial Date", unix);
    for (filters, words) in [
        (vec![attribute("Fresh", true)], "unsupported attribute"),
        (vec![attribute("state", 1_u32)], "unsupported attribute"),
        (vec![attribute("State", 1)], "wrong type"),
        (vec![attribute("Object Type", "Symmetric Key")], "wrong type"),
        (vec![attribute("Cryptographic Length", 256_u32)], "wrong type"),
        (vec![date(1), date(2), date(3)], "range"),
        (vec![Tag::StorageStatusMask.is(4)], "unknown bit"),
    ] {
        for others in [vec![], vec![name("filtered")]] {
            let found = client.ids(Locate, &[others, filters.clone()].concat());
            assert_fails(found, Reason::InvalidField, words);
        }
    }
    Ok(())
}

pub(super) fn any_spelling_finds_the_key(client: &mut Connection) -> anyhow::Result<()> {
    let id = client.create("spelled")?;
    let upper = id.to_uppercase();
    assert_eq!(client.on(&upper, Get, &[])?, client.on(&id, Get, &[])?);
    let filters =
        [attribute("Unique Identifier", upper.as_str()), attribute("Storage Status Mask", 1)];
    assert_eq!(client.ids(Locate, &filters)?, [id.as_str()]);
    assert!(client.ids(Locate, &[Tag::StorageStatusMask.is(2)])?.is_empty());
    Ok(())
}

pub(super) fn empty_group_is_a_group(client: &mut Connection) -> anyhow::Result<()> {
    client.create("without a group")?;
    let group = [attribute("Object Group", "")];
    assert!(client.ids(Locate, &group)?.is_empty());
    let member = client.ids(Create, &new_key(&group))?;
    assert_eq!(client.ids(Locate, &group)?, member);
    Ok(())
}

pub(super) fn changed_groups_are_found(client: &mut Connection) -> anyhow::Result<()> {
    let groups = ["red", "green", "blue"].map(|text| attribute("Object Group", text));
    let id = client.ids(Create, &new_key(&groups[..1]))?.remove(0);
    let mut memberships_after = |operation, payload| -> anyhow::Result<Vec<bool>> {
        client.on(&id, operation, payload)?;
        groups.chunks(1).map(|group| Ok(client.ids(Locate, group)?.contains(&id))).collect()
    };
    let first = [Tag::AttributeName.is("Object Group")];
    assert_eq!(memberships_after(ModifyAttribute, &groups[1..2])?, [false, true, false]);
    assert_eq!(memberships_after(Activate, &[])?, [false, true, false]);
    assert_eq!(memberships_after(AddAttribute, &groups[2..])?, [false, true, true]);
    assert_eq!(memberships_after(DeleteAttribute, &first)?, [false, false, true]);
    let in_both = client.ids(Create, &new_key(&groups[..2]))?;
    assert_eq!(client.ids(Locate, &groups[1..2])?, in_both);
    Ok(())
}
