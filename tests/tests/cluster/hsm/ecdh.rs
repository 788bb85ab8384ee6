//! ECDH in an HSM, checked with OpenSSL.

use twinkeep_tests::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn openssl_agrees_with_the_hsm() -> anyhow::Result<()> {
    let cluster = Cluster::small_with(&["--backend", "hsm"]).await?;
    cluster.fails("twinkeep key create --spec ML_DSA_65", 2, "in a software instance")?;
    for bits in [256, 384, 521] {
        // Another SoftHSM process may need a second agent to see a new key.
        let script = format!(
            r"key=$(twinkeep key create --spec EC_P{bits} --usage KEY_AGREEMENT --output json |
                jq -r .key.key_id)
            twinkeep crypto public-key $key >own.pem
            openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-{bits} -out peer.key
            openssl pkey -in peer.key -pubout -out peer.pem
            twinkeep crypto derive-shared-secret --key $key --peer peer.pem -o secret --force"
        );
        eventually(|| cluster.succeeds(&script))?;
        cluster
            .succeeds("openssl pkeyutl -derive -inkey peer.key -peerkey own.pem | cmp - secret")?;
    }
    let private = "twinkeep crypto derive-shared-secret --key $KEY --peer peer.key --base64";
    cluster.fails(private, 1, "-pubout")?;
    Ok(())
}
