//! Access points, their policies and network rules, as the policy model sees them.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_SHA256};
use aws_lc_rs::{rand, rsa};
use serde_json::{Value, json};
use twinkeep_api::ClientKeyError;
use twinkeep_core::access::Role;
use twinkeep_core::access_point::{
    AccessPointChange, AccessPointEdit, ClientKey, ClientKeyId, DefinitionRow, NetworkRule,
};
use twinkeep_core::name::NetworkRuleName;
use twinkeep_core::record::Record as _;
use twinkeep_pipeline::ports::{ControlPlane as _, Freshness};
use twinkeep_pipeline::{FrontEnd, Peer, RequestContext};
use twinkeep_proto::v1::{self, KeySpec};

use crate::node::{Json, MAIN, MemoryControl, OTHER, START_MS, base64, caller, on_instance};

fn rule(cidr: &str) -> Value {
    json!({"networkRule": {"name": "lan", "sourceCidrs": [cidr]}})
}

/// The access points `shop` and `till` share the policy `keys`, which has the network rule `lan`.
async fn with_access_point() -> (Json, Value) {
    let node = Json::start().await;
    node.ok("admin", "PutNetworkRule", rule("10.1.0.0/16")).await;
    let policy = json!({
        "name": "keys",
        "instanceId": "main",
        "permissions": [1],
        "resources": ["key/*"],
        "networkRules": ["lan"],
    });
    node.ok("admin", "PutAccessPointPolicy", json!({"policy": policy})).await;
    for name in ["shop", "till"] {
        let point = json!({"name": name, "policies": ["keys"]});
        node.ok("admin", "PutAccessPoint", json!({"accessPoint": point})).await;
    }
    let encrypt = json!({"keyId": node.key(KeySpec::Aes256).await.key_id, "plaintext": "eA=="});
    (node, encrypt)
}

#[tokio::test]
async fn change_of_a_rule_or_policy_reaches_every_access_point() {
    let (node, encrypt) = with_access_point().await;
    let update = |policy, field| json!({"policy": policy, "updateFields": [field]});
    let detach = json!({"accessPoint": {"name": "shop"}, "updateFields": ["policies"]});
    for (rpc, body, allowed) in [
        ("PutNetworkRule", rule("10.1.2.3"), [true, true]),
        ("PutNetworkRule", rule("10.2.0.0/16"), [false, false]),
        ("PutAccessPointPolicy", update(json!({"name": "keys"}), "description"), [false, false]),
        ("PutAccessPointPolicy", update(json!({"name": "keys"}), "network_rules"), [true, true]),
        (
            "PutAccessPointPolicy",
            update(json!({"name": "keys", "permissions": [2]}), "permissions"),
            [false, false],
        ),
        (
            "PutAccessPointPolicy",
            update(json!({"name": "keys", "permissions": [1, 2]}), "permissions"),
            [true, true],
        ),
        ("PutAccessPoint", detach, [false, true]),
        ("DeleteAccessPoint", json!({"name": "till"}), [false, false]),
    ] {
        assert_eq!(node.ok("admin", rpc, body.clone()).await["effectiveEverywhere"], true);
        for (name, allowed) in ["shop", "till"].into_iter().zip(allowed) {
            let expected = if allowed { "OK" } else { "PERMISSION_DENIED" };
            assert_eq!(
                node.reason(name, "Encrypt", encrypt.clone()).await,
                expected,
                "{name} after {body}"
            );
        }
    }
}

#[tokio::test]
async fn compiled_policy_is_scoped_explained_and_overridden_by_a_deny() {
    let (node, encrypt) = with_access_point().await;
    let foreign = node.key_in(OTHER, KeySpec::Aes256, v1::KeyUsage::Unspecified).await.key_id;
    assert_eq!(
        node.reason("shop", "Encrypt", json!({"keyId": foreign})).await,
        "PERMISSION_DENIED"
    );
    let question = json!({
        "caller": "shop",
        "action": "Encrypt",
        "keyId": encrypt["keyId"],
        "sourceAddress": "10.1.0.1",
    });
    assert_eq!(node.ok("auditor", "ExplainAccess", question).await["policy"]["name"], "keys");
    let deny = json!([{"Effect": "Deny", "Action": "kms:Encrypt", "Principal": "shop"}]);
    node.policy(json!({"keyId": encrypt["keyId"]}), deny).await;
    assert_eq!(node.reason("shop", "Encrypt", encrypt).await, "PERMISSION_DENIED");
}

#[tokio::test]
async fn bad_changes_are_refused_with_a_remedy() {
    let (node, _) = with_access_point().await;
    let target = |caller| json!({"caller": caller, "name": "keys", "instanceId": "main"});
    node.ok("admin", "PutAccessPoint", json!({"accessPoint": {"name": "own"}})).await;
    node.ok("admin", "PutPolicy", json!({"target": target("own"), "template": "sign-only"})).await;
    let cases = json!([
        ["DeleteNetworkRule", {"name": "lan"}, "IN_USE", "policy keys"],
        ["DeleteAccessPointPolicy", {"name": "keys"}, "IN_USE", "access point shop"],
        ["DeletePolicy", {"target": target("shop")}, "IN_USE", "update-policy"],
        [
            "PutPolicy",
            {"target": target("shop"), "template": "sign-only"},
            "IN_USE",
            "update-policy",
        ],
        [
            "PutAccessPoint",
            {"accessPoint": {"name": "own", "policies": ["keys"]}},
            "ALREADY_EXISTS",
            "its own policy",
        ],
        ["PutAccessPoint", {"accessPoint": {"name": "key-user"}}, "INVALID_FIELD", "would inherit"],
        [
            "PutAccessPoint",
            {"accessPoint": {"name": "shop"}, "createOnly": true},
            "ALREADY_EXISTS",
            "update it",
        ],
        [
            "PutAccessPoint",
            {"accessPoint": {"name": "new"}, "updateFields": ["policies"]},
            "NOT_FOUND",
            "access point new",
        ],
        [
            "PutAccessPoint",
            {"accessPoint": {"name": "shop"}, "updateFields": ["name"]},
            "INVALID_FIELD",
            "description or policies",
        ],
        [
            "PutAccessPoint",
            {"accessPoint": {"name": "new", "policies": ["none"]}},
            "NOT_FOUND",
            "policy none",
        ],
        [
            "PutAccessPoint",
            {"accessPoint": {"name": "new", "policies": ["a", "b", "c", "d"]}},
            "REQUEST_TOO_LARGE",
            "3",
        ],
        [
            "PutAccessPointPolicy",
            {"policy": {"name": "keys"}, "updateFields": ["resources"]},
            "INVALID_FIELD",
            "key/*",
        ],
        [
            "PutAccessPointPolicy",
            {"policy": {"name": "keys", "networkRules": ["x"]}, "updateFields": ["network_rules"]},
            "NOT_FOUND",
            "rule x",
        ],
        ["PutNetworkRule", rule("10.0.0.1/8"), "INVALID_FIELD", "10.0.0.0/8"],
        ["PutNetworkRule", {"networkRule": {"name": "lan"}}, "INVALID_FIELD", "at least one"],
        [
            "CreateClientKey",
            {"accessPoint": "shop", "password": "lowercase"},
            "INVALID_FIELD",
            "two of",
        ],
        [
            "CreateClientKey",
            {"accessPoint": "shop", "password": "Password", "notAfterUnixMs": 1},
            "INVALID_FIELD",
            "1970-01-01T00:00:00.001Z; a client key must expire",
        ],
        [
            "CreateClientKey",
            {"accessPoint": "admin", "password": "Password"},
            "NOT_FOUND",
            "access point admin",
        ],
    ]);
    for case in cases.as_array().unwrap() {
        let [rpc, reason, words] = [0, 2, 3].map(|at| case[at].as_str().unwrap());
        node.fails("admin", rpc, case[1].clone(), reason, words).await;
    }
    let once = json!({
        "accessPoint": {"name": "new"}, "createOnly": true, "idempotencyToken": base64([1; 16]),
    });
    node.ok("admin", "PutAccessPoint", once.clone()).await;
    node.ok("admin", "PutAccessPoint", once).await;
}

#[tokio::test]
async fn only_a_cluster_admin_gets_client_keys_and_at_most_three() {
    let (node, _) = with_access_point().await;
    let create = json!({"accessPoint": "shop", "password": "Password"});
    node.bind("tenant", &[on_instance(Role::Admin, MAIN)]);
    for (rpc, body) in [
        ("CreateClientKey", create.clone()),
        ("PutNetworkRule", rule("0.0.0.0/0")),
        ("DeleteAccessPoint", json!({"name": "shop"})),
        ("ListAccessPoints", json!({})),
        ("ListClientKeys", json!({})),
    ] {
        assert_eq!(node.reason("tenant", rpc, body).await, "PERMISSION_DENIED", "{rpc}");
    }
    for expected in ["OK", "OK", "OK", "QUOTA_EXCEEDED"] {
        assert_eq!(node.reason("admin", "CreateClientKey", create.clone()).await, expected);
    }
    node.ok("admin", "DeleteAccessPoint", json!({"name": "shop"})).await;
    assert_eq!(ClientKey::stored(&*node.control.view(), None).unwrap(), []);
}

#[tokio::test]
async fn client_key_works_only_in_its_period_and_not_if_deleted_during_the_call() {
    let (node, encrypt) = with_access_point().await;
    let apply = |control: &MemoryControl, edit| {
        let as_of = Some(control.applied());
        control.apply(Some("admin"), AccessPointChange { edit, expected: None, as_of }.into());
    };
    let (pair, mut signature) = (rsa::KeyPair::generate(rsa::KeySize::Rsa2048).unwrap(), [0; 256]);
    pair.sign(&RSA_PKCS1_SHA256, &rand::SystemRandom::new(), b"signed", &mut signature).unwrap();
    let id = ClientKeyId::from_random([1; 16]);
    let key = ClientKey {
        id,
        access_point: caller("shop"),
        public_key: pair.public_key().as_der().unwrap().as_ref().to_vec(),
        created_by: caller("admin"),
        created_ms: START_MS,
        not_before_ms: START_MS + 600_000,
        not_after_ms: START_MS + 1_200_000,
    };
    apply(&node.control, AccessPointEdit::AddClientKey(key));
    let check = |message: &str| {
        node.operations.directory().authenticate_client_key(id, message.as_bytes(), &signature)
    };
    assert_eq!(check("signed").unwrap_err(), ClientKeyError::NotValidNow);
    node.clock.advance(Duration::from_secs(600));
    assert_eq!(check("other").unwrap_err(), ClientKeyError::Mismatch);
    let peer = Arc::new(Peer {
        principal: check("signed").unwrap(),
        remote: Some(node.source),
        ..Peer::default()
    });
    let call = || {
        let context = RequestContext::new(Arc::clone(&peer), FrontEnd::Https, None, Duration::ZERO);
        let key_id = encrypt["keyId"].as_str().unwrap().to_owned();
        node.operations.call(
            context,
            v1::EncryptRequest { key_id, plaintext: "x".into(), ..Default::default() },
        )
    };
    call().await.unwrap();
    node.clock.advance(Duration::from_secs(600));
    assert_eq!(check("signed").unwrap_err(), ClientKeyError::NotValidNow);

    node.control.before_lease(move |control| apply(control, AccessPointEdit::DeleteClientKey(id)));
    assert_eq!(call().await.unwrap_err().reason, v1::ErrorReason::ConcurrentChange);
    assert_eq!(check("signed").unwrap_err(), ClientKeyError::Unknown);
    node.control.set_freshness(Freshness::Stale { age: None });
    assert_eq!(check("signed").unwrap_err(), ClientKeyError::Unverifiable);
}

#[tokio::test]
async fn long_list_continues_on_a_second_page() {
    let node = Json::start().await;
    node.control.write(|state| {
        for number in 0..1001 {
            let row: DefinitionRow<NetworkRuleName, NetworkRule> = DefinitionRow {
                name: format!("r{number:04}").parse().unwrap(),
                definition: NetworkRule { description: Default::default(), sources: Vec::new() },
                changed_at: 1,
            };
            row.store(state);
        }
    });
    let first = node.ok("admin", "ListNetworkRules", json!({})).await;
    assert_eq!(first["networkRules"].as_array().unwrap().len(), 1000);
    let last =
        node.ok("admin", "ListNetworkRules", json!({"pageToken": first["nextPageToken"]})).await;
    assert_eq!(last["networkRules"].as_array().unwrap().len(), 1);
    assert_eq!(last["networkRules"][0]["name"], "r1000");
    assert!(last["nextPageToken"].as_str().is_none_or(str::is_empty), "{last}");
}

#[tokio::test]
async fn concurrent_updates_of_two_fields_keep_both() {
    let (node, _) = with_access_point().await;
    node.control.before_next(|control| {
        let sources = vec!["10.9.0.0/16".parse().unwrap()];
        let rule = NetworkRule { description: Default::default(), sources };
        let edit = AccessPointEdit::NetworkRule("lan".parse().unwrap(), Some(rule));
        let as_of = Some(control.applied());
        control.apply(Some("admin"), AccessPointChange { edit, expected: None, as_of }.into());
    });
    let update = json!({
        "networkRule": {"name": "lan", "description": "office"}, "updateFields": ["description"],
    });
    let stored = node.ok("admin", "PutNetworkRule", update).await;
    assert_eq!(stored["networkRule"]["description"], "office");
    assert_eq!(stored["networkRule"]["sourceCidrs"], json!(["10.9.0.0/16"]));
}

/// Access points write policies, so an admin who was denied PutPolicy could give itself access
/// through them.
#[tokio::test]
async fn deny_of_put_policy_covers_access_points() {
    let (node, _) = with_access_point().await;
    node.ok("admin", "GrantRoles", json!({"caller": "junior", "grants": [{"role": 1}]})).await;
    node.ok("junior", "PutNetworkRule", rule("10.2.0.0/16")).await;
    let deny = json!([{"Effect": "Deny", "Action": "kms:PutPolicy", "Resource": "*"}]);
    node.policy(json!({"caller": "junior", "name": "limits"}), deny).await;
    for rpc in ["PutNetworkRule", "PutAccessPointPolicy", "PutAccessPoint"] {
        assert_eq!(node.reason("junior", rpc, json!({})).await, "PERMISSION_DENIED", "{rpc}");
        let question = json!({"caller": "junior", "action": rpc});
        assert_eq!(node.ok("auditor", "ExplainAccess", question).await["allowed"], false);
    }
}
