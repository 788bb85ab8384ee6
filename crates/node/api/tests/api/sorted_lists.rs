//! Sorted lists of keys and secrets: their order, their tokens and their totals.

use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::instance::KeyCount;
use twinkeep_core::record::{KeyRecord, Record as _};
use twinkeep_core::secret::Secret;
use twinkeep_core::state::Write as _;
use twinkeep_pipeline::limits::PAGE_ROWS_MAX;
use twinkeep_proto::v1::{KeySpec, KeyUsage};

use crate::node::{Json, MAIN, OTHER, on_instance};
use crate::page_tokens::{copy, create, hide_tagged, start};

const RPCS: [&str; 2] = ["ListKeys", "ListSecrets"];
const ORDERS: [&str; 4] = ["NAME", "NAME_DESCENDING", "OLDEST", "NEWEST"];
const NEXT: &str = "/nextPageToken";
const PREVIOUS: &str = "/sorted/previousPageToken";

fn request(order: &str) -> Value {
    json!({
        "instanceId": "main",
        "order": format!("LIST_ORDER_{order}"),
        "pageSize": 2,
        "includeTotal": true,
    })
}

/// Returns a node with keys and secrets that were created in this order, and the default key.
async fn node_with(names: &[&str]) -> Json {
    let node = start().await;
    node.bind("reader", &[on_instance(Role::Auditor, MAIN)]);
    for (created_ms, name) in (8..).zip(names) {
        let key = create(&node, name, "no").await;
        node.control.write(|state| {
            KeyRecord { created_ms, ..KeyRecord::load(state, &key).unwrap().unwrap() }.store(state);
            let secret = Secret::load(state, &(MAIN, name.parse().unwrap())).unwrap().unwrap();
            Secret { created_ms, ..secret }.store(state);
        });
    }
    node
}

/// Returns the page of a request, and those that one of their tokens leads to.
async fn follow(node: &Json, rpc: &str, mut body: Value, link: &str) -> Vec<Value> {
    let mut pages = Vec::new();
    while body["pageToken"] != "" {
        let mut page = node.ok("reader", rpc, body.clone()).await;
        page["stateIndex"].take();
        body["pageToken"] = page.pointer(link).unwrap().clone();
        pages.push(page);
    }
    pages
}

/// Returns the secrets' names or the keys' aliases.
fn names(pages: &[Value]) -> String {
    let entries = pages
        .iter()
        .flat_map(|page| page["keys"].as_array().or(page["secrets"].as_array()).unwrap());
    let names = entries.filter_map(|one| one["name"].as_str().or(one["aliases"][0].as_str()));
    names.collect::<Vec<_>>().join(" ").replace("alias/", "")
}

async fn totals(node: &Json) -> [Value; 2] {
    let total = async |rpc| node.ok("reader", rpc, request("NAME")).await["sorted"]["total"].take();
    [total(RPCS[0]).await, total(RPCS[1]).await]
}

#[tokio::test]
async fn every_order_has_the_same_pages_in_both_directions() {
    let node = node_with(&["c", "a-1", "d", "a", "b"]).await;
    let expected = ["a a-1 b c d", "d c b a-1 a", "c a-1 d a b", "b a d a-1 c"];
    for rpc in RPCS {
        for (order, expected) in ORDERS.into_iter().zip(expected) {
            let mut body = request(order);
            let pages = follow(&node, rpc, body.clone(), NEXT).await;
            assert_eq!((pages.len(), &*names(&pages)), (3, expected), "{rpc} {order}");
            body["pageToken"] = pages[2].pointer(PREVIOUS).unwrap().clone();
            let mut back = follow(&node, rpc, body.clone(), PREVIOUS).await;
            back.reverse();
            assert_eq!((back.len(), names(&back)), (2, names(&pages[..2])), "{rpc} {order}");
            body["pageToken"] = back[0]["nextPageToken"].clone();
            assert_eq!(names(&follow(&node, rpc, body, NEXT).await), names(&pages[1..]));
        }
    }
    for (order, expected) in ORDERS.into_iter().zip(["a a-1", "a-1 a", "a-1 a", "a a-1"]) {
        let mut body = request(order);
        (body["namePrefix"], body["pageSize"]) = (json!("a"), json!(1));
        let pages = follow(&node, "ListSecrets", body, NEXT).await;
        assert_eq!((&*names(&pages), &pages[0]["sorted"]["total"]), (expected, &json!("2")));
    }
}

#[tokio::test]
async fn hidden_entries_and_other_instances_change_no_page_or_total() {
    let node = node_with(&["b", "d", "f"]).await;
    hide_tagged(&node).await;
    let all = async || {
        let mut lists = Vec::new();
        for (rpc, order) in RPCS.into_iter().flat_map(|rpc| ORDERS.map(|order| (rpc, order))) {
            lists.push(follow(&node, rpc, request(order), NEXT).await);
        }
        lists
    };
    let before = all().await;
    for name in ["a", "e", "z"] {
        create(&node, name, "yes").await;
    }
    node.key_in(OTHER, KeySpec::Aes256, KeyUsage::EncryptDecrypt).await;
    assert_eq!(all().await, before);
    assert_eq!(totals(&node).await, ["4", "3"]);
}

#[tokio::test]
async fn long_runs_of_hidden_entries_are_crossed_with_encrypted_tokens() {
    let node = node_with(&["b", "d"]).await;
    hide_tagged(&node).await;
    copy(&node, (create(&node, "a", "yes").await, "a"), 0..PAGE_ROWS_MAX as u32 + 1);
    for rpc in RPCS {
        let pages = follow(&node, rpc, request("NAME_DESCENDING"), NEXT).await;
        let text = json!(pages).to_string();
        // The hidden names start with "c0". So can the random key ID in an ARN, after "key/".
        let shows_hidden = text.contains("alias/c0") || text.contains(":c0");
        assert!(text.contains("after:~") && !shows_hidden, "{text}");
        assert_eq!((&*names(&pages), &pages[0]["sorted"]["total"]), ("d b", &Value::Null));
        let mut body = request("NAME_DESCENDING");
        body["pageToken"] = pages.last().unwrap().pointer(PREVIOUS).unwrap().clone();
        assert_eq!(names(&follow(&node, rpc, body, PREVIOUS).await), "d");
    }
}

#[tokio::test]
async fn total_needs_no_stored_count_and_omits_what_its_own_policy_hides() {
    let node = node_with(&["a", "b", "c", "d"]).await;
    let deny = json!([{"Effect": "Deny", "Principal": "reader", "Action": "*"}]);
    node.policy(json!({"secretName": "a", "instanceId": "main"}), deny).await;
    // As in an instance from before cluster version 10.
    node.control.write(|state| state.delete(KeyCount::TABLE, &KeyCount::row(&MAIN)));
    assert_eq!(totals(&node).await, ["5", "3"]);
}

#[tokio::test]
async fn page_and_total_of_a_long_list_read_few_rows() {
    let node = node_with(&[]).await;
    copy(&node, (create(&node, "a", "no").await, "a"), 0..3000);
    let allow = json!([{"Effect": "Allow", "Principal": "app", "Action": "Encrypt"}]);
    node.policy(json!({"keyId": "main/alias/a"}), allow).await;
    totals(&node).await;
    let before = node.control.rows_read();
    assert_eq!(totals(&node).await, ["3002", "3001"]);
    assert!(node.control.rows_read() - before < 50);
}

#[tokio::test]
async fn new_key_does_not_make_the_order_by_date_read_the_records_of_other_keys() {
    let node = node_with(&[]).await;
    copy(&node, (create(&node, "a", "no").await, "a"), 0..1000);
    let newest = json!({"instanceId": "main", "order": "LIST_ORDER_NEWEST", "pageSize": 1});
    let rows_of_page = async || {
        let before = node.control.rows_read();
        node.ok("reader", "ListKeys", newest.clone()).await;
        node.control.rows_read() - before
    };
    let first = rows_of_page().await;
    // Here, any change marks all groups as changed.
    create(&node, "b", "no").await;
    assert!(rows_of_page().await + 500 < first);
}

#[tokio::test]
async fn token_of_another_order_is_refused() {
    let node = node_with(&["a", "b", "c"]).await;
    for rpc in RPCS {
        let unsorted = node.ok("reader", rpc, json!({"instanceId": "main", "pageSize": 1})).await;
        assert_eq!(unsorted.get("sorted"), None);
        let by_date = node.ok("reader", rpc, request("OLDEST")).await;
        let long = json!(format!("after:name:{}", "a".repeat(600)));
        for token in [&unsorted["nextPageToken"], &by_date["nextPageToken"], &long, &json!(":")] {
            let mut body = request("NAME");
            body["pageToken"] = token.clone();
            node.fails("reader", rpc, body, "INVALID_PAGE_TOKEN", "start the list again").await;
        }
        let body = json!({"instanceId": "main", "includeTotal": true});
        node.fails("reader", rpc, body, "INVALID_FIELD", "needs an order").await;
    }
}
