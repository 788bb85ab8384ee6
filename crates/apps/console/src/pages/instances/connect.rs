//! Enabling an instance, and connecting it to its HSM or key manager.

use std::time::Duration;

use twinkeep_client::v1::{self, ErrorReason, InstanceType};

use super::errors::refusal;
use super::{external, hsm, load};
use crate::pages::NODE_TIME_MAX;
use crate::pages::networks::{self, data_zones};
use crate::problem::{Problem, Result};
use crate::request::{Reply, Request, done, revoked};
use crate::view::{Choice, Field, Form};

/// Probing an HSM generates a key of every type.
pub(super) const CONNECT_TIME_MAX: Duration = Duration::from_secs(180);

/// Nodes start their HSM agents or test their proxy only after a connection is stored.
const START_TIME_MAX: Duration = Duration::from_secs(20);
const START_POLL: Duration = Duration::from_millis(300);

/// The fields of each zone: its name and its vSwitch.
const SITES: [(&str, &str); 2] = [("zone1", "vswitch1"), ("zone2", "vswitch2")];

/// Waits until the nodes use a new connection, so that the next page does not show it as failed.
async fn until_started(r: &Request<'_>, instance: &v1::Instance) {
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

async fn placement(
    r: &Request<'_>,
    instance: &v1::Instance,
    zones: &[String],
) -> Result<Vec<Field>> {
    let mut vpcs = r.client.describe_network(Default::default()).await?.vpcs;
    // The default is the VPC that the user is in.
    let source = r.identity.source_address.parse::<std::net::IpAddr>().ok();
    vpcs.sort_by_key(|vpc| {
        let has_user = source.is_some_and(|address| networks::contains(vpc, address));
        (vpc.vswitches.len() < zones.len().min(SITES.len()), !has_user)
    });
    let needed: u32 = if instance.r#type() == InstanceType::Hardware { 4 } else { 1 };
    let vpc =
        Field::select("vpc", t!("networks-vpc"), vpcs.iter().map(|vpc| Choice::same(&vpc.name)))
            .value(&instance.vpc)
            .required();
    let vpc = vpc.hint(t!("instances-vpc-hint", count = needed));
    let mut fields = vec![
        Field::heading(t!("instances-network")),
        vpc.reasons(&[ErrorReason::NetworkConflict, ErrorReason::AddressesExhausted]),
    ];
    let labels = [
        (t!("networks-zone1"), t!("instances-vswitch1")),
        (t!("networks-zone2"), t!("instances-vswitch2")),
    ];
    for (index, (zone, vswitch)) in SITES.into_iter().take(zones.len()).enumerate() {
        let choices = vpcs.iter().flat_map(|vpc| {
            vpc.vswitches.iter().map(|one| {
                let label = t!(
                    "instances-vswitch-choice",
                    name = one.name,
                    cidr = one.cidr,
                    count = one.free_addresses
                );
                Choice::new(&one.name, label).when(&[("vpc", &vpc.name), (zone, &one.zone)])
            })
        });
        fields.push(
            Field::select(zone, labels[index].0, zones.iter().map(Choice::same))
                .values(zones.get(index).cloned())
                .required(),
        );
        fields.push(
            Field::select(vswitch, labels[index].1, choices).aliases(&["vswitches"]).required(),
        );
    }
    Ok(fields)
}

pub(crate) async fn enable(r: &Request<'_>) -> Result<Reply> {
    let (instance, back) = load(r).await?;
    let (summary, zones) = (t!("instances-enable-summary"), data_zones(r).await?);
    let used = &SITES[..zones.len().min(SITES.len())];
    let mut form = Form::new(t!("instances-enable"), summary, &back)
        .with(placement(r, &instance, &zones).await?);
    let connects =
        |kind| instance.r#type() == kind && instance.status() != v1::InstanceStatus::Connected;
    if connects(InstanceType::Hardware) {
        form = form.with(hsm::fields(r, &instance).await?);
    } else if connects(InstanceType::External) {
        form = form.with(external::fields(r, &instance).await?);
    }
    if instance.state() == v1::InstanceState::Enabled {
        // Callers outside the VPC lose access.
        form = form.confirm(&instance.name);
    }
    let action = async {
        let zones = SITES.map(|(zone, ..)| r.form.text(zone));
        if zones[0] == zones[1] {
            return Err(Problem::field("zone2", t!("instances-same-zone")));
        }
        let proxy = match connects(InstanceType::External) {
            true => Some(external::request(r, &instance).await?),
            false => None,
        };
        let hsm = hsm::request(r, &instance).await?;
        let sites = hsm.zones.into_iter().filter(|site| zones.contains(&site.zone));
        let request = v1::EnableInstanceRequest {
            instance_id: instance.instance_id.clone(),
            vpc: r.form.text("vpc"),
            vswitches: used.iter().map(|(_, vswitch)| r.form.text(vswitch)).collect(),
            zones: sites
                .map(|site| v1::InstanceHsmZone { zone: site.zone, endpoints: site.endpoints })
                .collect(),
            user: hsm.user,
            password: hsm.password,
            security_domain_pem: hsm.security_domain_pem,
            // An attempt whose proxy test failed has placed the instance already.
            allow_move: instance.state() == v1::InstanceState::NotEnabled,
            ..Default::default()
        };
        let client = r.client.with_deadline(CONNECT_TIME_MAX);
        let enabled = client.enable_instance(request).await.map_err(refusal)?;
        if let Some(proxy) = proxy {
            client.connect_external(proxy).await.map_err(refusal)?;
        }
        until_started(r, &instance).await;
        revoked(
            &back.href,
            t!("instances-enabled"),
            enabled.effective_everywhere,
            &enabled.pending_in,
        )
    };
    form.run(r, action).await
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
