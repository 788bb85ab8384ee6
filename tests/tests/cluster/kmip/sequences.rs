//! The requests of clients that the tests cannot run, from Percona's libkmip and from the traffic
//! that Cosmian's KMS has published.

use anyhow::Context as _;
use twinkeep_kmip::message::Version;
use twinkeep_kmip::spec::Operation::*;
use twinkeep_kmip::spec::{AES, KeyFormat, ObjectType, Reason, State, Tag};
use twinkeep_kmip::ttlv::{Fields, Item};
use twinkeep_tests::kmip::{Connection, attribute, name, new_key};

use super::assert_fails;

pub(super) fn replay(client: &mut Connection) -> anyhow::Result<()> {
    client.header = vec![Tag::MaximumResponseSize.is(8192), Tag::TimeStamp.is(1_i64)];
    pg_tde(client).context("pg_tde")?;
    percona_mysql(client).context("Percona MySQL")?;
    mysql_enterprise(client).context("MySQL Enterprise")?;
    vsphere(client).context("vSphere")?;
    synology(client).context("Synology")
}

/// Returns an Object Type and an object, as Get does.
pub(super) fn symmetric_key(byte: u8, compression: Option<u32>) -> [Item; 2] {
    let mut block = vec![Tag::KeyFormatType.is(KeyFormat::Raw)];
    block.extend(compression.map(|kind| Tag::KeyCompressionType.is(kind)));
    block.extend([
        Tag::KeyValue.with([Tag::KeyMaterial.is([byte; 32].as_slice())]),
        Tag::CryptographicAlgorithm.is(AES),
        Tag::CryptographicLength.is(256),
    ]);
    [
        Tag::ObjectType.is(ObjectType::SymmetricKey),
        Tag::SymmetricKey.with([Tag::KeyBlock.with(block)]),
    ]
}

pub(super) fn password() -> [Item; 2] {
    let value = Tag::KeyValue.with([Tag::KeyMaterial.is([9_u8; 72].as_slice())]);
    let block = Tag::KeyBlock.with([Tag::KeyFormatType.is(KeyFormat::Opaque), value]);
    [
        Tag::ObjectType.is(ObjectType::SecretData),
        Tag::SecretData.with([Tag::SecretDataType.is(1_u32), block]),
    ]
}

pub(super) fn register(
    client: &mut Connection,
    [kind, object]: [Item; 2],
    attributes: &[Item],
) -> anyhow::Result<String> {
    let template = match object.tag == Tag::SymmetricKey as u32 {
        true => new_key(attributes).remove(1),
        false => Tag::TemplateAttribute.with(attributes.to_vec()),
    };
    client.ids(Register, &[kind, template, object])?.pop().context("no id")
}

pub(super) fn revoke_and_destroy(client: &mut Connection, id: &str) -> anyhow::Result<()> {
    assert_fails(client.on(id, Destroy, &[]), Reason::PermissionDenied, "revoke it first");
    let reason = [Tag::RevocationReasonCode.is(1_u32), Tag::RevocationMessage.is("unused")];
    client.on(id, Revoke, &[Tag::RevocationReason.with(reason)])?;
    client.on(id, Destroy, &[])?;
    assert_fails(client.on(id, Get, &[]), Reason::ItemNotFound, "");
    Ok(())
}

fn pg_tde(client: &mut Connection) -> anyhow::Result<()> {
    client.version = Version(4);
    let id = register(client, symmetric_key(1, Some(1)), &[name("principal")])?;
    client.version = Version(0);
    let filter = |kind: ObjectType| {
        [Tag::MaximumItems.is(16), attribute("Object Type", kind), name("principal")]
    };
    assert_eq!(
        client.call(Locate, &filter(ObjectType::SymmetricKey))?,
        [Tag::UniqueIdentifier.is(id.as_str())]
    );
    assert!(client.call(Locate, &filter(ObjectType::SecretData))?.is_empty());
    assert_eq!(client.on(&id, Get, &[])?, symmetric_key(1, None));
    Ok(())
}

fn percona_mysql(client: &mut Connection) -> anyhow::Result<()> {
    client.version = Version(4);
    let group = || attribute("Object Group", "mysql");
    let key_name = |number: u8| name(&format!("INNODBKey-{number}"));
    let keys = (0..17)
        .map(|number| register(client, symmetric_key(number, None), &[key_name(number), group()]));
    let keys = keys.collect::<anyhow::Result<Vec<_>>>()?;
    let secret = register(client, password(), &[name("secret"), group()])?;
    client.version = Version(0);
    let mut page = |kind: ObjectType, offset: i32| {
        client.ids(
            Locate,
            &[
                Tag::MaximumItems.is(16),
                Tag::OffsetItems.is(offset),
                attribute("Object Type", kind),
                group(),
            ],
        )
    };
    let mut found = Vec::new();
    for (offset, count) in [(0, 16), (16, 1), (17, 0)] {
        let ids = page(ObjectType::SymmetricKey, offset)?;
        assert_eq!(ids.len(), count);
        found.extend(ids);
    }
    assert_eq!(page(ObjectType::SecretData, 0)?, [secret]);
    for (id, number) in keys.iter().zip(0..) {
        assert!(found.contains(id));
        assert_eq!(client.on(id, Get, &[])?, symmetric_key(number, None));
        assert_eq!(
            client.on(id, GetAttributes, &[Tag::AttributeName.is("Name")])?,
            [key_name(number)]
        );
    }
    client.on(&keys[0], Activate, &[])?;
    assert_eq!(client.ids(Locate, &[group(), attribute("State", State::Active)])?, keys[..1]);
    revoke_and_destroy(client, &keys[0])?;
    assert!(!client.ids(Locate, &[group()])?.contains(&keys[0]));
    Ok(())
}

fn mysql_enterprise(client: &mut Connection) -> anyhow::Result<()> {
    client.version = Version(1);
    let id = client.ids(Create, &new_key(&[attribute("Storage Status Mask", 1)]))?.remove(0);
    client.on(&id, Activate, &[])?;
    assert_eq!(client.on(&id, Get, &[])?[1].encoded_len(), symmetric_key(0, None)[1].encoded_len());
    revoke_and_destroy(client, &id)
}

fn vsphere(client: &mut Connection) -> anyhow::Result<()> {
    client.version = Version(1);
    assert!(client.call(DiscoverVersions, &[])?.contains(&Version(1).item()));
    assert_eq!(
        client.call(Query, &[Tag::QueryFunction.is(3_u32)])?,
        [Tag::VendorIdentification.is("Twinkeep")]
    );
    let id = client.ids(Create, &new_key(&[]))?.remove(0);
    let key = client.on(&id, Get, &[])?;
    let names = ["x-Product_Version", "x-Vendor", "x-Product"];
    let wanted = names.map(|name| Tag::AttributeName.is(name));
    assert!(client.on(&id, GetAttributes, &wanted[..1])?.is_empty());
    let added = names.map(|name| attribute(name, "VMware, Inc."));
    let batch =
        added.clone().map(|one| (AddAttribute, vec![Tag::UniqueIdentifier.is(id.as_str()), one]));
    assert_eq!(client.batch(&batch)?, batch.map(|(_, payload)| Ok(payload)));
    assert_eq!(client.on(&id, GetAttributes, &wanted)?, added);
    assert_eq!(client.on(&id, Get, &[])?, key);
    Ok(())
}

fn synology(client: &mut Connection) -> anyhow::Result<()> {
    client.version = Version(2);
    let offered = client.call(
        Query,
        &Vec::from_iter((1..=6_u32).map(|function| Tag::QueryFunction.is(function))),
    )?;
    assert!(
        offered.contains(&Tag::Operation.is(ModifyAttribute)) && offered.contains(&password()[0])
    );
    assert!(client.locate("volume")?.is_empty());
    let first_name = "5a".repeat(64);
    let attributes = [
        attribute("Cryptographic Usage Mask", 2),
        attribute("Operation Policy Name", "default"),
        name(&first_name),
    ];
    let id = register(client, password(), &attributes)?;
    assert_eq!(client.on(&id, ModifyAttribute, &[name("volume")])?, [name("volume")]);
    assert_eq!(client.locate("volume")?, [id.as_str()]);
    assert!(client.locate(&first_name)?.is_empty());
    client.on(&id, Activate, &[])?;
    assert!(
        Fields(&client.on(&id, GetAttributeList, &[])?)
            .all::<&str>(Tag::AttributeName)?
            .contains(&"State")
    );
    assert_eq!(
        client.on(
            &id,
            GetAttributes,
            &["State", "Object Type"].map(|name| Tag::AttributeName.is(name))
        )?,
        [attribute("State", State::Active), attribute("Object Type", ObjectType::SecretData)]
    );
    assert_eq!(client.on(&id, Get, &[])?, password());
    revoke_and_destroy(client, &id)
}
