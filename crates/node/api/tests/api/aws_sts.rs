//! Regions and STS. `tests/python/aws_sts.py` covers them with AWS's SDK.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http::request::Builder;
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use tower::ServiceExt as _;
use twinkeep_audit::Filter;
use twinkeep_core::access::Role;
use twinkeep_core::arn::Account;
use twinkeep_core::login::LoginRole;
use twinkeep_core::record::Record as _;
use twinkeep_pipeline::ports::Freshness;
use twinkeep_proto::v1::KeySpec;

use crate::aws::policy_with;
use crate::aws_policies::iam;
use crate::front_ends::signed_v4;
use crate::jwt::{Signer, with_keys};
use crate::node::{Json, MAIN, OTHER, on_instance};

pub(crate) const WORKS: &str = "\"Keys\"";
pub(crate) const UNKNOWN: &str = "UnrecognizedClientException";

#[track_caller]
pub(crate) fn has(response: &str, words: &str) {
    assert!(response.contains(words), "no {words} in {response}");
}

#[track_caller]
pub(crate) fn element(xml: &str, name: &str) -> String {
    let (_, rest) = xml.split_once(&format!("<{name}>")).expect(xml);
    rest.split('<').next().unwrap().to_owned()
}

pub(crate) async fn send(node: &Json, request: Builder, body: &str) -> String {
    let router = twinkeep_gateway::router(&node.operations, Default::default());
    let request = request.body(Full::new(Bytes::from(body.to_owned()))).unwrap();
    let body = router.oneshot(request).await.unwrap().into_body().collect().await.unwrap();
    String::from_utf8_lossy(&body.to_bytes()).into_owned()
}

#[derive(Clone)]
pub(crate) struct Keys {
    pub(crate) id: String,
    pub(crate) secret: String,
    pub(crate) token: String,
}

impl Keys {
    async fn stored(node: &Json, caller: &str) -> Self {
        let new = node.ok("admin", "CreateAccessKey", json!({"caller": caller})).await;
        let [id, secret] = [&new["accessKey"]["accessKeyId"], &new["secretAccessKey"]]
            .map(|text| text.as_str().unwrap().to_owned());
        Self { id, secret, token: "left-over".to_owned() }
    }

    fn temporary(xml: &str) -> Self {
        let [id, secret, token] =
            ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| element(xml, name));
        Self { id, secret, token }
    }

    async fn send(&self, node: &Json, request: Builder, scope: &str, body: &str) -> String {
        let request = request.header("x-amz-security-token", &self.token);
        send(node, signed_v4((&self.id, &self.secret), request, scope, body), body).await
    }

    async fn sts(&self, node: &Json, form: &str) -> String {
        self.send(node, Request::post("/"), "us-east-1/sts", form).await
    }

    pub(crate) async fn kms(&self, node: &Json, region: &str, action: &str, body: Value) -> String {
        let request = Request::post("/").header("x-amz-target", format!("TrentService.{action}"));
        self.send(node, request, &format!("{region}/kms"), &body.to_string()).await
    }

    pub(crate) async fn list(&self, node: &Json) -> String {
        self.kms(node, "us-east-1", "ListKeys", json!({})).await
    }
}

fn role(changes: Value) -> Value {
    let name = json!({"instanceId": "main", "mount": "sts", "name": "web"});
    let mut role = json!({
        "name": name, "caller": "web", "ttlS": 100, "maxTtlS": 1000, "sourceCallers": ["ci"],
    });
    role.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    json!({"role": role})
}

fn assume() -> String {
    let arn = format!("arn:aws:iam::{}:role/team/Web", Account::of(MAIN));
    format!("Action=AssumeRole&Version=2011-06-15&RoleArn={arn}&RoleSessionName=job-7")
}

/// Returns a node, the AccessKey of `ci`, and its session as `web`.
pub(crate) async fn start() -> (Json, Keys, Keys) {
    let node = Json::start().await;
    node.bind("web", &[on_instance(Role::KeyAdmin, MAIN), on_instance(Role::KeyAdmin, OTHER)]);
    node.ok("admin", "PutLoginRole", role(json!({}))).await;
    let source = Keys::stored(&node, "ci").await;
    let session = Keys::temporary(&source.sts(&node, &assume()).await);
    has(&session.list(&node).await, WORKS);
    (node, source, session)
}

#[tokio::test]
async fn session_needs_all_three_of_its_parts() {
    let (node, source, session) = start().await;
    let other = Keys::temporary(&source.sts(&node, &assume()).await);
    for (keys, error) in [
        (Keys { id: other.id, ..session.clone() }, UNKNOWN),
        (Keys { token: other.token, ..session.clone() }, UNKNOWN),
        (Keys { token: String::new(), ..session.clone() }, UNKNOWN),
        (Keys { secret: other.secret, ..session.clone() }, "InvalidSignatureException"),
    ] {
        has(&keys.list(&node).await, error);
    }
    for token in [session.token.clone(), session.token.replacen("tka_", "tks_", 1)] {
        let reason = node.reason(&format!("Bearer {token}"), "GetCallerIdentity", json!({})).await;
        assert_eq!(reason, "INVALID_CREDENTIAL");
    }
}

#[tokio::test]
async fn policy_that_names_another_tenants_caller_leaves_no_key_behind() {
    let (node, _, session) = start().await;
    node.bind("web", &[Role::Admin, Role::KeyAdmin].map(|role| on_instance(role, MAIN)));
    node.bind("eve", &[on_instance(Role::Admin, OTHER)]);
    let grants = json!([{"role": "ROLE_KEY_USER", "instanceId": "other"}]);
    node.ok("eve", "GrantRoles", json!({"caller": "orders", "grants": grants})).await;
    let policy = policy_with(&json!({"Principal": {"AWS": iam("role/Orders")}}));
    let create =
        async || session.kms(&node, "us-east-1", "CreateKey", json!({"Policy": policy})).await;
    let before = session.list(&node).await;
    has(&create().await, "login-role put sts/orders");
    let of_user = json!({"Policy": policy.replace("role/Orders", "user/orders")});
    has(&session.kms(&node, "us-east-1", "CreateKey", of_user).await, "create that role first");
    assert_eq!(session.list(&node).await, before);

    let name = json!({"instanceId": "main", "mount": "sts", "name": "orders"});
    node.ok("admin", "PutLoginRole", role(json!({"name": name, "caller": "orders"}))).await;
    has(&create().await, "KeyMetadata");
}

#[tokio::test]
async fn session_stays_in_its_instance_and_assumes_no_role() {
    let (node, _, session) = start().await;
    let arn = format!("arn:aws:sts::{}:assumed-role/web/job-7", Account::of(MAIN));
    has(&session.sts(&node, "Action=GetCallerIdentity").await, &arn);
    let request = json!({"instanceId": "other", "spec": "KEY_SPEC_AES_256"});
    let theirs = json!({"KeyId": node.ok("web", "CreateKey", request).await["key"]["awsArn"]});
    has(&session.kms(&node, "us-east-1", "DescribeKey", theirs).await, "AccessDenied");
    node.ok("admin", "PutLoginRole", role(json!({"sourceCallers": ["ci", "web"]}))).await;
    has(&session.sts(&node, &assume()).await, "cannot assume a role");
    let login =
        json!({"instanceId": "main", "mount": "sts", "role": "web", "awsSession": {"name": "ab"}});
    node.fails("ci", "Login", login, "INVALID_FIELD", "proof").await;
}

#[tokio::test]
async fn session_ends_with_its_access_key_role_incarnation_or_time() {
    for (cause, error) in [
        ("key", "revoked"),
        ("role", "revoked"),
        ("restore", UNKNOWN),
        ("time", "ExpiredTokenException"),
    ] {
        let (node, source, session) = start().await;
        match cause {
            "key" => {
                drop(node.ok("admin", "RevokeAccessKey", json!({"accessKeyId": source.id})).await)
            }
            "role" => {
                drop(node.ok("admin", "PutLoginRole", role(json!({"sourceCallers": ["x"]}))).await)
            }
            "restore" => node.control.begin_incarnation(),
            _ => node.clock.advance(Duration::from_secs(100)),
        }
        has(&session.list(&node).await, error);
    }
}

#[tokio::test]
async fn audit_leads_from_a_call_to_the_source_caller() {
    let (node, source, session) = start().await;
    let records = node.recorded();
    let [.., login, call] = &records[..] else { panic!("too few records") };
    for (record, words) in [
        (login, source.id.as_str()),
        (login, "source-caller"),
        (login, "job-7"),
        (call, "job-7"),
        (call, "sts/web"),
    ] {
        assert_eq!((record.instance, record.principal.name.as_str()), (MAIN, "web"));
        has(&format!("{record:?}"), words);
    }
    let of_source = Filter { caller: Some("ci".to_owned()), ..Filter::default() };
    assert_eq!(records.iter().filter(|one| of_source.matches(one)).collect::<Vec<_>>(), [login]);
    let log = format!("{records:?}");
    assert!(!log.contains(&session.secret) && !log.contains("tka_") && !log.contains("tks_"));
}

#[tokio::test]
async fn only_a_named_caller_without_a_deny_assumes_a_role() {
    let (node, source, _) = start().await;
    let refusal = Keys::stored(&node, "eve").await.sts(&node, &assume()).await;
    assert_eq!(element(&refusal, "Code"), "AccessDenied");
    assert_eq!(node.recorded().last().unwrap().principal.name.as_str(), "eve");
    let account = Account::of(MAIN).to_string();
    for missing in [assume().replace("Web", "none"), assume().replace(&account, "100000000000")] {
        assert_eq!(
            element(&source.sts(&node, &missing).await, "Message"),
            element(&refusal, "Message")
        );
    }
    has(&send(&node, Request::post("/"), &assume()).await, "<Code>MissingAuthenticationToken<");
    let deny = json!([{"Effect": "Deny", "Action": ["kms:Login"], "Resource": ["*"]}]);
    node.policy(json!({"caller": "ci", "name": "quarantine"}), deny).await;
    has(&source.sts(&node, &assume()).await, "<Code>AccessDenied<");
}

#[tokio::test]
async fn deny_in_the_roles_instance_stops_new_sessions() {
    let (denied, allowed) = ("<Code>AccessDenied<", "<SessionToken>");
    for (instance, resource, words) in [
        ("main", "*".to_owned(), denied),
        ("", format!("{MAIN}/*"), denied),
        ("main", "key/*".to_owned(), allowed),
        ("other", "*".to_owned(), allowed),
        ("", format!("{OTHER}/*"), allowed),
    ] {
        let (node, source, _) = start().await;
        let target = json!({"caller": "ci", "name": "quarantine", "instanceId": instance});
        let deny = json!([{"Effect": "Deny", "Action": "kms:*", "Resource": resource}]);
        node.policy(target, deny).await;
        has(&source.sts(&node, &assume()).await, words);
        let record = format!("{:?}", node.recorded().last());
        assert_eq!(record.contains("quarantine"), words == denied, "{record}");
    }
}

#[tokio::test]
async fn node_that_may_have_missed_a_deny_starts_no_session_for_an_access_key() {
    let (node, source, _) = start().await;
    node.control.set_freshness(Freshness::Stale { age: Some(Duration::from_secs(9)) });
    has(&source.sts(&node, &assume()).await, "<Code>ServiceUnavailable<");
    node.control.set_freshness(Freshness::Fresh);
    has(&source.sts(&node, &assume()).await, "<SessionToken>");
}

#[tokio::test]
async fn restricting_parameters_are_applied_or_refused() {
    let (node, source, _) = start().await;
    for (parameter, words) in [
        ("DurationSeconds=900", "<Expiration>2027-01-15T08:15:0"),
        ("DurationSeconds=899", "DurationSeconds must be"),
        ("DurationSeconds=1001", "at most 1000 seconds"),
        ("Policy={}", "Policy is not supported"),
        ("PolicyArns.member.1.arn=x", "PolicyArns is not supported"),
        ("ExternalId=x", "ExternalId is not supported"),
    ] {
        has(&source.sts(&node, &format!("{}&{parameter}", assume())).await, words);
    }
    node.ok("admin", "PutLoginRole", role(json!({"tokenCidrs": ["192.0.2.0/24"]}))).await;
    has(&source.sts(&node, &assume()).await, "CIDRs");
}

#[tokio::test]
async fn role_arn_always_stands_for_the_caller_of_that_name() {
    let node = Json::start().await;
    for (changes, words) in [
        (json!({"caller": "bob"}), "role's name"),
        (json!({"name": {"instanceId": "main", "mount": "jwt", "name": "web"}}), "mount `sts`"),
        (json!({"name": {"clusterWide": true, "mount": "sts", "name": "web"}}), "an instance"),
        (json!({"sourceCallers": [], "appRole": {}}), "source callers"),
    ] {
        node.fails("admin", "PutLoginRole", role(changes), "INVALID_FIELD", words).await;
    }
}

#[tokio::test]
async fn web_identity_needs_no_leader_and_its_errors_are_xml() {
    let ((node, ..), signer) = (start().await, Signer::new("one"));
    node.ok("admin", "PutJwtIssuer", with_keys(json!([signer.jwk()]))).await;
    let jwt = json!({"issuer": "corp", "claims": [{"name": "sub", "patterns": ["a*"]}]});
    node.ok("admin", "PutLoginRole", role(json!({"sourceCallers": [], "jwt": jwt}))).await;
    let action = assume().replace("AssumeRole", "AssumeRoleWithWebIdentity");
    let form = |bearer: String| action.clone() + &bearer.replace("Bearer ", "&WebIdentityToken=");
    for (bearer, words) in [
        (signer.bearer(json!({"sub": "a<b"})) + "%0D%0A", "Token>a&lt;b<"),
        (signer.bearer(json!({"sub": "bob"})), "<Code>InvalidIdentityToken<"),
        (signer.bearer(json!({"iat": 1, "exp": 2})), "<Code>ExpiredTokenException<"),
        (Signer::new("one").bearer(json!({})), "<Code>InvalidIdentityToken<"),
        (String::new(), "<Code>ValidationError<"),
    ] {
        has(&send(&node, Request::post("/"), &form(bearer)).await, words);
    }
    let encrypt = json!({"KeyId": node.key(KeySpec::Aes256).await.aws_arn, "Plaintext": "AA=="});
    node.bind("web", &[on_instance(Role::KeyUser, MAIN)]);
    node.control.lose_leader();
    node.control.set_freshness(Freshness::Stale { age: Some(Duration::from_secs(9)) });
    let session =
        Keys::temporary(&send(&node, Request::post("/"), &form(signer.bearer(json!({})))).await);
    has(&session.kms(&node, "us-east-1", "Encrypt", encrypt).await, "CiphertextBlob");
}

fn instance(name: &str, region: &str) -> Value {
    json!({"name": name, "type": "INSTANCE_TYPE_SOFTWARE", "awsRegion": region})
}

#[tokio::test]
async fn client_in_another_region_is_told_what_to_set() {
    let node = Json::start().await;
    node.ok("admin", "SetRegion", json!({"region": "eu-north-1"})).await;
    for (name, given, region) in [("eu", "EU-West-1", "eu-west-1"), ("us", "", "us-east-1")] {
        let created = node.ok("admin", "CreateInstance", instance(name, given)).await;
        let id = created["instance"]["instanceId"].as_str().unwrap().parse().unwrap();
        node.bind(name, &[on_instance(Role::KeyAdmin, id)]);
        let keys = Keys::stored(&node, name).await;
        has(&keys.kms(&node, "eu-north-1", "CreateKey", json!({})).await, &format!("to {region}"));
        let key: Value =
            serde_json::from_str(&keys.kms(&node, region, "CreateKey", json!({})).await).unwrap();
        let alias = json!({"AliasName": "alias/a", "TargetKeyId": key["KeyMetadata"]["Arn"]});
        keys.kms(&node, region, "CreateAlias", alias).await;
        let prefix = format!("arn:aws:kms:{region}:{}", Account::of(id));
        let arn = format!("{prefix}:alias/a");
        has(&keys.kms(&node, region, "ListAliases", json!({})).await, &arn);
        has(
            &keys.kms(&node, region, "DescribeKey", json!({"KeyId": arn})).await,
            &format!("{prefix}:key/"),
        );
        let moved = json!({"KeyId": arn.replace(region, "eu-north-1")});
        has(
            &keys.kms(&node, "eu-north-1", "DescribeKey", moved).await,
            &format!("have the region {region}"),
        );
    }
    node.fails("admin", "CreateInstance", instance("x", "eu-west1"), "INVALID_FIELD", "aws_region")
        .await;
}

#[tokio::test]
async fn key_of_another_account_is_used_in_its_own_region() {
    let node = Json::start().await;
    let eu = node.ok("admin", "CreateInstance", instance("eu", "eu-west-1")).await;
    let eu = eu["instance"]["instanceId"].as_str().unwrap().parse().unwrap();
    node.bind("guest", &[on_instance(Role::KeyUser, eu), on_instance(Role::KeyUser, MAIN)]);
    node.ok("admin", "SetDefaultInstances", json!({"caller": "guest", "instanceIds": ["eu"]}))
        .await;
    let (keys, arn) = (Keys::stored(&node, "guest").await, node.key(KeySpec::Aes256).await.aws_arn);
    has(&keys.list(&node).await, "to eu-west-1");
    let encrypted =
        keys.kms(&node, "us-east-1", "Encrypt", json!({"KeyId": arn, "Plaintext": "AA=="})).await;
    let encrypted: Value = serde_json::from_str(&encrypted).unwrap();
    let request = json!({"CiphertextBlob": encrypted["CiphertextBlob"]});
    has(&keys.kms(&node, "us-east-1", "Decrypt", request).await, &arn);
}

/// In 0.3.0, `sts` was a mount like any other.
#[tokio::test]
async fn older_role_on_the_mount_stays_editable_but_cannot_be_assumed() {
    let (node, signer) = (Json::start().await, Signer::new("one"));
    node.ok("admin", "PutJwtIssuer", with_keys(json!([signer.jwk()]))).await;
    let jwt = json!({"issuer": "corp", "claims": [{"name": "sub", "patterns": ["a*"]}]});
    let of = |caller: &str| role(json!({"sourceCallers": [], "jwt": jwt, "caller": caller}));
    node.ok("admin", "PutLoginRole", of("web")).await;
    node.fails("admin", "PutLoginRole", of("bob"), "INVALID_FIELD", "role's name").await;
    node.control.write(|state| {
        let mut old = LoginRole::page(state, MAIN, None, None, 1).unwrap().remove(0);
        old.settings.caller = "eve".parse().unwrap();
        old.store(state);
    });
    let saved = node.ok("admin", "PutLoginRole", of("bob")).await;
    assert_eq!(saved["role"]["awsArn"].as_str().unwrap_or_default(), "");
    let token = signer.bearer(json!({})).replace("Bearer ", "&WebIdentityToken=");
    let form = assume().replace("AssumeRole", "AssumeRoleWithWebIdentity") + &token;
    has(&send(&node, Request::post("/"), &form).await, "the caller must have");
}
