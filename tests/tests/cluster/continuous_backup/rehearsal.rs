//! `restore --rehearsal` beside the production cluster.

use anyhow::ensure;
use rustix::process::Signal;
use serde_json::Value;
use twinkeep_tests::backup::{Backup, FIRST_BUNDLE};
use twinkeep_tests::{Cluster, eventually};

const AUDIT: &str = "--bucket file://$PWD/buckets/audit";

#[tokio::test(flavor = "multi_thread")]
async fn rehearsal_changes_no_object() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(&format!("twinkeep --as admin audit enable {AUDIT} --interval 1s"))?;
    let backup = Backup::local(&cluster);
    backup.enable()?;
    cluster.succeeds("printf kept | twinkeep secret create db; mkdir scratch")?;
    backup.until_complete()?;
    let rehearse = backup.restore_command(&format!("{FIRST_BUNDLE} --rehearsal --scratch scratch"));

    // An upload in progress has a `#` in its name.
    cluster.succeeds("find buckets -type f ! -name '*#*' -exec sha256sum {} + >hashes")?;
    let report = cluster.succeeds(&rehearse)?;
    for line in ["secret versions: 1 decrypted, 0 skipped, 0 failed", "the rehearsal succeeded"] {
        ensure!(report.contains(line), "{report}");
    }
    ensure!(!report.contains("key versions: 0 decrypted"), "{report}");
    cluster.succeeds("sha256sum --check --quiet hashes; rmdir scratch; mkdir scratch")?;

    // All new objects come from production, whose backup and audit trail continue.
    let verified = backup.until_complete()?;
    ensure!(verified.snapshot.contains("incarnation-1"), "{verified:?}");
    let audit = format!("twinkeep audit verify {AUDIT} --public-key audit.pem --output json");
    let audit: Value = serde_json::from_str(&eventually(|| cluster.succeeds(&audit))?)?;
    let trails = &audit["trails"];
    ensure!(trails[0]["nodes"] == serde_json::json!([1, 2]) && trails[1].is_null(), "{audit}");

    // While production is paused, the buckets do not change at all.
    ["a", "b"].into_iter().try_for_each(|zone| cluster.signal(zone, Signal::STOP))?;
    let list = "find buckets -printf '%p %s %T@\\n' | sort";
    // A system call that is in progress still finishes after the signal.
    let before = eventually(|| {
        let states = cluster.succeeds("cat /proc/{$(<a1/pid),$(<b1/pid)}/task/*/stat")?;
        ensure!(states.lines().all(|thread| thread.contains(") T ")), "{states}");
        cluster.succeeds(list)
    })?;
    cluster.succeeds(&rehearse)?;
    let after = cluster.succeeds(list)?;
    ensure!(before == after, "before:\n{before}\nafter:\n{after}");
    Ok(())
}
