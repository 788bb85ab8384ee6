//! Enabling an instance in a VPC, and moving it to another.

use twinkeep_client::v1::{self, ErrorReason, InstanceState, InstanceType};

use super::connect::{CONNECT_TIME_MAX, until_started};
use super::errors::refusal;
use super::{awaits_enable, describe, external, href, hsm};
use crate::pages::networks::{self, data_zones};
use crate::problem::{Problem, Result};
use crate::request::{Reply, Request, revoked};
use crate::view::{Action, Choice, Field, Form, shortened};

/// The fields of each zone: its name and its vSwitch.
const SITES: [(&str, &str); 2] = [("zone1", "vswitch1"), ("zone2", "vswitch2")];

/// Returns the network fields, with the instance's `present` vSwitches selected.
async fn placement(
    r: &Request<'_>,
    instance: &v1::Instance,
    zones: &[String],
    present: &[v1::InstanceZone],
) -> Result<Vec<Field>> {
    let mut vpcs = r.client.describe_network(Default::default()).await?.vpcs;
    // The default is the VPC that the user is in.
    let source = r.identity.source_address.parse::<std::net::IpAddr>().ok();
    vpcs.sort_by_key(|vpc| {
        let has_user = source.is_some_and(|address| networks::contains(vpc, address));
        (vpc.vswitches.len() < zones.len().min(SITES.len()), !has_user)
    });
    let needed: u32 = if instance.r#type() == InstanceType::Hardware { 4 } else { 1 };
    let choices = vpcs.iter().map(|vpc| {
        let ranges: Vec<_> = networks::ranges(vpc).collect();
        // A VPC's own CIDRs contain its vSwitches. The nodes' VPC starts without any.
        let ranges = if vpc.cidrs.is_empty() { ranges.join(", ") } else { vpc.cidrs.join(", ") };
        Choice::new(&vpc.name, shortened(&format!("{} · {ranges}", vpc.name)))
    });
    let mut fields = vec![
        Field::heading(t!("instances-network")),
        Field::select("vpc", t!("networks-vpc"), choices)
            .value(&instance.vpc)
            .hint(t!("instances-vpc-hint", count = needed))
            .reasons(&[ErrorReason::NetworkConflict, ErrorReason::AddressesExhausted])
            .required(),
    ];
    let labels = [
        (t!("networks-zone1"), t!("instances-vswitch1")),
        (t!("networks-zone2"), t!("instances-vswitch2")),
    ];
    for (((zone, vswitch), labels), name) in SITES.into_iter().zip(labels).zip(zones) {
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
        let selected = present.iter().find(|one| one.zone == *name);
        fields.extend([
            Field::select(zone, labels.0, zones.iter().map(Choice::same)).value(name).required(),
            Field::select(vswitch, labels.1, choices)
                .values(selected.map(|one| one.vswitch.clone()))
                .aliases(&["vswitches"])
                .required(),
        ]);
    }
    Ok(fields)
}

pub(crate) async fn show(r: &Request<'_>) -> Result<Reply> {
    let v1::DescribeInstanceResponse { instance, zones: present, .. } = describe(r).await?;
    let (instance, zones) = (&instance.unwrap_or_default(), data_zones(r).await?);
    let back = Action::link(&instance.name, href("view", instance));
    let is_move = !awaits_enable(instance) && !instance.vpc.is_empty();
    let (form, message) = if is_move {
        let summary = t!("instances-move-summary", vpc = instance.vpc);
        (Form::new(t!("instances-move-title"), summary, &back), t!("instances-moved"))
    } else {
        let summary = t!("instances-enable-summary");
        (Form::new(t!("instances-enable"), summary, &back), t!("instances-enabled"))
    };
    let mut form = form.with(placement(r, instance, &zones, &present).await?);
    let connects =
        |kind| instance.r#type() == kind && instance.status() != v1::InstanceStatus::Connected;
    let needs_proxy = connects(InstanceType::External) && !is_move;
    if connects(InstanceType::Hardware) {
        form = form.with(hsm::fields(r, instance).await?);
    } else if needs_proxy {
        form = form.with(external::fields(r, instance).await?);
    }
    if is_move || instance.state() == InstanceState::Enabled {
        // Callers outside the new VPC lose access.
        form = form.confirm(&instance.name);
    }
    let action = async {
        let proxy = if needs_proxy { Some(external::request(r, instance).await?) } else { None };
        let request = request(r, instance, zones.len()).await?;
        // An instance that was never enabled has no zones.
        let is_placed = request.vpc == instance.vpc
            && !present.is_empty()
            && present.iter().all(|zone| request.vswitches.contains(&zone.vswitch));
        let client = r.client.with_deadline(CONNECT_TIME_MAX);
        let (mut is_everywhere, mut pending) = (true, Vec::new());
        // An approval works once, so the attempt that connects the proxy must not place again.
        if !(needs_proxy && is_placed) {
            let enabled = client.enable_instance(request).await.map_err(refusal)?;
            (is_everywhere, pending) = (enabled.effective_everywhere, enabled.pending_in);
        }
        if let Some(proxy) = proxy {
            client.connect_external(proxy).await.map_err(|error| second_step(refusal(error)))?;
        }
        until_started(r, instance).await;
        revoked(&back.href, message, is_everywhere, &pending)
    };
    form.run(r, action).await
}

async fn request(
    r: &Request<'_>,
    instance: &v1::Instance,
    zone_count: usize,
) -> Result<v1::EnableInstanceRequest> {
    let zones = SITES.map(|(zone, _)| r.form.text(zone));
    if zones[0] == zones[1] {
        return Err(Problem::field("zone2", t!("instances-same-zone")));
    }
    let hsm = hsm::request(r, instance).await?;
    let sites = hsm.zones.into_iter().filter(|site| zones.contains(&site.zone));
    Ok(v1::EnableInstanceRequest {
        instance_id: instance.instance_id.clone(),
        vpc: r.form.text("vpc"),
        vswitches: SITES.iter().take(zone_count).map(|(_, vswitch)| r.form.text(vswitch)).collect(),
        zones: sites
            .map(|site| v1::InstanceHsmZone { zone: site.zone, endpoints: site.endpoints })
            .collect(),
        user: hsm.user,
        password: hsm.password,
        security_domain_pem: hsm.security_domain_pem,
        // Either the user has confirmed a move, or an attempt has placed the instance without
        // connecting its proxy.
        allow_move: !instance.vpc.is_empty(),
        ..Default::default()
    })
}

/// Explains why a form that was just approved asks for another approval.
fn second_step(problem: Problem) -> Problem {
    if problem.reason != Some(ErrorReason::ApprovalRequired) {
        return problem;
    }
    Problem { message: t!("instances-second-approval", next = problem.message), ..problem }
}
