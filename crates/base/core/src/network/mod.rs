//! The region, VPCs and vSwitches.
//!
//! A caller's VPC is identified by its source address, so no two VPCs overlap. Those that nodes
//! name exist automatically.

mod edit;
mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

pub use self::edit::{NetworkEdit, NetworkRefusal};
pub use self::service::{EndpointService, ServiceEdit};
pub use crate::cidr::Cidr;
use crate::id::Revision;
use crate::name::{EndpointServiceName, RegionName, VpcName, VswitchName, ZoneName};
use crate::record::{NodeRecord, Record, impl_record};
use crate::state::{Fault, Read, Write};
use crate::topology::{Placement, Standing};

/// Most VPCs of a cluster.
pub const VPCS_MAX: usize = 256;
/// Most CIDRs of a VPC.
pub const CIDRS_MAX: usize = 32;
/// Most vSwitches of a cluster.
pub const VSWITCHES_MAX: usize = 1024;

/// An address range in one zone.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Vswitch {
    /// Its zone.
    #[n(0)]
    pub zone: ZoneName,
    /// Its range.
    #[n(1)]
    pub cidr: Cidr,
}

impl From<&Placement> for Vswitch {
    fn from(node: &Placement) -> Self {
        Self { zone: node.zone.clone(), cidr: Cidr(node.cidr.trunc()) }
    }
}

/// A named set of address ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Vpc {
    /// Its own ranges.
    #[n(0)]
    pub cidrs: Vec<Cidr>,
    /// Its vSwitches. Their ranges belong to it too.
    #[n(1)]
    pub vswitches: BTreeMap<VswitchName, Vswitch>,
}

impl Vpc {
    fn ranges(&self) -> impl Iterator<Item = Cidr> {
        self.cidrs.iter().copied().chain(self.vswitches.values().map(|vswitch| vswitch.cidr))
    }
}

/// The whole network. Row of the cluster table: `network`. It is stored before the first instance
/// is enabled.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Network {
    /// The region, once it is named.
    #[n(0)]
    pub region: Option<RegionName>,
    /// The VPCs.
    #[n(1)]
    pub vpcs: BTreeMap<VpcName, Vpc>,
    /// Counts the edits.
    #[n(2)]
    pub revision: Revision,
    /// The endpoint services.
    #[cbor(n(3), with = "crate::cbor::omit_default", has_nil)]
    pub endpoint_services: BTreeMap<EndpointServiceName, EndpointService>,
}

impl Network {
    /// The region of a cluster that has not named one.
    pub const DEFAULT_REGION: &str = "local";

    /// Reads the network, including what only the nodes' records name so far.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn current(state: &(impl Read + ?Sized)) -> Result<Self, Fault> {
        let empty = || Self {
            region: None,
            vpcs: BTreeMap::new(),
            revision: Revision::FIRST,
            endpoint_services: BTreeMap::new(),
        };
        let mut network = Self::load(state, &())?.unwrap_or_else(empty);
        for node in members(state)? {
            network.add_node(&node.placement);
        }
        Ok(network)
    }

    /// Stores the vSwitches of new nodes, if the network is stored at all.
    pub fn refresh(state: &mut dyn Write) -> Result<(), Fault> {
        if Self::load(state, &())?.is_some() {
            Self::current(state)?.store(state);
        }
        Ok(())
    }

    /// Returns the region's name.
    #[must_use]
    pub fn region(&self) -> &str {
        self.region.as_ref().map_or(Self::DEFAULT_REGION, RegionName::as_str)
    }

    pub(crate) fn vswitches(&self) -> impl Iterator<Item = (&VswitchName, &Vswitch)> {
        self.vpcs.values().flat_map(|vpc| &vpc.vswitches)
    }

    /// Finds a vSwitch and its VPC.
    #[must_use]
    pub fn vswitch(&self, name: &VswitchName) -> Option<(&VpcName, &Vswitch)> {
        self.vpcs.iter().find_map(|(vpc_name, vpc)| Some((vpc_name, vpc.vswitches.get(name)?)))
    }

    /// Tells whether an address is in any of these VPCs.
    pub fn covers<'a>(&self, vpcs: impl IntoIterator<Item = &'a VpcName>, address: IpAddr) -> bool {
        vpcs.into_iter()
            .filter_map(|name| self.vpcs.get(name))
            .flat_map(Vpc::ranges)
            .any(|cidr| cidr.contains(address))
    }

    /// Returns the zone of an address in a vSwitch.
    #[must_use]
    pub fn zone_of(&self, address: IpAddr) -> Option<&ZoneName> {
        self.vswitches()
            .find(|(_, vswitch)| vswitch.cidr.contains(address))
            .map(|(_, vswitch)| &vswitch.zone)
    }
}

impl_record!(Network in Cluster, b"network");

/// Reads the nodes that are not removed.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn members(state: &(impl Read + ?Sized)) -> Result<Vec<NodeRecord>, Fault> {
    let mut nodes = NodeRecord::all(state)?;
    nodes.retain(|node| node.standing != Standing::Removed);
    Ok(nodes)
}

/// Returns the addresses of these nodes, together with those `held` by instances.
pub fn taken(nodes: &[NodeRecord], held: impl IntoIterator<Item = IpAddr>) -> BTreeSet<IpAddr> {
    let of_nodes = nodes
        .iter()
        .flat_map(|node| [node.placement.client_address.ip(), node.placement.peer_address.ip()]);
    of_nodes.chain(held).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_addresses_are_counted_as_they_are_handed_out() {
        let taken = ["10.0.0.0", "10.0.0.1", "10.0.0.200", "10.0.1.1", "fd00::1"]
            .map(|text| text.parse().unwrap())
            .into();
        for text in [
            "10.0.0.0/24",
            "10.0.0.0/30",
            "10.0.0.0/31",
            "10.0.0.1/32",
            "10.0.0.9/32",
            "fd00::/120",
        ] {
            let cidr: Cidr = text.parse().unwrap();
            assert_eq!(cidr.free_count(&taken), cidr.free(&taken).count() as u64, "{text}");
        }
        assert_eq!("::/0".parse::<Cidr>().unwrap().free_count(&taken), u64::MAX);
    }

    #[test]
    fn cidr_has_one_spelling_and_contains_mapped_addresses() {
        assert!("10.0.0.5/24".parse::<Cidr>().unwrap_err().ends_with("write 10.0.0.0/24"));
        for bad in ["", "10.0.0.0", "10.0.0.0/33", "::ffff:10.0.0.0/120"] {
            assert!(bad.parse::<Cidr>().is_err(), "{bad}");
        }
        assert!(
            " 10.0.0.0/24 ".parse::<Cidr>().unwrap().contains("::ffff:10.0.0.7".parse().unwrap())
        );
    }
}
