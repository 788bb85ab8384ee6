//! ARNs and key policies of the AWS KMS API. `tests/python/aws` covers the actions with AWS's SDK.

use http::Request;
use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::arn::Account;
use twinkeep_core::id::KeyId;
use twinkeep_core::record::{KeyRecord, KeyVersionRecord, Record as _};
use twinkeep_pipeline::parse::aws_policy::default_document;
use twinkeep_proto::v1::KeySpec;

use crate::front_ends::Site;
use crate::node::{MAIN, OTHER, on_instance};

const ACCOUNT: Account = Account::of(MAIN);

impl Site {
    async fn with_roles(roles: &[Role]) -> Self {
        let site = Self::start("app").await;
        site.node
            .bind("app", &roles.iter().map(|role| on_instance(*role, MAIN)).collect::<Vec<_>>());
        site
    }

    async fn aws_in(&self, region: &str, action: &str, body: Value) -> Value {
        let request = Request::post("/").header("x-amz-target", format!("TrentService.{action}"));
        self.send_sigv4(request, &format!("{region}/kms"), &body).await
    }

    async fn aws(&self, action: &str, body: Value) -> Value {
        self.aws_in("us-east-1", action, body).await
    }
}

/// Returns the default policy with one more statement, which allows `bob` to encrypt unless
/// `members` say otherwise.
pub(crate) fn policy_with(members: &Value) -> String {
    let mut statement = json!({
        "Effect": "Allow",
        "Principal": {"AWS": format!("arn:aws:iam::{ACCOUNT}:user/bob")},
        "Action": "kms:Encrypt",
        "Resource": "*",
    });
    for (name, value) in members.as_object().unwrap() {
        statement.as_object_mut().unwrap().remove(name.trim_start_matches("Not"));
        statement[name] = value.clone();
    }
    let mut document = default_document(ACCOUNT);
    document["Statement"].as_array_mut().unwrap().push(statement);
    format!("{document:#}")
}

#[tokio::test]
async fn key_of_an_earlier_release_keeps_one_valid_arn_when_the_region_is_renamed() {
    let site = Site::with_roles(&[Role::KeyUser]).await;
    let new: KeyId = site.node.key(KeySpec::Aes256).await.key_id.parse().unwrap();
    let id = KeyId::from_bytes([0xff; 16]);
    site.node.control.write(|state| {
        let key = KeyRecord::load(state, &new).unwrap().unwrap();
        let version = KeyVersionRecord::load(state, &(new, key.primary)).unwrap().unwrap();
        KeyRecord { id, ..key }.store(state);
        KeyVersionRecord { key: id, ..version }.store(state);
    });
    let arn = format!("arn:aws:kms:us-east-1:{ACCOUNT}:key/ffffffff-ffff-4fff-bfff-ffffffffffff");
    let describe =
        |region, name: String| site.aws_in(region, "DescribeKey", json!({"KeyId": name}));
    assert_eq!(describe("eu-west-1", arn.clone()).await["__type"], "InvalidSignatureException");
    site.node.ok("admin", "SetRegion", json!({"region": "eu-west-1"})).await;
    for (region, name) in [("us-east-1", arn.clone()), ("eu-west-1", id.to_string())] {
        assert_eq!(describe(region, name).await["KeyMetadata"]["Arn"], arn);
    }
    for other in [arn.replace("4fff-bfff", "ffff-ffff"), arn.replace("us-east", "eu-west")] {
        assert_eq!(describe("us-east-1", other).await["__type"], "NotFoundException");
    }
    let native = site.node.ok("app", "DescribeKey", json!({"keyId": id.to_string()})).await;
    assert_eq!(native["key"]["awsArn"], arn);
    let search = json!({"instanceId": "main", "search": ACCOUNT.key_arn("us-east-1", new)});
    assert_eq!(
        site.node.ok("admin", "ListKeys", search).await["keys"][0]["keyId"],
        new.to_string()
    );
}

#[tokio::test]
async fn key_of_another_tenant_looks_like_a_missing_one() {
    let site = Site::with_roles(&[Role::KeyUser]).await;
    let request = json!({"instanceId": "other", "spec": "KEY_SPEC_AES_256"});
    let theirs = site.node.ok("key-admin", "CreateKey", request).await;
    let theirs = theirs["key"]["awsArn"].as_str().unwrap().split_once('/').unwrap().1;
    for (prefix, expected) in [
        (String::new(), "NotFoundException"),
        (format!("arn:aws:kms:us-east-1:{ACCOUNT}:key/"), "NotFoundException"),
        (format!("arn:aws:kms:us-east-1:{}:key/", Account::of(OTHER)), "AccessDeniedException"),
    ] {
        let mut errors = Vec::new();
        for uuid in [theirs, "11111111-1111-4111-8111-111111111111"] {
            let error = site.aws("DescribeKey", json!({"KeyId": format!("{prefix}{uuid}")})).await;
            assert_eq!(error["__type"], expected, "{prefix}");
            errors.push(error.to_string().replace(uuid, ""));
        }
        assert_eq!(errors[0], errors[1]);
    }
}

#[tokio::test]
async fn key_admin_creates_a_key_only_with_the_default_policy_which_grants_nothing() {
    let site = Site::with_roles(&[Role::KeyAdmin]).await;
    let refused = site.aws("CreateKey", json!({"Policy": policy_with(&json!({}))})).await;
    assert_eq!(refused["__type"], "AccessDeniedException");
    assert_eq!(site.aws("ListKeys", json!({})).await["Keys"], json!([]));

    let created =
        site.aws("CreateKey", json!({"Policy": default_document(ACCOUNT).to_string()})).await;
    let encrypt = json!({"KeyId": created["KeyMetadata"]["Arn"], "Plaintext": "AA=="});
    assert_eq!(site.aws("Encrypt", encrypt).await["__type"], "AccessDeniedException");
}

#[tokio::test]
async fn aws_policy_keeps_its_text_and_binds_every_api() {
    let site = Site::with_roles(&[Role::Admin]).await;
    let key = site.node.key(KeySpec::Aes256).await;
    let condition = json!({"StringEquals": {"kms:EncryptionContext:app": "a"}});
    let deny = json!({"Effect": "Deny", "Principal": "*", "Condition": condition});
    for (members, allowed) in [
        (json!({"Condition": condition}), ["bob a", "key-user a", "key-user b"].as_slice()),
        (deny, &["key-user b"]),
    ] {
        let text = policy_with(&members);
        assert_eq!(
            site.aws("PutKeyPolicy", json!({"KeyId": key.aws_arn, "Policy": text})).await,
            json!({})
        );
        assert_eq!(site.aws("GetKeyPolicy", json!({"KeyId": key.aws_arn})).await["Policy"], text);
        for case in ["bob a", "bob b", "key-user a", "key-user b", "app a"] {
            let (caller, value) = case.split_once(' ').unwrap();
            let context = json!([{"key": "app", "value": value}]);
            let request =
                json!({"keyId": key.key_id, "plaintext": "AA==", "encryptionContext": context});
            let reason = site.node.reason(caller, "Encrypt", request).await;
            assert_eq!(reason == "OK", allowed.contains(&case), "{case}: {reason}");
        }
    }
}

#[tokio::test]
async fn key_takes_fifty_tags() {
    let site = Site::with_roles(&[Role::Admin, Role::KeyAdmin]).await;
    let key = site.node.key(KeySpec::Aes256).await.key_id;
    let tags: Vec<_> = (0..50).map(|n| json!({"key": n.to_string()})).collect();
    site.node.ok("app", "TagKey", json!({"keyId": key, "tags": tags})).await;
}
