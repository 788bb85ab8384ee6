//! Renewals that extend nothing, and lifetimes that cannot be extended.

use std::time::Duration;

use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::login::TokenRoom;
use twinkeep_pipeline::ports::ControlPlane as _;

use crate::jwt::{Signer, with_keys};
use crate::node::{Json, MAIN, START_MS, caller, on_instance};
use crate::vault::Vault;

fn jwt_role(limits: &Value) -> Value {
    let mut jwt = json!({"issuer": "corp", "claims": [{"name": "sub", "patterns": ["ann"]}]});
    jwt.as_object_mut().unwrap().extend(limits.as_object().unwrap().clone());
    let name = json!({"instanceId": "main", "mount": "jwt", "name": "web"});
    json!({"role": {"name": name, "caller": "web", "ttlS": 100, "maxTtlS": 5000, "jwt": jwt}})
}

async fn start(limits: Value) -> (Json, Signer) {
    let (node, signer) = (Json::start().await, Signer::new("one"));
    node.ok("admin", "PutJwtIssuer", with_keys(json!([signer.jwk()]))).await;
    node.ok("admin", "PutLoginRole", jwt_role(&limits)).await;
    (node, signer)
}

fn proof(signer: &Signer, claims: Value) -> Value {
    json!({"role": "web", "jwt": signer.bearer(claims)["Bearer ".len()..]})
}

async fn login(node: &Json, signer: &Signer) -> String {
    let response = node.ok("", "Login", proof(signer, json!({}))).await;
    format!("Bearer {}", response["token"].as_str().unwrap())
}

/// Returns the outcome and the expiry in seconds since the start, and `!` if there is a warning.
async fn renew(node: &Json, token: &str, ttl_s: u32) -> String {
    let renewed = node.ok(token, "RenewOwnToken", json!({"ttlS": ttl_s})).await;
    let at_ms: u64 = renewed["details"]["expiresUnixMs"].as_str().unwrap().parse().unwrap();
    let outcome = renewed["outcome"].as_str().unwrap().trim_start_matches("RENEWAL_OUTCOME_");
    let mark =
        if renewed["warning"].as_str().is_some_and(|text| !text.is_empty()) { "!" } else { "" };
    format!("{outcome} {}{mark}", (at_ms - START_MS) / 1000)
}

fn fill(node: &Json, room: TokenRoom, count: i64) {
    node.control.write(|state| room.add(state, &(MAIN, caller("web")), count).unwrap());
}

async fn usage(node: &Json) -> Vec<String> {
    let report = node.ok("auditor", "Diagnose", json!({})).await;
    let line =
        |one: &Value| ["kind", "caller", "used"].map(|name| one[name].as_str().unwrap()).join(" ");
    report["tokenRecordUsage"].as_array().into_iter().flatten().map(line).collect()
}

#[tokio::test]
async fn renewal_says_why_it_extends_nothing() {
    let (node, signer) = start(json!({})).await;
    let (token, other) = (login(&node, &signer).await, login(&node, &signer).await);
    for (ttl_s, expected) in [
        (0, "NOT_NEEDED 100!"),
        (200, "EXTENDED 200"),
        (9000, "EXTENDED 5000!"),
        (9000, "FINAL 5000!"),
    ] {
        assert_eq!(renew(&node, &token, ttl_s).await, expected);
    }
    node.control.lose_leader();
    assert_eq!(renew(&node, &other, 200).await, "TRY_AGAIN 100!");
}

#[tokio::test]
async fn vault_renewal_warns_if_it_extends_nothing() {
    let (node, signer) = start(json!({})).await;
    let signed_in = Vault::new(&node, &login(&node, &signer).await["Bearer ".len()..]);
    let stored = Vault::sign_in(&node, "key-user").await;
    for (client, increment, is_renewable, words) in [
        (&signed_in, "200s", true, "null"),
        (&signed_in, "9h", true, "extended only to"),
        (&signed_in, "9h", true, "was not extended"),
        (&stored, "9h", false, "cannot be renewed"),
    ] {
        let (status, body) =
            client.send("PUT", "auth/token/renew-self", json!({"increment": increment})).await;
        assert_eq!((status, &body["auth"]["renewable"]), (200, &json!(is_renewable)));
        assert!(body["warnings"].to_string().contains(words), "{body}");
    }
}

/// External Secrets Operator signs in and revokes its token on every refresh.
#[tokio::test]
async fn revocations_leave_the_room_of_renewals_and_both_are_reported() {
    let (node, signer) = start(json!({})).await;
    let mut tokens = Vec::new();
    for _ in 0..3 {
        tokens.push(login(&node, &signer).await);
    }
    fill(&node, TokenRoom::Revoked, 131_071);
    assert_eq!(usage(&node).await, ["revoked web 131071"]);
    fill(&node, TokenRoom::Renewed, 65_535);
    assert_eq!(renew(&node, &tokens[0], 200).await, "EXTENDED 200");
    assert_eq!(usage(&node).await, ["renewed web 65536", "revoked web 131071"]);
    assert_eq!(renew(&node, &tokens[1], 200).await, "NO_ROOM 100!");
    assert_eq!(renew(&node, &tokens[0], 300).await, "EXTENDED 300");

    node.ok(&tokens[0], "RevokeOwnToken", json!({})).await;
    assert_eq!(renew(&node, &tokens[1], 200).await, "EXTENDED 200");
    assert_ne!(node.reason(&tokens[2], "RevokeOwnToken", json!({})).await, "OK");
    node.ok(&tokens[1], "RevokeOwnToken", json!({})).await;

    for _ in 0..3 {
        node.clock.advance(Duration::from_hours(20));
        let unix_ms = twinkeep_core::clock::Clock::unix_ms(&*node.clock);
        node.control.apply(None, twinkeep_state::command::Command::Clock { unix_ms });
    }
    let left = [TokenRoom::Renewed, TokenRoom::Revoked]
        .map(|room| room.counts(&*node.control.view(), &(MAIN, caller("web"))).unwrap());
    assert_eq!(left, [[65_535; 2], [131_071; 2]]);
}

#[tokio::test]
async fn token_and_its_children_expire_with_their_jwt() {
    let (node, signer) = start(json!({})).await;
    let earlier = login(&node, &signer).await;
    let limits = json!({"tokensExpireWithJwt": true});
    node.ok("admin", "PutLoginRole", jwt_role(&limits)).await;
    assert_eq!(node.reason(&earlier, "GetCallerIdentity", json!({})).await, "CREDENTIAL_REVOKED");
    let token = login(&node, &signer).await;
    assert_eq!(renew(&node, &token, 4000).await, "EXTENDED 3000!");
    let child = node.ok(&token, "CreateChildToken", json!({})).await;
    assert_eq!(child["details"]["maxExpiresUnixMs"], (START_MS + 3_000_000).to_string());
    let late = node.ok("", "Login", proof(&signer, json!({"exp": START_MS / 1000 + 5}))).await;
    assert_eq!(late["details"]["ttlS"], 5);
    node.clock.advance(Duration::from_secs(3000));
    assert_eq!(node.reason(&token, "RenewOwnToken", json!({})).await, "CREDENTIAL_EXPIRED");
}

#[tokio::test]
async fn role_limits_the_age_of_a_jwt() {
    let (node, signer) = start(json!({"maxAgeS": 600, "tokensExpireWithJwt": true})).await;
    assert_eq!(renew(&node, &login(&node, &signer).await, 4000).await, "EXTENDED 600!");
    for iat in [json!(START_MS / 1000 - 600), json!(null), json!(-1)] {
        let old = proof(&signer, json!({"iat": iat}));
        node.fails("", "Login", old, "INVALID_CREDENTIAL", "claims or age").await;
    }
}

#[tokio::test]
async fn certificate_that_was_issued_as_final_cannot_be_renewed() {
    let node = Json::start().await;
    let csr = |name: &str| format!("-----BEGIN CERTIFICATE REQUEST-----{name}");
    let issue = |name: &str, is_final: bool| {
        let csr = csr(name);
        json!({"caller": "key-user", "csrPem": csr, "notRenewable": is_final})
    };
    for (name, is_final, expected) in
        [("key-user#1", false, "OK"), ("key-user#2", true, "PERMISSION_DENIED")]
    {
        node.ok("admin", "IssueCallerCertificate", issue(name, is_final)).await;
        let renewal = json!({"csrPem": csr("key-user#3")});
        assert_eq!(node.reason(name, "RenewCertificate", renewal).await, expected);
    }
    let listed = node.ok("auditor", "ListCredentials", json!({"caller": "key-user"})).await;
    let listed = listed["credentials"].as_array().unwrap();
    assert_eq!(listed.iter().filter(|one| one["notRenewable"] == true).count(), 1);
}

#[tokio::test]
async fn short_certificate_is_final_by_default_even_without_its_record() {
    let node = Json::start().await;
    let csr = |name: u32| format!("-----BEGIN CERTIFICATE REQUEST-----key-user#{name}");
    for (name, lifetime_s, renewable, expected) in [
        (1, 604_800, false, "PERMISSION_DENIED"),
        (2, 604_800, true, "OK"),
        (3, 604_801, false, "OK"),
    ] {
        let mut issue = json!({"caller": "key-user", "csrPem": csr(name), "renewable": renewable});
        issue["lifetimeS"] = lifetime_s.into();
        node.ok("admin", "IssueCallerCertificate", issue).await;
        let (holder, renewal) = (format!("key-user#{name}"), json!({"csrPem": csr(name + 10)}));
        assert_eq!(node.reason(&holder, "RenewCertificate", renewal).await, expected);
    }
    let renewal = json!({"csrPem": csr(20)});
    node.fails("key-user#final", "RenewCertificate", renewal, "PERMISSION_DENIED", "renewable")
        .await;
}

#[tokio::test]
async fn extended_jwt_of_a_pod_and_its_token_expire_at_warnafter() {
    let (node, signer) = start(json!({})).await;
    let until = |at_s: u64| proof(&signer, json!({"kubernetes.io": {"warnafter": at_s}}));
    assert_eq!(node.reason("", "Login", until(START_MS / 1000 - 1)).await, "CREDENTIAL_EXPIRED");
    let response = node.ok("", "Login", until(START_MS / 1000 + 150)).await;
    let token = format!("Bearer {}", response["token"].as_str().unwrap());
    assert_eq!(renew(&node, &token, 1000).await, "EXTENDED 150!");
}

#[tokio::test]
async fn certificate_with_another_callers_token_is_refused() {
    let (node, signer) = start(json!({})).await;
    let stored = async |name: &str| {
        let created = node.ok("admin", "CreateToken", json!({"caller": name})).await;
        format!("Bearer {}", created["token"].as_str().unwrap())
    };
    for (header, expected) in [
        (stored("admin").await, Some("admin")),
        ("Bearer of-a-proxy".to_owned(), Some("admin")),
        (stored("key-user").await, None),
        (login(&node, &signer).await, None),
        (signer.bearer(json!({})), None),
    ] {
        let both = format!("admin with {header}");
        let response = node.call(&both, "GetCallerIdentity", json!({})).await;
        assert_eq!(response["caller"].as_str(), expected, "{response}");
        assert!(expected.is_some() || response["reason"] == "INVALID_CREDENTIAL", "{response}");
    }
}

#[tokio::test]
async fn kv1_mount_keeps_its_lease() {
    let node = Json::start().await;
    node.bind("ann", &[on_instance(Role::Admin, MAIN)]);
    node.template("ann", "main", "secret-admin", &[]).await;
    let ann = Vault::sign_in(&node, "ann").await;
    let post = async |path: &str, body: Value| ann.send("POST", path, body).await.0;
    let lease = async || ann.send("GET", "cfg/db", json!({})).await.1["lease_duration"].clone();
    let mount = json!({"type": "kv", "config": {"default_lease_ttl": "10s"}});
    assert_eq!(post("sys/mounts/cfg", mount).await, 204);
    assert_eq!(post("cfg/db", json!({"password": "a"})).await, 204);
    assert_eq!(lease().await, 10);
    for (given, expected) in [("", 10), ("system", 32 * 86_400), ("1m", 60)] {
        assert_eq!(post("sys/mounts/cfg/tune", json!({"default_lease_ttl": given})).await, 204);
        assert_eq!(lease().await, expected);
    }
    let tuned = async || {
        ann.send("GET", "sys/mounts/cfg/tune", json!({})).await.1["default_lease_ttl"].clone()
    };
    assert_eq!(tuned().await, 60);
    for (mount, given) in [("cfg", "soon"), ("cfg", "999y"), ("transit", "1m")] {
        let path = format!("sys/mounts/{mount}/tune");
        assert_eq!(post(&path, json!({"default_lease_ttl": given})).await, 400);
    }
    assert_eq!(post("sys/mounts/cfg/tune", json!({"options": {"version": "2"}})).await, 204);
    assert_eq!(tuned().await, 0);
}
