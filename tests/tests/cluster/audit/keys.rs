//! The audit key changes with the root key.

use anyhow::ensure;
use twinkeep_tests::ceremony::Ceremony;
use twinkeep_tests::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn slow_new_audit_key_is_printed_with_its_approvers() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let first = cluster.succeeds("twinkeep audit public-key")?;
    Ceremony::rotate_root(&cluster, "rotation").complete()?;

    let all = eventually(|| cluster.succeeds("twinkeep audit public-key --all"))?;
    let second = cluster.succeeds("twinkeep audit public-key")?;
    ensure!(first != second && all.starts_with(&first) && all.ends_with(&second), "{all}");
    for signer in ["# approved by operator-1=age1", "# confirmed by operator-2=age1"] {
        ensure!(all.contains(signer), "{all}");
    }
    Ok(())
}
