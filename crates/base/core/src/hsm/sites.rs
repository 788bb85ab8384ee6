//! The placement of a hardware instance: its zones, and reserved addresses in one vSwitch of each.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::HsmRefusal;
use crate::record::NodeRecord;
use crate::record::hsm::Site;
use crate::topology::{NodeRole, Standing, has_one_data_zone};

/// Addresses that a hardware instance holds in each of its vSwitches while it is connected.
pub const ADDRESSES_PER_VSWITCH: usize = 4;

/// Gives each site the highest addresses of its vSwitch that no node has and that are not `held` by
/// other instances.
///
/// # Errors
/// [`HsmRefusal::NotTwoZones`], [`HsmRefusal::NoVswitch`], [`HsmRefusal::AddressesLacking`].
pub fn reserve_addresses(
    sites: &mut [Site],
    nodes: &[NodeRecord],
    held: &[IpAddr],
) -> Result<(), HsmRefusal> {
    let is_only_zone = sites.len() == 1 && has_one_data_zone(nodes);
    if !is_only_zone && !matches!(sites, [one, other] if one.zone != other.zone) {
        return Err(HsmRefusal::NotTwoZones);
    }
    let serves =
        |node: &&NodeRecord| node.role == NodeRole::Data && node.standing != Standing::Removed;
    let places = || nodes.iter().filter(serves).map(|node| &node.placement);
    let taken: BTreeSet<IpAddr> = places()
        .flat_map(|place| [place.client_address.ip(), place.peer_address.ip()])
        .chain(held.iter().copied())
        .collect();
    for Site { zone, vswitch, addresses, .. } in sites {
        let Some(place) = places().find(|place| place.zone == *zone && place.vswitch == *vswitch)
        else {
            return Err(HsmRefusal::NoVswitch { zone: zone.clone(), vswitch: vswitch.clone() });
        };
        let free = place.cidr.hosts().rev().filter(|address| !taken.contains(address));
        *addresses = free.take(ADDRESSES_PER_VSWITCH).collect();
        let lacking = (ADDRESSES_PER_VSWITCH - addresses.len()) as u64;
        if lacking > 0 {
            return Err(HsmRefusal::AddressesLacking { vswitch: vswitch.clone(), lacking });
        }
    }
    Ok(())
}
