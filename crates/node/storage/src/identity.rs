//! The identity stamp, which names a database's owner and keeps other nodes from using its folder.
//!
//! | offset | size | field                    |
//! |-------:|-----:|--------------------------|
//! | 0      | 16   | cluster id               |
//! | 16     | 8    | node id, big-endian      |

use twinkeep_core::id::{ClusterId, NodeId};

use crate::record::Damaged;

const STAMP_BYTES: usize = 24;

/// The cluster and the node that a database belongs to. Never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node. A node id is never reused for a second disk.
    pub node: NodeId,
}

/// The folder belongs to another cluster or node. Nothing in it was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is the data of node {} of cluster {}, not of node {} of cluster {}",
    .found.node, .found.cluster, .expected.node, .expected.cluster
)]
pub struct Foreign {
    /// The folder's owner.
    pub found: Identity,
    /// The node that tried to open the folder.
    pub expected: Identity,
}

impl Identity {
    pub(crate) fn encode(&self) -> [u8; STAMP_BYTES] {
        let mut stamp = [0; STAMP_BYTES];
        stamp[..16].copy_from_slice(self.cluster.as_bytes());
        stamp[16..].copy_from_slice(&self.node.get().to_be_bytes());
        stamp
    }

    pub(crate) fn decode(key: &[u8], stamp: &[u8]) -> Result<Self, Damaged> {
        let shape = || Damaged::Shape { what: "identity stamp", key: key.to_vec() };
        let (cluster, node) = stamp.split_first_chunk::<16>().ok_or_else(shape)?;
        let node: [u8; 8] = node.try_into().map_err(|_| shape())?;
        let node = NodeId::new(u64::from_be_bytes(node)).map_err(|_| shape())?;
        Ok(Self { cluster: ClusterId::from_bytes(*cluster), node })
    }

    /// Rejects a stamp that differs from this identity.
    pub(crate) fn expect(&self, found: Self) -> Result<(), Foreign> {
        if found == *self { Ok(()) } else { Err(Foreign { found, expected: *self }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(node: u64) -> Identity {
        Identity { cluster: ClusterId::from_bytes([7; 16]), node: NodeId::new(node).unwrap() }
    }

    #[test]
    fn stamp_round_trips() {
        assert_eq!(Identity::decode(b"", &identity(3).encode()), Ok(identity(3)));
    }

    #[test]
    fn stamp_of_wrong_length_or_node_zero_is_refused() {
        let stamp = identity(3).encode();
        Identity::decode(b"", &stamp[1..]).unwrap_err();
        Identity::decode(b"", &[&stamp[..], &[0]].concat()).unwrap_err();
        Identity::decode(b"", &[0; STAMP_BYTES]).unwrap_err();
    }

    #[test]
    fn error_names_both_identities() {
        let message = identity(3).expect(identity(4)).unwrap_err().to_string();
        let cluster = identity(3).cluster;
        assert_eq!(
            message,
            format!(
                "this is the data of node 4 of cluster {cluster}, not of node 3 of cluster \
                 {cluster}"
            )
        );
    }
}
