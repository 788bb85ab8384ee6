//! An alias that has been in use stays off material that a key admin knows.

use twinkeep_core::lifecycle::AliasName;
use twinkeep_core::record::index::{load_number, store_number};

use super::*;
use crate::node::OTHER;

const ADMIN: &str = "lone-key-admin";
const APP: &str = "alias/app";
const DENIED: &str = "PERMISSION_DENIED";

/// Returns a key without material, on a node where a generated key has the alias `app`.
async fn start() -> Key {
    let key = Key::empty("AES_256").await;
    key.node.bind(ADMIN, &[on_instance(Role::KeyAdmin, MAIN)]);
    key.node.ok(ADMIN, "CreateKey", new_key(APP, json!({}))).await;
    key
}

fn new_key(alias: &str, more: Value) -> Value {
    with(json!({"spec": "KEY_SPEC_AES_256", "setup": {"alias": alias}}), more)
}

async fn point(key: &Key, caller: &str, rpc: &str, alias: &str) -> String {
    key.node.reason(caller, rpc, json!({"alias": alias, "keyId": key.id})).await
}

#[tokio::test]
async fn key_admin_gives_imported_material_only_new_names() {
    let key = start().await;
    assert_eq!(key.import(1, json!({})).await, "OK");
    assert_eq!(point(&key, ADMIN, "UpdateAlias", APP).await, DENIED);
    assert_eq!(point(&key, ADMIN, "CreateAlias", APP).await, "ALREADY_EXISTS");
    let old = key.node.ok(ADMIN, "DeleteAlias", json!({"alias": APP})).await["keyId"].clone();
    key.node.ok(ADMIN, "ForgetAlias", json!({"alias": APP, "keyId": old})).await;
    assert_eq!(point(&key, ADMIN, "CreateAlias", APP).await, DENIED);

    let import = key.request(&[2; 32], new_key(APP, json!({"keyId": ""}))).await;
    let transit = json!({"setup": {"alias": APP, "transit": {}}, "history": {}});
    for (rpc, request) in [
        ("ImportKey", import.clone()),
        ("ImportKey", with(import.clone(), transit)),
        ("CreateKey", new_key(APP, json!({"awaitImport": true}))),
    ] {
        key.node.fails(ADMIN, rpc, request, DENIED, "has been in use").await;
    }
    key.node.ok(ADMIN, "ImportKey", with(import, new_key("alias/new", json!({})))).await;
    assert_eq!(point(&key, ADMIN, "CreateAlias", "alias/newer").await, "OK");
    key.node.ok(ADMIN, "CreateKey", new_key(APP, json!({}))).await;
}

#[tokio::test]
async fn key_admin_supplies_no_first_material_for_a_used_alias() {
    let key = start().await;
    assert_eq!(point(&key, ADMIN, "UpdateAlias", APP).await, DENIED);
    assert_eq!(point(&key, OWNER, "UpdateAlias", APP).await, "OK");
    assert_eq!(point(&key, ADMIN, "CreateAlias", "alias/new").await, "OK");
    let request = key.request(&[1; 32], json!({})).await;
    key.node.fails(ADMIN, "ImportKey", request.clone(), DENIED, APP).await;
    key.node.ok(ADMIN, "DeleteAlias", json!({"alias": APP})).await;
    key.node.ok(ADMIN, "ImportKey", request).await;
}

#[tokio::test]
async fn caller_that_can_read_the_data_anyway_moves_the_alias() {
    let key = start().await;
    key.node.bind("chief", &[Role::Admin, Role::KeyAdmin].map(|role| on_instance(role, MAIN)));
    let condition = json!({"StringEquals": {"kms:EncryptionContext:tenant": "acme"}});
    let allow =
        json!([{"Effect": "Allow", "Action": "Decrypt", "Resource": "*", "Condition": condition}]);
    key.node.policy(json!({"caller": ADMIN, "name": "p", "instanceId": "main"}), allow).await;
    for (caller, expected) in [(ADMIN, DENIED), ("chief", "OK"), (OWNER, "OK")] {
        assert_eq!(point(&key, caller, "UpdateAlias", APP).await, expected, "{caller}");
    }
}

/// An application with access to both instances would follow the name to the second.
#[tokio::test]
async fn key_admin_of_two_instances_cannot_move_the_name_between_them() {
    let node = start().await.node;
    node.bind("both", &[MAIN, OTHER].map(|id| on_instance(Role::KeyAdmin, id)));
    node.bind("tenant", &[on_instance(Role::KeyAdmin, OTHER)]);
    let request = new_key(APP, json!({"instanceId": "other", "awaitImport": true}));
    for caller in ["both", "key-admin"] {
        node.fails(caller, "CreateKey", request.clone(), DENIED, "has been in use").await;
    }
    node.ok("tenant", "CreateKey", request).await;
}

#[tokio::test]
async fn every_name_counts_as_used_once_too_many_were_deleted() {
    let key = start().await;
    let edit = |edit| {
        let KeyRecord { id, revision: expected, .. } = key.record();
        key.node.control.apply(None, LifecycleChange::Edit { key: id, edit, expected }.into());
    };
    let reuse = |number: usize| {
        let name: AliasName = format!("alias/{number}").parse().unwrap();
        edit(LifecycleEdit::AddAlias(name.clone()));
        edit(LifecycleEdit::RemoveAlias(name));
    };
    [0, 1, 0].into_iter().for_each(reuse);
    let row = [b"alias-used/".as_slice(), MAIN.as_bytes()].concat();
    assert_eq!(load_number(&*key.node.control.view(), &row).unwrap(), 2);
    key.node.control.write(|state| store_number(state, &row, 9_998));
    for (number, expected) in [(2, "OK"), (3, DENIED)] {
        reuse(number);
        assert_eq!(point(&key, ADMIN, "CreateAlias", &format!("alias/n{number}")).await, expected);
    }
}
