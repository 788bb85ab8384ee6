//! A log that stays within its limit.

use std::path::Path;

use anyhow::{Context as _, ensure};
use twinkeep_client::v1;
use twinkeep_tests::{Cluster, eventually, prometheus};

use super::{ADMIN, encrypt, search};

const CAP: u64 = 8 << 20;
const SPARE: u64 = 8 << 20;

/// Returns the size of all segments. A file may be pruned meanwhile.
fn stored(folder: &Path) -> anyhow::Result<u64> {
    let segments = std::fs::read_dir(folder)?
        .flatten()
        .filter(|entry| !entry.file_name().to_string_lossy().starts_with("spare"));
    // A spare keeps its size for a moment after it is renamed. That is the reserve's space.
    Ok(segments
        .filter_map(|entry| Some(entry.metadata().ok()?.len()))
        .filter(|len| *len != SPARE)
        .sum())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_node_writes_ten_times_its_cap_and_stays_within_it() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    ensure!(cluster.succeeds("twinkeep audit retention")?.contains("4.0 GiB"));
    cluster.fails(&format!("{ADMIN} audit retention --max-size 8MiB"), 2, "--yes")?;
    cluster.fails(
        &format!("{ADMIN} audit retention --max-size 1MiB --yes"),
        2,
        "at least 4 MiB",
    )?;
    cluster.succeeds(&format!(
        "{ADMIN} audit retention --max-size 8MiB --yes; twinkeep audit public-key >audit.pem
         \
         {ADMIN} instance audit enable main --bucket file://$PWD/buckets/main"
    ))?;
    let (node, key) = (cluster.node("a1")?, cluster.first_key()?);
    let folder = cluster.data(node).join("audit");
    let client = cluster
        .client("app")?
        .at(&node.client_address.to_string())
        .context("no address")?
        .with_deadline(std::time::Duration::from_secs(30));
    // The node has applied the limit once its open segment is smaller than a spare.
    eventually(|| {
        cluster
            .succeeds(&format!("twinkeep key describe $KEY --endpoint {}", node.client_address))?;
        cluster.succeeds("test -z \"$(find a1/data/audit -name 'segment-*' -size +4M)\"")
    })?;
    let written = || {
        let metrics = prometheus::get(node.metrics_address, "/metrics")?;
        let bytes =
            metrics.lines().find_map(|line| line.strip_prefix("twinkeep_audit_bytes_total "));
        anyhow::Ok(bytes.context("no metric")?.parse::<u64>()?)
    };
    let mut calls = 0;
    while written()? < 10 * CAP {
        let items = (0..100).map(|_| encrypt(&key, 1000)).collect();
        let results = client
            .encrypt_batch(v1::EncryptBatchRequest { items, ..Default::default() })
            .await?
            .results;
        ensure!(
            results
                .iter()
                .all(|result| matches!(result.result, Some(v1::encrypt_result::Result::Ok(_))))
        );
        calls += results.len();
        ensure!(stored(&folder)? <= CAP, "{} bytes after {calls} calls", stored(&folder)?);
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    let verify = "twinkeep audit verify a1/data/audit --public-key audit.pem";
    ensure!(cluster.succeeds(verify)?.contains("were pruned"));
    cluster.fails("twinkeep audit search --operation Sign", 5, "has deleted records")?;
    let delivered = cluster.succeeds(
        "twinkeep audit flush >&2; find buckets -name '*.gz' | xargs zcat | grep -c \
         '\"operation\":\"EncryptBatch\"'",
    )?;
    ensure!(delivered.trim() == calls.to_string(), "{delivered} of {calls}");
    // The instance's destination has the calls that were pruned.
    let searched = cluster.shell(
        "twinkeep audit search --instance main --operation EncryptBatch | grep -c EncryptBatch",
    )?;
    ensure!(searched.out.trim() == calls.to_string(), "{searched:?} of {calls}");
    cluster.succeeds("twinkeep dev down; rm $(ls a1/data/audit/segment-* | head -1)")?;
    ensure!(cluster.shell(verify)?.out.contains("are missing"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn flood_without_a_certificate_is_counted() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let address = cluster.node("a1")?.https_address.context("no HTTPS address")?;
    cluster.succeeds(&format!(
        "curl -sS --noproxy '*' --cacert callers/endpoint-root.pem --json '{{}}' \
         'https://{address}/v1/Encrypt#[1-3000]' >/dev/null"
    ))?;
    eventually(|| {
        let records = search(&cluster, "--outcome UNAUTHENTICATED")?;
        let calls: u64 = records.iter().map(|record| record["count"].as_u64().unwrap_or(1)).sum();
        ensure!(
            calls == 3000 && records.len() < 1000,
            "{calls} calls in {} records",
            records.len()
        );
        Ok(())
    })
}
