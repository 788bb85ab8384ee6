//! Admin access is recovered by the operators' approval, on a running cluster and after a restore.

use anyhow::ensure;
use twinkeep_tests::{Cluster, eventually};

const SOCKET: &str = "--socket a1/data/admin.sock";

/// Writes an order for `name` into the folder of that name, with both operators' approvals.
fn order(cluster: &Cluster, name: &str) -> anyhow::Result<()> {
    cluster.succeeds(&format!(
        "twinkeep recover admin-order {name} {SOCKET} --out {name}
         for n in 1 2; do
             twinkeep operator approve --key operator-$n.age --name operator-$n \
         {name}/{name}.order.toml >{name}/$n
         done"
    ))?;
    Ok(())
}

fn recover(name: &str, approvals: &[&str]) -> String {
    format!(
        "twinkeep recover admin {name}/{name}.order.toml {SOCKET} --approval {}",
        approvals.join(" --approval ")
    )
}

/// Returns `twinkeep` with the options for a recovered identity.
fn twinkeep_as(cluster: &Cluster, name: &str) -> anyhow::Result<String> {
    let a1 = cluster.node("a1")?.client_address;
    Ok(format!(
        "twinkeep --endpoint {a1} --root {name}/endpoint-root.pem --certificate {name}/{name}.pem \
         --private-key {name}/{name}.key"
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn enough_operators_create_a_new_admin_and_every_attempt_is_audited() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    order(&cluster, "ann")?;
    order(&cluster, "eve")?;
    cluster.fails(&recover("ann", &["ann/1"]), 3, "not recovered")?;
    cluster.fails(&recover("ann", &["ann/1", "ann/1"]), 3, "operator-1")?;
    cluster.fails(&recover("eve", &["ann/1", "ann/2"]), 3, "operator-1")?;
    for (field, changed) in
        [("caller", "\"eve\""), ("incarnation", "2"), ("expires", "2020-01-01T00:00:00Z")]
    {
        cluster.succeeds(&format!(
            "sed 's/^{field} = .*/{field} = {changed}/' ann/ann.order.toml >eve/eve.order.toml"
        ))?;
        cluster.fails(&recover("eve", &["ann/1", "ann/2"]), 3, "not recovered")?;
    }
    cluster.fails(&recover("ann", &["ann/1", "ann/2"]).replace("a1/", "w/"), 1, "witness")?;
    let bindings = cluster.succeeds("twinkeep --as admin access list")?;
    ensure!(!bindings.contains("ann") && !bindings.contains("eve"), "{bindings}");

    cluster.succeeds(&recover("ann", &["ann/1", "ann/2"]))?;
    let ann = twinkeep_as(&cluster, "ann")?;
    eventually(|| cluster.succeeds(&format!("{ann} access issue-certificate bob --out bob")))?;
    eventually(|| cluster.succeeds(&format!("{ann} access list-certificates ann | grep -w ann")))?;

    let a1 = cluster.node("a1")?.client_address;
    let records = cluster
        .succeeds(&format!("twinkeep audit tail --node {a1} --output json | grep RecoverAdmin"))?;
    let records: Vec<_> = records.lines().collect();
    ensure!(records.len() == 7, "{records:?}");
    ensure!(records[..6].iter().all(|record| record.contains("PERMISSION_DENIED")), "{records:?}");
    for part in ["\"OK\"", "\"ann\"", "ADMIN@cluster", "operator-1", "operator-2", "uid-"] {
        ensure!(records[6].contains(part), "{part}: {}", records[6]);
    }

    cluster.succeeds(&format!("{ann} access offboard gone --unknown"))?;
    order(&cluster, "gone")?;
    cluster.fails(&recover("gone", &["gone/1", "gone/2"]), 1, "gone is offboarded")?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_cluster_without_any_caller_certificate_decrypts_an_old_ciphertext()
-> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(
        "echo kept | twinkeep crypto encrypt --key $KEY -o old; twinkeep backup save \
         saved",
    )?;
    cluster.kill(cluster.nodes())?;
    cluster.succeeds(
        "mv callers/recovery-bundle bundle
         rm -r callers passphrase */data
         sed -i '/^passphrase-file/d' a1/twinkeepd.toml
         twinkeep backup restore saved --bundle bundle --identity operator-1.age \
         --identity operator-2.age --config a1/twinkeepd.toml --new-shares 2/3 --out shares",
    )?;
    cluster.restart_after(cluster.node("a1")?, "")?;
    eventually(|| order(&cluster, "ann"))?;
    cluster.fails(&recover("ann", &["ann/1", "ann/2"]), 1, "sealed")?;
    // Shares as an editor or a mail program may leave them.
    cluster.succeeds(&format!(
        r"(printf '\xef\xbb\xbf  '; tr a-z A-Z <shares/share-1.txt; printf '\r\n') |
              twinkeep unseal {SOCKET}
          twinkeep unseal {SOCKET} --from shares/share-3.txt"
    ))?;
    eventually(|| cluster.succeeds(&recover("ann", &["ann/1", "ann/2"])))?;
    let ann = twinkeep_as(&cluster, "ann")?;
    eventually(|| {
        cluster.succeeds(&format!("{ann} access grant ann --role KEY_USER --cluster-wide"))
    })?;
    ensure!(cluster.succeeds(&format!("{ann} crypto decrypt old"))? == "kept\n");
    Ok(())
}
