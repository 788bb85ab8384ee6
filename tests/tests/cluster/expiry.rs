//! What expires, and what is not ready yet when a node starts.

use anyhow::ensure;
use twinkeep_client::v1::ReplicationMode;
use twinkeep_tests::clocks::{restart_with_clocks, set_clocks};
use twinkeep_tests::kmip::{add_client, certificate, start_agent};
use twinkeep_tests::{Cluster, Node, eventually, faketime, in_private_network};

const ADMIN: &str = "twinkeep --as admin";

fn until_logged(cluster: &Cluster, node: &Node, words: &str) -> anyhow::Result<()> {
    eventually(|| {
        let log = cluster.messages(node);
        ensure!(log.contains(words), "{log}");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_credentials_until_they_have_a_successor() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let create = |ttl: &str| {
        cluster.succeeds(&format!(
            "{ADMIN} access issue-certificate billing --ttl {ttl} --out {ttl}
             {ADMIN} access create-token cron --ttl {ttl}
             {ADMIN} access secret-id create approle/web --ttl {ttl}"
        ))
    };
    cluster.succeeds(&format!("{ADMIN} access login-role put approle/web --caller web"))?;
    create("190h")?;
    cluster.until_caught_up().await?;
    let doctor = cluster.shell("twinkeep doctor --output json")?;
    for owner in ["caller billing", "caller cron", "login role approle/web"] {
        ensure!(doctor.code == 1 && doctor.out.contains(owner), "{owner}: {doctor:?}");
    }
    create("90d")?;
    eventually(|| cluster.succeeds("twinkeep doctor")).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_what_an_agent_still_uses() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let client = add_client(&cluster, "nas", "main")?.replace("fingerprints =", "#");
    let pin = certificate(&cluster, "nas", 2001)?;
    certificate(&cluster, "kmip", 2001)?;
    // The second token is a successor that never reaches the agent.
    cluster.succeeds(&format!(
        "{ADMIN} access create-token nas --ttl 190h --out nas.token
         {ADMIN} access create-token nas --ttl 90d"
    ))?;
    cluster.until_caught_up().await?;
    cluster.succeeds("twinkeep doctor")?;
    let _agent = start_agent(&cluster, "a", &format!("{client}certificates = ['nas.pem']\n"))?;
    eventually(|| {
        let doctor = cluster.shell("twinkeep doctor --output json")?.out;
        for words in ["of the caller nas uses the token tok-", &pin, "kmip.tls-certificate"] {
            ensure!(doctor.contains(words), "{words}: {doctor}");
        }
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn final_lifetimes_are_shown_and_kept() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(&format!(
        "{ADMIN} access login-role put approle/web --caller web --role-id web --ttl 1h --max-ttl 1h
         {ADMIN} access secret-id create approle/web -o secret-id
         twinkeep login --role-id web --secret-id-file secret-id -o web.token"
    ))?;
    cluster.fails("twinkeep --token-file web.token access renew-token --ttl 2h", 4, "maximum")?;

    let issue = |name: &str, flag: &str| {
        format!("{ADMIN} access issue-certificate billing --ttl 1h --out {name} {flag}")
    };
    cluster.succeeds(&format!(
        "{ADMIN} access grant billing --role AUDITOR --cluster-wide; {}",
        issue("final", "")
    ))?;
    let renew = "twinkeep --config final/billing.toml access renew-certificate";
    let refused = cluster.fails(renew, 3, "issued as not renewable")?.err;
    assert!(refused.contains("issue-certificate") && !refused.contains("grant"), "{refused}");

    cluster.succeeds(&format!(
        "{ADMIN} approval set-rule --cluster-wide \
         --approver ann=$(twinkeep approval key --out ann.key) \
         --approver bob=$(twinkeep approval key --out bob.key) \
         --approver cy=$(twinkeep approval key --out cy.key)"
    ))?;
    for (name, flag) in [("yes", "--renewable"), ("no", "")] {
        let shown = cluster.succeeds(&format!(
            "{} 2>err || {ADMIN} approval show $(grep -om1 'apr-[0-9a-f]*' err | sed -n 1p)",
            issue(name, flag)
        ))?;
        ensure!(shown.contains(&format!("renewable    {name}")), "{shown}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_wait_for_their_addresses() -> anyhow::Result<()> {
    if !in_private_network(&["ip"])? {
        return Ok(());
    }
    let cluster = Cluster::small().await?;
    cluster.kill(cluster.nodes())?;
    cluster.succeeds("ip address delete 127.0.0.1/8 dev lo")?;
    for node in cluster.nodes() {
        cluster.restart_after(node, "")?;
        until_logged(&cluster, node, "waiting for a usable address")?;
    }
    cluster.succeeds("ip address add 127.0.0.1/8 dev lo")?;
    cluster.until_mode(ReplicationMode::Sync).await?;
    eventually(|| cluster.succeeds("twinkeep doctor")).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn witness_waits_for_its_clock() -> anyhow::Result<()> {
    if faketime().is_none() {
        println!("skipped: wrong clocks need libfaketime");
        return Ok(());
    }
    let cluster = Cluster::small().await?;
    let witness = cluster.node("w")?;
    std::fs::write(cluster.path("w/clock"), "-30d\n")?;
    restart_with_clocks(&cluster, [witness])?;
    until_logged(&cluster, witness, "waiting for the clock")?;
    set_clocks(&cluster, [witness], 0)?;
    eventually(|| cluster.succeeds("twinkeep doctor")).map(drop)
}
