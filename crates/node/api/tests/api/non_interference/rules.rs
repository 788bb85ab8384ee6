//! The same script while both tenants have an approval rule, and a cluster admin creates instances
//! for `eve`. What the tenant's approvers see, and its Vault namespaces, must not change either.

use serde_json::{Value, json};
use twinkeep_testkit::tier::sized;

use super::{CALLERS, Eve, run_with, secret_admin};
use crate::approval_rules::{APPROVERS, approve, rule, statement};
use crate::node::{Json, MAIN, OTHER, ROLES, on_instance};
use crate::vault::Vault;

/// The instances that have a rule.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rules {
    None,
    Other,
    Both,
}

impl Rules {
    /// The rule of `other` exists only in a run with `eve`.
    pub(super) async fn set(self, node: &Json, has_eve: bool) {
        for (instance, is_set) in
            [("main", self == Self::Both), ("other", self != Self::None && has_eve)]
        {
            if is_set {
                let response = call(node, "admin", "PutApprovalRule", rule(instance, &APPROVERS));
                assert!(response.await["rule"].is_object());
            }
        }
    }
}

/// Approves the request that a response names, if any, and returns what its approvers saw.
pub(super) async fn approve_named(node: &Json, response: &Value) -> Option<String> {
    let text = response.to_string();
    let id = &text.split_once("approval approve ")?.1[..36];
    let call = statement(node, id).await.call;
    approve(node, id).await;
    Some(format!("{:?} {:?}", call.fields, call.targets))
}

/// Makes a call, and repeats it if it needs approval.
pub(super) async fn call(node: &Json, caller: &str, rpc: &str, body: Value) -> Value {
    let response = node.call(caller, rpc, body.clone()).await;
    let Some(_) = approve_named(node, &response).await else { return response };
    node.call(caller, rpc, body).await
}

/// Creates instances without the tenant's approval. In each, `eve` uses the tenant's names. Returns
/// their ids.
pub(super) async fn add_instances(node: &Json, eve: &mut Eve) -> Vec<String> {
    let (mut ids, mut instances) = (Vec::new(), vec![OTHER]);
    for name in ["main2", "root"] {
        let request = json!({"name": name, "type": "INSTANCE_TYPE_SOFTWARE"});
        let mut created = node.call("admin", "CreateInstance", request.clone()).await;
        if created["reason"] == "APPROVAL_REQUIRED" {
            let listed = node.ok("admin", "ListApprovalRules", json!({})).await;
            if listed["rules"].to_string().contains(&MAIN.to_string()) {
                continue;
            }
            created = call(node, "admin", "CreateInstance", request).await;
        }
        let id = created["instance"]["instanceId"].as_str().unwrap().to_owned();
        instances.push(id.parse().unwrap());
        let grants =
            instances.iter().flat_map(|id| ROLES[..5].iter().map(|r| on_instance(*r, *id)));
        node.bind("eve", &grants.collect::<Vec<_>>());
        let setup = json!({"alias": "alias/orders"});
        let key = json!({"instanceId": id, "spec": "KEY_SPEC_AES_256", "setup": setup});
        assert!(eve.call(node, "CreateKey", key).await);
        for caller in CALLERS {
            eve.call(node, "PutPolicy", secret_admin(caller, &id)).await;
        }
        ids.push(id);
    }
    ids
}

/// Writes a secret in each namespace that means `main`, and tells whether it arrived there.
pub(super) async fn namespaces(node: &Json, token: &str) -> Vec<String> {
    let (vault, mut lines) = (Vault::new(node, token.trim_start_matches("Bearer ")), Vec::new());
    for namespace in ["root", "main"] {
        let (path, data) = (format!("secret/data/{namespace}"), json!({"data": {"a": "b"}}));
        let status = vault.send_in(namespace, "POST", &path, data).await.0;
        let get = json!({"instanceId": "main", "name": namespace});
        let stored = node.reason("bob", "DescribeSecret", get).await;
        lines.push(format!("namespace {namespace}: {status}, in main: {stored}"));
    }
    lines
}

#[tokio::test]
async fn other_tenant_changes_no_request_or_namespace_under_instance_rules() {
    let alone = run_with(None, Rules::Both).await;
    for text in ["adds access", "namespace root: 200, in main: OK"] {
        assert!(alone.iter().any(|line| line.contains(text)), "{text}: {alone:#?}");
    }
    for seed in 0..sized(1, 30) {
        let mut eve = Eve::new(seed);
        let disturbed = run_with(Some(&mut eve), Rules::Both).await;
        let differences: Vec<_> = alone.iter().zip(&disturbed).filter(|(a, b)| a != b).collect();
        assert!(
            differences.is_empty() && alone.len() == disturbed.len(),
            "seed {seed}: {differences:#?}"
        );
        assert!(eve.succeeded.len() >= 20, "too few RPCs had an effect: {:?}", eve.succeeded);
    }
}

/// The negative control: only the tenant's own rule keeps a cluster admin from creating `root`.
#[tokio::test]
async fn slow_new_instance_takes_the_root_namespace_of_a_tenant_without_a_rule() {
    let disturbed = run_with(Some(&mut Eve::new(0)), Rules::Other).await;
    for line in ["namespace root: 200, in main: NOT_FOUND", "namespace main: 200, in main: OK"] {
        assert!(disturbed.iter().any(|one| one == line), "{line}: {disturbed:#?}");
    }
}
