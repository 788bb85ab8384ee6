//! Reads the tenant's audit records from the nodes and from the bucket, which is a directory in the
//! shared volume.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use serde::Deserialize;
use tokio::runtime::Handle;
use twinkeep_client::{Client, v1};

use super::events::{Record, Trail};
use super::{HEALTHY_MAX, TENANT};
use crate::history::Micros;
use crate::plan::Node;
use crate::testbed::{self, until};
use crate::wire::shell;

/// The folder of the volume that nodes may deliver to.
pub(crate) const BUCKETS: &str = "buckets";
/// The span id and flags that mark a call of the workload.
const TRACE_END: &str = "-0000000000000001-00";

pub(super) fn bucket() -> PathBuf {
    testbed::path(BUCKETS).join(TENANT)
}

pub(super) fn traceparent(sent: Micros) -> String {
    format!("00-{sent:032x}{TRACE_END}")
}

pub(super) fn collect(
    runtime: &Handle,
    nodes: &[(Node, Client)],
    at: Micros,
) -> anyhow::Result<Trail> {
    let mut logged = Vec::new();
    for (node, client) in nodes {
        let found = until(HEALTHY_MAX, || runtime.block_on(search(client)));
        logged.extend(found.with_context(|| format!("cannot search the log of {node}"))?);
        let flushed = until(HEALTHY_MAX, || runtime.block_on(flush(client)));
        flushed.with_context(|| format!("cannot flush {node}"))?;
    }
    let lines =
        shell(&format!("find {} -name '*.jsonl.gz' -exec zcat {{}} +", bucket().display()))?;
    let delivered =
        lines.lines().filter_map(|line| parse(line).transpose()).collect::<Result<_, _>>()?;
    Ok(Trail { at, logged, delivered, findings: verify()? })
}

async fn search(client: &Client) -> anyhow::Result<Vec<Record>> {
    let request = v1::SearchAuditRequest { instance_id: TENANT.to_owned(), ..Default::default() };
    let (mut responses, mut records) = (client.search_audit(request).await?, Vec::new());
    while let Some(response) = responses.next().await? {
        for record in response.records {
            records.extend(parse(&record.json)?);
        }
    }
    Ok(records)
}

async fn flush(client: &Client) -> anyhow::Result<()> {
    for destination in client.flush_audit(v1::FlushAuditRequest::default()).await?.destinations {
        let error = destination.progress.unwrap_or_default().error;
        ensure!(error.is_empty(), "{error}");
    }
    Ok(())
}

/// Returns the findings of `twinkeep audit verify`, which exits with 1 if it has any.
fn verify() -> anyhow::Result<Vec<String>> {
    #[derive(Deserialize)]
    struct Report {
        findings: Vec<String>,
    }
    let report = shell(&format!(
        "twinkeep audit public-key --all >audit.pem
         twinkeep --output json audit verify --bucket \
         file://{} --public-key audit.pem >audit.json || test -s audit.json
         cat audit.json",
        bucket().display()
    ))?;
    Ok(serde_json::from_str::<Report>(&report).context(report)?.findings)
}

/// Returns `None` for the record of a call that is not part of the workload.
fn parse(json: &str) -> anyhow::Result<Option<Record>> {
    #[derive(Deserialize)]
    struct Line {
        node: u64,
        sequence: u64,
        outcome: String,
        #[serde(default)]
        client_trace: String,
    }
    let Line { node, sequence, outcome, client_trace } =
        serde_json::from_str(json).with_context(|| format!("invalid audit record: {json}"))?;
    let id = client_trace.strip_prefix("00-").and_then(|rest| rest.strip_suffix(TRACE_END));
    let sent = id.and_then(|id| Micros::from_str_radix(id, 16).ok());
    Ok(sent.map(|sent| Record { node, sequence, sent, is_ok: outcome == "OK" }))
}
