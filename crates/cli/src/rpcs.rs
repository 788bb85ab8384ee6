//! Tests that every RPC has a CLI command.

use clap::CommandFactory;
use twinkeep_proto::v1::method;

/// How a call is made from the command line.
enum Invocation {
    /// By this command.
    Command(&'static str),
    /// Not at all, for this reason.
    #[expect(dead_code, reason = "the reason is for who reads the table")]
    Exempt(&'static str),
}

use Invocation::{Command, Exempt};

/// All calls. A batch form is made by the same command with several inputs.
const INVOCATIONS: &[(&str, Invocation)] = &[
    ("CreateKey", Command("key create")),
    ("DescribeKey", Command("key describe")),
    ("ListKeys", Command("key list")),
    ("RotateKey", Command("key rotate")),
    ("EnableKey", Command("key enable")),
    ("DisableKey", Command("key disable")),
    ("UpdateKeyDescription", Command("key update-description")),
    ("UpdateRotationPolicy", Command("key set-rotation")),
    ("ScheduleKeyDeletion", Command("key schedule-deletion")),
    ("CancelKeyDeletion", Command("key cancel-deletion")),
    ("SetDeletionProtection", Command("key protect")),
    ("DeleteKeyMaterial", Command("key delete-material")),
    ("TagKey", Command("key tag")),
    ("UntagKey", Command("key untag")),
    ("CreateAlias", Command("alias create")),
    ("UpdateAlias", Command("alias update")),
    ("DeleteAlias", Command("alias delete")),
    ("ListAliases", Command("alias list")),
    ("GenerateDataKeyPair", Command("crypto data-key-pair")),
    ("GenerateDataKeyPairWithoutPlaintext", Command("crypto data-key-pair")),
    ("GenerateAndExportDataKey", Command("crypto export-data-key")),
    ("ExportDataKey", Command("crypto export-data-key")),
    ("ConfirmKeyDeletions", Command("cluster confirm-deletions")),
    ("ListExposure", Command("cluster root-key")),
    ("EnableInstance", Command("instance enable")),
    ("UpgradeInstance", Command("instance upgrade")),
    ("RenewInstance", Command("instance renew")),
    ("UpdateInstance", Command("instance rename")),
    ("ReleaseInstance", Command("instance release")),
    ("CancelInstanceRelease", Command("instance cancel-release")),
    ("DescribeNetwork", Command("network vpc list")),
    ("SetRegion", Command("network region")),
    ("CreateVpc", Command("network vpc create")),
    ("UpdateVpc", Command("network vpc add-cidr")),
    ("DeleteVpc", Command("network vpc delete")),
    ("CreateVswitch", Command("network vswitch create")),
    ("DeleteVswitch", Command("network vswitch delete")),
    ("CreateEndpointService", Command("network endpoint-service create")),
    ("UpdateEndpointService", Command("network endpoint-service update")),
    ("DeleteEndpointService", Command("network endpoint-service delete")),
    ("ConnectExternal", Command("instance external connect")),
    ("DisconnectExternal", Command("instance external disconnect")),
    ("DescribeExternal", Command("instance external status")),
    ("SetXksProxy", Command("instance xks-proxy enable")),
    ("CreateAccessKey", Command("access create-access-key")),
    ("RevokeAccessKey", Command("access revoke-access-key")),
    ("ListAccessKeys", Command("access list-access-keys")),
    ("Encrypt", Command("crypto encrypt")),
    ("EncryptBatch", Command("crypto encrypt")),
    ("Decrypt", Command("crypto decrypt")),
    ("DecryptBatch", Command("crypto decrypt")),
    ("ReEncrypt", Command("crypto re-encrypt")),
    ("ReEncryptBatch", Command("crypto re-encrypt")),
    ("GenerateDataKey", Command("crypto data-key")),
    ("GenerateDataKeyBatch", Command("crypto data-key")),
    ("GenerateDataKeyWithoutPlaintext", Command("crypto data-key")),
    ("GenerateDataKeyWithoutPlaintextBatch", Command("crypto data-key")),
    ("Sign", Command("crypto sign")),
    ("SignBatch", Command("crypto sign")),
    ("Verify", Command("crypto verify")),
    ("VerifyBatch", Command("crypto verify")),
    ("GenerateMac", Command("crypto mac")),
    ("GenerateMacBatch", Command("crypto mac")),
    ("VerifyMac", Command("crypto verify-mac")),
    ("VerifyMacBatch", Command("crypto verify-mac")),
    ("GetPublicKey", Command("crypto public-key")),
    ("GetPublicKeyBatch", Command("crypto public-key")),
    ("GenerateRandom", Command("crypto random")),
    ("GenerateRandomBatch", Command("crypto random")),
    ("CryptoStream", Exempt("the client library sends the other calls over it")),
    ("GetStatus", Command("cluster status")),
    ("Diagnose", Command("doctor")),
    ("ListMembers", Command("cluster members")),
    ("WatchTopology", Command("cluster topology")),
    ("AdmitNode", Command("cluster admit")),
    ("PromoteNodes", Command("cluster promote")),
    ("RemoveNode", Command("cluster remove")),
    ("DrainZone", Command("zone drain")),
    ("UndrainZone", Command("zone undrain")),
    ("PreferZone", Command("zone prefer")),
    ("RaiseClusterVersion", Command("cluster raise-version")),
    ("SetClusterClock", Command("cluster set-clock")),
    ("SetTimingProfile", Command("cluster set-timing")),
    ("SetRateLimits", Command("cluster rate-limits")),
    ("DescribeRoot", Command("cluster root-key")),
    ("StageRoot", Command("cluster rotate-root")),
    ("SwitchRoot", Command("cluster rotate-root")),
    ("CancelRoot", Command("cluster rotate-root")),
    ("SaveSnapshot", Command("cluster snapshot save")),
    ("SetSnapshotSchedule", Command("cluster snapshot schedule set")),
    ("GetSnapshotSchedule", Command("cluster snapshot schedule show")),
    ("DisableSnapshotSchedule", Command("cluster snapshot schedule disable")),
    ("Unseal", Command("unseal")),
    ("Seal", Command("seal")),
    ("CreateInstance", Command("instance create")),
    ("DescribeInstance", Command("instance describe")),
    ("ListInstances", Command("instance list")),
    ("AssignHsm", Command("instance hsm assign")),
    ("ConnectHsm", Command("instance hsm connect")),
    ("DisconnectHsm", Command("instance hsm disconnect")),
    ("DescribeHsm", Command("instance hsm status")),
    ("ListHsmOrphans", Command("instance hsm orphans")),
    ("DestroyHsmOrphan", Command("instance hsm destroy-orphan")),
    ("BeginImport", Command("key import")),
    ("ImportKey", Command("key import")),
    ("SetHsmSeal", Command("cluster hsm-seal add")),
    ("IssueCallerCertificate", Command("access issue-certificate")),
    ("GrantRoles", Command("access grant")),
    ("RevokeRoles", Command("access revoke")),
    ("SetDefaultInstances", Command("access set-default-instances")),
    ("ListRoleBindings", Command("access list")),
    ("CreateSecret", Command("secret create")),
    ("PutSecretValue", Command("secret put")),
    ("GetSecretValue", Command("secret get")),
    ("DescribeSecret", Command("secret describe")),
    ("ListSecrets", Command("secret list")),
    ("UpdateSecret", Command("secret update")),
    ("ReEncryptSecret", Command("secret re-encrypt")),
    ("UpdateSecretVersionStage", Command("secret stage")),
    ("DeleteSecret", Command("secret delete")),
    ("RestoreSecret", Command("secret restore")),
    ("GetRandomPassword", Command("secret random-password")),
    ("PutPolicy", Command("access put-policy")),
    ("DeletePolicy", Command("access delete-policy")),
    ("ListPolicies", Command("access list-policies")),
    ("ExplainAccess", Command("access explain")),
    ("ListCredentials", Command("access list-certificates")),
    ("RevokeCertificate", Command("access revoke-certificate")),
    ("RenewCertificate", Command("access renew-certificate")),
    ("CreateToken", Command("access create-token")),
    ("RevokeToken", Command("access revoke-token")),
    ("PutJwtIssuer", Command("access put-jwt-issuer")),
    ("DeleteJwtIssuer", Command("access delete-jwt-issuer")),
    ("ListJwtIssuers", Command("access list-jwt-issuers")),
    ("GetCallerIdentity", Command("access whoami")),
    ("PutAccessPoint", Command("access-point create")),
    ("DeleteAccessPoint", Command("access-point delete")),
    ("ListAccessPoints", Command("access-point list")),
    ("PutAccessPointPolicy", Command("access-point create-policy")),
    ("DeleteAccessPointPolicy", Command("access-point delete-policy")),
    ("ListAccessPointPolicies", Command("access-point list-policies")),
    ("PutNetworkRule", Command("access-point create-network-rule")),
    ("DeleteNetworkRule", Command("access-point delete-network-rule")),
    ("ListNetworkRules", Command("access-point list-network-rules")),
    ("CreateClientKey", Command("access-point create-client-key")),
    ("DeleteClientKey", Command("access-point delete-client-key")),
    ("ListClientKeys", Command("access-point list-client-keys")),
    ("TailAudit", Command("audit tail")),
    ("SearchAudit", Command("audit search")),
    ("DescribeAudit", Command("audit status")),
    ("EnableAuditDelivery", Command("instance audit enable")),
    ("DisableAuditDelivery", Command("instance audit disable")),
    ("FlushAudit", Command("audit flush")),
    ("SetAuditRetention", Command("audit retention")),
];

#[test]
fn every_call_of_the_service_has_a_command() {
    let without: Vec<_> = method::ALL
        .iter()
        .filter(|method| !INVOCATIONS.iter().any(|(call, _)| *call == method.name))
        .map(|method| method.path)
        .collect();
    assert!(without.is_empty(), "no command makes {without:?}: add one, and a line here");
}

#[test]
fn every_named_command_and_call_exists() {
    let root = crate::Arguments::command();
    for (call, way) in INVOCATIONS {
        let Command(path) = way else { continue };
        assert!(method::ALL.iter().any(|method| method.name == *call), "there is no call {call}");
        let found = path.split(' ').try_fold(&root, |command, name| command.find_subcommand(name));
        assert!(found.is_some(), "there is no command `{path}`");
    }
}
