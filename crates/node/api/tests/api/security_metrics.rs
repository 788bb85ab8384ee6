//! The gauges behind the security alerts, as the node's background jobs set them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use parking_lot::Mutex;
use serde_json::{Value, json};
use twinkeep_core::id::NodeId;
use twinkeep_core::security_event::SecurityEvent;
use twinkeep_outbound::AllowList;
use twinkeep_pipeline::metrics::{
    APPROVAL_WAITING_REQUESTS, CALLER_READ_SECRETS, SECURITY_EVENT_AGE_SECONDS,
};
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::KeySpec;

use crate::approval_rules::{APPROVERS, approve, enable, rule};
use crate::groups::{Company, roles};
use crate::node::Json;

/// Gauges by their name and label values.
#[derive(Default)]
struct Gauges(Mutex<BTreeMap<String, Arc<AtomicU64>>>);

impl Recorder for Gauges {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        let name = key.labels().fold(key.name().to_owned(), |name, label| name + label.value());
        Gauge::from_arc(self.0.lock().entry(name).or_default().clone())
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// Returns a gauge of jobs that have only just started, as after a restart.
async fn gauge(node: &Json, name: &str) -> f64 {
    let gauges = Gauges::default();
    let _recording = metrics::set_default_local_recorder(&gauges);
    let _jobs = twinkeep_jobs::background(&node.operations, NodeId::FIRST, &Default::default());
    let value = || gauges.0.lock().get(name).map(|bits| bits.load(Ordering::Relaxed));
    f64::from_bits(crate::time::until_value(value, Option::is_some).await.unwrap())
}

/// Returns the names of the events that a call records.
async fn events_of<T>(node: &Json, call: impl Future<Output = T>) -> String {
    // The test's node signs all commands with one time.
    node.control.write(|state| SecurityEvent::ALL.iter().for_each(|event| event.record(state, 0)));
    call.await;
    let has_time = |event: &&SecurityEvent| event.last_ms(&*node.control.view()).unwrap().is_some();
    SecurityEvent::ALL.iter().filter(has_time).map(|event| event.as_str()).collect()
}

/// Asserts that a call succeeds, and which event it is; `""` for none.
async fn is(node: &Json, event: &str, caller: &str, rpc: &str, body: Value) {
    assert_eq!(events_of(node, node.ok(caller, rpc, body.clone())).await, event, "{rpc} {body}");
}

#[tokio::test]
async fn new_admins_and_changed_issuers_are_events_and_their_repetitions_are_not() {
    let company = Company::start().await;
    let node = &company.node;
    let ann = json!({"who": {"caller": "ann"}});
    for (event, rpc, body) in [
        ("", "GrantRoles", roles("ann", "KEY_ADMIN", "")),
        ("instance-admin", "GrantRoles", roles("ann", "ADMIN", "main")),
        ("cluster-admin", "GrantRoles", roles("ann", "ADMIN", "")),
        ("", "GrantRoles", roles("ann", "ADMIN", "")),
        ("", "GrantRoles", roles("ann", "AUDITOR", "")),
        ("", "OffboardCaller", ann.clone()),
        ("cluster-admin", "ReinstateCaller", ann),
        ("", "RevokeRoles", roles("ann", "ADMIN", "")),
        ("cluster-admin", "GrantRoles", roles("group:sso:root", "ADMIN", "")),
        ("", "PutJwtIssuer", company.issuer("partner", "groups")),
        ("jwt-issuer", "PutJwtIssuer", company.issuer("partner", "teams")),
        ("jwt-issuer", "DeleteJwtIssuer", json!({"name": "partner"})),
    ] {
        is(node, event, "admin", rpc, body).await;
    }
    let member = company.member(&["root"]);
    is(node, "cluster-admin", &member, "GrantRoles", roles("bob", "ADMIN", "")).await;
}

#[tokio::test]
async fn only_the_end_of_a_delivery_or_backup_is_an_event() {
    let (node, root) = (Json::start().await, tempfile::tempdir().unwrap());
    node.outbound.set(AllowList { directories: vec![root.path().into()], ..Default::default() });
    node.operations.start_delivery(NodeId::FIRST).unwrap();
    let url = |name: &str| format!("file://{}/{name}", root.path().display());
    let audit = |name: &str| json!({"wholeCluster": true, "bucket": url(name)});
    for (event, rpc, body) in [
        ("", "EnableAuditDelivery", audit("a")),
        ("", "EnableAuditDelivery", audit("a")),
        ("audit-delivery", "EnableAuditDelivery", audit("b")),
        ("audit-delivery", "DisableAuditDelivery", json!({"wholeCluster": true})),
    ] {
        is(&node, event, "admin", rpc, body).await;
    }
    let backup =
        |name: &str, on: bool| json!({"bucket": url(name), "continuous": on, "replace": true});
    for (event, rpc, body) in [
        ("", "DisableSnapshotSchedule", json!({})),
        ("", "SetSnapshotSchedule", backup("c", false)),
        ("", "SetSnapshotSchedule", backup("c", true)),
        ("backup", "SetSnapshotSchedule", backup("c", false)),
        ("backup", "SetSnapshotSchedule", backup("d", false)),
        ("backup", "DisableSnapshotSchedule", json!({})),
    ] {
        is(&node, event, "operator", rpc, body).await;
    }
}

#[tokio::test]
async fn scheduled_destructions_are_events_unless_refused_or_repeated() {
    let node = Json::start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let on_key = |mut body: Value| {
        body["keyId"] = json!(key);
        body
    };
    let version = json!({"keyVersion": 1, "ignoreUse": true, "includeEarlier": true});
    let mut destruction = version.clone();
    destruction["pendingWindowDays"] = json!(7);
    let rule = |days: u32| json!({"rule": {"afterDays": 90, "destructionWindowDays": days}});
    let (schedule, deletion) = ("ScheduleKeyDeletion", json!({"pendingWindowDays": 7}));
    for (event, rpc, body) in [
        ("", "RotateKey", json!({})),
        ("", "DisableKeyVersion", version),
        ("key-deletion", "ScheduleKeyVersionDestruction", destruction.clone()),
        ("", "ScheduleKeyVersionDestruction", destruction),
        ("", "SetKeyRetirementRule", rule(0)),
        ("key-deletion", "SetKeyRetirementRule", rule(7)),
        ("", "SetKeyRetirementRule", rule(7)),
        ("key-deletion", schedule, deletion.clone()),
        ("", "CancelKeyDeletion", json!({})),
        ("", "SetDeletionProtection", json!({"enabled": true})),
    ] {
        is(&node, event, "key-admin", rpc, on_key(body)).await;
    }
    let refused = async {
        assert_ne!(node.reason("key-admin", schedule, on_key(deletion)).await, "OK");
    };
    assert_eq!(events_of(&node, refused).await, "");
    let release = json!({"instanceId": "other", "pendingWindowDays": 7});
    is(&node, "key-deletion", "admin", "ReleaseInstance", release).await;
}

#[tokio::test]
async fn previous_cluster_version_stores_no_event() {
    let node = Json::start().await;
    node.control.store_as_version(26);
    is(&node, "", "admin", "GrantRoles", roles("ann", "ADMIN", "")).await;
}

#[tokio::test]
async fn gauges_show_an_event_from_before_the_start_and_only_unsigned_requests() {
    let node = Json::start().await;
    let age = format!("{SECURITY_EVENT_AGE_SECONDS}approval-rule");
    assert_eq!(gauge(&node, &age).await, f64::INFINITY);
    enable(&node, "main").await;
    node.clock.advance(Duration::from_secs(90));
    assert_eq!(gauge(&node, &age).await, 90.0);

    let mut changed = rule("main", &APPROVERS);
    for event in ["", "approval-rule"] {
        let refused = node.call("admin", "PutApprovalRule", changed.clone()).await.to_string();
        assert_eq!(gauge(&node, APPROVAL_WAITING_REQUESTS).await, 1.0, "{refused}");
        approve(&node, &refused[refused.find("apr-").unwrap()..][..36]).await;
        assert_eq!(gauge(&node, APPROVAL_WAITING_REQUESTS).await, 0.0);
        is(&node, event, "admin", "PutApprovalRule", changed.clone()).await;
        changed["lifetimeS"] = json!(3600);
    }
}

#[tokio::test]
async fn gauge_counts_the_different_secrets_that_one_caller_has_read() {
    let node = Company::start().await.node;
    node.template("app", "main", "secret-reader", &[]).await;
    for caller in ["owner", "owner", "app", "auditor"] {
        for instance in ["main", "other"] {
            let secret = json!({"instanceId": instance, "name": "db"});
            node.call(caller, "GetSecretValue", secret).await;
        }
    }
    assert_eq!(gauge(&node, CALLER_READ_SECRETS).await, 2.0);
    node.clock.stop();
    node.clock.advance(Duration::from_mins(11));
    assert_eq!(gauge(&node, CALLER_READ_SECRETS).await, 0.0);
}

#[tokio::test]
async fn reinstating_the_subject_of_an_admin_is_an_event() {
    let company = Company::start().await;
    let subject = json!({"who": {"issuer": "sso", "subject": "ann"}});
    for (event, rpc, body) in [
        ("cluster-admin", "GrantRoles", roles("sso.ann", "ADMIN", "")),
        ("", "OffboardCaller", subject.clone()),
        ("cluster-admin", "ReinstateCaller", subject),
    ] {
        is(&company.node, event, "admin", rpc, body).await;
    }
}
