//! A recovery from a compromise is complete only when every data node is known to have switched.

use anyhow::ensure;
use twinkeep_tests::ceremony::{Ceremony, WAITING};
use twinkeep_tests::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn slow_recovery_waits_for_a_node_that_does_not_confirm_the_switch() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    cluster.succeeds("(umask 077; echo another passphrase entirely >new-passphrase)")?;
    let ceremony = Ceremony::rotate_root(&cluster, "recovery")
        .with("--compromised --admin alice --passphrase-file new-passphrase");
    ceremony.prepare()?;
    let ceremony = ceremony.with("--yes");
    cluster.succeeds("mv recovery/alice.key kept.key")?;
    cluster.fails(ceremony.command(), 2, "alice.key is missing")?;
    cluster.succeeds("mv kept.key recovery/alice.key")?;
    ensure!(ceremony.switch()?.err.contains("Every earlier credential is revoked"));

    // As if that run had been killed just before its report.
    cluster.succeeds("rm recovery/complete")?;
    cluster.kill([cluster.node("a2")?])?;
    ceremony.switch()?;

    // To the command, this looks like a node that is cut off and still serves its own callers.
    cluster.succeeds("rm recovery/switched recovery/complete")?;
    let ran = cluster.shell(ceremony.command())?;
    ensure!(ran.code == WAITING && ran.out.contains("Node 2 has not confirmed"), "{ran:?}");
    ensure!(!ran.err.contains("is revoked") && !ran.out.contains("rotation is complete."));

    for step in [
        "access grant alice --role OPERATOR --cluster-wide",
        "cluster remove 2 --yes --skip-audit-flush",
    ] {
        eventually(|| cluster.succeeds(&format!("twinkeep --config recovery/alice.toml {step}")))?;
    }
    ceremony.switch().map(drop)
}
