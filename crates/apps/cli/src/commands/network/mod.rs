//! `twinkeep network …`.

mod endpoint_service;

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, v1};

use crate::context::Context;
use crate::ui::effect::{Effect, durable};
use crate::ui::names::Named as _;
use crate::ui::output::{Show, columns, plain, said, show};

/// Record the region, VPCs and vSwitches that instances are enabled in.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Network {
    /// Show the cluster's region, or name it.
    Region {
        /// The new name.
        name: Option<String>,
    },
    /// Manage VPCs: named sets of CIDRs.
    #[command(subcommand)]
    Vpc(Vpc),
    /// Manage vSwitches: CIDRs in one VPC and zone.
    #[command(subcommand)]
    Vswitch(Vswitch),
    /// Manage endpoint services: a key manager's proxy with a private endpoint in each zone.
    #[command(subcommand)]
    EndpointService(endpoint_service::Command),
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Vpc {
    /// Create a VPC. It may not overlap another.
    Create(Ranges),
    /// List the VPCs, including those that nodes name.
    List,
    /// Add CIDRs to a VPC. Its instances then accept calls from them.
    AddCidr(Ranges),
    /// Remove CIDRs from a VPC. The vSwitches of nodes stay part of it.
    RemoveCidr(Ranges),
    /// Delete a VPC that has no vSwitches and no instances.
    Delete {
        /// The VPC's name.
        vpc: String,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Ranges {
    /// The VPC's name.
    vpc: String,
    /// An IPv4 or IPv6 range, such as 10.1.0.0/16. Repeat it for several.
    #[arg(long = "cidr", value_name = "CIDR", required = true)]
    cidrs: Vec<String>,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Vswitch {
    /// Create a vSwitch.
    Create {
        /// Its name.
        vswitch: String,
        /// Its VPC.
        #[arg(long)]
        vpc: String,
        /// Its zone.
        #[arg(long)]
        zone: String,
        /// A range inside one of the VPC's CIDRs.
        #[arg(long)]
        cidr: String,
    },
    /// List the vSwitches with their free addresses.
    List,
    /// Delete a vSwitch that no node or instance uses.
    Delete {
        /// The vSwitch's name.
        vswitch: String,
    },
}

impl Network {
    /// Runs the command.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let (client, format) = (context.client()?, context.format());
        macro_rules! change {
            (
                $call:ident, $request:ident { $($fields:tt)* },
                $message:literal $(, $revokes:ident)?
            ) => {{
                let message = format!($message);
                let response =
                    client.$call(v1::$request { $($fields)*, ..Default::default() }).await?;
                let effect = None$(.or(Some(Effect::$revokes(
                    response.effective_everywhere,
                    response.pending_in,
                ))))?;
                show(format, &Changed {
                    message,
                    effect,
                    durability: v1::Durability::name(response.durability),
                })
            }};
        }
        match self {
            Self::EndpointService(command) => command.run(&client, format).await,
            Self::Region { name: None } => said(format, describe(&client).await?.region),
            Self::Region { name: Some(region) } => {
                change!(set_region, SetRegionRequest { region }, "the region is {region}")
            }
            Self::Vpc(Vpc::List) => show(format, &Vpcs::of(describe(&client).await?)),
            Self::Vpc(Vpc::Create(Ranges { vpc, cidrs })) => {
                change!(create_vpc, CreateVpcRequest { vpc, cidrs }, "created VPC {vpc}")
            }
            Self::Vpc(Vpc::AddCidr(Ranges { vpc, cidrs })) => {
                change!(update_vpc, UpdateVpcRequest { vpc, add_cidrs: cidrs }, "updated VPC {vpc}")
            }
            Self::Vpc(Vpc::RemoveCidr(Ranges { vpc, cidrs })) => {
                change!(
                    update_vpc,
                    UpdateVpcRequest { vpc, remove_cidrs: cidrs },
                    "updated VPC {vpc}",
                    of
                )
            }
            Self::Vpc(Vpc::Delete { vpc }) => {
                change!(delete_vpc, DeleteVpcRequest { vpc }, "deleted VPC {vpc}")
            }
            Self::Vswitch(Vswitch::List) => show(format, &Vswitches::of(describe(&client).await?)),
            Self::Vswitch(Vswitch::Create { vswitch, vpc, zone, cidr }) => {
                change!(
                    create_vswitch,
                    CreateVswitchRequest { vswitch, vpc, zone, cidr },
                    "created vSwitch {vswitch}"
                )
            }
            Self::Vswitch(Vswitch::Delete { vswitch }) => change!(
                delete_vswitch,
                DeleteVswitchRequest { vswitch },
                "deleted vSwitch {vswitch}",
                of
            ),
        }
    }
}

async fn describe(client: &Client) -> anyhow::Result<v1::DescribeNetworkResponse> {
    Ok(client.describe_network(v1::DescribeNetworkRequest::default()).await?)
}

#[derive(Debug, Serialize)]
struct Changed {
    message: String,
    #[serde(skip_serializing_if = "Option::is_none", flatten)]
    effect: Option<Effect>,
    durability: &'static str,
}

impl Show for Changed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", plain(&self.message))?;
        self.effect.iter().try_for_each(|effect| effect.table(out))?;
        durable(out, Some(self.durability))
    }
}

#[derive(Debug, Serialize)]
struct Vpcs {
    region: String,
    vpcs: Vec<VpcView>,
}

#[derive(Debug, Serialize)]
struct VpcView {
    name: String,
    cidrs: Vec<String>,
    vswitches: Vec<String>,
    instances: u32,
}

impl Vpcs {
    fn of(network: v1::DescribeNetworkResponse) -> Self {
        let view = |v1::Vpc { name, cidrs, vswitches, instances }| VpcView {
            name,
            cidrs,
            vswitches: vswitches.into_iter().map(|vswitch| vswitch.name).collect(),
            instances,
        };
        Self { region: network.region, vpcs: network.vpcs.into_iter().map(view).collect() }
    }
}

impl Show for Vpcs {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |vpc: &VpcView| {
            [
                vpc.name.clone(),
                vpc.cidrs.join(","),
                vpc.vswitches.join(","),
                vpc.instances.to_string(),
            ]
        };
        columns(
            out,
            ["VPC", "CIDRS", "VSWITCHES", "INSTANCES"],
            &self.vpcs.iter().map(row).collect::<Vec<_>>(),
        )
    }
}

#[derive(Debug, Serialize)]
struct Vswitches {
    vswitches: Vec<VswitchView>,
}

#[derive(Debug, Serialize)]
struct VswitchView {
    name: String,
    vpc: String,
    zone: String,
    cidr: String,
    free_addresses: u64,
}

impl Vswitches {
    fn of(network: v1::DescribeNetworkResponse) -> Self {
        let of_vpc = |vpc: v1::Vpc| {
            let view = move |v1::Vswitch { name, zone, cidr, free_addresses }| VswitchView {
                name,
                vpc: vpc.name.clone(),
                zone,
                cidr,
                free_addresses,
            };
            vpc.vswitches.into_iter().map(view)
        };
        Self { vswitches: network.vpcs.into_iter().flat_map(of_vpc).collect() }
    }
}

impl Show for Vswitches {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |one: &VswitchView| {
            [
                one.name.clone(),
                one.vpc.clone(),
                one.zone.clone(),
                one.cidr.clone(),
                one.free_addresses.to_string(),
            ]
        };
        columns(
            out,
            ["VSWITCH", "VPC", "ZONE", "CIDR", "FREE ADDRESSES"],
            &self.vswitches.iter().map(row).collect::<Vec<_>>(),
        )
    }
}
