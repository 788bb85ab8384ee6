//! An instance's placement, connection and key quota.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::pod_ranges;
use crate::external::{Connectivity, ExternalRefusal};
use crate::hsm::{ADDRESSES_PER_VSWITCH, Site, reserve_addresses};
use crate::instance::{InstanceRefusal, KeyCount, Placement, PlacementRequest, Subnet, has_data};
use crate::name::{EndpointServiceName, VswitchName};
use crate::network::{self, Network, NetworkRefusal};
use crate::outcome::Refusal;
use crate::record::{InstanceKind, InstanceRecord, NodeRecord};
use crate::state::{Fault, Read};

impl Placement {
    /// Returns the placement that enabling gives an instance: the present one if it is in these
    /// vSwitches already.
    ///
    /// # Errors
    /// [`Fault`] when the store fails. The inner error is the first rule that the request breaks.
    pub fn plan(
        state: &(impl Read + ?Sized),
        instance: &InstanceRecord,
        wanted: &PlacementRequest,
    ) -> Result<Result<Self, Refusal>, Fault> {
        let (network, members) = (Network::current(state)?, network::members(state)?);
        let vswitches = wanted.vswitches.iter().filter_map(|name| network.vswitch(name));
        let held = instance.held_by_others(state, vswitches.map(|(_, found)| found.cidr.0))?;
        Ok(Self::choose(instance, wanted, &network, &members, held, &pod_ranges(state)?))
    }

    fn choose(
        instance: &InstanceRecord,
        wanted: &PlacementRequest,
        network: &Network,
        members: &[NodeRecord],
        held: Vec<IpAddr>,
        pod_ranges: &[VswitchName],
    ) -> Result<Self, Refusal> {
        let PlacementRequest { vpc, vswitches, may_move } = wanted;
        if !(1..=2).contains(&vswitches.len()) {
            return Err(Refusal::Malformed);
        }
        // An instance that gains a zone keeps its addresses in the first.
        let mut kept: &[Subnet] = &[];
        if let Some(present) = &instance.settings.placement {
            if present.vpc == *vpc
                && present.subnets.iter().all(|subnet| vswitches.contains(&subnet.vswitch))
            {
                if present.subnets.len() == vswitches.len() {
                    return Ok(present.clone());
                }
                kept = &present.subnets;
            } else if !may_move {
                return Err(InstanceRefusal::EnabledElsewhere(instance.id).into());
            }
        }
        if !network.vpcs.contains_key(vpc) {
            return Err(NetworkRefusal::no_vpc(vpc).into());
        }
        let taken = network::taken(members, held);
        let needed = match instance.kind {
            InstanceKind::Software | InstanceKind::External => 1,
            InstanceKind::Hardware => ADDRESSES_PER_VSWITCH,
        };
        let subnet = |name: &VswitchName| -> Result<Subnet, Refusal> {
            if let Some(subnet) = kept.iter().find(|subnet| subnet.vswitch == *name) {
                return Ok(subnet.clone());
            }
            let (owner, found) =
                network.vswitch(name).ok_or_else(|| NetworkRefusal::no_vswitch(name))?;
            if owner != vpc {
                return Err(NetworkRefusal::OtherVpc(name.clone(), owner.clone()).into());
            }
            if !has_data(members, &found.zone) {
                return Err(Refusal::NoDataZone(found.zone.clone()));
            }
            let needed = if pod_ranges.contains(name) { 0 } else { needed };
            let addresses: Vec<_> = found.cidr.free(&taken).take(needed).collect();
            match (needed - addresses.len()) as u64 {
                0 => Ok(Subnet { zone: found.zone.clone(), vswitch: name.clone(), addresses }),
                lacking => Err(InstanceRefusal::AddressesLacking {
                    vswitch: name.clone(),
                    lacking,
                    needed: needed as u64,
                }
                .into()),
            }
        };
        let mut subnets = vswitches.iter().map(subnet).collect::<Result<Vec<_>, _>>()?;
        if let [one, other] = &subnets[..]
            && one.zone == other.zone
        {
            return Err(InstanceRefusal::SameZone(one.zone.clone()).into());
        }
        subnets.sort_by(|one, other| one.zone.cmp(&other.zone));
        Ok(Self { vpc: vpc.clone(), subnets })
    }
}

impl Connectivity {
    /// Returns an instance's way through an endpoint service.
    ///
    /// # Errors
    /// The first requirement that the service does not meet.
    pub fn through(
        name: &EndpointServiceName,
        instance: &InstanceRecord,
        network: &Network,
        members: &[NodeRecord],
    ) -> Result<Self, Refusal> {
        let service =
            network.endpoint_services.get(name).ok_or_else(|| NetworkRefusal::no_service(name))?;
        let connectivity = Self::Service(name.clone(), service.endpoints.clone());
        connectivity.check_zones(instance, members)?;
        if !service.allowed.contains(&instance.id) {
            return Err(ExternalRefusal::NotAllowed(name.clone(), instance.id).into());
        }
        if !service.auto_accept {
            return Err(ExternalRefusal::NoAutoAccept(name.clone()).into());
        }
        Ok(connectivity)
    }
}

impl InstanceRecord {
    /// Gives the sites of its HSM their addresses: those of its placement, or else new ones that
    /// are not `held`.
    ///
    /// # Errors
    /// As [`reserve_addresses`] and [`crate::instance::Placement::place_sites`].
    pub fn reserve_sites(
        &self,
        sites: &mut [Site],
        nodes: &[NodeRecord],
        held: &[IpAddr],
    ) -> Result<(), Refusal> {
        match &self.settings.placement {
            Some(placement) => Ok(placement.place_sites(sites)?),
            None => Ok(reserve_addresses(sites, nodes, held)?),
        }
    }

    /// Returns the other instances' addresses that [`Self::reserve_sites`] must avoid.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn addresses_to_avoid(
        &self,
        state: &(impl Read + ?Sized),
        nodes: &[NodeRecord],
    ) -> Result<Vec<IpAddr>, Fault> {
        if self.settings.placement.is_some() {
            return Ok(Vec::new());
        }
        let ranges: BTreeSet<IpNet> = nodes.iter().map(|node| node.placement.cidr).collect();
        self.held_by_others(state, ranges)
    }

    fn held_by_others(
        &self,
        state: &(impl Read + ?Sized),
        ranges: impl IntoIterator<Item = IpNet>,
    ) -> Result<Vec<IpAddr>, Fault> {
        let held = Self::addresses_near(state, ranges)?.into_iter();
        Ok(held.filter(|(_, holder)| *holder != self.id).map(|(address, _)| address).collect())
    }

    /// Checks that the quota allows one more key.
    ///
    /// # Errors
    /// [`Fault`] when the store fails. The inner error says that the quota is reached.
    pub fn check_key_quota(
        &self,
        state: &(impl Read + ?Sized),
    ) -> Result<Result<(), Refusal>, Fault> {
        Ok(match self.settings.terms.keys.map(u64::from) {
            Some(max) if KeyCount::of(state, self.id)?.keys >= max => {
                let what = "keys in this instance; an admin can raise the quota with `twinkeep \
                            instance upgrade --keys`"
                    .to_owned();
                Err(Refusal::LimitReached { what, max })
            }
            _ => Ok(()),
        })
    }
}
