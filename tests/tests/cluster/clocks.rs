//! Wall clocks that jump ahead and are corrected later.

use anyhow::ensure;
use twinkeep_client::v1::ReplicationMode;
use twinkeep_pki::{Credential, Facts};
use twinkeep_tests::clocks::{DAY_S, set_clocks, start_with_clocks};
use twinkeep_tests::{Cluster, Node, eventually, faketime, unix_ms};

fn certificate(cluster: &Cluster, node: &Node, name: &str) -> anyhow::Result<Facts> {
    let file = |ending| cluster.data(node).join(format!("{name}.{ending}"));
    Ok(Credential::from_files_at_any_time(file("pem"), file("key"))?.facts())
}

/// A write under a bad time server moves the replicated clock ahead. Later writes must not fail
/// until real time catches up.
#[tokio::test(flavor = "multi_thread")]
async fn writes_resume_after_clocks_are_corrected_and_an_operator_sets_the_cluster_time_back()
-> anyhow::Result<()> {
    let Some(cluster) = start_with_clocks(&[]).await? else { return Ok(()) };
    // The leader's clock alone does not move the cluster time, not even before it has compared
    // clocks again.
    let leader = cluster.until_mode(ReplicationMode::Sync).await?;
    let client = cluster.client_at("app", leader)?;
    set_clocks(&cluster, [leader], 3600)?;
    let began = unix_ms();
    while unix_ms() < began + 3_000 {
        client.create_key(cluster.new_key()?).await?;
    }
    ensure!(
        cluster.status().await?.cluster_time_unix_ms < unix_ms() + 60_000,
        "one clock moved the cluster time"
    );

    set_clocks(&cluster, cluster.data_nodes(), 3600)?;
    let began = unix_ms();
    while cluster.status().await?.cluster_time_unix_ms < unix_ms() + 3_000_000 {
        ensure!(unix_ms() < began + 40_000, "the cluster time does not follow the clocks");
        cluster.shell("twinkeep key create; sleep 0.5")?;
    }

    set_clocks(&cluster, cluster.data_nodes().take(3), 0)?;
    let a1 = cluster.node("a1")?.client_address;
    eventually(|| {
        cluster.fails(
            &format!("twinkeep --endpoint {a1} cluster set-clock --yes"),
            4,
            "correct the clocks",
        )
    })?;
    set_clocks(&cluster, cluster.data_nodes(), 0)?;
    eventually(|| {
        let doctor = cluster.shell("twinkeep doctor --output json")?;
        ensure!(
            doctor.out.contains("cluster-clock-ahead") && !doctor.out.contains("clocks-apart"),
            "{doctor:?}"
        );
        ensure!(doctor.code == 1, "{doctor:?}");
        Ok(())
    })?;
    // The new key is used only after the leader's own durability marker was accepted as well.
    cluster.succeeds(
        "key=$(twinkeep key create --output json | grep -o 'key-[0-9a-f]*' | sed -n 1p)
         echo x | twinkeep crypto encrypt --key $key --base64
         twinkeep key disable $key",
    )?;

    ensure!(
        eventually(|| cluster.succeeds("twinkeep cluster set-clock --yes"))?
            .contains("was set back")
    );
    eventually(|| cluster.succeeds("twinkeep doctor"))?;
    cluster.succeeds("twinkeep key create")?;
    ensure!(cluster.status().await?.cluster_time_unix_ms.abs_diff(unix_ms()) < 60_000);
    ensure!(cluster.succeeds("twinkeep cluster set-clock --yes")?.contains("nothing was changed"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_certificates_are_renewed_at_half_life_and_replaced_when_they_are_not_valid()
-> anyhow::Result<()> {
    let Some(cluster) = start_with_clocks(&[]).await? else { return Ok(()) };
    let b2 = cluster.node("b2")?;
    let first = certificate(&cluster, b2, "node")?;

    // Its peers would refuse a certificate that is dated by this clock.
    set_clocks(&cluster, [b2], 340 * DAY_S)?;
    cluster.succeeds("sleep 6")?;
    ensure!(
        certificate(&cluster, b2, "node")? == first,
        "a node with a wrong clock renewed its certificate"
    );

    set_clocks(&cluster, cluster.data_nodes(), 190 * DAY_S)?;
    let are_valid_in = |days: u64, nodes: &[&Node], name: &str| {
        eventually(|| {
            for node in nodes {
                let facts = certificate(&cluster, node, name)?;
                let is_new =
                    facts.not_before_unix.abs_diff(unix_ms() / 1000 + days * DAY_S) < DAY_S;
                ensure!(is_new, "the {name} certificate of {} is {facts:?}", node.name);
            }
            Ok(())
        })
    };
    let data_nodes: Vec<_> = cluster.data_nodes().collect();
    let all: Vec<_> = cluster.nodes().iter().collect();
    are_valid_in(190, &data_nodes, "node")?;
    set_clocks(&cluster, cluster.nodes(), 190 * DAY_S)?;
    are_valid_in(190, &all, "node")?;

    // Those certificates are not valid yet once the clocks are corrected.
    set_clocks(&cluster, cluster.nodes(), 0)?;
    are_valid_in(0, &all, "node")?;
    are_valid_in(0, &data_nodes, "endpoint")?;
    eventually(|| cluster.succeeds("twinkeep key create"))?;

    // The data nodes start after all their certificates have expired.
    cluster.kill(cluster.nodes())?;
    let library = faketime().unwrap_or_default();
    for node in &data_nodes {
        let variables = format!(
            "export LD_PRELOAD={} FAKETIME=+400d FAKETIME_DONT_FAKE_MONOTONIC=1",
            library.display()
        );
        cluster.restart_after(node, &variables)?;
    }
    are_valid_in(400, &data_nodes, "node")?;
    are_valid_in(400, &data_nodes, "endpoint")
}
