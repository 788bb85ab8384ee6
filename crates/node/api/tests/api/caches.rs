//! One tenant's working set does not evict another's from a node's caches.

use twinkeep_core::id::KeyId;
use twinkeep_core::key::KeyState;
use twinkeep_core::name::Description;
use twinkeep_core::record::{KeyRecord, Record as _};
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::{self, KeySpec, KeyUsage};

use crate::node::{OTHER, TestNode};

/// With the longest description, about five times what the node's cache of key records holds.
const FLOOD_KEYS: u128 = 4000;

#[tokio::test]
async fn hot_keys_stay_cached_while_another_tenant_uses_more_keys_than_fit() {
    let node = TestNode::start().await;
    let load = |key: v1::Key| {
        let id: KeyId = key.key_id.parse().unwrap();
        KeyRecord::load(&*node.control.view(), &id).unwrap().unwrap()
    };
    let large = KeyRecord {
        description: Description::parse(&"x".repeat(Description::LEN_MAX)).unwrap(),
        state: KeyState::Disabled,
        ..load(node.key_in(OTHER, KeySpec::Aes256, KeyUsage::Unspecified).await)
    };
    let mut hot = Vec::new();
    for _ in 0..16 {
        hot.push(load(node.key(KeySpec::Aes256).await));
    }
    let encrypts = async |key: &KeyRecord| {
        call!(
            node.crypto("key-user"),
            encrypt,
            EncryptRequest { key_id: key.id.to_string(), plaintext: "x" }
        )
    };
    for key in hot.iter().chain(&hot) {
        assert_eq!(encrypts(key).await, "OK");
    }

    // These writes leave the rows' stamps as they are, so a hot key appears disabled only if the
    // node reads it again.
    let flood: Vec<_> = (1..=FLOOD_KEYS).map(|n| KeyId::from_bytes(n.to_be_bytes())).collect();
    node.control.write(|state| {
        for key in &hot {
            KeyRecord { state: KeyState::Disabled, ..key.clone() }.store(state);
        }
        for id in &flood {
            KeyRecord { id: *id, ..large.clone() }.store(state);
        }
    });
    for ids in flood.chunks(64) {
        let item =
            |id: &KeyId| v1::GetPublicKeyRequest { key_id: id.to_string(), ..Default::default() };
        // Three uses each, because a cache may tell a scan from a working set by repeated use.
        let items = ids.iter().flat_map(|id| [id; 3]).map(item).collect();
        let batch = v1::GetPublicKeyBatchRequest { items, min_state_index: 0 };
        node.crypto("key-user").get_public_key_batch(batch).await.unwrap();
    }
    for key in &hot {
        assert_eq!(encrypts(key).await, "OK");
    }
}
