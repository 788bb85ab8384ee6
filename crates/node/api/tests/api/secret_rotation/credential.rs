//! The parser of a rotating secret's value.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use twinkeep_pipeline::parse::database_credential::Credential;

#[test]
fn byte_order_mark_and_line_ends_are_accepted_and_other_shapes_are_not() {
    let saved = "\u{feff}{\"username\": \" a\",\r\n\"password\": \"b\"}\r\n";
    assert_eq!(Credential::parse(saved.as_bytes()).unwrap().account.as_str(), " a");
    let deep = format!("{{\"a\":{}", "[".repeat(60_000));
    for text in [
        "b",
        r#"["a","b"]"#,
        r#"{"username":"a","password":1}"#,
        r#"{"username":"a","password":""}"#,
        r#"{"username":"a\n","password":"b"}"#,
        &deep,
    ] {
        assert!(Credential::parse(text.as_bytes()).is_err(), "{text:.40}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn merge_replaces_the_credential_and_keeps_other_members(
        account in "\\PC{1,30}",
        password in ".{1,30}",
        other in ".*",
    ) {
        let new = json!({"username": account, "password": password}).to_string();
        let old = json!({"username": "a", "password": "b", "x": {"password": other}}).to_string();
        let merged =
            Credential::parse(new.as_bytes()).unwrap().merged_into(old.as_bytes()).unwrap();
        let expected = json!({"username": account, "password": password, "x": {"password": other}});
        prop_assert_eq!(serde_json::from_slice::<Value>(&merged).unwrap(), expected);
    }
}
