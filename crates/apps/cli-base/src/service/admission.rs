//! Creates admission orders, and submits them with their approvals.

use std::time::Duration;

use anyhow::{Context as _, bail};
use time::OffsetDateTime;
use twinkeep_client::{Client, v1};
use twinkeep_core::admission::{AdmissionOrder, Approval};
use twinkeep_core::id::{ClusterId, Incarnation};
use twinkeep_core::name::ZoneName;
use twinkeep_core::topology::NodeRole;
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
