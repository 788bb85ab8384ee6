//! Panics in the background jobs of a real node.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context, ensure};
use serde_json::Value;
use twinkeep_client::v1;
use twinkeep_tests::prometheus::get;
use twinkeep_tests::{Cluster, Node, eventually};

const PANICS: &str = "twinkeep_jobs_panics_total";
const HEARTBEAT_AGE: &str = "twinkeep_jobs_heartbeat_age_seconds";
/// Returns at once on a node without an HSM seal, so it can only panic while the node starts.
const AT_START: &str = "hsm-unseal";

/// Returns a metric's value for each job.
fn by_job(node: &Node, metric: &str) -> anyhow::Result<BTreeMap<String, f64>> {
    let (page, prefix) = (get(node.metrics_address, "/metrics")?, format!("{metric}{{name=\""));
    let series = page.lines().filter_map(|line| line.strip_prefix(&prefix)?.split_once("\"} "));
    series.map(|(job, value)| Ok((job.to_owned(), value.parse()?))).collect()
}

fn until_panics(node: &Node, job: &str, count: f64) -> anyhow::Result<BTreeMap<String, f64>> {
    eventually(|| {
        let panics = by_job(node, PANICS)?;
        ensure!(panics.get(job).is_some_and(|seen| *seen >= count), "{job}: {panics:?}");
        Ok(panics)
    })
}

/// One task used to run all of the scheduler, and nothing noticed when it ended.
#[tokio::test(flavor = "multi_thread")]
async fn each_job_restarts_after_a_panic_and_is_reported_while_the_rest_continues()
-> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let (node, list) = (cluster.node("b1")?, cluster.path("panics"));
    std::fs::write(&list, AT_START)?;
    cluster.restart_after(node, &format!("export TWINKEEP_TEST_PANICS='{}'", list.display()))?;
    until_panics(node, AT_START, 1.0)?;
    cluster.start_all()?;
    let client = cluster.client_at("app", node)?;
    let (key_id, plaintext) = (cluster.first_key()?, "still served".into());
    let encrypt = v1::EncryptRequest { key_id, plaintext, ..Default::default() };

    let mut waiting: Vec<_> = by_job(node, PANICS)?.into_keys().collect();
    let all = waiting.clone();
    waiting.retain(|job| job != AT_START);
    for job in ["clock", "keys-destroy", "continuous-backup", "node-certificate", "health"] {
        ensure!(all.iter().any(|known| known == job), "{job} is not supervised: {all:?}");
    }
    while let Some(job) = waiting.pop() {
        std::fs::write(&list, &job)?;
        let panics = until_panics(node, &job, 1.0)?;
        ensure!(waiting.iter().all(|other| panics[other] == 0.0), "after {job}: {panics:?}");
        client.encrypt(encrypt.clone()).await.with_context(|| format!("after {job}"))?;
    }

    // A job can only panic again if it was restarted. The pauses are at least 1, 2, 4… seconds.
    let (before, began) = (by_job(node, PANICS)?, Instant::now());
    std::fs::write(&list, all.join("\n"))?;
    for job in all.iter().filter(|job| *job != AT_START) {
        let panics = until_panics(node, job, before[job] + 2.0)?[job] - before[job];
        ensure!(panics <= 2.0 + (1.0 + began.elapsed().as_secs_f64()).log2(), "{job}: {panics}");
    }
    client.encrypt(encrypt).await?;
    eventually(|| {
        let age = by_job(node, HEARTBEAT_AGE)?["clock"];
        ensure!(age > 1.0, "the heartbeat continues during the pause: {age}");
        Ok(())
    })?;

    std::fs::write(&list, "")?;
    eventually(|| {
        let ages = by_job(node, HEARTBEAT_AGE)?;
        ensure!(ages["clock"] < 1.0 && ages["health"] < 1.0, "{ages:?}");
        Ok(())
    })?;
    let doctor = cluster.shell("twinkeep doctor --output json")?;
    let report: Value = serde_json::from_str(&doctor.out)?;
    let findings = report["findings"].as_array().context("no findings")?;
    let found = findings.iter().find(|finding| finding["code"] == "job-panicked");
    let found = found.with_context(|| format!("{doctor:?}"))?.to_string();
    ensure!(doctor.code == 1 && all.iter().all(|job| found.contains(job)), "{doctor:?}");
    Ok(())
}
