//! `twinkeep cluster root-key`.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_cli_base::service::status::from_leader;
use twinkeep_cli_base::ui::output::{Show, columns, time};
use twinkeep_cli_base::view::rewrap::Rewrap;
use twinkeep_client::{Client, Error, v1};

use super::exposure::Exposure;
use crate::context::Context;

/// Shows the root key, or else what a compromise affects.
pub async fn show_root_key(
    context: &impl Context,
    client: &Client,
    exposure: bool,
) -> anyhow::Result<()> {
    let root = latest(context, client).await?;
    match exposure {
        true => context.show(&Exposure::read(client, false).await?),
        false => context.show(&RootKey::from(root)),
    }
}

/// Describes the root key as of the leader's state, if there is a leader.
pub(super) async fn latest(
    context: &dyn Context,
    client: &Client,
) -> Result<v1::DescribeRootResponse, Error> {
    let status = from_leader(client, context.is_pinned()).await?;
    client.require_state_index(status.applied_index);
    client.describe_root(v1::DescribeRootRequest::default()).await
}

#[derive(Serialize)]
struct RootKey {
    label: String,
    epoch: u32,
    created: String,
    approvals_min: u32,
    operators: Vec<Operator>,
    seals: Vec<String>,
    shares: u32,
    share_threshold: u32,
    hsm_object: Option<String>,
    rewrap: Option<Rewrap>,
    staged: Option<Staged>,
    rotations: Vec<Rotation>,
}

#[derive(Serialize)]
struct Operator {
    name: String,
    public_key: String,
}

#[derive(Serialize)]
struct Staged {
    label: String,
    order_number: u64,
    starter: String,
    approved_by: Vec<String>,
    expires: String,
    held_by_this_node: bool,
}

#[derive(Serialize)]
struct Rotation {
    label: String,
    index: u64,
    switched: String,
    order_number: u64,
    approved_by: Vec<String>,
    confirmed_by: Vec<String>,
}

impl From<v1::DescribeRootResponse> for RootKey {
    fn from(root: v1::DescribeRootResponse) -> Self {
        let operator = |v1::RootOperator { name, public_key }| Operator { name, public_key };
        let staged = |staged: v1::StagedRoot| Staged {
            label: staged.root_key.unwrap_or_default().label,
            order_number: staged.order_number,
            starter: staged.starter,
            approved_by: staged.approvals.into_iter().map(|approval| approval.operator).collect(),
            expires: time(staged.expires_unix_ms),
            held_by_this_node: !staged.handout.is_empty(),
        };
        let rotation = |rotation: v1::RootRotation| Rotation {
            label: rotation.label,
            index: rotation.index,
            switched: time(rotation.switched_unix_ms),
            order_number: rotation.order_number,
            approved_by: rotation.approved_by,
            confirmed_by: rotation.confirmed_by,
        };
        let key = root.root_key.unwrap_or_default();
        Self {
            label: key.label,
            epoch: key.epoch,
            created: time(root.created_unix_ms),
            approvals_min: root.approvals_min,
            operators: root.operators.into_iter().map(operator).collect(),
            seals: root.seals,
            shares: root.shares,
            share_threshold: root.share_threshold,
            hsm_object: Some(root.hsm_object_id).filter(|id| !id.is_empty()),
            rewrap: root.rewrap.map(Rewrap::from),
            staged: root.staged.map(staged),
            rotations: root.rotations.into_iter().map(rotation).collect(),
        }
    }
}

impl Show for RootKey {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "root key     {}, since {}", self.label, self.created)?;
        for seal in &self.seals {
            match (seal.as_str(), &self.hsm_object) {
                ("shamir", _) => writeln!(
                    out,
                    "seal         {} of {} shares",
                    self.share_threshold, self.shares
                )?,
                ("hsm", Some(object)) => writeln!(out, "seal         HSM object {object}")?,
                (other, _) => writeln!(out, "seal         {other}")?,
            }
        }
        writeln!(out, "approvals    {} of {} operators", self.approvals_min, self.operators.len())?;
        match &self.rewrap {
            Some(rewrap) => writeln!(out, "rotation     re-wrapping: {rewrap}")?,
            None if self.rotations.is_empty() => {}
            None => writeln!(out, "rotation     complete")?,
        }
        if let Some(Staged { label, order_number, starter, expires, .. }) = &self.staged {
            writeln!(
                out,
                "staged       {label}: order {order_number} by {starter}, until {expires}"
            )?;
        }
        let row = |one: &Operator| [one.name.clone(), one.public_key.clone()];
        writeln!(out)?;
        columns(
            out,
            ["OPERATOR", "PUBLIC KEY"],
            &self.operators.iter().map(row).collect::<Vec<_>>(),
        )?;
        if self.rotations.is_empty() {
            return Ok(());
        }
        let row = |one: &Rotation| {
            let (approved, confirmed) = (one.approved_by.join(", "), one.confirmed_by.join(", "));
            [one.label.clone(), one.switched.clone(), one.index.to_string(), approved, confirmed]
        };
        writeln!(out)?;
        let head = ["ROOT KEY", "SWITCHED", "INDEX", "APPROVED BY", "CONFIRMED BY"];
        columns(out, head, &self.rotations.iter().map(row).collect::<Vec<_>>())
    }
}
