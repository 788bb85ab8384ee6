//! One approval for a list of calls.

use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage};
use twinkeep_core::access::Role;
use twinkeep_core::approvals::Plan;
use twinkeep_proto::v1::KeySpec;

use super::*;
use crate::node::{MAIN, OTHER, on_instance};

type Call = (&'static str, Value);

fn plan(calls: &[(&str, Value)]) -> Value {
    let pool = DescriptorPool::decode(twinkeep_proto::FILE_DESCRIPTOR_SET).unwrap();
    let planned = |(rpc, body): &(&str, Value)| {
        let kind = pool.get_message_by_name(&format!("twinkeep.v1.{rpc}Request")).unwrap();
        let mut body = body.clone();
        // As `Json::call` does.
        if kind.get_field_by_name("replace").is_some() {
            body["replace"] = json!(true);
        }
        let request = DynamicMessage::deserialize(kind, body).unwrap();
        json!({"operation": rpc, "request": base64(request.encode_to_vec())})
    };
    json!({"calls": Vec::from_iter(calls.iter().map(planned))})
}

async fn propose(node: &Json, calls: &[(&str, Value)]) -> String {
    let proposed = node.ok(OWNER, "ProposePlan", plan(calls)).await;
    proposed["approval"]["approvalId"].as_str().unwrap().to_owned()
}

async fn approved(node: &Json, calls: &[(&str, Value)]) -> String {
    let id = propose(node, calls).await;
    approve(node, &id).await;
    id
}

async fn ruled() -> Json {
    let node = start().await;
    enable(&node, "").await;
    node
}

fn create(instance: &str, description: &str) -> Call {
    let spec = "KEY_SPEC_AES_256";
    ("CreateKey", json!({"instanceId": instance, "spec": spec, "description": description}))
}

async fn new_key(node: &Json, (rpc, body): Call) -> String {
    node.ok(OWNER, rpc, body).await["key"]["keyId"].as_str().unwrap().to_owned()
}

fn allow(caller: &str, key: &str) -> Call {
    ("GrantRoles", json!({"caller": caller, "grants": [{"role": "ROLE_KEY_USER", "keyId": key}]}))
}

fn role(instance: &str) -> Value {
    json!({"instanceId": instance, "mount": "approle", "name": "billing"})
}

fn put_role(instance: &str) -> Call {
    ("PutLoginRole", json!({"role": {"name": role(instance), "caller": "billing", "appRole": {}}}))
}

/// The calls that follow the creation of a service's key.
fn service(instance: &str, key: &str) -> Vec<Call> {
    let decrypt =
        json!([{"Effect": "Allow", "Action": "Decrypt", "Resource": format!("key/{key}")}]);
    vec![
        ("TagKey", json!({"keyId": key, "tags": [{"key": "team", "value": "pay"}]})),
        ("UpdateRotationPolicy", json!({"keyId": key, "periodDays": 90})),
        ("CreateAlias", json!({"alias": format!("{instance}/alias/billing"), "keyId": key})),
        (
            "CreateSecret",
            json!({"instanceId": instance, "name": "s", "keyId": key, "value": "eA=="}),
        ),
        put_role(instance),
        ("CreateSecretId", json!({"role": role(instance)})),
        allow("billing", key),
        (
            "PutPolicy",
            json!({"target": {"keyId": key}, "template": "decrypt-only", "principals": ["b"]}),
        ),
        (
            "PutPolicy",
            put_policy(&json!({"caller": "c", "name": "p", "instanceId": instance}), decrypt),
        ),
    ]
}

#[tokio::test]
async fn service_is_added_with_one_signature_of_each_approver() {
    let (node, main) = (&ruled().await, &MAIN.to_string());
    let (new, first) = (Plan::placeholder("key-", 1), create(main, "billing"));
    let calls = [vec![first.clone()], service(main, &new)].concat();
    let id = propose(node, &calls).await;
    assert_eq!(propose(node, &calls).await, id, "a retry finds the same request");
    let all = fields(node, &id).await;
    for line in ["1=CreateKey", "5.value=(secret)", &format!("8.grants[0].key_id={new}")] {
        assert!(all.contains(&line.to_owned()), "{line}: {all:?}");
    }
    assert_eq!(shown(node, &id, &new).await, "the key that call 1 creates");
    assert_eq!(gated(node, OWNER, first.0, &first.1).await, id);

    approve(node, &id).await;
    let key = new_key(node, first).await;
    let listed = node.ok(OWNER, "ListApprovals", json!({})).await;
    assert_eq!(listed["approvals"][0]["usedCalls"], json!([1]));
    for (rpc, body) in service(main, &key) {
        node.ok(OWNER, rpc, body).await;
    }
    assert_eq!(pending(node, OWNER).await, 0);
    assert_ne!(gated(node, OWNER, "CreateSecretId", &json!({"role": role(main)})).await, id);
}

#[tokio::test]
async fn plan_creates_an_instance_and_its_key() {
    let node = &start().await;
    enable(node, "").await;
    let instance = ("CreateInstance", json!({"name": "new", "type": "INSTANCE_TYPE_SOFTWARE"}));
    let key = create(&Plan::placeholder("kst-", 1), "");
    approved(node, &[instance.clone(), key, allow("a", &Plan::placeholder("key-", 2))]).await;
    let created = node.ok(OWNER, instance.0, instance.1).await;
    let key = new_key(node, create(created["instance"]["instanceId"].as_str().unwrap(), "")).await;
    node.ok(OWNER, "GrantRoles", allow("a", &key).1).await;
    assert_eq!(pending(node, OWNER).await, 0);
}

#[tokio::test]
async fn approved_plan_fits_no_other_call_key_or_caller_and_no_call_twice() {
    let (node, main) = (&ruled().await, &MAIN.to_string());
    let old = node.key(KeySpec::Aes256).await.key_id;
    let (secret_id, [one, two]) =
        (json!({"role": role(main)}), [1, 2].map(|step| Plan::placeholder("key-", step)));
    let calls = [
        create(main, "a"),
        create(main, "b"),
        allow("a", &one),
        allow("b", &two),
        put_role(main),
        ("CreateSecretId", secret_id.clone()),
    ];
    let id = approved(node, &calls).await;
    let two = new_key(node, create(main, "b")).await;
    let one = new_key(node, create(main, "a")).await;
    let twin = new_key(node, create(main, "a")).await;
    for (caller, (rpc, body)) in [
        (OWNER, allow("a", &two)),
        (OWNER, allow("a", &old)),
        (OWNER, allow("a", &twin)),
        (OWNER, allow("eve", &one)),
        ("admin", allow("a", &one)),
    ] {
        assert_ne!(gated(node, caller, rpc, &body).await, id, "{body}");
    }
    node.ok(OWNER, "PutLoginRole", put_role(main).1).await;
    node.ok(OWNER, "CreateSecretId", secret_id.clone()).await;
    assert_ne!(gated(node, OWNER, "CreateSecretId", &secret_id).await, id);

    let mut grant = allow("a", &one).1;
    grant["idempotencyToken"] = json!(base64([7; 16]));
    for _ in ["call", "retry after a lost response"] {
        node.ok(OWNER, "GrantRoles", grant.clone()).await;
    }
    // Proposing it again renews no step.
    assert_ne!(propose(node, &calls).await, id);
    gated(node, OWNER, "CreateSecretId", &secret_id).await;
}

#[tokio::test]
async fn plan_does_not_undo_a_later_restriction() {
    let node = &ruled().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let statement =
        |effect, who| json!([{"Effect": effect, "Principal": who, "Action": "Decrypt"}]);
    let mut put = put_policy(&json!({"keyId": key}), statement("Allow", "a"));
    put["replace"] = json!(true);
    let id = approved(node, &[("PutPolicy", put.clone())]).await;
    let deny = put_policy(&json!({"keyId": key}), statement("Deny", "leaked"));
    node.ok("admin", "PutPolicy", deny).await;
    assert_ne!(gated(node, OWNER, "PutPolicy", &put).await, id);

    let now = shown(node, &propose(node, &[("PutPolicy", put)]).await, "now").await;
    assert!(now.starts_with(&format!("policy key/{key}: deny leaked")), "{now}");
}

#[tokio::test]
async fn access_for_a_login_role_does_not_go_to_a_namesake_instead() {
    let (node, main) = (&start().await, &MAIN.to_string());
    let key = node.key(KeySpec::Aes256).await.key_id;
    node.ok(OWNER, "CreateAccessKey", json!({"caller": "billing"})).await;
    enable(node, "").await;
    let (rpc, grant) = allow("billing", &key);
    let id = approved(node, &[put_role(main), (rpc, grant.clone())]).await;
    assert_ne!(gated(node, OWNER, rpc, &grant).await, id);
    node.ok(OWNER, "PutLoginRole", put_role(main).1).await;
    node.ok(OWNER, rpc, grant).await;
}

#[tokio::test]
async fn plan_of_one_instance_does_not_pass_another_instances_rule() {
    let node = &start().await;
    node.bind("tenant", &[MAIN, OTHER].map(|id| on_instance(Role::Admin, id)));
    enable(node, "main").await;
    with_approval(node, "PutApprovalRule", rule("other", &["fay", "gus"])).await;
    let [own, foreign] = [MAIN, OTHER].map(|id| put_role(&id.to_string()));
    let mut body = plan(&[own.clone(), foreign.clone()]);
    assert_eq!(node.reason("tenant", "ProposePlan", body.clone()).await, "PERMISSION_DENIED");
    body["instanceId"] = json!("main");
    let proposed = node.ok("tenant", "ProposePlan", body).await;
    let id = proposed["approval"]["approvalId"].as_str().unwrap();
    approve(node, id).await;
    assert_ne!(gated(node, "tenant", foreign.0, &foreign.1).await, id);
    node.ok("tenant", own.0, own.1).await;
}

#[tokio::test]
async fn plan_that_could_mean_something_else_is_refused_whole() {
    let (node, main) = (&ruled().await, &MAIN.to_string());
    for (second, words) in [
        (create(main, "a"), "call 2: an earlier call creates the same"),
        (create("main", "b"), "by id"),
        (allow("a", "alias/a"), "by id"),
        (allow("a", &Plan::placeholder("key-", 2)), "no call creates"),
        (("DeleteApprovalRule", json!({})), "voids all plans"),
        (("ListKeys", json!({})), "never needs approval"),
    ] {
        let body = plan(&[create(main, "a"), second]);
        node.fails(OWNER, "ProposePlan", body, "INVALID_FIELD", words).await;
    }
    let mut body = plan(&[create(main, "a")]);
    body["requester"] = json!("ci");
    node.fails(OWNER, "ProposePlan", body, "INVALID_FIELD", "another caller").await;
    assert_eq!(pending(node, OWNER).await, 0);
}

#[tokio::test]
async fn plan_does_not_undo_an_offboarding_by_its_own_requester() {
    let node = &ruled().await;
    let reinstate = json!({"who": {"caller": "leaver"}});
    let id = approved(node, &[("ReinstateCaller", reinstate.clone())]).await;
    node.ok(OWNER, "OffboardCaller", json!({"who": {"caller": "leaver"}, "unknown": true})).await;
    assert_ne!(gated(node, OWNER, "ReinstateCaller", &reinstate).await, id);
}

#[tokio::test]
async fn plan_does_not_undo_an_offboarding_by_another_name_of_the_person() {
    use twinkeep_core::credential::CredentialChange;

    let node = &ruled().await;
    let reinstate = json!({"who": {"caller": "cli.ann"}});
    let id = approved(node, &[("ReinstateCaller", reinstate.clone())]).await;
    let others = vec!["cli.ann".parse().unwrap()];
    let offboard = CredentialChange::Offboard("web.ann".parse().unwrap(), None, others);
    node.control.apply(Some(OWNER), offboard.into());
    assert_ne!(gated(node, OWNER, "ReinstateCaller", &reinstate).await, id);
}

#[tokio::test]
async fn plan_ends_when_an_access_point_or_its_part_is_redefined() {
    let node = &ruled().await;
    let policy = json!({"name": "p", "instanceId": "main", "permissions": [1], "resources": ["*"]});
    let network = json!({"name": "r", "sourceCidrs": ["::1"]});
    for (rpc, body, deletion, name) in [
        ("PutNetworkRule", json!({"networkRule": network}), "DeleteNetworkRule", "r"),
        ("PutAccessPointPolicy", json!({"policy": policy}), "DeleteAccessPointPolicy", "p"),
        (
            "PutAccessPoint",
            json!({"accessPoint": {"name": "shop", "policies": ["p"]}}),
            "DeleteAccessPoint",
            "shop",
        ),
    ] {
        let name = json!({"name": name});
        let id = approved(node, &[(deletion, name.clone())]).await;
        with_approval(node, rpc, body).await;
        assert_ne!(gated(node, OWNER, deletion, &name).await, id, "{rpc}");
    }
}

#[tokio::test]
async fn plan_ends_when_another_caller_changes_its_instance_network_or_setting() {
    let (node, buckets) = &crate::audit_buckets::start().await;
    for caller in [OWNER, "second"] {
        node.bind(caller, &ROLES.map(|role| Grant { role, scope: Scope::Cluster }));
    }
    let (main, key) = (MAIN.to_string(), node.key(KeySpec::Aes256).await.key_id);
    enable(node, "").await;
    let bucket = |name: &str| format!("file://{}/{name}", buckets.path().display());
    let endpoints =
        json!([{"zone": "a", "endpoint": "a.invalid"}, {"zone": "b", "endpoint": "b.invalid"}]);
    // Each row has the planned call, and then the other caller's.
    let rows = json!([
        [
            ["UpdateKeyDescription", {"keyId": key, "description": "a"}],
            ["UpdateKeyDescription", {"keyId": key, "description": "b"}],
        ],
        [
            ["SetInstanceGracePeriod", {"instanceId": main, "whenStale": {"graceS": 600}}],
            ["SetInstanceGracePeriod", {"instanceId": main, "whenStale": {"graceS": 60}}],
        ],
        [
            ["SetXksProxy", {"instanceId": main}],
            ["SetXksProxy", {"instanceId": main, "enabled": true}],
        ],
        [
            ["DisableAuditDelivery", {"instanceId": main}],
            ["EnableAuditDelivery", {"instanceId": main, "bucket": bucket("main")}],
        ],
        [
            ["DisableAuditDelivery", {"wholeCluster": true}],
            ["EnableAuditDelivery", {"wholeCluster": true, "bucket": bucket("all")}],
        ],
        [["SetAuditRetention", {"maxAgeS": 3600}], ["SetAuditRetention", {"maxAgeS": 86_400}]],
        [["DisableSnapshotSchedule", {}], ["SetSnapshotSchedule", {"bucket": bucket("backup")}]],
        [["SetRegion", {"region": "us"}], ["SetRegion", {"region": "eu"}]],
        [["DeleteVpc", {"vpc": "v"}], ["CreateVpc", {"vpc": "v", "cidrs": ["10.0.0.0/8"]}]],
        [["DeleteVpc", {"vpc": "v"}], ["UpdateVpc", {"vpc": "v", "addCidrs": ["fd00::/8"]}]],
        [
            ["DeleteVswitch", {"vswitch": "s"}],
            ["CreateVswitch", {"vswitch": "s", "vpc": "v", "zone": "a", "cidr": "10.0.0.0/24"}],
        ],
        [
            ["DeleteEndpointService", {"name": "s"}],
            ["CreateEndpointService", {"name": "s", "endpoints": endpoints}],
        ],
        [
            ["SetTimingProfile", {"profile": "wide-area"}],
            ["SetTimingProfile", {"profile": "wide-area"}],
        ],
        [["SetRateLimits", {"callerReadsPerS": 9}], ["SetRateLimits", {"callerReadsPerS": 0}]],
        [["RotateCa", {"step": "CA_STEP_CANCEL"}], ["RotateCa", {"step": "CA_STEP_START"}]],
    ]);
    let reject =
        async |id: &str| node.reason(OWNER, "RejectChange", json!({"approvalId": id})).await;
    let unrelated = approved(node, &[put_role(&OTHER.to_string())]).await;
    for row in rows.as_array().unwrap() {
        let [planned, (rpc, body)] =
            [&row[0], &row[1]].map(|call| (call[0].as_str().unwrap(), call[1].clone()));
        let id = approved(node, &[planned]).await;
        approve(node, &gated(node, "second", rpc, &body).await).await;
        node.ok("second", rpc, body).await;
        assert_eq!(reject(&id).await, "NOT_FOUND", "{row}");
    }
    assert_eq!(reject(&unrelated).await, "OK");
}
