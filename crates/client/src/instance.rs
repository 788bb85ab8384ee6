//! Applies a client's instance to its requests, as the CLI applies a context's.
//!
//! The instance only says where a key or secret is. In a grant, a policy or an audit search, no
//! instance means the whole cluster, so those requests keep their scope.

use std::any::Any;

use twinkeep_core::lifecycle::AliasName;
use twinkeep_proto::v1;

/// Takes the fields with the option `locates`. A request that names an instance is left alone.
macro_rules! locate {
    (
        requests {
            $($request:ident instance [$($instance:ident $(unless $given:ident)?)?]
                keys [$($key:ident)*];)*
        }
        batches { $($batch:ident)* }
    ) => {
        pub(crate) fn apply(request: &mut dyn Any, instance: &str) {
            $(if let Some(request) = request.downcast_mut::<v1::$request>() {
                $(if !request.$instance.is_empty() {
                    return;
                }
                // A key implies its instance.
                let has_key = false $(|| !request.$given.is_empty())?;
                if !has_key {
                    instance.clone_into(&mut request.$instance);
                })?
                $(qualify(&mut request.$key, instance);)*
                return;
            })*
            $(if let Some(request) = request.downcast_mut::<v1::$batch>() {
                return request.items.iter_mut().for_each(|item| apply(item, instance));
            })*
        }
    };
}

twinkeep_proto::located_requests!(locate);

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
}
