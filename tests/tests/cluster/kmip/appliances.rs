//! More clients that the tests cannot run. The requests are modeled on the source of Rook and
//! ScyllaDB, and on what Cosmian's KMS has published about FortiGate and VAST.

use twinkeep_kmip::message::Version;
use twinkeep_kmip::spec::Operation::*;
use twinkeep_kmip::spec::{AES, KeyFormat, ObjectType, Reason, State, Tag};
use twinkeep_kmip::ttlv::{Fields, Item};
use twinkeep_tests::kmip::{Connection, attribute, name, new_key};

use super::assert_fails;
use super::sequences::{password, register, revoke_and_destroy};

pub(super) fn rook(client: &mut Connection) -> anyhow::Result<()> {
    client.version = Version(4);
    assert_eq!(client.call(DiscoverVersions, &[Version(4).item()])?, [Version(4).item()]);
    let kind = Tag::ObjectType.is(ObjectType::SymmetricKey);
    let key = Tag::SymmetricKey.with([Tag::KeyBlock.with([
        Tag::KeyFormatType.is(KeyFormat::Opaque),
        Tag::KeyValue.with([Tag::KeyMaterial.is([5_u8; 128].as_slice())]),
        Tag::CryptographicAlgorithm.is(AES),
        Tag::CryptographicLength.is(256),
    ])]);
    let export = Tag::TemplateAttribute.with([attribute("Cryptographic Usage Mask", 0x40)]);
    let id = client.ids(Register, &[kind.clone(), export, key.clone()])?.remove(0);
    assert_eq!(client.on(&id, Get, &[])?, [kind, key]);
    let raw = client.on(&id, Get, &[Tag::KeyFormatType.is(KeyFormat::Raw)]);
    assert_fails(raw, Reason::InvalidField, "1024 bits");
    client.on(&id, Destroy, &[]).map(drop)
}

pub(super) fn scylla(client: &mut Connection) -> anyhow::Result<()> {
    client.version = Version(4);
    let namespace = attribute("x-key-namespace", "scylla");
    let filters = [
        Tag::MaximumItems.is(1),
        namespace.clone(),
        attribute("Object Type", ObjectType::SymmetricKey),
        attribute("Cryptographic Algorithm", AES),
        attribute("Cryptographic Length", 256),
        attribute("State", State::Active),
        attribute("Cryptographic Usage Mask", 12),
    ];
    assert!(client.ids(Locate, &filters)?.is_empty());
    let id = client.ids(Create, &new_key(&[namespace]))?.remove(0);
    client.on(&id, Activate, &[])?;
    assert_eq!(client.ids(Locate, &filters)?, [id.as_str()]);
    let uuid = [0..8, 8..12, 12..16, 16..20, 20..32].map(|digits| &id[digits]).join("-");
    let key = client.on(&uuid, Get, &[Tag::KeyFormatType.is(KeyFormat::Raw)])?;
    assert_eq!(key, client.on(&id, Get, &[])?);
    assert!(client.on(&uuid, GetAttributes, &[])?.contains(&filters[5]));
    Ok(())
}

pub(super) fn fortigate(client: &mut Connection) -> anyhow::Result<()> {
    let kind = ObjectType::SymmetricKey;
    let locate = |text| {
        let filters = Tag::TemplateAttribute.with([attribute("Object Type", kind), name(text)]);
        (Locate, vec![Tag::MaximumItems.is(1), filters])
    };
    let hmac_sha1 = 7_u32;
    let keys = [("tunnel-enc-aes-16", AES, 128), ("tunnel-auth-sha1-20", hmac_sha1, 160)];
    let batch = keys.map(|(text, ..)| locate(text));
    assert_eq!(client.batch(&batch)?, [Ok(vec![]), Ok(vec![])]);
    let mut created = Vec::new();
    for (text, algorithm, bits) in keys {
        let template = Tag::TemplateAttribute.with([
            attribute("Cryptographic Algorithm", algorithm),
            attribute("Cryptographic Length", bits),
            name(text),
        ]);
        let id = client.ids(Create, &[Tag::ObjectType.is(kind), template])?.remove(0);
        client.on(&id, Activate, &[])?;
        assert_eq!(material(&client.on(&id, Get, &[])?)?.len() * 8, usize::try_from(bits)?);
        created.push(Ok(vec![Tag::UniqueIdentifier.is(id.as_str())]));
    }
    assert_eq!(client.batch(&batch)?, created);
    Ok(())
}

pub(super) fn vast(client: &mut Connection) -> anyhow::Result<()> {
    client.version = Version(4);
    let old = client.ids(Create, &new_key(&[]))?.remove(0);
    let added = [
        name("VAST_EKM_KEY_2"),
        attribute("Object Group", "vast"),
        attribute("Operation Policy Name", "default"),
    ];
    for one in added.chunks(1) {
        assert_eq!(client.on(&old, AddAttribute, one)?, one);
    }
    client.on(&old, Activate, &[])?;
    assert_eq!(client.locate("VAST_EKM_KEY_2")?, [old.as_str()]);
    let key = client.on(&old, Get, &[])?;

    let new = client.ids(ReKey, &[Tag::UniqueIdentifier.is(old.as_str())])?.remove(0);
    assert_eq!(client.locate("VAST_EKM_KEY_2")?, [new.as_str()]);
    assert_ne!(client.on(&new, Get, &[])?, key);
    assert_eq!(client.on(&old, Get, &[])?, key);
    for (id, has_name) in [(&old, false), (&new, true)] {
        let attributes = client.on(id, GetAttributes, &[])?;
        assert_eq!(added.each_ref().map(|one| attributes.contains(one)), [has_name, true, true]);
        assert!(attributes.contains(&attribute("State", State::Active)));
        assert!(client.ids(Locate, &added[1..2])?.contains(id));
        revoke_and_destroy(client, id)?;
    }
    assert!(client.locate("VAST_EKM_KEY_2")?.is_empty());
    Ok(())
}

pub(super) fn percona_without_names(client: &mut Connection) -> anyhow::Result<()> {
    let mut ids =
        [register(client, password(), &[name("")])?, register(client, password(), &[name("")])?];
    let mut found = client.locate("")?;
    ids.sort();
    found.sort();
    assert_eq!(found, ids);
    Ok(())
}

/// Returns the Key Material in the response to Get.
pub(super) fn material(response: &[Item]) -> twinkeep_kmip::Result<&[u8]> {
    let mut path = [Tag::SymmetricKey, Tag::KeyBlock, Tag::KeyValue].into_iter();
    path.try_fold(Fields(response), |fields, tag| fields.one::<Fields<'_>>(tag))?
        .one(Tag::KeyMaterial)
}
