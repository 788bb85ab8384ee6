//! The RPCs of a root key ceremony, and the re-wrap after its switch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use serde_json::{Value, json};
use twinkeep_audit::call::{PrincipalKind, Resource};
use twinkeep_core::audit::Destination;
use twinkeep_core::id::{DestinationId, Epoch, InstanceId, KeyId, NodeId};
use twinkeep_core::lifecycle::Fingerprint;
use twinkeep_core::outcome::{Outcome, Refusal};
use twinkeep_core::record::{
    ClusterRecord, InstanceRecord, KeyVersionRecord, Operator, Record as _, RecordKind,
    SealedRecord,
};
use twinkeep_core::root::{Cursor, Group, Progress, RootOrder, RootState, Wrapped};
use twinkeep_core::state::Write as _;
use twinkeep_envelope::SecretBytes;
use twinkeep_orders::{RootOrderFile, handout, root_order};
use twinkeep_pipeline::ports::{ControlPlane as _, KeyCustody as _};
use twinkeep_proto::v1::KeySpec;
use twinkeep_state::command::Command;

use crate::node::{FORGED, Json, MAIN, OPERATORS, TestCustody, base64, caller};
use crate::time::until_value;

const STATE: &str = "CEREMONY_STATE";
const NOT_YOURS: &str = "CEREMONY_NOT_YOURS";

fn person(name: &str, n: u8) -> Operator {
    Operator { name: caller(name), recipient: format!("age1{n:058}"), signing_key: [n; 32] }
}

fn change_cluster(node: &Json, change: impl FnOnce(&mut ClusterRecord)) {
    node.control.write(|state| {
        let mut cluster = ClusterRecord::load(&*state, &()).unwrap().unwrap();
        change(&mut cluster);
        cluster.store(state);
    });
}

/// Starts a node whose operators have keys that an order file can hold.
async fn start() -> Json {
    let node = Json::start().await;
    let operators = OPERATORS.iter().zip(1..).map(|(name, n)| person(name, n)).collect();
    change_cluster(&node, |cluster| cluster.operators = operators);
    node
}

fn signed(names: &[&str]) -> Value {
    names.iter().map(|name| json!({"operator": name, "signature": base64([0; 64])})).collect()
}

fn stage_request(order: &RootOrder, restage: bool) -> Value {
    let order = RootOrderFile::new(order.clone()).unwrap().to_text();
    json!({"order": order, "approvals": signed(&["ann", "bob"]), "restage": restage})
}

async fn describe(node: &Json) -> Value {
    node.ok("auditor", "DescribeRoot", json!({})).await
}

fn last_details(node: &Json, operation: &str) -> String {
    let mut calls = node.recorded();
    calls.retain(|call| call.operation.as_str() == operation);
    let named = |resource: &Resource| match resource {
        Resource::Named { kind, name } => format!("{kind}/{name}"),
        other => format!("{other:?}"),
    };
    calls.last().unwrap().resources.listed().iter().map(named).collect::<Vec<_>>().join(" ")
}

fn progress(node: &Json) -> Option<Progress> {
    RootState::current(&*node.control.view()).unwrap().rewrap
}

fn outdated(node: &Json) -> Vec<Wrapped> {
    let epoch = node.control.epoch().unwrap();
    Wrapped::outdated(&*node.control.view(), epoch, &Cursor::default(), 10_000).unwrap().0
}

pub(crate) fn run_scheduler(node: &Json) {
    tokio::spawn(twinkeep_jobs::background(&node.operations, NodeId::FIRST, &Default::default()));
}

async fn until_progress(node: &Json, expected: Option<Progress>) {
    until_value(|| progress(node), |progress| *progress == expected).await;
}

/// Stores records under the first epoch, without keys that they belong to.
fn store_records(node: &Json, count: u32, bytes: usize) {
    let secret = SecretBytes::copy_of(&vec![7; bytes]);
    node.control.write(|state| {
        for n in 0..count {
            let key = [n.to_be_bytes().as_slice(), &bytes.to_be_bytes()].concat();
            let id = (RecordKind::KeyMaterial, MAIN, key);
            node.custody.seal_in(1, id, &secret).unwrap().store(state);
        }
    });
}

/// Stores a fingerprint, an instance's backend credential and a bucket's, under the first epoch.
fn store_fingerprint_and_credentials(node: &Json) {
    let seal = |id, byte| node.custody.seal_in(1, id, &SecretBytes::copy_of(&[byte; 32])).unwrap();
    let key = KeyId::from_bytes([9; 16]);
    let place = KeyVersionRecord::material_key(&key, Fingerprint::version());
    let sealed = seal((RecordKind::KeyMaterial, MAIN, place), 1);
    let credential = InstanceRecord::CREDENTIAL_KEY.to_vec();
    node.control.write(|state| {
        Fingerprint { key, sealed }.store(state);
        seal((RecordKind::BackendCredential, MAIN, credential), 2).store(state);
        seal(Destination::secret_id(DestinationId::from_bytes([3; 16])), 3).store(state);
    });
}

/// Decrypts every record that a rotation re-wraps.
fn plaintexts(node: &Json) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let (view, unused) = (node.control.view(), Epoch::new(99).unwrap());
    let (rows, _) = Wrapped::outdated(&*view, unused, &Cursor::default(), 10_000).unwrap();
    let open = |row: &Wrapped| {
        let plaintext = node.custody.open_material(&*view, row.sealed()).unwrap();
        (row.sealed().own_row(), plaintext.danger_expose().to_vec())
    };
    rows.iter().map(open).collect()
}

fn create_key_under(custody: &TestCustody, epoch: u32, id: u8) -> Command {
    let Command::CreateKey(mut new) = twinkeep_testkit::records::create_key(id) else {
        unreachable!()
    };
    let place = (RecordKind::KeyMaterial, MAIN, new.sealed.record_key.clone());
    new.sealed = custody.seal_in(epoch, place, &SecretBytes::copy_of(&[id; 32])).unwrap();
    Command::CreateKey(new)
}

#[tokio::test]
async fn ceremony_changes_the_operators_and_each_step_can_be_repeated() {
    let node = start().await;
    let members = vec![person("ann", 1), person("bob", 2), person("dee", 4)];
    let operators = Group { threshold: 2, members };
    let order =
        RootOrder { holders: Some(operators.clone()), operators, ..node.cluster.root_order() };
    let key =
        node.ok("operator", "StageRoot", stage_request(&order, false)).await["rootKey"].take();
    let details = last_details(&node, "StageRoot");
    for part in
        ["operator/ann operator/bob", "order/1 add-operator/dee remove-operator/cho", "root-key/2-"]
    {
        assert!(details.contains(part), "{part}: {details}");
    }
    let applied = node.control.applied();
    assert_eq!(node.ok("admin", "StageRoot", stage_request(&order, false)).await["rootKey"], key);
    assert_eq!(node.control.applied(), applied);

    let staged = describe(&node).await["staged"].take();
    assert_eq!(RootOrderFile::parse(staged["order"].as_str().unwrap()).unwrap().order(), &order);
    assert_eq!(handout::parse(staged["handout"].as_str().unwrap()).unwrap().order, order);

    let switch =
        |names: &[&str]| json!({"commandKey": key["commandKey"], "confirmations": signed(names)});
    node.fails("operator", "SwitchRoot", switch(&["dee"]), STATE, "1 more share holders").await;
    for _ in 0..2 {
        assert_eq!(
            node.ok("operator", "SwitchRoot", switch(&["ann", "dee"])).await["rootKey"],
            key
        );
    }
    assert_eq!(node.control.barriers.load(Ordering::Relaxed), 2);

    let root = describe(&node).await;
    assert_eq!((&root["rootKey"], &root["operators"][2]["name"]), (&key, &json!("dee")));
    assert!(root["staged"].is_null() && root["rewrap"].is_object(), "{root}");
    assert_eq!(root["rotations"][0]["orderSha256"], base64(root_order::digest(&order)));
    assert_eq!(root["rotations"][0]["confirmedBy"], json!(["ann", "dee"]));
    node.fails("operator", "StageRoot", stage_request(&order, false), STATE, "new order").await;
}

#[tokio::test]
async fn lost_key_has_no_handout_and_only_the_starter_restages_it() {
    let node = start().await;
    let order = node.cluster.root_order();
    let lost =
        node.ok("operator", "StageRoot", stage_request(&order, false)).await["rootKey"].take();
    *node.cluster.staged.lock() = None;
    assert_eq!(describe(&node).await["staged"]["handout"].as_str().unwrap_or(""), "");
    let switch =
        json!({"commandKey": lost["commandKey"], "confirmations": signed(&["ann", "bob"])});
    node.fails("operator", "SwitchRoot", switch.clone(), "ROOT_KEY_NOT_HELD", "--restage").await;

    let other = RootOrder { number: 2, ..order.clone() };
    node.fails("operator", "StageRoot", stage_request(&other, true), STATE, "in progress").await;
    node.fails("admin", "StageRoot", stage_request(&order, true), NOT_YOURS, "who staged").await;
    assert_ne!(
        node.ok("operator", "StageRoot", stage_request(&order, true)).await["rootKey"],
        lost
    );
    node.fails("operator", "SwitchRoot", switch, STATE, "not staged").await;
}

#[tokio::test]
async fn starter_with_its_own_key_or_an_approver_cancels() {
    let node = start().await;
    let token = node.ok("admin", "CreateToken", json!({"caller": "operator"})).await;
    let same_name = format!("Bearer {}", token["token"].as_str().unwrap());
    let first = node.cluster.root_order();
    node.ok("operator", "StageRoot", stage_request(&first, false)).await;
    for other in ["admin", same_name.as_str()] {
        node.fails(other, "CancelRoot", json!({"number": 1}), NOT_YOURS, "--cancel").await;
    }
    node.ok("operator", "CancelRoot", json!({"number": 1})).await;
    node.fails("operator", "StageRoot", stage_request(&first, false), STATE, "already used").await;

    node.ok("operator", "StageRoot", stage_request(&node.cluster.root_order(), false)).await;
    let cancel = |name: &str, signature: [u8; 64]| {
        json!({
            "number": 2, "approval": {"operator": name, "signature": base64(signature)},
        })
    };
    assert_eq!(node.reason("admin", "CancelRoot", cancel("cho", [0; 64])).await, NOT_YOURS);
    assert_eq!(node.reason("admin", "CancelRoot", cancel("ann", FORGED)).await, NOT_YOURS);
    node.ok("admin", "CancelRoot", cancel("ann", [0; 64])).await;
    assert!(describe(&node).await["staged"].is_null());
}

#[tokio::test]
async fn invalid_requests_change_nothing() {
    let node = start().await;
    let applied = node.control.applied();
    let invalid = "INVALID_FIELD";
    node.fails("admin", "StageRoot", json!({"order": "a = 1"}), invalid, "root.order").await;
    node.fails("admin", "SwitchRoot", json!({"commandKey": "AA=="}), invalid, "command_key").await;
    let many = json!({"commandKey": base64([0; 32]), "confirmations": signed(&["ann"; 33])});
    assert!(
        node.call("admin", "SwitchRoot", many).await["message"]
            .to_string()
            .contains("confirmations")
    );

    assert_eq!(describe(&node).await["rootKey"]["label"], "1-01010101");
    assert_eq!(node.control.applied(), applied);
}

#[tokio::test(start_paused = true)]
async fn rewrap_leaves_no_outdated_record() {
    let node = start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let encrypted =
        node.ok("key-user", "Encrypt", json!({"keyId": key, "plaintext": "eA=="})).await;
    node.ok("admin", "CreateAccessKey", json!({"caller": "eve"})).await;
    node.ok("key-admin", "BeginImport", json!({"instanceId": "main", "rsa2048": true})).await;
    // Several pages, one of which exceeds the size of a command.
    store_records(&node, 300, 32);
    store_records(&node, 80, 8192);
    store_fingerprint_and_credentials(&node);
    node.cluster.rotate_root();
    node.ok("key-admin", "RotateKey", json!({"keyId": key})).await;
    let before = outdated(&node);
    assert!(before.iter().any(|row| matches!(row, Wrapped::Import(_))));
    assert!(before.iter().any(|row| matches!(row, Wrapped::Fingerprint(_))));
    let is_credential = |row: &&Wrapped| row.sealed().kind == RecordKind::BackendCredential;
    assert_eq!(before.iter().filter(is_credential).count(), 2);
    let deleted = before.iter().find(|row| row.sealed().record_key.len() == 12).unwrap();
    let deleted = deleted.sealed().own_row();
    let mut expected = plaintexts(&node);
    expected.remove(&deleted).unwrap();

    // A key is created before each of the leader's first proposals, also by a node that lags.
    let (custody, proposals, created) = (Arc::clone(&node.custody), AtomicU8::new(1), 4);
    node.control.before_each(
        created,
        Box::new(move |control| {
            let number = proposals.fetch_add(1, Ordering::Relaxed);
            let create = |epoch| {
                control.apply(Some("key-admin"), create_key_under(&custody, epoch, number)).outcome
            };
            assert_eq!(create(1), Outcome::Refused(Refusal::EpochChanged));
            assert!(matches!(create(2), Outcome::Applied(_)));
            // Deleted after the leader has read it: the first proposal only carries the count.
            if number == 2 {
                control.write(|state| state.delete(SealedRecord::TABLE, &deleted));
            }
        }),
    );
    run_scheduler(&node);
    until_progress(&node, None).await;

    assert_eq!(outdated(&node).len(), 0);
    let after = plaintexts(&node);
    assert_eq!(after.len(), expected.len() + created);
    for (row, plaintext) in &expected {
        assert!(after.get(row) == Some(plaintext), "row {row:02x?} is lost or changed");
    }
    let decrypted =
        node.ok("key-user", "Decrypt", json!({"ciphertext": encrypted["ciphertext"]})).await;
    assert_eq!(decrypted["plaintext"], "eA==");
    let retired = node.recorded().into_iter().find(|call| call.operation.as_str() == "RetireRoot");
    let retired = retired.map(|call| (call.principal.kind, call.instance));
    assert_eq!(retired, Some((PrincipalKind::Cluster, InstanceId::CLUSTER)));
}

#[tokio::test(start_paused = true)]
async fn damaged_record_blocks_retirement_but_not_the_other_records() {
    let node = start().await;
    store_records(&node, 5, 32);
    node.cluster.rotate_root();
    // Its ciphertext is bound to another location.
    let moved = SealedRecord { record_key: vec![0], ..outdated(&node)[0].sealed().clone() };
    node.control.write(|state| moved.store(state));
    run_scheduler(&node);
    until_progress(&node, Some(Progress { done: 5, left: Some(1) })).await;
    assert_eq!(outdated(&node), [Wrapped::Record(moved)]);
    assert!(node.recorded().iter().all(|call| call.operation.as_str() != "RetireRoot"));
}

#[tokio::test(start_paused = true)]
async fn second_switch_voids_the_scan_that_would_have_permitted_retirement() {
    let node = start().await;
    node.cluster.rotate_root();
    node.key(KeySpec::Aes256).await;
    assert_eq!(outdated(&node).len(), 0);
    // The next proposal is the retirement. The key is outdated when it arrives.
    let cluster = Arc::clone(&node.cluster);
    node.control.before_next(move |_| cluster.rotate_root());
    run_scheduler(&node);
    until_progress(&node, None).await;
    assert_eq!((node.control.epoch().unwrap().get(), outdated(&node).len()), (3, 0));
}
