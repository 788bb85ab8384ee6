use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use twinkeep_core::arn::{Account, KeyUuid};
use twinkeep_core::id::{InstanceId, KeyId};

use super::key_name::{KeyName, Target};
use super::params::Params;
use super::{ACTIONS, parse_errors};

fn values() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        "hunter2.{0,8}".prop_map(Value::from),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            (inner.clone(), inner)
                .prop_map(|(key, value)| json!({"TagKey": key, "TagValue": value})),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(19),
        ..ProptestConfig::default()
    })]

    #[test]
    fn errors_never_repeat_a_value(
        action in 0..ACTIONS.len(),
        param in 0..9_usize,
        value in values(),
        cut in 0..3_usize,
    ) {
        let action = &ACTIONS[action];
        let name = action.params.split(' ').cycle().nth(param).unwrap();
        let body = json!({name: value}).to_string().into_bytes();
        let errors = parse_errors(action, &body[..body.len() - cut / 2]);
        prop_assert!(!errors.is_empty() && !errors.concat().contains("hunter2"), "{errors:?}");
    }

    #[test]
    fn key_has_one_arn(
        instance: [u8; 16],
        key: [u8; 16],
        at in 0..75_usize,
        text in "[0-9a-fA-F:/+-]{0,2}",
    ) {
        let (account, key) =
            (Account::of(InstanceId::from_bytes(instance)), KeyId::from_bytes(key));
        let name = Some(KeyName {
            account: Some(account),
            region: Some("eu-west-1"),
            target: Target::Uuid(KeyUuid::of(key)),
        });
        let arn = account.key_arn("eu-west-1", key);
        prop_assert_eq!(&KeyName::parse(&arn), &name);
        let changed = [&arn[..at], &text, &arn[at + 1..]].concat();
        prop_assert_eq!(KeyName::parse(&changed) == name, changed == arn);
    }
}

#[test]
fn no_parameter_is_ignored() {
    let deep = "[".repeat(17);
    for (body, expected) in [
        ("", None),
        ("\u{feff}{\"KeyId\": \"a\", \"Recipient\": null, \"GrantTokens\": []}\r\n", None),
        (r#"{"keyId": "a"}"#, Some("ValidationException")),
        (r#"{"XksKeyId": "a"}"#, Some("UnsupportedOperationException")),
        (r#"{"GrantTokens": ["a"]}"#, Some("InvalidGrantTokenException")),
        ("[]", Some("SerializationException")),
        (&deep, Some("SerializationException")),
    ] {
        let error = Params::parse(body.as_bytes(), "KeyId GrantTokens").err();
        assert_eq!(error.map(|error| error.code.1), expected, "{body}");
    }
}
