//! Imported keys and exported data keys, checked with OpenSSL.

use anyhow::ensure;
use twinkeep_tests::{Cluster, eventually};

const IMPORT: &str = "import() { twinkeep key import --output json \"$@\" | jq -r .key.key_id; }";

#[tokio::test(flavor = "multi_thread")]
async fn openssl_verifies_signatures_of_keys_imported_in_every_form() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(&format!(
        r"{IMPORT}
        echo signed >message
        openssl genrsa -traditional -out pkcs1.pem 2048
        openssl ecparam -genkey -name prime256v1 | sed 's/$/\r/' >sec1.pem
        openssl ecparam -genkey -name secp256k1 -noout -outform DER -out sec1.der
        openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 |
            openssl pkcs8 -topk8 -nocrypt -outform DER -out pkcs8.der
        for file in pkcs1.pem sec1.pem sec1.der pkcs8.der; do
            key=$(import $file --usage SIGN_VERIFY)
            algorithm=ECDSA_SHA_256
            [ $file != pkcs1.pem ] || algorithm=RSASSA_PKCS1_V1_5_SHA_256
            twinkeep crypto sign --key $key --algorithm $algorithm message -o signature --force
            openssl pkey -in $file -pubout -out public.pem
            openssl dgst -sha256 -verify public.pem -signature signature message
        done
        openssl genpkey -algorithm ed25519 -out ed.pem
        twinkeep crypto sign --key $(import ed.pem) message -o signature --force
        openssl pkeyutl -verify -inkey ed.pem -rawin -in message -sigfile signature"
    ))?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_cli_rotates_an_imported_key_and_imports_long_hmac_keys() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(&format!(
        "{IMPORT}
         openssl rand 32 >first; openssl rand 32 >second; printf %050d 7 >text
         twinkeep alias create alias/byok --key $(import first --expires 90d)
         echo kept | twinkeep crypto encrypt --key alias/byok -o old
         mac=$(twinkeep crypto mac --key $(import text --spec HMAC_224 --raw) --base64 <old)
         [ $mac = $(openssl dgst -sha224 -hmac $(cat text) -binary old | base64) ]"
    ))?;
    cluster.fails("twinkeep key import text --spec HMAC_256", 2, "--raw")?;
    cluster.fails("twinkeep key rotate alias/byok", 4, "--rotate")?;
    cluster.succeeds(
        "twinkeep key import second --into alias/byok --rotate --output json >key.json
         jq -e '.key | .primary_version.number == 2 and .imported_materials[1].expires == null' \
         key.json
         twinkeep key delete-material alias/byok --yes --version-id $(jq -r \
         .key.primary_version.version_id key.json)",
    )?;
    cluster.fails("twinkeep crypto decrypt old", 4, "KEY_PENDING_IMPORT")?;
    cluster.succeeds(
        "twinkeep key import second --into alias/byok | grep 'IMPORTED, expires never'",
    )?;
    ensure!(eventually(|| cluster.succeeds("twinkeep crypto decrypt old"))? == "kept\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_material_expires_on_an_idle_cluster_and_only_the_same_material_restores_the_key()
-> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    let imported = cluster.shell(&format!(
        "{IMPORT}
         openssl rand -hex 16 | head -c 32 >material
         openssl rand 32 >other
         twinkeep alias create alias/byok --key $(import material --raw)
         echo kept | twinkeep crypto encrypt --key alias/byok -o old
         twinkeep key delete-material alias/byok --yes"
    ))?;
    ensure!(imported.code == 0, "{imported:?}");
    cluster.fails("twinkeep key import material", 2, "looks like text")?;
    cluster.fails("twinkeep crypto decrypt old", 4, "KEY_PENDING_IMPORT")?;
    cluster.fails("twinkeep key import other --into alias/byok", 2, "INCORRECT_KEY_MATERIAL")?;

    cluster.kill(cluster.zone("a"))?;
    eventually(|| cluster.succeeds("twinkeep key import material --raw --into alias/byok"))?;
    cluster.kill(cluster.nodes())?;
    cluster.start_all()?;
    ensure!(eventually(|| cluster.succeeds("twinkeep crypto decrypt old"))? == "kept\n");

    let expiry = "--output json | jq -e .key.material_expires";
    let set = cluster.succeeds(&format!(
        "twinkeep key import material --raw --into alias/byok --expires 90d {expiry}"
    ))?;
    ensure!(
        cluster
            .succeeds(&format!("twinkeep key import material --raw --into alias/byok {expiry}"))?
            == set
    );
    // Generating the wrapping key can take longer than the material lasts, which is refused.
    eventually(|| {
        cluster.succeeds("twinkeep key import material --raw --into alias/byok --expires 10s")
    })?;
    eventually(|| cluster.fails("twinkeep crypto decrypt old", 4, "KEY_PENDING_IMPORT"))?;
    Ok(())
}

fn data_keys(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.kill(cluster.zone("a"))?;
    eventually(|| cluster.succeeds("twinkeep alias create alias/main --key $KEY"))?;
    cluster.succeeds(
        "echo kept | twinkeep encrypt --key alias/main | twinkeep decrypt --key alias/main | grep \
         kept
         openssl genrsa -out recipient.key 2048
         openssl pkey -in recipient.key -pubout -out recipient.pem
         unwrap() {
             openssl pkeyutl -decrypt -inkey recipient.key -pkeyopt rsa_padding_mode:oaep -pkeyopt \
         rsa_oaep_md:$1 -in $2
         }
         twinkeep crypto export-data-key --key alias/main --recipient recipient.pem -o exported \
         --ciphertext-out stored --encryption-context tenant=7
         twinkeep crypto decrypt stored --encryption-context tenant=7 -o plain
         [ $(wc -c <plain) = 32 ]
         unwrap sha256 exported | cmp - plain
         twinkeep crypto export-data-key stored --recipient recipient.pem -o again --algorithm \
         RSAES_OAEP_SHA_512 --encryption-context tenant=7
         unwrap sha512 again | cmp - plain

         for spec in EC_P256 EC_P256K1 ED25519 RSA_2048; do
             twinkeep crypto data-key-pair --key alias/main --spec $spec -o pair --public-out \
         public.pem --plaintext-out private --force
             twinkeep crypto decrypt pair | cmp - private
             openssl pkey -in private -pubout | cmp - public.pem
         done
         twinkeep crypto data-key-pair --key alias/main --spec EC_P384 -o pair --public-out \
         public.pem --force
         twinkeep crypto decrypt pair -o private --force
         openssl pkey -in private -pubout | cmp - public.pem",
    )?;
    let without_context =
        "twinkeep crypto export-data-key stored --recipient recipient.pem -o refused";
    cluster.fails(without_context, 2, "INVALID_CIPHERTEXT")?;

    // Half of all signatures have a high S, whose first hex digit is 8 or more.
    cluster.succeeds(
        "key=$(twinkeep key create --spec EC_P256K1 --output json | jq -r .key.key_id)
         twinkeep crypto public-key $key >k1.pem
         for n in $(seq 16); do echo $n >m$n; done
         mkdir signatures
         twinkeep crypto sign --key $key --low-s -o signatures m? m??
         for n in $(seq 16); do
             openssl dgst -sha256 -verify k1.pem -signature signatures/m$n.sig m$n
             s=$(openssl asn1parse -inform DER -in signatures/m$n.sig | sed -n '3s/.*://p')
             [[ ${#s} -lt 64 || $s = [0-7]* ]] || exit 1
         done",
    )?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn openssl_reads_data_keys_of_a_software_key_with_a_zone_down() -> anyhow::Result<()> {
    data_keys(&Cluster::start().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_openssl_reads_data_keys_of_a_hardware_key_with_a_zone_down() -> anyhow::Result<()> {
    data_keys(&Cluster::start_with(&["--backend", "hsm"]).await?)
}
