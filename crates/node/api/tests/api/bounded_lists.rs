//! A list reads few rows beside destroyed keys, other callers' tokens and full subfolders.

use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::credential::{Credential, CredentialId};
use twinkeep_core::id::{KeyId, TokenId};
use twinkeep_core::lifecycle::live_keys_of;
use twinkeep_core::record::{KeyRecord, KeyVersionRecord, Record as _};
use twinkeep_core::secret::{JournalEntry, Secret};
use twinkeep_core::state::{Table, Write as _};
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::KeyState;
use twinkeep_testkit::tier::sized;

use crate::lifecycle::key_in_state;
use crate::node::{Json, MAIN, on_instance};
use crate::page_tokens::{copy, create, hide_tagged, start};
use crate::vault::Vault;

/// Most rows that each of these lists may read.
const FEW: u64 = 100;

fn many() -> u64 {
    sized(300, 100_000)
}

/// Starts a node that stores records as cluster version 21 did, without the indexes of these lists.
async fn start_old() -> Json {
    let node = start().await;
    node.control.store_as_version(21);
    node
}

/// Returns the entries of all pages, and the rows that they read.
async fn list(node: &Json, caller: &str, rpc: &str, body: &Value) -> (Vec<Value>, u64) {
    let field = rpc.trim_start_matches("List").to_lowercase();
    let before = node.control.rows_read();
    let mut body = body.clone();
    let mut entries = Vec::new();
    while body["pageToken"] != "" {
        let mut page = node.ok(caller, rpc, body.clone()).await;
        entries.append(page[&field].as_array_mut().unwrap());
        body["pageToken"] = page["nextPageToken"].take();
    }
    (entries, node.control.rows_read() - before)
}

fn names(secrets: &[Value]) -> Vec<&str> {
    secrets.iter().map(|secret| secret["name"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn key_lists_skip_destroyed_keys() {
    let node = start_old().await;
    let destroyed: KeyId = key_in_state(&node, KeyState::Destroyed).await.0.parse().unwrap();
    key_in_state(&node, KeyState::PendingImport).await;
    key_in_state(&node, KeyState::Enabled).await;
    node.control.write(|state| {
        let key = KeyRecord::load(state, &destroyed).unwrap().unwrap();
        let version = KeyVersionRecord::load(state, &(key.id, key.primary)).unwrap().unwrap();
        for id in (0..many()).map(|n| KeyId::from_bytes(u128::from(n).to_be_bytes())) {
            KeyRecord { id, ..key.clone() }.store(state);
            KeyVersionRecord { key: id, ..version.clone() }.store(state);
            let row = [b"empty/".as_slice(), MAIN.as_bytes(), id.as_bytes()].concat();
            state.put(Table::Cluster, &row, Vec::new());
        }
    });
    node.control.migrate();
    // Each of a sort order's 256 groups can read the index rows of both keys.
    for (order, max) in [("LIST_ORDER_UNSPECIFIED", FEW), ("LIST_ORDER_NEWEST", FEW + 512)] {
        let mut body = json!({"instanceId": "main", "order": order});
        let (live, rows) = list(&node, "key-admin", "ListKeys", &body).await;
        body["state"] = json!("KEY_STATE_DESTROYED");
        let destroyed = node.ok("key-admin", "ListKeys", body).await["keys"].take();
        assert_eq!((live.len(), destroyed.as_array().unwrap().len()), (2, 100));
        assert!(rows < max, "{order}: {rows} rows");
    }
    key_in_state(&node, KeyState::Destroyed).await;
    assert_eq!(live_keys_of(&*node.control.view(), MAIN, None, 10).unwrap().len(), 2);
}

#[tokio::test]
async fn page_of_keys_reads_the_same_rows_at_ten_times_the_keys() {
    let node = start().await;
    let key = create(&node, "z", "no").await;
    let mut rows = Vec::new();
    for numbers in [0..200, 200..2000] {
        copy(&node, (key, "z"), numbers);
        let before = node.control.rows_read();
        node.ok("key-admin", "ListKeys", json!({"instanceId": "main"})).await;
        rows.push(node.control.rows_read() - before);
    }
    println!("{rows:?} rows");
    assert!(rows[1] <= rows[0] && rows[0] < 400, "{rows:?}");
}

#[tokio::test]
async fn credentials_of_a_caller_are_listed_without_those_of_others() {
    let node = start_old().await;
    let issue = async |caller| {
        node.ok("admin", "CreateToken", json!({"caller": caller})).await["credential"]["id"].take()
    };
    let other = issue("app-2").await;
    for id in [issue("app").await, other.clone()] {
        node.ok("admin", "RevokeToken", json!({"tokenId": id})).await;
    }
    issue("app").await;
    node.control.write(|state| {
        let other =
            Credential::load(state, &other.as_str().unwrap().parse().unwrap()).unwrap().unwrap();
        for id in (0..many()).map(|n| TokenId::from_bytes(u128::from(n).to_be_bytes())) {
            Credential { id: CredentialId::Token(id), ..other.clone() }.store(state);
        }
    });
    let body = json!({"caller": "app", "pageSize": 1});
    node.control.migrate();
    let (listed, rows) = list(&node, "admin", "ListCredentials", &body).await;
    assert!(listed.len() == 2 && listed.iter().all(|one| one["caller"] == "app"), "{listed:?}");
    assert!(rows < FEW, "{rows} rows");
    issue("app").await;
    assert_eq!(list(&node, "admin", "ListCredentials", &body).await.0.len(), 3);
}

#[tokio::test]
async fn folder_is_listed_without_reading_its_subfolders() {
    let node = start().await;
    node.bind("reader", &[on_instance(Role::Auditor, MAIN)]);
    hide_tagged(&node).await;
    for name in ["f/a", "f/a/1", "f/a/2", "f/a0", "f/b/2", "f/b/3/x", "f/gone/1", "g"] {
        create(&node, name, "no").await;
    }
    for name in ["f/b/1", "f/hidden/1"] {
        create(&node, name, "yes").await;
    }
    for name in ["f/a/1", "f/gone/1"] {
        node.ok("owner", "DeleteSecret", json!({"name": name})).await;
    }
    node.control.write(|state| {
        let secret = Secret::load(state, &(MAIN, "g".parse().unwrap())).unwrap().unwrap();
        for number in 0..many() {
            Secret { name: format!("f/a/zz{number}").parse().unwrap(), ..secret.clone() }
                .store(state);
        }
    });
    let vault = Vault::sign_in(&node, "reader").await;
    let before = node.control.rows_read();
    let (_, listed) = vault.send("LIST", "secret/metadata/f", json!({})).await;
    assert_eq!(listed["data"]["keys"], json!(["a", "a/", "a0", "b/"]), "{listed}");
    let rows = node.control.rows_read() - before;
    println!("{rows} rows");
    assert!(rows < FEW);

    let mut body = json!({"namePrefix": "f/", "onePerFolder": true, "pageSize": 1});
    let (paged, _) = list(&node, "reader", "ListSecrets", &body).await;
    assert_eq!(names(&paged), ["f/a", "f/a/2", "f/a0", "f/b/2"]);
    body["order"] = json!("LIST_ORDER_NAME");
    node.fails("reader", "ListSecrets", body, "INVALID_FIELD", "one_per_folder").await;
}

#[tokio::test]
async fn sort_order_reads_only_the_created_and_deleted_secrets() {
    let node = start_old().await;
    copy(&node, (create(&node, "a", "no").await, "a"), 0..300);
    let add = async |name: &str| {
        node.ok("owner", "CreateSecret", json!({"name": name, "value": "eA=="})).await
    };
    let reads_few = async |expected: [&str; 2]| {
        let before = node.control.rows_read();
        let body = json!({"order": "LIST_ORDER_NAME_DESCENDING", "pageSize": 2});
        let page = node.ok("owner", "ListSecrets", body).await;
        assert_eq!(names(page["secrets"].as_array().unwrap()), expected);
        node.control.rows_read() - before < FEW
    };
    add("d").await;
    node.control.migrate();
    add("e").await;
    reads_few(["e", "d"]).await;

    add("f").await;
    for name in ["d", "e"] {
        node.ok("owner", "DeleteSecret", json!({"name": name, "force": true})).await;
    }
    add("d").await;
    assert!(reads_few(["f", "d"]).await);
    // More than one chunk of the journal.
    for number in 10..44 {
        add(&format!("g{number}")).await;
    }
    assert!(reads_few(["g43", "g42"]).await);

    add("h").await;
    node.control.write(|state| {
        let number = JournalEntry::last(state, MAIN).unwrap().unwrap() + JournalEntry::KEPT;
        let name = "a".parse().unwrap();
        JournalEntry { instance: MAIN, number, name, deleted_at: None }.store(state);
    });
    assert!(!reads_few(["h", "g43"]).await, "an overwritten entry rebuilds the order");
}
