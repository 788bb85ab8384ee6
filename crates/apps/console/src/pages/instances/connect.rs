//! Connecting an instance to its HSM or key manager.

use std::time::Duration;

use twinkeep_client::v1::{self, InstanceType};

use super::errors::refusal;
use super::{external, hsm, load};
use crate::pages::NODE_TIME_MAX;
use crate::problem::Result;
use crate::request::{Reply, Request, done, revoked};
use crate::view::Form;

/// Probing an HSM generates a key of every type.
pub(super) const CONNECT_TIME_MAX: Duration = Duration::from_secs(180);

/// Nodes start their HSM agents or test their proxy only after a connection is stored.
const START_TIME_MAX: Duration = Duration::from_secs(20);
const START_POLL: Duration = Duration::from_millis(300);

/// Waits until the nodes use a new connection, so that the next page does not show it as failed.
pub(super) async fn until_started(r: &Request<'_>, instance: &v1::Instance) {
    let instance_id = instance.instance_id.clone();
    let request = &v1::DescribeInstanceRequest { instance_id, ..Default::default() };
    let is_starting = |node: twinkeep_client::Client| async move {
        let seen = node.with_deadline(NODE_TIME_MAX).describe_instance(request.clone()).await?;
        Ok(seen.health.is_some_and(|health| health.healthy_nodes < health.ready_nodes))
    };
    let deadline = tokio::time::Instant::now() + START_TIME_MAX;
    while tokio::time::Instant::now() < deadline {
        let nodes = r.client.at_every_node(is_starting).await.unwrap_or_default();
        if !nodes.iter().any(|(_, result)| matches!(result, Ok(true))) {
            return;
        }
        tokio::time::sleep(START_POLL).await;
    }
}

pub(crate) async fn assign(r: &Request<'_>) -> Result<Reply> {
    let (instance, back) = load(r).await?;
    let fields = hsm::assignment_fields(r, &instance).await?;
    let action = async {
        let v1::ConnectHsmRequest { instance_id, zones, user, .. } =
            hsm::request(r, &instance).await?;
        let withdraw = zones.is_empty();
        let user = if withdraw { String::new() } else { user };
        let request =
            v1::AssignHsmRequest { instance_id, zones, user, withdraw, ..Default::default() };
        r.client.assign_hsm(request).await?;
        done(&back.href, if withdraw { t!("hsm-withdrawn") } else { t!("hsm-assigned") })
    };
    let summary = t!("hsm-assign-summary");
    Form::new(t!("hsm-assign-title"), summary, &back).with(fields).run(r, action).await
}

pub(crate) async fn reconnect(r: &Request<'_>) -> Result<Reply> {
    let (instance, back) = load(r).await?;
    let is_hardware = instance.r#type() == InstanceType::Hardware;
    let fields = if is_hardware {
        hsm::fields(r, &instance).await?
    } else {
        external::fields(r, &instance).await?
    };
    let action = async {
        let (client, message) =
            (r.client.with_deadline(CONNECT_TIME_MAX), t!("instances-connected"));
        if is_hardware {
            client.connect_hsm(hsm::request(r, &instance).await?).await.map_err(refusal)?;
            until_started(r, &instance).await;
            return done(&back.href, message);
        }
        let request = external::request(r, &instance).await?;
        let changed = client.connect_external(request).await.map_err(refusal)?;
        until_started(r, &instance).await;
        revoked(&back.href, message, changed.effective_everywhere, &changed.pending_in)
    };
    Form::new(t!("instances-connect"), t!("instances-connect-summary"), &back)
        .with(fields)
        .run(r, action)
        .await
}

pub(crate) async fn disconnect(r: &Request<'_>) -> Result<Reply> {
    let (instance, back) = load(r).await?;
    let action = async {
        let (instance_id, message) = (instance.instance_id.clone(), t!("instances-disconnected"));
        if instance.r#type() == InstanceType::Hardware {
            let ended = r
                .client
                .disconnect_hsm(v1::DisconnectHsmRequest { instance_id, ..Default::default() })
                .await?;
            return revoked(&back.href, message, ended.effective_everywhere, &ended.pending_in);
        }
        let ended = r
            .client
            .disconnect_external(v1::DisconnectExternalRequest {
                instance_id,
                ..Default::default()
            })
            .await?;
        revoked(&back.href, message, ended.effective_everywhere, &ended.pending_in)
    };
    let warning = t!("instances-disconnect-summary");
    Form::new(t!("instances-disconnect"), warning, &back)
        .confirm(&instance.name)
        .run(r, action)
        .await
}
