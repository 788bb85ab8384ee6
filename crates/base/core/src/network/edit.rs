//! Changes to the network, and their refusals. Numbers are stored and signed; they are not reused.

use super::{Cidr, Network, ServiceEdit, Vswitch};
use crate::name::{EndpointServiceName, RegionName, VpcName, VswitchName};
use crate::topology::Placement;

/// A change to the network.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum NetworkEdit {
    /// Names the region.
    #[n(1)]
    SetRegion(#[n(0)] RegionName),
    /// Creates a VPC with these ranges.
    #[n(2)]
    CreateVpc(#[n(0)] VpcName, #[n(1)] Vec<Cidr>),
    /// Changes a VPC's ranges.
    #[n(3)]
    UpdateVpc {
        /// The VPC.
        #[n(0)]
        vpc: VpcName,
        /// Ranges to remove first.
        #[n(1)]
        remove: Vec<Cidr>,
        /// Ranges to add.
        #[n(2)]
        add: Vec<Cidr>,
    },
    /// Deletes a VPC.
    #[n(4)]
    DeleteVpc(#[n(0)] VpcName),
    /// Creates a vSwitch in a VPC.
    #[n(5)]
    CreateVswitch(#[n(0)] VpcName, #[n(1)] VswitchName, #[n(2)] Vswitch),
    /// Deletes a vSwitch.
    #[n(6)]
    DeleteVswitch(#[n(0)] VswitchName),
    /// Creates, changes or deletes an endpoint service.
    #[n(7)]
    Service(#[n(0)] EndpointServiceName, #[n(1)] ServiceEdit),
}

/// Why the network was not changed, or does not allow a placement. Texts name a resource, such as
/// `VPC prod`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, minicbor::Encode, minicbor::Decode)]
pub enum NetworkRefusal {
    /// No such resource.
    #[error("{0} does not exist")]
    #[n(1)]
    Missing(#[n(0)] String),
    /// The name is taken.
    #[error("{0} already exists; choose another name")]
    #[n(2)]
    Exists(#[n(0)] String),
    /// Two ranges share addresses.
    #[error("{0} overlaps {1} of {2}; choose another range")]
    #[n(3)]
    Overlaps(#[n(0)] Cidr, #[n(1)] Cidr, #[n(2)] String),
    /// A vSwitch would be outside its VPC.
    #[error("{0} is in no CIDR of VPC {1}; add one that contains it first")]
    #[n(4)]
    OutsideVpc(#[n(0)] Cidr, #[n(1)] VpcName),
    /// Something depends on the resource.
    #[error("{0} is in use by {1}")]
    #[n(5)]
    InUse(#[n(0)] String, #[n(1)] String),
    /// A vSwitch belongs to another VPC.
    #[error("vSwitch {0} is in VPC {1}; give that VPC, or another vSwitch")]
    #[n(6)]
    OtherVpc(#[n(0)] VswitchName, #[n(1)] VpcName),
}

impl NetworkRefusal {
    /// Refuses an unknown VPC.
    pub fn no_vpc(name: &VpcName) -> Self {
        Self::Missing(format!("VPC {name}"))
    }

    /// Refuses an unknown endpoint service.
    pub fn no_service(name: &EndpointServiceName) -> Self {
        Self::Missing(format!("endpoint service {name}"))
    }

    pub(crate) fn no_vswitch(name: &VswitchName) -> Self {
        Self::Missing(format!("vSwitch {name}"))
    }
}

impl Network {
    /// Adds a node's vSwitch unless its name or range is taken. Such a node still joins: a restore
    /// elsewhere must not wait for the records of the lost site to be cleaned up.
    pub(super) fn add_node(&mut self, node: &Placement) {
        let new = Vswitch::from(node);
        if self.vswitch(&node.vswitch).is_none()
            && self.check_apart_from_vswitches(new.cidr).is_ok()
            && self.check_apart_from_other_vpcs(new.cidr, &node.vpc).is_ok()
        {
            self.vpcs
                .entry(node.vpc.clone())
                .or_default()
                .vswitches
                .insert(node.vswitch.clone(), new);
        }
    }

    pub(crate) fn check_apart_from_vswitches(&self, new: Cidr) -> Result<(), NetworkRefusal> {
        match self.vswitches().find(|(_, other)| other.cidr.overlaps(new)) {
            Some((name, other)) => {
                Err(NetworkRefusal::Overlaps(new, other.cidr, format!("vSwitch {name}")))
            }
            None => Ok(()),
        }
    }

    pub(crate) fn check_apart_from_other_vpcs(
        &self,
        new: Cidr,
        own: &VpcName,
    ) -> Result<(), NetworkRefusal> {
        for (name, vpc) in self.vpcs.iter().filter(|(name, _)| *name != own) {
            if let Some(other) = vpc.ranges().find(|other| other.overlaps(new)) {
                return Err(NetworkRefusal::Overlaps(new, other, format!("VPC {name}")));
            }
        }
        Ok(())
    }
}
