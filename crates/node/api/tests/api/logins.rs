//! Login roles, secret ids and short-lived tokens.

use std::time::Duration;

use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::clock::Clock as _;
use twinkeep_core::login::LoginUsage;
use twinkeep_pipeline::ports::{ControlPlane as _, Freshness};
use twinkeep_proto::v1::KeySpec;
use twinkeep_state::command::Command;

use crate::jwt::{Signer, with_keys};
use crate::node::{Json, MAIN, OTHER, START_MS, on_instance};

mod delegation;
mod sources;

const INVALID: &str = "INVALID_CREDENTIAL";
const REVOKED: &str = "CREDENTIAL_REVOKED";
const EXPIRED: &str = "CREDENTIAL_EXPIRED";
const DENIED: &str = "PERMISSION_DENIED";
const SECRET: &str = "canary-0123456789";

fn merged(mut base: Value, more: Value) -> Value {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base
}

fn name(instance: &str) -> Value {
    json!({"instanceId": instance, "mount": "approle", "name": "web"})
}

fn role(more: Value) -> Value {
    let base =
        json!({"name": name("main"), "caller": "web", "ttlS": 100, "appRole": {"roleId": "id"}});
    json!({"role": merged(base, more)})
}

fn secret(more: Value) -> Value {
    merged(json!({"role": name("main"), "secretId": SECRET}), more)
}

fn proof() -> Value {
    json!({"roleId": "id", "secretId": SECRET})
}

async fn start(of_role: Value, of_secret: Value) -> Json {
    let node = Json::start().await;
    node.ok("admin", "PutLoginRole", role(of_role)).await;
    node.ok("admin", "CreateSecretId", secret(of_secret)).await;
    node
}

async fn token(node: &Json, caller: &str, rpc: &str, body: Value) -> String {
    format!("Bearer {}", node.ok(caller, rpc, body).await["token"].as_str().unwrap())
}

async fn login(node: &Json) -> String {
    token(node, "", "Login", proof()).await
}

async fn child(node: &Json, parent: &str) -> String {
    token(node, parent, "CreateChildToken", json!({})).await
}

async fn state(node: &Json, token: &str) -> String {
    node.reason(token, "GetCallerIdentity", json!({})).await
}

/// Returns the new expiry, in seconds since the start.
async fn renew(node: &Json, token: &str, ttl_s: u32) -> u64 {
    let renewed = node.ok(token, "RenewOwnToken", json!({"ttlS": ttl_s})).await;
    (renewed["details"]["expiresUnixMs"].as_str().unwrap().parse::<u64>().unwrap() - START_MS)
        / 1000
}

/// Has `admin` sign in to the instance `other` as any caller.
pub(crate) async fn token_in_other(node: &Json, admin: &str, caller: &str) -> String {
    node.ok(admin, "PutLoginRole", role(json!({"name": name("other"), "caller": caller}))).await;
    node.ok(admin, "CreateSecretId", secret(json!({"role": name("other")}))).await;
    token(node, "", "Login", merged(proof(), json!({"instanceId": "other"}))).await
}

#[tokio::test]
async fn login_and_child_token_need_no_leader_and_write_nothing() {
    let node = start(json!({}), json!({})).await;
    let applied = node.control.applied();
    node.control.lose_leader();
    let first = token(&node, "Bearer expired", "Login", proof()).await;
    assert_eq!(renew(&node, &first, 500).await, 100, "it reports the time that is left");
    node.control.set_freshness(Freshness::Stale { age: Some(Duration::from_secs(9)) });
    assert_eq!(state(&node, &child(&node, &login(&node).await).await).await, "OK");
    assert_eq!(node.control.applied(), applied);
    let unknown = merged(proof(), json!({"roleId": "new"}));
    assert_eq!(node.reason("", "Login", unknown).await, "NODE_UNAVAILABLE");
}

#[tokio::test]
async fn wrong_proofs_look_alike_and_are_audited_without_secrets() {
    let node = start(json!({}), json!({})).await;
    for wrong in [
        json!({"roleId": SECRET}),
        json!({"mount": "x"}),
        json!({"instanceId": "none"}),
        json!({"instanceId": "other"}),
        json!({"secretId": "canary"}),
    ] {
        node.fails("", "Login", merged(proof(), wrong), INVALID, "invalid role or secret ID").await;
    }
    assert_eq!(node.recorded().pop().unwrap().instance, MAIN);
    let token = login(&node).await;
    node.ok(&token, "RevokeOwnToken", json!({})).await;
    assert_eq!(state(&node, &token).await, REVOKED);
    for record in node.recorded().iter().rev().take(3) {
        assert_eq!((record.instance, record.principal.name.as_str()), (MAIN, "web"));
        assert!(format!("{record:?}").contains("approle/web"), "{record:?}");
    }
    let log = format!("{:?}", node.recorded());
    assert!(!log.contains("canary") && !log.contains("tks_"));
}

#[tokio::test]
async fn revocation_ends_tokens_and_children_even_if_it_is_undone() {
    for (rpc, body) in [
        ("DeleteLoginRole", json!({"role": name("main")})),
        ("RevokeSecretId", secret(json!({}))),
        ("PutLoginRole", role(json!({"caller": "other"}))),
        ("PutLoginRole", role(json!({"appRole": {"roleId": "new"}}))),
        ("PutLoginRole", role(json!({"appRole": {"secretIdCidrs": ["10.9.0.0/16"]}}))),
        ("RevokeOwnToken", json!({})),
    ] {
        let node = start(json!({}), json!({})).await;
        let parent = login(&node).await;
        let grandchild = child(&node, &child(&node, &parent).await).await;
        node.ok("admin", "PutLoginRole", role(json!({"ttlS": 50, "appRole": {}}))).await;
        node.ok(&child(&node, &parent).await, "RevokeOwnToken", json!({})).await;
        assert_eq!(state(&node, &grandchild).await, "OK");

        let revoked =
            node.ok(if rpc == "RevokeOwnToken" { &parent } else { "admin" }, rpc, body).await;
        assert_eq!(revoked["effectiveEverywhere"], true);
        node.ok("admin", "PutLoginRole", role(json!({}))).await;
        node.call("admin", "CreateSecretId", secret(json!({}))).await;
        assert_eq!(
            [state(&node, &parent).await, state(&node, &grandchild).await],
            [REVOKED; 2],
            "{rpc}"
        );
        assert_eq!(state(&node, &login(&node).await).await, "OK");
    }
}

#[tokio::test]
async fn renewal_stops_at_the_maximum_and_at_the_parent() {
    let node = start(json!({"maxTtlS": 250}), json!({"ttlS": 10})).await;
    let (parent, idle, applied) = (login(&node).await, login(&node).await, node.control.applied());
    let child = token(&node, &parent, "CreateChildToken", json!({"ttlS": 900})).await;
    node.clock.advance(Duration::from_secs(1));
    assert_eq!((renew(&node, &parent, 0).await, node.control.applied()), (100, applied));
    node.clock.advance(Duration::from_secs(79));
    assert_eq!(node.reason("", "Login", proof()).await, INVALID);
    for (token, ttl_s, expected) in [
        (&child, 900, 100),
        (&parent, 0, 180),
        (&child, 900, 180),
        (&parent, 1, 180),
        (&parent, 900, 250),
    ] {
        assert_eq!(renew(&node, token, ttl_s).await, expected);
    }
    node.clock.advance(Duration::from_secs(100));
    assert_eq!([state(&node, &parent).await, state(&node, &child).await], ["OK", EXPIRED]);
    assert_eq!(node.reason(&idle, "RenewOwnToken", json!({})).await, EXPIRED);
    node.clock.advance(Duration::from_secs(70));
    assert_eq!(state(&node, &parent).await, EXPIRED);
}

#[tokio::test]
async fn periodic_token_outlives_its_secret_id_and_then_all_records_expire() {
    let node = start(json!({"periodic": true, "ttlS": 86_400}), json!({"ttlS": 10})).await;
    let token = login(&node).await;
    let pass_time = || {
        node.clock.advance(Duration::from_hours(20));
        node.control.apply(None, Command::Clock { unix_ms: node.clock.unix_ms() });
        LoginUsage::of(&*node.control.view(), MAIN)
            .map(|usage| (usage.secrets, usage.tokens))
            .unwrap()
    };
    for step in 1..45 {
        assert_eq!(pass_time().0, 1);
        assert_eq!(renew(&node, &token, 5).await, step * 72_000 + 86_400);
    }
    assert_eq!([(); 4].map(|()| pass_time())[2..], [(0, 0); 2]);
    assert_eq!(state(&node, &token).await, EXPIRED);
}

#[tokio::test]
async fn use_counts_and_cidrs_hold() {
    let of_role =
        json!({"tokenCidrs": ["10.0.0.0/8"], "appRole": {"roleId": "id", "secretIdUses": 3}});
    let mut node = start(of_role, json!({"cidrs": ["10.1.0.0/16"]})).await;
    node.fails("admin", "CreateSecretId", secret(json!({"uses": 4})), "INVALID_FIELD", "at most 3")
        .await;
    let token = child(&node, &login(&node).await).await;
    for (source, expected) in [("11.1.0.1:1", INVALID), ("10.2.0.1:1", "OK")] {
        node.source = source.parse().unwrap();
        node.fails("", "Login", proof(), INVALID, "CIDRs").await;
        assert_eq!(state(&node, &token).await, expected);
    }
    node.source = "10.1.0.1:1".parse().unwrap();
    let results =
        futures::future::join_all([(); 8].map(|()| node.reason("", "Login", proof()))).await;
    assert_eq!(results.iter().filter(|reason| *reason == "OK").count(), 2);
    assert_eq!(node.reason("admin", "CreateSecretId", secret(json!({}))).await, "ALREADY_EXISTS");
    assert_eq!(state(&node, &token).await, "OK");
    node.endpoint = Some(OTHER);
    assert_eq!(state(&node, &token).await, INVALID);
}

#[tokio::test]
async fn jwt_role_checks_its_claims_and_ends_with_its_issuer() {
    let (node, signer) = (Json::start().await, Signer::new("one"));
    let trust = || node.ok("admin", "PutJwtIssuer", with_keys(json!([signer.jwk()])));
    let put = |subjects: &[&str]| {
        let claims = json!([
            {"name": "sub", "patterns": subjects}, {"name": "/team/name", "patterns": ["*"]},
        ]);
        let jwt = json!({"issuer": "corp", "audiences": ["vault"], "claims": claims});
        node.ok(
            "admin",
            "PutLoginRole",
            json!({"role": {"name": name("main"), "caller": "web", "jwt": jwt}}),
        )
    };
    let proof =
        |bearer: &str| json!({"mount": "approle", "role": "Web", "jwt": bearer["Bearer ".len()..]});
    trust().await;
    put(&["ann"]).await;
    let valid = signer.bearer(json!({"aud": "vault"}));
    let first = token(&node, "", "Login", proof(&valid)).await;
    assert_eq!(state(&node, &valid).await, INVALID, "the issuer's rules need another audience");
    for refused in
        [json!({}), json!({"aud": "vault", "sub": "bob"}), json!({"aud": "vault", "team": null})]
    {
        assert_eq!(node.reason("", "Login", proof(&signer.bearer(refused))).await, INVALID);
    }
    let forged = Signer::new("one").bearer(json!({"aud": "vault"}));
    assert_eq!(node.reason("", "Login", proof(&forged)).await, INVALID);

    let by_rule = child(&node, &signer.bearer(json!({}))).await;
    put(&["ann", "bob"]).await;
    for (position, expected) in [(2, "OK"), (0, REVOKED)] {
        let mut body = with_keys(json!([signer.jwk()]));
        body["issuer"]["rules"]
            .as_array_mut()
            .unwrap()
            .insert(position, json!({"caller": "x.{sub}"}));
        node.ok("admin", "PutJwtIssuer", body).await;
        assert_eq!([state(&node, &first).await, state(&node, &by_rule).await], ["OK", expected]);
    }
    put(&["ann"]).await;
    assert_eq!(state(&node, &first).await, REVOKED);

    let second = token(&node, "", "Login", proof(&valid)).await;
    node.clock.advance(Duration::from_secs(3100));
    assert_eq!(
        [node.reason("", "Login", proof(&valid)).await, state(&node, &second).await],
        [EXPIRED, "OK"]
    );
    node.ok("admin", "DeleteJwtIssuer", json!({"name": "corp"})).await;
    trust().await;
    assert_eq!(state(&node, &second).await, REVOKED);
}

#[tokio::test]
async fn child_of_a_stored_token_ends_with_it_or_with_the_incarnation() {
    let node = Json::start().await;
    let stored =
        token(&node, "admin", "CreateToken", json!({"caller": "auditor", "lifetimeS": 60})).await;
    let (first, unused) = (child(&node, &stored).await, child(&node, &stored).await);
    node.ok(&first, "ListRoleBindings", json!({})).await;
    assert_eq!(renew(&node, &first, 900).await, 60);
    node.ok(&stored, "RevokeOwnToken", json!({})).await;
    assert_eq!([state(&node, &stored).await, state(&node, &first).await], [REVOKED; 2]);
    node.control.begin_incarnation();
    assert_eq!(state(&node, &unused).await, INVALID);
}

#[tokio::test]
async fn tenant_gains_nothing_by_naming_another_tenants_caller() {
    let node = Json::start().await;
    node.bind("mallory", &[on_instance(Role::Admin, OTHER)]);
    let theirs = node.key(KeySpec::Aes256).await.key_id;
    let own = node.key_in(OTHER, KeySpec::Aes256, Default::default()).await.key_id;
    let allow = json!([{"Effect": "Allow", "Action": "*", "Principal": "key-user"}]);
    node.policy(json!({"keyId": theirs}), allow.clone()).await;
    let token = token_in_other(&node, "mallory", "key-user").await;
    let encrypt = |key| node.reason(&token, "Encrypt", json!({"keyId": key, "plaintext": "eA=="}));
    assert_eq!(encrypt(&own).await, DENIED, "cluster-wide roles are ignored");
    node.policy(json!({"keyId": own}), allow).await;
    assert_eq!([encrypt(&own).await, encrypt(&theirs).await], ["OK", DENIED]);
    node.fails(&token, "DisableKey", json!({"keyId": own}), DENIED, "a caller of its own").await;
    let deny = json!([{"Effect": "Deny", "Action": "Encrypt", "Resource": "*"}]);
    node.policy(json!({"caller": "key-user", "name": "guard"}), deny.clone()).await;
    assert_eq!(encrypt(&own).await, DENIED);

    assert_eq!(
        node.reason("", "Login", proof()).await,
        INVALID,
        "a chosen role id needs the instance"
    );
    let cluster_wide = role(json!({"name": merged(name(""), json!({"clusterWide": true}))}));
    assert_eq!(node.reason("mallory", "PutLoginRole", cluster_wide).await, DENIED);
    node.policy(json!({"caller": "mallory", "name": "guard"}), deny).await;
    node.fails("mallory", "CreateSecretId", json!({"role": name("other")}), DENIED, "would escape")
        .await;
}

#[tokio::test]
async fn token_of_a_role_obtains_no_other_credential() {
    let name = merged(name(""), json!({"clusterWide": true}));
    let node = start(json!({"name": name, "caller": "admin"}), json!({"role": name})).await;
    let token = child(&node, &login(&node).await).await;
    node.ok(&token, "ListRoleBindings", json!({})).await;
    for rpc in [
        "CreateToken",
        "IssueCallerCertificate",
        "CreateAccessKey",
        "CreateClientKey",
        "PutJwtIssuer",
        "PutLoginRole",
        "CreateSecretId",
    ] {
        node.fails(&token, rpc, json!({}), DENIED, "cannot create credentials").await;
    }
    let csr = json!({"csrPem": "-----BEGIN CERTIFICATE REQUEST-----"});
    assert_ne!(node.reason(&token, "RenewCertificate", csr).await, "OK");
}

#[tokio::test]
async fn bad_roles_name_the_field() {
    let node = start(json!({}), json!({})).await;
    for (body, words) in [
        (role(json!({"maxTtlS": 99})), "ttl_s"),
        (role(json!({"tokenCidrs": ["x"]})), "token_cidrs"),
        (role(json!({"jwt": {}})), "either"),
        (role(json!({"appRole": null, "jwt": {"issuer": "corp"}})), "jwt.claims"),
        (role(json!({"name": merged(name("main"), json!({"mount": "a/../b"}))})), "mount"),
    ] {
        node.fails("admin", "PutLoginRole", body, "INVALID_FIELD", words).await;
    }
    let same_id = role(json!({"name": merged(name("main"), json!({"name": "second"}))}));
    assert_eq!(node.reason("admin", "PutLoginRole", same_id).await, "ALREADY_EXISTS");
}

#[tokio::test]
async fn tenant_cannot_widen_a_role_that_takes_logins_without_an_instance() {
    let node = Json::start().await;
    node.bind("mallory", &[on_instance(Role::Admin, OTHER)]);
    node.ok("admin", "PutJwtIssuer", with_keys(json!([Signer::new("one").jwk()]))).await;
    let body = |subjects: &[&str]| {
        let jwt = json!({"issuer": "corp", "claims": [{"name": "sub", "patterns": subjects}]});
        role(json!({"name": name("other"), "appRole": null, "jwt": jwt}))
    };
    node.ok("admin", "PutLoginRole", body(&["ann", "bob"])).await;
    assert_ne!(
        node.ok("mallory", "PutLoginRole", body(&["ann"])).await["role"]["needsInstance"],
        true
    );
    node.fails("mallory", "PutLoginRole", body(&["*"]), DENIED, "cluster admin").await;
}

#[tokio::test]
async fn grant_by_another_tenant_blocks_no_revocation() {
    let node = start(json!({}), json!({})).await;
    node.bind("web", &[on_instance(Role::Admin, MAIN), on_instance(Role::Admin, OTHER)]);
    node.ok(&login(&node).await, "RevokeSecretId", secret(json!({}))).await;
}

#[tokio::test]
async fn writes_of_logins_have_the_instances_rate_limit() {
    let node = start(json!({}), json!({"uses": 1000})).await;
    let token = login(&node).await;
    node.ok("admin", "SetRateLimits", json!({"instanceWritesPerS": 1})).await;
    node.clock.stop();
    let results =
        futures::future::join_all([(); 40].map(|()| node.reason("", "Login", proof()))).await;
    assert!(results.contains(&"RATE_LIMITED".to_owned()));
    assert_eq!(renew(&node, &token, 500).await, 100);
    assert_eq!(node.reason(&token, "RevokeOwnToken", json!({})).await, "RATE_LIMITED");
    node.ok("admin", "RevokeSecretId", secret(json!({}))).await;
}

#[tokio::test]
async fn shorter_ttl_frees_later_secret_ids_and_keeps_earlier_tokens() {
    let node = start(json!({"ttlS": 1_000_000}), json!({"uses": 1})).await;
    let token = login(&node).await;
    node.ok("admin", "PutLoginRole", role(json!({}))).await;
    node.clock.advance(Duration::from_mins(30));
    node.ok("admin", "CreateSecretId", json!({"role": name("main"), "ttlS": 1})).await;
    for _ in 0..2 {
        node.clock.advance(Duration::from_hours(20));
        node.control.apply(None, Command::Clock { unix_ms: node.clock.unix_ms() });
    }
    assert_eq!(LoginUsage::of(&*node.control.view(), MAIN).unwrap().secrets, 1);
    assert_eq!(state(&node, &token).await, "OK");
}

#[tokio::test]
async fn stale_node_does_not_call_a_token_expired_that_may_have_been_renewed() {
    let node = start(json!({"maxTtlS": 150}), json!({})).await;
    let token = login(&node).await;
    node.control.set_freshness(Freshness::Stale { age: Some(Duration::from_secs(9)) });
    for expected in ["NODE_UNAVAILABLE", EXPIRED] {
        node.clock.advance(Duration::from_secs(100));
        assert_eq!(state(&node, &token).await, expected);
    }
}

#[tokio::test]
async fn new_key_file_ends_only_the_tokens_of_removed_keys() {
    let (node, old, new) = (Json::start().await, Signer::new("old"), Signer::new("new"));
    let trust = |keys| node.ok("admin", "PutJwtIssuer", with_keys(keys));
    let sign_in = async |signer: &Signer| {
        let bearer = signer.bearer(json!({}));
        let proof = json!({"mount": "approle", "role": "web", "jwt": bearer["Bearer ".len()..]});
        [token(&node, "", "Login", proof).await, child(&node, &bearer).await]
    };
    trust(json!([old.jwk()])).await;
    let jwt = json!({"issuer": "corp", "claims": [{"name": "sub", "patterns": ["ann"]}]});
    node.ok("admin", "PutLoginRole", role(json!({"appRole": null, "jwt": jwt}))).await;
    let first = sign_in(&old).await;
    trust(json!([new.jwk(), old.jwk()])).await;
    let second = sign_in(&new).await;
    for (keys, expected) in [
        (json!([old.jwk(), new.jwk()]), ["OK", "OK"]),
        (json!([new.jwk()]), [REVOKED, "OK"]),
        (json!([Signer::new("new").jwk()]), [REVOKED, REVOKED]),
    ] {
        trust(keys).await;
        for (first, second) in first.iter().zip(&second) {
            assert_eq!([state(&node, first).await, state(&node, second).await], expected);
        }
    }
}
