//! `verify --all` notices damage to any one object, and accepts every bucket that nobody touched.

use std::fs;
use std::path::PathBuf;

use anyhow::ensure;
use twinkeep_client::v1;
use twinkeep_tests::backup::{Backup, FIRST_BUNDLE, LOCAL_FOLDER, LogObject, log_objects};
use twinkeep_tests::ceremony::Ceremony;
use twinkeep_tests::{Cluster, eventually};

use super::start_restored;

/// After a restore, the file `restored` has the command that calls only the restored node.
const SCHEDULE: &str = "$(cat restored 2>/dev/null || echo twinkeep) backup schedule";

/// Returns the bucket's files whose names match a pattern, in order.
fn files(cluster: &Cluster, pattern: &str) -> anyhow::Result<Vec<PathBuf>> {
    let find = format!(
        "find {LOCAL_FOLDER} -type f -name '{pattern}' ! -name '*#*' ! -name '*.txt' | sort"
    );
    Ok(cluster.succeeds(&find)?.lines().map(|line| cluster.path(line)).collect())
}

/// Waits until the cluster has recorded a snapshot whose name contains `part`.
fn until_saved(cluster: &Cluster, part: &str) -> anyhow::Result<()> {
    let name = format!("{SCHEDULE} show --output json | jq -er .schedule.last_success.name");
    eventually(|| cluster.succeeds(&format!("{name} | grep -F {part}"))).map(drop)
}

/// Disables and enables the schedule, which saves one snapshot.
fn enable_again(cluster: &Cluster, flags: &str) -> anyhow::Result<()> {
    let set = format!("{SCHEDULE} set --bucket file://$PWD/{LOCAL_FOLDER} --interval 30d {flags}");
    eventually(|| cluster.succeeds(&format!("{SCHEDULE} disable; {set}")))?;
    until_saved(cluster, ".snapshot")
}

fn resume(cluster: &Cluster, flags: &str) -> anyhow::Result<()> {
    fs::write(cluster.path("restored"), start_restored(cluster)?)?;
    eventually(|| cluster.succeeds(&format!("{SCHEDULE} set {flags} --yes")))?;
    until_saved(cluster, ".snapshot")
}

/// Rotates the root key, and returns the flags for both bundles.
fn rotate_root(cluster: &Cluster, backup: &Backup<'_>) -> anyhow::Result<String> {
    let ceremony = Ceremony::rotate_root(cluster, "root");
    ceremony.complete()?;
    until_saved(cluster, &ceremony.label()?)?;
    backup.pin_keys()?;
    Ok(format!("{FIRST_BUNDLE} --bundle {}", ceremony.bundle()))
}

/// Stops the cluster, and deletes, empties and truncates each object in turn. Only the deletion of
/// those in `tail` may go unnoticed.
fn check_each_object(
    cluster: &Cluster,
    tail: impl Fn() -> anyhow::Result<Vec<PathBuf>>,
) -> anyhow::Result<()> {
    cluster.kill(cluster.nodes())?;
    let verify = Backup::local(cluster).verify_command("--all --max-age 1d");
    let (report, tail, mut missed) = (cluster.succeeds(&verify)?, tail()?, Vec::new());
    let objects = files(cluster, "*")?;
    for path in &objects {
        let bytes = fs::read(path)?;
        for length in [Some(0), Some(bytes.len() - 1), None] {
            match length {
                Some(length) => fs::write(path, &bytes[..length])?,
                None if tail.contains(path) => continue,
                None => fs::remove_file(path)?,
            }
            let ran = cluster.shell(&verify)?;
            if ran.code != 1 || !ran.out.contains("not intact") {
                missed.push(format!("{} with {length:?} bytes", path.display()));
            }
        }
        fs::write(path, bytes)?;
    }
    println!("{} objects: {report}", objects.len());
    ensure!(missed.is_empty(), "{} damages were not noticed: {missed:#?}", missed.len());
    Ok(())
}

/// Returns the file that was written last.
fn newest(cluster: &Cluster, pattern: &str) -> anyhow::Result<Vec<PathBuf>> {
    let written = |path: &PathBuf| path.metadata().and_then(|file| file.modified()).ok();
    Ok(Vec::from_iter(files(cluster, pattern)?.into_iter().max_by_key(written)))
}

/// Returns the log objects whose entries another leader uploaded too.
fn duplicates(cluster: &Cluster) -> anyhow::Result<Vec<PathBuf>> {
    let objects = log_objects(&cluster.path(LOCAL_FOLDER))?;
    let is_duplicate = |one: &&LogObject| {
        objects.iter().any(|other| {
            other.path != one.path
                && other.path.parent() == one.path.parent()
                && other.after < one.last
                && one.last <= other.last
        })
    };
    Ok(objects.iter().filter(is_duplicate).map(|one| one.path.clone()).collect())
}

fn until_deleted(paths: &[PathBuf]) -> anyhow::Result<()> {
    eventually(|| {
        ensure!(paths.iter().all(|path| !path.exists()), "retention keeps one of {paths:?}");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_every_object_is_needed_across_leaders_rotations_and_restores() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let backup = Backup::local(&cluster);
    let settle = || backup.until_complete().and_then(|_| backup.verify("--all"));
    backup.enable()?;
    let expired = files(&cluster, "*")?;
    for _ in 0..2 {
        enable_again(&cluster, "--continuous --keep 3")?;
        settle()?;
    }
    let before = duplicates(&cluster)?;
    for attempt in 0.. {
        ensure!(attempt < 20, "no leader change leaves a side branch");
        let leader = cluster.until_mode(v1::ReplicationMode::Sync).await?;
        backup.until_complete()?;
        cluster.restart_after(leader, "")?;
        settle()?;
        if duplicates(&cluster)? != before {
            break;
        }
    }
    cluster.until_mode(v1::ReplicationMode::Sync).await?;
    let bundles = rotate_root(&cluster, &backup)?;
    until_deleted(&expired)?;
    settle()?;

    cluster.kill(cluster.nodes())?;
    cluster.succeeds(&backup.restore_on_a1(&bundles))?;
    resume(&cluster, "")?;
    settle()?;
    // The objects that first named the end of incarnation 1 expire.
    let mut expired = files(&cluster, "*")?;
    expired.retain(|path| path.to_string_lossy().contains("incarnation-2"));
    enable_again(&cluster, "--continuous --keep 1")?;
    until_deleted(&expired)?;
    settle()?;
    settle()?;
    check_each_object(&cluster, || newest(&cluster, "*.log"))?;

    fs::write(&newest(&cluster, "*.snapshot")?[0], "")?;
    let ran = cluster.shell(&backup.verify_command("--max-age 1d"))?;
    ensure!(ran.code == 1 && ran.out.contains("it is empty"), "{ran:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_every_object_is_needed_if_nodes_cannot_list() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    // A loop of links fails a directory's listing. Readers get a copy without them.
    let add_loops = format!(
        "for it in {LOCAL_FOLDER}/{{snapshots/*,snapshot-log/*/*}}; do ln -s . $it/loop; done"
    );
    let copy =
        format!("$(rm -rf copy; cp -a {LOCAL_FOLDER} copy; find copy -type l -delete; echo copy)");
    let backup = Backup::in_folder(&cluster, &copy);
    enable_again(&cluster, "--continuous --keep unlimited")?;
    cluster.succeeds(&add_loops)?;
    backup.pin_keys()?;
    cluster.fails(&Backup::local(&cluster).verify_command(""), 1, "cannot list")?;
    backup.until_complete()?;
    enable_again(&cluster, "--continuous --keep unlimited")?;
    backup.until_complete()?;
    let bundles = rotate_root(&cluster, &backup)?;
    backup.until_complete()?;
    backup.until_complete()?;
    cluster.kill(cluster.nodes())?;
    cluster.succeeds(&backup.restore_on_a1(&bundles))?;
    resume(&cluster, "")?;
    backup.until_complete()?;
    backup.until_complete()?;
    cluster.succeeds(&format!("find {LOCAL_FOLDER} -type l -delete"))?;
    check_each_object(&cluster, || Ok([newest(&cluster, "*.log")?, duplicates(&cluster)?].concat()))
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_every_snapshot_is_needed_after_two_restores_of_one_file() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let backup = Backup::local(&cluster);
    backup.pin_keys()?;
    enable_again(&cluster, "--no-continuous")?;
    cluster.succeeds("twinkeep backup save saved")?;
    // Retention must not declare a snapshot expired because it is missing.
    let first = newest(&cluster, "*.snapshot")?.remove(0);
    fs::rename(&first, cluster.path("away"))?;
    enable_again(&cluster, "--no-continuous")?;
    ensure!(backup.verify("--all").is_err());
    fs::rename(cluster.path("away"), first)?;

    let last = newest(&cluster, "*.snapshot")?.remove(0);
    fs::rename(&last, cluster.path("away"))?;
    let rehearsal = backup.restore_command(&format!("--rehearsal {FIRST_BUNDLE}"));
    cluster.fails(&rehearsal, 1, "it has a receipt, but is missing")?;
    cluster.succeeds(&format!("{rehearsal} --accept-loss"))?;
    fs::rename(cluster.path("away"), last)?;

    let restore = |flags: &str| {
        cluster.kill(cluster.nodes())?;
        cluster.succeeds(&format!(
            "rm -rf a1/data; twinkeep backup restore saved --config a1/twinkeepd.toml \
             {FIRST_BUNDLE} --identity operator-1.age --identity operator-2.age"
        ))?;
        resume(&cluster, flags)
    };
    restore("--bucket file://$PWD/buckets/other")?;
    Backup::in_folder(&cluster, "buckets/other").verify("--all")?;
    let restored_at = cluster.succeeds("date -u +%FT%TZ")?;
    restore("")?;
    let kept = files(&cluster, "*")?;
    restore("")?;
    let mut expired = files(&cluster, "*")?;
    expired.retain(|path| !kept.contains(path));
    enable_again(&cluster, "--no-continuous --keep 1")?;
    until_deleted(&expired)?;
    ensure!(kept.iter().all(|path| path.exists()), "retention deleted another restore's snapshot");
    check_each_object(&cluster, || newest(&cluster, "*.json"))?;

    files(&cluster, "*incarnation-1*")?.iter().try_for_each(fs::remove_file)?;
    ensure!(backup.verify("--all --max-age 1d --expired-before 1d").is_err());
    cluster.fails(&backup.verify_command("--all --expired-before 2200-01-01"), 2, "in the past")?;
    backup.verify(&format!("--all --max-age 1d --expired-before {}", restored_at.trim())).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_bucket_stays_intact_through_retention() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let backup = Backup::local(&cluster);
    let report = || cluster.succeeds(&backup.verify_command("--all"));
    backup.enable()?;
    enable_again(&cluster, "--continuous --keep 1")?;
    eventually(|| cluster.succeeds(&format!("ls {LOCAL_FOLDER}/snapshots/*/receipts/*.json")))?;
    backup.until_complete()?;
    cluster.succeeds(&format!("{SCHEDULE} set --interval 3s --keep 4 --yes"))?;
    // Every check on the way must pass, while the leader writes and deletes.
    eventually(|| match report() {
        Ok(report) if report.contains("not checked") => Err(anyhow::anyhow!(report)),
        result => Ok(result.map(drop)),
    })?
}
