//! Node placement: zones, address ranges, and which memberships are safe.
//!
//! A wrong placement goes unnoticed until a zone fails, and then causes an outage.
//! [`Placement::check`], [`check_join`] and [`check_voters`] therefore refuse it when the node
//! joins or is promoted, with an error that names the problem.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use crate::id::{Incarnation, NodeId, Revision};
use crate::name::{NodeName, VpcName, VswitchName, ZoneName};
pub use crate::record::placement::{NodeRole, Placement, Standing};
use crate::record::{NodeRecord, impl_record};

/// The names of nodes. No two nodes have the same name.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct NodeNames {
    /// The names. Those of removed nodes are dropped with the next change.
    #[n(0)]
    pub names: BTreeMap<NodeId, NodeName>,
    /// Counts changes of this record.
    #[n(1)]
    pub revision: Revision,
}

impl_record!(NodeNames in Cluster, b"node-names");

/// Why a node's placement is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, minicbor::Encode, minicbor::Decode)]
#[expect(missing_docs, reason = "the messages explain the undocumented fields")]
pub enum Misplaced {
    /// An address lies outside the node's vSwitch.
    #[error(
        "the {which} address {address} is not in the CIDR {cidr} of vSwitch {vswitch}: use an \
         address in that range, or specify the vSwitch that the address belongs to"
    )]
    #[n(1)]
    OutsideCidr {
        /// `client` or `peer`.
        #[n(0)]
        which: String,
        #[cbor(n(1), with = "crate::cbor::text")]
        address: IpAddr,
        #[cbor(n(2), with = "crate::cbor::text")]
        cidr: IpNet,
        /// The range's name.
        #[n(3)]
        vswitch: VswitchName,
    },
    /// The cluster knows the vSwitch otherwise.
    #[error("vSwitch {vswitch} is recorded as {recorded}, but the node reports {said}")]
    #[n(2)]
    VswitchDiffers {
        #[n(0)]
        vswitch: VswitchName,
        /// Zone, VPC and CIDR as recorded.
        #[n(1)]
        recorded: String,
        /// Zone, VPC and CIDR as the node says.
        #[n(2)]
        said: String,
    },
    /// Two vSwitches share addresses.
    #[error("the CIDR {cidr} of vSwitch {vswitch} overlaps {other_cidr} of vSwitch {other}")]
    #[n(3)]
    CidrOverlaps {
        /// The new vSwitch.
        #[n(0)]
        vswitch: VswitchName,
        /// Its range.
        #[cbor(n(1), with = "crate::cbor::text")]
        cidr: IpNet,
        /// The recorded one.
        #[n(2)]
        other: VswitchName,
        /// Its range.
        #[cbor(n(3), with = "crate::cbor::text")]
        other_cidr: IpNet,
    },
    /// The node names another VPC than the cluster's.
    #[error("the cluster is in VPC {cluster}, but the node reports {said}")]
    #[n(4)]
    OtherVpc {
        /// The cluster's VPC.
        #[n(0)]
        cluster: VpcName,
        /// The node's.
        #[n(1)]
        said: VpcName,
    },
    /// The witness must not be lost together with data.
    #[error(
        "zone {zone} would contain both the witness and data nodes: the witness needs a third site"
    )]
    #[n(5)]
    WitnessSharesZone {
        #[n(0)]
        zone: ZoneName,
    },
    /// Data nodes live in two zones.
    #[error(
        "zone {zone} would be a third zone with data; a cluster has two, and a witness elsewhere"
    )]
    #[n(6)]
    ThirdDataZone {
        #[n(0)]
        zone: ZoneName,
    },
    /// Another node listens there.
    #[error("address {address} belongs to node {node}")]
    #[n(7)]
    AddressTaken {
        #[cbor(n(0), with = "crate::cbor::text")]
        address: SocketAddr,
        /// The node that has it.
        #[n(1)]
        node: NodeId,
    },
    /// Losing one zone would lose the majority.
    #[error(
        "zone {zone} would have {voters} of {all} voters, a majority: losing it would stop all \
         writes; promote nodes in other zones first or in the same step"
    )]
    #[n(8)]
    MajorityInZone {
        #[n(0)]
        zone: ZoneName,
        /// Voters in it.
        #[n(1)]
        voters: u32,
        /// Voters in all.
        #[n(2)]
        all: u32,
    },
}

impl Placement {
    /// Checks that both addresses lie in the vSwitch's range.
    ///
    /// # Errors
    /// [`Misplaced::OutsideCidr`] for the first that does not.
    pub fn check(&self) -> Result<(), Misplaced> {
        for (which, address) in
            [("client", self.client_address.ip()), ("peer", self.peer_address.ip())]
        {
            if !self.cidr.contains(&address) {
                return Err(Misplaced::OutsideCidr {
                    which: which.to_owned(),
                    address,
                    cidr: self.cidr,
                    vswitch: self.vswitch.clone(),
                });
            }
        }
        Ok(())
    }

    fn vswitch_facts(&self) -> String {
        format!("zone {}, VPC {}, CIDR {}", self.zone, self.vpc, self.cidr)
    }
}

/// Checks a node's placement against the recorded nodes.
///
/// # Errors
/// The first rule that its placement breaks.
pub fn check_join(
    recorded: &[NodeRecord],
    role: NodeRole,
    new: &Placement,
) -> Result<(), Misplaced> {
    new.check()?;
    let living = || recorded.iter().filter(|node| node.standing != Standing::Removed);
    for node in living() {
        check_beside(node, role, new)?;
    }
    let mut zones: Vec<_> = living()
        .filter(|node| node.role == NodeRole::Data)
        .map(|node| &node.placement.zone)
        .collect();
    zones.sort_unstable();
    zones.dedup();
    if role == NodeRole::Data && zones.len() >= 2 && !zones.contains(&&new.zone) {
        return Err(Misplaced::ThirdDataZone { zone: new.zone.clone() });
    }
    Ok(())
}

fn check_beside(node: &NodeRecord, role: NodeRole, new: &Placement) -> Result<(), Misplaced> {
    let old = &node.placement;
    if old.vpc != new.vpc {
        return Err(Misplaced::OtherVpc { cluster: old.vpc.clone(), said: new.vpc.clone() });
    }
    if old.vswitch == new.vswitch && old.vswitch_facts() != new.vswitch_facts() {
        return Err(Misplaced::VswitchDiffers {
            vswitch: new.vswitch.clone(),
            recorded: old.vswitch_facts(),
            said: new.vswitch_facts(),
        });
    }
    let overlap = old.cidr.contains(&new.cidr) || new.cidr.contains(&old.cidr);
    if old.vswitch != new.vswitch && overlap {
        return Err(Misplaced::CidrOverlaps {
            vswitch: new.vswitch.clone(),
            cidr: new.cidr,
            other: old.vswitch.clone(),
            other_cidr: old.cidr,
        });
    }
    if old.zone == new.zone && node.role != role {
        return Err(Misplaced::WitnessSharesZone { zone: new.zone.clone() });
    }
    for address in [new.client_address, new.peer_address] {
        if [old.client_address, old.peer_address].contains(&address) {
            return Err(Misplaced::AddressTaken { address, node: node.id });
        }
    }
    Ok(())
}

/// Checks that no zone holds a majority of the voters, unless it is the preferred one.
///
/// A single voter passes, because the cluster is still forming; the next membership must be safe.
///
/// # Errors
/// [`Misplaced::MajorityInZone`].
pub fn check_voters<'a>(
    voters: impl IntoIterator<Item = &'a NodeRecord>,
    preferred: Option<&ZoneName>,
) -> Result<(), Misplaced> {
    check_voter_zones(voters.into_iter().map(|voter| &voter.placement.zone), preferred)
}

/// As [`check_voters`], given the zone of each voter.
///
/// # Errors
/// [`Misplaced::MajorityInZone`].
pub fn check_voter_zones<'a>(
    voters: impl IntoIterator<Item = &'a ZoneName>,
    preferred: Option<&ZoneName>,
) -> Result<(), Misplaced> {
    let mut zones: BTreeMap<&ZoneName, u32> = BTreeMap::new();
    for zone in voters {
        *zones.entry(zone).or_default() += 1;
    }
    let all = zones.values().sum::<u32>();
    let majority = zones.into_iter().find(|(_, count)| *count * 2 > all);
    match majority {
        Some((zone, voters)) if all > 1 && preferred != Some(zone) => {
            Err(Misplaced::MajorityInZone { zone: zone.clone(), voters, all })
        }
        _ => Ok(()),
    }
}

/// Tells whether the cluster is in one zone by design, given the records of all nodes.
///
/// A cluster that had several zones at a recovery or a restore is not: it has yet to be rebuilt.
/// The last incarnation that ever had several zones therefore decides, by its final members.
#[must_use]
pub fn is_single_zone(recorded: &[NodeRecord], current: Incarnation) -> bool {
    fn in_one_zone<'a>(mut nodes: impl Iterator<Item = &'a NodeRecord>) -> bool {
        let first = nodes.next();
        nodes.all(|node| first.is_some_and(|first| first.placement.zone == node.placement.zone))
    }
    let of = |incarnation| recorded.iter().filter(move |node| node.incarnation == incarnation);
    let incarnations = recorded.iter().map(|node| node.incarnation);
    let Some(last) = incarnations.filter(|one| !in_one_zone(of(*one))).max() else { return true };
    if last == current {
        return in_one_zone(of(last).filter(|node| node.standing != Standing::Removed));
    }
    // A recovery or a restore removes all members at one time, and records none for stopped ones.
    let ended_ms = of(last).map(|node| node.removed_ms).max().flatten();
    in_one_zone(of(last).filter(|node| node.removed_ms.is_none() || node.removed_ms == ended_ms))
}

/// Tells whether exactly one zone has data nodes.
#[must_use]
pub fn has_one_data_zone(recorded: &[NodeRecord]) -> bool {
    let mut zones = recorded
        .iter()
        .filter(|node| node.role == NodeRole::Data && node.standing != Standing::Removed)
        .map(|node| &node.placement.zone);
    zones.next().is_some_and(|first| zones.all(|zone| zone == first))
}
