//! Joins, lagging nodes and forced recovery after a rotation.

use anyhow::{Context as _, ensure};
use twinkeep_tests::ceremony::{Ceremony, OPERATORS};
use twinkeep_tests::{Cluster, eventually};

use super::{encrypt_sample, until_decrypts};

#[tokio::test(flavor = "multi_thread")]
async fn slow_node_joins_and_lagging_witness_catches_up_after_two_rotations() -> anyhow::Result<()>
{
    let mut cluster = Cluster::small().await?;
    encrypt_sample(&cluster)?;
    cluster.until_caught_up().await?;
    cluster.kill([cluster.node("w")?])?;
    for dir in ["first", "second"] {
        Ceremony::rotate_root(&cluster, dir).complete()?;
    }

    // A join needs a purged log, so afterwards the witness must follow both handovers.
    cluster.add_node("a2", "a")?;
    until_decrypts(&cluster, cluster.node("a2")?)?;
    let witness = cluster.node("w")?;
    let before = cluster.messages(witness).len();
    cluster.restart_after(witness, "")?;
    let messages = || cluster.messages(witness).split_off(before);
    cluster.until_caught_up().await.with_context(messages)?;
    eventually(|| {
        ensure!(messages().contains("a snapshot was installed"), "{}", messages());
        Ok(())
    })?;

    // The witness is now part of the only quorum.
    cluster.kill([cluster.node("a1")?])?;
    let key = eventually(|| cluster.create_key())?;
    eventually(|| cluster.encrypt_at(cluster.node("a2")?, &key))
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_forced_recovery_after_an_operator_change() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    encrypt_sample(&cluster)?;
    let key = cluster.succeeds("twinkeep operator key --out carol.age")?;
    let change = format!("--remove operator-2 --add carol={}", key.trim());
    Ceremony::change_operators(&cluster, "change", &change)
        .signed_by(&OPERATORS, &["operator-1", "carol"])
        .complete()?;
    cluster.until_caught_up().await?;

    cluster.kill(cluster.nodes().iter().filter(|node| node.zone != "b"))?;
    let plan = eventually(|| {
        cluster.succeeds("twinkeep recover plan --zone b -o order.toml --output json")
    })?;
    // Nodes 3 and 4 survive, and the first in the plan provides the state.
    let is_b1_first = serde_json::from_str::<serde_json::Value>(&plan)?["go_on"][0] == 3;
    let (first, other) = if is_b1_first { ("b1", "b2") } else { ("b2", "b1") };
    cluster.kill(cluster.zone("b"))?;
    cluster.succeeds(
        "for name in operator-1 operator-2 carol; do
             twinkeep operator approve --key $name.age --name $name order.toml >$name.approval
         done",
    )?;
    let apply = |node: &str, operator: &str, rest: &str| {
        format!(
            "twinkeep recover apply --config {node}/twinkeepd.toml order.toml --approval \
             operator-1.approval --approval {operator}.approval {rest}"
        )
    };
    cluster.fails(&apply(other, "operator-2", ""), 1, "operator-2")?;
    cluster.succeeds(&apply(other, "carol", ">receipt"))?;
    cluster.fails(&apply(first, "operator-2", "--receipt receipt"), 1, "operator-2")?;
    cluster.succeeds(&apply(first, "carol", "--receipt receipt"))?;
    cluster.succeeds(&format!(
        "cp pass-102.toml {other}/data/recovery-pass.toml; twinkeep dev start-zone b"
    ))?;

    let key = eventually(|| cluster.create_key())?;
    cluster.zone("b").try_for_each(|node| {
        until_decrypts(&cluster, node)?;
        eventually(|| cluster.encrypt_at(node, &key))
    })
}
