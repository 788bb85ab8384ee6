//! When a chain continues, and when a new one starts.

use anyhow::{Context as _, ensure};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use twinkeep_tests::backup::{Backup, FIRST_BUNDLE, LOCAL_FOLDER};
use twinkeep_tests::ceremony::Ceremony;
use twinkeep_tests::{Cluster, Node, eventually};

use super::{check_secret, now, start_restored};

const ERASED: &str = "deleted key material was removed from this node's files";

/// Swaps the bucket's directory with the file `away`. No upload succeeds while it is a file.
fn swap_bucket(cluster: &Cluster) -> anyhow::Result<()> {
    let (bucket, away) = (cluster.path(LOCAL_FOLDER), cluster.path("away"));
    Ok(renameat_with(CWD, &bucket, CWD, &away, RenameFlags::EXCHANGE)?)
}

/// Replaces the only admin with one whom no earlier point knows.
async fn replace_admin(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.succeeds(
        "twinkeep --as admin access grant ann --role ADMIN --cluster-wide
         twinkeep --as admin access create-token ann -o ann.token",
    )?;
    cluster.until_caught_up().await?;
    let revoke = "twinkeep --token-file ann.token access revoke-certificate callers/admin.pem";
    cluster.succeeds(revoke).map(drop)
}

/// Restores to a point before [`replace_admin`].
fn check_admin_is_needed(
    cluster: &Cluster,
    backup: &Backup<'_>,
    point: &str,
) -> anyhow::Result<()> {
    let restore = backup.restore_on_a1(&format!("{FIRST_BUNDLE} --until {point}"));
    cluster.fails(&restore, 1, "pass --admin-out")?;
    cluster.succeeds(&format!("{restore} --admin-out rescue"))?;
    let twinkeep = start_restored(cluster)?;
    cluster.fails(&format!("{twinkeep} --as admin access whoami"), 3, "is revoked")?;
    let admin = "--certificate rescue/admin/admin.pem --private-key rescue/admin/admin.key";
    cluster
        .succeeds(&format!("{twinkeep} {admin} access grant bob --role ADMIN --cluster-wide"))
        .map(drop)
}

/// Damages the snapshots under the second root key, in a copy of the bucket.
fn check_fallback(cluster: &Cluster, bundles: &str, first_snapshot: &str) -> anyhow::Result<()> {
    cluster.succeeds(&format!(
        "cp -r {LOCAL_FOLDER} copy; find copy -name '*_root-*.snapshot' -exec truncate -s -1 {{}} \
         +"
    ))?;
    let restore = Backup::in_folder(cluster, "copy").restore_on_a1(bundles);
    let refused = cluster.fails(&restore, 1, "damaged or incomplete")?;
    ensure!(refused.err.contains(".snapshot: "), "no snapshot is named: {refused:?}");
    // Damage alone must not bring the old root key back.
    cluster.fails(&format!("{restore} --accept-loss"), 1, "--undo-trust-changes")?;
    let report = cluster.succeeds(&format!("{restore} --accept-loss --undo-trust-changes"))?;
    ensure!(report.contains(&format!("snapshot: {first_snapshot}\n")), "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_bucket_outage_with_erasure_and_restarts_leaves_no_gap() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let backup = Backup::local(&cluster);
    let first = backup.enable()?;
    let erasures = |node: &Node| cluster.messages(node).matches(ERASED).count();
    let before: Vec<_> = cluster.data_nodes().map(erasures).collect();

    std::fs::write(cluster.path("away"), "")?;
    swap_bucket(&cluster)?;
    cluster.succeeds(
        "printf kept | twinkeep secret create during
         printf gone | twinkeep secret create erased
         twinkeep secret delete erased --force",
    )?;
    for (node, before) in cluster.data_nodes().zip(before) {
        eventually(|| {
            ensure!(erasures(node) > before, "no erasure:\n{}", cluster.messages(node));
            Ok(())
        })?;
        let backlog = cluster.data(node).join("backlog");
        ensure!(backlog.read_dir()?.next().is_some(), "{} kept no entries", node.name);
    }
    for node in cluster.data_nodes() {
        cluster.restart_after(node, "")?;
        eventually(|| cluster.encrypt_at(node, "$KEY")).with_context(|| cluster.messages(node))?;
    }
    swap_bucket(&cluster)?;
    backup.until_complete()?;
    let all = backup.verify("--all")?;
    ensure!(all.snapshot == first.snapshot && all.gaps.is_empty(), "{all:?}");

    // The erased secret must leave the nodes' disks now.
    eventually(|| {
        let left = cluster.succeeds("find a1/data/backlog b1/data/backlog -type f")?;
        ensure!(left.is_empty(), "the backlog keeps uploaded entries: {left}");
        Ok(())
    })?;
    let point = now(&cluster)?;
    replace_admin(&cluster).await?;
    backup.until_complete()?;
    cluster.kill(cluster.nodes())?;
    cluster.succeeds(&backup.restore_on_a1(FIRST_BUNDLE))?;
    let twinkeep = start_restored(&cluster)?;
    check_secret(&cluster, &twinkeep, "during", "kept")?;
    cluster.fails(&format!("{twinkeep} secret get erased"), 4, "")?;
    cluster.kill(cluster.nodes())?;
    check_admin_is_needed(&cluster, &backup, &point)
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_root_rotation_starts_a_chain_and_going_back_needs_the_flag() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let backup = Backup::local(&cluster);
    let first = backup.enable()?;
    cluster.succeeds("printf before | twinkeep secret create db")?;
    let point = now(&cluster)?;
    backup.until_complete()?;

    let ceremony = Ceremony::rotate_root(&cluster, "root");
    ceremony.complete()?;
    backup.pin_keys()?;
    let (rotated, label) = (backup.until_complete()?, ceremony.label()?);
    ensure!(rotated.snapshot.contains(&label), "no snapshot under root key {label}: {rotated:?}");
    cluster.succeeds("printf after | twinkeep secret put db")?;
    backup.until_complete()?;
    backup.verify("--all")?;
    cluster.kill(cluster.nodes())?;

    let new_bundle = format!("--bundle {}", ceremony.bundle());
    cluster.fails(&backup.restore_on_a1(FIRST_BUNDLE), 1, &label)?;
    cluster.succeeds(&backup.restore_on_a1(&new_bundle))?;
    check_secret(&cluster, &start_restored(&cluster)?, "db", "after")?;
    cluster.kill(cluster.nodes())?;

    let bundles = format!("{FIRST_BUNDLE} {new_bundle}");
    check_fallback(&cluster, &bundles, &first.snapshot)?;
    let back = backup.restore_on_a1(&format!("{bundles} --until {point}"));
    cluster.fails(&back, 1, "--undo-trust-changes")?;
    let ran = cluster.shell(&format!("{back} --undo-trust-changes"))?;
    ensure!(ran.code == 0 && ran.err.contains("rotate"), "{ran:?}");
    check_secret(&cluster, &start_restored(&cluster)?, "db", "before")
}
