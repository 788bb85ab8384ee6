//! The addresses that nodes may use.

use crate::address::Move;
use crate::hsm::HsmRefusal;
use crate::id::NodeId;
use crate::outcome::Refusal;
use crate::record::{InstanceRecord, NodeRecord};
use crate::topology::check_join;

/// Returns the records of the nodes that move, with their new addresses. The moves are checked
/// together, so nodes can exchange addresses.
///
/// # Errors
/// A node that cannot move, and why.
pub fn moved(
    members: &[NodeRecord],
    instances: &[InstanceRecord],
    moves: &[Move],
) -> Result<Vec<NodeRecord>, (NodeId, Refusal)> {
    let mut after = members.to_vec();
    for Move { node: id, to, expected } in moves {
        let node =
            after.iter_mut().find(|node| node.id == *id).ok_or((*id, Refusal::NoNode(*id)))?;
        if node.revision != *expected {
            let (expected, found) = (Some(*expected), Some(node.revision));
            return Err((*id, Refusal::RevisionMismatch { expected, found }));
        }
        node.placement.client_address = to.client;
        node.placement.peer_address = to.peer;
        node.peer_host.clone_from(&to.peer_host);
    }
    let check = |node: &NodeRecord| {
        let others: Vec<_> = after.iter().filter(|other| other.id != node.id).cloned().collect();
        let misplaced = check_join(&others, node.role, &node.placement).err();
        match misplaced.map(Refusal::Misplaced).or_else(|| reserved(instances, node)) {
            Some(refusal) => Err((node.id, refusal)),
            None => Ok(node.clone()),
        }
    };
    after.iter().filter(|node| moves.iter().any(|one| one.node == node.id)).map(check).collect()
}

/// Refuses a node's addresses if an instance has reserved one of them.
pub fn reserved(instances: &[InstanceRecord], node: &NodeRecord) -> Option<Refusal> {
    let wanted = [node.placement.client_address.ip(), node.placement.peer_address.ip()];
    instances.iter().find_map(|holder| {
        let address = holder.addresses().find(|held| wanted.contains(held))?;
        Some(HsmRefusal::AddressHeld { address, instance: holder.id }.into())
    })
}
