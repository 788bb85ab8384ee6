use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use twinkeep_core::policy::{Capability, grants};

use super::*;

const POLICY: &str = r#"# Shop
path "/secret/data/shop/*" { capabilities = ["read", "list",] } // all
/* but */ path "secret/data/shop/root" {
  policy = "deny"
}"#;

fn parsed(text: &str) -> Result<Rules, String> {
    let mut rules = Rules::default();
    rules.add(text).map(|()| rules)
}

fn mounts() -> Mounts {
    let defaults = twinkeep_core::mount::Mounts::default();
    defaults.iter().map(|(path, engine)| (path.clone(), engine)).collect()
}

/// Returns the rules of the mount `secret`, and the paths with a loss.
fn translated(text: &str) -> (Value, Vec<String>) {
    let result = parsed(text).unwrap().translate(&mounts());
    let rules = result.document.unwrap()["Statement"][0]["Condition"]["Vault:kv:secret"].take();
    (rules, result.losses.into_keys().collect())
}

#[test]
fn hcl_and_json_give_the_same_rules() {
    let json = r#"{"path": {"secret/data/shop/*": {"capabilities": ["list", "read"]},
        "secret/data/shop/root": [{"capabilities": ["deny"]}]}}"#;
    let marked = format!("\u{feff}{}", POLICY.replace('\n', "\r\n"));
    for text in [POLICY, json, &marked, &marked.repeat(2)] {
        let rules =
            json!({"secret/data/shop/*": ["read", "list"], "secret/data/shop/root": ["deny"]});
        assert_eq!(translated(text), (rules, Vec::new()));
        assert!(is_vault_policy(text));
    }
    assert!(!is_vault_policy(r#"{"Statement": [{"path": 1}]}"#) && !is_vault_policy("{"));
}

#[test]
fn mistakes_are_refused_with_their_line() {
    let nested = "a = ".to_owned() + &"[".repeat(100_000);
    let twice = r#"policy = "read" policy = "write""#;
    for setting in [r#"capabilities = ["reed"]"#, "denied_parameter = {}", "/*", twice, &nested] {
        let text = format!("path \"a\" {{\n{setting} }}");
        assert!(parsed(&text).unwrap_err().starts_with("line 2: "), "{setting:.40}");
        assert!(is_vault_policy(&text));
    }
}

#[test]
fn untranslatable_rule_still_restricts_broader_ones() {
    let (rules, losses) = translated(
        r#"path "secret/data/*" { capabilities = ["read", "update"] }
        path "secret/data/{{identity.entity.id}}/*" { capabilities = ["read"] }
        path "secret/data/a" { capabilities = ["update"] denied_parameters = { "x" = [] } }
        path "pki/issue/web" { capabilities = ["update"] }
        path "transit/export/*" { capabilities = ["read"] }"#,
    );
    assert_eq!(rules, json!({"secret/data/*": ["read"], "secret/data/a": ["deny"]}));
    assert_eq!(losses.len(), 5);
}

#[test]
fn openbao_settings_are_losses_and_never_widen_access() {
    let (rules, losses) = translated(
        r#"path "secret/*" { capabilities = ["read", "scan"] }
        path "secret/data/a" { capabilities = ["update"] expiration = "2030-01-01T00:00:00Z" }
        path "secret/data/b" { capabilities = ["deny"] expiration = "2030-01-01T00:00:00Z" }"#,
    );
    assert_eq!(
        rules,
        json!({"secret/*": ["read"], "secret/data/a": ["deny"], "secret/data/b": ["deny"]})
    );
    assert_eq!(losses.len(), 3);
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn damaged_policy_is_translated_or_refused_with_a_line(
        at in 0..POLICY.len(),
        text in "[a\"\\\\,é\\[{}*+/#]{0,3}",
    ) {
        let mut policy = POLICY.to_owned();
        policy.replace_range(at..=at, &text);
        match parsed(&policy) {
            Ok(rules) => drop(rules.translate(&mounts())),
            Err(problem) => prop_assert!(problem.starts_with("line ")),
        }
    }

    #[test]
    fn temporary_policy_leaves_no_more_than_with_or_without_it(
        written in prop::collection::vec(
            ("[a+](/[ab+]){0,2}(/\\*)?", "update|read|deny", any::<bool>()), 1..8),
    ) {
        let text = |wanted: bool| {
            let own = written.iter().filter(|(.., is_temporary)| *is_temporary == wanted);
            let rules = own
                .map(|(path, name, _)| format!("path {path:?} {{ capabilities = [{name:?}] }}"));
            rules.collect::<Vec<_>>().concat()
        };
        let before = parsed(&(text(false) + &text(true))).unwrap();
        let after = parsed(&text(false)).unwrap();
        let mut copied = parsed(&text(false)).unwrap();
        let denied = copied.add_restrictions(&text(true)).unwrap();
        for path in ["a", "a/a", "a/b", "a/a/b", "a/b/a", "b/a/b/a"] {
            let always = before.allows_update(path) && after.allows_update(path);
            prop_assert!(always == copied.allows_update(path) || always && !denied.is_empty());
        }
    }

    #[test]
    fn translation_allows_no_more_than_any_value_of_its_templates(
        written in prop::collection::vec(("[a+T](/[ab+T]){0,2}(/\\*)?", "update|read|deny"), 1..8),
        value in "a|b|a/b",
    ) {
        let with = |value: &str| {
            let rule = |(path, name): &(String, String)| {
                format!("path {path:?} {{ capabilities = [{name:?}] }}")
            };
            parsed(&written.iter().map(rule).collect::<String>().replace('T', value)).unwrap()
        };
        let (templated, expanded) = (with("{{x}}"), with(&value));
        let all = expanded.0.iter().map(|(path, rule)| (path.clone(), rule.in_vault())).collect();
        for path in ["a", "a/a", "a/b", "a/a/b", "a/b/a", "b/a/b/a"] {
            prop_assert_eq!(expanded.allows_update(path), grants(&all, Capability::Update, path));
            prop_assert!(expanded.allows_update(path) || !templated.allows_update(path));
        }
    }
}
