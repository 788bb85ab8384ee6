//! Applies a client's instance to its requests, as the CLI applies a context's.
//!
//! The instance only says where a key or secret is. In a grant, a policy or an audit search, no
//! instance means the whole cluster, so those requests keep their scope.

use std::any::Any;

use twinkeep_core::lifecycle::AliasName;
use twinkeep_proto::v1;

/// Takes the requests by their fields. A request that names an instance is left alone.
macro_rules! locate {
    (
        by instance: $($placed:ident)*;
        by instance with a key: $($both:ident)*;
        by key or else instance: $($either:ident)*;
        by key: $($keyed:ident $(.$field:ident)+)*;
        batches: $($batch:ident)*;
    ) => {
        pub(crate) fn apply(request: &mut dyn Any, instance: &str) {
            $(if let Some(request) = request.downcast_mut::<v1::$keyed>() {
                $(qualify(&mut request.$field, instance);)+
                return;
            })*
            $(if let Some(request) = request.downcast_mut::<v1::$batch>() {
                return request.items.iter_mut().for_each(|item| apply(item, instance));
            })*
            $(if let Some(request) = request.downcast_mut::<v1::$placed>() {
                return fill(&mut request.instance_id, &mut String::new(), instance);
            })*
            $(if let Some(request) = request.downcast_mut::<v1::$both>() {
                return fill(&mut request.instance_id, &mut request.key_id, instance);
            })*
            $(if let Some(request) = request.downcast_mut::<v1::$either>() {
                if request.key_id.is_empty() {
                    fill(&mut request.instance_id, &mut request.key_id, instance);
                } else if request.instance_id.is_empty() {
                    qualify(&mut request.key_id, instance);
                }
            })*
        }
    };
}

locate! {
    by instance:
        CreateKeyRequest ListKeysRequest
        PutSecretValueRequest PatchSecretValueRequest GetSecretValueRequest DescribeSecretRequest
        UpdateSecretVersionStageRequest DeleteSecretVersionsRequest UndeleteSecretVersionsRequest
        DestroySecretVersionsRequest DeleteSecretRequest RestoreSecretRequest
        UpdateSecretRotationPolicyRequest RotateSecretRequest
        PutDatabaseConnectionRequest ListDatabaseConnectionsRequest DeleteDatabaseConnectionRequest;
    by instance with a key:
        CreateSecretRequest ListSecretsRequest UpdateSecretRequest ReEncryptSecretRequest;
    by key or else instance:
        ListAliasesRequest BeginImportRequest ImportKeyRequest;
    by key:
        EncryptRequest.key_id DecryptRequest.key_id
        ReEncryptRequest.source_key_id.destination_key_id
        GenerateDataKeyRequest.key_id GenerateDataKeyWithoutPlaintextRequest.key_id
        SignRequest.key_id VerifyRequest.key_id GenerateMacRequest.key_id VerifyMacRequest.key_id
        GetPublicKeyRequest.key_id GenerateDataKeyPairRequest.key_id
        GenerateDataKeyPairWithoutPlaintextRequest.key_id GenerateAndExportDataKeyRequest.key_id
        ExportDataKeyRequest.key_id DeriveSharedSecretRequest.key_id EncapsulateRequest.key_id
        DecapsulateRequest.key_id DescribeKeyRequest.key_id EnableKeyRequest.key_id
        DisableKeyRequest.key_id UpdateKeyDescriptionRequest.key_id RotateKeyRequest.key_id
        UpdateRotationPolicyRequest.key_id ScheduleKeyDeletionRequest.key_id
        CancelKeyDeletionRequest.key_id SetDeletionProtectionRequest.key_id
        SetMinKeyVersionsRequest.key_id DeleteKeyMaterialRequest.key_id
        SetKeyGracePeriodRequest.key_id
        SetKeyCertificateRequest.key_id TagKeyRequest.key_id UntagKeyRequest.key_id
        CreateAliasRequest.key_id UpdateAliasRequest.key_id ForgetAliasRequest.key_id
        DeleteAliasRequest.alias;
    batches:
        EncryptBatchRequest DecryptBatchRequest ReEncryptBatchRequest GenerateDataKeyBatchRequest
        GenerateDataKeyWithoutPlaintextBatchRequest SignBatchRequest VerifyBatchRequest
        GenerateMacBatchRequest VerifyMacBatchRequest GetPublicKeyBatchRequest;
}

fn fill(instance_id: &mut String, key_id: &mut String, instance: &str) {
    if instance_id.is_empty() {
        instance.clone_into(instance_id);
        qualify(key_id, instance);
    }
}

fn qualify(key: &mut String, instance: &str) {
    if key.starts_with(AliasName::PREFIX) {
        *key = format!("{instance}/{key}");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// Runs a shared case, given the string fields that each method's cases use.
    macro_rules! run_case {
        ($case:ident; $($request:ident $($field:ident)*;)*) => {
            match format!("{}Request", $case["method"].as_str().unwrap()).as_str() {
                $(stringify!($request) => {
                    let text = |value: &Value| value.as_str().map(str::to_owned);
                    let given = |name: &str| text(&$case["request"][name]).unwrap_or_default();
                    let mut request = v1::$request {
                        $($field: given(stringify!($field)),)*
                        ..Default::default()
                    };
                    apply(&mut request, "staging");
                    $(let name = stringify!($field);
                    let expected = text(&$case["changed"][name]).unwrap_or_else(|| given(name));
                    assert_eq!(request.$field, expected, "{}", $case);)*
                })*
                other => panic!("add {other}"),
            }
        };
    }

    #[test]
    fn requests_change_as_the_shared_cases_say() {
        let cases = include_str!("../../../tests/vectors/contexts.json");
        let cases: Value = serde_json::from_str(cases).unwrap();
        for case in cases["requests"].as_array().unwrap() {
            run_case! { case;
                GetSecretValueRequest instance_id;
                PutSecretValueRequest instance_id;
                DeleteSecretRequest instance_id;
                ListSecretsRequest instance_id key_id;
                CreateSecretRequest instance_id key_id;
                CreateKeyRequest instance_id;
                ListKeysRequest instance_id;
                ListAliasesRequest instance_id key_id;
                DescribeKeyRequest key_id;
                EncryptRequest key_id;
                DecryptRequest key_id;
                ReEncryptRequest source_key_id destination_key_id;
                GenerateDataKeyRequest key_id;
                CreateAliasRequest alias key_id;
                UpdateAliasRequest alias key_id;
                DeleteAliasRequest alias;
            }
        }
    }

    /// The services whose requests locate a key or secret.
    const PROTOS: [&str; 5] = [
        include_str!("../../../proto/twinkeep/v1/crypto.proto"),
        include_str!("../../../proto/twinkeep/v1/data_key.proto"),
        include_str!("../../../proto/twinkeep/v1/database.proto"),
        include_str!("../../../proto/twinkeep/v1/key.proto"),
        include_str!("../../../proto/twinkeep/v1/secret.proto"),
    ];

    /// A forgotten request would act on another instance.
    #[test]
    fn every_request_with_an_instance_or_a_key_is_listed() {
        let (code, _) = include_str!("instance.rs").split_once("#[cfg(test)]").unwrap();
        let listed: Vec<_> = code.split([' ', '\n', '.', ';']).collect();
        let mut found = 0;
        for message in PROTOS.iter().flat_map(|proto| proto.split("\nmessage ")) {
            let name = message.split(' ').next().unwrap();
            let body = message.split("\n}").next().unwrap();
            let locates = ["string instance_id =", "string key_id ="].map(|it| body.contains(it));
            if name.ends_with("Request") && locates.contains(&true) {
                assert!(listed.contains(&name), "add {name} to `locate!`");
                found += 1;
            }
        }
        assert!(found > 50, "{found}");
    }
}
