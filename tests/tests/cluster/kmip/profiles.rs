//! The steps of OASIS's mandatory test cases for storage arrays (SASED) and tape libraries (TL).

use aws_lc_rs::digest::SHA256;
use twinkeep_kmip::message::Version;
use twinkeep_kmip::spec::Operation::*;
use twinkeep_kmip::spec::{KeyFormat, ObjectType, Reason, State, Tag};
use twinkeep_kmip::ttlv::{Fields, Item};
use twinkeep_tests::kmip::{Connection, attribute, name, new_key};

use super::appliances::material;
use super::assert_fails;
use super::sequences::password;

pub(super) fn storage_array(client: &mut Connection) -> anyhow::Result<()> {
    let kind = ObjectType::Template;
    let (group, contact) =
        (attribute("Object Group", "array"), |who| attribute("Contact Information", who));
    let by_name = [name("defaults"), attribute("Object Type", kind)];
    let reference = Tag::Name.with([Tag::NameValue.is("defaults"), Tag::NameType.is(1_u32)]);
    let [secret_kind, secret] = password();
    let own = Tag::TemplateAttribute.with([reference, contact("own"), name("drive")]);
    let from_template = [secret_kind, own, secret];
    for version in [Version(0), Version(3)] {
        client.version = version;
        assert!(client.ids(Locate, &by_name)?.is_empty());
        assert_fails(client.call(Register, &from_template), Reason::ItemNotFound, "no template");
        let (mut outside, mut inside) = (vec![], vec![group.clone(), contact("default")]);
        if version == Version(0) { &mut inside } else { &mut outside }.push(name("defaults"));
        let content = Tag::Template.with(inside);
        let payload = [Tag::ObjectType.is(kind), Tag::TemplateAttribute.with(outside), content];
        let template = client.ids(Register, &payload)?.remove(0);
        let id = client.ids(Register, &from_template)?.remove(0);

        let filters = [group.clone(), attribute("Object Type", ObjectType::SecretData)];
        assert_eq!(client.ids(Locate, &filters)?, [id.as_str()]);
        let wanted = ["Contact Information", "Name"].map(|text| Tag::AttributeName.is(text));
        assert_eq!(client.on(&id, GetAttributes, &wanted)?, [contact("own"), name("drive")]);
        assert_eq!(client.on(&id, Get, &[])?, password());
        client.on(&id, Destroy, &[])?;
        assert_eq!(client.ids(Locate, &by_name)?, [template.as_str()]);
        assert_fails(client.on(&template, Activate, &[]), Reason::IllegalOperation, "no state");
        client.on(&template, Destroy, &[])?;
    }
    Ok(())
}

pub(super) fn tape_library(client: &mut Connection) -> anyhow::Result<()> {
    client.version = Version(4);
    let text = |tag, value: &str| Item { tag, value: value.into() };
    let cartridge = [text(0x42_0003, "LIBRARY-LTO"), text(0x42_0002, "0123456789ABCDEF")];
    let cartridge = attribute("Application Specific Information", Fields(&cartridge));
    let barcode = [Tag::AlternativeNameValue.is("XXA012A1"), Tag::AlternativeNameType.is(1_u32)];
    let barcode = attribute("Alternative Name", Fields(&barcode));
    let attributes = [barcode.clone(), cartridge.clone(), attribute("x-Mounts", 0)];
    let key =
        client.batch(&[(Create, new_key(&attributes)), (Get, vec![])])?.pop().expect("a result")?;
    let offered = client.call(Query, &[1_u32, 2, 3, 4].map(|one| Tag::QueryFunction.is(one)))?;
    assert!(offered.contains(&Tag::Operation.is(Check)));
    assert!(offered.contains(&Tag::ObjectType.is(ObjectType::Template)));

    let locate = (Locate, vec![attribute("Object Type", ObjectType::SymmetricKey), cartridge]);
    let mut located = |operation, payload: &[Item]| -> anyhow::Result<Vec<Item>> {
        Ok(client
            .batch(&[locate.clone(), (operation, payload.to_vec())])?
            .pop()
            .expect("a result")?)
    };
    assert_eq!(located(Get, &[])?, key);
    let list = located(GetAttributeList, &[])?;
    for text in ["Alternative Name", "Digest", "Extractable", "Always Sensitive"] {
        assert!(list.contains(&Tag::AttributeName.is(text)), "{text}");
    }
    let all = located(GetAttributes, &[])?;
    assert!(all.contains(&barcode) && all.contains(&attribute("State", State::PreActive)));
    located(ModifyAttribute, &[attribute("x-Mounts", 1)])?;
    let usage = |bits: i32| [Tag::CryptographicUsageMask.is(bits)];
    assert_fails(located(Check, &usage(4)), Reason::PermissionDenied, "PreActive");
    located(Activate, &[])?;
    located(Check, &usage(12))?;
    assert_fails(located(Check, &usage(5)), Reason::PermissionDenied, "Usage Mask");
    Ok(())
}

pub(super) fn digest(client: &mut Connection) -> anyhow::Result<()> {
    let id = client.create("digested")?;
    let hash = aws_lc_rs::digest::digest(&SHA256, material(&client.on(&id, Get, &[])?)?);
    let fields = [
        Tag::HashingAlgorithm.is(6_u32),
        Tag::DigestValue.is(hash.as_ref()),
        Tag::KeyFormatType.is(KeyFormat::Raw),
    ];
    let in_1_0 = client.on(&id, GetAttributes, &[Tag::AttributeName.is("Digest")])?;
    assert_eq!(in_1_0, [attribute("Digest", Fields(&fields[..2]))]);
    client.version = Version(1);
    let digest = attribute("Digest", Fields(&fields));
    assert!(client.on(&id, GetAttributes, &[])?.contains(&digest));
    assert_eq!(client.ids(Locate, &[digest])?, [id]);
    Ok(())
}
