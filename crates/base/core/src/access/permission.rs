//! Permissions, and the table that gives each one its roles and its class.

use super::Role;
use crate::closed_set::closed_set;

include!(concat!(env!("OUT_DIR"), "/permission.rs"));

/// The permissions that this release adds. A node of the previous release cannot decode them.
const NEW: &[Permission] = &[Permission::SetKeyGracePeriod, Permission::SetInstanceGracePeriod];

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

    /// Returns the permission's kind, and the roles that have it.
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    const fn row(self) -> (Kind, &'static [Role]) {
        use Kind::{Administer, Basic, ManageKey, Secret, UseKey};
        use Role::{Admin, Auditor, KeyAdmin, KeyUser, Operator, Unsealer};
        match self {
            Self::CreateKey => (ManageKey, &[KeyAdmin]),
            Self::DescribeKey => (ManageKey, &[Admin, KeyAdmin, KeyUser, Auditor]),
            Self::ListKeys => (ManageKey, &[Admin, KeyAdmin, Auditor]),
            Self::EnableKey => (ManageKey, &[KeyAdmin]),
            Self::DisableKey => (ManageKey, &[KeyAdmin]),
            Self::UpdateKeyDescription => (ManageKey, &[KeyAdmin]),
            Self::RotateKey => (ManageKey, &[KeyAdmin]),
            Self::UpdateRotationPolicy => (ManageKey, &[KeyAdmin]),
            Self::ScheduleKeyDeletion => (ManageKey, &[KeyAdmin]),
            Self::CancelKeyDeletion => (ManageKey, &[KeyAdmin]),
            Self::SetDeletionProtection => (ManageKey, &[KeyAdmin]),
            Self::DeleteKeyMaterial => (ManageKey, &[KeyAdmin]),
            Self::SetMinKeyVersions => (ManageKey, &[KeyAdmin]),
            Self::SetKeyCertificate => (ManageKey, &[KeyAdmin]),
            Self::SetKeyGracePeriod => (ManageKey, &[KeyAdmin]),
            Self::TagKey => (ManageKey, &[KeyAdmin]),
            Self::UntagKey => (ManageKey, &[KeyAdmin]),
            Self::Encrypt => (UseKey, &[KeyUser]),
            Self::Decrypt => (UseKey, &[KeyUser]),
            Self::ReEncrypt => (UseKey, &[KeyUser]),
            Self::Rewrap => (UseKey, &[KeyUser]),
            Self::GenerateDataKey => (UseKey, &[KeyUser]),
            Self::GenerateDataKeyWithoutPlaintext => (UseKey, &[KeyUser]),
            Self::Sign => (UseKey, &[KeyUser]),
            Self::Verify => (UseKey, &[KeyUser]),
            Self::GenerateMac => (UseKey, &[KeyUser]),
            Self::VerifyMac => (UseKey, &[KeyUser]),
            Self::GetPublicKey => (UseKey, &[KeyAdmin, KeyUser]),
            Self::GenerateRandom => (Basic, &[KeyUser]),
            Self::OpenCryptoStream => (Basic, &[KeyAdmin, KeyUser]),
            Self::GenerateDataKeyPair => (UseKey, &[KeyUser]),
            Self::GenerateDataKeyPairWithoutPlaintext => (UseKey, &[KeyUser]),
            Self::GenerateAndExportDataKey => (UseKey, &[KeyUser]),
            Self::ExportDataKey => (UseKey, &[KeyUser]),
            Self::DeriveSharedSecret | Self::Encapsulate | Self::Decapsulate => {
                (UseKey, &[KeyUser])
            }
            Self::GetClusterStatus => (Administer, &[Admin, Operator, Auditor]),
            Self::ListMembers => (Administer, &[Admin, Operator, Auditor]),
            Self::WatchTopology => {
                (Basic, &[Admin, Operator, KeyAdmin, KeyUser, Auditor, Unsealer])
            }
            Self::AdmitNode => (Administer, &[Operator]),
            Self::PromoteNodes => (Administer, &[Operator]),
            Self::RemoveNode => (Administer, &[Operator]),
            Self::RenameNode => (Administer, &[Operator]),
            Self::Unseal => (Administer, &[Operator, Unsealer]),
            Self::Seal => (Administer, &[Operator]),
            Self::DrainZone => (Administer, &[Operator]),
            Self::UndrainZone => (Administer, &[Operator]),
            Self::PreferZone => (Administer, &[Operator]),
            Self::Diagnose => (Administer, &[Admin, Operator, Auditor]),
            Self::SaveSnapshot => (Administer, &[Operator]),
            Self::RaiseClusterVersion => (Administer, &[Operator]),
            Self::SetClusterClock => (Administer, &[Operator]),
            Self::ConfirmKeyDeletions => (Administer, &[Operator]),
            Self::CreateInstance => (Administer, &[Admin]),
            Self::DescribeInstance => (Administer, &[Admin, KeyAdmin, Auditor]),
            Self::ListInstances => (Administer, &[Admin, Operator, KeyAdmin, Auditor]),
            Self::EnableInstance => (Administer, &[Admin]),
            Self::UpgradeInstance => (Administer, &[Admin]),
            Self::RenewInstance => (Administer, &[Admin]),
            Self::UpdateInstance => (Administer, &[Admin]),
            Self::SetInstanceGracePeriod => (Administer, &[Admin]),
            Self::ReleaseInstance => (Administer, &[Admin]),
            Self::CancelInstanceRelease => (Administer, &[Admin]),
            Self::DescribeNetwork => (Administer, &[Admin, Operator, Auditor]),
            Self::SetRegion => (Administer, &[Admin]),
            Self::CreateVpc => (Administer, &[Admin]),
            Self::UpdateVpc => (Administer, &[Admin]),
            Self::DeleteVpc => (Administer, &[Admin]),
            Self::CreateVswitch => (Administer, &[Admin]),
            Self::DeleteVswitch => (Administer, &[Admin]),
            Self::IssueCallerCertificate => (Administer, &[Admin]),
            Self::GrantRoles => (Administer, &[Admin]),
            Self::RevokeRoles => (Administer, &[Admin]),
            Self::ListRoleBindings => (Administer, &[Admin, Auditor]),
            Self::CreateAccessKey => (Administer, &[Admin]),
            Self::RevokeAccessKey => (Administer, &[Admin]),
            Self::ListAccessKeys => (Administer, &[Admin, Auditor]),
            Self::PutPolicy => (Administer, &[Admin]),
            Self::DeletePolicy => (Administer, &[Admin]),
            Self::ListPolicies => (Administer, &[Admin, Auditor]),
            Self::ExplainAccess => (Administer, &[Admin, Auditor]),
            Self::ListCredentials => (Administer, &[Admin, Auditor]),
            Self::RevokeCertificate => (Administer, &[Admin]),
            Self::RenewCertificate => (Basic, Role::ALL),
            Self::CreateToken => (Administer, &[Admin]),
            Self::RevokeToken => (Administer, &[Admin]),
            Self::TailAudit => (Administer, &[Auditor]),
            Self::SearchAudit => (Administer, &[Auditor]),
            Self::DescribeAudit => (Administer, &[Admin, Operator, Auditor]),
            Self::EnableAuditDelivery => (Administer, &[Admin]),
            Self::DisableAuditDelivery => (Administer, &[Admin]),
            Self::FlushAudit => (Administer, &[Admin, Operator, Auditor]),
            Self::SetAuditRetention => (Administer, &[Admin]),
            Self::AcknowledgeLostNode => (Administer, &[Admin, Operator]),
            Self::PutJwtIssuer => (Administer, &[Admin]),
            Self::DeleteJwtIssuer => (Administer, &[Admin]),
            Self::ListJwtIssuers => (Administer, &[Admin, Auditor]),
            Self::GetCallerIdentity => (Basic, Role::ALL),
            Self::Login | Self::CreateChildToken | Self::RenewOwnToken | Self::RevokeOwnToken => {
                (Basic, Role::ALL)
            }
            Self::PutLoginRole
            | Self::DeleteLoginRole
            | Self::CreateSecretId
            | Self::RevokeSecretId => (Administer, &[Admin]),
            Self::ListLoginRoles | Self::ListSecretIds => (Administer, &[Admin, Auditor]),
            Self::PutApprovalRule | Self::DeleteApprovalRule => (Administer, &[Admin]),
            Self::ListApprovalRules => (Administer, &[Admin, Auditor]),
            Self::ListApprovals | Self::ApproveChange | Self::RejectChange => (Basic, Role::ALL),
            Self::SetDefaultInstances => (Administer, &[Admin]),
            Self::AssignHsm => (Administer, &[Admin]),
            Self::ConnectHsm => (Administer, &[Admin]),
            Self::DisconnectHsm => (Administer, &[Admin]),
            Self::DescribeHsm => (Administer, &[Admin, Operator, KeyAdmin, Auditor]),
            Self::ListHsmOrphans => (Administer, &[Admin, Operator, Auditor]),
            Self::DestroyHsmOrphan => (Administer, &[Operator]),
            Self::BeginImport => (ManageKey, &[KeyAdmin]),
            Self::ImportKey => (ManageKey, &[KeyAdmin]),
            Self::SetHsmSeal => (Administer, &[Operator]),
            Self::ConnectExternal => (Administer, &[Admin]),
            Self::DisconnectExternal => (Administer, &[Admin]),
            Self::DescribeExternal => (Administer, &[Admin, Operator, KeyAdmin, Auditor]),
            Self::SetXksProxy => (Administer, &[Admin]),
            Self::CreateAlias => (ManageKey, &[KeyAdmin]),
            Self::UpdateAlias => (ManageKey, &[KeyAdmin]),
            Self::DeleteAlias => (ManageKey, &[KeyAdmin]),
            Self::ListAliases => (ManageKey, &[Admin, KeyAdmin, Auditor]),
            Self::CreateEndpointService => (Administer, &[Admin]),
            Self::UpdateEndpointService => (Administer, &[Admin]),
            Self::DeleteEndpointService => (Administer, &[Admin]),
            Self::CreateSecret => (Secret, &[]),
            Self::PutSecretValue => (Secret, &[]),
            Self::GetSecretValue => (Secret, &[]),
            Self::DescribeSecret => (Secret, &[Admin, KeyAdmin, Auditor]),
            Self::ListSecrets => (Secret, &[Admin, KeyAdmin, Auditor]),
            Self::UpdateSecret => (Secret, &[]),
            Self::UpdateSecretVersionStage => (Secret, &[]),
            Self::DeleteSecret => (Secret, &[]),
            Self::RestoreSecret => (Secret, &[]),
            Self::PatchSecretValue
            | Self::DeleteSecretVersions
            | Self::UndeleteSecretVersions
            | Self::DestroySecretVersions => (Secret, &[]),
            Self::RotateSecret | Self::UpdateSecretRotationPolicy => (Secret, &[]),
            Self::PutDatabaseConnection | Self::DeleteDatabaseConnection => (Administer, &[Admin]),
            Self::ListDatabaseConnections => (Administer, &[Admin, KeyAdmin, Auditor]),
            Self::GetRandomPassword => (Basic, Role::ALL),
            Self::PutAccessPoint => (Administer, &[Admin]),
            Self::DeleteAccessPoint => (Administer, &[Admin]),
            Self::ListAccessPoints => (Administer, &[Admin, Auditor]),
            Self::PutAccessPointPolicy => (Administer, &[Admin]),
            Self::DeleteAccessPointPolicy => (Administer, &[Admin]),
            Self::ListAccessPointPolicies => (Administer, &[Admin, Auditor]),
            Self::PutNetworkRule => (Administer, &[Admin]),
            Self::DeleteNetworkRule => (Administer, &[Admin]),
            Self::ListNetworkRules => (Administer, &[Admin, Auditor]),
            Self::CreateClientKey => (Administer, &[Admin]),
            Self::DeleteClientKey => (Administer, &[Admin]),
            Self::ListClientKeys => (Administer, &[Admin, Auditor]),
            Self::ListExposure => (Administer, &[Admin, Auditor]),
            Self::SetSnapshotSchedule => (Administer, &[Operator]),
            Self::GetSnapshotSchedule => (Administer, &[Admin, Operator, Auditor]),
            Self::DisableSnapshotSchedule => (Administer, &[Operator]),
            Self::DescribeRoot => (Administer, &[Admin, Operator, Auditor]),
            Self::StageRoot | Self::SwitchRoot | Self::CancelRoot => {
                (Administer, &[Admin, Operator])
            }
            Self::SetTimingProfile => (Administer, &[Operator]),
            Self::SetRateLimits => (Administer, &[Admin]),
            Self::DescribeCas => (Administer, &[Admin, Operator, Auditor]),
            Self::RotateCa => (Administer, &[Admin]),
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

    /// Returns the permission that includes this one. PutSecretValue allows a patch only
    /// together with GetSecretValue.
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

    /// Tells whether this release adds the permission.
    #[must_use]
    pub fn is_new(self) -> bool {
        NEW.contains(&self)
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
    fn new_permissions_are_listed() {
        let released = Permission::ALL.iter().filter(|permission| !permission.is_new());
        assert_eq!(released.count(), 177, "add the permission to `NEW`");
    }
}
