//! Writes that resemble exempt ones, but give access or destroy data.

use twinkeep_core::access::Role;
use twinkeep_core::record::KeyRecord;
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::KeySpec;

use super::*;
use crate::node::{MAIN, OTHER, on_instance};

#[tokio::test]
async fn aws_policy_needs_approval_to_become_a_native_one() {
    let node = &start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let deny = json!({
        "Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*",
        "Condition": {"StringEquals": {"kms:EncryptionContext:Tenant": "a"}},
    });
    let put = |document: String| json!({"target": {"keyId": key}, "document": document});
    let aws = put(crate::aws::policy_with(&deny));
    node.ok(OWNER, "PutPolicy", aws.clone()).await;
    enable(node, "main").await;
    node.ok(OWNER, "PutPolicy", aws).await;
    let stored = || {
        let record = KeyRecord::load(&*node.control.view(), &key.parse().unwrap());
        record.unwrap().unwrap().lifecycle.policy.unwrap().statements().to_vec()
    };
    let before = stored();
    with_approval(node, "PutPolicy", put(json!({"Statement": [deny]}).to_string())).await;
    assert_eq!(stored(), before[1..], "the same Deny, without the Allow for the account");
}

#[tokio::test]
async fn writer_needs_approval_to_push_out_another_callers_value() {
    let node = &start().await;
    node.template("writer", "", "secret-admin", &[]).await;
    enable(node, "main").await;
    for (rpc, field) in [("PutSecretValue", "value"), ("PatchSecretValue", "patch")] {
        let new = json!({
            "instanceId": "main", "name": field, "value": "eA==", "settings": {"maxVersions": 2},
        });
        node.ok(OWNER, "CreateSecret", new).await;
        let write = json!({"instanceId": "main", "name": field, field: base64("{}")});
        node.ok("writer", rpc, write.clone()).await;
        let id = gated(node, "writer", rpc, &write).await;
        assert!(fields(node, &id).await.contains(&format!("{field}=(secret)")));
        let first = json!({"instanceId": "main", "name": field, "versionId": "v1"});
        node.ok(OWNER, "GetSecretValue", first.clone()).await;

        approve(node, &id).await;
        // The later writes push out only the caller's own values.
        for _ in 0..3 {
            node.ok("writer", rpc, write.clone()).await;
        }
        assert_eq!(node.reason(OWNER, "GetSecretValue", first).await, "NOT_FOUND");
    }
}

#[tokio::test]
async fn cluster_admin_needs_approval_to_push_out_its_own_value() {
    let node = &start().await;
    enable(node, "main").await;
    let put = json!({"instanceId": "main", "name": "s", "value": "eA=="});
    node.ok(OWNER, "CreateSecret", put.clone()).await;
    for _ in 1..10 {
        node.ok(OWNER, "PutSecretValue", put.clone()).await;
    }
    with_approval(node, "PutSecretValue", put).await;
}

/// Revoking a suspect's role is the first step of an incident, and used to lift the guard.
#[tokio::test]
async fn former_admin_needs_approval_to_push_out_what_it_wrote_as_admin() {
    for instance in ["", "main"] {
        let node = &start().await;
        let admin =
            json!({"caller": "eve", "grants": [{"role": "ROLE_ADMIN", "instanceId": instance}]});
        node.ok(OWNER, "GrantRoles", admin.clone()).await;
        node.template("eve", "main", "secret-admin", &[]).await;
        let put = |name| json!({"instanceId": "main", "name": name, "value": "eA=="});
        let create = |name| {
            let mut request = put(name);
            request["settings"] = json!({"maxVersions": 1});
            node.ok("eve", "CreateSecret", request)
        };
        create("old").await;
        enable(node, "main").await;
        gated(node, "eve", "PutSecretValue", &put("old")).await;
        node.ok(OWNER, "RevokeRoles", admin).await;
        gated(node, "eve", "PutSecretValue", &put("old")).await;

        let unix_ms = crate::node::START_MS + 3_600_000;
        node.control.apply(None, twinkeep_state::command::Command::Clock { unix_ms });
        create("new").await;
        node.ok("eve", "PutSecretValue", put("new")).await;
    }
}

#[tokio::test]
async fn every_caller_counts_as_a_former_admin_beyond_the_limit() {
    use twinkeep_core::approvals::FormerAdmin;
    use twinkeep_core::record::index::{load_number, store_number};
    let node = &start().await;
    let (row, view) = (FormerAdmin::prefix(MAIN), || node.control.view());
    let dismiss = async |name: &str| {
        let grants = json!([{"role": "ROLE_ADMIN", "instanceId": "main"}]);
        for rpc in ["GrantRoles", "RevokeRoles"] {
            node.ok(OWNER, rpc, json!({"caller": name, "grants": grants})).await;
        }
    };
    let until_ms =
        |name: &str, id| FormerAdmin::until_ms(&*view(), &name.parse().unwrap(), id).unwrap();
    for name in ["a", "b", "a"] {
        dismiss(name).await;
    }
    assert_eq!(load_number(&*view(), &row).unwrap(), 2);
    node.control.write(|state| store_number(state, &row, 9_999));
    dismiss("c").await;
    assert_eq!(until_ms("app", MAIN), None);
    dismiss("d").await;
    assert_eq!(FormerAdmin::load(&*view(), &(MAIN, "d".parse().unwrap())).unwrap(), None);
    assert!(until_ms("d", MAIN) >= until_ms("c", MAIN));
    assert_eq!((until_ms("app", MAIN), until_ms("app", OTHER)), (until_ms("d", MAIN), None));
}

#[tokio::test]
async fn admin_role_in_another_instance_does_not_gate_an_applications_writes() {
    let node = &start().await;
    node.bind("tenant", &[on_instance(Role::Admin, OTHER)]);
    node.template("app", "main", "secret-admin", &[]).await;
    enable(node, "main").await;
    let put = json!({"instanceId": "main", "name": "s", "value": "eA=="});
    let mut create = put.clone();
    create["settings"] = json!({"maxVersions": 1});
    node.ok("app", "CreateSecret", create).await;
    let admin = json!({"caller": "app", "grants": [{"role": "ROLE_ADMIN", "instanceId": "other"}]});
    for rpc in ["GrantRoles", "RevokeRoles"] {
        node.ok("tenant", rpc, admin.clone()).await;
        node.ok("app", "PutSecretValue", put.clone()).await;
    }
}

#[tokio::test]
async fn instance_admins_write_that_erases_its_own_version_waits() {
    let node = &start().await;
    node.bind("ruled", &[on_instance(Role::Admin, MAIN)]);
    node.template("ruled", "main", "secret-admin", &[]).await;
    enable(node, "main").await;
    let put = json!({"instanceId": "main", "name": "s", "value": "eA=="});
    let mut create = put.clone();
    create["settings"] = json!({"maxVersions": 1});
    node.ok("ruled", "CreateSecret", create).await;
    gated(node, "ruled", "PutSecretValue", &put).await;
}
