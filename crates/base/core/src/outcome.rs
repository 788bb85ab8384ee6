//! The outcome of a command. A refusal is an outcome too, and is the same on every node.

use crate::access_point::AccessPointRefusal;
use crate::admission::AdmissionOrder;
use crate::approvals::ApprovalRefusal;
use crate::ca::CaRefusal;
use crate::clock::{UnixMs, Utc};
use crate::credential::CredentialRefusal;
use crate::external::ExternalRefusal;
use crate::hsm::HsmRefusal;
use crate::id::{InstanceId, KeyId, NodeId, Revision};
use crate::instance::InstanceRefusal;
use crate::key::{IllegalTransition, KeySpec, KeyUsage};
use crate::lifecycle::LifecycleRefusal;
use crate::name::{CallerName, InstanceName, ZoneName};
use crate::network::NetworkRefusal;
use crate::policy::PolicyRefusal;
use crate::record::{
    Admission, Binding, ClusterRecord, ClusterVersion, InstanceRecord, KeyRecord, NodeRecord,
    Reservation,
};
use crate::replication::Mode;
use crate::root::RootRefusal;
use crate::secret::{RotationRefusal, SecretRefusal};
use crate::topology::Misplaced;

/// What came of a command.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum Outcome {
    /// It was done.
    #[n(1)]
    Applied(#[n(0)] Applied),
    /// It changed nothing.
    #[n(2)]
    Refused(#[n(0)] Refusal),
}

/// The record as a command left it.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum Applied {
    /// The cluster was initialized, or its clock, marker, mode or leadership changed.
    #[n(1)]
    Cluster,
    /// A key was created or changed.
    #[n(2)]
    Key(#[n(0)] Box<KeyRecord>),
    /// An instance was created or changed.
    #[n(3)]
    Instance(#[n(0)] Box<InstanceRecord>),
    /// A caller's grants were set.
    #[n(4)]
    Binding(#[n(0)] Box<Binding>),
    /// A node may join.
    #[n(5)]
    Admission(#[n(0)] Box<Admission>),
    /// Nodes were recorded or changed.
    #[n(6)]
    Nodes(#[n(0)] Vec<NodeRecord>),
    /// An object may be created in an HSM.
    #[n(7)]
    Reserved(#[n(0)] Box<Reservation>),
    /// An AccessKey was created or revoked.
    #[n(8)]
    AccessKey(#[n(0)] Box<crate::access_key::AccessKey>),
    /// A secret was created, changed or deleted.
    #[n(9)]
    Secret(#[n(0)] Box<crate::secret::Secret>),
    /// Credentials were recorded or revoked.
    #[n(10)]
    Credentials(#[n(0)] Vec<crate::credential::Credential>),
    /// A database connection was created, changed or deleted.
    #[n(11)]
    Connection(#[n(0)] Box<crate::secret::DatabaseConnection>),
    /// A request for approval was stored or signed.
    #[n(12)]
    Approval(#[n(0)] Box<crate::approvals::Request>),
}

/// Why a command changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, minicbor::Encode, minicbor::Decode)]
#[expect(missing_docs, reason = "the messages explain the undocumented fields")]
pub enum Refusal {
    /// The bytes are no batch of commands.
    #[error("the batch cannot be decoded")]
    #[n(1)]
    Malformed,
    /// No trusted node signed the batch.
    #[error("the batch is not signed by a data node of this cluster and incarnation")]
    #[n(2)]
    Unsigned,
    /// It was held back too long.
    #[error(
        "the change expired before it was applied: it was valid until {}, and the cluster time is \
         {}; retry, and check the clocks with `twinkeep doctor`",
        Utc(*.not_after_ms),
        Utc(*.now_ms)
    )]
    #[n(3)]
    Expired {
        /// When the batch expired.
        #[n(0)]
        not_after_ms: UnixMs,
        /// The replicated clock.
        #[n(1)]
        now_ms: UnixMs,
    },
    /// The cluster is already initialized, or not yet.
    #[error("the cluster is already initialized")]
    #[n(4)]
    AlreadyInitialized,
    /// Another change came first.
    #[error("the record is at revision {}, not at {}", shown(.found), shown(.expected))]
    #[n(5)]
    RevisionMismatch {
        /// What the proposer saw.
        #[n(0)]
        expected: Option<Revision>,
        /// The stored revision.
        #[n(1)]
        found: Option<Revision>,
    },
    /// No such key.
    #[error("key {0} does not exist")]
    #[n(6)]
    NoKey(#[n(0)] KeyId),
    /// The id is taken.
    #[error("key {0} exists")]
    #[n(7)]
    KeyExists(#[n(0)] KeyId),
    /// No such instance.
    #[error("instance {0} does not exist")]
    #[n(8)]
    NoInstance(#[n(0)] InstanceId),
    /// The id or the name is taken. Ids are random, so the message names only the name.
    #[error("an instance named {name} already exists; choose another name")]
    #[n(9)]
    InstanceExists {
        #[n(0)]
        id: InstanceId,
        #[n(1)]
        name: InstanceName,
    },
    /// The key's state does not allow it.
    #[error(transparent)]
    #[n(10)]
    IllegalTransition(#[n(0)] IllegalTransition),
    /// Spec and usage do not go together.
    #[error("a key of spec {spec} cannot be used for {usage}")]
    #[n(11)]
    UsageMismatch {
        #[n(0)]
        spec: KeySpec,
        #[n(1)]
        usage: KeyUsage,
    },
    /// The sealed record is not the one that the command is about.
    #[error("the sealed record does not belong to what the command creates")]
    #[n(12)]
    SealedElsewhere,
    /// The token was used for something else.
    #[error("the idempotency token was used for another request; generate a new token")]
    #[n(13)]
    TokenReused,
    /// The last administrator would be gone.
    #[error("no caller would have the cluster-wide admin role; grant it to another caller first")]
    #[n(14)]
    LastAdmin,
    /// Too many of something.
    #[error("at most {max} {what}")]
    #[n(15)]
    LimitReached {
        /// The name of the limited resource.
        #[n(0)]
        what: String,
        #[n(1)]
        max: u64,
    },
    /// No such node, or one that was removed.
    #[error("node {0} does not exist or was removed")]
    #[n(16)]
    NoNode(#[n(0)] NodeId),
    /// The id belongs to another node, or once did.
    #[error(
        "node id {0} was used before, and ids are never reused; give the node an empty data \
         directory and admit its new key"
    )]
    #[n(17)]
    NodeIdTaken(#[n(0)] NodeId),
    /// The node has no admission, or another one.
    #[error(
        "the node has no matching open admission: its role and zone must match the order; create \
         a new order and admit the node again, after any earlier admission of its key has expired"
    )]
    #[n(18)]
    NotAdmitted,
    /// The order would last too long.
    #[error(
        "the order is valid for another {} s, but the maximum is {} s; create an order that \
         expires sooner and have it approved",
        seconds(*.expires_ms, *.now_ms),
        AdmissionOrder::TTL_MAX_MS / 1000
    )]
    #[n(19)]
    AdmissionTooLong {
        /// When the order expires.
        #[n(0)]
        expires_ms: UnixMs,
        /// The time that the expiry was compared with.
        #[n(1)]
        now_ms: UnixMs,
    },
    /// The key joined already.
    #[error(
        "a node with this public key is already registered, or was admitted with another role or \
         zone; wait {} minutes for that admission to expire, or generate a new key in an empty \
         data directory",
        Admission::TTL_MAX_MS / 60_000
    )]
    #[n(20)]
    KeyJoined,
    /// The placement breaks a rule.
    #[error(transparent)]
    #[n(21)]
    Misplaced(#[n(0)] Misplaced),
    /// The members do not support the version, or the cluster already has it.
    #[error("the cluster is at version {from:?} and cannot be raised to {to:?}")]
    #[n(22)]
    VersionNotRaised {
        /// The current version.
        #[n(0)]
        from: ClusterVersion,
        /// The requested version.
        #[n(1)]
        to: ClusterVersion,
    },
    /// The command names no caller where one is needed.
    #[error("the command has no caller")]
    #[n(23)]
    NoActor,
    /// No data node would vote any more, and the keys would be gone.
    #[error(
        "the cluster would have no voting data node left, and no keys; admit and promote another \
         data node first"
    )]
    #[n(24)]
    LastVoter,
    /// The order is over.
    #[error(
        "the order expired {} s ago; create a new order and have it approved again",
        seconds(*.now_ms, *.expires_ms)
    )]
    #[n(25)]
    AdmissionExpired {
        /// When the order expired.
        #[n(0)]
        expires_ms: UnixMs,
        /// The time that the expiry was compared with.
        #[n(1)]
        now_ms: UnixMs,
    },
    /// The name is none of the operators'.
    #[error(
        "`{0}` is not an operator of this cluster; `twinkeep cluster root-key` lists the operators"
    )]
    #[n(26)]
    NoOperator(#[n(0)] CallerName),
    /// One person would count as two.
    #[error("operator {0} approved twice and counts once; provide one approval per operator")]
    #[n(27)]
    ApprovedTwice(#[n(0)] CallerName),
    /// The signature is over something else, or of another key.
    #[error(
        "the approval of operator {0} is invalid: it must be signed with the key of {0} over \
         exactly this order, for this cluster and incarnation"
    )]
    #[n(28)]
    WrongApproval(#[n(0)] CallerName),
    /// Not enough people have looked at it.
    #[error(
        "the order has {given} of {needed} required approvals; have more operators sign it with \
         `twinkeep operator approve`"
    )]
    #[n(29)]
    TooFewApprovals {
        /// How many approved.
        #[n(0)]
        given: u8,
        /// How many have to.
        #[n(1)]
        needed: u8,
    },
    /// The initial operators could never approve an order.
    #[error(
        "a cluster needs 1 to {} operators, each with a unique name and key, and no fewer than \
         the approval threshold",
        ClusterRecord::OPERATORS_MAX
    )]
    #[n(30)]
    InvalidOperators,
    /// The mode does not follow from the current mode, or names a zone that cannot be lost.
    #[error("the replication mode is `{from}` and cannot become `{to}`")]
    #[n(31)]
    IllegalMode {
        /// The current mode.
        #[n(0)]
        from: Box<Mode>,
        /// The requested mode.
        #[n(1)]
        to: Box<Mode>,
    },
    /// The marker covers itself or what comes after it.
    #[error("entry {index} cannot mark entry {upto} as durable")]
    #[n(32)]
    MarkerAhead {
        /// The entry that would be covered.
        #[n(0)]
        upto: u64,
        /// The entry that says so.
        #[n(1)]
        index: u64,
    },
    /// The command needs a higher cluster version.
    #[error(
        "this needs cluster version {}, and the cluster is at {}; upgrade all nodes, then run \
         `twinkeep cluster raise-version`",
        .needed.0,
        .present.0
    )]
    #[n(33)]
    VersionTooLow {
        /// The current version.
        #[n(0)]
        present: ClusterVersion,
        /// The minimum version.
        #[n(1)]
        needed: ClusterVersion,
    },
    /// No node in the zone could be the leader.
    #[error("zone {0} has no voting data node; see `twinkeep zone list`")]
    #[n(34)]
    NoDataZone(#[n(0)] ZoneName),
    /// No node outside the zone could be the leader.
    #[error(
        "zone {0} is the only zone with voting data nodes, so no other zone can take over \
         leadership"
    )]
    #[n(35)]
    LastDataZone(#[n(0)] ZoneName),
    /// One zone must remain available for leadership.
    #[error(
        "zone {drained} is already drained; run `twinkeep zone undrain {drained}` before draining \
         {zone}"
    )]
    #[n(36)]
    OtherZoneDrained {
        /// The zone that is already drained.
        #[n(0)]
        drained: ZoneName,
        /// The requested zone.
        #[n(1)]
        zone: ZoneName,
    },
    /// The other zone does not hold everything yet.
    #[error(
        "zone {zone} is needed because the replication mode is `{mode}`; drain it once `twinkeep \
         zone list` shows both zones in sync"
    )]
    #[n(37)]
    ZoneNeeded {
        /// The requested zone.
        #[n(0)]
        zone: ZoneName,
        #[n(1)]
        mode: Box<Mode>,
    },
    /// It has to do with an HSM.
    #[error(transparent)]
    #[n(38)]
    Hsm(
        #[n(0)]
        #[from]
        HsmRefusal,
    ),
    /// The replicated clock changed after the command to set it back was signed.
    #[error("the replicated clock changed concurrently; try again")]
    #[n(39)]
    ClockMoved,
    /// It has to do with a key's lifecycle.
    #[error(transparent)]
    #[n(40)]
    Lifecycle(
        #[n(0)]
        #[from]
        LifecycleRefusal,
    ),
    /// It has to do with an instance's placement, terms or release.
    #[error(transparent)]
    #[n(41)]
    Instance(
        #[n(0)]
        #[from]
        InstanceRefusal,
    ),
    /// It has to do with VPCs and vSwitches.
    #[error(transparent)]
    #[n(42)]
    Network(
        #[n(0)]
        #[from]
        NetworkRefusal,
    ),
    /// It has to do with an external instance or the XKS proxy.
    #[error(transparent)]
    #[n(43)]
    External(
        #[n(0)]
        #[from]
        ExternalRefusal,
    ),
    /// No such AccessKey.
    #[error("AccessKey {0} does not exist; see `twinkeep access list-access-keys`")]
    #[n(44)]
    NoAccessKey(#[n(0)] crate::access_key::AccessKeyId),
    /// It has to do with a secret.
    #[error(transparent)]
    #[n(45)]
    Secret(
        #[n(0)]
        #[from]
        SecretRefusal,
    ),
    /// It has to do with a policy.
    #[error(transparent)]
    #[n(46)]
    Policy(
        #[n(0)]
        #[from]
        PolicyRefusal,
    ),
    /// It has to do with a certificate, token or JWT issuer.
    #[error(transparent)]
    #[n(47)]
    Credential(
        #[n(0)]
        #[from]
        CredentialRefusal,
    ),
    /// It has to do with an access point.
    #[error(transparent)]
    #[n(48)]
    AccessPoint(
        #[n(0)]
        #[from]
        AccessPointRefusal,
    ),
    /// A bucket's URL overlaps the one that the text describes.
    #[error(
        "bucket: the URL overlaps {0}; choose another directory or prefix, neither inside nor \
         above that one"
    )]
    #[n(51)]
    BucketOverlaps(#[n(0)] String),
    /// It has to do with a CA rotation.
    #[error(transparent)]
    #[n(62)]
    Ca(
        #[n(0)]
        #[from]
        CaRefusal,
    ),
    /// It has to do with a root key rotation.
    #[error(transparent)]
    #[n(63)]
    Root(
        #[n(0)]
        #[from]
        RootRefusal,
    ),
    /// The command was signed, or one of its records was sealed, under an earlier root key.
    #[error("the root key was rotated while the change was in progress; try again")]
    #[n(64)]
    EpochChanged,
    /// A report of continuous backup is for another schedule, or is behind the stored progress.
    #[error("the snapshot schedule or the backup's progress changed concurrently; try again")]
    #[n(71)]
    StaleLogReport,
    /// The refusal concerns a database connection or a secret's rotation.
    #[error(transparent)]
    #[n(72)]
    Rotation(
        #[n(0)]
        #[from]
        RotationRefusal,
    ),
    /// The refusal concerns an approval rule or request.
    #[error(transparent)]
    #[n(80)]
    Approval(
        #[n(0)]
        #[from]
        ApprovalRefusal,
    ),
}

impl Refusal {
    /// Refuses to create more than `max` of `what`.
    pub fn limit(what: &str, max: u64) -> Self {
        Self::LimitReached { what: what.to_owned(), max }
    }
}

/// Returns how much later the one is, in seconds rounded up.
fn seconds(later_ms: UnixMs, earlier_ms: UnixMs) -> u64 {
    later_ms.saturating_sub(earlier_ms).div_ceil(1000)
}

fn shown(revision: &Option<Revision>) -> String {
    revision.map_or_else(|| "none".to_owned(), |r| r.to_string())
}
