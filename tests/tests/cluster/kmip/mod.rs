//! The agent's KMIP server. The checks with real clients are in `tests/python/kmip_clients`.

mod appliances;
mod guards;
mod memory;
mod names;
mod profiles;
mod readiness;
mod searches;
mod sequences;

use std::fmt::Debug;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::panic::{AssertUnwindSafe, catch_unwind};

use anyhow::ensure;
use twinkeep_kmip::spec::Operation::{Activate, Destroy, Get, GetAttributes, Locate};
use twinkeep_kmip::spec::Reason;
use twinkeep_tests::agent::Agent;
use twinkeep_tests::kmip::{Connection, add_client, certificate, start_agent};
use twinkeep_tests::{Cluster, eventually, in_private_network, tools};

const SUITE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python/kmip_clients");

#[track_caller]
pub(crate) fn assert_fails<T: Debug>(result: anyhow::Result<T>, reason: Reason, words: &str) {
    let error = result.expect_err("the operation must fail");
    let error: twinkeep_kmip::Error = error.downcast().expect("a KMIP error");
    assert!(error.reason == reason && error.message.contains(words), "{error}");
}

/// Returns the whole response of the agent's monitoring port.
pub(crate) fn monitoring(agent: &Agent, path: &str) -> anyhow::Result<String> {
    let (mut stream, mut text) =
        (TcpStream::connect(agent.address("monitoring.listen")?)?, String::new());
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    stream.read_to_string(&mut text)?;
    Ok(text)
}

pub(crate) fn until_metric(agent: &Agent, line: &str) -> anyhow::Result<()> {
    eventually(|| {
        let text = monitoring(agent, "/metrics")?;
        ensure!(text.contains(line), "no {line} in {text}");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_are_isolated_audited_and_served_by_two_agents() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let expired = certificate(&cluster, "expired", 2001)?;
    let clients = [
        add_client(&cluster, "ann", "main")?.replace("['", &format!("['{expired}', '")),
        add_client(&cluster, "bob", "main")?,
        add_client(&cluster, "eve", "main")?.replace("kmip/eve", "kmip/ann"),
    ]
    .concat();
    cluster.until_caught_up().await?;
    let agents = [start_agent(&cluster, "a", &clients)?, start_agent(&cluster, "b", &clients)?];
    let open = |agent: usize| Connection::open(&cluster, &agents[agent], "ann");
    isolation(&cluster, &agents[0])?;
    sequences::replay(&mut open(0)?)?;
    names::races(&mut [open(0)?, open(1)?, open(0)?, open(1)?])?;
    names::interrupted_writes(&cluster, &mut open(0)?)?;
    names::destroy_and_restore(&cluster, &mut open(1)?)?;
    guards::certificates(&cluster, &agents[0])?;
    readiness::expiry_is_exported(&agents[0], &expired)?;
    guards::messages(&mut open(0)?)?;
    guards::largest_ciphertext_decrypts(&mut open(0)?)?;
    lost_access_clears_readiness(&cluster, &agents[0])?;
    guards::deleted_values_and_tokens(&cluster, &agents[0])?;
    readiness::agent_outside_the_vpcs_is_not_ready(&cluster, &agents[0])
}

#[tokio::test(flavor = "multi_thread")]
async fn locate_finds_a_key_during_its_rekeys() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    let agent = start_agent(&cluster, "a", &add_client(&cluster, "ann", "main")?)?;
    let open = || Connection::open(&cluster, &agent, "ann");
    let mut clients = [open()?, open()?, open()?, open()?];
    names::conflicts_destroy_no_key(&mut clients)?;
    names::locate_during_rekeys(&mut clients)
}

/// Runs all checks, even after one has failed.
#[tokio::test(flavor = "multi_thread")]
async fn replayed_clients_and_searches_find_their_keys() -> anyhow::Result<()> {
    type Check = fn(&Cluster, &mut Connection) -> anyhow::Result<()>;
    let checks: [(&str, Check); 15] = [
        ("Rook", |_, client| appliances::rook(client)),
        ("ScyllaDB", |_, client| appliances::scylla(client)),
        ("FortiGate", |_, client| appliances::fortigate(client)),
        ("VAST", |_, client| appliances::vast(client)),
        ("Percona without names", |_, client| appliances::percona_without_names(client)),
        ("storage array", |_, client| profiles::storage_array(client)),
        ("tape library", |_, client| profiles::tape_library(client)),
        ("Digest", |_, client| profiles::digest(client)),
        ("unknown filters", |_, client| searches::unknown_filters_are_errors(client)),
        ("spellings", |_, client| searches::any_spelling_finds_the_key(client)),
        ("empty group", |_, client| searches::empty_group_is_a_group(client)),
        ("changed groups", |_, client| searches::changed_groups_are_found(client)),
        ("ignored fields", |_, client| guards::new_object_ignores_no_field(client)),
        ("restored name", names::restored_object_yields_to_the_newer_one),
        ("interrupted Re-key", names::interrupted_rekey_leaves_one_holder),
    ];
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    let agent = start_agent(&cluster, "a", &add_client(&cluster, "ann", "main")?)?;
    let mut failures = Vec::new();
    for (label, check) in checks {
        let mut client = Connection::open(&cluster, &agent, "ann")?;
        match catch_unwind(AssertUnwindSafe(|| check(&cluster, &mut client))) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => failures.push(format!("{label}: {error:#}")),
            Err(_) => failures.push(format!("{label}: an assertion failed")),
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

fn lost_access_clears_readiness(cluster: &Cluster, agent: &Agent) -> anyhow::Result<()> {
    until_metric(agent, r#"kmip_client_ready{client="eve"} 1"#)?;
    cluster.succeeds(
        r#"echo '{"Version": "1",' \
               '"Statement": [{"Effect": "Deny", "Action": "kms:*", "Resource": "*"}]}' |
           twinkeep --as admin access put-policy --caller eve --instance main --name deny \
               --file -"#,
    )?;
    let mut eve = Connection::open(cluster, agent, "eve")?;
    assert_fails(eve.locate("disk"), Reason::PermissionDenied, "");
    until_metric(agent, r#"kmip_client_ready{client="eve"} 0"#)
}

fn isolation(cluster: &Cluster, agent: &Agent) -> anyhow::Result<()> {
    let open = |client| Connection::open(cluster, agent, client);
    let (mut ann, mut bob, mut eve) = (open("ann")?, open("bob")?, open("eve")?);
    let (anns, bobs) = (ann.create("disk")?, bob.create("disk")?);
    assert_ne!(ann.on(&anns, Get, &[])?, bob.on(&bobs, Get, &[])?);
    for (caller, client, own, other) in
        [("ann", &mut ann, &anns, &bobs), ("bob", &mut bob, &bobs, &anns)]
    {
        assert_eq!(client.locate("disk")?, [own.as_str()]);
        assert_eq!(client.ids(Locate, &[])?, [own.as_str()]);
        for operation in [Get, GetAttributes, Activate, Destroy] {
            assert_fails(client.on(other, operation, &[]), Reason::ItemNotFound, "no object");
        }
        client.on(own, Activate, &[])?;
        let search = format!("twinkeep audit search --secret-name kmip/{caller}/objects/{own}");
        eventually(|| {
            let records = cluster.succeeds(&format!("{search} --caller {caller}"))?;
            let calls = ["CreateSecret", "GetSecretValue", "PutSecretValue"];
            ensure!(calls.iter().all(|call| records.contains(call)), "{records}");
            ensure!(cluster.succeeds(&search)? == records, "another caller used the object");
            Ok(())
        })?;
    }
    assert_fails(bob.on(&format!("../../ann/objects/{anns}"), Get, &[]), Reason::ItemNotFound, "");

    // Eve's entry names Ann's folder, but only a policy gives access.
    assert_fails(eve.on(&anns, Get, &[]), Reason::PermissionDenied, "");
    assert_fails(eve.locate("disk"), Reason::PermissionDenied, "");
    assert_fails(eve.ids(Locate, &[]), Reason::PermissionDenied, "");
    until_metric(agent, r#"kmip_client_ready{client="eve"} 0"#)?;
    until_metric(agent, r#"{client="eve",operation="Locate",outcome="refused"} 2"#)?;
    // Without ListSecrets on the folder, it must not look empty.
    cluster.succeeds(
        r#"echo '{"Version": "1", "Statement": [{"Effect": "Allow",
             "Action": "kms:GetSecretValue", "Resource": "secret/kmip/ann/*"}]}' |
           twinkeep --as admin access put-policy --caller eve --instance main --name get --file -"#,
    )?;
    eventually(|| eve.on(&anns, Get, &[]))?;
    assert_fails(eve.ids(Locate, &[]), Reason::PermissionDenied, "");
    cluster.succeeds(
        "twinkeep --as admin access put-policy --caller eve --instance main --template \
         secret-reader --resource 'secret/kmip/ann/*'",
    )?;
    assert_eq!(eventually(|| eve.locate("disk"))?, [anns.as_str()]);
    assert_eq!(eve.on(&anns, Get, &[])?, ann.on(&anns, Get, &[])?);
    assert_fails(eve.on(&anns, Activate, &[]), Reason::PermissionDenied, "");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_locate_outlasts_an_election_and_fails_without_a_quorum() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let clients = add_client(&cluster, "ann", "main")?;
    let leader = cluster.until_mode(twinkeep_client::v1::ReplicationMode::Sync).await?;
    let agent = start_agent(&cluster, &leader.zone, &clients)?;
    let mut client = Connection::open(&cluster, &agent, "ann")?;
    let id = client.create("disk")?;
    cluster.kill([leader])?;
    assert_eq!(client.locate("disk")?, [id.as_str()]);
    let key = client.on(&id, Get, &[])?;
    cluster.kill(cluster.nodes().iter().filter(|node| node.witness))?;
    assert_fails(client.locate("other"), Reason::GeneralFailure, "");
    assert_fails(client.on(&"0".repeat(32), Get, &[]), Reason::GeneralFailure, "");
    assert_eq!(client.on(&id, Get, &[])?, key);
    until_metric(&agent, r#"kmip_client_ready{client="ann"} 0"#)
}

async fn run_client(script: &str, program: &str) -> anyhow::Result<()> {
    let tools = tools()?;
    let [python, program] =
        ["kmip/bin/python", program].map(|path| format!("'{}/{path}'", tools.display()));
    if in_private_network(&[&python, &program, "openssl"])? {
        let cluster = Cluster::small().await?;
        let port = cluster.node("a1")?.client_address.port();
        println!("{}", cluster.succeeds(&format!("{python} -B '{SUITE}/{script}' {port}"))?);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_pykmip_manages_objects_in_every_version() -> anyhow::Result<()> {
    run_client("pykmip.py", "kmip/bin/python").await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_mongodb_decrypts_fields_with_a_zone_dead() -> anyhow::Result<()> {
    run_client("mongodb.py", "mongodb/bin/mongod").await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_ceph_reads_an_encrypted_object_with_a_zone_dead() -> anyhow::Result<()> {
    run_client("ceph.py", "ceph/usr/bin/radosgw").await
}
