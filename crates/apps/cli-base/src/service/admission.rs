//! Creates admission orders, and submits them with their approvals.

use std::time::Duration;

use anyhow::{Context as _, bail};
use time::OffsetDateTime;
use twinkeep_client::{Client, v1};
use twinkeep_core::admission::{AdmissionOrder, Approval};
use twinkeep_core::id::{ClusterId, Incarnation};
use twinkeep_core::name::ZoneName;
use twinkeep_core::topology::NodeRole;
use twinkeep_files::input;
use twinkeep_orders::OrderFile;
use twinkeep_orders::order::requested_key;

use super::idempotent;

/// The default lifetime of an order, in seconds: a working day.
pub const LIFETIME_S: u64 = 8 * 3600;

/// Writes an order for the connected cluster, and reports how many operators must approve it.
pub async fn order(
    client: &Client,
    csr_pem: String,
    role: NodeRole,
    zone: ZoneName,
    lifetime: Duration,
) -> anyhow::Result<(OrderFile, u32)> {
    let spki_sha256 = requested_key(&csr_pem)?.sha256();
    let (cluster, incarnation, approvals_min) = identity_of(client).await?;
    // Whole seconds, for readability.
    let expires = OffsetDateTime::now_utc() + lifetime;
    let expires_ms = u64::try_from(expires.unix_timestamp())? * 1000;
    let order = AdmissionOrder { cluster, incarnation, spki_sha256, role, zone, expires_ms };
    Ok((OrderFile::new(order, csr_pem)?, approvals_min))
}

/// Submits an approved order, which admits its node.
pub async fn admit(
    client: &Client,
    file: &OrderFile,
    approvals: &[Approval],
) -> anyhow::Result<v1::AdmitNodeResponse> {
    let order = file.order();
    let (cluster, incarnation, _) = identity_of(client).await?;
    // The service would find the approvals wrong and could not say why.
    if (order.cluster, order.incarnation) != (cluster, incarnation) {
        bail!(
            "the order is for {}, incarnation {}, but this is {cluster}, incarnation \
             {incarnation}; create a new order with `twinkeep cluster order`",
            order.cluster,
            order.incarnation
        );
    }
    let approvals = approvals.iter().map(|approval| v1::Approval {
        operator: approval.operator.to_string(),
        signature: approval.signature.to_vec().into(),
    });
    let role = match order.role {
        NodeRole::Data => v1::NodeRole::Data,
        NodeRole::Witness => v1::NodeRole::Witness,
    };
    let request = v1::AdmitNodeRequest {
        csr_pem: file.csr_pem().to_owned(),
        role: role.into(),
        zone: order.zone.to_string(),
        expires_unix_ms: order.expires_ms,
        approvals: approvals.collect(),
        ..Default::default()
    };
    Ok(idempotent::send(|| client.admit_node(request.clone())).await?)
}

/// Returns the cluster's id, its incarnation and its approval threshold.
async fn identity_of(client: &Client) -> anyhow::Result<(ClusterId, Incarnation, u32)> {
    let status = client.get_status(v1::GetStatusRequest::default()).await?;
    let cluster =
        status.cluster_id.parse().context("the service returned an invalid cluster identity")?;
    Ok((cluster, Incarnation::new(status.incarnation)?, status.approvals_min))
}

/// Returns the time in milliseconds, rounded down to a second.
pub fn now_ms() -> anyhow::Result<u64> {
    Ok(u64::try_from(OffsetDateTime::now_utc().unix_timestamp())? * 1000)
}

/// Reads an argument: an approval itself, or a file with a line for each.
pub fn approvals_of(argument: &str) -> anyhow::Result<Vec<Approval>> {
    if let Ok(approval) = argument.parse() {
        return Ok(vec![approval]);
    }
    let text = input::text(argument).with_context(|| {
        format!("`{argument}` is neither an approval nor a readable file of approvals")
    })?;
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let approvals = lines.map(str::parse).collect::<Result<Vec<_>, _>>();
    let approvals =
        approvals.with_context(|| format!("{argument} contains an invalid approval"))?;
    if approvals.is_empty() {
        bail!("{argument} contains no approval");
    }
    Ok(approvals)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn approvals_come_as_text_or_in_files() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("approvals");
        let path = path.to_str().unwrap();
        let (ann, bob) = (format!("ann:{}", "0a".repeat(64)), format!("bob:{}", "0b".repeat(64)));
        let names = |argument: &str| {
            let approvals = approvals_of(argument).unwrap();
            approvals.iter().map(|approval| approval.operator.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(names(&ann), ["ann"]);
        std::fs::write(path, format!("{ann}\r\n\n  {bob}\n")).unwrap();
        assert_eq!(names(path), ["ann", "bob"]);
    }

    #[test]
    fn invalid_approval_is_refused_by_name() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("approvals");
        let path = path.to_str().unwrap();
        let refused = |argument: &str| format!("{:#}", approvals_of(argument).unwrap_err());
        assert!(refused("ann:0a").starts_with("`ann:0a` is neither an approval"));
        for text in ["", "\n", "ann:0a\n"] {
            std::fs::write(path, text).unwrap();
            assert!(refused(path).contains("approvals contains"), "{}", refused(path));
        }
    }
}
