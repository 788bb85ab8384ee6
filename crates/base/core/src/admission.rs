//! Admission of a node: the order, and the operators' approvals of it.
//!
//! An admitted data node receives the root key, so no single person can admit one. A caller with
//! the permission makes the request. Operators sign the exact bytes of the order with keys that are
//! never on a node, and every node counts the signatures when it applies the admission
//! ([`AdmissionOrder::check`]). The node that receives the request runs the same check first, so
//! that it can refuse before replicating.
//!
//! The signed bytes. Integers are big-endian.
//!
//! | offset | size | field                                                |
//! |-------:|-----:|------------------------------------------------------|
//! | 0      | 21   | label `twinkeep-approval-v1`, 0x00                   |
//! | 21     | 1    | what is approved: 0x01 admission of a node           |
//! | 22     | 16   | cluster id                                           |
//! | 38     | 8    | incarnation                                          |
//! | 46     | 32   | SHA-256 of the node's public key (SPKI DER)          |
//! | 78     | 1    | role: 0x01 data, 0x02 witness                        |
//! | 79     | 8    | expiry of the order, milliseconds since 1970         |
//! | 87     | 1    | n, length of the zone's name                         |
//! | 88     | n    | zone                                                 |
//!
//! The kind is signed, so its numbers are not reused. Golden bytes are in `state/tests/golden/`.

pub use crate::approval::{Approval, InvalidApproval};
use crate::clock::UnixMs;
use crate::id::{ClusterId, Incarnation};
use crate::name::ZoneName;
use crate::record::ClusterRecord;
use crate::signing::Purpose;
use crate::topology::NodeRole;

/// The kind of an order that admits a node.
const KIND_ADMISSION: u8 = 1;

/// The order that operators sign to let a node's key join in a role and zone, until it expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdmissionOrder {
    /// The cluster.
    pub cluster: ClusterId,
    /// The incarnation. An order for an earlier one is invalid.
    pub incarnation: Incarnation,
    /// SHA-256 of the joiner's public key (SPKI DER).
    pub spki_sha256: [u8; 32],
    /// The role that the node joins in.
    pub role: NodeRole,
    /// The zone that the node must be in.
    pub zone: ZoneName,
    /// When the order expires, by the replicated clock.
    pub expires_ms: UnixMs,
}

impl AdmissionOrder {
    /// The longest validity of an order, in milliseconds: a day, so that operators in several
    /// places have time to look at it. The admission that it leads to is short
    /// ([`crate::record::Admission::TTL_MAX_MS`]).
    pub const TTL_MAX_MS: u64 = 24 * 3600 * 1000;
    /// The maximum number of approvals of an order: one per operator.
    pub const APPROVALS_MAX: usize = ClusterRecord::OPERATORS_MAX;

    /// Returns the exact bytes that are signed.
    #[must_use]
    pub fn message(&self) -> Vec<u8> {
        let zone = self.zone.as_str().as_bytes();
        let zone_len = u8::try_from(zone.len()).expect("a zone's name has at most 32 bytes");
        let mut out = Vec::with_capacity(88 + zone.len());
        out.extend_from_slice(Purpose::Approval.label().as_bytes());
        out.push(0);
        out.push(KIND_ADMISSION);
        out.extend_from_slice(self.cluster.as_bytes());
        out.extend_from_slice(&self.incarnation.get().to_be_bytes());
        out.extend_from_slice(&self.spki_sha256);
        out.push(self.role as u8);
        out.extend_from_slice(&self.expires_ms.to_be_bytes());
        out.push(zone_len);
        out.extend_from_slice(zone);
        out
    }
}

impl ClusterRecord {
    /// Returns the order that operators must sign for this cluster's current incarnation.
    #[must_use]
    pub fn admission_order(
        &self,
        spki_sha256: [u8; 32],
        role: NodeRole,
        zone: ZoneName,
        expires_ms: UnixMs,
    ) -> AdmissionOrder {
        let (cluster, incarnation) = (self.id, self.incarnation);
        AdmissionOrder { cluster, incarnation, spki_sha256, role, zone, expires_ms }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn order() -> impl Strategy<Value = AdmissionOrder> {
        // Few values each, so that equal orders are generated too.
        let role = prop_oneof![Just(NodeRole::Data), Just(NodeRole::Witness)];
        let zone = prop_oneof![Just("a"), Just("ab"), Just("b")];
        (0u8..2, 1u64..3, 0u8..2, role, zone, 0u64..3).prop_map(
            |(cluster, incarnation, key, role, zone, expires_ms)| AdmissionOrder {
                cluster: ClusterId::from_bytes([cluster; 16]),
                incarnation: Incarnation::new(incarnation).unwrap(),
                spki_sha256: [key; 32],
                role,
                zone: zone.parse().unwrap(),
                expires_ms,
            },
        )
    }

    proptest! {
        #[test]
        fn orders_are_signed_alike_only_if_they_are_alike(one in order(), other in order()) {
            prop_assert_eq!(one == other, one.message() == other.message());
        }
    }

    #[test]
    fn approval_is_read_as_it_is_written() {
        let approval = Approval { operator: "ann".parse().unwrap(), signature: [0xa5; 64] };
        let text = approval.to_string();
        assert_eq!(text, format!("ann:{}", "a5".repeat(64)));
        assert_eq!(text.parse(), Ok(approval));
    }

    #[test]
    fn text_that_is_no_approval_is_refused() {
        let digits = "a5".repeat(64);
        for text in [
            String::new(),
            "ann".to_owned(),
            digits.clone(),
            format!("ann:{}", &digits[1..]),
            format!("ann:{digits}0"),
            format!("ann:{}", digits.to_uppercase()),
            format!(":{digits}"),
            format!("Ann:{digits}"),
            format!("ann: {digits}"),
            format!("ann:{digits}\n"),
        ] {
            assert_eq!(text.parse::<Approval>(), Err(InvalidApproval), "{text:?}");
        }
    }
}
