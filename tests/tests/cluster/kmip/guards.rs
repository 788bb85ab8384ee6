//! Wrong certificates, bad messages, and failures that must not look like "not found".

use std::net::TcpStream;

use twinkeep_kmip::spec::Operation::{
    Activate, Create, Decrypt, Destroy, Encrypt, Get, Locate, Query, Register,
};
use twinkeep_kmip::spec::{Reason, Tag};
use twinkeep_tests::Cluster;
use twinkeep_tests::agent::Agent;
use twinkeep_tests::kmip::{Connection, Results, certificate, name, new_key};

use super::sequences::{password, symmetric_key};
use super::{assert_fails, until_metric};

pub(super) fn certificates(cluster: &Cluster, agent: &Agent) -> anyhow::Result<()> {
    let unknown = certificate(cluster, "unknown", 2100)?;
    for tls in [&rustls::version::TLS12, &rustls::version::TLS13] {
        for files in
            [("unknown", "unknown"), ("ann", "ann"), ("ann", "bob"), ("expired", "expired")]
        {
            let result = Connection::open_with(cluster, agent, files, tls)?.call(Query, &[]);
            assert_eq!(result.is_ok(), files == ("ann", "ann"), "{files:?}, {tls:?}: {result:?}");
        }
    }
    until_metric(agent, "kmip_failed_connections_total 6")?;
    assert!(agent.log().contains(&unknown), "the log shows the fingerprint to add");
    let (address, mut established) =
        (agent.address("kmip.listen")?, Connection::open(cluster, agent, "ann")?);
    established.call(Query, &[])?;
    let _silent = (0..300).map(|_| TcpStream::connect(address)).collect::<Result<Vec<_>, _>>()?;
    Connection::open(cluster, agent, "ann")?.call(Query, &[])?;
    established.call(Query, &[]).map(drop)
}

pub(super) fn messages(client: &mut Connection) -> anyhow::Result<()> {
    let reasons = |results: Results| {
        Vec::from_iter(results.into_iter().map(|one| one.err().map(|error| error.reason)))
    };
    // The failed Create must not leave the located object as the target of Destroy.
    let taken = new_key(&[name("disk")]);
    let batch = [(Locate, vec![name("disk")]), (Get, vec![]), (Create, taken), (Destroy, vec![])];
    let expected = [None, None, Some(Reason::InvalidField), Some(Reason::MissingData)];
    assert_eq!(reasons(client.batch(&batch)?), expected[..3]);
    client.header = vec![Tag::BatchErrorContinuationOption.is(1_u32)];
    assert_eq!(reasons(client.batch(&batch)?), expected);
    client.header = vec![Tag::MaximumResponseSize.is(256)];
    assert_fails(client.call(Locate, &[]), Reason::ResponseTooLarge, "256");
    let nested = (0..20).fold(Tag::Data.is(0), |inner, _| Tag::Data.with([inner]));
    assert_fails(client.call(Query, &[nested]), Reason::InvalidMessage, "nested");
    let large = Tag::Data.is(vec![0_u8; 1 << 20].as_slice());
    assert_fails(client.call(Query, &[large]), Reason::InvalidMessage, "65536");
    Ok(())
}

pub(super) fn new_object_ignores_no_field(client: &mut Connection) -> anyhow::Result<()> {
    let misplaced = [new_key(&[]), vec![name("outside the Template-Attribute")]].concat();
    assert_fails(client.call(Create, &misplaced), Reason::FeatureNotSupported, "Attribute");
    let two_objects = [&password()[..], &symmetric_key(1, None)[1..]].concat();
    assert_fails(client.call(Register, &two_objects), Reason::FeatureNotSupported, "SymmetricKey");
    Ok(())
}

pub(super) fn largest_ciphertext_decrypts(client: &mut Connection) -> anyhow::Result<()> {
    let id = client.create("large")?;
    client.on(&id, Activate, &[])?;
    let cbc = Tag::CryptographicParameters
        .with([Tag::BlockCipherMode.is(1_u32), Tag::PaddingMethod.is(3_u32)]);
    let data = |bytes: usize| Tag::Data.is(vec![7_u8; bytes].as_slice());
    let mut encrypted = client.on(&id, Encrypt, &[cbc.clone(), data(60 << 10)])?;
    encrypted.push(cbc.clone());
    assert_eq!(client.on(&id, Decrypt, &encrypted)?, [data(60 << 10)]);
    assert_fails(client.on(&id, Encrypt, &[cbc, data(65_320)]), Reason::InvalidField, "61440");
    Ok(())
}

pub(super) fn deleted_values_and_tokens(cluster: &Cluster, agent: &Agent) -> anyhow::Result<()> {
    let mut bob = Connection::open(cluster, agent, "bob")?;
    let id = bob.create("deleted")?;
    cluster.succeeds(&format!("twinkeep secret delete-versions kmip/bob/objects/{id} v1"))?;
    assert_fails(bob.locate("deleted"), Reason::GeneralFailure, "undelete-versions");
    cluster.succeeds(&format!("twinkeep secret undelete-versions kmip/bob/objects/{id} v1"))?;
    cluster.succeeds("twinkeep --as admin secret defaults main --delete-versions-after 90d")?;
    assert_fails(bob.create("expiring"), Reason::GeneralFailure, "--delete-versions-after");
    assert_fails(bob.on(&id, Activate, &[]), Reason::GeneralFailure, "was not written");
    cluster.succeeds("twinkeep --as admin secret defaults main --delete-versions-after never")?;
    let update = format!("twinkeep secret update kmip/bob/objects/{id} --delete-versions-after");
    cluster.succeeds(&format!("{update} 90d"))?;
    assert_fails(bob.on(&id, Activate, &[]), Reason::GeneralFailure, "secret update");
    cluster.succeeds(&format!("{update} never"))?;
    let versions = cluster.succeeds(&format!("twinkeep secret versions kmip/bob/objects/{id}"))?;
    assert!(versions.contains("v1") && !versions.contains("v2"), "{versions}");
    bob.on(&id, Activate, &[])?;
    bob.create("expiring")?;
    until_metric(agent, r#"kmip_client_ready{client="bob"} 1"#)?;
    cluster.succeeds(
        "id=$(twinkeep --as admin access list-tokens bob | grep -o 'tok-[0-9a-f]*')
         twinkeep --as admin access revoke-token $id",
    )?;
    assert_fails(bob.locate("disk"), Reason::AuthenticationNotSuccessful, "revoked");
    until_metric(agent, r#"kmip_client_ready{client="bob"} 0"#)
}
