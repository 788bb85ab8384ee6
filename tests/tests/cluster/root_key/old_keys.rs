//! What the old shares and the old recovery bundle open after a rotation.

use anyhow::{Context as _, ensure};
use twinkeep_tests::ceremony::Ceremony;
use twinkeep_tests::shamir::FIRST_SHARES;
use twinkeep_tests::{Cluster, Node, eventually};

use super::{encrypt_sample, lose, until_decrypts};

const OLD_BUNDLE: &str = "callers/recovery-bundle";

fn snapshot(action: &str, file: &str, bundle: &str) -> String {
    format!(
        "twinkeep backup {action} {file} --bundle {bundle} --identity operator-1.age \
         --identity operator-2.age"
    )
}

/// Checks that a sealed node refuses the old shares, names the new set, and accepts that set.
fn needs_new_shares(cluster: &Cluster, node: &Node, ceremony: &Ceremony<'_>) -> anyhow::Result<()> {
    let label = ceremony.label()?;
    eventually(|| {
        ensure!(cluster.is_sealed(node)?, "{} is not sealed", node.name);
        Ok(())
    })?;
    let refusal = cluster.unseal(node, &FIRST_SHARES).err().context("the old shares unseal")?;
    let refusal = refusal.to_string();
    ensure!(refusal.contains(&label) && refusal.contains("operator-2"), "{label}: {refusal}");
    cluster.unseal(node, &ceremony.shares())
}

#[tokio::test(flavor = "multi_thread")]
async fn old_shares_and_bundle_open_nothing_after_a_rotation() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?.with_shares().await?;
    let (a1, b1, w) = (cluster.node("a1")?, cluster.node("b1")?, cluster.node("w")?);
    encrypt_sample(&cluster)?;
    let ceremony = Ceremony::rotate_root(&cluster, "root").with(&lose(&cluster, b1).await?);
    ceremony.complete_in_one_zone()?;

    cluster.succeeds("twinkeep backup save later")?;
    cluster.succeeds(&snapshot("verify", "later", &ceremony.bundle()))?;
    cluster.fails(&snapshot("verify", "later", OLD_BUNDLE), 1, &ceremony.label()?)?;

    // Alone, b1 has only its old state, which the old shares still open.
    cluster.kill([a1, w])?;
    cluster.restart_after(b1, "")?;
    eventually(|| cluster.unseal(b1, &FIRST_SHARES))?;

    cluster.restart_after(w, "")?;
    cluster.restart_after(a1, "")?;
    needs_new_shares(&cluster, a1, &ceremony).context("a1, which was restarted")?;
    needs_new_shares(&cluster, b1, &ceremony).context("b1, which missed the rotation")?;
    cluster.data_nodes().try_for_each(|node| until_decrypts(&cluster, node))?;
    ceremony.switch()?;
    // A job that reuses the directory was once told that the root key was rotated again.
    cluster.fails(ceremony.command(), 4, "use a new directory")?;

    // A restore issues as many shares as the rotation did, but not to its holders.
    cluster.kill(cluster.nodes())?;
    cluster.succeeds(&format!(
        "rm -rf a1/data; {} --config a1/twinkeepd.toml --new-shares 2/2 --out fresh",
        snapshot("restore", "later", &ceremony.bundle())
    ))?;
    cluster.restart_after(a1, "")?;
    let refusal = eventually(|| {
        let refusal = cluster.unseal(a1, &FIRST_SHARES).err().context("the old shares unseal")?;
        ensure!(refusal.to_string().contains("needs 2 of the 2 shares"), "{refusal}");
        Ok(refusal.to_string())
    })?;
    ensure!(!refusal.contains("issued to"), "{refusal}");
    cluster.unseal(a1, &["fresh/share-1.txt", "fresh/share-2.txt"])?;
    until_decrypts(&cluster, a1)
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_snapshot_restores_with_the_old_bundle() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let a1 = cluster.node("a1")?;
    encrypt_sample(&cluster)?;
    cluster.succeeds("twinkeep backup save earlier")?;
    let ceremony = Ceremony::rotate_root(&cluster, "root");
    ceremony.complete()?;
    cluster.succeeds("twinkeep backup save later")?;
    cluster.kill(cluster.nodes())?;

    let restore = |file: &str, bundle: &str| {
        format!("rm -rf a1/data; {} --config a1/twinkeepd.toml", snapshot("restore", file, bundle))
    };
    let new_bundle = ceremony.bundle();
    cluster.fails(&restore("earlier", &new_bundle), 1, &ceremony.label()?)?;
    for (file, bundle) in [("earlier", OLD_BUNDLE), ("later", new_bundle.as_str())] {
        cluster.succeeds(&restore(file, bundle))?;
        cluster.restart_after(a1, "")?;
        until_decrypts(&cluster, a1).with_context(|| format!("the {file} snapshot"))?;
        eventually(|| cluster.create_key()).with_context(|| format!("the {file} snapshot"))?;
        cluster.kill([a1])?;
    }
    Ok(())
}
