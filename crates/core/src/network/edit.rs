//! Changes to the network, and their refusals. Numbers are stored and signed; they are not reused.

use super::{CIDRS_MAX, Cidr, Network, VPCS_MAX, VSWITCHES_MAX, Vswitch};
use crate::name::{RegionName, VpcName, VswitchName};
use crate::outcome;
use crate::record::{InstanceRecord, NodeRecord};
use crate::topology::Placement;

/// A change to the network.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum Edit {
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
}

/// Why the network was not changed, or does not allow a placement. Texts name a resource, such as `VPC prod`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, minicbor::Encode, minicbor::Decode)]
pub enum Refusal {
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
    /// A vSwitch is not where the request or node says.
    #[error("vSwitch {name} is {} in zone {} of VPC {vpc}, which does not fit; check the VPC, zone and CIDR", found.cidr, found.zone)]
    #[n(6)]
    Elsewhere {
        /// The vSwitch.
        #[n(0)]
        name: VswitchName,
        /// Its VPC.
        #[n(1)]
        vpc: VpcName,
        /// Its record.
        #[n(2)]
        found: Vswitch,
    },
}

impl Refusal {
    pub(crate) fn no_vpc(name: &VpcName) -> Self {
        Self::Missing(format!("VPC {name}"))
    }

    pub(crate) fn no_vswitch(name: &VswitchName) -> Self {
        Self::Missing(format!("vSwitch {name}"))
    }
}

fn check_limit(count: usize, max: usize, what: &str) -> Result<(), outcome::Refusal> {
    if count <= max {
        Ok(())
    } else {
        Err(outcome::Refusal::LimitReached { what: what.to_owned(), max: max as u64 })
    }
}

impl Network {
    /// Returns the network after an edit.
    pub(crate) fn edited(
        mut self,
        edit: Edit,
        nodes: &[NodeRecord],
        instances: &[InstanceRecord],
    ) -> Result<Self, outcome::Refusal> {
        match edit {
            Edit::SetRegion(region) => self.region = Some(region),
            Edit::CreateVpc(name, cidrs) => {
                if self.vpcs.insert(name.clone(), Default::default()).is_some() {
                    return Err(Refusal::Exists(format!("VPC {name}")).into());
                }
                check_limit(self.vpcs.len(), VPCS_MAX, "VPCs in a cluster")?;
                self.set_cidrs(&name, &[], &cidrs)?;
            }
            Edit::UpdateVpc { vpc, remove, add } => self.set_cidrs(&vpc, &remove, &add)?,
            Edit::DeleteVpc(name) => {
                let vpc = self.vpcs.remove(&name).ok_or_else(|| Refusal::no_vpc(&name))?;
                let instance = instances
                    .iter()
                    .find(|instance| instance.settings.associated_vpcs().any(|vpc| *vpc == name));
                let vswitch =
                    vpc.vswitches.keys().next().map(|vswitch| format!("vSwitch {vswitch}"));
                if let Some(user) = vswitch
                    .or_else(|| instance.map(|instance| format!("instance {}", instance.name)))
                {
                    return Err(Refusal::InUse(format!("VPC {name}"), user).into());
                }
            }
            Edit::CreateVswitch(vpc_name, name, vswitch) => {
                if self.vswitch(&name).is_some() {
                    return Err(Refusal::Exists(format!("vSwitch {name}")).into());
                }
                check_limit(self.vswitches().count() + 1, VSWITCHES_MAX, "vSwitches in a cluster")?;
                self.check_apart_from_vswitches(vswitch.cidr)?;
                let vpc = self.vpcs.get_mut(&vpc_name).ok_or_else(|| Refusal::no_vpc(&vpc_name))?;
                if !vpc.cidrs.iter().any(|cidr| cidr.0.contains(&vswitch.cidr.0)) {
                    return Err(Refusal::OutsideVpc(vswitch.cidr, vpc_name).into());
                }
                vpc.vswitches.insert(name, vswitch);
            }
            Edit::DeleteVswitch(name) => {
                let removed = self.vpcs.values_mut().find_map(|vpc| vpc.vswitches.remove(&name));
                let cidr = removed.ok_or_else(|| Refusal::no_vswitch(&name))?.cidr;
                let node = nodes
                    .iter()
                    .find(|node| node.placement.vswitch == name)
                    .map(|node| format!("node {}", node.id));
                let instance = instances
                    .iter()
                    .find(|instance| instance.addresses().any(|address| cidr.contains(address)));
                if let Some(user) =
                    node.or_else(|| instance.map(|instance| format!("instance {}", instance.name)))
                {
                    return Err(Refusal::InUse(format!("vSwitch {name}"), user).into());
                }
            }
        }
        Ok(self)
    }

    fn set_cidrs(
        &mut self,
        name: &VpcName,
        remove: &[Cidr],
        add: &[Cidr],
    ) -> Result<(), outcome::Refusal> {
        let mut cidrs = self.vpcs.get(name).ok_or_else(|| Refusal::no_vpc(name))?.cidrs.clone();
        if let Some(unknown) = remove.iter().find(|cidr| !cidrs.contains(cidr)) {
            return Err(Refusal::Missing(format!("CIDR {unknown} of VPC {name}")).into());
        }
        cidrs.retain(|cidr| !remove.contains(cidr));
        for &new in add {
            self.check_apart_from_other_vpcs(new, name)?;
            match cidrs.iter().find(|own| own.overlaps(new)) {
                Some(own) if *own == new => {}
                Some(own) => return Err(Refusal::Overlaps(new, *own, format!("VPC {name}")).into()),
                None => cidrs.push(new),
            }
            check_limit(cidrs.len(), CIDRS_MAX, "CIDRs in a VPC")?;
        }
        self.vpcs.entry(name.clone()).or_default().cidrs = cidrs;
        Ok(())
    }

    /// Checks that a joining node agrees with the network.
    pub(crate) fn check_node(&self, node: &Placement) -> Result<(), Refusal> {
        let said = Vswitch::from(node);
        match self.vswitch(&node.vswitch) {
            Some((vpc, found)) if (vpc, found) == (&node.vpc, &said) => Ok(()),
            Some((vpc, found)) => Err(Refusal::Elsewhere {
                name: node.vswitch.clone(),
                vpc: vpc.clone(),
                found: found.clone(),
            }),
            None => self
                .check_apart_from_vswitches(said.cidr)
                .and_then(|()| self.check_apart_from_other_vpcs(said.cidr, &node.vpc)),
        }
    }

    fn check_apart_from_vswitches(&self, new: Cidr) -> Result<(), Refusal> {
        match self.vswitches().find(|(_, other)| other.cidr.overlaps(new)) {
            Some((name, other)) => {
                Err(Refusal::Overlaps(new, other.cidr, format!("vSwitch {name}")))
            }
            None => Ok(()),
        }
    }

    fn check_apart_from_other_vpcs(&self, new: Cidr, own: &VpcName) -> Result<(), Refusal> {
        for (name, vpc) in self.vpcs.iter().filter(|(name, _)| *name != own) {
            if let Some(other) = vpc.ranges().find(|other| other.overlaps(new)) {
                return Err(Refusal::Overlaps(new, other, format!("VPC {name}")));
            }
        }
        Ok(())
    }
}
