//! Twinkeep's own XKS proxy, against `curl --aws-sigv4` and as the key manager of
//! `dev up --backend external`.

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use twinkeep_tests::{Cluster, eventually, in_private_network};

use super::ADMIN;

struct Curl<'a> {
    cluster: &'a Cluster,
    url: String,
    /// `ID:SECRET`.
    user: String,
}

impl Curl<'_> {
    fn post(&self, options: &str, path: &str, mut body: Value) -> Result<Value> {
        body["requestMetadata"] = json!({
            "kmsOperation": "Test",
            "kmsRequestId": "id\n1",
            "awsPrincipalArn": "arn:aws:iam::1:user/ann",
        });
        std::fs::write(self.cluster.path("body.json"), body.to_string())?;
        let Self { url, user, .. } = self;
        let curl = format!(
            "curl -sS --noproxy '*' --cacert callers/endpoint-root.pem --aws-sigv4 \
             aws:amz:eu-west-1:kms-xks-proxy --user '{user}' -H Content-Type:application/json \
             --data-binary \"$(cat body.json)\" {options} {url}/{path}"
        );
        // Another node's HSM may take a moment to show a new key.
        eventually(|| {
            let response: Value = serde_json::from_str(&self.cluster.succeeds(&curl)?)?;
            ensure!(response["errorName"] != "DependencyTimeoutException", "{response}");
            Ok(response)
        })
    }

    fn refuses(&self, path: &str, body: &Value, name: &str) -> Result<()> {
        let response = self.post("", path, body.clone())?;
        ensure!(response["errorName"] == name, "{path}: expected {name}: {response}");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn curl_uses_software_and_hardware_keys_until_its_access_key_is_revoked() -> Result<()> {
    if !in_private_network(&["curl", "jq", "softhsm2-util"])? {
        return Ok(());
    }
    let cluster = Cluster::small_with(&["--backend", "hsm"]).await?;
    let address = cluster.node("b1")?.https_address.context("no HTTPS address")?;
    let software = cluster.succeeds(&format!(
        "{ADMIN} instance create soft --output json | jq -j '.instances[0].instance_id'"
    ))?;
    let id = cluster.succeeds(&format!(
        "{ADMIN} access create-access-key aws --out aws.secret --output json | jq -j \
         .access_key.access_key_id"
    ))?;
    let user = format!(
        "{id}:{}",
        cluster.succeeds("test $(stat -c %a aws.secret) = 600; cat aws.secret")?.trim()
    );
    cluster.fails("twinkeep access create-access-key admin", 3, "CREATE_ACCESS_KEY")?;
    let create = |instance: &str, spec: &str| {
        cluster.succeeds(&format!(
            "twinkeep key create --instance {instance} --spec {spec} --output json | jq -j \
             .key.key_id"
        ))
    };
    let instances = [cluster.first_instance()?, software];
    let keys = [create(&instances[0], "AES_256_GCM")?, create(&instances[1], "AES_256_GCM")?];
    let (none, plain) =
        (json!({}), json!({"plaintext": "dGV4dA==", "encryptionAlgorithm": "AES_GCM"}));
    for (at, (instance, key)) in instances.iter().zip(&keys).enumerate() {
        let curl = Curl {
            cluster: &cluster,
            url: format!("https://{address}/{instance}/kms/xks/v1"),
            user: user.clone(),
        };
        let [metadata, encrypt, decrypt] =
            ["metadata", "encrypt", "decrypt"].map(|action| format!("keys/{key}/{action}"));
        curl.refuses("health", &none, "InvalidUriPathException")?;
        let envelope = create(instance, "AES_256")?;
        cluster.succeeds(&format!("{ADMIN} instance xks-proxy enable {instance}"))?;
        ensure!(
            curl.post("", "health", json!({}))?["ekmFleetDetails"][0]["healthStatus"] == "ACTIVE"
        );
        curl.refuses(&encrypt, &plain, "AccessDeniedException")?;
        cluster
            .succeeds(&format!("{ADMIN} access grant aws --role KEY_USER --instance {instance}"))?;
        cluster.until_caught_up().await?;
        ensure!(
            curl.post("--http1.1", &metadata, json!({}))?
                == json!({
                    "keySpec": "AES_256",
                    "keyUsage": ["ENCRYPT", "DECRYPT"],
                    "keyStatus": "ENABLED",
                })
        );

        for (text_len, aad_len) in [(1, 0), (32, 8184), (4300, 8192)] {
            let (plaintext, aad) =
                (STANDARD.encode(vec![7; text_len]), STANDARD.encode(vec![9; aad_len]));
            let request = json!({
                "plaintext": plaintext,
                "additionalAuthenticatedData": aad,
                "encryptionAlgorithm": "AES_GCM",
                "ciphertextDataIntegrityValueAlgorithm": "SHA_256",
            });
            let mut sealed = curl.post("", &encrypt, request)?;
            (sealed["encryptionAlgorithm"], sealed["additionalAuthenticatedData"]) =
                ("AES_GCM".into(), aad.into());
            std::fs::write(cluster.path("sealed.json"), sealed.to_string())?;
            let integrity = cluster.succeeds(
                "for field in additionalAuthenticatedData initializationVector ciphertext \
                 authenticationTag; do jq -r .$field sealed.json | base64 -d; done | sha256sum",
            )?;
            ensure!(
                integrity[..64]
                    == hex::encode(
                        STANDARD.decode(
                            sealed["ciphertextDataIntegrityValue"]
                                .as_str()
                                .context("no integrity value")?
                        )?
                    )
            );
            ensure!(curl.post("", &decrypt, sealed.clone())?["plaintext"] == *plaintext);
            for field in [
                "additionalAuthenticatedData",
                "ciphertextMetadata",
                "initializationVector",
                "ciphertext",
            ] {
                let mut changed = sealed.clone();
                changed[field] = "AAAAAAAAAAAAAAAA".into();
                curl.refuses(&decrypt, &changed, "InvalidCiphertextException")?;
            }
            curl.refuses(&format!("keys/{envelope}/decrypt"), &sealed, "InvalidKeyUsageException")?;
        }
        curl.refuses(&format!("keys/{envelope}/encrypt"), &plain, "InvalidKeyUsageException")?;
        ensure!(
            curl.post("", &format!("keys/{envelope}/metadata"), json!({}))?["keyUsage"]
                == json!([])
        );
        curl.refuses(&format!("keys/{}/encrypt", keys[1 - at]), &plain, "AccessDeniedException")?;
        curl.refuses("keys/absent/encrypt", &plain, "KeyNotFoundException")?;
        curl.refuses(&encrypt, &none, "ValidationException")?;
        curl.refuses(
            &encrypt,
            &json!({"plaintext": "A".repeat(40_000)}),
            "UnsupportedOperationException",
        )?;
        cluster.succeeds(&format!(
            "test $(curl -s --noproxy '*' --cacert callers/endpoint-root.pem -o /dev/null -w \
             '%{{http_code}}' {}/health) = 405",
            curl.url
        ))?;
        Curl { user: format!("{user}x"), ..curl }.refuses(
            &encrypt,
            &plain,
            "AuthenticationFailedException",
        )?;
    }

    let curl = Curl {
        cluster: &cluster,
        url: format!("https://{address}/{}/kms/xks/v1", instances[1]),
        user,
    };
    let records = cluster.succeeds(
        "twinkeep audit search --caller aws --operation Decrypt --outcome OK --output json",
    )?;
    ensure!(
        [&id, "arn:aws:iam::1:user/ann", "id?1"].iter().all(|text| records.contains(text)),
        "{records}"
    );
    ensure!(
        cluster
            .succeeds("twinkeep audit search --outcome UNAUTHENTICATED --operation Encrypt")?
            .contains(&keys[1])
    );
    cluster.succeeds(&format!("{ADMIN} instance release soft --yes"))?;
    curl.refuses("health", &none, "InvalidStateException")?;
    ensure!(
        cluster.succeeds(&format!("{ADMIN} access revoke-access-key {id}"))?.contains("everywhere")
    );
    curl.refuses("health", &none, "AuthenticationFailedException")?;
    cluster.succeeds(&format!(
        "twinkeep access list-access-keys aws --output json | jq -e '.access_keys[0].revoked'; \
         {ADMIN} instance xks-proxy disable soft"
    ))?;
    curl.refuses("health", &none, "InvalidUriPathException")
}

#[tokio::test(flavor = "multi_thread")]
async fn disabling_the_key_at_the_proxy_stops_decryption_at_once() -> Result<()> {
    let cluster = Cluster::small_with(&["--backend", "external"]).await?;
    let manual = include_str!("../../../../docs/guides/external.md")
        .split_once("## Try it")
        .context("no such section")?
        .1;
    let commands = manual
        .split("```")
        .nth(1)
        .context("no commands")?
        .lines()
        .skip(2)
        .collect::<Vec<_>>()
        .join("\n");
    let ran = cluster.shell(&format!("set +e\n{}", commands.replace(".dev/", "")))?;
    ensure!(
        ran.code == 0
            && ran.out.matches("attack at dawn").count() == 1
            && ran.out.ends_with("attack at dawn\n"),
        "{ran:?}"
    );
    ensure!(ran.err.contains("the external key or its key store is disabled"), "{ran:?}");
    cluster.succeeds(
        "twinkeep dev kill-zone a; twinkeep decrypt message.enc; twinkeep dev down; twinkeep dev \
         up; twinkeep decrypt message.enc",
    )?;
    Ok(())
}
