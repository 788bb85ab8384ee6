//! Every action of AWS KMS: how it is translated, or why it is refused.

use super::{
    Code, Error, aliases, data_keys, encrypt, grants, import, keys, policies, rotation,
    shared_secrets, sign, tags,
};
use crate::aws::params::{NO_GRANTS, NO_KEY_STORES, NO_REGIONS};
use crate::aws::session::Action;
use crate::client::Kind;

/// The supported actions.
pub const ACTIONS: &[Action] = actions! {
    Use Encrypt encrypt::encrypt [Encrypt]
        "KeyId Plaintext EncryptionContext EncryptionAlgorithm GrantTokens DryRun";
    Use Decrypt encrypt::decrypt [Decrypt]
        "KeyId CiphertextBlob EncryptionContext EncryptionAlgorithm GrantTokens DryRun";
    Use ReEncrypt encrypt::re_encrypt [ReEncrypt]
        "CiphertextBlob SourceKeyId SourceEncryptionContext SourceEncryptionAlgorithm \
         DestinationKeyId DestinationEncryptionContext DestinationEncryptionAlgorithm GrantTokens \
         DryRun";
    Use GenerateDataKey data_keys::key [GenerateDataKey]
        "KeyId KeySpec NumberOfBytes EncryptionContext GrantTokens DryRun";
    Use GenerateDataKeyWithoutPlaintext data_keys::encrypted_key [GenerateDataKeyWithoutPlaintext]
        "KeyId KeySpec NumberOfBytes EncryptionContext GrantTokens DryRun";
    Use GenerateDataKeyPair data_keys::pair [GenerateDataKeyPair]
        "KeyId KeyPairSpec EncryptionContext GrantTokens DryRun";
    Use GenerateDataKeyPairWithoutPlaintext data_keys::encrypted_pair
        [GenerateDataKeyPairWithoutPlaintext]
        "KeyId KeyPairSpec EncryptionContext GrantTokens DryRun";
    Use GenerateRandom data_keys::random [GenerateRandom] "NumberOfBytes";
    Use Sign sign::sign [Sign] "KeyId Message MessageType SigningAlgorithm GrantTokens DryRun";
    Use Verify sign::verify [Verify]
        "KeyId Message MessageType Signature SigningAlgorithm GrantTokens DryRun";
    Use GetPublicKey sign::public_key [GetPublicKey] "KeyId GrantTokens";
    Use GenerateMac sign::generate_mac [GenerateMac]
        "KeyId Message MacAlgorithm GrantTokens DryRun";
    Use VerifyMac sign::verify_mac [VerifyMac] "KeyId Message Mac MacAlgorithm GrantTokens DryRun";
    Use DeriveSharedSecret shared_secrets::derive [DeriveSharedSecret]
        "KeyId KeyAgreementAlgorithm PublicKey GrantTokens DryRun";
    Use Encapsulate shared_secrets::encapsulate [Encapsulate]
        "KeyId EncapsulationAlgorithm GrantTokens DryRun";
    Use Decapsulate shared_secrets::decapsulate [Decapsulate]
        "KeyId SharedSecretCiphertextBlob EncapsulationAlgorithm GrantTokens DryRun";

    Write CreateKey keys::create [CreateKey TagKey PutPolicy ScheduleKeyDeletion]
        "KeySpec CustomerMasterKeySpec KeyUsage Description Origin Tags Policy \
         BypassPolicyLockoutSafetyCheck MultiRegion";
    Read DescribeKey keys::describe [DescribeKey] "KeyId GrantTokens";
    Read ListKeys keys::list [ListKeys] "Limit Marker ResourceOwners";
    Read GetKeyLastUsage keys::last_usage [DescribeKey] "KeyId";
    Write EnableKey keys::enable [EnableKey] "KeyId";
    Write DisableKey keys::disable [DisableKey] "KeyId";
    Write UpdateKeyDescription keys::update_description [UpdateKeyDescription DescribeKey]
        "KeyId Description";
    Write ScheduleKeyDeletion keys::schedule_deletion [ScheduleKeyDeletion]
        "KeyId PendingWindowInDays";
    Write CancelKeyDeletion keys::cancel_deletion [CancelKeyDeletion] "KeyId";

    Write CreateAlias aliases::create [CreateAlias] "AliasName TargetKeyId";
    Write UpdateAlias aliases::update [UpdateAlias] "AliasName TargetKeyId";
    Write DeleteAlias aliases::delete [DeleteAlias] "AliasName";
    Read ListAliases aliases::list [ListAliases] "KeyId Limit Marker";

    Write TagResource tags::tag [TagKey] "KeyId Tags";
    Write UntagResource tags::untag [UntagKey] "KeyId TagKeys";
    Read ListResourceTags tags::list [DescribeKey] "KeyId Limit Marker";

    Write EnableKeyRotation rotation::enable [UpdateRotationPolicy DescribeKey]
        "KeyId RotationPeriodInDays";
    Write DisableKeyRotation rotation::disable [UpdateRotationPolicy DescribeKey] "KeyId";
    Write RotateKeyOnDemand rotation::rotate [RotateKey DescribeKey] "KeyId";
    Read GetKeyRotationStatus rotation::status [DescribeKey] "KeyId";
    Read ListKeyRotations rotation::list [DescribeKey] "KeyId IncludeKeyMaterial Limit Marker";

    Write GetParametersForImport import::parameters [BeginImport DescribeKey]
        "KeyId WrappingAlgorithm WrappingKeySpec";
    Write ImportKeyMaterial import::import [ImportKey DescribeKey]
        "KeyId ImportToken EncryptedKeyMaterial ExpirationModel ValidTo ImportType KeyMaterialId";
    Write DeleteImportedKeyMaterial import::delete_material [DeleteKeyMaterial DescribeKey]
        "KeyId KeyMaterialId";

    Read ListGrants grants::list [DescribeKey]
        "KeyId GrantId GranteePrincipal GranteeServicePrincipal Limit Marker";
    Read ListRetirableGrants grants::list_retirable [ListKeys]
        "RetiringPrincipal RetiringServicePrincipal Limit Marker";

    Write PutKeyPolicy policies::put [PutPolicy]
        "KeyId PolicyName Policy BypassPolicyLockoutSafetyCheck";
    Read GetKeyPolicy policies::get [ListPolicies DescribeKey] "KeyId PolicyName";
    Read ListKeyPolicies policies::list [DescribeKey] "KeyId Limit Marker";
};

/// The other actions, separated by spaces, with the reason.
pub const REFUSED: [(&str, &str); 3] = [
    ("CreateGrant RetireGrant RevokeGrant", NO_GRANTS),
    (
        "ConnectCustomKeyStore CreateCustomKeyStore DeleteCustomKeyStore DescribeCustomKeyStores \
         DisconnectCustomKeyStore UpdateCustomKeyStore",
        NO_KEY_STORES,
    ),
    ("ReplicateKey UpdatePrimaryRegion", NO_REGIONS),
];

/// Finds the action of an `X-Amz-Target` header.
pub(in crate::aws) fn find(target: &str) -> Result<&'static Action, Error> {
    let name = target.strip_prefix("TrentService.").unwrap_or_default();
    ACTIONS.iter().find(|action| action.name == name).ok_or_else(|| {
        match REFUSED.iter().find(|(names, _)| names.split(' ').any(|refused| refused == name)) {
            Some((_, why)) => Code::UNSUPPORTED.with(format!("{name} is not supported: {why}")),
            None => Code::UNKNOWN_ACTION.with(
                "X-Amz-Target names no KMS action; to send only KMS and STS calls here, set \
                 AWS_ENDPOINT_URL_KMS and, for a Twinkeep role, AWS_ENDPOINT_URL_STS instead of \
                 AWS_ENDPOINT_URL",
            ),
        }
    })
}
