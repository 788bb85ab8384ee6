//! The agent's readiness follows what a real call would return, also while no client calls.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use twinkeep_client::v1::ReplicationMode;
use twinkeep_kmip::spec::Operation::{Get, Query};
use twinkeep_kmip::spec::Reason;
use twinkeep_tests::agent::Agent;
use twinkeep_tests::kmip::{Connection, add_client, certificate, start_agent};
use twinkeep_tests::{Cluster, eventually};

use super::{assert_fails, monitoring, until_metric};

const CHECK_TRACE_ID: &str = "7477696e6b6565702d636865636b7321";

fn until_ready(agent: &Agent, client: &str, is_ready: bool) -> anyhow::Result<()> {
    until_metric(agent, &format!("kmip_client_ready{{client=\"{client}\"}} {}", u8::from(is_ready)))
}

fn until_readyz(agent: &Agent, words: &str) -> anyhow::Result<()> {
    eventually(|| {
        let response = monitoring(agent, "/readyz")?;
        ensure!(response.contains(words), "{response}");
        Ok(())
    })
}

/// Returns the first sample that starts with a text.
fn sample(agent: &Agent, start: &str) -> anyhow::Result<u64> {
    let (text, start) = (monitoring(agent, "/metrics")?, format!("twinkeep_agent_{start}"));
    let line = text.lines().find(|line| line.starts_with(&start));
    let line = line.with_context(|| format!("no {start} in {text}"))?;
    Ok(line.rsplit(' ').next().unwrap_or_default().parse()?)
}

/// The check used to read a secret that does not exist, so nodes did not look at the VPCs.
pub(super) fn agent_outside_the_vpcs_is_not_ready(
    cluster: &Cluster,
    agent: &Agent,
) -> anyhow::Result<()> {
    let mut ann = Connection::open(cluster, agent, "ann")?;
    let id = ann.create("outside")?;
    until_ready(agent, "ann", true)?;
    cluster.succeeds(
        "twinkeep --as admin network vpc create other --cidr 10.80.0.0/16
         twinkeep --as admin network vswitch create in-a --vpc other --zone a --cidr 10.80.1.0/24
         twinkeep --as admin network vswitch create in-b --vpc other --zone b --cidr 10.80.2.0/24
         twinkeep --as admin instance enable main --vpc other --vswitch in-a --vswitch in-b",
    )?;
    eventually(|| ann.on(&id, Get, &[]).err().context("Get is allowed"))?;
    assert_fails(ann.on(&id, Get, &[]), Reason::PermissionDenied, "NETWORK_DENIED");
    // Skips the pause that the earlier failures of this test have caused.
    cluster.succeeds(&format!("kill -HUP {}", agent.pid()))?;
    until_ready(agent, "ann", false)
}

/// Expects Ann's entry to pin an expired certificate too, with which she has tried to connect.
pub(super) fn expiry_is_exported(agent: &Agent, expired: &str) -> anyhow::Result<()> {
    let pin =
        format!("kmip_client_certificate_left_seconds{{client=\"ann\",fingerprint=\"{expired}");
    assert_eq!(sample(agent, &pin)?, 0);
    assert!(sample(agent, "kmip_client_certificate_left_seconds{client=\"bob\"")? > 0);
    assert!(eventually(|| sample(agent, "kmip_client_token_left_seconds{client=\"bob\""))? > 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_idle_agent_notices_each_refusal_and_its_end() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let key = cluster.first_key()?;
    let sections = [
        add_client(&cluster, "healthy", "main")?,
        add_client(&cluster, "denied", "main")?,
        add_client(&cluster, "expiring", "main")?,
        add_client(&cluster, "disabled", "main")? + &format!("key = '{key}'\n"),
        format!("[kubernetes]\nkey = '{key}'\nsocket = 'kms.sock'\nstate-file = 'kms.json'\n"),
        "[secrets]\ninterval = '1s'\n[[secrets.file]]\nsecret = 'db'\npath = 'db.txt'\n".to_owned(),
    ];
    let new_token = |ttl| {
        cluster.succeeds(&format!(
            "twinkeep --as admin access create-token expiring --ttl {ttl} --out new.token
             mv new.token expiring.token"
        ))
    };
    cluster.succeeds(&format!(
        "twinkeep --as admin access grant disabled --role KEY_USER --key {key}
         echo value | twinkeep secret create db --key {key}"
    ))?;
    cluster.until_caught_up().await?;
    new_token("50s")?;
    let (agent, started) = (start_agent(&cluster, "a", &sections.concat())?, Instant::now());
    let failing = ["expiring", "denied", "disabled"];
    for client in failing.into_iter().chain(["healthy"]) {
        Connection::open(&cluster, &agent, client)?.create("disk")?;
        until_ready(&agent, client, true)?;
    }
    until_readyz(&agent, "200 OK")?;

    let deny = |resource| {
        cluster.succeeds(&format!(
            r#"echo '{{"Version": "1", "Statement": [{{"Effect": "Deny",
                 "Action": "kms:GetSecretValue", "Resource": "{resource}"}}]}}' |
               twinkeep --as admin access put-policy --caller denied --instance main --name deny \
                   --file -"#
        ))
    };
    deny("secret/kmip/*")?;
    cluster.succeeds(&format!("twinkeep key disable {key}"))?;
    failing.iter().try_for_each(|client| until_ready(&agent, client, false))?;
    until_readyz(&agent, "kubernetes.key")?;
    until_readyz(&agent, "db.txt cannot be updated")?;
    until_ready(&agent, "healthy", true)?;
    assert_eq!(sample(&agent, "kmip_client_token_left_seconds{client=\"expiring\"")?, 0);

    deny("secret/other")?;
    new_token("1h")?;
    cluster.succeeds(&format!("twinkeep key enable {key}"))?;
    failing.iter().try_for_each(|client| until_ready(&agent, client, true))?;
    until_readyz(&agent, "200 OK")?;
    assert!(sample(&agent, "kmip_client_token_left_seconds{client=\"expiring\"")? > 3000);

    // Three calls a minute, of which each can be hedged once.
    let records = cluster.succeeds("twinkeep audit search --caller healthy --output json")?;
    let checks = records.lines().filter(|record| record.contains(CHECK_TRACE_ID)).count() as u64;
    let most = 6 * (2 + started.elapsed().as_secs() / 60);
    ensure!((3..=most).contains(&checks), "{records}");
    stays_ready_in_a_zone_loss(&cluster, &agent).await
}

async fn stays_ready_in_a_zone_loss(cluster: &Cluster, agent: &Agent) -> anyhow::Result<()> {
    cluster.kill([cluster.until_mode(ReplicationMode::Sync).await?])?;
    for _ in 0..30 {
        cluster.succeeds(&format!("kill -HUP {}", agent.pid()))?;
        tokio::time::sleep(Duration::from_millis(500)).await;
        let response = monitoring(agent, "/readyz")?;
        ensure!(response.contains("200 OK"), "{response}{}", agent.log());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_certificate_files_show_their_expiry_before_a_client_connects() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let by_file = |name: &str| {
        let entry = add_client(&cluster, name, "main")?.replace("fingerprints", "# fingerprints");
        anyhow::Ok(format!("{entry}certificates = ['{name}.pem']\n"))
    };
    let clients = by_file("ann")? + &by_file("old")?;
    certificate(&cluster, "old", 2001)?;
    cluster.until_caught_up().await?;
    let agent = start_agent(&cluster, "a", &clients)?;
    assert!(sample(&agent, "kmip_client_certificate_left_seconds{client=\"ann\"")? > 0);
    assert_eq!(sample(&agent, "kmip_client_certificate_left_seconds{client=\"old\"")?, 0);
    until_readyz(&agent, "200 OK")?;
    eventually(|| sample(&agent, "kmip_client_token_left_seconds{client=\"old\""))?;
    Connection::open(&cluster, &agent, "ann")?.call(Query, &[])?;
    until_ready(&agent, "old", false)?;

    for (file, words) in [("ann.pem", "pinned twice"), ("old.key", "kmip.client.certificates")] {
        let other = start_agent(&cluster, "b", &clients.replace("old.pem", file))?;
        assert!(other.log().contains(words), "{}", other.log());
        cluster.fails("twinkeep agent --check kmip-b.toml", 1, words)?;
    }
    certificate(&cluster, "kmip", 2001)?;
    cluster.succeeds(&format!("kill -HUP {}", agent.pid()))?;
    until_readyz(&agent, "kmip.tls-certificate has expired")
}
