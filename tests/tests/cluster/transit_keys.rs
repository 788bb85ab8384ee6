//! Transit keys on a real cluster.

use anyhow::ensure;
use twinkeep_tests::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn cli_rotates_and_retires_versions_of_a_derived_signing_key() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let described = cluster.succeeds(
        "twinkeep key create --transit --derived --spec ED25519 --alias alias/t
         echo signed >message
         old='--derivation-context tenant --key-version 1'
         twinkeep key rotate alias/t
         twinkeep crypto sign --key alias/t $old message -o message.sig
         twinkeep crypto verify --key alias/t $old message
         twinkeep crypto public-key alias/t $old -o public.pem
         openssl pkeyutl -verify -pubin -inkey public.pem -rawin -in message -sigfile message.sig
         twinkeep key set-min-versions alias/t --decryption 2
         if twinkeep crypto verify --key alias/t $old message >refusal 2>&1; then exit 1; fi
         grep 'too old' refusal
         twinkeep key describe alias/t",
    )?;
    ensure!(described.contains("derived; minimum version 2"), "{described}");
    Ok(())
}
