//! Aliases, instance names, tags and per-instance lists.

use tonic::Status;
use twinkeep_core::access::Role;
use twinkeep_core::id::{KeyId, KeyVersionNumber};
use twinkeep_core::key::KeyEvent;
use twinkeep_core::record::{KeyRecord, KeyVersionRecord, Record as _, RecordKind, SealedRecord};
use twinkeep_proto::v1::{self, KeySpec, KeyUsage};

use crate::node::{MAIN, OTHER, TestNode, on_instance, on_key, reason_of};

async fn create(node: &TestNode, caller: &str, alias: &str, key_id: &str) -> String {
    let request =
        v1::CreateAliasRequest { alias: alias.into(), key_id: key_id.into(), ..Default::default() };
    reason_of(&node.keys(caller).create_alias(request).await)
}

async fn update(node: &TestNode, caller: &str, alias: &str, key_id: &str) -> String {
    let request =
        v1::UpdateAliasRequest { alias: alias.into(), key_id: key_id.into(), ..Default::default() };
    reason_of(&node.keys(caller).update_alias(request).await)
}

/// Returns the id of the key that encrypted, or the reason.
async fn encrypt(node: &TestNode, caller: &str, key: &str) -> String {
    let request =
        v1::EncryptRequest { key_id: key.into(), plaintext: "x".into(), ..Default::default() };
    match node.crypto(caller).encrypt(request).await {
        Ok(response) => response.into_inner().key_id,
        failed => reason_of(&failed),
    }
}

async fn list(
    node: &TestNode,
    request: v1::ListKeysRequest,
) -> Result<v1::ListKeysResponse, Status> {
    Ok(node.keys("key-admin").list_keys(request).await?.into_inner())
}

fn tag(key: &str, value: &str) -> v1::Tag {
    v1::Tag { key: key.into(), value: value.into() }
}

#[tokio::test]
async fn alias_follows_its_updates_and_is_gone_when_deleted() {
    let node = TestNode::start().await;
    let (first, second) =
        (node.key(KeySpec::Aes256).await.key_id, node.key(KeySpec::Aes256).await.key_id);
    assert_eq!(encrypt(&node, "key-user", "alias/db").await, "PERMISSION_DENIED");
    assert_eq!(create(&node, "key-admin", "alias/db", &first).await, "OK");
    assert_eq!(create(&node, "key-admin", "alias/db", &second).await, "ALREADY_EXISTS");
    assert_eq!(encrypt(&node, "key-user", "alias/db").await, first);

    let signing = node.key(KeySpec::Ed25519).await.key_id;
    assert_eq!(update(&node, "key-admin", "alias/db", &signing).await, "WRONG_KEY_USAGE");
    node.bind("owner-of-second", &[on_key(Role::KeyAdmin, &second)]);
    assert_eq!(update(&node, "owner-of-second", "alias/db", &second).await, "PERMISSION_DENIED");
    assert_eq!(update(&node, "key-admin", "alias/db", &second).await, "OK");
    assert_eq!(encrypt(&node, "key-user", "alias/db").await, second);

    let request = v1::DeleteAliasRequest { alias: "alias/db".into(), ..Default::default() };
    assert_eq!(
        node.keys("key-admin").delete_alias(request).await.unwrap().into_inner().key_id,
        second
    );
    assert_eq!(encrypt(&node, "key-user", "alias/db").await, "PERMISSION_DENIED");
}

#[tokio::test]
async fn former_key_of_an_alias_decrypts_on_request_and_only_in_its_instance() {
    let node = TestNode::start().await;
    let mut ciphertexts = Vec::new();
    for (instance, gets_alias) in
        [(MAIN, true), (MAIN, true), (MAIN, false), (OTHER, true), (OTHER, true)]
    {
        let key_id = node.key_in(instance, KeySpec::Aes256, KeyUsage::Unspecified).await.key_id;
        if gets_alias && create(&node, "key-admin", "alias/db", &key_id).await != "OK" {
            assert_eq!(update(&node, "key-admin", "alias/db", &key_id).await, "OK");
        }
        let request = v1::EncryptRequest { key_id, plaintext: "x".into(), ..Default::default() };
        let response = node.crypto("key-user").encrypt(request).await.unwrap();
        ciphertexts.push(response.into_inner().ciphertext);
    }
    for (accept_former_key, accepted) in [(true, 0..2), (false, 1..2)] {
        for (index, ciphertext) in ciphertexts.iter().cloned().enumerate() {
            let key_id = "main/alias/db".to_owned();
            let request =
                v1::DecryptRequest { key_id, ciphertext, accept_former_key, ..Default::default() };
            let expected = if accepted.contains(&index) { "OK" } else { "INVALID_CIPHERTEXT" };
            let response = node.crypto("key-user").decrypt(request).await;
            assert_eq!(reason_of(&response), expected, "{accept_former_key} {index}");
        }
    }
}

#[tokio::test]
async fn one_tenant_can_neither_shadow_nor_discover_the_alias_of_another() {
    let node = TestNode::start().await;
    let mine = node.key(KeySpec::Aes256).await.key_id;
    let theirs = node.key_in(OTHER, KeySpec::Aes256, KeyUsage::Unspecified).await.key_id;
    node.bind("app", &[on_instance(Role::KeyUser, MAIN)]);
    for (alias, key) in [("alias/db", &mine), ("alias/db", &theirs), ("alias/theirs", &theirs)] {
        assert_eq!(create(&node, "key-admin", alias, key).await, "OK");
    }
    assert_eq!(encrypt(&node, "app", "alias/db").await, mine);
    for hidden in
        ["alias/theirs", "alias/none", "other/alias/db", "other/alias/none", "none/alias/db"]
    {
        assert_eq!(encrypt(&node, "app", hidden).await, "PERMISSION_DENIED", "{hidden}");
    }
    assert_eq!(encrypt(&node, "key-user", "alias/db").await, "AMBIGUOUS_NAME");
    // The permission of the operation must not choose among the caller's instances.
    let unnamed = node.key_in(OTHER, KeySpec::Aes256, KeyUsage::Unspecified).await.key_id;
    for grant in [on_instance(Role::KeyAdmin, OTHER), on_key(Role::KeyUser, &unnamed)] {
        node.bind("both", &[on_instance(Role::KeyUser, MAIN), grant]);
        assert_eq!(encrypt(&node, "both", "alias/db").await, "AMBIGUOUS_NAME");
    }
    assert_eq!(update(&node, "key-admin", "main/alias/db", &unnamed).await, "INVALID_FIELD");
    assert_eq!(update(&node, "key-admin", "other/alias/db", &theirs).await, "OK");
    assert_eq!(encrypt(&node, "key-user", "other/alias/db").await, theirs);
    assert_eq!(encrypt(&node, "key-user", &format!("{MAIN}/alias/db")).await, mine);
}

#[tokio::test]
async fn aliases_are_limited_and_listed_in_pages() {
    let node = TestNode::start().await;
    let key = node.key(KeySpec::Aes256).await.key_id;
    let names: Vec<_> = (0..50).map(|n| format!("alias/{n:02}")).collect();
    for name in &names {
        assert_eq!(create(&node, "key-admin", name, &key).await, "OK");
    }
    assert_eq!(create(&node, "key-admin", "alias/more", &key).await, "QUOTA_EXCEEDED");
    for (instance_id, key_id) in [("main", ""), ("", "alias/07")] {
        let mut request = v1::ListAliasesRequest {
            instance_id: instance_id.into(),
            key_id: key_id.into(),
            page_size: 7,
            ..Default::default()
        };
        let mut listed = Vec::new();
        loop {
            let page =
                node.keys("key-admin").list_aliases(request.clone()).await.unwrap().into_inner();
            listed.extend(page.aliases.into_iter().map(|alias| alias.alias));
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
        assert_eq!(listed, names);
    }
}

#[tokio::test]
async fn tags_filter_lists_and_a_refused_change_keeps_them() {
    let node = TestNode::start().await;
    let (one, two) =
        (node.key(KeySpec::Aes256).await.key_id, node.key(KeySpec::Aes256).await.key_id);
    let set = async |key_id: &str, tags| {
        let request = v1::TagKeyRequest { key_id: key_id.into(), tags, ..Default::default() };
        reason_of(&node.keys("key-admin").tag_key(request).await)
    };
    assert_eq!(set(&one, vec![tag("team", "billing"), tag("env", "prod")]).await, "OK");
    assert_eq!(set(&two, vec![tag("team", "search")]).await, "OK");
    assert_eq!(
        set(&one, (0..49).map(|n| tag(&n.to_string(), "")).collect()).await,
        "QUOTA_EXCEEDED"
    );
    assert_eq!(set(&one, vec![tag("line\nbreak", "")]).await, "INVALID_FIELD");
    for (tags, expected) in [
        (vec![tag("team", "")], 2),
        (vec![tag("team", "search")], 1),
        (vec![tag("team", "search"), tag("env", "")], 0),
        (vec![tag("0", "")], 0),
    ] {
        let request = v1::ListKeysRequest {
            instance_id: "main".into(),
            tags: tags.clone(),
            ..Default::default()
        };
        assert_eq!(list(&node, request).await.unwrap().keys.len(), expected, "{tags:?}");
    }
}

#[tokio::test]
async fn empty_instance_beside_100_000_keys_takes_one_page() {
    let node = TestNode::start().await;
    let id: KeyId = node.key(KeySpec::Aes256).await.key_id.parse().unwrap();
    node.control.write(|state| {
        let first = KeyVersionNumber::FIRST;
        let key = KeyRecord::load(state, &id).unwrap().unwrap();
        let version = KeyVersionRecord::load(state, &(id, first)).unwrap().unwrap();
        let place = (RecordKind::KeyMaterial, MAIN, KeyVersionRecord::material_key(&id, first));
        let sealed = SealedRecord::load(state, &place).unwrap().unwrap();
        for n in 0..100_000_u128 {
            let id = KeyId::from_bytes(n.to_le_bytes());
            KeyRecord { id, ..key.clone() }.store(state);
            KeyVersionRecord { key: id, ..version.clone() }.store(state);
            SealedRecord {
                record_key: KeyVersionRecord::material_key(&id, first),
                ..sealed.clone()
            }
            .store(state);
        }
    });
    let of =
        |instance: &str| v1::ListKeysRequest { instance_id: instance.into(), ..Default::default() };
    let empty = list(&node, of("other")).await.unwrap();
    assert_eq!((empty.keys.len(), empty.next_page_token.as_str()), (0, ""));
    let full = list(&node, of("main")).await.unwrap();
    assert!(full.keys.len() == 100 && !full.next_page_token.is_empty());
}

#[tokio::test]
async fn key_edits_without_a_revision_survive_many_conflicts() {
    let node = TestNode::start().await;
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let conflict_ten_times = || {
        let key_id = key_id.clone();
        node.control.before_each(
            10,
            Box::new(move |control| {
                control.move_key(&key_id, KeyEvent::Disable);
                control.move_key(&key_id, KeyEvent::Enable);
            }),
        );
    };
    conflict_ten_times();
    assert_eq!(create(&node, "key-admin", "alias/db", &key_id).await, "OK");
    assert_eq!(encrypt(&node, "key-user", "alias/db").await, key_id);

    conflict_ten_times();
    let request = v1::RotateKeyRequest { key_id, ..Default::default() };
    let rotated = node.keys("key-admin").rotate_key(request).await.unwrap().into_inner();
    assert_eq!(rotated.key.unwrap().revision, 43, "creation, 40 state changes and 2 edits");
}
