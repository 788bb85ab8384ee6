//! Permissions, and the table that gives each one its roles, its class and its cluster version.

use super::Role;
use crate::closed_set::closed_set;
use crate::version::ClusterVersion;

include!(concat!(env!("OUT_DIR"), "/permission.rs"));

/// Marks the permissions up to cluster version 14, for which only the command is checked. A new
/// permission names the cluster version that adds it.
const UNGATED: ClusterVersion = ClusterVersion::FIRST;

/// What a permission allows. It determines the [`Class`].
#[derive(Clone, Copy)]
enum Kind {
    UseKey,
    ManageKey,
    Secret,
    Basic,
    Administer,
}

/// How policies treat a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// On keys. Any policy can allow or deny it.
    Key,
    /// On secrets. Any policy can allow or deny it.
    Secret,
    /// On no resource. Every caller that a policy allows anything has it, and only a cluster-wide
    /// policy can deny it.
    Basic,
    /// Only a role allows it, and only a cluster-wide policy can deny it. The exceptions are in
    /// [`Permission::is_delegable`].
    Administrative,
}

impl Class {
    /// Tells whether policies are evaluated for each key or secret.
    #[must_use]
    pub const fn has_resource(self) -> bool {
        matches!(self, Self::Key | Self::Secret)
    }
}

impl Permission {
    /// The uses that need a key's secret material, and that whoever knows it can do offline.
    pub const PRIVATE_USES: [Self; 5] =
        [Self::Decrypt, Self::Sign, Self::GenerateMac, Self::DeriveSharedSecret, Self::Decapsulate];

    /// Returns the permission's kind, the roles that have it, and its [`Self::min_version`].
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    const fn row(self) -> (Kind, &'static [Role], ClusterVersion) {
        use Kind::{Administer, Basic, ManageKey, Secret, UseKey};
        use Role::{Admin, Auditor, KeyAdmin, KeyUser, Operator, Unsealer};
        match self {
            Self::CreateKey => (ManageKey, &[KeyAdmin], UNGATED),
            Self::DescribeKey => (ManageKey, &[Admin, KeyAdmin, KeyUser, Auditor], UNGATED),
            Self::ListKeys => (ManageKey, &[Admin, KeyAdmin, Auditor], UNGATED),
            Self::EnableKey => (ManageKey, &[KeyAdmin], UNGATED),
            Self::DisableKey => (ManageKey, &[KeyAdmin], UNGATED),
            Self::UpdateKeyDescription => (ManageKey, &[KeyAdmin], UNGATED),
            Self::RotateKey => (ManageKey, &[KeyAdmin], UNGATED),
            Self::UpdateRotationPolicy => (ManageKey, &[KeyAdmin], UNGATED),
            Self::ScheduleKeyDeletion => (ManageKey, &[KeyAdmin], UNGATED),
            Self::CancelKeyDeletion => (ManageKey, &[KeyAdmin], UNGATED),
            Self::SetDeletionProtection => (ManageKey, &[KeyAdmin], UNGATED),
            Self::DeleteKeyMaterial => (ManageKey, &[KeyAdmin], UNGATED),
            Self::SetMinKeyVersions => (ManageKey, &[KeyAdmin], ClusterVersion::VAULT_API),
            Self::SetKeyCertificate => (ManageKey, &[KeyAdmin], ClusterVersion::KEY_CERTIFICATES),
            Self::TagKey => (ManageKey, &[KeyAdmin], UNGATED),
            Self::UntagKey => (ManageKey, &[KeyAdmin], UNGATED),
            Self::Encrypt => (UseKey, &[KeyUser], UNGATED),
            Self::Decrypt => (UseKey, &[KeyUser], UNGATED),
            Self::ReEncrypt => (UseKey, &[KeyUser], UNGATED),
            Self::Rewrap => (UseKey, &[KeyUser], ClusterVersion::ACCESS_RULES),
            Self::GenerateDataKey => (UseKey, &[KeyUser], UNGATED),
            Self::GenerateDataKeyWithoutPlaintext => (UseKey, &[KeyUser], UNGATED),
            Self::Sign => (UseKey, &[KeyUser], UNGATED),
            Self::Verify => (UseKey, &[KeyUser], UNGATED),
            Self::GenerateMac => (UseKey, &[KeyUser], UNGATED),
            Self::VerifyMac => (UseKey, &[KeyUser], UNGATED),
            Self::GetPublicKey => (UseKey, &[KeyAdmin, KeyUser], UNGATED),
            Self::GenerateRandom => (Basic, &[KeyUser], UNGATED),
            Self::OpenCryptoStream => (Basic, &[KeyAdmin, KeyUser], UNGATED),
            Self::GenerateDataKeyPair => (UseKey, &[KeyUser], UNGATED),
            Self::GenerateDataKeyPairWithoutPlaintext => (UseKey, &[KeyUser], UNGATED),
            Self::GenerateAndExportDataKey => (UseKey, &[KeyUser], UNGATED),
            Self::ExportDataKey => (UseKey, &[KeyUser], UNGATED),
            Self::DeriveSharedSecret | Self::Encapsulate | Self::Decapsulate => {
                (UseKey, &[KeyUser], ClusterVersion::POST_QUANTUM)
            }
            Self::GetClusterStatus => (Administer, &[Admin, Operator, Auditor], UNGATED),
            Self::ListMembers => (Administer, &[Admin, Operator, Auditor], UNGATED),
            Self::WatchTopology => {
                (Basic, &[Admin, Operator, KeyAdmin, KeyUser, Auditor, Unsealer], UNGATED)
            }
            Self::AdmitNode => (Administer, &[Operator], UNGATED),
            Self::PromoteNodes => (Administer, &[Operator], UNGATED),
            Self::RemoveNode => (Administer, &[Operator], UNGATED),
            Self::RenameNode => (Administer, &[Operator], ClusterVersion::SIZES),
            Self::Unseal => (Administer, &[Operator, Unsealer], UNGATED),
            Self::Seal => (Administer, &[Operator], UNGATED),
            Self::DrainZone => (Administer, &[Operator], UNGATED),
            Self::UndrainZone => (Administer, &[Operator], UNGATED),
            Self::PreferZone => (Administer, &[Operator], UNGATED),
            Self::Diagnose => (Administer, &[Admin, Operator, Auditor], UNGATED),
            Self::SaveSnapshot => (Administer, &[Operator], UNGATED),
            Self::RaiseClusterVersion => (Administer, &[Operator], UNGATED),
            Self::SetClusterClock => (Administer, &[Operator], UNGATED),
            Self::ConfirmKeyDeletions => (Administer, &[Operator], UNGATED),
            Self::CreateInstance => (Administer, &[Admin], UNGATED),
            Self::DescribeInstance => (Administer, &[Admin, KeyAdmin, Auditor], UNGATED),
            Self::ListInstances => (Administer, &[Admin, Operator, KeyAdmin, Auditor], UNGATED),
            Self::EnableInstance => (Administer, &[Admin], UNGATED),
            Self::UpgradeInstance => (Administer, &[Admin], UNGATED),
            Self::RenewInstance => (Administer, &[Admin], UNGATED),
            Self::UpdateInstance => (Administer, &[Admin], UNGATED),
            Self::ReleaseInstance => (Administer, &[Admin], UNGATED),
            Self::CancelInstanceRelease => (Administer, &[Admin], UNGATED),
            Self::DescribeNetwork => (Administer, &[Admin, Operator, Auditor], UNGATED),
            Self::SetRegion => (Administer, &[Admin], UNGATED),
            Self::CreateVpc => (Administer, &[Admin], UNGATED),
            Self::UpdateVpc => (Administer, &[Admin], UNGATED),
            Self::DeleteVpc => (Administer, &[Admin], UNGATED),
            Self::CreateVswitch => (Administer, &[Admin], UNGATED),
            Self::DeleteVswitch => (Administer, &[Admin], UNGATED),
            Self::IssueCallerCertificate => (Administer, &[Admin], UNGATED),
            Self::GrantRoles => (Administer, &[Admin], UNGATED),
            Self::RevokeRoles => (Administer, &[Admin], UNGATED),
            Self::ListRoleBindings => (Administer, &[Admin, Auditor], UNGATED),
            Self::CreateAccessKey => (Administer, &[Admin], UNGATED),
            Self::RevokeAccessKey => (Administer, &[Admin], UNGATED),
            Self::ListAccessKeys => (Administer, &[Admin, Auditor], UNGATED),
            Self::PutPolicy => (Administer, &[Admin], UNGATED),
            Self::DeletePolicy => (Administer, &[Admin], UNGATED),
            Self::ListPolicies => (Administer, &[Admin, Auditor], UNGATED),
            Self::ExplainAccess => (Administer, &[Admin, Auditor], UNGATED),
            Self::ListCredentials => (Administer, &[Admin, Auditor], UNGATED),
            Self::RevokeCertificate => (Administer, &[Admin], UNGATED),
            Self::RenewCertificate => (Basic, Role::ALL, UNGATED),
            Self::CreateToken => (Administer, &[Admin], UNGATED),
            Self::RevokeToken => (Administer, &[Admin], UNGATED),
            Self::TailAudit => (Administer, &[Auditor], UNGATED),
            Self::SearchAudit => (Administer, &[Auditor], UNGATED),
            Self::DescribeAudit => (Administer, &[Admin, Operator, Auditor], UNGATED),
            Self::EnableAuditDelivery => (Administer, &[Admin], UNGATED),
            Self::DisableAuditDelivery => (Administer, &[Admin], UNGATED),
            Self::FlushAudit => (Administer, &[Admin, Operator, Auditor], UNGATED),
            Self::SetAuditRetention => (Administer, &[Admin], UNGATED),
            Self::AcknowledgeLostNode => {
                (Administer, &[Admin, Operator], ClusterVersion::CONTINUOUS_BACKUP)
            }
            Self::PutJwtIssuer => (Administer, &[Admin], UNGATED),
            Self::DeleteJwtIssuer => (Administer, &[Admin], UNGATED),
            Self::ListJwtIssuers => (Administer, &[Admin, Auditor], UNGATED),
            Self::GetCallerIdentity => (Basic, Role::ALL, UNGATED),
            Self::Login | Self::CreateChildToken | Self::RenewOwnToken | Self::RevokeOwnToken => {
                (Basic, Role::ALL, ClusterVersion::LOGINS)
            }
            Self::PutLoginRole
            | Self::DeleteLoginRole
            | Self::CreateSecretId
            | Self::RevokeSecretId => (Administer, &[Admin], ClusterVersion::LOGINS),
            Self::ListLoginRoles | Self::ListSecretIds => {
                (Administer, &[Admin, Auditor], ClusterVersion::LOGINS)
            }
            Self::PutApprovalRule | Self::DeleteApprovalRule => {
                (Administer, &[Admin], ClusterVersion::APPROVALS)
            }
            Self::ListApprovalRules => (Administer, &[Admin, Auditor], ClusterVersion::APPROVALS),
            Self::ListApprovals | Self::ApproveChange | Self::RejectChange => {
                (Basic, Role::ALL, ClusterVersion::APPROVALS)
            }
            Self::SetDefaultInstances => (Administer, &[Admin], ClusterVersion::TENANTS),
            Self::AssignHsm => (Administer, &[Admin], ClusterVersion::TENANTS),
            Self::ConnectHsm => (Administer, &[Admin], UNGATED),
            Self::DisconnectHsm => (Administer, &[Admin], UNGATED),
            Self::DescribeHsm => (Administer, &[Admin, Operator, KeyAdmin, Auditor], UNGATED),
            Self::ListHsmOrphans => (Administer, &[Admin, Operator, Auditor], UNGATED),
            Self::DestroyHsmOrphan => (Administer, &[Operator], UNGATED),
            Self::BeginImport => (ManageKey, &[KeyAdmin], UNGATED),
            Self::ImportKey => (ManageKey, &[KeyAdmin], UNGATED),
            Self::SetHsmSeal => (Administer, &[Operator], UNGATED),
            Self::ConnectExternal => (Administer, &[Admin], UNGATED),
            Self::DisconnectExternal => (Administer, &[Admin], UNGATED),
            Self::DescribeExternal => (Administer, &[Admin, Operator, KeyAdmin, Auditor], UNGATED),
            Self::SetXksProxy => (Administer, &[Admin], UNGATED),
            Self::CreateAlias => (ManageKey, &[KeyAdmin], UNGATED),
            Self::UpdateAlias => (ManageKey, &[KeyAdmin], UNGATED),
            Self::DeleteAlias => (ManageKey, &[KeyAdmin], UNGATED),
            Self::ListAliases => (ManageKey, &[Admin, KeyAdmin, Auditor], UNGATED),
            Self::CreateEndpointService => (Administer, &[Admin], UNGATED),
            Self::UpdateEndpointService => (Administer, &[Admin], UNGATED),
            Self::DeleteEndpointService => (Administer, &[Admin], UNGATED),
            Self::CreateSecret => (Secret, &[], UNGATED),
            Self::PutSecretValue => (Secret, &[], UNGATED),
            Self::GetSecretValue => (Secret, &[], UNGATED),
            Self::DescribeSecret => (Secret, &[Admin, KeyAdmin, Auditor], UNGATED),
            Self::ListSecrets => (Secret, &[Admin, KeyAdmin, Auditor], UNGATED),
            Self::UpdateSecret => (Secret, &[], UNGATED),
            Self::UpdateSecretVersionStage => (Secret, &[], UNGATED),
            Self::DeleteSecret => (Secret, &[], UNGATED),
            Self::RestoreSecret => (Secret, &[], UNGATED),
            Self::PatchSecretValue
            | Self::DeleteSecretVersions
            | Self::UndeleteSecretVersions
            | Self::DestroySecretVersions => (Secret, &[], ClusterVersion::ACCESS_RULES),
            Self::RotateSecret | Self::UpdateSecretRotationPolicy => {
                (Secret, &[], ClusterVersion::SECRET_ROTATION)
            }
            Self::PutDatabaseConnection | Self::DeleteDatabaseConnection => {
                (Administer, &[Admin], ClusterVersion::SECRET_ROTATION)
            }
            Self::ListDatabaseConnections => {
                (Administer, &[Admin, KeyAdmin, Auditor], ClusterVersion::SECRET_ROTATION)
            }
            Self::GetRandomPassword => (Basic, Role::ALL, UNGATED),
            Self::PutAccessPoint => (Administer, &[Admin], UNGATED),
            Self::DeleteAccessPoint => (Administer, &[Admin], UNGATED),
            Self::ListAccessPoints => (Administer, &[Admin, Auditor], UNGATED),
            Self::PutAccessPointPolicy => (Administer, &[Admin], UNGATED),
            Self::DeleteAccessPointPolicy => (Administer, &[Admin], UNGATED),
            Self::ListAccessPointPolicies => (Administer, &[Admin, Auditor], UNGATED),
            Self::PutNetworkRule => (Administer, &[Admin], UNGATED),
            Self::DeleteNetworkRule => (Administer, &[Admin], UNGATED),
            Self::ListNetworkRules => (Administer, &[Admin, Auditor], UNGATED),
            Self::CreateClientKey => (Administer, &[Admin], UNGATED),
            Self::DeleteClientKey => (Administer, &[Admin], UNGATED),
            Self::ListClientKeys => (Administer, &[Admin, Auditor], UNGATED),
            Self::ListExposure => (Administer, &[Admin, Auditor], ClusterVersion::ROOT_ROTATION),
            Self::SetSnapshotSchedule => (Administer, &[Operator], UNGATED),
            Self::GetSnapshotSchedule => (Administer, &[Admin, Operator, Auditor], UNGATED),
            Self::DisableSnapshotSchedule => (Administer, &[Operator], UNGATED),
            Self::DescribeRoot => {
                (Administer, &[Admin, Operator, Auditor], ClusterVersion::ROOT_ROTATION)
            }
            Self::StageRoot | Self::SwitchRoot | Self::CancelRoot => {
                (Administer, &[Admin, Operator], ClusterVersion::ROOT_ROTATION)
            }
            Self::SetTimingProfile => (Administer, &[Operator], UNGATED),
            Self::SetRateLimits => (Administer, &[Admin], ClusterVersion::SCALING),
            Self::DescribeCas => {
                (Administer, &[Admin, Operator, Auditor], ClusterVersion::ROOT_ROTATION)
            }
            Self::RotateCa => (Administer, &[Admin], ClusterVersion::ROOT_ROTATION),
        }
    }

    /// Returns how policies treat the permission.
    #[must_use]
    pub const fn class(self) -> Class {
        match self.row().0 {
            Kind::UseKey | Kind::ManageKey => Class::Key,
            Kind::Secret => Class::Secret,
            Kind::Basic => Class::Basic,
            Kind::Administer => Class::Administrative,
        }
    }

    /// Returns the permission that includes this one, and that replaces it before cluster version
    /// 22. PutSecretValue allows a patch only together with GetSecretValue.
    #[must_use]
    pub const fn broader(self) -> Option<Self> {
        match self {
            Self::Rewrap => Some(Self::ReEncrypt),
            Self::PatchSecretValue => Some(Self::PutSecretValue),
            Self::DeleteSecretVersions | Self::UndeleteSecretVersions => {
                Some(Self::UpdateSecretVersionStage)
            }
            Self::DestroySecretVersions => Some(Self::DeleteSecret),
            _ => None,
        }
    }

    /// Tells whether a policy can allow this administrative permission on a login role.
    #[must_use]
    pub const fn is_delegable(self) -> bool {
        matches!(self, Self::CreateSecretId | Self::RevokeSecretId | Self::ListSecretIds)
    }

    /// Tells whether even a caller without any role or policy has the permission.
    #[must_use]
    pub const fn is_universal(self) -> bool {
        matches!(
            self,
            Self::GetCallerIdentity
                | Self::ListApprovals
                | Self::ApproveChange
                | Self::RejectChange
                | Self::Login
                | Self::CreateChildToken
                | Self::RenewOwnToken
                | Self::RevokeOwnToken
        )
    }

    /// Tells whether the permission is for a cryptographic operation with a key.
    #[must_use]
    pub const fn uses_key(self) -> bool {
        matches!(self.row().0, Kind::UseKey)
    }

    /// Returns the cluster version from which an idempotency token may name the permission. An
    /// older node could not decode the batch that carries the token.
    pub const fn min_version(self) -> ClusterVersion {
        self.row().2
    }

    /// Returns the permission's name in policies, without `kms:`: `GenerateDataKey`.
    #[must_use]
    pub fn action(self) -> String {
        self.as_str()
            .split('_')
            .map(|word| word[..1].to_owned() + &word[1..].to_ascii_lowercase())
            .collect()
    }
}

impl Role {
    /// Tells whether the role includes the permission.
    #[must_use]
    pub const fn permits(self, permission: Permission) -> bool {
        let mut roles = permission.row().1;
        while let [role, rest @ ..] = roles {
            if *role as u8 == self as u8 {
                return true;
            }
            roles = rest;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_permissions_name_their_cluster_version() {
        let ungated = Permission::ALL.iter().filter(|p| p.min_version() == UNGATED);
        assert_eq!(ungated.count(), 134, "only the permissions of release 0.2.0 are UNGATED");
    }
}
