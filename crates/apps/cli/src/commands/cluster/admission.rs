//! `twinkeep cluster order` and `twinkeep cluster admit`: admits a node with the approval of
//! several operators.
//!
//! A caller who may request admissions writes the order. The operators review and sign it offline
//! (`twinkeep operator approve`), and the caller submits it with their approvals.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use serde::Serialize;
pub(crate) use twinkeep_cli_base::service::admission::{
    LIFETIME_S, admit, approvals_of, now_ms, order,
};
use twinkeep_client::{Client, v1};
use twinkeep_core::admission::AdmissionOrder;
use twinkeep_core::name::ZoneName;
use twinkeep_core::record::Admission;
use twinkeep_core::topology::NodeRole;
use twinkeep_files::input;
use twinkeep_orders::OrderFile;

use crate::ui::duration;
use crate::ui::output::{Format, Sink, document, time};

/// The maximum lifetime of an order, in seconds: a minute below the cluster's limit, to allow for
/// clock skew.
pub(crate) const LIFETIME_S_MAX: u64 = AdmissionOrder::TTL_MAX_MS / 1000 - 60;

/// How far clocks and the time of a call may shorten an admission before it is worth a word, in
/// milliseconds.
const EARLY_MS: u64 = 60_000;

/// The arguments of `cluster order`.
#[derive(Debug, clap::Args)]
pub(crate) struct Order {
    /// The node's certificate signing request, from `twinkeepd identity`.
    #[arg(long, value_name = "FILE")]
    csr: PathBuf,
    /// `data` or `witness`.
    #[arg(
        long,
        value_parser = |text: &str| text.to_lowercase().parse::<NodeRole>(),
        default_value = "data"
    )]
    role: NodeRole,
    /// The zone that the node is located in.
    #[arg(long)]
    zone: ZoneName,
    /// Time allowed for operator approval. Once admitted, the node has ten minutes to join.
    #[arg(long = "ttl", value_name = "DURATION")]
    #[arg(default_value = "8h", value_parser = duration::seconds_with_unit(1..=LIFETIME_S_MAX))]
    lifetime: u64,
    #[command(flatten)]
    sink: Sink,
}

impl Order {
    /// Writes the order.
    pub(crate) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        self.sink.check_new("operators may already be approving it")?;
        let csr_pem = input::text(&self.csr)
            .with_context(|| format!("cannot read {}", self.csr.display()))?;
        if !has_node_in(client, &self.zone).await? {
            eprintln!(
                "zone {} has no members; this is expected for a new zone, or when replacing a \
                 zone's last node",
                self.zone
            );
        }
        let lifetime = Duration::from_secs(self.lifetime);
        let (file, approvals_min) = order(client, csr_pem, self.role, self.zone, lifetime).await?;
        let (order, expires) = (file.to_text(), time(file.order().expires_ms));
        if self.sink.is_file() || !format.is_document() {
            self.sink.write(order.as_bytes(), false)?;
        }
        eprintln!(
            "{approvals_min} operators must approve the order by {expires}, each with\n  twinkeep \
             operator approve --key FILE --name NAME ORDER"
        );
        match format {
            Format::Table => Ok(()),
            _ => {
                let order = (!self.sink.is_file()).then_some(order);
                document(format, &Ordered { approvals_min, expires, order })
            }
        }
    }
}

/// The arguments of `cluster admit`.
#[derive(Debug, clap::Args)]
pub(crate) struct Admit {
    /// The order file from `twinkeep cluster order`.
    order: PathBuf,
    /// An approval from `twinkeep operator approve`, or a file with one per line. Repeat until the
    /// approval threshold is met.
    #[arg(long = "approval", value_name = "FILE|TEXT", required = true)]
    approvals: Vec<String>,
    #[command(flatten)]
    sink: Sink,
}

impl Admit {
    /// Admits the node and prints its join pass.
    pub(crate) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        // The time limit for joining starts with the admission.
        self.sink.check_folder()?;
        let text = input::text(&self.order)
            .with_context(|| format!("cannot read {}", self.order.display()))?;
        let order = OrderFile::parse(&text)
            .with_context(|| format!("cannot parse {}", self.order.display()))?;
        let approvals = self.approvals.iter().map(|argument| approvals_of(argument));
        let approvals = approvals.collect::<anyhow::Result<Vec<_>>>()?.concat();
        let response = admit(client, &order, &approvals).await?;
        let expires = time(response.expires_unix_ms);
        eprintln!("node {} may join until {expires}", response.node_id);
        // Only a hint: without it the pass must still be written.
        if expires_early(response.expires_unix_ms, order.order().expires_ms, now_ms()?)
            && let Ok(why) = early_expiry_reason(client).await
        {
            eprintln!("{why}");
        }
        if self.sink.is_file() || !format.is_document() {
            self.sink.write(response.pass.as_bytes(), false)?;
            eprintln!(
                "copy the pass to the path in the node's `join.pass-file`, then start the node"
            );
        }
        match format {
            Format::Table => Ok(()),
            _ => {
                let pass = (!self.sink.is_file()).then_some(response.pass);
                document(format, &Admitted { node_id: response.node_id, expires, pass })
            }
        }
    }
}

/// An order, as a document. As text it is the file itself.
#[derive(Debug, Serialize)]
struct Ordered {
    approvals_min: u32,
    expires: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    order: Option<String>,
}

/// An admission, as a document. As text it is the pass itself.
#[derive(Debug, Serialize)]
struct Admitted {
    node_id: u64,
    expires: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pass: Option<String>,
}

/// Tells whether the cluster has a node in a zone.
async fn has_node_in(client: &Client, zone: &ZoneName) -> anyhow::Result<bool> {
    let status = client.get_status(v1::GetStatusRequest::default()).await?;
    let mut places = status.members.iter().filter_map(|member| member.placement.as_ref());
    Ok(places.any(|place| place.zone == zone.as_str()))
}

/// Tells whether an admission ends more than a minute before its time. Admissions count by the
/// cluster's clock, and nodes that join go by their own.
fn expires_early(expires_ms: u64, order_expires_ms: u64, now_ms: u64) -> bool {
    let due_ms = order_expires_ms.min(now_ms + Admission::TTL_MAX_MS);
    expires_ms + EARLY_MS < due_ms
}

async fn early_expiry_reason(client: &Client) -> anyhow::Result<String> {
    let cluster_ms = client.get_status(v1::GetStatusRequest::default()).await?.cluster_time_unix_ms;
    if cluster_ms + EARLY_MS > now_ms()? {
        return Ok("the node's key was already admitted, and the earlier expiry applies".to_owned());
    }
    Ok(format!(
        "the cluster time has not advanced since {}: no other data node confirms the leader's \
         clock. If the node does not join in time, restore an unreachable data node or remove a \
         permanently lost one, then admit the node again",
        time(cluster_ms)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admission_expires_early_when_the_cluster_clock_is_stalled() {
        let (now, minute) = (1_800_000_000_000, 60_000);
        let order_ends = now + 480 * minute;
        assert!(!expires_early(now + 10 * minute - 900, order_ends, now));
        assert!(expires_early(now + 8 * minute, order_ends, now));
        // The order itself ends soon.
        assert!(!expires_early(now + 2 * minute, now + 2 * minute, now));
    }
}
