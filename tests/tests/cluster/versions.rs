//! The last step of an upgrade: an operator raises the cluster version, which is refused until
//! every node supports it.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tokio::time::sleep;
use twinkeep_client::v1;
use twinkeep_tests::{Cluster, until};

/// The oldest cluster version that nodes serve.
const OLDER: u32 = 26;
/// A little longer than a node's version report stays valid.
const REPORT_EXPIRY: Duration = Duration::from_secs(6);
/// Longest wait for the nodes to learn each other's versions.
const KNOWN_MAX: Duration = Duration::from_secs(60);

async fn version(cluster: &Cluster) -> anyhow::Result<u32> {
    Ok(cluster.status().await?.cluster_version)
}

fn codes(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let output = cluster.try_twinkeep(&["--as", "admin", "doctor", "--output", "json"])?;
    let printed: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let findings = printed["findings"].as_array().context("no findings")?;
    Ok(findings.iter().filter_map(|found| found["code"].as_str().map(str::to_owned)).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn version_is_raised_once_every_node_understands_it_and_survives_a_restart()
-> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--cluster-version", &OLDER.to_string()]).await?;
    ensure!(version(&cluster).await? == OLDER);
    ensure!(codes(&cluster)?.contains(&"version-behind".to_owned()), "{:?}", codes(&cluster)?);
    let app = cluster.client("app")?;
    app.create_key(cluster.new_key()?).await.context("at the older version")?;

    cluster.kill([cluster.node("b2")?])?;
    let raise = ["cluster", "raise-version", "--yes"];
    sleep(REPORT_EXPIRY).await;
    let tried = cluster.try_twinkeep(&raise)?;
    let printed = String::from_utf8_lossy(&tried.stderr).into_owned();
    ensure!(!tried.status.success(), "the version was raised while a node was down");
    ensure!(printed.contains("node 4 is unreachable"), "{printed}");
    ensure!(version(&cluster).await? == OLDER, "a refusal raised the version");

    cluster.start_all()?;
    let began = Instant::now();
    let raised = loop {
        match cluster.twinkeep(&raise) {
            Ok(printed) => break printed,
            Err(error) => ensure!(began.elapsed() < KNOWN_MAX, "{error:#}"),
        }
        sleep(Duration::from_millis(200)).await;
    };
    ensure!(raised.contains(&format!("raised from version {OLDER}")), "{raised}");
    let again = cluster.twinkeep(&raise)?;
    ensure!(again.contains("already"), "{again}");

    cluster.kill(cluster.nodes())?;
    cluster.start_all()?;
    cluster.until_caught_up().await?;
    let newest = version(&cluster).await?;
    ensure!(newest > OLDER, "the version went back to {newest}");
    ensure!(!codes(&cluster)?.contains(&"version-behind".to_owned()), "{:?}", codes(&cluster)?);
    // A zone that restarted later than the other is required again only after a while.
    until(async || {
        let created = cluster.client("app")?.create_key(cluster.new_key()?).await?;
        ensure!(created.durability() == v1::Durability::EveryZone, "{:?}", created.durability());
        Ok(())
    })
    .await
}
