//! Where an instance is enabled, and the addresses that it reserves there.

use super::InstanceRefusal;
use crate::hsm::Site;
use crate::name::{VpcName, VswitchName, ZoneName};
use crate::record::NodeRecord;
use crate::record::settings::{Placement, Subnet};
use crate::topology::NodeRole;

/// Where an administrator wants an instance.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct PlacementRequest {
    /// Its VPC.
    #[n(0)]
    pub vpc: VpcName,
    /// One vSwitch in each zone.
    #[n(1)]
    pub vswitches: Vec<VswitchName>,
    /// Whether it may leave another placement.
    #[n(2)]
    pub may_move: bool,
}

pub(crate) fn has_data(members: &[NodeRecord], zone: &ZoneName) -> bool {
    members.iter().any(|node| node.role == NodeRole::Data && node.placement.zone == *zone)
}

impl Placement {
    /// Returns the instance's part of a zone.
    #[must_use]
    pub fn subnet(&self, zone: &ZoneName) -> Option<&Subnet> {
        self.subnets.iter().find(|subnet| subnet.zone == *zone)
    }

    /// Tells whether the nodes of a zone serve the instance. An instance that was enabled while the
    /// cluster had one zone is also served by the zone that is added later.
    #[must_use]
    pub fn is_served_in(&self, zone: &ZoneName) -> bool {
        self.subnets.len() == 1 || self.subnet(zone).is_some()
    }

    /// Tells whether one of the zones has no data node, as after a restore elsewhere. All nodes
    /// serve the instance then, so that it still survives the loss of a zone.
    #[must_use]
    pub fn is_abandoned(&self, members: &[NodeRecord]) -> bool {
        !self.subnets.iter().all(|subnet| has_data(members, &subnet.zone))
    }

    /// Gives an HSM's sites the instance's vSwitches and addresses.
    ///
    /// # Errors
    /// An [`InstanceRefusal`] that names the zones, unless there is one site for each zone.
    pub fn place_sites(&self, sites: &mut [Site]) -> Result<(), InstanceRefusal> {
        let wrong = || match &self.subnets[..] {
            [one, other] => InstanceRefusal::HsmZones(one.zone.clone(), other.zone.clone()),
            // A stored placement is never empty.
            only => InstanceRefusal::HsmZone(only[0].zone.clone()),
        };
        if sites.len() != self.subnets.len()
            || matches!(sites, [one, other] if one.zone == other.zone)
        {
            return Err(wrong());
        }
        for site in sites {
            let subnet = self.subnet(&site.zone).ok_or_else(wrong)?;
            (site.vswitch, site.addresses) = (subnet.vswitch.clone(), subnet.addresses.clone());
        }
        Ok(())
    }
}
