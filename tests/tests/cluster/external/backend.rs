//! External instances against `tests/python/xks_proxy.py`.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use twinkeep_client::{Client, v1};
use twinkeep_tests::{Cluster, eventually, in_private_network};
use v1::ErrorReason as R;

use super::ADMIN;

const ID: &str = "FIRSTACCESSKEYIDAAAA";
const SECRET: &str = "first/secret+of/at/least/forty/three/characters=";
const NEXT_ID: &str = "SECONDACCESSKEYIDAAA";
const NEXT_SECRET: &str = "second/secret+of/at/least/forty/three/characters";
const PATH: &str = "/tenant/kms/xks/v1";

fn python() -> PathBuf {
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    cache
        .or_else(|| Some(std::env::home_dir()?.join(".cache")))
        .unwrap_or_default()
        .join("twinkeep/venv/bin/python")
}

fn is_isolated() -> anyhow::Result<bool> {
    in_private_network(&["openssl", "jq", &python().to_string_lossy()])
}

struct Proxy(Child);

impl Proxy {
    fn start(cluster: &Cluster, port: u16, flags: &[&str]) -> anyhow::Result<Self> {
        let mut command = Command::new(python());
        command
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/python/xks_proxy.py"))
            .arg(cluster.path("proxy"))
            .arg(format!("127.0.0.1:{port}"))
            .args(flags);
        let mut proxy =
            Self(command.env("AWS_EC2_METADATA_DISABLED", "true").stdout(Stdio::piped()).spawn()?);
        let ready = BufReader::new(proxy.0.stdout.take().context("no output")?)
            .lines()
            .next()
            .transpose()?;
        ensure!(
            ready.as_deref() == Some("ready"),
            "the proxy did not start; run `scripts/setup test`"
        );
        Ok(proxy)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

/// Starts a cluster that may reach the ports 9001 to 9003, with the unconnected instance `ext`.
async fn cluster() -> anyhow::Result<Cluster> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(&format!(
        r#"mkdir proxy; : >proxy/fault
           echo '{{"{ID}": "{SECRET}", "{NEXT_ID}": "{NEXT_SECRET}"}}' \
               >proxy/credentials.json
           printf '\xef\xbb\xbf%s \r\n' {SECRET} >secret
           sed -i \
               '/^\[outbound\]/a allow = ["127.0.0.1:9001", "127.0.0.1:9002", "127.0.0.1:9003"]' \
               ?1/twinkeepd.toml
           {ADMIN} instance create ext --type external"#
    ))?;
    for zone in ["a", "b"] {
        cluster.signal(zone, Signal::HUP)?;
    }
    eventually(|| {
        cluster.succeeds(
            "for node in a1 b1; do grep -q 'allow-list was reloaded' $node/messages.log; done",
        )
    })?;
    cluster.until_caught_up().await?;
    Ok(cluster)
}

fn fingerprint(cluster: &Cluster, name: &str) -> anyhow::Result<String> {
    cluster.succeeds(&format!(
        "openssl x509 -noout -fingerprint -sha256 -in proxy/{name}.pem | cut -d= -f2 | tr -d '\\n'"
    ))
}

async fn create_key(cluster: &Cluster, external: &str) -> anyhow::Result<String> {
    let key = cluster.succeeds(&format!(
        "twinkeep key create --instance ext --external-key-id {external} --output json | jq -j \
         .key.key_id"
    ))?;
    cluster.until_caught_up().await?;
    Ok(key)
}

fn encrypt(key: &str) -> v1::EncryptRequest {
    v1::EncryptRequest {
        key_id: key.to_owned(),
        plaintext: "attack at dawn".into(),
        ..Default::default()
    }
}

async fn round_trip(client: &Client, key: &str) -> anyhow::Result<()> {
    let ciphertext = client.encrypt(encrypt(key)).await?.ciphertext;
    ensure!(
        client.decrypt(v1::DecryptRequest { ciphertext, ..Default::default() }).await?.plaintext
            == "attack at dawn"
    );
    Ok(())
}

/// Returns the reason of one attempt at one node, without the client library's retries.
fn reason(cluster: &Cluster, rpc: &str, body: &str) -> anyhow::Result<String> {
    let address = cluster.node("a1")?.https_address.context("no HTTPS address")?;
    let curl = "curl -sS --noproxy '*' --cacert callers/endpoint-root.pem --cert callers/app.pem \
                --key callers/app.key";
    let response =
        cluster.succeeds(&format!("{curl} --json '{body}' https://{address}/v1/{rpc}"))?;
    ensure!(!response.contains("\\u001b") && !response.contains("\\n"), "{response}");
    Ok(response)
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_work_through_an_independent_proxy_that_sees_no_plaintext() -> anyhow::Result<()> {
    if !is_isolated()? {
        return Ok(());
    }
    let cluster = cluster().await?;
    let (zone_a, _zone_b) =
        (Proxy::start(&cluster, 9001, &[])?, Proxy::start(&cluster, 9002, &[])?);
    cluster.fails(
        "twinkeep key create --instance ext --external-key-id one",
        4,
        "instance external connect",
    )?;
    let service = format!("{ADMIN} network endpoint-service");
    cluster.succeeds(&format!(
        "{service} create elsewhere --via a=127.0.0.1:9001 --via c=127.0.0.1:9002 --allow ext
         {service} create hsm --via a=127.0.0.1:9001 --via b=127.0.0.1:9002 --auto-accept false"
    ))?;
    let connect = format!("{ADMIN} instance external connect ext");
    let first = format!(
        "{connect} --path {PATH} --fingerprint {} --access-key-id {ID} --secret-file secret \
         --proxy-timeout 10000ms --endpoint-service",
        fingerprint(&cluster, "server")?
    );
    cluster.fails(
        &format!("{first} elsewhere"),
        4,
        "is in zones a and c, but the instance is in a and b",
    )?;
    cluster.fails(&format!("{first} hsm"), 4, "does not allow instance")?;
    cluster.succeeds(&format!("{service} update hsm --allow ext"))?;
    cluster.fails(&format!("{first} hsm"), 4, "does not accept connections automatically")?;
    cluster.succeeds(&format!(
        "{service} update hsm --auto-accept true; {first} hsm; {ADMIN} instance enable ext --vpc \
         vpc-dev --vswitch vsw-a --vswitch vsw-b"
    ))?;
    for change in ["delete hsm", "update hsm --disallow ext"] {
        cluster.fails(&format!("{service} {change}"), 4, "in use by instance ext")?;
    }
    cluster.until_caught_up().await?;

    let (key, app) = (create_key(&cluster, "one").await?, cluster.client("app")?);
    for (flags, code, why) in [
        ("", 2, "external_key_id is missing"),
        ("--external-key-id one", 4, "is already used by key"),
        ("--external-key-id absent", 4, "does not exist"),
        ("--external-key-id disabled", 4, "is disabled"),
        ("--external-key-id rsa", 4, "has the spec RSA_2048"),
        ("--external-key-id one-way", 4, "the usages [ENCRYPT]"),
        ("--external-key-id two --spec EC_P256", 2, "only symmetric encryption"),
        ("--external-key-id ../health", 2, "1 to 128 characters"),
    ] {
        cluster.fails(&format!("twinkeep key create --instance ext {flags}"), code, why)?;
    }
    cluster.fails(
        "twinkeep key create --instance main --external-key-id two",
        4,
        "not an external instance",
    )?;
    let lone = "twinkeep --token-file lone";
    cluster.succeeds(&format!(
        "{ADMIN} access grant lone --role KEY_ADMIN --instance ext
         {ADMIN} access create-token lone -o lone
         {lone} alias create app --key {key}; {lone} alias delete app"
    ))?;
    for reuse in [
        format!("alias create app --key {key}"),
        "key create --external-key-id two --alias app".to_owned(),
    ] {
        cluster.fails(&format!("{lone} {reuse}"), 3, "has been in use")?;
    }
    cluster.fails(&format!("twinkeep key rotate {key}"), 4, "external key manager")?;
    cluster.fails(
        "head -c 32 /dev/urandom >raw; twinkeep key import raw --instance ext",
        2,
        "holds no key material",
    )?;
    cluster.fails(&format!("twinkeep crypto sign --key {key} secret"), 2, "ENCRYPT_DECRYPT")?;
    cluster.succeeds(&format!(
        "yes canary-plaintext | head -c 65536 >big || true
         twinkeep crypto encrypt --key {key} --encryption-context who=canary-context big -o big.ct
         twinkeep crypto decrypt --encryption-context who=canary-context big.ct | cmp - big
         twinkeep encrypt --key {key} big -o big.enc; twinkeep decrypt big.enc | cmp - big
         twinkeep crypto encrypt --key $KEY big -o main.ct; twinkeep crypto re-encrypt --to {key} \
         main.ct -o moved.ct
         twinkeep crypto decrypt moved.ct | cmp - big"
    ))?;
    cluster.fails(
        "twinkeep crypto decrypt --encryption-context who=other big.ct",
        2,
        "cannot be decrypted",
    )?;
    // The library sends these on its stream; the other test makes single calls.
    let data_key = app
        .generate_data_key(v1::GenerateDataKeyRequest { key_id: key.clone(), ..Default::default() })
        .await?;
    let decrypt = v1::DecryptRequest { ciphertext: data_key.ciphertext, ..Default::default() };
    ensure!(app.decrypt(decrypt.clone()).await?.plaintext == data_key.plaintext);
    let batch = app
        .decrypt_batch(v1::DecryptBatchRequest { items: vec![decrypt; 40], ..Default::default() })
        .await?;
    ensure!(batch.results.iter().all(|item| matches!(
        &item.result,
        Some(v1::decrypt_result::Result::Ok(ok)) if ok.plaintext == data_key.plaintext
    )));
    let seen = cluster.succeeds(concat!(
        r#"jq -r 'select(.plaintext) | "\(.plaintext | length) "#,
        r#"\(.additionalAuthenticatedData | length) "#,
        r#"\(.requestMetadata.awsPrincipalArn | split(":")[-1])"' proxy/requests.jsonl | sort -u"#,
    ))?;
    ensure!(seen == "44 32 caller/app\n", "{seen}");

    // New credentials and a CA's fingerprint replace the old ones while one zone's proxy dies.
    let file = format!(
        "{{\"XksProxyUriPath\": \"{PATH}\", \"CertificateFingerprint\": \"{}\", \
         \"XksProxyAuthenticationCredential\": \
         {{\"AccessKeyId\": \"{NEXT_ID}\", \"RawSecretAccessKey\": \"{NEXT_SECRET}\"}}}}",
        fingerprint(&cluster, "ca")?.replace(':', "").to_lowercase()
    );
    std::fs::write(cluster.path("proxy.json"), file)?;
    let (stop, mut stopped) = tokio::sync::oneshot::channel::<()>();
    let (in_zone_a, used) = (cluster.client_at("app", cluster.node("a1")?)?, key.clone());
    let load = tokio::spawn(async move {
        while stopped.try_recv() == Err(tokio::sync::oneshot::error::TryRecvError::Empty) {
            round_trip(&in_zone_a, &used).await?;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        anyhow::Ok(())
    });
    drop(zone_a);
    eventually(|| {
        cluster.succeeds("(twinkeep doctor --output json || true) | grep external-proxy-down")
    })?;
    let replaced = cluster
        .succeeds(&format!("{connect} --proxy-config proxy.json --proxy-ca proxy/ca.pem"))?;
    ensure!(replaced.contains("DOWN") && replaced.contains("everywhere"), "{replaced}");
    cluster.succeeds(&format!(
        r#"echo '{{"{NEXT_ID}": "{NEXT_SECRET}"}}' >new.json
           mv new.json proxy/credentials.json; sleep 0.5"#
    ))?;
    drop(stop);
    load.await??;

    for (flags, words) in [
        ("--proxy-ca <(tr '\\n' ' ' <proxy/ca.pem)", "on one line"),
        ("--client-key <(tr '\\n' ' ' <callers/app.key)", "on one line"),
    ] {
        cluster.fails(&format!("{connect} --proxy-config proxy.json {flags}"), 2, words)?;
    }
    cluster.fails(&format!("{ADMIN} instance external disconnect ext"), 2, "--yes")?;
    cluster.succeeds(&format!("{ADMIN} instance external disconnect ext --yes"))?;
    cluster.fails("twinkeep decrypt big.enc", 4, "is not connected")?;
    cluster.fails("twinkeep instance external status ext", 1, "no working connection")?;
    let _mutual = Proxy::start(&cluster, 9003, &["--mutual-tls"])?;
    let moved =
        format!("{connect} --proxy-config proxy.json --domain https://127.0.0.1:9003 --replace");
    cluster.fails(&moved, 4, "TLS failed")?;
    cluster.succeeds(&format!(
        "{moved} --client-certificate proxy/client.pem --client-key proxy/client.key"
    ))?;
    cluster.fails(&moved, 2, "give --client-key again")?;
    cluster.succeeds("twinkeep dev down")?;
    for node in cluster.nodes() {
        cluster.restart_after(node, "")?;
    }
    eventually(|| cluster.succeeds("twinkeep decrypt big.enc | cmp - big"))?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_fault_of_a_proxy_has_its_reason_and_spares_other_instances() -> anyhow::Result<()> {
    if !is_isolated()? {
        return Ok(());
    }
    let cluster = cluster().await?;
    let proxy = Proxy::start(&cluster, 9001, &[])?;
    let good = v1::ExternalProxy {
        endpoint: "127.0.0.1:9001".to_owned(),
        path: PATH.to_owned(),
        fingerprints: vec![fingerprint(&cluster, "server")?],
        access_key_id: ID.to_owned(),
        timeout_ms: 2000,
        ..Default::default()
    };
    let (admin, app) = (cluster.client("admin")?, cluster.client("app")?);
    let connect = async |proxy: &v1::ExternalProxy, secret: &str| {
        let request = v1::ConnectExternalRequest {
            instance_id: "ext".to_owned(),
            proxy: Some(proxy.clone()),
            secret_access_key: secret.to_owned(),
            replace: true,
            ..Default::default()
        };
        admin.connect_external(request).await.map(drop).map_err(|error| error.reason())
    };
    ensure!(connect(&good, SECRET).await == Ok(()));
    cluster.until_caught_up().await?;
    let key = create_key(&cluster, "one").await?;
    let with = |change: fn(&mut v1::ExternalProxy)| {
        let mut proxy = good.clone();
        change(&mut proxy);
        proxy
    };
    for (wrong, secret, expected) in [
        (
            with(|proxy| proxy.fingerprints = vec!["ab".repeat(32)]),
            SECRET,
            R::ExternalProxyTlsFailed,
        ),
        (with(|proxy| proxy.fingerprints = vec!["ab".repeat(20)]), SECRET, R::InvalidField),
        (with(|proxy| proxy.fingerprints.clear()), SECRET, R::InvalidField),
        (good.clone(), NEXT_SECRET, R::ExternalProxyAuthenticationFailed),
        (good.clone(), "short", R::InvalidField),
        (with(|proxy| proxy.path.clear()), SECRET, R::ExternalProxyPathInvalid),
        (
            with(|proxy| proxy.endpoint = "127.0.0.1:9002".to_owned()),
            SECRET,
            R::ExternalProxyUnavailable,
        ),
        (
            with(|proxy| proxy.endpoint = "127.0.0.1:9004".to_owned()),
            SECRET,
            R::ExternalProxyNotAllowed,
        ),
    ] {
        let found = connect(&wrong, secret).await;
        ensure!(found == Err(Some(expected)), "{wrong:?}: {found:?}");
        round_trip(&app, &key).await?;
    }

    let moved = format!("{ADMIN} instance external connect ext --domain 127.0.0.1:9002");
    let moved = format!("{moved} --secret-file secret");
    cluster.fails(&moved, 4, "would remove the endpoint 127.0.0.1:9001")?;

    let sealed = cluster.succeeds(&format!(
        "echo text | twinkeep crypto encrypt --key {key} -o text.ct >&2; base64 -w0 text.ct"
    ))?;
    let encrypt = format!(r#"{{"keyId": "{key}", "plaintext": ""}}"#);
    let decrypt = format!(r#"{{"ciphertext": "{sealed}"}}"#);
    for (fault, expected) in [
        ("ValidationException", R::ExternalProxyRejected),
        ("InvalidStateException", R::ExternalKeyDisabled),
        ("InvalidCiphertextException", R::InvalidCiphertext),
        ("InvalidKeyUsageException", R::ExternalKeyUnsuitable),
        ("AuthenticationFailedException", R::ExternalProxyAuthenticationFailed),
        ("AccessDeniedException", R::ExternalAccessDenied),
        ("KeyNotFoundException", R::ExternalKeyNotFound),
        ("InvalidUriPathException", R::ExternalProxyPathInvalid),
        ("ThrottlingException", R::Throttled),
        ("InternalException", R::ExternalProxyUnavailable),
        ("UnsupportedOperationException", R::ExternalProxyRejected),
        ("DependencyTimeoutException", R::ExternalProxyTimeout),
        ("slow", R::ExternalProxyTimeout),
        ("oversized", R::ExternalProxyResponseInvalid),
        ("malformed", R::ExternalProxyResponseInvalid),
        ("not-http", R::ExternalProxyResponseInvalid),
        ("redirect", R::ExternalProxyResponseInvalid),
        ("wrong-length", R::ExternalProxyResponseInvalid),
        ("wrong-integrity", R::ExternalProxyResponseInvalid),
        ("no-integrity", R::ExternalProxyResponseInvalid),
    ] {
        std::fs::write(cluster.path("proxy/fault"), fault)?;
        let response = if fault.ends_with("integrity") {
            reason(&cluster, "Encrypt", &encrypt)?
        } else {
            reason(&cluster, "Decrypt", &decrypt)?
        };
        ensure!(
            response.contains(expected.as_str_name().trim_start_matches("ERROR_REASON_")),
            "{fault}: {response}"
        );
        round_trip(&app, &cluster.first_key()?).await?;
        std::fs::write(cluster.path("proxy/fault"), "")?;
        ensure!(reason(&cluster, "Decrypt", &decrypt)?.contains("plaintext"), "after {fault}");
    }
    cluster.succeeds("! grep redirected proxy/requests.jsonl")?;

    // The breaker opens, and a health check closes it.
    drop(proxy);
    for _ in 0..6 {
        ensure!(reason(&cluster, "Decrypt", &decrypt)?.contains("EXTERNAL_PROXY_UNAVAILABLE"));
    }
    let metrics = cluster.node("a1")?.metrics_address;
    eventually(|| {
        ensure!(
            twinkeep_tests::prometheus::get(metrics, "/metrics")?
                .contains("\ntwinkeep_xks_down_endpoints 1\n")
        );
        Ok(())
    })?;
    round_trip(&app, &cluster.first_key()?).await?;
    let _proxy = Proxy::start(&cluster, 9001, &[])?;
    let recovers = || {
        eventually(|| {
            ensure!(reason(&cluster, "Decrypt", &decrypt)?.contains("plaintext"));
            Ok(())
        })
    };
    recovers()?;

    // Connecting takes longer than a request may.
    std::fs::write(cluster.path("proxy/fault"), "slow-handshake")?;
    let shown = cluster.succeeds(&format!(
        "{ADMIN} instance external connect ext --proxy-timeout 500ms --proxy-ca proxy/ca.pem \
         --secret-file secret"
    ))?;
    ensure!(shown.contains("raise --proxy-timeout") && shown.contains("\nfingerprint"), "{shown}");
    recovers()
}
