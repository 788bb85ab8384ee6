//! Limits on cost: where scans run, what they are charged, and writes under overload.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use futures::future::{LocalBoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use http::Request;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::sleep;
use twinkeep_core::access::Role;
use twinkeep_core::id::{KeyId, KeyVersionNumber};
use twinkeep_core::record::{KeyRecord, KeyVersionRecord, Record as _};
use twinkeep_pipeline::limits::{
    CALLER_SCANS_MAX, OVERDUE_WRITES_MAX, TENANT_SCANS_MAX, WRITE_OVERDUE_AFTER,
};
use twinkeep_pipeline::ports::ScanThreads;
use twinkeep_proto::v1;

use crate::front_ends::Site;
use crate::node::{Json, MAIN, OTHER, TestNode, base64, on_instance, reason_of, rows_read_here};
use crate::page_tokens::{copy, create};
use crate::time::{freeze_clock, until};
use crate::vault::Vault;

const COPIES: u32 = 200;

/// `bob`, who manages the keys of `main`, as a client of every front end. `cy` is in the same
/// tenant, and `eve` in another.
struct Clients {
    site: Site,
    vault: Vault,
    key: KeyId,
}

impl Clients {
    async fn start(scan_threads: Option<ScanThreads>) -> Self {
        let node = Json::of(TestNode::with_scan_threads(scan_threads).await);
        for (caller, instance) in [("bob", "main"), ("cy", "main"), ("eve", "other")] {
            let grant = |role| json!({"role": role, "instanceId": instance});
            let grants = ["ROLE_KEY_ADMIN", "ROLE_KEY_USER"].map(grant);
            node.ok("admin", "GrantRoles", json!({"caller": caller, "grants": grants})).await;
        }
        node.template("owner", "main", "secret-admin", &[]).await;
        let key = create(&node, "z", "no").await;
        let vault = Vault::sign_in(&node, "bob").await;
        Self { site: Site::of(node, "bob").await, vault, key }
    }

    async fn aws(&self, action: &str, body: Value) -> Value {
        let request = Request::post("/").header("x-amz-target", format!("TrentService.{action}"));
        self.site.send_sigv4(request, "us-east-1/kms", &body).await
    }

    /// Returns a list through each front end, which yields the number of its entries.
    fn lists(&self) -> [(&'static str, LocalBoxFuture<'_, usize>); 5] {
        let node = &self.site.node;
        let len = |all: &Value| all.as_array().unwrap_or_else(|| panic!("no list")).len();
        let grpc = async {
            let page = node.keys("bob").list_keys(v1::ListKeysRequest::default()).await;
            page.unwrap().into_inner().keys.len()
        };
        let json = async move { len(&node.ok("bob", "ListKeys", json!({})).await["keys"]) };
        let vault = async move {
            len(&self.vault.send("LIST", "transit/keys", json!({})).await.1["data"]["keys"])
        };
        let aws = async move { len(&self.aws("ListKeys", json!({})).await["Keys"]) };
        let alibaba = async move {
            len(&self.site.openapi("ListKeys", &[("PageSize", "100")]).await["Keys"]["Key"])
        };
        [
            ("gRPC", grpc.boxed_local()),
            ("JSON", json.boxed_local()),
            ("Vault", vault.boxed_local()),
            ("AWS", aws.boxed_local()),
            ("Alibaba", alibaba.boxed_local()),
        ]
    }

    /// Gives the key this many versions.
    fn add_versions(&self, count: u32) {
        self.site.node.control.write(|state| {
            let first = (self.key, KeyVersionNumber::FIRST);
            let first = KeyVersionRecord::load(state, &first).unwrap().unwrap();
            let mut key = KeyRecord::load(state, &self.key).unwrap().unwrap();
            for number in 2..=count {
                key.primary = KeyVersionNumber::new(number).unwrap();
                KeyVersionRecord { number: key.primary, ..first.clone() }.store(state);
            }
            key.store(state);
        });
    }
}

/// Returns a scan thread whose work is free.
fn free_thread() -> Option<ScanThreads> {
    Some(ScanThreads::start(1, || (), || Duration::ZERO).unwrap())
}

/// Returns a scan thread on which each step takes an hour of processor time.
fn costly_thread() -> Option<ScanThreads> {
    static HOURS: AtomicU64 = AtomicU64::new(0);
    let cpu_time = || Duration::from_hours(HOURS.fetch_add(1, Ordering::Relaxed));
    Some(ScanThreads::start(1, || (), cpu_time).unwrap())
}

/// One tenant's lists once raised another's median Encrypt from 7 to 333 ms.
#[tokio::test]
async fn no_front_end_reads_a_list_on_the_thread_that_serves_callers() {
    for (threads, is_in_place) in [(free_thread(), false), (None, true)] {
        let clients = Clients::start(threads).await;
        copy(&clients.site.node, (clients.key, "z"), 1..COPIES);
        for (front_end, list) in clients.lists() {
            let before = rows_read_here();
            assert!(list.await >= 100, "{front_end}");
            let rows = rows_read_here() - before;
            assert_eq!(rows >= 100, is_in_place, "{front_end} read {rows} rows in place");
        }
    }
}

#[tokio::test]
async fn keys_are_used_while_lists_wait_and_a_list_that_cannot_start_names_its_limit() {
    let clients = Clients::start(free_thread()).await;
    let node = &clients.site.node;
    let key = node.key_in(OTHER, v1::KeySpec::Aes256, v1::KeyUsage::Unspecified).await.key_id;
    let (release, held) = mpsc::channel::<()>();
    node.control.before_scan(move || held.recv().unwrap_or_default());
    let list = || node.ok("cy", "ListKeys", json!({}));
    let mut running = Box::pin(join_all((0..CALLER_SCANS_MAX).map(|_| list())));
    assert!(futures::poll!(&mut running).is_pending());

    let lists = join_all(clients.lists().map(|(_, list)| list));
    let meanwhile = async {
        node.ok("eve", "Encrypt", json!({"keyId": key, "plaintext": base64("x")})).await;
        node.ok("cy", "DescribeKey", json!({"keyId": clients.key.to_string()})).await;
        let refused =
            node.call_within(Duration::from_millis(50), "cy", "ListKeys", json!({})).await;
        assert_eq!(refused["reason"], "THROTTLED", "{refused}");
        assert!(refused["message"].as_str().unwrap().contains("at most 4"), "{refused}");
        drop(release);
    };
    tokio::join!(lists, running, meanwhile);
    list().await;
}

#[tokio::test]
async fn tenant_builds_no_more_pages_for_having_more_callers() {
    let clients = Clients::start(free_thread()).await;
    let node = &clients.site.node;
    let callers = Vec::from_iter((0..TENANT_SCANS_MAX).map(|number| format!("app-{number}")));
    for caller in &callers {
        let grants = [json!({"role": "ROLE_KEY_ADMIN", "instanceId": "main"})];
        node.ok("admin", "GrantRoles", json!({"caller": caller, "grants": grants})).await;
    }
    let (release, held) = mpsc::channel::<()>();
    node.control.before_scan(move || held.recv().unwrap_or_default());
    let list = |caller| node.ok(caller, "ListKeys", json!({}));
    let mut running = Box::pin(join_all(callers.iter().map(|caller| list(caller.as_str()))));
    assert!(futures::poll!(&mut running).is_pending());

    let refused = node.call_within(Duration::from_millis(50), "cy", "ListKeys", json!({})).await;
    assert_eq!(refused["reason"], "THROTTLED", "{refused}");
    drop(release);
    tokio::join!(running, list("eve"));
}

#[tokio::test]
async fn page_of_keys_with_long_tags_ends_at_the_byte_limit() {
    let clients = Clients::start(None).await;
    let node = &clients.site.node;
    let tag = |number| json!({"key": format!("{number:0128}"), "value": "v".repeat(256)});
    let tags = Vec::from_iter((0..40).map(tag));
    node.ok("bob", "TagKey", json!({"keyId": clients.key.to_string(), "tags": tags})).await;
    copy(node, (clients.key, "z"), 1..COPIES);
    let page = node.ok("bob", "ListKeys", json!({"pageSize": 1000})).await;
    assert_eq!(page["keys"].as_array().unwrap().len(), 68);
    assert_ne!(page["nextPageToken"], "");
}

#[tokio::test]
async fn list_that_waits_while_its_callers_role_is_revoked_fails() {
    for (rpc, role) in [("ListKeys", Role::KeyAdmin), ("ListSecrets", Role::Admin)] {
        let clients = Clients::start(free_thread()).await;
        let node = &clients.site.node;
        node.bind("ann", &[on_instance(role, crate::node::MAIN), on_instance(role, OTHER)]);
        let ((release, held), (begun, has_begun)) = (mpsc::channel::<()>(), oneshot::channel());
        node.control.before_scan(move || {
            begun.send(()).unwrap();
            held.recv().unwrap_or_default();
        });
        let revoke = async {
            has_begun.await.unwrap();
            node.bind("ann", &[on_instance(role, OTHER)]);
            drop(release);
        };
        let list = node.reason("ann", rpc, json!({"instanceId": "main"}));
        assert_eq!(tokio::join!(list, revoke).0, "CONCURRENT_CHANGE", "{rpc}");
    }
}

#[tokio::test]
async fn reports_searches_and_long_descriptions_are_scans() {
    let clients = Clients::start(free_thread()).await;
    let (node, key_id) = (&clients.site.node, clients.key.to_string());
    clients.add_versions(COPIES);
    for (caller, rpc, body) in [
        ("admin", "ListResourceAccess", json!({"keyId": key_id})),
        ("admin", "ListRoleBindings", json!({})),
        ("bob", "DescribeKey", json!({"keyId": key_id})),
    ] {
        let elsewhere = || node.control.rows_read() - rows_read_here();
        // Makes the cached record of the key outdated.
        node.bind("other", &[on_instance(Role::KeyUser, MAIN)]);
        let before = elsewhere();
        node.ok(caller, rpc, body).await;
        assert!(elsewhere() > before, "{rpc}");
    }
    let request = v1::SearchAuditRequest { operation: "TagKey".to_owned(), ..Default::default() };
    let found = node.audits("auditor").search_audit(request).await.unwrap().into_inner();
    let found: Vec<_> = found.try_collect().await.unwrap();
    assert_eq!(found.iter().map(|response| response.records.len()).sum::<usize>(), 1);
}

#[tokio::test]
async fn costly_list_delays_its_tenants_lists_through_every_front_end_and_no_others() {
    let clients = Clients::start(costly_thread()).await;
    let node = &clients.site.node;
    node.clock.stop();
    let list = |caller| node.ok(caller, "ListKeys", json!({}));
    list("cy").await;

    // No timer fires from here on, so a call that completes was not delayed.
    let hold = freeze_clock();
    let mut lists = FuturesUnordered::from_iter(
        clients.lists().map(|(front_end, list)| list.map(move |_| front_end)),
    );
    let others = async {
        list("eve").await;
        let describe = json!({"keyId": clients.key.to_string()});
        for _ in 0..20 {
            node.ok("bob", "DescribeKey", describe.clone()).await;
            node.ok("admin", "ListRoleBindings", json!({})).await;
        }
    };
    tokio::select! {
        front_end = lists.next() => panic!("{front_end:?} was not delayed"),
        () = others => {}
    }
    tokio::time::resume();
    drop(hold);
    node.ok("admin", "SetRateLimits", json!({"callerReadsPerS": 0, "instanceReadsPerS": 0})).await;
    assert_eq!(lists.count().await, 5, "a delayed list is not refused");
}

#[tokio::test(start_paused = true)]
async fn writes_are_refused_early_while_many_of_their_instance_are_overdue() {
    let clients = Clients::start(None).await;
    let (node, key_id) = (&clients.site.node, clients.key.to_string());
    let create = |caller| node.call(caller, "CreateKey", json!({"spec": "KEY_SPEC_AES_256"}));
    // This caller's default instance is the overloaded one.
    for instance in ["main", "other"] {
        let grant = json!({"role": "ROLE_KEY_ADMIN", "instanceId": instance});
        node.ok("admin", "GrantRoles", json!({"caller": "dan", "grants": [grant]})).await;
    }
    let elsewhere = json!({"spec": "KEY_SPEC_AES_256", "instanceId": "other"});
    let proposals = || node.control.proposals.load(Ordering::Relaxed);
    let before = proposals();
    node.control.is_stalled.store(true, Ordering::Relaxed);
    let overdue = join_all((0..=OVERDUE_WRITES_MAX).map(|_| create("cy")));
    let meanwhile = async {
        until(|| proposals() > before + OVERDUE_WRITES_MAX as u64).await;
        sleep(WRITE_OVERDUE_AFTER).await;
        let queued = proposals();
        let request = v1::RotateKeyRequest { key_id: key_id.clone(), ..Default::default() };
        assert_eq!(reason_of(&node.keys("bob").rotate_key(request).await), "RATE_LIMITED");
        node.fails("bob", "RotateKey", json!({"keyId": key_id}), "RATE_LIMITED", "128 writes")
            .await;
        assert_eq!(clients.aws("CreateKey", json!({})).await["__type"], "ThrottlingException");
        let alibaba = clients.site.openapi("CreateKeyVersion", &[("KeyId", &key_id)]).await;
        assert_eq!(alibaba["Code"], "Rejected.Throttling");
        assert_eq!(clients.vault.send("POST", "transit/keys/new", json!({})).await.0, 429);
        assert_eq!(proposals(), queued);

        node.ok("bob", "Encrypt", json!({"keyId": key_id, "plaintext": base64("x")})).await;
        let disable = node.ok("bob", "DisableKey", json!({"keyId": key_id}));
        let resume = async {
            until(|| proposals() == queued + 2).await;
            node.control.is_stalled.store(false, Ordering::Relaxed);
        };
        tokio::join!(node.call("dan", "CreateKey", elsewhere), disable, resume).0
    };
    let (overdue, other) = tokio::join!(overdue, meanwhile);
    for response in overdue.iter().chain([&other, &create("bob").await]) {
        assert!(response["key"].is_object(), "{response}");
    }
}

#[tokio::test]
async fn aws_and_alibaba_describe_a_key_without_reading_its_versions() {
    let clients = Clients::start(None).await;
    let (site, key_id) = (&clients.site, clients.key.to_string());
    clients.add_versions(COPIES);
    site.node.bind("other", &[on_instance(Role::KeyUser, MAIN)]);
    let before = rows_read_here();
    let described = clients.aws("DescribeKey", json!({"KeyId": "alias/z"})).await;
    let key = json!({"KeyId": described["KeyMetadata"]["KeyId"], "Limit": 1000});
    assert!(site.openapi("DescribeKey", &[("KeyId", &key_id)]).await["KeyMetadata"].is_object());
    assert!(rows_read_here() - before < u64::from(COPIES));

    let rotations = clients.aws("ListKeyRotations", key).await;
    assert_eq!(rotations["Rotations"].as_array().unwrap().len(), COPIES as usize - 1);
    assert_eq!(site.openapi("ListKeyVersions", &[("KeyId", &key_id)]).await["TotalCount"], COPIES);
}
