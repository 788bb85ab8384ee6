//! Topologies other than 2+2+1, built with the product's own commands. Each survives what
//! `twinkeep doctor` says it does, and unbalanced topologies are refused.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::Value;
use tokio::time::sleep;
use twinkeep_client::v1::{self, Durability};
use twinkeep_client::{Client, Error};
use twinkeep_tests::Cluster;

/// Longest wait for the expected state.
const WAIT_MAX: Duration = Duration::from_secs(60);

fn survives(cluster: &Cluster, loss: &str) -> anyhow::Result<Value> {
    let output = cluster.try_twinkeep(&["--as", "admin", "doctor", "--output", "json"])?;
    let printed: Value = serde_json::from_slice(&output.stdout)?;
    let mut all = printed["survives"].as_array().into_iter().flatten();
    Ok(all.find(|survival| survival["loss"] == loss).cloned().unwrap_or_default())
}

/// Creates a key that every zone holds, with as many copies as the topology can have.
async fn create_everywhere(cluster: &Cluster, wanted: Durability) -> anyhow::Result<()> {
    let client = cluster.client("app")?;
    let began = Instant::now();
    loop {
        let created = client.create_key(cluster.new_key()?).await?;
        if created.durability() == wanted {
            return Ok(());
        }
        let reached = created.durability();
        ensure!(began.elapsed() < WAIT_MAX, "{reached:?} instead of {wanted:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

async fn survives_zone(cluster: &Cluster, lost: &str, wanted: Durability) -> anyhow::Result<()> {
    cluster.twinkeep(&["dev", "kill-zone", lost])?;
    let client = cluster.client("app")?.with_deadline(WAIT_MAX);
    let created = client.create_key(cluster.new_key()?).await;
    created.with_context(|| format!("no key is created without zone {lost}"))?;
    encrypt(&client, cluster).await?;
    cluster.twinkeep(&["dev", "start-zone", lost])?;
    create_everywhere(cluster, wanted).await
}

async fn encrypt(client: &Client, cluster: &Cluster) -> anyhow::Result<()> {
    let plaintext = b"hello".to_vec().into();
    let request =
        v1::EncryptRequest { key_id: cluster.first_key()?, plaintext, ..Default::default() };
    client.encrypt(request).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_per_site_survives_any_site_loss_and_grows_only_in_balance() -> anyhow::Result<()>
{
    let mut cluster = Cluster::start_with(&["--topology", "1+1+1"]).await?;
    ensure!(cluster.nodes().len() == 3);
    create_everywhere(&cluster, Durability::EveryZone).await?;
    ensure!(survives(&cluster, "zone a")?["slack"] == 0);
    for zone in ["a", "b"] {
        survives_zone(&cluster, zone, Durability::EveryZone).await?;
    }
    // Two more in zone a would give it three of five votes.
    let (a2, a3) =
        (cluster.add_node("a2", "a")?.to_string(), cluster.add_node("a3", "a")?.to_string());
    // The node that responds must know both.
    cluster.until_caught_up().await?;
    let output = cluster.try_twinkeep(&["--as", "admin", "cluster", "promote", &a2, &a3])?;
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.code() == Some(4), "{text}");
    ensure!(text.contains("zone a would have 3 of 5 voters, a majority"), "{text}");
    let b2 = cluster.add_node("b2", "b")?.to_string();
    let began = Instant::now();
    loop {
        let output = cluster.try_twinkeep(&["--as", "admin", "cluster", "promote", &a2, &b2])?;
        if output.status.success() {
            break;
        }
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(began.elapsed() < WAIT_MAX, "{text}");
        sleep(Duration::from_millis(200)).await;
    }
    // 2+2+1, and one learner that serves.
    create_everywhere(&cluster, Durability::EveryZone).await?;
    cluster.until_caught_up().await?;
    ensure!(survives(&cluster, "any one node")?["slack"] == 1);
    let learner = cluster.client_at("app", cluster.node("a3")?)?;
    twinkeep_tests::until(async || encrypt(&learner, &cluster).await).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_three_in_each_zone_survive_any_zone_and_any_three_nodes() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "3+3+1"]).await?;
    ensure!(cluster.nodes().len() == 7);
    create_everywhere(&cluster, Durability::EveryZone).await?;
    ensure!(survives(&cluster, "any one node")?["slack"] == 2);
    let zone = survives(&cluster, "zone b")?;
    ensure!(zone["changes"] == true && zone["slack"] == 0, "{zone}");
    for zone in ["a", "b"] {
        survives_zone(&cluster, zone, Durability::EveryZone).await?;
    }
    // The other combinations of three: across both zones, and with the witness.
    for lost @ [one, two, three] in [["a1", "a2", "b1"], ["a3", "b2", "w"], ["b1", "b3", "w"]] {
        cluster.until_caught_up().await?;
        cluster.kill([cluster.node(one)?, cluster.node(two)?, cluster.node(three)?])?;
        let client = cluster.client("app")?.with_deadline(Duration::from_secs(10));
        let created = client.create_key(cluster.new_key()?).await;
        created.with_context(|| format!("no key is created without {lost:?}"))?;
        encrypt(&client, &cluster).await?;
        cluster.start_all()?;
        create_everywhere(&cluster, Durability::EveryZone).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_in_one_zone_survive_the_loss_of_the_first() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "3"]).await?;
    create_everywhere(&cluster, Durability::SingleZone).await?;
    ensure!(survives(&cluster, "any one node")?["changes"] == true);
    cluster.kill([cluster.node("a1")?])?;
    let client = cluster.client("app")?.with_deadline(WAIT_MAX);
    client.create_key(cluster.new_key()?).await?;
    encrypt(&client, &cluster).await
}

/// Without a third site one zone has the majority, which is reported at initialization.
#[tokio::test(flavor = "multi_thread")]
async fn two_sites_survive_the_loss_of_the_non_preferred_zone() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "2+1"]).await?;
    create_everywhere(&cluster, Durability::SingleCopyOutside).await?;
    let people = cluster.try_twinkeep(&["--as", "admin", "doctor"])?;
    let people = String::from_utf8_lossy(&people.stdout).into_owned();
    ensure!(people.contains("manual failover for the preferred zone"), "{people}");
    ensure!(survives(&cluster, "zone a")?["changes"] == false);
    survives_zone(&cluster, "b", Durability::SingleCopyOutside).await?;
    // Without the preferred zone, crypto calls succeed and writes fail with a retryable error.
    cluster.twinkeep(&["dev", "kill-zone", "a"])?;
    let client = cluster.client_at("app", cluster.node("b1")?)?;
    encrypt(&client, &cluster).await?;
    let client = client.with_deadline(Duration::from_secs(3));
    let error =
        client.create_key(cluster.new_key()?).await.err().context("a minority created a key")?;
    ensure!(error.is_retryable(), "{error:?}");
    ensure!(
        matches!(error, Error::Unavailable { .. } | Error::DeadlineExceeded { .. }),
        "{error:?}"
    );
    encrypt(&client, &cluster).await
}
