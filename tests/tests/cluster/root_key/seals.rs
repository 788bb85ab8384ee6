//! The passphrase and HSM seals follow a rotation, also on a node that missed it. `auto_unseal.rs`
//! covers the credential and the peers.

use anyhow::{Context as _, ensure};
use twinkeep_tests::ceremony::Ceremony;
use twinkeep_tests::{Cluster, eventually};

use super::{encrypt_sample, lose, until_decrypts};

/// Restarts each data node, and waits until it uses keys from before and after the rotation.
fn unseal_themselves(cluster: &Cluster) -> anyhow::Result<()> {
    let key = eventually(|| cluster.create_key())?;
    for name in ["b1", "a1"] {
        let node = cluster.node(name)?;
        cluster.kill([node])?;
        let served = eventually(|| {
            // As under systemd. A node exits if its passphrase is newer than its state for too
            // long.
            if cluster.pid(node).is_none() {
                cluster.restart_after(node, "")?;
            }
            cluster.encrypt_at(node, &key)
        });
        served.with_context(|| format!("{name}:\n{}", cluster.messages(node)))?;
        until_decrypts(cluster, node)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_passphrase_seal_follows_a_rotation() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let (a1, b1) = (cluster.node("a1")?, cluster.node("b1")?);
    encrypt_sample(&cluster)?;
    cluster.succeeds("umask 077; openssl rand -hex 16 >new-passphrase")?;
    let ceremony = Ceremony::rotate_root(&cluster, "root").with("--passphrase-file new-passphrase");
    ceremony.with(&lose(&cluster, b1).await?).complete_in_one_zone()?;
    cluster.succeeds("mv passphrase old-passphrase; mv new-passphrase passphrase")?;
    unseal_themselves(&cluster)?;

    eventually(|| cluster.succeeds(&format!("twinkeep seal {}", a1.client_address)))?;
    ensure!(cluster.unseal(a1, &["old-passphrase"]).is_err(), "the old passphrase unseals");
    cluster.unseal(a1, &["passphrase"])
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_hsm_seal_follows_a_rotation() -> anyhow::Result<()> {
    let cluster = Cluster::small_with(&["--backend", "hsm"]).await?;
    encrypt_sample(&cluster)?;
    cluster.succeeds("twinkeep cluster hsm-seal add")?;
    let without = lose(&cluster, cluster.node("b1")?).await?;
    let object = || {
        let printed = cluster.succeeds("twinkeep cluster root-key --output json")?;
        let root: serde_json::Value = serde_json::from_str(&printed)?;
        anyhow::Ok(root["hsm_object"].as_str().context(printed)?.to_owned())
    };
    let former = object()?;
    let report = Ceremony::rotate_root(&cluster, "root").with(&without).complete_in_one_zone()?;
    ensure!(object()? != former, "the HSM key was not replaced");
    ensure!(report.out.contains(&former), "{former} is not named: {report:?}");

    cluster.succeeds("sed -i '/^passphrase-file/d' */twinkeepd.toml")?;
    unseal_themselves(&cluster)
}
