//! The numbered pages of Alibaba's OpenAPI: their totals, and the rows that they read.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::id::InstanceId;
use twinkeep_core::list::List;
use twinkeep_core::record::{KeyRecord, Record as _};
use twinkeep_core::secret::{Secret, SecretCount};
use twinkeep_core::state::Table;
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::KeySpec;

use crate::front_ends::signed_uri;
use crate::node::{Json, MAIN, OTHER, on_instance};
use crate::page_tokens::{copy, create, hide_tagged, start};

const COPIES: u32 = 3000;

/// A caller with an AccessKey.
struct Client<'a> {
    node: &'a Json,
    access_key: Value,
    nonces: AtomicU64,
}

impl<'a> Client<'a> {
    async fn new(node: &'a Json, caller: &str) -> Self {
        let access_key = node.ok("admin", "CreateAccessKey", json!({"caller": caller})).await;
        Self { node, access_key, nonces: AtomicU64::new(0) }
    }

    /// Returns the response, and the rows that the node read for it.
    async fn call(&self, action: &str, params: &[(&str, &str)]) -> (Value, u64) {
        let id = self.access_key["accessKey"]["accessKeyId"].as_str().unwrap();
        let secret = self.access_key["secretAccessKey"].as_str().unwrap();
        let nonce = self.nonces.fetch_add(1, Ordering::Relaxed).to_string();
        let before = self.node.control.rows_read();
        let response = self.node.get(&signed_uri((id, secret), &nonce, action, params)).await;
        assert!(response.get("Code").is_none(), "{action}: {response}");
        (response, self.node.control.rows_read() - before)
    }

    async fn total(&self, action: &str) -> u64 {
        self.call(action, &[]).await.0["TotalCount"].as_u64().unwrap()
    }
}

fn entries(page: &Value, pointer: &str) -> Vec<String> {
    page.pointer(pointer).unwrap().as_array().unwrap().iter().map(Value::to_string).collect()
}

#[tokio::test]
async fn paging_through_a_list_reads_rows_in_proportion_to_its_length() {
    let node = start().await;
    let key = create(&node, "z", "no").await;
    copy(&node, (key, "z"), 1..COPIES + 1);
    let client = Client::new(&node, "key-admin").await;
    let size = ("PageSize", "100");
    let tagged = ("Filters", r#"[{"Key":"TagKey","Values":["hidden"]}]"#);
    for (action, params, number_param, pointer, expected) in [
        // With the default key for secrets.
        ("ListKeys", vec![size], "PageNumber", "/Keys/Key", COPIES + 2),
        ("ListKeys", vec![size, tagged], "PageNumber", "/Keys/Key", COPIES + 1),
        ("ListAliases", vec![size], "PageNumber", "/Aliases/Alias", COPIES + 1),
        ("ListSecrets", vec![size], "PageNumber", "/SecretList/Secret", COPIES + 1),
        (
            "ListTagResources",
            vec![("ResourceType", "key")],
            "NextToken",
            "/TagResources/TagResource",
            COPIES + 1,
        ),
    ] {
        let (mut all, mut rows) = (Vec::new(), 0);
        for number in 1.. {
            let number = format!("{number}");
            let params = [params.as_slice(), &[(number_param, number.as_str())]].concat();
            let (page, read) = client.call(action, &params).await;
            assert_eq!(page["TotalCount"], expected, "{action} {params:?}");
            rows += read;
            let entries = entries(&page, pointer);
            if entries.is_empty() {
                break;
            }
            all.extend(entries);
        }
        let distinct = all.iter().collect::<BTreeSet<_>>().len();
        assert_eq!([all.len(), distinct], [expected as usize; 2], "{action} {params:?}");
        assert!(rows < 10 * u64::from(COPIES), "{action} {params:?} read {rows} rows");
    }
}

#[tokio::test]
async fn first_page_of_keys_or_secrets_does_not_count_them() {
    let node = start().await;
    let key = create(&node, "z", "no").await;
    copy(&node, (key, "z"), 1..COPIES + 1);
    for (caller, action) in [("key-admin", "ListKeys"), ("owner", "ListSecrets")] {
        let (page, rows) = Client::new(&node, caller).await.call(action, &[]).await;
        assert!(page["TotalCount"].as_u64().unwrap() > u64::from(COPIES), "{page}");
        assert!(rows < 200, "{action} read {rows} rows");
    }
}

#[tokio::test]
async fn repeated_page_reads_no_rows_of_other_instances() {
    let node = start().await;
    node.key(KeySpec::Aes256).await;
    let client = Client::new(&node, "key-admin").await;
    let (mut rows, mut last) = (Vec::new(), MAIN);
    for numbers in [0..10, 10..200_u128] {
        for number in numbers {
            last = InstanceId::from_bytes((u128::MAX - number).to_be_bytes());
            node.control.create_instance(&format!("tenant-{number}"), last, &node.custody);
        }
        assert_eq!(client.total("ListKeys").await, 1);
        rows.push(client.call("ListKeys", &[]).await.1);
    }
    assert!(rows[1] <= rows[0], "{rows:?}");
    let key = json!({"instanceId": last.to_string(), "spec": "KEY_SPEC_AES_256"});
    node.ok("key-admin", "CreateKey", key).await;
    assert_eq!(client.total("ListKeys").await, 2);
}

#[tokio::test]
async fn writes_between_pages_change_the_total_and_hardly_the_cost() {
    let node = start().await;
    let key = create(&node, "z", "no").await;
    copy(&node, (key, "z"), 1..COPIES + 1);
    let client = Client::new(&node, "key-admin").await;
    let (mut all, mut rows, mut total) = (Vec::new(), 0, COPIES + 2);
    for number in 1..=COPIES / 100 + 1 {
        if number == 20 {
            // Before the pages that were read, so all later keys move.
            copy(&node, (key, "z"), 0..1);
            total += 1;
        }
        node.key(KeySpec::Aes256).await;
        total += 1;
        let number = number.to_string();
        let params = [("PageSize", "100"), ("PageNumber", number.as_str())];
        let (page, read) = client.call("ListKeys", &params).await;
        assert_eq!(page["TotalCount"], total);
        rows += read;
        all.extend(entries(&page, "/Keys/Key"));
    }
    // A client that stops at the total has seen every key but the one that was put before it.
    assert_eq!(all.len(), total as usize);
    assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len() - 1);
    assert!(rows < 20 * u64::from(COPIES), "{rows} rows");
}

#[tokio::test]
async fn totals_count_only_what_each_caller_may_list() {
    let node = start().await;
    let key = create(&node, "a", "no").await;
    create(&node, "b", "yes").await;
    node.bind("reader", &[on_instance(Role::Auditor, MAIN)]);
    let clients = [Client::new(&node, "reader").await, Client::new(&node, "key-admin").await];
    let totals = async || {
        let mut totals = Vec::new();
        for client in &clients {
            for action in ["ListKeys", "ListAliases", "ListSecrets", "ListKmsInstances"] {
                totals.push(client.total(action).await);
            }
        }
        totals
    };
    assert_eq!(totals().await, [3, 2, 2, 1, 3, 2, 2, 2]);
    let deny = json!([{"Effect": "Deny", "Principal": "reader", "Action": "List*"}]);
    node.policy(json!({"keyId": key.to_string()}), deny).await;
    assert_eq!(totals().await, [2, 1, 2, 1, 3, 2, 2, 2]);
    hide_tagged(&node).await;
    assert_eq!(totals().await, [1, 0, 1, 1, 3, 2, 2, 2]);
}

#[tokio::test]
async fn write_changes_the_list_of_its_own_instance() {
    let node = start().await;
    let key = KeyRecord::row(&create(&node, "a", "no").await);
    let value = node.control.view().get(Table::Keys, &key).unwrap();
    assert_eq!(List::changed_by(Table::Keys, &key, value.as_deref()), Some(List::Keys(MAIN)));
    let secret = Secret::row(&(MAIN, "a".parse().unwrap()));
    assert_eq!(List::changed_by(Table::Cluster, &secret, None), Some(List::Secrets(MAIN)));
    assert_eq!(List::changed_by(Table::Cluster, &SecretCount::row(&MAIN), None), None);
    assert_ne!(List::Keys(MAIN).mark(), List::Keys(crate::node::OTHER).mark());
}

#[tokio::test]
async fn total_omits_an_instance_whose_access_has_become_local() {
    let node = start().await;
    node.bind("tenant", &[on_instance(Role::Admin, OTHER)]);
    for (admin, instance) in [("admin", "main"), ("tenant", "other")] {
        let grants = json!([{"role": "ROLE_KEY_ADMIN", "instanceId": instance}]);
        node.ok(admin, "GrantRoles", json!({"caller": "orders", "grants": grants})).await;
    }
    for instance in ["main", "main", "other"] {
        let key = json!({"instanceId": instance, "spec": "KEY_SPEC_AES_256"});
        node.ok("key-admin", "CreateKey", key).await;
    }
    let client = Client::new(&node, "orders").await;
    // As on a real node, the list's stamp does not move with other writes.
    *node.control.unchanged.lock() = Some(List::Keys(OTHER).mark());
    let filter =
        json!([{"Key": "DKMSInstanceId", "Values": [MAIN.to_string(), OTHER.to_string()]}]);
    let filter = filter.to_string();
    let total = async || {
        let params = [("Filters", filter.as_str()), ("PageSize", "1")];
        client.call("ListKeys", &params).await.0["TotalCount"].as_u64().unwrap()
    };
    assert_eq!(total().await, 3);
    let name = json!({"instanceId": "other", "mount": "approle", "name": "orders"});
    let role = json!({"name": name, "caller": "orders", "appRole": {}});
    let grants = json!([{"role": "ROLE_KEY_ADMIN", "instanceId": "other"}]);
    let grant = json!({"caller": "orders", "grants": grants});
    node.ok("tenant", "RevokeRoles", grant.clone()).await;
    node.ok("tenant", "PutLoginRole", json!({"role": role})).await;
    node.ok("tenant", "GrantRoles", grant).await;
    assert_eq!(total().await, 2);
}
