//! The memory of audit delivery under full load, the size of stored records, and the speed of a
//! search.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use twinkeep_client::v1;
use twinkeep_report::Target;
use twinkeep_tests::{Cluster, Node};

use super::requests;
use super::unary::gate_pair;
use crate::bench::{Bench, Effort};
use crate::system::process::resident_bytes;

const MIB: f64 = (1 << 20) as f64;

pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let subject = gate_pair(bench).await?.ours;
    let (bucket, process) = (bench.nodes.cluster().path("buckets/bench"), subject.server.process);
    let admin = |bench: &Bench, command: &str| {
        bench.nodes.cluster().succeeds(&format!("twinkeep --as admin audit {command}"))
    };
    bench.measure(&subject, Effort::Gate).await?;
    let before = resident_bytes(process)?;
    admin(bench, &format!("enable --bucket 'file://{}'", bucket.display()))?;
    bench.compare("Encrypt 1 KiB with delivery", Effort::Gate, [&subject]).await?;
    let began = Instant::now();
    admin(bench, "flush")?;
    let flush_s = began.elapsed().as_secs_f64();
    let grown = resident_bytes(process)?.saturating_sub(before);
    admin(bench, "disable")?;
    bench.report.add("memory for delivery", grown as f64 / MIB, "MiB", Target::AtMost(64.0));
    bench.show("flush after full load", flush_s, "s");
    stored(bench).await
}

/// Uses the Rust client, whose random trace ids are the largest part of a compressed record.
async fn stored(bench: &mut Bench) -> anyhow::Result<()> {
    let (cluster, node) = (bench.nodes.cluster(), &bench.leader);
    let (client, key) = (bench.nodes.client(node)?, cluster.first_key()?);
    cluster.succeeds(
        "twinkeep --as admin audit enable --replace --bucket file://$PWD/buckets/sizes",
    )?;
    let calls = if bench.is_quick() { 50 } else { 2500 };
    let caller = async || {
        for _ in 0..calls {
            client.encrypt(requests::encrypt(&key, 32)).await?;
        }
        anyhow::Ok(())
    };
    futures::future::try_join_all((0..64).map(|_| caller())).await?;
    cluster.succeeds("twinkeep --as admin audit disable")?;
    let in_bucket = cluster
        .succeeds("find buckets/sizes -name '*.gz' | xargs cat | wc -c")?
        .trim()
        .parse::<f64>()?
        / f64::from(64 * calls);
    let on_node = bytes_per_record(&cluster.data(node).join("audit"))?;
    let rate = search_rate(cluster, &bench.follower).await?;
    bench.report.add("bytes of a record in the bucket", in_bucket, "B", Target::AtMost(80.0));
    if let Some(bytes) = on_node {
        bench.report.add("bytes of a record on the node", bytes, "B", Target::AtMost(80.0));
    }
    bench.report.add("records that a search decodes", rate, "/s", Target::AtLeast(500_000.0));
    Ok(())
}

/// Measures the newest compressed segment, if there is one.
fn bytes_per_record(folder: &Path) -> anyhow::Result<Option<f64>> {
    let mut segments: Vec<_> =
        std::fs::read_dir(folder)?.flatten().map(|entry| entry.path()).collect();
    segments.retain(|path| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("segment-"))
    });
    segments.sort();
    let Some(at) = segments.iter().rposition(|path| path.extension().is_some()) else {
        return Ok(None);
    };
    let first_sequence = |bytes: &[u8]| {
        anyhow::Ok(u64::from_be_bytes(bytes.get(48..56).context("no header")?.try_into()?))
    };
    let (compressed, next) = (std::fs::read(&segments[at])?, std::fs::read(&segments[at + 1])?);
    Ok(Some(
        compressed.len() as f64 / (first_sequence(&next)? - first_sequence(&compressed)?) as f64,
    ))
}

/// Searches by operation, the filter that has to decode every record.
async fn search_rate(cluster: &Cluster, node: &Node) -> anyhow::Result<f64> {
    let client =
        cluster.client("app")?.at(&node.client_address.to_string()).context("no address")?;
    let began = Instant::now();
    let mut responses = client
        .search_audit(v1::SearchAuditRequest {
            operation: "FlushAudit".to_owned(),
            ..Default::default()
        })
        .await?;
    let mut last = 0;
    while let Some(response) = responses.next().await? {
        last = response.records.last().map_or(last, |record| record.sequence);
    }
    ensure!(last > 0, "the search found nothing");
    Ok(last as f64 / began.elapsed().as_secs_f64())
}
