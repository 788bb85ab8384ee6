//! `twinkeep doctor` on a running cluster: it reports each fault and nothing else, and its exit
//! code matches.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::Value;
use tokio::time::sleep;
use twinkeep_client::v1;
use twinkeep_tests::{Cluster, eventually, unix_ms};

/// Findings about the machine that the test runs on.
const MACHINE_FINDINGS: [&str; 4] = ["slow-disk", "disk-fills", "slow-link", "pauses-unknown"];
/// Longest wait for a finding.
const FOUND_MAX: Duration = Duration::from_secs(60);

/// Runs `doctor`, and returns its report and exit code.
fn doctor(cluster: &Cluster) -> anyhow::Result<(Value, i32)> {
    let output = cluster.try_twinkeep(&["--as", "admin", "doctor", "--output", "json"])?;
    let text = serde_json::from_slice(&output.stdout);
    let text =
        text.map_err(|e| anyhow::anyhow!("{e}: {}", String::from_utf8_lossy(&output.stderr)))?;
    Ok((text, output.status.code().unwrap_or(-1)))
}

/// Returns the codes of all warnings that are not about this machine.
fn warnings(text: &Value) -> Vec<String> {
    let findings = text["findings"].as_array().into_iter().flatten();
    let codes = findings.filter(|f| f["level"] == "WARNING").filter_map(|f| f["code"].as_str());
    codes.filter(|code| !MACHINE_FINDINGS.contains(code)).map(str::to_owned).collect()
}

async fn until_warned(cluster: &Cluster, wanted: &[&str]) -> anyhow::Result<Value> {
    let began = Instant::now();
    loop {
        let (text, code) = doctor(cluster)?;
        let found = warnings(&text);
        if found == wanted {
            let is_healthy = text["healthy"] == true;
            ensure!(code == i32::from(!is_healthy), "healthy {is_healthy}, exit code {code}");
            return Ok(text);
        }
        ensure!(began.elapsed() < FOUND_MAX, "found {found:?}, not {wanted:?}: {text:#}");
        sleep(Duration::from_millis(200)).await;
    }
}

fn survives<'a>(text: &'a Value, loss: &str) -> &'a Value {
    let mut all = text["survives"].as_array().into_iter().flatten();
    all.find(|survival| survival["loss"] == loss).unwrap_or(&Value::Null)
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_finds_each_fault_and_nothing_else() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    let well = until_warned(&cluster, &[]).await?;
    for loss in ["any one node", "zone a", "zone b", "the witness"] {
        let survival = survives(&well, loss);
        ensure!(survival["changes"] == true && survival["durable"] == true, "{loss}: {survival}");
    }
    let both = survives(&well, "zone a and the witness");
    ensure!(both["changes"] == false && both["keys"] == true && both["durable"] == true, "{both}");

    cluster.twinkeep(&["zone", "drain", "a"])?;
    until_warned(&cluster, &["zone-drained"]).await?;
    cluster.twinkeep(&["zone", "undrain", "a"])?;
    cluster.twinkeep(&["zone", "prefer", "a"])?;
    // The drain moved leadership to zone b, and it fails back only after thirty seconds.
    until_warned(&cluster, &["preferred-not-leading"]).await?;
    cluster.twinkeep(&["zone", "prefer", "none"])?;
    until_warned(&cluster, &[]).await?;

    // Without the witness, the cluster survives the loss of neither zone.
    cluster.kill([cluster.node("w")?])?;
    let text = until_warned(&cluster, &["dead-voter", "zone-needed", "zone-needed"]).await?;
    ensure!(survives(&text, "zone a")["changes"] == false, "{text:#}");
    cluster.start_all()?;
    until_warned(&cluster, &[]).await?;

    // A zone is dead.
    cluster.twinkeep(&["dev", "kill-zone", "b"])?;
    let text =
        until_warned(&cluster, &["zone-down", "dead-voter", "dead-voter", "no-slack", "degraded"])
            .await?;
    let rest = survives(&text, "zone a and the witness");
    ensure!(rest["durable"] == false, "{rest}");
    let people = cluster.try_twinkeep(&["--as", "admin", "doctor"])?;
    let people = String::from_utf8_lossy(&people.stdout).into_owned();
    ensure!(people.contains("! zone b is unreachable") && !people.contains("! node 3"), "{people}");
    println!("{people}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_with_different_configurations_are_reported() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let until_printed = |phrase: &str| {
        twinkeep_tests::eventually(|| {
            let printed = cluster.shell("twinkeep doctor --output json")?.out;
            ensure!(printed.contains(phrase), "{printed}");
            Ok(printed)
        })
    };
    ensure!(!until_printed("findings")?.contains("config-differs"));
    cluster.succeeds(
        r#"sed -i '/^\[outbound\]/a allow = ["127.0.0.1:9"]' a1/twinkeepd.toml
           kill -HUP "$(cat a1/pid)""#,
    )?;
    until_printed("outbound.allow (127.0.0.1:9 on node 1 but not on node 2)")?;
    cluster.restart_after(cluster.node("b1")?, r"sed -i '/^\[https\]/,+1d' b1/twinkeepd.toml")?;
    until_printed("on node 1 but not on node 2); DNS hands out nodes").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn witness_serves_no_call() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let called = std::net::TcpStream::connect(cluster.node("w")?.client_address);
    ensure!(called.is_err(), "the witness listens for callers");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn witness_is_diagnosed_through_its_peers() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    let (admin, began) = (cluster.client("admin")?, Instant::now());
    let machine = loop {
        let peers = admin.diagnose(v1::DiagnoseRequest::default()).await?.peers;
        if let Some(machine) =
            peers.iter().filter_map(|peer| peer.machine).find(|m| m.log_syncs > 0)
        {
            break machine;
        }
        ensure!(began.elapsed() < FOUND_MAX, "no peer reports the witness's disk: {peers:?}");
        sleep(Duration::from_millis(200)).await;
    };
    ensure!(machine.disk_size_bytes > machine.disk_free_bytes, "{machine:?}");
    ensure!(machine.certificate_end_unix_s > unix_ms() / 1000, "{machine:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn zone_marked_unavailable_is_not_reported_as_complete() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    until_warned(&cluster, &[]).await?;
    cluster.kill(cluster.zone("a"))?;
    let app = cluster.client_in("app", "b")?.with_deadline(FOUND_MAX);
    app.create_key(cluster.new_key()?).await?;
    cluster.kill(cluster.nodes())?;
    let _running = cluster.spawn_all(&cluster.zone("a").collect::<Vec<_>>())?;
    let began = Instant::now();
    let text = loop {
        match doctor(&cluster) {
            Ok((text, _)) if text["survives"].is_array() => break text,
            other => ensure!(began.elapsed() < FOUND_MAX, "zone a does not respond: {other:?}"),
        }
        sleep(Duration::from_millis(200)).await;
    };
    ensure!(survives(&text, "zone b and the witness")["durable"] == false, "{text:#}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_notes_aws_and_vault_policies_with_warnings() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(
        r#"account=$(twinkeep key describe $KEY | grep -o 'arn:aws:.*' | cut -d: -f5)
        echo '{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "kms:Decrypt",
            "Principal": {"AWS": "arn:aws:iam::'$account':user/Web"}, "Resource": "*"},
            {"Effect": "Allow", "Action": "kms:*", "Resource": "*",
            "Principal": {"AWS": "arn:aws:iam::'$account':root"}}]}' >aws.json
        twinkeep --as admin access put-policy --key $KEY --file aws.json
        echo 'path "secret/*" { capabilities = ["read"] }
            path "secret/metadata/team/*" { capabilities = ["list"] }' >team.hcl
        twinkeep --as admin access put-policy --caller job --instance main --file team.hcl"#,
    )?;
    eventually(|| {
        let report = doctor(&cluster)?.0;
        let all = report["findings"].as_array().into_iter().flatten();
        let notes: Vec<_> = all.filter(|one| one["code"] == "key-policy-warnings").collect();
        ensure!(notes.len() == 2, "{report:#}");
        for (note, words) in notes.iter().zip(["secret/metadata/team/", "user/Web"]) {
            let note = note.to_string();
            let command = note.split('`').find(|part| part.starts_with("twinkeep access"));
            let shown = cluster.shell(&format!("{} --as admin", command.unwrap_or("false")))?;
            ensure!(note.contains(words) && shown.err.contains(words), "{note}: {shown:?}");
        }
        Ok(())
    })
}
