//! The HTTPS listener, called with curl.

use std::io::Write as _;

use anyhow::{Context as _, ensure};
use rustix::process::{Signal, kill_process};
use serde_json::Value;
use twinkeep_tests::{Cluster, eventually, in_private_network};

use super::secret_values::example;

const PAGE: &str = include_str!("../../../docs/guides/json-api.md");
const CURL: &str = "curl --silent --show-error --noproxy '*' --cacert callers/endpoint-root.pem";
const APP: &str = "--cert callers/app.pem --key callers/app.key";

fn url(cluster: &Cluster, node: &str) -> anyhow::Result<String> {
    Ok(format!("https://{}", cluster.node(node)?.https_address.context("no HTTPS address")?))
}

/// Returns the status and body of a request to a1.
fn curl(cluster: &Cluster, options: &str, path: &str) -> anyhow::Result<(u16, String)> {
    let script =
        format!(r"{CURL} {options} --write-out '\n%{{http_code}}' {}{path}", url(cluster, "a1")?);
    let printed = cluster.succeeds(&script)?;
    let (body, status) = printed.rsplit_once('\n').context("no status")?;
    Ok((status.parse()?, body.to_owned()))
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_commands_work_and_are_audited() -> anyhow::Result<()> {
    if !in_private_network(&["curl"])? {
        return Ok(());
    }
    let cluster = Cluster::small().await?;
    let script = example(PAGE)?.replace("https://$KMS_HOST:7103", &url(&cluster, "a1")?);
    let variables = "export no_proxy='*' KMS_CA_FILE=callers/endpoint-root.pem";
    let printed = cluster.succeeds(&format!("{variables}\n{script}"))?;
    ensure!(printed.ends_with("\nhello\nready\n"), "{printed}");

    let a1 = cluster.node("a1")?.client_address;
    let record = eventually(|| {
        cluster.succeeds(&format!(
            "twinkeep audit tail --node {a1} --output json | grep '\"Decrypt\"'"
        ))
    })?;
    ensure!(record.contains("\"https\"") && record.contains("\"json-app\""), "{record}");

    let (_, document) = curl(&cluster, "", "/openapi.json")?;
    ensure!(serde_json::from_str::<Value>(&document)?["paths"]["/v1/Encrypt"]["post"].is_object());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_requests_are_explained_and_a_sealed_node_is_not_ready() -> anyhow::Result<()> {
    if !in_private_network(&["curl"])? {
        return Ok(());
    }
    let cluster = Cluster::small().await?;
    cluster.succeeds("head -c 2097153 /dev/zero | tr '\\0' ' ' >large")?;
    for version in ["--http1.1", "--http2"] {
        for (options, path, status, reason, words) in [
            ("--json '{}'".to_owned(), "/v1/ListKeys", 401, "NO_CREDENTIAL", "client certificate"),
            (format!("{APP} --json '{{}}'"), "/v1/GrantRoles", 403, "PERMISSION_DENIED", "ADMIN"),
            (format!("{APP} -d '{{}}'"), "/v1/ListKeys", 415, "INVALID_FIELD", "Content-Type"),
            (format!("{APP} --json '{{\"key\":1}}'"), "/v1/Encrypt", 400, "INVALID_FIELD", "keyId"),
            (
                format!("{APP} --json '{{\"keyId\":\"alias/none\"}}'"),
                "/v1/DescribeKey",
                404,
                "NOT_FOUND",
                "alias/none",
            ),
            (format!("{APP} --json @large"), "/v1/Encrypt", 413, "REQUEST_TOO_LARGE", "2097152"),
            (
                format!("{APP} --json '{{}}' -H 'x-twinkeep-timeout-ms: soon'"),
                "/v1/ListKeys",
                400,
                "INVALID_FIELD",
                "milliseconds",
            ),
            (
                format!("{APP} --json '{{}}'"),
                "/v1/CryptoStream",
                404,
                "UNIMPLEMENTED",
                "/openapi.json",
            ),
            (APP.to_owned(), "/v1/ListKeys", 405, "UNIMPLEMENTED", "POST"),
        ] {
            let (got, body) = curl(&cluster, &format!("{version} {options}"), path)?;
            let error: Value =
                serde_json::from_str(&body).with_context(|| format!("{options}: {body}"))?;
            ensure!(
                got == status && error["reason"] == reason && body.contains(words),
                "{options}: {got} {body}"
            );
        }
    }
    // These are refused while curl is still sending.
    cluster.succeeds("head -c 3000000 /dev/zero >3mb; head -c 8000000 /dev/zero >8mb")?;
    for version in ["--http1.1", "--http2"] {
        for (options, path, status, words) in [
            (format!("{APP} --json @3mb"), "/v1/Encrypt", 413, "REQUEST_TOO_LARGE"),
            (format!("{APP} --json @8mb"), "/v1/Encrypt", 413, "REQUEST_TOO_LARGE"),
            ("--json @8mb".to_owned(), "/v1/Encrypt", 401, "NO_CREDENTIAL"),
            ("--json @8mb".to_owned(), "/none", 404, "no such path"),
            ("--json @8mb".to_owned(), "/readyz", 405, "calls use POST"),
            ("--json @8mb".to_owned(), "/kms/xks/v1/health", 404, "InvalidUriPathException"),
            ("--data-binary @8mb".to_owned(), "/", 400, "over the limit"),
            ("--json @8mb -H x-kms-apiname:Encrypt".to_owned(), "/", 400, "InvalidApiVersion"),
        ] {
            let (got, _) = curl(&cluster, &format!("{version} {options} --output refusal"), path)?;
            let body =
                String::from_utf8_lossy(&std::fs::read(cluster.path("refusal"))?).into_owned();
            ensure!(got == status && body.contains(words), "{version} {options}: {got} {body}");
        }
    }
    let node = "--cert a1/data/node.pem --key a1/data/node.key --json '{}'";
    ensure!(
        !curl(&cluster, node, "/v1/ListKeys").is_ok_and(|(status, _)| status != 401),
        "a node is no caller"
    );

    cluster.succeeds(&format!("twinkeep seal {}", cluster.node("a1")?.client_address))?;
    eventually(|| {
        ensure!(curl(&cluster, "", "/readyz")?.0 == 503);
        Ok(())
    })?;
    ensure!(curl(&cluster, "", "/healthz")?.0 == 200);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn supplied_certificate_is_served_and_reloaded() -> anyhow::Result<()> {
    if !in_private_network(&["curl"])? {
        return Ok(());
    }
    let cluster = Cluster::start().await?;
    let b2 = cluster.node("b2")?;
    let issue = |name: &str| {
        cluster.succeeds(&format!(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3 -subj \
             /CN={name} -addext subjectAltName=IP:{} -keyout https.key -out https.pem
             cp https.pem {name}.pem",
            b2.client_address.ip()
        ))
    };
    let call = |trusted: &str| {
        let url = url(&cluster, "b2")?;
        cluster.succeeds(&format!(
            "curl -sS --fail --noproxy '*' --cacert {trusted}.pem {APP} --json '{{}}' \
             {url}/v1/ListKeys"
        ))
    };
    issue("first")?;
    let files =
        r#"s|^\[https\]|&\ncertificate-file = \"$PWD/https.pem\"\nkey-file = \"$PWD/https.key\"|"#;
    cluster.restart_after(b2, &format!("sed -i \"{files}\" b2/twinkeepd.toml"))?;
    eventually(|| call("first"))?;
    eventually(|| {
        let doctor = cluster.shell("twinkeep doctor --output json")?.out;
        ensure!(doctor.contains("certificate-ends"), "{doctor}");
        Ok(())
    })?;

    let reload =
        || anyhow::Ok(kill_process(cluster.pid(b2).context("b2 is not running")?, Signal::HUP)?);
    std::fs::File::create(cluster.path("https.pem"))?.write_all(b"half written")?;
    reload()?;
    eventually(|| {
        ensure!(cluster.messages(b2).contains("the old HTTPS certificate stays in use"));
        Ok(())
    })?;
    call("first")?;
    issue("second")?;
    reload()?;
    eventually(|| call("second"))?;

    // New paths are applied, and another change is named.
    issue("third")?;
    cluster.succeeds(
        r"mv https.key third.key; cp second.pem https.pem
          sed -i 's/https\.pem/third.pem/; s/https\.key/third.key/' b2/twinkeepd.toml
          sed -i '/^\[https\]/a connections-max = 77' b2/twinkeepd.toml",
    )?;
    reload()?;
    eventually(|| call("third"))?;
    eventually(|| {
        let messages = cluster.messages(b2);
        let asked = messages.lines().find(|line| line.contains("SIGHUP does not apply"));
        let asked = asked.context("no restart is asked for")?;
        ensure!(asked.contains("https.connections-max") && !asked.contains("-file"), "{asked}");
        Ok(())
    })?;
    Ok(())
}
