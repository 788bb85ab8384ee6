//! The translation of AWS key policies, and the decisions that follow from it.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use twinkeep_core::access::{Permission, Role};
use twinkeep_core::arn::Account;
use twinkeep_core::id::KeyId;
use twinkeep_core::policy::{Glob, Policy, PolicyChange, PolicyLocation, Request, Subject, Target};
use twinkeep_core::record::{Binding, KeyRecord, Record as _};
use twinkeep_pipeline::parse::aws_policy;
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_pipeline::state::caller::Caller;
use twinkeep_proto::v1::KeySpec;

use crate::account_names::Tenants;
use crate::aws::policy_with;
use crate::node::{Json, MAIN, OTHER, caller, on_instance};

const ACCOUNT: Account = Account::of(MAIN);
/// The Terraform provider looks for these words.
pub(crate) const MISSING: &str = "is not a role of this account";

pub(crate) fn iam(resource: &str) -> String {
    format!("arn:aws:iam::{ACCOUNT}:{resource}")
}

fn parse(text: &str) -> Result<(Policy, Vec<String>), String> {
    let arn = ACCOUNT.key_arn("eu-west-1", KeyId::from_bytes([1; 16]));
    let parsed = aws_policy::parse(text, ACCOUNT, &arn);
    parsed.map(|(policy, warnings)| (policy, aws_policy::limit_warnings(warnings)))
}

/// A node with one key, which `ann`, `bob` and `ci-1` may use and manage by their roles.
struct Setup {
    node: Json,
    key: String,
}

impl Setup {
    async fn start() -> Self {
        let node = Json::start().await;
        for name in ["ann", "bob", "ci-1"] {
            node.bind(name, &[Role::KeyUser, Role::KeyAdmin].map(|role| on_instance(role, MAIN)));
        }
        let key = node.key(KeySpec::Aes256).await.key_id;
        Self { node, key }
    }

    fn request(&self, members: &Value) -> Value {
        json!({"target": {"keyId": self.key}, "document": policy_with(members)})
    }

    async fn put(&self, members: Value) {
        self.node.ok("admin", "PutPolicy", self.request(&members)).await;
    }

    async fn encrypts(&self, name: &str, pairs: &[(&str, &str)]) -> bool {
        let pairs: Vec<_> =
            pairs.iter().map(|(key, value)| json!({"key": key, "value": value})).collect();
        let request = json!({"keyId": self.key, "plaintext": "AA==", "encryptionContext": pairs});
        self.node.reason(name, "Encrypt", request).await == "OK"
    }

    fn record(&self) -> KeyRecord {
        let id: KeyId = self.key.parse().unwrap();
        KeyRecord::load(&*self.node.control.view(), &id).unwrap().unwrap()
    }
}

fn deny_if(condition: Value) -> Value {
    json!({"Effect": "Deny", "Principal": "*", "Condition": condition})
}

#[test]
fn part_without_a_translation_is_refused_unless_it_affects_no_call() {
    let foreign = format!("arn:aws:iam::{}:user/bob", Account::of(OTHER));
    let unless = |arn: String| json!({"ArnNotLike": {"aws:PrincipalArn": arn}});
    let without_effect = [
        ("Principal", json!({"Service": "s3.amazonaws.com"})),
        ("Principal", json!({"Federated": iam("user/bob")})),
        ("Action", json!("kms:Put*")),
        ("Action", json!("kms:Decrpyt")),
        ("Action", json!("kms:ListGrants")),
        ("Action", json!("kms:ExportDataKey")),
        ("Resource", json!(format!("arn:aws:kms:us-east-1:{ACCOUNT}:key/*"))),
    ];
    for (element, value) in without_effect {
        let with = |effect: &str| parse(&policy_with(&json!({"Effect": effect, element: value})));
        let (policy, warnings) = with("Allow").unwrap();
        assert_eq!(policy.grantees().count(), 0, "{value}");
        for text in [&warnings[0], &with("Deny").unwrap_err()] {
            assert!(text.starts_with(&format!("Statement[1].{element}")), "{text}");
        }
    }
    for (element, value) in [
        ("Principal", json!({"AWS": foreign})),
        ("Principal", json!({"AWS": [iam("user/bob"), "111122223333"]})),
        ("Principal", json!({"AWS": iam("user/bob@example.com")})),
        ("Principal", json!({"AWS": format!("arn:aws:sts::{ACCOUNT}:assumed-role/bob/one")})),
        ("NotPrincipal", json!({"AWS": foreign})),
        ("NotAction", json!("kms:De?rypt")),
        ("Action", json!("kms:De?rypt")),
        ("Action", json!("kms:ReEncryptTo")),
        ("Resource", json!("arn:aws:kms:??-west-1:*")),
        ("NotResource", json!("a")),
        ("Condition", json!({"StringEquals": {"kms:EncryptionAlgorithm": "SYMMETRIC_DEFAULT"}})),
        ("Condition", json!({"DateLessThan": {"aws:CurrentTime": "2040-01-01T00:00:00Z"}})),
        ("Condition", json!({"StringEquals": {"kms:RequestAlias": "alias/a"}})),
        ("Condition", json!({"BoolIfExists": {"aws:MultiFactorAuthPresent": false}})),
        (
            "Condition",
            json!({"NumericLessThan": {"kms:ScheduleKeyDeletionPendingWindowInDays": 9}}),
        ),
        ("Condition", json!({"ForAllValues:StringLike": {"kms:ResourceAliases": "alias/a*"}})),
        ("Condition", json!({"StringNotLike": {"aws:ResourceTag/a": "a?"}})),
        ("Condition", json!({"StringNotEquals": {"aws:ResourceTag/a": "${aws:username}"}})),
        ("Condition", json!({"Null": {"kms:EncryptionContext:a": "yes"}})),
        ("Condition", unless(iam("role/*"))),
        ("Condition", unless(iam("role/ops/a*"))),
        ("Condition", unless(foreign.clone())),
    ] {
        for effect in ["Allow", "Deny"] {
            let text = parse(&policy_with(&json!({"Effect": effect, element: value}))).unwrap_err();
            assert!(text.starts_with(&format!("Statement[1].{element}")), "{text}");
        }
    }
    let through_s3 = json!({
        "StringEquals": {"kms:ViaService": "s3.amazonaws.com", "kms:RequestAlias": "alias/a"},
    });
    parse(&policy_with(&json!({"Principal": "*", "Condition": through_s3}))).unwrap();
}

/// The statements of AWS's console and of `terraform-aws-modules/kms`, with the role of each.
fn generated_statements() -> Vec<(&'static str, Value)> {
    let of = |principal: Value, actions: &str| {
        let actions: Vec<_> = actions.split(' ').map(|name| format!("kms:{name}")).collect();
        json!({"Effect": "Allow", "Principal": principal, "Action": actions, "Resource": "*"})
    };
    let manage = "Create* Describe* Enable* List* Put* Update* Revoke* Disable* Get* Delete* \
                  TagResource UntagResource ScheduleKeyDeletion CancelKeyDeletion";
    let mut all = Vec::new();
    for (role, actions) in [
        ("owner", "*"),
        ("console-admin", &format!("{manage} RotateKeyOnDemand")),
        ("module-admin", &format!("{manage} ReplicateKey ImportKeyMaterial")),
        ("user", "Encrypt Decrypt ReEncrypt* GenerateDataKey* DescribeKey"),
        ("hmac", "DescribeKey GenerateMac VerifyMac"),
        ("rsa", "Encrypt Decrypt ReEncrypt* DescribeKey GetPublicKey"),
        ("signer", "DescribeKey GetPublicKey Sign Verify"),
        ("ecdh", "DescribeKey GetPublicKey DeriveSharedSecret"),
    ] {
        all.push((role, of(json!({"AWS": iam(&format!("role/apps/{role}"))}), actions)));
    }
    let for_resources = json!({"Bool": {"kms:GrantIsForAWSResource": "true"}});
    let mut grants =
        of(json!({"AWS": iam("role/apps/user")}), "CreateGrant ListGrants RevokeGrant");
    grants["Condition"] = for_resources.clone();
    let dnssec = json!({"Service": "dnssec-route53.amazonaws.com"});
    let mut for_dnssec = of(dnssec.clone(), "CreateGrant");
    for_dnssec["Condition"] = for_resources;
    for_dnssec["Condition"]["ArnLike"] = json!({"aws:SourceArn": "arn:aws:route53:::hostedzone/*"});
    let others = [grants, of(dnssec, "DescribeKey GetPublicKey Sign"), for_dnssec];
    all.extend(others.map(|statement| ("user", statement)));
    all
}

#[tokio::test]
async fn policies_of_the_console_and_the_terraform_module_apply_once_their_roles_exist() {
    let site = Tenants::start().await;
    let put = |document: &Value| {
        let target = json!({"keyId": site.key});
        json!({"target": target, "document": document.to_string(), "replace": true})
    };
    let mut document = aws_policy::default_document(ACCOUNT);
    site.node.ok("main-admin", "PutPolicy", put(&document)).await;
    let (roles, statements): (BTreeSet<_>, Vec<_>) = generated_statements().into_iter().unzip();
    document["Statement"].as_array_mut().unwrap().extend(statements);
    let mut tokens = Vec::new();
    for role in &roles {
        site.node.fails("main-admin", "PutPolicy", put(&document), "INVALID_FIELD", MISSING).await;
        tokens.push(site.role("main", &format!("sts/{role}"), "").await);
    }
    site.node.ok("main-admin", "PutPolicy", put(&document)).await;
    for (role, token) in roles.iter().zip(&tokens) {
        assert_eq!(site.encrypts(token).await, ["owner", "user", "rsa"].contains(role), "{role}");
        site.node.ok(token, "DescribeKey", json!({"keyId": site.key})).await;
    }
}

#[tokio::test]
async fn unknown_role_gains_nothing_from_the_caller_of_its_name() {
    let setup = Setup::start().await;
    let admin = iam("role/ops/Admin");
    for members in [
        json!({"Principal": {"AWS": admin}}),
        json!({"Principal": "*", "Condition": {"ArnEquals": {"aws:PrincipalArn": admin}}}),
        deny_if(json!({"ArnNotEquals": {"aws:PrincipalArn": admin}})),
    ] {
        let request = setup.request(&members);
        setup.node.fails("admin", "PutPolicy", request, "INVALID_FIELD", MISSING).await;
        assert!(!setup.encrypts("admin", &[]).await);
    }
}

#[test]
fn what_aws_refuses_is_refused_in_an_allow_too() {
    let all_values = |key: &str| json!({"ForAllValues:StringEquals": {key: "acme"}});
    for (element, value, words) in [
        ("Condition", all_values("kms:EncryptionContext:tenant"), "OverlyPermissiveCondition"),
        ("Condition", all_values("AWS:requesttag/team"), "OverlyPermissiveCondition"),
        ("Condition", json!({"StringEqual": {"kms:ViaService": "a"}}), "no such operator"),
        ("Condition", json!({"NullIfExists": {"kms:ViaService": true}}), "no such operator"),
        ("Principal", json!({"AWS": iam("user/b*")}), "wildcard"),
        ("Principal", json!({"AWS": iam("group/bob")}), "invalid principal"),
        ("Principal", json!({"AWS": "bob"}), "invalid principal"),
    ] {
        let error = parse(&policy_with(&json!({element: value}))).unwrap_err();
        assert!(error.starts_with(&format!("Statement[1].{element}")), "{error}");
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn action_that_needs_describe_key_is_reported() {
    for action in ["kms:RotateKeyOnDemand", "kms:UpdateKeyDescription"] {
        let warnings = |actions| parse(&policy_with(&json!({"Action": actions}))).unwrap().1;
        assert!(warnings(json!(action)).concat().contains("kms:DescribeKey"));
        assert_eq!(warnings(json!([action, "kms:DescribeKey"])), [""; 0]);
    }
}

#[tokio::test]
async fn not_action_and_resource_aliases_allow_what_aws_allows() {
    let setup = Setup::start().await;
    let (node, dev) = (&setup.node, json!({"AWS": iam("user/dev")}));
    for (excluded, encrypts, describes) in
        [("kms:Decrypt", true, true), ("kms:*crypt", false, true)]
    {
        setup.put(json!({"Principal": dev, "NotAction": excluded})).await;
        assert_eq!(setup.encrypts("dev", &[]).await, encrypts, "{excluded}");
        let described = node.reason("dev", "DescribeKey", json!({"keyId": setup.key})).await;
        assert_eq!(described == "OK", describes, "{excluded}");
    }
    node.ok("ann", "CreateAlias", json!({"alias": "alias/pay-eu", "keyId": setup.key})).await;
    for (operator, alias, encrypts) in [
        ("ForAnyValue:StringLike", "alias/pay-*", true),
        ("ForAnyValue:StringEquals", "alias/pay-eu", true),
        ("ForAnyValue:StringLike", "alias/hr-*", false),
    ] {
        let condition = json!({operator: {"kms:ResourceAliases": alias}});
        setup.put(json!({"Principal": dev, "Condition": condition})).await;
        assert_eq!(setup.encrypts("dev", &[]).await, encrypts, "{condition}");
    }
}

#[tokio::test]
async fn deny_of_decrypt_is_named_when_it_stops_re_encrypt() {
    let setup = Setup::start().await;
    let (node, other) = (&setup.node, setup.node.key(KeySpec::Aes256).await.key_id);
    let encrypt = async |key| node.ok("bob", "Encrypt", json!({"keyId": key})).await;
    let (own, others) = (encrypt(&setup.key).await, encrypt(&other).await);
    let to = |from: &Value, key| json!({"ciphertext": from["ciphertext"], "destinationKeyId": key});
    setup.put(json!({"Effect": "Deny", "Action": "kms:Decrypt"})).await;
    node.fails("bob", "ReEncrypt", to(&own, &other), "PERMISSION_DENIED", "kms:Decrypt").await;
    node.ok("bob", "ReEncrypt", to(&own, &setup.key)).await;

    setup.put(json!({"Effect": "Deny", "Action": ["kms:Decrypt", "kms:ReEncryptFrom"]})).await;
    for key in [&other, &setup.key] {
        assert_eq!(node.reason("bob", "ReEncrypt", to(&own, key)).await, "PERMISSION_DENIED");
    }
    node.ok("bob", "ReEncrypt", to(&others, &setup.key)).await;
}

#[test]
fn pattern_is_not_denied_in_part() {
    let deny = |action: Value| parse(&policy_with(&json!({"Effect": "Deny", "Action": action})));
    assert!(deny(json!(["kms:Get*", "kms:DescribeKey"])).unwrap_err().contains("kms:GetKeyPolicy"));
    assert!(deny(json!("kms:*")).unwrap().1[0].contains("kms:PutKeyPolicy"));
    assert!(deny(json!("kms:CreateGrant")).unwrap().1.is_empty());
}

#[test]
fn user_and_role_of_one_name_are_refused_beside_a_pattern() {
    let members = json!({
        "Principal": {"AWS": [iam("role/bob"), iam("user/ops/bob")]},
        "Condition": {"ArnNotLike": {"aws:PrincipalArn": iam("user/ops*")}},
    });
    assert!(parse(&policy_with(&members)).unwrap_err().contains("cannot tell them apart"));
}

#[test]
fn role_in_not_principal_is_refused_because_aws_denies_its_sessions() {
    let exempt = json!({"AWS": [iam("root"), iam("role/bob")]});
    let text = policy_with(&json!({"Effect": "Deny", "NotPrincipal": exempt}));
    let error = parse(&text).unwrap_err();
    assert!(error.starts_with("Statement[1].NotPrincipal") && error.contains("ArnNot"), "{error}");
}

#[test]
fn two_principals_cannot_become_one_caller() {
    for other in ["role/bob", "user/ops/bob", "user/Bob"] {
        let both = [iam("user/bob"), iam(other)];
        for members in [
            json!({"Principal": {"AWS": both}}),
            json!({"Effect": "Deny", "NotPrincipal": {"AWS": both}}),
            deny_if(json!({"StringNotEquals": {"aws:PrincipalArn": both}})),
        ] {
            let text = policy_with(&members);
            let expected = match (other, members.get("NotPrincipal")) {
                ("role/bob", None) => None,
                ("role/bob", Some(_)) => Some("does not exempt the role's sessions"),
                _ => Some("both the caller bob"),
            };
            match (parse(&text), expected) {
                (Ok(_), None) => {}
                (Err(error), Some(words)) => assert!(error.contains(words), "{error}"),
                (result, _) => panic!("{text}: {result:?}"),
            }
        }
    }
    for other in ["user/ops/bob", "user/Bob"] {
        let (_, warnings) =
            parse(&policy_with(&json!({"Principal": {"AWS": iam(other)}}))).unwrap();
        assert!(warnings[0].contains("means the caller bob"), "{warnings:?}");
    }
}

#[test]
fn syntax_and_limits_are_checked_in_an_allow_too() {
    let valid = policy_with(&json!({"Resource": format!("arn:aws:kms:*:{ACCOUNT}:key/*")}));
    let mut unversioned: Value = serde_json::from_str(&valid).unwrap();
    unversioned.as_object_mut().unwrap().remove("Version");
    for text in [format!("\u{feff}{}", valid.replace('\n', "\r\n")), unversioned.to_string()] {
        let (policy, warnings) = parse(&text).unwrap();
        assert_eq!((policy.grantees().count(), warnings.len()), (1, 0));
    }
    for (text, words) in [
        (valid.replace("kms:*\"", "kms:Describe*\""), "roles always apply"),
        (valid.replace("\"Effect\"", "\"Effect\": \"Deny\", \"Effect\""), "Effect"),
        (valid.replace("2012-10-17", "2012-10-18"), "Version: write \"2012-10-17\""),
        (policy_with(&json!({"Conditions": {}})), "unknown field"),
        (policy_with(&json!({"Condition": {"Bool": {}}})), "empty"),
        (policy_with(&json!({"Principal": {}})), "empty"),
        (policy_with(&json!({"Principal": null})), "exactly one"),
        (policy_with(&json!({"Action": vec!["kms:Sign"; 1000]})), "1000 values"),
    ] {
        let error = parse(&text).unwrap_err();
        assert!(error.contains(words), "{error}");
    }
    let (_, warnings) = parse(&policy_with(&json!({"Action": vec!["\u{1b}[2J"; 150]}))).unwrap();
    assert_eq!(warnings[100..], ["50 more warnings are not listed"]);
    assert!(!warnings[0].contains('\u{1b}'));
}

#[tokio::test]
async fn principals_and_their_conditions_select_callers() {
    let setup = Setup::start().await;
    let (bob, dev, root) = (iam("user/Bob"), iam("user/DEV"), iam("root"));
    let allow_if = |condition: Value| json!({"Principal": {"AWS": dev}, "Condition": condition});
    let anyone_like =
        |arn: &str| json!({"Principal": "*", "Condition": {"ArnLike": {"aws:PrincipalArn": arn}}});
    for (members, expected) in [
        (json!({"Principal": {"AWS": [dev], "Service": "a"}}), "ann bob ci-1 dev"),
        (anyone_like(&dev), "ann bob ci-1 dev"),
        (allow_if(json!({"ArnNotEquals": {"aws:PrincipalArn": dev}})), "ann bob ci-1"),
        (allow_if(json!({"Bool": {"aws:SecureTransport": true}})), "ann bob ci-1 dev"),
        (
            allow_if(json!({"StringEquals": {"kms:CallerAccount": ACCOUNT.to_string()}})),
            "ann bob ci-1 dev",
        ),
        (allow_if(json!({"StringLike": {"kms:ViaService": "*"}})), "ann bob ci-1"),
        (json!({"Effect": "Deny", "Principal": {"AWS": bob}}), "ann ci-1"),
        (json!({"Effect": "Deny", "Principal": {"AWS": root}}), ""),
        (json!({"Effect": "Deny", "NotPrincipal": {"AWS": [root, iam("user/bob")]}}), "bob"),
        (
            deny_if(json!({"ArnNotLike": {"aws:PrincipalArn": [root, bob, iam("role/CI-*")]}})),
            "bob ci-1",
        ),
        (deny_if(json!({"ArnLike": {"AWS:principalarn": "arn:aws:iam::*:role/ci-*"}})), "ann bob"),
        (deny_if(json!({"Bool": {"aws:SecureTransport": "false"}})), "ann bob ci-1"),
        (deny_if(json!({"StringNotEquals": {"kms:ViaService": "s3.amazonaws.com"}})), ""),
    ] {
        setup.put(members.clone()).await;
        for name in ["ann", "bob", "ci-1", "dev"] {
            assert_eq!(
                setup.encrypts(name, &[]).await,
                expected.contains(name),
                "{name}: {members}"
            );
        }
    }
}

/// Evaluates a string operator as IAM does, on the values that a call has for the key.
fn holds_at_aws(operator: &str, wanted: &str, found: &[&str]) -> bool {
    let has_not = operator.contains("Not");
    let passes = |value: &&str| {
        has_not
            != if operator.contains("Like") {
                Glob::new(wanted).matches(value)
            } else {
                *value == wanted
            }
    };
    match found {
        _ if operator == "Null" => wanted == found.is_empty().to_string(),
        _ if operator.starts_with("ForAllValues") => found.iter().all(passes),
        _ if operator.starts_with("ForAnyValue") => found.iter().any(passes),
        [] => has_not || operator.ends_with("IfExists"),
        [value, ..] => passes(value),
    }
}

#[tokio::test]
async fn context_conditions_agree_with_iam_and_another_case_never_adds_access() {
    let (mut key, bob) = (Setup::start().await.record(), Caller::of(Binding::empty(caller("bob"))));
    let mut tests = vec![("Null".to_owned(), "true"), ("Null".to_owned(), "false")];
    for name in ["StringEquals", "StringNotEquals", "StringLike", "StringNotLike"] {
        for form in ["_", "_IfExists", "ForAnyValue:_", "ForAllValues:_"] {
            tests.extend(["a", "a*"].map(|wanted| (form.replace('_', name), wanted)));
        }
    }
    let contexts = ["", "a=a", "a=ab", "a=", "b=a", "a=a b=b", "a=b ab=a", "A=a", "A=b"];
    for (operator, wanted) in &tests {
        for (effect, is_on_keys) in
            [("Allow", false), ("Deny", false), ("Allow", true), ("Deny", true)]
        {
            if operator.starts_with(if is_on_keys { "String" } else { "ForAllValues" }) {
                continue;
            }
            let name =
                if is_on_keys { "kms:EncryptionContextKeys" } else { "kms:EncryptionContext:a" };
            let members = json!({"Effect": effect, "Condition": {operator: {name: wanted}}});
            key.lifecycle.policy = Some(Box::new(parse(&policy_with(&members)).unwrap().0));
            for text in contexts {
                let pairs: Vec<_> =
                    text.split(' ').filter_map(|pair| pair.split_once('=')).collect();
                let found =
                    pairs.iter().filter(|pair| is_on_keys || pair.0.eq_ignore_ascii_case("a"));
                let found: Vec<_> =
                    found.map(|pair| if is_on_keys { pair.0 } else { pair.1 }).collect();
                let context: Vec<_> =
                    pairs.iter().map(|pair| (pair.0.as_bytes(), pair.1.as_bytes())).collect();
                let request = Request {
                    context: &context,
                    ..Request::new(Permission::Encrypt, Subject::Key(&key), None)
                };
                let decision = bob.decide(&request);
                let holds = decision.allowed_by.or(decision.denied_by).is_some();
                let is_stricter = !is_on_keys && text.contains('A') && holds == (effect == "Deny");
                assert!(
                    holds == holds_at_aws(operator, wanted, &found) || is_stricter,
                    "{members}: {text}"
                );
            }
        }
    }
}

/// In 0.3.0, a Deny on `Tenant` missed a pair or tag named `tenant`.
#[tokio::test]
async fn deny_applies_to_every_case_of_a_name() {
    let setup = Setup::start().await;
    setup.put(deny_if(json!({"StringEquals": {"kms:EncryptionContext:Tenant": "a"}}))).await;
    assert!(!setup.encrypts("bob", &[("tenant", "a")]).await);
    assert!(!setup.encrypts("bob", &[("Tenant", "b"), ("tenant", "a")]).await);
    assert!(setup.encrypts("bob", &[("tenant", "A")]).await);

    setup.put(deny_if(json!({"StringEquals": {"aws:ResourceTag/Env": "prod"}}))).await;
    let tag = json!({"keyId": setup.key, "tags": [{"key": "env", "value": "prod"}]});
    setup.node.ok("bob", "TagKey", tag).await;
    assert!(!setup.encrypts("bob", &[]).await);
    let untag = json!({"keyId": setup.key, "tagKeys": ["env"]});
    let response = setup.node.call("bob", "UntagKey", untag).await.to_string();
    assert!(response.contains("widen your own access"), "{response}");
    assert!(!setup.encrypts("bob", &[]).await);
}

#[tokio::test]
async fn warnings_come_with_a_draft_a_new_policy_and_a_stored_one() {
    let setup = Setup::start().await;
    let request = setup.request(&json!({"Action": ["kms:Sign", "kms:CreateGrant"]}));
    let filter = json!({"filter": {"keyId": setup.key}});
    for (rpc, request) in
        [("ValidatePolicy", &request), ("PutPolicy", &request), ("ListPolicies", &filter)]
    {
        let response = setup.node.ok("admin", rpc, request.clone()).await;
        assert!(response["warnings"][0].to_string().contains("kms:CreateGrant"), "{response}");
    }

    // 0.3.0 stored this text.
    let text = policy_with(&json!({"Principal": {"AWS": [iam("user/bob"), iam("user/Bob")]}}));
    let key = setup.record();
    let change = PolicyChange {
        place: PolicyLocation { scope: MAIN, target: Target::Key(key.id) },
        policy: Some(parse(&policy_with(&json!({}))).unwrap().0.with_source(text)),
        expected: Some(key.revision),
        origin: None,
    };
    setup.node.control.apply(Some("admin"), change.into());
    let listed = setup.node.ok("admin", "ListPolicies", filter).await;
    assert!(listed["warnings"].to_string().contains("both the caller bob"), "{listed}");
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(19),
        cases: 64,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn pattern_never_allows_an_action_that_aws_lacks(pattern in r"kms:(Gen|E|S|D)?\*(Key|n)?") {
        use Permission::{ExportDataKey, GenerateAndExportDataKey, SetDeletionProtection};
        let actions = json!([pattern, "kms:DescribeKey", "kms:*Rotation", "kms:ReEncrypt*"]);
        let (policy, _) = parse(&policy_with(&json!({"Action": actions}))).unwrap();
        for own in [ExportDataKey, GenerateAndExportDataKey, SetDeletionProtection] {
            prop_assert!(policy.compiled().all(|(_, allowed)| !allowed.contains(own)));
        }
    }

    #[test]
    fn accepted_deny_covers_its_principal(
        resource in r"(user|role)/([a-z*é]{1,2}/){0,2}[Bb][Oo][Bb]",
        action in select(vec!["kms:Decrypt", "KMS:DEC*", "*"]),
        mut actions in subsequence(vec!["kms:CreateGrant", "kms:Sign", "kms:ReEncrypt*"], 0..=3),
    ) {
        actions.push(action);
        let members = json!({
            "Effect": "Deny", "Principal": {"AWS": iam(&resource)}, "Action": actions,
        });
        let covers = parse(&policy_with(&members)).ok().map(|(policy, _)| {
            policy.compiled().any(|(one, denied)| {
                one.names(&caller("bob")) && denied.contains(Permission::Decrypt)
            })
        });
        prop_assert_eq!(covers, (!resource.contains('*')).then_some(true));
    }
}
