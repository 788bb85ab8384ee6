//! Why a call fails.
//!
//! [`CallError`] holds the facts, `reason.rs` gives each error its stable reason and status code,
//! and `failure.rs` turns it into what the caller sees.

mod convert;
pub mod failure;
mod invalid;
mod log_limit;
mod port;
pub mod reason;
mod unauthenticated;

use std::time::Duration;

use twinkeep_audit::{AppendError, TailError};
use twinkeep_core::access::{Permission, Role};
use twinkeep_core::id::{ApprovalId, InstanceId, KeyId, KeyVersionNumber, NodeId};
use twinkeep_core::key::{KeyState, KeyUsage};
use twinkeep_core::lifecycle::AliasName;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::secret::{AccountName, SecretName};
use twinkeep_core::state::Fault;

pub use self::invalid::Invalid;
pub use self::port::{ClusterError, ControlError, CustodyError, IssueError};
pub use self::unauthenticated::Unauthenticated;
use crate::limits::{
    CALLER_CALLS_MAX, CALLER_SCANS_MAX, CALLER_SEARCHES_MAX, CALLER_STREAMS_MAX,
    OVERDUE_WRITES_MAX, OverLimit, QUEUE_TIME_MAX, WRITE_OVERDUE_AFTER,
};

/// Names the roles that have a permission, as requests name them.
fn roles_with(permission: Permission) -> String {
    let roles = Role::ALL.iter().filter(|role| role.permits(permission));
    let names: Vec<_> = roles.map(|role| role.as_str().to_uppercase().replace('-', "_")).collect();
    if matches!(permission, Permission::Rewrap | Permission::ReEncrypt) {
        return "allow kms:Rewrap to re-encrypt under the same key and context, or kms:ReEncrypt \
                on both keys; KEY_USER has both"
            .to_owned();
    }
    match names.is_empty() {
        true => "allow it with a policy, such as secret-reader or secret-admin; no role has it"
            .to_owned(),
        false => format!("grant a role with this permission: {}", names.join(", ")),
    }
}

/// A ciphertext proves to its caller that the key once existed. Every denial has this text, so it
/// reveals nothing about the key.
const LOST_KEY: &str = " (a restore loses the keys that are newer than its backup)";

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The caller could not be authenticated.
    #[error(transparent)]
    Unauthenticated(#[from] Unauthenticated),
    /// The caller lacks the permission, or the resource does not exist. Both give the same message.
    #[error(
        "permission {0} is missing on the requested resource, or the resource does not \
         exist{lost}; an admin can {roles}",
        lost = if *.0 == Permission::Decrypt { LOST_KEY } else { "" },
        roles = roles_with(*.0)
    )]
    Denied(Permission),
    /// A role or policy allows the call, and a statement denies it.
    #[error(
        "a policy denies kms:{} for this call; an admin can find the statement with `twinkeep \
         access explain`",
        .0.action()
    )]
    DeniedByPolicy(Permission),
    /// The caller has the action, but what it asks for needs more access.
    #[error("{0}")]
    NeedsMoreAccess(&'static str),
    /// The caller could read later data through an alias on material that it knows.
    #[error(
        "{0} has been in use, and whoever knows imported or external material could decrypt what \
         applications encrypt with that name; choose a new name, or ask a caller that also has \
         ADMIN or KEY_USER on each instance that used it"
    )]
    UsedAlias(AliasName),
    /// The caller's change is based on an earlier state of a login role.
    #[error("expected_etag: the login role has changed since it was read; read it again")]
    OutdatedEtag,
    /// The caller's change is based on an earlier state of a policy.
    #[error("expected_document: the policy has changed since it was read; read it again")]
    OutdatedPolicy,
    /// The write would remove something, and the request does not ask for that.
    #[error("this would remove {0}; to confirm that, set replace (--replace)")]
    Removes(String),
    /// A login role would make its caller's access local, which other credentials would lose.
    #[error(
        "this role would take the access of {0} in this instance from the certificates, \
         AccessKeys and tokens of that name; give the role another caller, or revoke that access \
         first, and grant it again once the role exists"
    )]
    TakesAccess(twinkeep_core::name::CallerName),
    /// The caller whose roles are to be revoked may be mistyped.
    #[error("{0} has never had a role in this instance; check the name")]
    NeverGranted(twinkeep_core::name::CallerName),
    /// The serial number to revoke may be mistyped.
    #[error(
        "no certificate with the serial number {0} is on record; check the number, give the \
         certificate itself, or set unrecorded (--unrecorded) for one from `twinkeep init` or one \
         that a restore has lost"
    )]
    UnrecordedCertificate(twinkeep_core::credential::Serial),
    /// The change would remove the caller's own ability to manage access.
    #[error("this would lock you out: {0}")]
    OwnLockout(&'static str),
    /// An approval rule gates the call, and its request lacks signatures.
    #[error(
        "this change needs approval; have the approvers run `twinkeep approval approve {id}`, \
         then repeat the identical call before {expires}"
    )]
    ApprovalRequired {
        /// The pending request.
        id: ApprovalId,
        /// When it expires.
        expires: String,
    },
    /// The step does not suit the phase of the CA rotation.
    #[error("{0}")]
    CaPhase(&'static str),
    /// Callers depend on the CAs that would no longer be trusted.
    #[error(
        "callers such as {0} still depend on the CAs that would no longer be trusted; list them \
         with `twinkeep cluster rotate-ca status` and renew their certificates, or set force \
         (--force)"
    )]
    OldCertificatesInUse(twinkeep_core::name::CallerName),
    /// Several of the caller's instances have a secret of this name.
    #[error("secret {0} exists in several instances; give instance_id (--instance)")]
    AmbiguousSecret(SecretName),
    /// A new JWT issuer's keys cannot be fetched.
    #[error("the issuer's keys cannot be loaded: {0}")]
    Jwks(String),
    /// A field of the request is wrong.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// An encrypted page token cannot be decrypted.
    #[error(
        "page_token is damaged, belongs to another caller or list, or predates a rotation of the \
         cluster's keys; start the list again with an empty page_token"
    )]
    InvalidPageToken,
    /// A field of the request is over its limit.
    #[error(transparent)]
    OverLimit(#[from] OverLimit),
    /// The caller has as many calls open as it may.
    #[error(
        "the caller already has {CALLER_CALLS_MAX} calls in flight on this node; retry when one \
         completes"
    )]
    Busy,
    /// A batch found no room for its response before its deadline.
    #[error(
        "the batch was not started before its deadline, because the connection's running batches \
         and unread responses fill its memory (at most 16 MiB); read responses promptly, or send \
         fewer batches at a time"
    )]
    NoRoomForResponse,
    /// The connection is over the port's limit, and the caller is not an operator.
    #[error(
        "this node has no free connection; call another node, close idle connections, or raise \
         api.connections-max (https.connections-max for HTTPS)"
    )]
    ConnectionsFull,
    /// The call waited too long in the queue.
    #[error(
        "this node is overloaded: the call was not started within {} ms; retry later, or call \
         another node",
        QUEUE_TIME_MAX.as_millis()
    )]
    Overloaded,
    /// The call allows shedding, and its audit record would wait for a slow disk.
    #[error(
        "this node's audit disk is slow; call another node, or repeat the call without allowing \
         shedding"
    )]
    AuditLogSlow,
    /// The call allows shedding, and needs state that this node has not applied yet.
    #[error(
        "this node's state is behind; call another node, or repeat the call without allowing \
         shedding"
    )]
    StateBehind,
    /// The caller has as many streams open as it may.
    #[error(
        "the caller already has {CALLER_STREAMS_MAX} crypto streams open on this node; reuse \
         those streams, or call another node"
    )]
    TooManyStreams,
    /// The caller has as many audit searches open as it may.
    #[error(
        "the caller already has {CALLER_SEARCHES_MAX} audit searches open on this node; retry \
         when one completes"
    )]
    TooManySearches,
    /// A field was corrupted in transit.
    #[error(
        "{field} does not match {field}_crc32c: the data was corrupted in transit; retry the call"
    )]
    Checksum {
        /// The field.
        field: &'static str,
    },
    /// The resource does not exist. Returned only to callers who may list all resources of its
    /// kind.
    #[error("{what} {id} does not exist")]
    NotFound {
        /// `key`, `instance`, `node` or `key version`.
        what: &'static str,
        /// Its id as the caller wrote it, checked.
        id: String,
    },
    /// The caller may use aliases of this name in several instances.
    #[error("{0} exists in several instances; write INSTANCE/{0}")]
    AmbiguousAlias(AliasName),
    /// The caller has access to several instances and no default, so this name is not looked up.
    #[error(
        "{0} is ambiguous: the caller has access to several instances, and none is its default; \
         name the instance (INSTANCE/alias/NAME, or --instance), or have a cluster admin run \
         `twinkeep access set-default-instances`"
    )]
    NoDefaultInstance(String),
    /// A call about the whole cluster came by an instance's name.
    #[error(
        "an instance's endpoint reaches only that instance; for this call, connect to a node's \
         own name or address"
    )]
    InstanceEndpoint,
    /// The instance's end date has passed.
    #[error(
        "instance {0} has expired and keeps all its keys; an admin can renew it with `twinkeep \
         instance renew {0} --months N`"
    )]
    InstanceExpired(InstanceId),
    /// The call comes from outside the instance's VPCs.
    #[error(
        "the source address {} is in no VPC that is associated with instance {instance}; an admin \
         can run `twinkeep instance associate-vpc`, or add the address to a VPC",
        address.map_or_else(|| "of this call".to_owned(), |address| address.to_string())
    )]
    OutsideVpc {
        /// The instance.
        instance: InstanceId,
        /// The TCP peer.
        address: Option<std::net::IpAddr>,
    },
    /// This node is in neither of the instance's zones.
    #[error(
        "this node's zone does not serve instance {0}; call a node in one of the instance's zones"
    )]
    OtherZone(InstanceId),
    /// The instance's callers exceed its QPS quota.
    #[error(
        "instance {instance} is over its quota of {qps} operations per second; retry later, or \
         have an admin upgrade it"
    )]
    Throttled {
        /// The instance.
        instance: InstanceId,
        /// Its quota.
        qps: u32,
        /// When the quota has room again.
        retry_after: Duration,
    },
    /// The caller or instance exceeds a rate limit of control calls.
    #[error(
        "the rate limit {limit} of {per_s} per second is exceeded; retry later, or have a cluster \
         admin run `twinkeep cluster rate-limits --{limit} RATE`"
    )]
    RateLimited {
        /// The limit, such as `caller-writes`.
        limit: &'static str,
        /// Its calls per second.
        per_s: u32,
        /// When the limit has room again.
        retry_after: Duration,
    },
    /// The call's deadline passed while it waited for its caller's other scans.
    #[error(
        "the call waited until its deadline, because this node runs at most {CALLER_SCANS_MAX} \
         such lists of a caller at a time, and twice as many of a tenant; send fewer in parallel, \
         or have a cluster admin run \
         `twinkeep cluster rate-limits --caller-reads RATE --instance-reads RATE`"
    )]
    TooManyScans,
    /// The instance has too many overdue writes.
    #[error(
        "{OVERDUE_WRITES_MAX} writes of this instance have been waiting on this node for over \
         {} s; retry later, with fewer writes in parallel",
        WRITE_OVERDUE_AFTER.as_secs()
    )]
    WritesOverdue,
    /// A full backlog stops the use of keys.
    #[error(
        "this node has too many undelivered audit records to use keys of instance {0}; `twinkeep \
         audit status` shows why delivery is failing"
    )]
    AuditBacklogFull(InstanceId),
    /// An instance's admin names a shared resource that is not assigned to the instance.
    #[error("{0}")]
    NotAssigned(&'static str),
    /// Another instance or the seal has the HSM user on this endpoint.
    #[error(
        "{owner} has the same HSM user on endpoint {endpoint}, and wrong passwords would lock it \
         out; assign another endpoint or user"
    )]
    HsmUserInUse {
        /// The endpoint.
        endpoint: twinkeep_core::name::EndpointName,
        /// The instance or the seal, for people.
        owner: String,
    },
    /// Keys or secrets depend on the object that the call would delete. The text has the remedy.
    #[error("{0}")]
    InUse(String),
    /// A release would destroy these keys.
    #[error(
        "the release would destroy keys that have deletion protection: {0}; turn it off for each \
         key first, with `twinkeep key unprotect`"
    )]
    ProtectedKeys(String),
    /// A database refused a step, or was not reached.
    #[error("{0} failed: {1}")]
    Database(&'static str, Box<twinkeep_database::Error>),
    /// Another instance rotates the account in the same database.
    #[error(
        "instance {1} rotates the account `{0}` at the same address, and two rotations would lock \
         each other out; remove that rotation first"
    )]
    DatabaseAccountShared(AccountName, InstanceId),
    /// A rotation would leave a connection without a working administrator.
    #[error("rotating secret {0} would lock out the administrator of database connection {1}: {2}")]
    LocksOutAdministrator(SecretName, twinkeep_core::name::ConnectionName, &'static str),
    /// The value of a secret that a rotation needs has the wrong shape.
    #[error("secret {0} is not a database credential: {1}")]
    NotACredential(SecretName, &'static str),
    /// A zone was lost during a rotation, before the database was changed.
    #[error("zone {0} is unavailable; the rotation continues when both zones are in sync")]
    RotationNeedsZone(twinkeep_core::name::ZoneName),
    /// The leader recorded this failure.
    #[error("the secret was not rotated, and the cluster keeps retrying: {0}")]
    RotationFailed(String),
    /// The test write to a bucket failed.
    #[error("bucket: {0}")]
    Bucket(#[from] twinkeep_delivery::BucketError),
    /// A re-import brings other material.
    #[error("the material for key {key} {problem}")]
    IncorrectMaterial {
        /// The key.
        key: KeyId,
        /// What is wrong, and the remedy.
        problem: &'static str,
    },
    /// The key's state forbids its use.
    #[error("key {key} is {state}; {hint}", hint = hint(*.state))]
    KeyUnusable {
        /// The key.
        key: KeyId,
        /// Its state.
        state: KeyState,
    },
    /// The key version was created a moment ago and may not survive the loss of a zone yet.
    #[error(
        "version {version} of key {key} cannot be used until it is durable in every zone; retry \
         the call"
    )]
    NotDurableYet {
        /// The key.
        key: KeyId,
        /// Its version.
        version: KeyVersionNumber,
    },
    /// A ciphertext names a version that this node does not have, and the node cannot find out
    /// whether it exists.
    #[error(
        "this node has not seen version {version} of key {key} and cannot reach the leader; retry \
         on another node"
    )]
    VersionNotSeen {
        /// The key.
        key: KeyId,
        /// The version in the ciphertext.
        version: KeyVersionNumber,
    },
    /// A ciphertext names a version number that only an earlier incarnation can have used.
    #[error(
        "key {key} has no version {version}: it was lost when the cluster was restored or \
         recovered, or the ciphertext is damaged; only a backup with that version can decrypt it"
    )]
    KeyVersionLost {
        /// The key.
        key: KeyId,
        /// The version in the ciphertext.
        version: KeyVersionNumber,
    },
    /// A member of the cluster was to be acknowledged as lost.
    #[error(
        "node {0} is still a member of the cluster and may deliver more records; if it is lost, \
         run `twinkeep cluster remove {0}` first"
    )]
    NodeNotLost(NodeId),
    /// The version is below a minimum version of its transit key.
    #[error(
        "version {version} of key {key} is too old: the key's {setting} is {min}; use a newer \
         version, or lower the minimum"
    )]
    KeyVersionTooOld {
        /// The key.
        key: KeyId,
        /// The version in the request.
        version: KeyVersionNumber,
        /// The name of the minimum.
        setting: &'static str,
        /// Its value.
        min: KeyVersionNumber,
    },
    /// A verification without a version reached its limit before the key's oldest version.
    #[error(
        "key {key} has too many versions to try them all, and none from {oldest_tried} on \
         matches; name the version (--key-version), or raise the key's \
         min_decryption_version to {oldest_tried} if its older versions are no longer needed"
    )]
    VersionsUntried {
        /// The key.
        key: KeyId,
        /// The last version that was tried.
        oldest_tried: KeyVersionNumber,
    },
    /// A hardware or external instance was asked for a transit key.
    #[error("transit keys need a software instance; choose one, or create an ordinary key")]
    TransitNeedsSoftware,
    /// The key is not of a kind that can be rotated.
    #[error("key {key} cannot be rotated: {why}; create a new key instead")]
    NotRotatable {
        /// The key.
        key: KeyId,
        /// Why not.
        why: &'static str,
    },
    /// A secret would be encrypted under a key version that an attacker may know.
    #[error(
        "key {0} was exposed in a compromise and cannot be rotated, so it encrypts no more \
         secrets; create a new key, and move the secret to it with `twinkeep secret re-encrypt`"
    )]
    KeyExposed(KeyId),
    /// The key is for something else.
    #[error("key {key} is for {usage}; this call requires a key for {wanted}")]
    WrongUsage {
        /// The key.
        key: KeyId,
        /// The key's usage.
        usage: KeyUsage,
        /// The usage that the call needs.
        wanted: KeyUsage,
    },
    /// An administrator tried to revoke their own admin role. The other holders may be names for
    /// which no credential exists.
    #[error(
        "administrators cannot revoke their own admin role, so that a working admin always \
         remains; grant the role to another caller, who can then revoke yours"
    )]
    OwnAdmin,
    /// The timing profile would reduce the cluster's availability.
    #[error("the timing profile does not suit this cluster: {0}; use `force` to set it anyway")]
    UnsuitableTiming(String),
    /// Data nodes disagree about the time, so none of their clocks can replace the replicated one.
    #[error(
        "the clock of node {node} differs from this node's by {seconds} s; correct the clocks of \
         all data nodes first"
    )]
    ClocksDisagree {
        /// The other node.
        node: NodeId,
        /// The difference.
        seconds: u64,
    },
    /// The ciphertext does not open, for whatever cause.
    #[error("the ciphertext cannot be decrypted with this key and encryption context")]
    InvalidCiphertext,
    /// The ciphertext is of another key than the current and former keys of the request's alias.
    #[error(
        "the ciphertext is of key {0}, which is not known to have or have had the alias; if you \
         trust that key, give its id, or list it in allowed_keys of DataKeys"
    )]
    NotFormerKey(KeyId),
    /// State that the call depends on changed while the call ran.
    #[error("the key or the caller's roles changed during the call; retry the call")]
    ConcurrentChange,
    /// The node's state is too stale for the key, or for a read that a revocation may have ended.
    #[error(
        "this node has not heard from a leader {}, and its state is too stale for this call; \
         call another node",
        for_how_long(*.age)
    )]
    StaleState {
        /// Time since the state was last known to be new; `None` on a node that never knew.
        age: Option<Duration>,
    },
    /// A revocation is committed, but the deadline came before it was in force everywhere.
    #[error(
        "the change is stored, but not in force yet: {0}; repeat the call, which succeeds once no \
         node can use the earlier state"
    )]
    NotInForce(String),
    /// A token has revoked itself, so it cannot repeat the call.
    #[error("the token is revoked, but that is not in force yet: {0}; a repeat would be refused")]
    LogoutNotInForce(String),
    /// A removal finds nothing to remove, but an earlier attempt may not be in force everywhere.
    #[error("nothing is left to remove, but an earlier removal may not be in force yet: {0}")]
    RemovalNotInForce(String),
    /// The node's disk may be an old copy, with keys and roles that have since been revoked.
    #[error(
        "since this node started, no peer has confirmed that its disk was not rolled back; call \
         another node, or check this node's logs if there is none"
    )]
    DiskUnconfirmed,
    /// The cluster version is below those that this release serves.
    #[error(
        "this node serves no callers, because the cluster version is below {}; run this release \
         on all nodes, unseal them, and run `twinkeep cluster raise-version --socket \
         DATA_DIR/admin.sock` on one of them, or roll this node back and upgrade through the \
         previous release",
        twinkeep_core::record::ClusterVersion::OLDEST_SERVED.0
    )]
    MigrationRequired,
    /// The replicated state refused the change.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The replicated state could not be read or changed.
    #[error(transparent)]
    Control(ControlError),
    /// A record was neither sealed nor opened.
    #[error(transparent)]
    Custody(#[from] CustodyError),
    /// The key's backend failed.
    #[error(transparent)]
    Backend(#[from] twinkeep_crypto::Error),
    /// The backend refuses material that the store holds.
    #[error("the key's backend rejected the stored key material")]
    BadMaterial(#[source] twinkeep_crypto::Error),
    /// An HSM was not connected. Never sent again by clients: each attempt may cost its user a try.
    #[error("the HSM was not connected: {0}")]
    NotConnected(String),
    /// The HSM was not reached and no password was sent, so another node may succeed.
    #[error("the HSM was not connected, and no password was tried: {0}")]
    HsmNotReached(String),
    /// The HSM or the cluster failed during an import's single attempt. A retry would only report
    /// that the import does not exist.
    #[error("an import allows only one attempt; start a new import: {0}")]
    ImportSpent(String),
    /// The cluster was not changed.
    #[error(transparent)]
    Cluster(ClusterError),
    /// There is no certificate.
    #[error(transparent)]
    Issue(#[from] IssueError),
    /// The audit log does not work.
    #[error("the audit log of this node is not accepting records; call another node")]
    Audit(#[from] AppendError),
    /// The audit log did not work before the handler could run, so nothing has changed.
    #[error("the audit log of this node is not accepting records; call another node")]
    AuditAtAdmission(#[source] AppendError),
    /// The audit log cannot be read.
    #[error("the audit log of this node cannot be read")]
    AuditTail(#[from] TailError),
    /// The state store failed.
    #[error(transparent)]
    State(#[from] Fault),
    /// A change came back as another kind of change.
    #[error("a write returned the unexpected result {0:?}")]
    UnexpectedOutcome(Box<Applied>),
    /// The replicated state lacks a record that another one names.
    #[error("the replicated state lacks {0}")]
    Missing(String),
    /// Background work on one key or secret panicked.
    #[error("the work panicked")]
    Panicked,
}

impl CallError {
    /// Returns a function that names the step in which a database failed.
    pub fn database(step: &'static str) -> impl Fn(twinkeep_database::Error) -> Self + Copy {
        move |error| Self::Database(step, Box::new(error))
    }

    /// Marks the error of a call whose handler has not run.
    pub(crate) fn at_admission(self) -> Self {
        match self {
            Self::Audit(error) => Self::AuditAtAdmission(error),
            other => other,
        }
    }
}

const fn hint(state: KeyState) -> &'static str {
    match state {
        KeyState::Enabled => "it may be used",
        KeyState::Disabled => "a key admin can enable it again",
        KeyState::PendingDeletion => "a key admin can cancel its deletion",
        KeyState::Destroyed => "its material no longer exists",
        KeyState::PendingImport => {
            "its material has expired, was deleted or was never imported; a key admin can import it"
        }
    }
}

fn for_how_long(age: Option<Duration>) -> String {
    age.map_or_else(|| "since it started".to_owned(), |age| format!("for {} s", age.as_secs()))
}
