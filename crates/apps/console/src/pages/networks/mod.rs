//! VPCs, vSwitches and endpoint services.

pub(super) mod edit;

use std::collections::BTreeSet;

use twinkeep_client::{Client, v1};
use twinkeep_core::access::Permission as P;

use super::directory::Directory;
use crate::problem::Result;
use crate::request::{On, Reply, Request};
use crate::view::{Block, Card, Cell, Page, number, row, url};

async fn topology(client: &Client) -> Result<v1::WatchTopologyResponse> {
    Ok(client.watch_topology(Default::default()).await?.next().await?.unwrap_or_default())
}

pub(super) async fn data_nodes(r: &Request<'_>) -> Result<Vec<v1::Endpoint>> {
    Ok(topology(r.client).await?.endpoints)
}

/// Returns the data nodes as the leader sees them. Only the leader knows which are reachable.
pub(super) async fn data_nodes_of_leader(r: &Request<'_>) -> Option<Vec<v1::Endpoint>> {
    let known = topology(r.client).await.ok()?;
    let leader = known.endpoints.iter().find(|node| node.node_id == known.leader_node_id)?;
    Some(topology(&r.client.at(&leader.address)?).await.ok()?.endpoints)
}

pub(super) async fn data_zones(r: &Request<'_>) -> Result<Vec<String>> {
    let zones: BTreeSet<_> = data_nodes(r).await?.into_iter().map(|node| node.zone).collect();
    Ok(zones.into_iter().collect())
}

/// Returns the CIDRs of a VPC and of its vSwitches.
pub(super) fn ranges(vpc: &v1::Vpc) -> impl Iterator<Item = &str> {
    vpc.cidrs.iter().chain(vpc.vswitches.iter().map(|one| &one.cidr)).map(String::as_str)
}

pub(super) fn contains(vpc: &v1::Vpc, address: std::net::IpAddr) -> bool {
    ranges(vpc).any(|cidr| cidr.parse::<ipnet::IpNet>().is_ok_and(|range| range.contains(&address)))
}

pub(super) async fn list(r: &Request<'_>) -> Result<Reply> {
    r.require(P::DescribeNetwork, On::Cluster)?;
    let (network, directory) =
        (r.client.describe_network(Default::default()).await?, Directory::load(r).await?);
    let open = |label, kind: &str, name: &str, permission| {
        r.action(
            label,
            url(&format!("networks/{kind}"), &[("name", name)]),
            permission,
            On::Cluster,
        )
    };
    let delete = |kind, name: &str, permission| {
        r.action(
            t!("delete"),
            url("networks/delete", &[("kind", kind), ("name", name)]),
            permission,
            On::Cluster,
        )
        .danger()
    };
    let vpcs = network.vpcs.iter().map(|vpc| {
        let actions = vec![
            open(t!("edit"), "vpc", &vpc.name, P::UpdateVpc),
            delete("vpc", &vpc.name, P::DeleteVpc),
        ];
        row![
            Cell::name(&vpc.name, "", ""),
            Cell::Chips(vpc.cidrs.clone()),
            vpc.vswitches.len().to_string(),
            vpc.instances.to_string(),
            Cell::Actions(actions)
        ]
    });
    let vswitches = network.vpcs.iter().flat_map(|vpc| {
        vpc.vswitches.iter().map(|one| {
            row![
                Cell::name(&one.name, "", ""),
                &vpc.name,
                &one.zone,
                &one.cidr,
                number(one.free_addresses),
                Cell::Actions(vec![delete("vswitch", &one.name, P::DeleteVswitch)])
            ]
        })
    });
    let names =
        |ids: &[String]| Cell::Chips(ids.iter().map(|id| directory.name(id).to_owned()).collect());
    let services = network.endpoint_services.iter().map(|one| {
        let endpoints = one.endpoints.iter().map(|at| format!("{}: {}", at.zone, at.endpoint));
        let actions = vec![
            open(t!("edit"), "service", &one.name, P::UpdateEndpointService),
            delete("service", &one.name, P::DeleteEndpointService),
        ];
        row![
            Cell::name(&one.name, "", ""),
            Cell::Chips(endpoints.collect()),
            names(&one.allowed_instances),
            names(&one.connected_instances),
            Cell::Actions(actions)
        ]
    });
    let services = Block::table(
        &[
            t!("networks-service"),
            t!("networks-endpoints"),
            t!("networks-allowed"),
            t!("networks-connected"),
            t!("actions"),
        ],
        services,
    );
    let mut page = Page::new(t!("networks"), t!("networks-summary"));
    page.cards = vec![
        Card::new(
            t!("networks-vpcs"),
            [Block::table(
                &[
                    t!("networks-vpc"),
                    t!("networks-cidrs"),
                    t!("networks-vswitches"),
                    t!("networks-instances"),
                    t!("actions"),
                ],
                vpcs,
            )],
        )
        .with([open(t!("networks-vpc-create"), "vpc", "", P::CreateVpc)]),
        Card::new(
            t!("networks-vswitches"),
            [Block::table(
                &[
                    t!("networks-vswitch"),
                    t!("networks-vpc"),
                    t!("zone"),
                    t!("networks-cidr"),
                    t!("networks-free"),
                    t!("actions"),
                ],
                vswitches,
            )],
        )
        .with([open(t!("networks-vswitch-create"), "vswitch", "", P::CreateVswitch)]),
        Card::new(
            t!("networks-services"),
            [services.or_empty(t!("networks-no-services"), t!("networks-no-services-next"))],
        )
        .with([open(
            t!("networks-service-create"),
            "service",
            "",
            P::CreateEndpointService,
        )]),
    ];
    Ok(page.into())
}
