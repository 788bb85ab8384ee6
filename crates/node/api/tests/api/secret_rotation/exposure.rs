//! A rotating secret is on the exposure list until no stolen password logs in.

use serde_json::json;

use super::{FIRST_PASSWORD, UPDATE, db, rotate, start, start_rotating, value};
use crate::exposure::{assert_listed, compromise};

#[tokio::test(start_paused = true)]
async fn two_accounts_need_two_rotations_after_the_recovery() {
    for earlier_rotations in [0, 2] {
        let node = start_rotating(json!({"twoAccounts": true})).await;
        for _ in 0..earlier_rotations {
            rotate(&node, json!({"force": true})).await;
        }
        let password = || node.database.0.lock().passwords["app"].clone();
        let stolen = password();
        compromise(&node);
        for words in ["Rotate twice", "Rotate once more"] {
            assert_eq!(password(), stolen);
            assert_listed(&node, Some(words)).await;
            rotate(&node, json!({"force": true})).await;
        }
        assert_ne!(password(), stolen);
        assert_listed(&node, None).await;
    }
}

#[tokio::test(start_paused = true)]
async fn setting_up_rotation_on_a_rewritten_password_resolves_nothing() {
    let node = start().await;
    node.ok("app", "CreateSecret", db(json!({"value": value("app")}))).await;
    compromise(&node);
    node.ok("app", "PutSecretValue", db(json!({"value": value("app")}))).await;
    node.ok("app", UPDATE, db(json!({"rotation": {"connection": "pg"}}))).await;
    assert_listed(&node, Some("stolen database password")).await;
    rotate(&node, json!({"force": true})).await;
    assert_ne!(node.database.0.lock().passwords["app"], FIRST_PASSWORD);
    assert_listed(&node, None).await;
}
