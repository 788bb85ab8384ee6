//! Changing network records. A form with a `name` in its query edits; without one it creates.

use twinkeep_client::v1::{self, ErrorReason};

use super::data_zones;
use crate::input::Input;
use crate::pages::directory::Directory;
use crate::problem::{Problem, Result};
use crate::request::{Reply, Request, done, revoked};
use crate::view::{Action, Choice, Field, Form, Kind};

const LIST: &str = "networks";

fn form(title: &str, summary: &str) -> Form {
    Form::new(title, summary, &Action::link(t!("networks"), LIST))
}

fn name_field(name: &'static str) -> Field {
    Field::text(name, t!("name")).required().reasons(&[ErrorReason::AlreadyExists])
}

pub(crate) async fn vpc(r: &Request<'_>) -> Result<Reply> {
    let cidrs =
        Field::new(Kind::Area, "cidrs", t!("networks-cidrs")).hint(t!("networks-cidrs-hint"));
    let cidrs =
        cidrs.aliases(&["add_cidrs", "remove_cidrs"]).reasons(&[ErrorReason::NetworkConflict]);
    if !r.query.has("name") {
        let action = async {
            r.client
                .create_vpc(v1::CreateVpcRequest {
                    vpc: r.form.text("vpc"),
                    cidrs: r.form.list("cidrs"),
                    ..Default::default()
                })
                .await?;
            done(LIST, t!("networks-vpc-created"))
        };
        return form(t!("networks-vpc-create"), "")
            .with([name_field("vpc"), cidrs.required()])
            .run(r, action)
            .await;
    }
    let all = r.client.describe_network(Default::default()).await?.vpcs;
    let vpc = all
        .into_iter()
        .find(|one| one.name == r.query.raw("name"))
        .ok_or_else(|| Problem::not_found(t!("networks-vpc")))?;
    let action = async {
        let (add_cidrs, remove_cidrs) =
            Input::changes(r.form.list("cidrs"), &r.form.list("cidrs_before"));
        if add_cidrs.is_empty() && remove_cidrs.is_empty() {
            return done(LIST, t!("networks-unchanged"));
        }
        let saved = r
            .client
            .update_vpc(v1::UpdateVpcRequest {
                vpc: vpc.name.clone(),
                add_cidrs,
                remove_cidrs,
                ..Default::default()
            })
            .await?;
        revoked(
            r.query.next_page(LIST),
            t!("networks-vpc-saved"),
            saved.effective_everywhere,
            &saved.pending_in,
        )
    };
    let added = r.query.raw("add").parse::<ipnet::IpNet>().ok().map(|range| range.to_string());
    let summary = match &added {
        Some(range) => t!("networks-vpc-add-summary", name = vpc.name, range = range),
        None => t!("networks-vpc-edit-summary", name = vpc.name),
    };
    let mut proposed = vpc.cidrs.clone();
    proposed.extend(added.filter(|range| !vpc.cidrs.contains(range)));
    form(t!("networks-vpc-save"), &summary)
        .titled(t!("networks-vpc-edit"))
        .with([cidrs.value(vpc.cidrs.join("\n")).tracked().value(proposed.join("\n"))])
        .run(r, action)
        .await
}

pub(crate) async fn vswitch(r: &Request<'_>) -> Result<Reply> {
    let (vpcs, zones) =
        (r.client.describe_network(Default::default()).await?.vpcs, data_zones(r).await?);
    let fields = [
        name_field("vswitch"),
        Field::select(
            "vpc",
            t!("networks-vpc"),
            vpcs.iter().map(|vpc| {
                Choice::new(&vpc.name, format!("{} {}", vpc.name, vpc.cidrs.join(", ")))
            }),
        )
        .required(),
        Field::select("zone", t!("zone"), zones.iter().map(Choice::same)).required(),
        Field::text("cidr", t!("networks-cidr"))
            .hint(t!("networks-cidr-hint"))
            .required()
            .reasons(&[ErrorReason::NetworkConflict]),
    ];
    let action = async {
        let [vswitch, vpc, zone, cidr] =
            ["vswitch", "vpc", "zone", "cidr"].map(|field| r.form.text(field));
        r.client
            .create_vswitch(v1::CreateVswitchRequest {
                vswitch,
                vpc,
                zone,
                cidr,
                ..Default::default()
            })
            .await?;
        done(LIST, t!("networks-vswitch-created"))
    };
    form(t!("networks-vswitch-create"), "").with(fields).run(r, action).await
}

fn admission(directory: &Directory, allowed: Vec<String>, accepts: bool) -> [Field; 2] {
    [
        Field::new(Kind::Checks, "allowed", t!("networks-allowed"))
            .hint(if directory.0.is_empty() {
                t!("networks-allowed-none")
            } else {
                t!("networks-allowed-hint")
            })
            .choices(directory.choices())
            .values(allowed)
            .tracked(),
        Field::check("accepts", t!("networks-accepts"), accepts).tracked(),
    ]
}

pub(crate) async fn service(r: &Request<'_>) -> Result<Reply> {
    let mut directory = Directory::load(r).await?;
    if !r.query.has("name") {
        directory.0.retain(|one| one.r#type() == v1::InstanceType::External);
        return create_service(r, &directory).await;
    }
    let all = r.client.describe_network(Default::default()).await?.endpoint_services;
    let service = all
        .into_iter()
        .find(|one| one.name == r.query.raw("name"))
        .ok_or_else(|| Problem::not_found(t!("networks-noun-service")))?;
    directory.0.retain(|one| {
        one.r#type() == v1::InstanceType::External
            || service.allowed_instances.contains(&one.instance_id)
    });
    let form = form(t!("networks-service-save"), &service.name)
        .titled(t!("networks-service-edit"))
        .with(admission(&directory, service.allowed_instances, service.auto_accept));
    let action = async {
        let (allow_instances, disallow_instances) =
            Input::changes(r.form.all("allowed"), &r.form.list("allowed_before"));
        let (name, auto_accept) =
            (service.name, r.form.is_edited("accepts").then_some(r.form.has("accepts")));
        if auto_accept.is_none() && allow_instances.is_empty() && disallow_instances.is_empty() {
            return done(LIST, t!("networks-unchanged"));
        }
        r.client
            .update_endpoint_service(v1::UpdateEndpointServiceRequest {
                name,
                allow_instances,
                disallow_instances,
                auto_accept,
                ..Default::default()
            })
            .await?;
        done(LIST, t!("networks-service-saved"))
    };
    form.run(r, action).await
}

async fn create_service(r: &Request<'_>, directory: &Directory) -> Result<Reply> {
    let sites = [
        ("zone1", "endpoint1", [t!("networks-zone1"), t!("networks-endpoint1")]),
        ("zone2", "endpoint2", [t!("networks-zone2"), t!("networks-endpoint2")]),
    ];
    let zones = data_zones(r).await?;
    let mut form = form(t!("networks-service-create"), t!("networks-service-summary"))
        .with([name_field("name")]);
    for (index, (zone, endpoint, labels)) in sites.into_iter().enumerate() {
        form = form.with([
            Field::select(zone, labels[0], zones.iter().map(Choice::same))
                .values(zones.get(index).cloned())
                .required(),
            Field::text(endpoint, labels[1]).hint(t!("networks-endpoint-hint")).required(),
        ]);
    }
    let action = async {
        let request = v1::CreateEndpointServiceRequest {
            name: r.form.text("name"),
            endpoints: sites
                .map(|(zone, endpoint, _)| v1::ZoneEndpoint {
                    zone: r.form.text(zone),
                    endpoint: r.form.text(endpoint),
                })
                .into(),
            allowed_instances: r.form.all("allowed"),
            auto_accept: r.form.has("accepts"),
            ..Default::default()
        };
        r.client.create_endpoint_service(request).await?;
        done(LIST, t!("networks-service-created"))
    };
    form.with(admission(directory, Vec::new(), true)).run(r, action).await
}

pub(crate) async fn delete(r: &Request<'_>) -> Result<Reply> {
    let name = r.query.text("name");
    let confirmed = |title| form(title, t!("networks-delete-summary")).confirm(r.query.raw("name"));
    match r.query.raw("kind") {
        "vpc" => confirmed(t!("networks-vpc-delete")).run(r, async {
            r.client.delete_vpc(v1::DeleteVpcRequest { vpc: name, ..Default::default() }).await?;
            done(LIST, t!("networks-vpc-deleted"))
        }),
        "vswitch" => confirmed(t!("networks-vswitch-delete")).run(r, async {
            let deleted = r
                .client
                .delete_vswitch(v1::DeleteVswitchRequest { vswitch: name, ..Default::default() })
                .await?;
            revoked(
                LIST,
                t!("networks-vswitch-deleted"),
                deleted.effective_everywhere,
                &deleted.pending_in,
            )
        }),
        "service" => confirmed(t!("networks-service-delete")).run(r, async {
            r.client
                .delete_endpoint_service(v1::DeleteEndpointServiceRequest {
                    name,
                    ..Default::default()
                })
                .await?;
            done(LIST, t!("networks-service-deleted"))
        }),
        _ => return Err(Problem::no_page()),
    }
    .await
}
