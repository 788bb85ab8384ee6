//! The actions of `alibabacloud-kms20160120` 3.3.1. Dispatch, parameter checks and
//! `docs/reference/alibaba-actions.md` all use this table.

use super::{
    Code, Error, access_points, aliases, crypto, import, instances, keys, policies, rotation,
    secrets, tags,
};
use crate::alibaba::openapi::session::Action;
use crate::client::Kind;

const NO_MANAGED_DATA_KEYS: &str = "Twinkeep stores no data keys; call GenerateDataKey";

/// The other actions, each with the reason.
pub const UNSUPPORTED: &[(&str, &str)] = &[
    ("GetChallenge", "Twinkeep does not attest enclaves"),
    ("GetManagedDataKey", NO_MANAGED_DATA_KEYS),
    ("ListManagedDataKeyVersions", NO_MANAGED_DATA_KEYS),
];

pub(in super::super) fn find(name: &str) -> Result<&'static Action, Error> {
    ACTIONS.iter().find(|action| action.name == name).ok_or_else(|| {
        match UNSUPPORTED.iter().find(|(known, _)| *known == name) {
            Some((_, why)) => Code::UNSUPPORTED.with(format!("{name} is not supported: {why}")),
            None => {
                Code::ACTION.with("no such action; docs/reference/alibaba-actions.md lists them")
            }
        }
    })
}

/// The supported actions.
pub static ACTIONS: &[Action] = actions! {
    Write ConnectKmsInstance instances::connect [EnableInstance DescribeNetwork]
        "KMProvider KmsInstanceId VSwitchIds VpcId ZoneIds";
    Read GetKmsInstance instances::get [DescribeInstance] "KmsInstanceId";
    Read ListKmsInstances instances::list [ListInstances] "Filters PageNumber PageSize";
    Write UpdateKmsInstanceBindVpc instances::bind_vpcs
        [UpdateInstance DescribeInstance DescribeNetwork]
        "BindVpcs KmsInstanceId";
    Read GetKmsInstanceQuotaInfos instances::quotas [DescribeInstance]
        "KmsInstanceId ResourceType";
    Read GetDefaultKmsInstance instances::default [GetCallerIdentity ListInstances] "";
    Write ReleaseKmsInstance instances::release [ReleaseInstance]
        "ForceDeleteWithoutBackup KmsInstanceId";
    Read OpenKmsService instances::account [GetCallerIdentity] "";
    Read DescribeAccountKmsStatus instances::account [GetCallerIdentity] "";
    Read DescribeRegions instances::regions [GetCallerIdentity] "";

    Write CreateKey keys::create
        [CreateKey TagKey UpdateRotationPolicy PutPolicy ScheduleKeyDeletion DescribeInstance
         GetCallerIdentity ListInstances]
        "DKMSInstanceId Description EnableAutomaticRotation KeySpec KeyStorageMechanism KeyUsage \
         Origin Policy ProtectionLevel RotationInterval Tags";
    Read DescribeKey keys::describe [DescribeKey DescribeInstance] "KeyId";
    Read ListKeys keys::list [ListKeys GetCallerIdentity ListInstances]
        "Filters PageNumber PageSize";
    Write UpdateKeyDescription keys::update_description [UpdateKeyDescription]
        "Description KeyId";
    Write EnableKey keys::enable [EnableKey] "KeyId";
    Write DisableKey keys::disable [DisableKey] "KeyId";
    Write ScheduleKeyDeletion keys::schedule_deletion [ScheduleKeyDeletion]
        "KeyId PendingWindowInDays";
    Write CancelKeyDeletion keys::cancel_deletion [CancelKeyDeletion] "KeyId";
    Write SetDeletionProtection keys::protect [SetDeletionProtection UpdateInstance]
        "DeletionProtectionDescription EnableDeletionProtection KeyId KmsInstanceId \
         ProtectedResourceArn";
    Write CreateKeyVersion keys::rotate [RotateKey] "KeyId";
    Read DescribeKeyVersion keys::describe_version [DescribeKey] "KeyId KeyVersionId";
    Read ListKeyVersions keys::list_versions [DescribeKey] "KeyId PageNumber PageSize";
    Write UpdateRotationPolicy keys::update_rotation [UpdateRotationPolicy]
        "EnableAutomaticRotation KeyId RotationInterval";
    Write SetKeyPolicy policies::set [PutPolicy] "KeyId Policy PolicyName";
    Read GetKeyPolicy policies::get [ListPolicies] "KeyId PolicyName";
    Write GetParametersForImport import::parameters [BeginImport DescribeKey]
        "KeyId WrappingAlgorithm WrappingKeySpec";
    Write ImportKeyMaterial import::import [ImportKey DescribeKey]
        "EncryptedKeyMaterial ImportToken KeyId KeyMaterialExpireUnix";
    Write DeleteKeyMaterial import::delete_material [DeleteKeyMaterial] "KeyId";

    Write CreateAlias aliases::create [CreateAlias] "AliasName KeyId";
    Write UpdateAlias aliases::update [UpdateAlias] "AliasName KeyId";
    Write DeleteAlias aliases::delete [DeleteAlias] "AliasName";
    Read ListAliases aliases::list [ListAliases GetCallerIdentity ListInstances]
        "PageNumber PageSize";
    Read ListAliasesByKeyId aliases::list_of_key [ListAliases] "KeyId PageNumber PageSize";

    Use Encrypt crypto::encrypt [Encrypt] "DryRun EncryptionContext KeyId Plaintext";
    Use Decrypt crypto::decrypt [Decrypt] "CiphertextBlob DryRun EncryptionContext";
    Use ReEncrypt crypto::re_encrypt [ReEncrypt]
        "CiphertextBlob DestinationEncryptionContext DestinationKeyId DryRun \
         SourceEncryptionAlgorithm SourceEncryptionContext SourceKeyId SourceKeyVersionId";
    Use GenerateDataKey crypto::data_key [GenerateDataKey]
        "DryRun EncryptionContext KeyId KeySpec NumberOfBytes";
    Use GenerateDataKeyWithoutPlaintext crypto::encrypted_data_key
        [GenerateDataKeyWithoutPlaintext]
        "DryRun EncryptionContext KeyId KeySpec NumberOfBytes";
    Use GenerateAndExportDataKey crypto::generate_and_export [GenerateAndExportDataKey]
        "DryRun EncryptionContext KeyId KeySpec NumberOfBytes PublicKeyBlob WrappingAlgorithm \
         WrappingKeySpec";
    Use ExportDataKey crypto::export [ExportDataKey]
        "CiphertextBlob DryRun EncryptionContext PublicKeyBlob WrappingAlgorithm WrappingKeySpec";
    Use AsymmetricEncrypt crypto::asymmetric_encrypt [Encrypt]
        "Algorithm DryRun KeyId KeyVersionId Plaintext";
    Use AsymmetricDecrypt crypto::asymmetric_decrypt [Decrypt]
        "Algorithm CiphertextBlob DryRun KeyId KeyVersionId";
    Use AsymmetricSign crypto::sign [Sign] "Algorithm Digest DryRun KeyId KeyVersionId";
    Use AsymmetricVerify crypto::verify [Verify]
        "Algorithm Digest DryRun KeyId KeyVersionId Value";
    Use GetPublicKey crypto::public_key [GetPublicKey] "DryRun KeyId KeyVersionId";
    Use GenerateMac crypto::generate_mac [GenerateMac] "Algorithm DryRun KeyId Message";
    Use VerifyMac crypto::verify_mac [VerifyMac] "Algorithm DryRun KeyId Mac Message";

    Write CreateSecret secrets::create [CreateSecret PutPolicy DeleteSecret]
        "DKMSInstanceId Description EnableAutomaticRotation EncryptionKeyId ExtendedConfig Policy \
         RotationInterval SecretData SecretDataType SecretName SecretType Tags VersionId";
    Read DescribeSecret secrets::describe [DescribeSecret] "FetchTags SecretName";
    Read ListSecrets secrets::list [ListSecrets GetCallerIdentity ListInstances]
        "FetchTags Filters PageNumber PageSize";
    Write UpdateSecret secrets::update [UpdateSecret] "Description SecretName";
    Write DeleteSecret secrets::delete [DeleteSecret]
        "ForceDeleteWithoutRecovery RecoveryWindowInDays SecretName";
    Write RestoreSecret secrets::restore [RestoreSecret] "SecretName";
    Use GetSecretValue secrets::get_value [GetSecretValue]
        "DryRun FetchExtendedConfig SecretName VersionId VersionStage";
    Use BatchGetSecretValue secrets::get_values [GetSecretValue] "SecretsList";
    Write PutSecretValue secrets::put_value [PutSecretValue GetSecretValue]
        "SecretData SecretDataType SecretName VersionId VersionStages";
    Read ListSecretVersionIds secrets::list_versions [DescribeSecret]
        "IncludeDeprecated PageNumber PageSize SecretName";
    Write UpdateSecretVersionStage secrets::update_stage
        [UpdateSecretVersionStage DescribeSecret]
        "MoveToVersion RemoveFromVersion SecretName VersionStage";
    Write RotateSecret rotation::rotate [RotateSecret] "SecretName VersionId";
    Write UpdateSecretRotationPolicy rotation::update_policy [UpdateSecretRotationPolicy]
        "EnableAutomaticRotation RotationInterval SecretName";
    Use GetRandomPassword secrets::password [GetRandomPassword]
        "ExcludeCharacters ExcludeLowercase ExcludeNumbers ExcludePunctuation ExcludeUppercase \
         PasswordLength RequireEachIncludedType";
    Write SetSecretPolicy policies::set [PutPolicy] "Policy PolicyName SecretName";
    Read GetSecretPolicy policies::get [ListPolicies] "PolicyName SecretName";

    Write TagResource tags::tag_one [TagKey UpdateSecret] "KeyId SecretName Tags";
    Write UntagResource tags::untag_one [UntagKey UpdateSecret] "KeyId SecretName TagKeys";
    Read ListResourceTags tags::list_of_key [DescribeKey] "KeyId";
    Write TagResources tags::tag_many [TagKey UpdateSecret]
        "ResourceId.N ResourceType Tag.N.Key Tag.N.Value";
    Write UntagResources tags::untag_many [UntagKey UpdateSecret DescribeKey DescribeSecret]
        "All ResourceId.N ResourceType TagKey.N";
    Read ListTagResources tags::list
        [ListKeys ListSecrets GetCallerIdentity ListInstances DescribeKey DescribeSecret]
        "NextToken ResourceId.N ResourceType Tag.N.Key Tag.N.Value";

    Write CreateApplicationAccessPoint access_points::create_access_point [PutAccessPoint]
        "AuthenticationMethod Description Name Policies";
    Read DescribeApplicationAccessPoint access_points::describe_access_point [ListAccessPoints]
        "Name";
    Read ListApplicationAccessPoints access_points::list_access_points [ListAccessPoints]
        "PageNumber PageSize";
    Write UpdateApplicationAccessPoint access_points::update_access_point [PutAccessPoint]
        "Description Name Policies";
    Write DeleteApplicationAccessPoint access_points::delete_access_point [DeleteAccessPoint]
        "Name";
    Write CreateClientKey access_points::create_client_key [CreateClientKey]
        "AapName NotAfter NotBefore Password";
    Read GetClientKey access_points::get_client_key [ListClientKeys] "ClientKeyId";
    Read ListClientKeys access_points::list_client_keys [ListClientKeys] "AapName";
    Write DeleteClientKey access_points::delete_client_key [DeleteClientKey] "ClientKeyId";
    Write CreatePolicy access_points::create_policy [PutAccessPointPolicy]
        "AccessControlRules Description KmsInstance Name Permissions Resources";
    Read DescribePolicy access_points::describe_policy [ListAccessPointPolicies] "Name";
    Read ListPolicies access_points::list_policies [ListAccessPointPolicies]
        "PageNumber PageSize";
    Write UpdatePolicy access_points::update_policy [PutAccessPointPolicy]
        "AccessControlRules Description Name Permissions Resources";
    Write DeletePolicy access_points::delete_policy [DeleteAccessPointPolicy] "Name";
    Write CreateNetworkRule access_points::create_network_rule [PutNetworkRule]
        "Description Name SourcePrivateIp Type";
    Read DescribeNetworkRule access_points::describe_network_rule [ListNetworkRules] "Name";
    Read ListNetworkRules access_points::list_network_rules [ListNetworkRules]
        "PageNumber PageSize";
    Write UpdateNetworkRule access_points::update_network_rule [PutNetworkRule]
        "Description Name SourcePrivateIp";
    Write DeleteNetworkRule access_points::delete_network_rule [DeleteNetworkRule] "Name";
};
