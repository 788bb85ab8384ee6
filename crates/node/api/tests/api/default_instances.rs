//! Two tenants that share a caller: its names, its binding, and the audit trails.

use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::id::InstanceId;
use twinkeep_core::instance::{InstanceChange, InstanceEdit};
use twinkeep_core::lifecycle::DAY_MS;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::policy::Usage;
use twinkeep_core::record::{Binding, InstanceRecord, Record as _};
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::{self, KeySpec};
use twinkeep_state::command::Command;

use crate::jwt::{Signer, with_keys};
use crate::lifecycle::pass_days;
use crate::node::{Json, MAIN, OTHER, START_MS, caller, on_instance};
use crate::vault::Vault;

/// `bob` administers `main` and `eve` `other`. Returns a key of each; `alias/orders` names both.
async fn tenants() -> (Json, String, String) {
    let (node, mut keys) = (Json::start().await, Vec::new());
    for (admin, instance) in [("bob", MAIN), ("eve", OTHER)] {
        let roles = [Role::Admin, Role::KeyAdmin, Role::Auditor];
        node.bind(admin, &roles.map(|role| on_instance(role, instance)));
        let key = node.key_in(instance, KeySpec::Aes256, Default::default()).await.key_id;
        node.ok(admin, "CreateAlias", json!({"alias": "alias/orders", "keyId": key})).await;
        keys.push(key);
    }
    (node, keys.remove(0), keys.remove(0))
}

fn key_user(caller: &str, instance: &str) -> Value {
    json!({"caller": caller, "grants": [{"role": "ROLE_KEY_USER", "instanceId": instance}]})
}

/// Returns the key that `shop` encrypts under, or the reason of the error.
async fn encrypts_under(node: &Json, alias: &str) -> String {
    let response = node.call("shop", "Encrypt", json!({"keyId": alias, "plaintext": "eA=="})).await;
    response["reason"].as_str().or(response["keyId"].as_str()).unwrap().to_owned()
}

async fn defaults(node: &Json) -> Vec<InstanceId> {
    let me = node.ok("shop", "GetCallerIdentity", json!({})).await;
    let ids = me["defaultInstanceIds"].as_array().into_iter().flatten();
    ids.map(|id| id.as_str().unwrap().parse().unwrap()).collect()
}

async fn refuses_second_instance(node: &Json, rpc: &str, body: Value) {
    node.fails("eve", rpc, body, "PERMISSION_DENIED", "set-default-instances").await;
}

/// Returns the calls that give and end a caller's access to an instance, by each route.
fn routes(caller: &str, instance: &str, key: &str) -> [[(&'static str, Value); 2]; 5] {
    let role = |body: Value| [("GrantRoles", body.clone()), ("RevokeRoles", body)];
    let policy = |target: Value, template, principals: &[&str]| {
        let put = json!({"target": target, "template": template, "principals": principals});
        [("PutPolicy", put), ("DeletePolicy", json!({"target": target}))]
    };
    [
        role(key_user(caller, instance)),
        role(json!({"caller": caller, "grants": [{"role": "ROLE_KEY_USER", "keyId": key}]})),
        policy(json!({"caller": caller, "instanceId": instance, "name": "p"}), "secret-admin", &[]),
        policy(json!({"keyId": key}), "encrypt-only", &[caller]),
        policy(json!({"secretName": "db", "instanceId": instance}), "secret-reader", &[caller]),
    ]
}

#[tokio::test]
async fn only_a_cluster_admin_gives_a_second_instance_to_a_caller_without_a_default() {
    let (node, own, foreign) = tenants().await;
    for (admin, instance) in [("bob", "main"), ("eve", "other")] {
        node.template(admin, instance, "secret-admin", &[]).await;
        node.ok(admin, "CreateSecret", json!({"name": "db", "value": "eA=="})).await;
    }
    for (route, name) in ["a", "b", "c", "d", "e"].into_iter().enumerate() {
        for (rpc, body) in routes(name, "main", &own)[route].clone() {
            node.ok("bob", rpc, body).await;
            for [(rpc, body), _] in routes(name, "other", &foreign) {
                refuses_second_instance(&node, rpc, body).await;
            }
        }
    }
    node.ok("bob", "GrantRoles", key_user("a", "main")).await;
    node.ok("admin", "GrantRoles", key_user("b", "other")).await;
    for (name, instances) in [("c", json!(["main"])), ("d", json!([]))] {
        let set = json!({"caller": name, "instanceIds": instances});
        node.ok("admin", "SetDefaultInstances", set).await;
        node.ok("eve", "GrantRoles", key_user(name, "other")).await;
    }
}

#[tokio::test]
async fn migrated_callers_keep_their_access_and_instance() {
    let (node, _, foreign) = tenants().await;
    node.control.store_as_version(21);
    for name in ["active", "former", "shop"] {
        node.ok("bob", "GrantRoles", key_user(name, "main")).await;
    }
    node.ok("bob", "RevokeRoles", key_user("former", "main")).await;
    node.ok("eve", "GrantRoles", key_user("shop", "other")).await;
    node.ok("bob", "RevokeRoles", key_user("shop", "main")).await;
    node.ok("bob", "GrantRoles", key_user("shop", "main")).await;

    node.control.migrate();
    for name in ["active", "former"] {
        refuses_second_instance(&node, "GrantRoles", key_user(name, "other")).await;
        node.ok("bob", "GrantRoles", key_user(name, "main")).await;
    }
    node.ok("bob", "RevokeRoles", key_user("shop", "main")).await;
    node.ok("admin", "CreateToken", json!({"caller": "shop"})).await;
    assert_eq!(encrypts_under(&node, "alias/orders").await, "AMBIGUOUS_NAME");
    assert_eq!(encrypts_under(&node, "other/alias/orders").await, foreign);
}

#[tokio::test]
async fn deleting_an_unused_binding_does_not_free_its_caller_for_another_tenant() {
    let (node, own, _) = tenants().await;
    for (admin, name) in [("bob", "shop"), ("admin", "with-default")] {
        // This makes the binding count against her quota, so that she can have it deleted.
        let deny = json!({"Statement": [{"Effect": "Deny", "Action": "kms:*", "Resource": "*"}]});
        let target = json!({"caller": name, "instanceId": "other", "name": "deny"});
        node.ok("eve", "PutPolicy", json!({"target": target, "document": deny.to_string()})).await;
        node.ok("eve", "DeletePolicy", json!({"target": target})).await;
        node.ok(admin, "GrantRoles", key_user(name, "main")).await;
        node.ok(admin, "RevokeRoles", key_user(name, "main")).await;
    }
    node.control.write(|state| {
        Usage { scope: OTHER, bindings: Usage::SPONSORED_MAX, policies: 0, policy_bytes: 0 }
            .store(state);
    });
    node.control.apply(None, Command::Clock { unix_ms: START_MS + 2 * DAY_MS });
    for name in ["one", "two"] {
        node.ok("eve", "GrantRoles", key_user(name, "other")).await;
    }
    for name in ["shop", "with-default"] {
        assert_eq!(Binding::load(&*node.control.view(), &caller(name)).unwrap(), None);
        refuses_second_instance(&node, "GrantRoles", key_user(name, "other")).await;
        node.ok("admin", "RevokeRoles", key_user(name, "main")).await;
        refuses_second_instance(&node, "GrantRoles", key_user(name, "other")).await;
    }
    node.ok("bob", "GrantRoles", key_user("shop", "main")).await;
    assert_eq!(encrypts_under(&node, "alias/orders").await, own);
}

#[tokio::test]
async fn default_of_a_jwt_rule_holds_although_another_tenant_grants_first() {
    let ((node, own, foreign), signer) = (tenants().await, Signer::new("one"));
    let rule = |team, instance| {
        let claims = json!([{"name": "/team/name", "pattern": team}]);
        json!({"claims": claims, "caller": "k8s.{/team/name}.{sub}", "defaultInstanceId": instance})
    };
    let mut put = with_keys(json!([signer.jwk()]));
    put["issuer"]["rules"] = json!([rule("pay", "absent")]);
    node.fails("admin", "PutJwtIssuer", put.clone(), "NOT_FOUND", "absent").await;
    put["issuer"]["rules"] = json!([rule("pay", "main"), rule("ads", "other"), rule("*", "")]);
    let saved = node.ok("admin", "PutJwtIssuer", put.clone()).await;
    assert_eq!(saved["issuer"]["rules"][0]["defaultInstanceId"], MAIN.to_string());
    let record = node.recorded().pop().unwrap();
    let mut details = record.resources.listed().iter().map(ToString::to_string);
    assert!(details.any(|one| one == format!("default-instance/{MAIN}")), "{record:?}");

    let (name, jwt) = ("k8s.pay.ann", signer.bearer(json!({})));
    let encrypt =
        || node.call(&jwt, "Encrypt", json!({"keyId": "alias/orders", "plaintext": "eA=="}));
    node.ok("eve", "GrantRoles", key_user(name, "other")).await;
    assert_eq!(encrypt().await["reason"], "PERMISSION_DENIED");
    node.ok("bob", "GrantRoles", key_user(name, "main")).await;
    assert_eq!(encrypt().await["keyId"], own);
    let me = node.ok(&jwt, "GetCallerIdentity", json!({})).await;
    assert_eq!(me["defaultInstanceIds"], json!([MAIN.to_string()]));

    // Her rule has the same template, but cannot name this caller.
    node.ok("bob", "GrantRoles", key_user("k8s.hr.cy", "main")).await;
    refuses_second_instance(&node, "GrantRoles", key_user("k8s.hr.cy", "other")).await;
    put["issuer"]["rules"][2] = rule("hr", "");
    node.ok("admin", "PutJwtIssuer", put).await;
    let listed = node.ok("admin", "Diagnose", json!({})).await;
    assert_eq!(listed["callersWithoutDefaultInstance"], json!(["k8s.hr.cy"]));

    let pin = json!({"caller": name, "instanceIds": ["other"]});
    node.ok("admin", "SetDefaultInstances", pin).await;
    assert_eq!(encrypt().await["keyId"], foreign);
}

#[tokio::test]
async fn limited_cluster_wide_access_reaches_no_other_instance() {
    let (node, _, foreign) = tenants().await;
    node.control.store_as_version(21);
    for (name, action, resource) in [
        ("shop", "*", format!("{OTHER}/*")),
        ("by-key", "Encrypt", format!("key/{foreign}")),
        ("random", "GenerateRandom", "*".to_owned()),
    ] {
        let statement = json!({"Effect": "Allow", "Action": action, "Resource": resource});
        node.policy(json!({"caller": name, "name": "p"}), json!([statement])).await;
    }
    let mut clients = Vec::new();
    for name in ["shop", "by-key", "random", "operator", "unsealer"] {
        clients.push(Vault::sign_in(&node, name).await);
    }
    node.control.migrate();
    for client in &clients {
        assert_eq!(client.mounts_of("main").await, 403);
    }
    let list = json!({"instanceId": "main"});
    assert_eq!(node.reason("shop", "ListSecrets", list).await, "PERMISSION_DENIED");
    assert_eq!(encrypts_under(&node, "alias/orders").await, foreign);
    for client in &clients[..2] {
        assert_eq!((client.mounts_of("other").await, client.mounts_of("").await), (200, 200));
    }
    node.ok("shop", "ListSecrets", json!({})).await;
    assert_eq!(
        node.reason("bob", "GrantRoles", key_user("shop", "main")).await,
        "PERMISSION_DENIED"
    );
}

#[tokio::test]
async fn grant_by_another_tenant_does_not_change_what_an_alias_means() {
    let (node, own, foreign) = tenants().await;
    node.ok("admin", "GrantRoles", key_user("shop", "main")).await;
    node.ok("eve", "GrantRoles", key_user("shop", "other")).await;
    assert_eq!(encrypts_under(&node, "alias/orders").await, own);
    assert_eq!(encrypts_under(&node, "other/alias/orders").await, foreign);

    node.ok("bob", "DeleteAlias", json!({"alias": "alias/orders"})).await;
    assert_eq!(encrypts_under(&node, "alias/orders").await, "PERMISSION_DENIED");
    // Nor once the caller has lost its own access.
    node.ok("admin", "RevokeRoles", key_user("shop", "main")).await;
    assert_eq!(encrypts_under(&node, "alias/orders").await, "PERMISSION_DENIED");
    // A cluster admin moves it.
    node.ok("admin", "GrantRoles", key_user("shop", "other")).await;
    assert_eq!(defaults(&node).await, [OTHER]);
    assert_eq!(encrypts_under(&node, "alias/orders").await, foreign);
}

#[tokio::test]
async fn caller_without_a_default_resolves_names_only_while_it_has_one_instance() {
    let (node, own, _) = tenants().await;
    node.control.store_as_version(21);
    let listed = async || {
        node.ok("admin", "Diagnose", json!({})).await["callersWithoutDefaultInstance"].clone()
    };
    node.ok("bob", "GrantRoles", key_user("shop", "main")).await;
    assert_eq!(encrypts_under(&node, "alias/orders").await, own);
    assert_eq!(listed().await, json!(["shop"]));

    node.ok("bob", "DeleteAlias", json!({"alias": "alias/orders"})).await;
    node.ok("eve", "GrantRoles", key_user("shop", "other")).await;
    node.control.migrate();
    assert_eq!(encrypts_under(&node, "alias/orders").await, "AMBIGUOUS_NAME");
    node.ok("admin", "CreateToken", json!({"caller": "shop"})).await;
    assert_eq!(defaults(&node).await, [], "a credential does not choose between instances");

    let set = json!({"caller": "shop", "instanceIds": ["main"]});
    assert_eq!(node.reason("bob", "SetDefaultInstances", set.clone()).await, "PERMISSION_DENIED");
    node.ok("admin", "SetDefaultInstances", set).await;
    node.ok("admin", "GrantRoles", key_user("shop", "other")).await;
    assert_eq!(defaults(&node).await, [MAIN], "grants do not change pinned defaults");
    assert!(listed().await.as_array().is_none_or(Vec::is_empty));
}

#[tokio::test]
async fn credential_makes_the_only_instance_the_default() {
    let csr = "-----BEGIN CERTIFICATE REQUEST-----";
    for (rpc, body) in [
        ("CreateToken", json!({"caller": "shop"})),
        ("CreateAccessKey", json!({"caller": "shop"})),
        ("IssueCallerCertificate", json!({"caller": "shop", "csrPem": csr})),
    ] {
        let (node, own, _) = tenants().await;
        node.ok("bob", "GrantRoles", key_user("shop", "main")).await;
        let issued = node.ok("admin", rpc, body).await;
        assert_eq!(issued["defaultInstanceIds"], json!([MAIN.to_string()]), "{rpc}");
        node.ok("eve", "GrantRoles", key_user("shop", "other")).await;
        assert_eq!(encrypts_under(&node, "alias/orders").await, own, "{rpc}");
    }
}

#[tokio::test]
async fn cluster_wide_access_covers_all_instances_unless_defaults_are_pinned() {
    let (node, own, foreign) = tenants().await;
    node.ok("admin", "GrantRoles", key_user("shop", "main")).await;
    node.ok("admin", "GrantRoles", key_user("shop", "")).await;
    node.ok("eve", "CreateAlias", json!({"alias": "alias/only", "keyId": foreign})).await;
    assert_eq!(encrypts_under(&node, "alias/only").await, foreign);
    assert_eq!(encrypts_under(&node, "alias/orders").await, "AMBIGUOUS_NAME");

    node.ok("admin", "SetDefaultInstances", json!({"caller": "shop", "instanceIds": ["main"]}))
        .await;
    assert_eq!(encrypts_under(&node, "alias/only").await, "PERMISSION_DENIED");
    assert_eq!(encrypts_under(&node, "alias/orders").await, own);
    node.ok("admin", "SetDefaultInstances", json!({"caller": "shop"})).await;
    assert_eq!(encrypts_under(&node, "alias/only").await, foreign);
}

#[tokio::test]
async fn omitted_instance_is_the_default() {
    let (node, own, _) = tenants().await;
    let grants = json!([{"role": "ROLE_KEY_ADMIN", "instanceId": "other"}]);
    node.ok("eve", "GrantRoles", json!({"caller": "bob", "grants": grants})).await;
    assert_eq!(node.ok("bob", "ListKeys", json!({})).await["keys"][0]["keyId"], own);
    let created = node.ok("bob", "CreateKey", json!({"spec": "KEY_SPEC_AES_256"})).await;
    assert_eq!(created["key"]["instanceId"], MAIN.to_string());
}

#[tokio::test]
async fn each_instance_has_its_own_limit_of_grants() {
    let (node, ..) = tenants().await;
    node.ok("admin", "SetDefaultInstances", json!({"caller": "shop", "instanceIds": ["main"]}))
        .await;
    let mut grants = Vec::new();
    for _ in 0..64 {
        let key = node.key_in(OTHER, KeySpec::Aes256, Default::default()).await.key_id;
        let roles = ["ROLE_ADMIN", "ROLE_KEY_ADMIN", "ROLE_KEY_USER", "ROLE_AUDITOR"];
        grants.extend(roles.map(|role| json!({"role": role, "keyId": key})));
    }
    node.ok("eve", "GrantRoles", json!({"caller": "shop", "grants": grants})).await;
    assert_ne!(node.reason("eve", "GrantRoles", key_user("shop", "other")).await, "OK");
    let granted = node.ok("bob", "GrantRoles", key_user("shop", "main")).await;
    assert_eq!(granted["binding"]["revision"], "1");
}

#[tokio::test]
async fn stream_continues_until_its_own_access_is_revoked() {
    let (node, ..) = tenants().await;
    let request = v1::TailAuditRequest { follow: true, ..Default::default() };
    let mut tail = node.audits("auditor").tail_audit(request).await.unwrap().into_inner();
    let on = |instance| {
        json!({
            "caller": "auditor", "grants": [{"role": "ROLE_AUDITOR", "instanceId": instance}],
        })
    };
    node.ok("eve", "GrantRoles", on("other")).await;
    node.ok("admin", "GrantRoles", key_user("auditor", "")).await;
    node.ok("key-user", "GenerateRandom", json!({"lengthBytes": 8})).await;
    while tail.message().await.unwrap().unwrap().record.unwrap().operation != "GenerateRandom" {}

    // The role in one instance does not keep the cluster's records coming.
    node.ok("admin", "RevokeRoles", on("")).await;
    assert_eq!(tail.message().await.unwrap_err().code(), tonic::Code::Aborted);
}

#[tokio::test]
async fn trail_reveals_neither_the_key_nor_the_existence_of_a_foreign_alias() {
    let (node, ..) = tenants().await;
    node.bind("intern", &[on_instance(Role::Auditor, OTHER)]);
    // One is refused for the key, and the other before the handler runs.
    for caller in ["eve", "intern"] {
        for alias in ["main/alias/orders", "main/alias/absent"] {
            let before = node.recorded().len();
            let body = json!({"instanceId": OTHER.to_string(), "keyId": alias});
            assert_eq!(node.reason(caller, "ImportKey", body).await, "PERMISSION_DENIED");
            let records = node.recorded().split_off(before);
            let own = records.iter().filter(|record| record.instance == OTHER);
            let shown: Vec<_> = own.flat_map(|record| record.resources.listed()).collect();
            let shown: Vec<_> = shown.iter().map(ToString::to_string).collect();
            assert!(
                matches!(
                    &shown[..],
                    [instance, name] if *instance == OTHER.to_string() && name.ends_with(alias)
                ),
                "{caller} {alias}: {shown:?}"
            );
        }
    }
}

#[tokio::test]
async fn foreign_alias_does_not_change_the_record_of_a_call_without_the_permission() {
    let (node, own, _) = tenants().await;
    node.ok("admin", "GrantRoles", key_user("shop", "main")).await;
    for (rpc, body) in [
        ("DeletePolicy", json!({"target": {"keyId": "alias/orders"}})),
        ("ImportKey", json!({"instanceId": "main", "keyId": "alias/orders"})),
    ] {
        assert_eq!(node.reason("shop", rpc, body).await, "PERMISSION_DENIED");
        let record = node.recorded().pop().unwrap();
        let shown: Vec<_> = record.resources.listed().iter().map(ToString::to_string).collect();
        assert!(record.instance == MAIN && shown.contains(&own), "{rpc}: {record:?}");
    }
}

#[tokio::test]
async fn released_default_is_named_as_the_cause() {
    let (node, _, foreign) = tenants().await;
    node.ok("admin", "GrantRoles", key_user("shop", "main")).await;
    let release = json!({"instanceId": "main", "pendingWindowDays": 7});
    node.ok("admin", "ReleaseInstance", release).await;
    pass_days(&node, 7);
    let continue_release = || {
        let stored = InstanceRecord::load(&*node.control.view(), &MAIN).unwrap().unwrap();
        let (edit, expected) = (InstanceEdit::ContinueRelease, stored.revision);
        let change = InstanceChange::Edit { instance: MAIN, edit, expected };
        matches!(node.control.apply(None, change.into()).outcome, Outcome::Applied(_))
    };
    while continue_release() {}
    for role in ["ROLE_KEY_USER", "ROLE_KEY_ADMIN"] {
        let grants = json!([{"role": role, "instanceId": "other"}]);
        node.ok("eve", "GrantRoles", json!({"caller": "shop", "grants": grants})).await;
    }
    let target = json!({"caller": "shop", "instanceId": "other"});
    node.ok("eve", "PutPolicy", json!({"target": target, "template": "secret-reader"})).await;
    assert_eq!(defaults(&node).await, [MAIN]);

    for (rpc, body) in [
        ("Encrypt", json!({"keyId": "alias/new", "plaintext": "eA=="})),
        ("CreateKey", json!({"spec": "KEY_SPEC_AES_256"})),
        ("GetSecretValue", json!({"name": "db"})),
    ] {
        node.fails("shop", rpc, body, "PERMISSION_DENIED", "default instance has been").await;
    }
    assert_eq!(encrypts_under(&node, "other/alias/orders").await, foreign);
    let set = json!({"caller": "shop", "instanceIds": ["other"]});
    node.ok("admin", "SetDefaultInstances", set).await;
    assert_eq!(encrypts_under(&node, "alias/orders").await, foreign);
}
