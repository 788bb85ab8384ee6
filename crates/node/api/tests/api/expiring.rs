//! Diagnose's list of the credentials that expire soon.

use std::time::Duration;

use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::clock::{Clock as _, DAY_MS};
use twinkeep_core::credential::{Credential, CredentialChange, CredentialId, Details, Serial};
use twinkeep_core::record::{Digest, Record as _};
use twinkeep_core::state::Write as _;

use crate::jwt::{Signer, with_keys};
use crate::logins::token_in_other;
use crate::node::{Json, OTHER, START_MS, caller, on_instance};

/// Returns a certificate that is `age` days old and expires in `left` days.
fn certificate(name: &str, number: u128, age: u64, left: u64) -> (CredentialId, Details) {
    let details = Details {
        caller: caller(name),
        sha256: Digest([1; 32]),
        created_by: None,
        created_ms: START_MS - age * DAY_MS,
        expires_ms: START_MS + left * DAY_MS,
        description: Default::default(),
        renewal_of: None,
        generation: None,
        is_final: false,
    };
    (CredentialId::Certificate(Serial(number.to_be_bytes())), details)
}

async fn create_token(node: &Json, caller: &str, days: u64) -> String {
    let body = json!({"caller": caller, "lifetimeS": days * 86_400});
    format!("Bearer {}", node.ok("admin", "CreateToken", body).await["token"].as_str().unwrap())
}

/// Returns `KIND OWNER` for each entry, sorted.
async fn listed(node: &Json, auditor: &str) -> Vec<String> {
    let report = node.ok(auditor, "Diagnose", json!({})).await;
    let entries = report["expiringCredentials"].as_array().into_iter().flatten();
    let line = |one: &Value| ["kind", "owner"].map(|field| one[field].as_str().unwrap()).join(" ");
    let mut lines: Vec<_> = entries.map(line).collect();
    lines.sort();
    lines
}

fn report(agent: &str, left_days: u64) -> Value {
    let pin = json!({
        "name": "pin",
        "notBeforeUnixMs": START_MS - 90 * DAY_MS,
        "notAfterUnixMs": START_MS + left_days * DAY_MS,
    });
    json!({"agent": agent, "certificates": [pin]})
}

/// Advances the clock. An audit record that was still queued would then look like a stalled disk.
fn pass(node: &Json, time: Duration) {
    node.recorded();
    node.clock.advance(time);
}

#[tokio::test]
async fn only_a_long_lived_certificate_without_a_successor_is_listed() {
    let node = Json::start().await;
    let all = [
        ("day-25", 25, 5),
        ("day-16", 16, 14),
        ("year", 352, 13),
        ("short", 1, 1),
        ("renewed", 25, 5),
        ("renewed", 0, 30),
        ("newer", 100, 200),
        ("newer", 25, 5),
        ("debugged", 25, 5),
        ("debugged", 0, 6),
        ("lost", 25, 5),
        ("lost", 0, 30),
    ];
    let mut last = None;
    for (number, (name, age, left)) in (1..).zip(all) {
        let (id, details) = certificate(name, number, age, left);
        node.control.apply(None, CredentialChange::Add(id, details).into());
        last = Some(id);
    }
    let revoke = CredentialChange::Revoke { id: last.unwrap(), details: None, whole_chain: false };
    node.control.apply(None, revoke.into());
    let expected = ["day-25", "debugged", "lost", "newer", "year"];
    assert_eq!(listed(&node, "auditor").await, expected.map(|name| format!("certificate {name}")));
}

#[tokio::test]
async fn tokens_and_secret_ids_are_listed_until_they_have_a_successor() {
    let node = Json::start().await;
    node.clock.stop();
    let (admin, role) = (
        create_token(&node, "admin", 300).await,
        json!({"instanceId": "main", "mount": "approle", "name": "web"}),
    );
    let put = json!({"role": {"name": role, "caller": "web", "appRole": {}}});
    node.ok("admin", "PutLoginRole", put).await;
    let used = create_token(&node, "key-user", 30).await;
    node.ok("admin", "CreateSecretId", json!({"role": role, "ttlS": 30 * 86_400})).await;
    pass(&node, Duration::from_hours(19 * 24));
    assert_eq!(listed(&node, &admin).await, [""; 0]);
    pass(&node, Duration::from_hours(3 * 24));
    assert_eq!(listed(&node, &admin).await, ["secret-id approle/web", "token key-user"]);

    node.ok(&admin, "CreateSecretId", json!({"role": role})).await;
    node.ok(&admin, "CreateToken", json!({"caller": "key-user", "lifetimeS": 30 * 86_400})).await;
    assert_eq!(listed(&node, &admin).await, [""; 0]);
    // The successor has not reached the agent.
    node.ok(&used, "ReportAgent", json!({"agent": "host"})).await;
    assert_eq!(listed(&node, &admin).await, ["agent-token key-user"]);
    pass(&node, Duration::from_mins(4));
    assert_eq!(listed(&node, &admin).await, [""; 0]);
}

#[tokio::test]
async fn agent_whose_token_has_no_access_is_listed() {
    let node = Json::start().await;
    let token = create_token(&node, "kmip-agent", 1).await;
    node.ok(&token, "ReportAgent", report("host", 1)).await;
    assert_eq!(listed(&node, "auditor").await, ["agent-certificate kmip-agent"]);
}

#[tokio::test]
async fn tenant_can_neither_displace_nor_replace_the_report_of_another() {
    let node = Json::start().await;
    node.bind("mallory", &[on_instance(Role::Admin, OTHER)]);
    node.ok("key-user", "ReportAgent", report("host", 9)).await;
    node.ok("stranger", "ReportAgent", report("host", 1)).await;
    assert_eq!(listed(&node, "auditor").await, ["agent-certificate key-user"]);

    let namesake = token_in_other(&node, "mallory", "key-user").await;
    node.ok(&namesake, "ReportAgent", report("host", 100)).await;
    for number in 0..20 {
        let name = format!("flood-{number}");
        node.bind(&name, &[on_instance(Role::KeyUser, OTHER)]);
        let flooder = create_token(&node, &name, 1).await;
        for agent in 0..16 {
            node.ok(&flooder, "ReportAgent", report(&agent.to_string(), 1)).await;
        }
    }
    let all = listed(&node, "auditor").await;
    assert_eq!((all.len(), all[50].as_str()), (51, "agent-certificate key-user"));

    node.ok("key-user", "ReportAgent", report("host", 100)).await;
    assert_eq!(listed(&node, "auditor").await.len(), 50);
    for bad in [String::new(), "a\nb".to_owned(), "a".repeat(129)] {
        node.fails("key-user", "ReportAgent", report(&bad, 1), "INVALID_FIELD", "agent").await;
    }
}

#[tokio::test]
async fn cost_and_size_stay_bounded_with_100_000_credentials() {
    let node = Json::start().await;
    node.control.write(|state| {
        for number in 0..100_000 {
            let (id, details) = certificate(&format!("app-{number}"), number, 25, 5);
            let one = Credential { id, details: Some(details), revoked_ms: None };
            one.store(state);
            state.put(Credential::TABLE, &one.index_row().unwrap(), one.own_row());
        }
    });
    twinkeep_api::maintenance::refresh_expiring(node.operations.caches(), &*node.clock)
        .await
        .unwrap();
    let before = node.control.rows_read();
    let report = node.ok("auditor", "Diagnose", json!({})).await;
    let rows = node.control.rows_read() - before;
    assert!(rows < 15_000, "{rows}");
    assert_eq!(report["expiringCredentials"].as_array().unwrap().len(), 50);
    assert_eq!(report["expiringCredentialsOmitted"], "99950");
}

#[tokio::test]
async fn stored_keys_that_a_login_has_outgrown_are_listed_until_they_are_replaced() {
    let (node, old, new) = (Json::start().await, Signer::new("old"), Signer::new("new"));
    let trust =
        |signer: &Signer| node.ok("admin", "PutJwtIssuer", with_keys(json!([signer.jwk()])));
    trust(&old).await;
    let jwt = json!({"issuer": "corp", "claims": [{"name": "sub", "patterns": ["ann"]}]});
    let name = json!({"instanceId": "main", "mount": "jwt", "name": "web"});
    node.ok("admin", "PutLoginRole", json!({"role": {"name": name, "caller": "w", "jwt": jwt}}))
        .await;
    let log_in = |bearer: String| {
        node.reason("", "Login", json!({"role": "web", "jwt": bearer["Bearer ".len()..]}))
    };
    assert_eq!(log_in(old.bearer(json!({}))).await, "OK");
    log_in(new.bearer(json!({"exp": node.clock.unix_ms() / 1000 - 1}))).await;
    assert_eq!(listed(&node, "auditor").await, [""; 0]);
    assert_eq!(log_in(new.bearer(json!({}))).await, "INVALID_CREDENTIAL");
    assert_eq!(listed(&node, "auditor").await, ["jwks corp"]);
    trust(&new).await;
    assert_eq!(listed(&node, "auditor").await, [""; 0]);
    node.call(&old.bearer(json!({})), "GetCallerIdentity", json!({})).await;
    assert_eq!(listed(&node, "auditor").await, ["jwks corp"], "a JWT as the bearer token");
}

/// Clients renew such a certificate with 7 to 9 days left.
#[tokio::test]
async fn renewed_certificate_of_18_days_is_not_listed() {
    let node = Json::start().await;
    for (number, name, renewal_of) in [(1, "first", None), (2, "renewed", Some(3))] {
        let (id, mut details) = certificate(name, number, 11, 7);
        details.renewal_of = renewal_of.map(|old: u128| Serial(old.to_be_bytes()));
        node.control.apply(None, CredentialChange::Add(id, details).into());
    }
    assert_eq!(listed(&node, "auditor").await, ["certificate first"]);
}
