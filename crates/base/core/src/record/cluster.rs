//! The cluster record: one row with the cluster's identity and the keys that it trusts.

use std::time::Duration;

use super::Record as _;
use crate::freshness::LEASE_DEFAULT;
use crate::id::{ClusterId, Epoch, Incarnation, Revision};
use crate::legacy::Rules;
use crate::name::{CallerName, ZoneName};
use crate::record::impl_record;
use crate::state::{Fault, Read};
use crate::timing::TimingProfile;
use crate::version::ClusterVersion;

/// The public half of an epoch's command-signing key (Ed25519).
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct CommandKey {
    /// The epoch whose key derives it.
    #[n(0)]
    pub epoch: Epoch,
    /// The public key (RFC 8032).
    #[cbor(n(1), with = "minicbor::bytes")]
    pub public: [u8; 32],
}

/// The roots that certificates are checked against, DER, one per kind: a caller's certificate can
/// never pass for a node's.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Roots {
    /// Signs node certificates, for the peer port.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub node: Vec<u8>,
    /// Signs caller certificates.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub caller: Vec<u8>,
    /// Signs the certificates that callers see.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub endpoint: Vec<u8>,
}

/// A person who holds a share of the recovery bundle and approves admissions.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Operator {
    /// For people.
    #[n(0)]
    pub name: CallerName,
    /// An age recipient, `age1…`, that the recovery share is encrypted to.
    #[n(1)]
    pub recipient: String,
    /// The public key that the operator's approvals are checked with (Ed25519, RFC 8032).
    #[cbor(n(2), with = "minicbor::bytes")]
    pub signing_key: [u8; 32],
}

/// Who the cluster is.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct ClusterRecord {
    /// The cluster's id, for ever.
    #[n(0)]
    pub id: ClusterId,
    /// The current incarnation.
    #[n(1)]
    pub incarnation: Incarnation,
    /// What all members understand.
    #[n(2)]
    pub version: ClusterVersion,
    /// The epoch whose keys seal and sign now.
    #[n(3)]
    pub epoch: Epoch,
    /// The command key of the current epoch. A root key rotation replaces it.
    #[n(4)]
    pub command_keys: Vec<CommandKey>,
    /// The certificate authorities' certificates.
    #[n(5)]
    pub roots: Roots,
    /// Who holds the recovery bundle and approves admissions.
    #[n(6)]
    pub operators: Vec<Operator>,
    /// Whether a passphrase may seal the keys, for trying things out.
    #[n(7)]
    pub dev: bool,
    /// The zone that is allowed to hold a majority of the voters, in a cluster without a third
    /// place.
    #[n(8)]
    pub preferred_zone: Option<ZoneName>,
    /// The domain that instances' endpoints lie in.
    #[n(9)]
    pub domain: String,
    /// Counts changes of this record.
    #[n(10)]
    pub revision: Revision,
    /// How many operators have to approve an admission; as many as open the recovery bundle.
    #[n(11)]
    pub approvals_min: u8,
    /// Length of the nodes' freshness leases in milliseconds; `None` for
    /// [`crate::freshness::LEASE_DEFAULT`].
    #[n(12)]
    pub freshness_lease_ms: Option<u32>,
    /// The timing profile that nodes adopt when they start; `None` for the default.
    #[n(13)]
    pub timing: Option<TimingProfile>,
}

/// Returns the rules under which a state applies log entries.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn rules(state: &(impl Read + ?Sized)) -> Result<Rules, Fault> {
    Ok(ClusterRecord::load(state, &())?.map_or(Rules::NONE, |cluster| cluster.rules()))
}

impl ClusterRecord {
    /// Returns the rules under which the cluster applies log entries.
    #[must_use]
    pub const fn rules(&self) -> Rules {
        Rules::of(self.version)
    }

    /// Most operators of a cluster.
    pub const OPERATORS_MAX: usize = 16;

    /// Returns how long a node's state counts as fresh.
    #[must_use]
    pub fn freshness_lease(&self) -> Duration {
        self.freshness_lease_ms.map_or(LEASE_DEFAULT, |ms| Duration::from_millis(ms.into()))
    }

    /// Returns the timing profile that nodes adopt when they start.
    #[must_use]
    pub fn timing_profile(&self) -> TimingProfile {
        self.timing.unwrap_or_default()
    }

    /// Returns the operator of a name.
    #[must_use]
    pub fn operator(&self, name: &CallerName) -> Option<&Operator> {
        self.operators.iter().find(|operator| operator.name == *name)
    }

    /// Tells whether the operators are different people, by name and by key, and enough of them to
    /// approve.
    #[must_use]
    pub fn can_approve(&self) -> bool {
        let operators = &self.operators;
        let differ = operators.iter().enumerate().all(|(at, one)| {
            let same =
                |other: &Operator| other.name == one.name || other.signing_key == one.signing_key;
            !operators[..at].iter().any(same)
        });
        differ
            && operators.len() <= Self::OPERATORS_MAX
            && (1..=operators.len()).contains(&usize::from(self.approvals_min))
    }

    /// Returns the command key of an epoch.
    #[must_use]
    pub fn command_key(&self, epoch: Epoch) -> Option<&[u8; 32]> {
        self.command_keys.iter().find(|key| key.epoch == epoch).map(|key| &key.public)
    }
}

impl_record!(ClusterRecord in Cluster, b"record");
