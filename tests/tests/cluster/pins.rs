//! A share file with pins is sent only to nodes with those keys.

use anyhow::ensure;
use twinkeep_tests::{Cluster, eventually};

/// Prints a node's key, as the refusal's hint says to.
fn key_of(node: &str) -> String {
    format!(
        "$(openssl x509 -in {node}/data/node.pem -noout -pubkey | openssl pkey -pubin -outform \
         DER | sha256sum | cut -c1-64)"
    )
}

/// The unpinned endpoint is a real node with a valid certificate of the endpoint CA.
#[tokio::test(flavor = "multi_thread")]
async fn share_is_not_sent_to_an_unpinned_endpoint() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let (a1, own, other) = (cluster.node("a1")?, key_of("a1"), key_of("b1"));
    // A restore is the shortest way from a development cluster to a node with shares.
    eventually(|| cluster.succeeds("twinkeep backup save saved"))?;
    cluster.kill(cluster.nodes())?;
    cluster.succeeds(
        "rm -r a1/data passphrase
         sed -i '/^passphrase-file/d' a1/twinkeepd.toml
         twinkeep backup restore saved --bundle callers/recovery-bundle --identity \
         operator-1.age --identity operator-2.age --config a1/twinkeepd.toml --new-shares 2/3 \
         --out shares",
    )?;
    cluster.restart_after(a1, "")?;
    eventually(|| cluster.unseal(a1, &["shares/share-1.txt", "shares/share-2.txt"]))?;
    let admin = format!("twinkeep --as admin --endpoint {}", a1.client_address);
    eventually(|| cluster.succeeds(&format!("{admin} seal {}", a1.client_address)))?;
    cluster.succeeds(&format!(
        r##"pinned() {{ printf '%s\n# node-key 1 %s\n' "$(cat shares/share-$1.txt)" "$2"; }}
            pinned 1 {other} >for-other; pinned 2 {own} >for-own; pinned 3 abc >damaged"##
    ))?;

    for script in
        [format!("{admin} unseal --from for-other"), format!("cat for-other | {admin} unseal")]
    {
        let ran = cluster.shell(&script)?;
        let is_explained = ["not a pinned node key", "--node-key", "--socket"]
            .iter()
            .all(|part| ran.err.contains(part));
        ensure!(ran.code == 3 && is_explained, "{script}: {ran:?}");
    }
    cluster.fails(&format!("{admin} unseal --from damaged"), 1, "line 2 is not a valid pin")?;

    // This share would be the second if any of those had arrived. Pins need no root certificate.
    let first = cluster.succeeds(&format!("{admin} --root /dev/null unseal --from for-own"))?;
    ensure!(first.contains("1 of 2 shares"), "{first}");
    let second = cluster.succeeds(&format!("{admin} unseal --from for-other --node-key {own}"))?;
    ensure!(second.contains("unsealed"), "{second}");
    Ok(())
}
