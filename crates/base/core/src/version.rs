//! The cluster version, which gates changes to commands and stored formats.

use crate::state::Fault;

/// Gates every change of `apply` and of formats: a cluster behaves as the oldest of its members
/// until an operator raises it.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, minicbor::Encode, minicbor::Decode,
)]
#[cbor(transparent)]
pub struct ClusterVersion(#[n(0)] pub u32);

impl ClusterVersion {
    /// The newest that this build can be raised to.
    pub const NEWEST: Self = Self::FINAL_LIFETIMES;
    /// The version that every node supports.
    pub const FIRST: Self = Self(1);
    /// From here on the cluster has a replication mode, and key versions wait for their marker
    /// ([`crate::replication`]).
    pub const ZONE_GUARANTEES: Self = Self(2);
    /// From here on nodes take part only after they have asked others what they may have forgotten,
    /// and believe only those that do so too.
    pub const BOOT_HANDSHAKE: Self = Self(3);
    /// Adds the replicated leadership settings ([`crate::leadership`]).
    pub const LEADERSHIP: Self = Self(3);
    /// Adds forced recovery ([`crate::recovery`]), so starting nodes need peer confirmation.
    pub const RECOVERY: Self = Self(4);
    /// From here on a request that found nothing to do finds nothing to do when it comes again.
    pub const KEPT_REFUSALS: Self = Self(5);
    /// From here on a removal is dated no earlier than its signature, also where the replicated
    /// clock stands still.
    pub const SIGNED_REMOVALS: Self = Self(6);
    /// From here on there are hardware instances and seals by an HSM ([`crate::hsm`]).
    pub const HARDWARE: Self = Self(7);
    /// Adds the command that sets the replicated clock back.
    pub const SET_CLOCK: Self = Self(8);
    /// Adds rotation on demand.
    pub const ROTATION: Self = Self(8);
    /// Adds [`crate::lifecycle`], and HTTPS as a surface in audit records.
    pub const LIFECYCLE: Self = Self(9);
    /// Adds [`crate::instance`] and [`crate::network`].
    pub const INSTANCES: Self = Self(10);
    /// Adds [`crate::audit`], and lets nodes compress and prune their audit logs.
    pub const AUDIT: Self = Self(11);
    /// External instances, endpoint services, AccessKeys, the XKS proxy and `AES_256_GCM` keys.
    pub const EXTERNAL: Self = Self(12);
    /// Adds [`crate::secret`], [`crate::policy`], [`crate::credential`] and the quota of bindings.
    pub const SECRETS: Self = Self(13);
    /// Adds [`crate::access_point`].
    pub const ACCESS_POINTS: Self = Self(14);
    /// Adds host names in node records, and moves to other addresses ([`crate::address`]).
    pub const ADDRESSES: Self = Self(14);
    /// Adds [`crate::backup`].
    pub const BACKUPS: Self = Self(14);
    /// Adds [`crate::timing`].
    pub const TIMING_PROFILES: Self = Self(14);
    /// Adds [`crate::access::Role::Unsealer`].
    pub const UNSEALER_ROLE: Self = Self(14);
    /// Adds tenant isolation: default instances, and assignments of shared resources. Also protects
    /// the keys that secrets use.
    pub const TENANTS: Self = Self(15);
    /// Keeps the cost of a write independent of the cluster's size: expiry at the write rate, one
    /// row per access point, and rate limits for control calls.
    pub const SCALING: Self = Self(16);
    /// Adds the rotation of the CAs ([`crate::ca`]), the root key and the operators.
    pub const ROOT_ROTATION: Self = Self(17);
    /// Adds continuous backup ([`crate::backup::LogBackup`]) and the record of a restore, and gives
    /// each incarnation its own range of version numbers.
    pub const CONTINUOUS_BACKUP: Self = Self(18);
    /// Adds ML-DSA, ML-KEM and ECDH keys.
    pub const POST_QUANTUM: Self = Self(19);
    /// Adds what the AWS KMS API stores, and its surface in audit records.
    pub const AWS_API: Self = Self(19);
    /// Adds what Vault's transit and KV APIs store, and their surface in audit records.
    pub const VAULT_API: Self = Self(20);
    /// Adds database connections and the rotation of secrets.
    pub const SECRET_ROTATION: Self = Self(21);
    /// Makes a Deny follow a name, and keeps data and callers' names in their instance (ADR 87).
    pub const ACCESS_RULES: Self = Self(22);
    /// Records what a backup holds, and when access was withdrawn, so that neither has to be
    /// inferred from what is absent.
    pub const BACKUP_HISTORY: Self = Self(23);
    /// Keeps idempotency records small, and scans independent of destroyed keys and revoked tokens.
    pub const BOUNDED_STATE: Self = Self(23);
    /// Reserves no address in a range of Kubernetes pods.
    pub const POD_RANGES: Self = Self(23);
    /// Lets a JWT rule name callers by a hash of their subject.
    pub const HASHED_SUBJECTS: Self = Self(23);
    /// Records the result of the periodic login check of rotating secrets.
    pub const LOGIN_CHECKS: Self = Self(23);
    /// Accepts a change of the Raft membership only with a matching signed command.
    pub const SIGNED_MEMBERSHIP: Self = Self(24);
    /// Lets an instance start in one zone and gain the second.
    pub const SIZES: Self = Self(24);
    /// Adds login roles and short-lived tokens.
    pub const LOGINS: Self = Self(24);
    /// Adds KV version 1, and the names, settings and policies that a migration from Vault keeps.
    pub const VAULT_MIGRATION: Self = Self(24);
    /// Adds an AWS region for each instance, STS, and more forms of key policies and imports.
    pub const AWS_APPLICATIONS: Self = Self(25);
    /// Adds certificates that are stored with keys.
    pub const KEY_CERTIFICATES: Self = Self(25);
    /// Adds approval rules.
    pub const APPROVALS: Self = Self(25);
    /// Lets a secret be created while other secrets are deleted.
    pub const INDEPENDENT_SECRETS: Self = Self(26);
    /// Adds certificates and login tokens that cannot be renewed, leases of KV version 1 mounts,
    /// and separate limits for renewed and revoked tokens.
    pub const FINAL_LIFETIMES: Self = Self(26);
    /// Matches the ARNs of key policies within their account, and lets two instances use one caller
    /// name.
    pub const ACCOUNT_NAMES: Self = Self(26);
    /// Applies the `deny` of a Vault policy to lists and to every spelling of a path.
    pub const VAULT_DENIES: Self = Self(26);
    /// Adds the delegation of secret ids, and closes the ways in which a login outlives its source.
    pub const LOGIN_DELEGATION: Self = Self(26);
    /// Adds the reason of an approval request, and exempts changes that only remove access.
    pub const APPROVAL_REVIEWS: Self = Self(26);

    /// Refuses to go on in a cluster that behaves as this software does not know.
    ///
    /// # Errors
    /// [`Fault`]: the node must stop.
    pub fn check_understood(self) -> Result<(), Fault> {
        if self <= Self::NEWEST {
            return Ok(());
        }
        Err(Fault::new(format!(
            "the cluster was raised to version {}, but this release supports at most version {}; \
             upgrade this node and restart it",
            self.0,
            Self::NEWEST.0
        )))
    }
}
