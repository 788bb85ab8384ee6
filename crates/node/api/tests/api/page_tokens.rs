//! Pages of lists: their tokens, and the rows that they read.

use std::ops::Range;

use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::id::{InstanceId, KeyId, KeyVersionNumber};
use twinkeep_core::instance::KeyCount;
use twinkeep_core::lifecycle::{AliasName, InstanceAlias};
use twinkeep_core::record::{
    InstanceRecord, KeyRecord, KeyVersionRecord, Record as _, RecordKind, SealedRecord,
};
use twinkeep_core::secret::{Secret, SecretCount};
use twinkeep_pipeline::limits::PAGE_ROWS_MAX;
use twinkeep_proto::v1::KeySpec;

use crate::node::{Json, MAIN, OTHER, on_instance};

const ROWS_MAX: u32 = PAGE_ROWS_MAX as u32;

/// Returns the pages that `reader` gets.
async fn pages(node: &Json, rpc: &str, mut body: Value) -> Vec<Value> {
    let mut pages = Vec::new();
    loop {
        let mut page = node.ok("reader", rpc, body.clone()).await;
        page.as_object_mut().unwrap().remove("stateIndex");
        let token = page["nextPageToken"].as_str().unwrap_or("").to_owned();
        pages.push(page);
        if token.is_empty() {
            return pages;
        }
        body["pageToken"] = json!(token);
    }
}

async fn all_lists(node: &Json) -> Vec<Vec<Value>> {
    let mut lists = vec![pages(node, "ListInstances", json!({"pageSize": 1})).await];
    for rpc in ["ListKeys", "ListAliases", "ListSecrets"] {
        lists.push(pages(node, rpc, json!({"instanceId": "main", "pageSize": 1})).await);
    }
    lists
}

/// Starts a node on which `owner` manages the secrets of `main`.
pub(crate) async fn start() -> Json {
    let node = Json::start().await;
    node.template("owner", "main", "secret-admin", &[]).await;
    node
}

/// Denies `reader` the listing of entries whose tag `hidden` is `yes`.
pub(crate) async fn hide_tagged(node: &Json) {
    let deny = json!({
        "Effect": "Deny",
        "Action": "List*",
        "Resource": "*",
        "Condition": {"StringEquals": {"kms:tag/hidden": "yes"}},
    });
    node.policy(json!({"caller": "reader", "name": "p", "instanceId": "main"}), json!([deny]))
        .await;
}

/// Creates a key with an alias, and a secret. Both have the tag `hidden`.
pub(crate) async fn create(node: &Json, name: &str, hidden: &str) -> KeyId {
    let tags = json!([{"key": "hidden", "value": hidden}]);
    let key = node.key(KeySpec::Aes256).await.key_id;
    node.ok("key-admin", "TagKey", json!({"keyId": key, "tags": tags})).await;
    let alias = format!("main/alias/{name}");
    node.ok("key-admin", "CreateAlias", json!({"alias": alias, "keyId": key})).await;
    let secret = json!({"name": name, "instanceId": "main", "value": "eA==", "tags": tags});
    node.ok("owner", "CreateSecret", secret).await;
    key.parse().unwrap()
}

/// Copies what [`create`] created. A copy's key id is its number, and its name `c` and five digits.
pub(crate) fn copy(node: &Json, (key, name): (KeyId, &str), numbers: Range<u32>) {
    node.control.write(|state| {
        let first = KeyVersionNumber::FIRST;
        let place = (RecordKind::KeyMaterial, MAIN, KeyVersionRecord::material_key(&key, first));
        let sealed = SealedRecord::load(state, &place).unwrap().unwrap();
        let version = KeyVersionRecord::load(state, &(key, first)).unwrap().unwrap();
        let key = KeyRecord::load(state, &key).unwrap().unwrap();
        let secret = Secret::load(state, &(MAIN, name.parse().unwrap())).unwrap().unwrap();
        let (mut keys, mut secrets) =
            (KeyCount::of(state, MAIN).unwrap(), SecretCount::of(state, MAIN).unwrap());
        for number in numbers {
            let id = KeyId::from_bytes(u128::from(number).to_be_bytes());
            let alias: AliasName = format!("alias/c{number:05}").parse().unwrap();
            let mut copy = KeyRecord { id, ..key.clone() };
            let times = copy.lifecycle.aliases.pop_first().unwrap().1;
            copy.lifecycle.aliases.insert(alias.clone(), times);
            copy.store(state);
            InstanceAlias { instance: MAIN, name: alias, key: id }.store(state);
            KeyVersionRecord { key: id, ..version.clone() }.store(state);
            let record_key = KeyVersionRecord::material_key(&id, first);
            SealedRecord { record_key, ..sealed.clone() }.store(state);
            Secret { name: format!("c{number:05}").parse().unwrap(), ..secret.clone() }
                .store(state);
            keys.keys += 1;
            secrets.secrets += 1;
        }
        keys.store(state);
        secrets.store(state);
    });
}

/// Adds instances whose ids sort before and after those of `main` and `other`.
fn add_instances(node: &Json, count: u32) {
    node.control.write(|state| {
        let instance = InstanceRecord::load(state, &OTHER).unwrap().unwrap();
        for number in (1..u128::from(count)).chain([u128::MAX]) {
            let id = InstanceId::from_bytes(number.to_be_bytes());
            let name = format!("i{:x}", number & 0xffff).parse().unwrap();
            InstanceRecord { id, name, ..instance.clone() }.store(state);
        }
    });
}

/// Returns a response, and the rows that the node read for it.
async fn counted(node: &Json, caller: &str, rpc: &str, body: Value) -> (Value, usize) {
    let before = node.control.rows_read();
    let response = node.ok(caller, rpc, body).await;
    (response, (node.control.rows_read() - before) as usize)
}

#[tokio::test]
async fn pages_reveal_nothing_of_hidden_entries() {
    let node = start().await;
    node.bind("reader", &[MAIN, OTHER].map(|id| on_instance(Role::Auditor, id)));
    hide_tagged(&node).await;
    for name in ["b", "d"] {
        create(&node, name, "no").await;
    }
    let before = all_lists(&node).await;
    // The third key is the default key for secrets.
    assert_eq!(before.iter().map(Vec::len).collect::<Vec<_>>(), [2, 3, 2, 2]);

    create(&node, "a", "yes").await;
    let key = create(&node, "e", "yes").await;
    copy(&node, (key, "e"), 0..ROWS_MAX / 2 - 10);
    add_instances(&node, ROWS_MAX + 1);
    assert_eq!(all_lists(&node).await, before);
}

/// Returns a node with many hidden entries, and after them the visible ones of the name `z`.
async fn mostly_hidden() -> Json {
    let node = start().await;
    node.bind("reader", &[on_instance(Role::Auditor, MAIN)]);
    hide_tagged(&node).await;
    create(&node, "z", "no").await;
    let key = create(&node, "a", "yes").await;
    copy(&node, (key, "a"), 0..2 * ROWS_MAX);
    node
}

#[tokio::test]
async fn hidden_entries_end_a_page_with_an_encrypted_token() {
    let node = mostly_hidden().await;
    for (rpc, field, visible, rows_of_entry) in [
        ("ListKeys", "keys", 2, 2),
        ("ListAliases", "aliases", 1, 2),
        ("ListSecrets", "secrets", 1, 1),
    ] {
        let (mut body, mut shown, mut tokens) = (json!({"instanceId": "main"}), 0, 0);
        loop {
            let (page, rows) = counted(&node, "reader", rpc, body.clone()).await;
            assert!(rows < rows_of_entry * (PAGE_ROWS_MAX + 300), "{rpc} read {rows} rows");
            shown += page[field].as_array().map_or(0, Vec::len);
            let token = page["nextPageToken"].as_str().unwrap_or("");
            if token.is_empty() {
                break;
            }
            // After a visible entry, the token is its id.
            if shown == 0 {
                assert_eq!((&token[..1], token.len()), ("~", 485));
                tokens += 1;
            }
            body["pageToken"] = json!(token);
        }
        assert!(shown == visible && tokens >= 2, "{rpc}: {shown} entries, {tokens} tokens");
    }
}

#[tokio::test]
async fn encrypted_token_needs_its_caller_its_list_and_an_unsealed_node() {
    let node = mostly_hidden().await;
    let first = node.ok("reader", "ListSecrets", json!({"instanceId": "main"})).await;
    let token = first["nextPageToken"].as_str().unwrap();
    let after = |token: &str| json!({"instanceId": "main", "pageToken": token});
    node.bind("reader", &[MAIN, OTHER].map(|id| on_instance(Role::Auditor, id)));
    for (caller, rpc, body) in [
        ("owner", "ListSecrets", after(token)),
        ("reader", "ListAliases", after(token)),
        ("reader", "ListSecrets", json!({"instanceId": "other", "pageToken": token})),
        ("reader", "ListSecrets", after(&token[..token.len() - 1])),
    ] {
        node.fails(caller, rpc, body, "INVALID_PAGE_TOKEN", "start the list again").await;
    }

    node.custody.seal();
    for token in [token, ""] {
        node.fails("reader", "ListSecrets", after(token), "SEALED", "call another node").await;
    }
    // Release 0.2.0 returned such tokens. They need no key.
    let last = node.ok("reader", "ListSecrets", after("c03500")).await;
    assert_eq!(last["secrets"][0]["name"], "z");
    node.custody.unseal();
    node.ok("reader", "ListSecrets", after(token)).await;
}

#[tokio::test]
async fn search_for_secrets_reads_a_bounded_number_of_rows() {
    let node = start().await;
    let key = create(&node, "d", "no").await;
    copy(&node, (key, "d"), 1..2 * ROWS_MAX);
    node.bind("owner", &[on_instance(Role::KeyUser, MAIN)]);
    let secret =
        json!({"name": "z", "instanceId": "main", "value": "eA==", "keyId": key.to_string()});
    node.ok("owner", "CreateSecret", secret).await;

    let body = json!({"instanceId": "main", "keyId": key.to_string()});
    let (page, rows) = counted(&node, "owner", "ListSecrets", body.clone()).await;
    assert!(rows < PAGE_ROWS_MAX + 300, "{rows} rows");
    assert_eq!(page["nextPageToken"], format!("c{ROWS_MAX:05}"));
    node.bind("reader", &[on_instance(Role::Auditor, MAIN)]);
    let found = pages(&node, "ListSecrets", body).await;
    assert_eq!(found.last().unwrap()["secrets"][0]["name"], "z");

    let body = json!({"keyId": key.to_string(), "includeSecrets": true});
    let (described, rows) = counted(&node, "key-admin", "DescribeKey", body).await;
    assert!(rows < PAGE_ROWS_MAX + 300, "{rows} rows");
    assert_eq!(described["secrets"]["count"], "1");
}

#[tokio::test]
async fn page_reads_no_more_rows_in_a_larger_cluster() {
    let node = start().await;
    node.bind("reader", &[on_instance(Role::Auditor, MAIN)]);
    let key = create(&node, "z", "no").await;
    let mut costs = Vec::new();
    for (numbers, instances) in [(1..100, 10), (100..1000, 500)] {
        copy(&node, (key, "z"), numbers);
        add_instances(&node, instances);
        let of_main = json!({"instanceId": MAIN.to_string(), "pageSize": 10});
        let mut cost = Vec::new();
        for (caller, rpc, body) in [
            ("reader", "ListKeys", of_main.clone()),
            ("reader", "ListAliases", of_main.clone()),
            ("reader", "ListSecrets", of_main),
            ("reader", "ListInstances", json!({"pageSize": 10})),
            ("admin", "ListInstances", json!({"pageSize": 10})),
        ] {
            // Fills the caches.
            node.ok(caller, rpc, body.clone()).await;
            cost.push(counted(&node, caller, rpc, body).await.1);
        }
        costs.push(cost);
    }
    assert_eq!(costs[0], costs[1]);
}
