//! Key states, and the scheduler that moves keys between them.

use std::time::Duration;

use twinkeep_core::clock::now_ms;
use twinkeep_core::id::{KeyId, NodeId};
use twinkeep_core::lifecycle::{DAY_MS, Hold, LifecycleChange, LifecycleEdit};
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{KeyRecord, Record as _};
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::{self, KeySpec, KeyState};
use twinkeep_state::command::Command;

use crate::node::TestNode;
use crate::time::until_value;

fn record(node: &TestNode, key_id: &str) -> KeyRecord {
    KeyRecord::load(&*node.control.view(), &key_id.parse::<KeyId>().unwrap()).unwrap().unwrap()
}

/// Advances the replicated clock in one step.
pub(crate) fn step(node: &TestNode, ms: u64) {
    let unix_ms = now_ms(&*node.control.view()).unwrap() + ms;
    node.control.apply(None, Command::Clock { unix_ms });
}

pub(crate) fn pass_days(node: &TestNode, days: u64) {
    (0..days).for_each(|_| step(node, DAY_MS));
}

/// Applies an edit as a scheduler would. Returns whether it was accepted.
fn edit(node: &TestNode, key_id: &str, edit: LifecycleEdit) -> bool {
    let key = record(node, key_id);
    let change = LifecycleChange::Edit { key: key.id, edit, expected: key.revision };
    matches!(node.control.apply(None, change.into()).outcome, Outcome::Applied(_))
}

/// Returns a key in a state, and a ciphertext under it.
pub(crate) async fn key_in_state(node: &TestNode, state: KeyState) -> (String, bytes::Bytes) {
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let request =
        v1::EncryptRequest { key_id: key_id.clone(), plaintext: "x".into(), ..Default::default() };
    let ciphertext =
        node.crypto("key-user").encrypt(request).await.unwrap().into_inner().ciphertext;
    match state {
        KeyState::Disabled => drop(node.disable(&key_id).await),
        KeyState::PendingImport => {
            // Only an imported key has a fingerprint. A real import would generate an RSA-4096 key
            // for each cell.
            node.control.write(|state| {
                let sealed = twinkeep_core::record::SealedRecord::list(state, &[], &[], 1)
                    .unwrap()
                    .remove(0);
                twinkeep_core::lifecycle::Fingerprint { key: key_id.parse().unwrap(), sealed }
                    .store(state);
            });
            assert!(edit(node, &key_id, LifecycleEdit::DeleteMaterial));
        }
        KeyState::PendingDeletion | KeyState::Destroyed => {
            assert!(edit(node, &key_id, LifecycleEdit::ScheduleDeletion(7)))
        }
        _ => {}
    }
    if state == KeyState::Destroyed {
        pass_days(node, 8);
        assert!(edit(node, &key_id, LifecycleEdit::Destroy));
    }
    (key_id, ciphertext)
}

#[tokio::test]
async fn each_state_allows_exactly_its_operations() {
    const STATES: [(KeyState, &str); 5] = [
        (KeyState::Enabled, "INVALID_KEY_STATE"),
        (KeyState::Disabled, "KEY_DISABLED"),
        (KeyState::PendingImport, "KEY_PENDING_IMPORT"),
        (KeyState::PendingDeletion, "KEY_PENDING_DELETION"),
        (KeyState::Destroyed, "KEY_DESTROYED"),
    ];
    let node = TestNode::start().await;
    let (mut keys, mut crypto, mut data_keys) =
        (node.keys("key-admin"), node.crypto("key-user"), node.data_keys("key-user"));
    let mut wrong = Vec::new();
    // One letter for each state above: `y` succeeds, `-` fails with that state's reason.
    macro_rules! table {
        (
            |$key:ident, $ciphertext:ident|
            $($allowed:literal $client:ident.$rpc:ident($($request:tt)*);)*
        ) => {$(
            for ((state, refusal), allowed) in STATES.into_iter().zip($allowed.chars()) {
                let ($key, $ciphertext) = key_in_state(&node, state).await;
                let _ = (&$key, &$ciphertext);
                let got = call!($client, $rpc, $($request)*);
                if got != if allowed == 'y' { "OK" } else { refusal } {
                    wrong.push(format!("{} of a key that is {state:?}: {got}", stringify!($rpc)));
                }
            }
        )*};
    }
    let tags = vec![v1::Tag { key: "a".into(), value: "b".into() }];
    table! { |key, ciphertext|
        "y----" crypto.encrypt(EncryptRequest { key_id: key, plaintext: "x" });
        "y----" crypto.decrypt(DecryptRequest { ciphertext: ciphertext });
        "y----" crypto.re_encrypt(ReEncryptRequest {
            ciphertext: ciphertext,
            destination_key_id: key,
        });
        "y----" crypto.generate_data_key(GenerateDataKeyRequest {
            key_id: key,
            length_bytes: 32_u32,
        });
        "y----" data_keys.generate_data_key_pair(GenerateDataKeyPairRequest {
            key_id: key,
            key_pair_spec: KeySpec::Ed25519,
        });
        "y----" keys.rotate_key(RotateKeyRequest { key_id: key });
        "yyyyy" keys.describe_key(DescribeKeyRequest { key_id: key });
        "yy---" keys.enable_key(EnableKeyRequest { key_id: key });
        "yy---" keys.disable_key(DisableKeyRequest { key_id: key });
        "yyy--" keys.update_rotation_policy(UpdateRotationPolicyRequest {
            key_id: key,
            period_days: 30_u32,
        });
        "yyy--" keys.schedule_key_deletion(ScheduleKeyDeletionRequest {
            key_id: key,
            pending_window_days: 7_u32,
        });
        "yyy--" keys.set_deletion_protection(SetDeletionProtectionRequest {
            key_id: key,
            enabled: true,
        });
        "yyy--" keys.tag_key(TagKeyRequest { key_id: key, tags: tags.clone() });
        "yyy--" keys.untag_key(UntagKeyRequest { key_id: key, tag_keys: vec!["a".to_owned()] });
        "yyy--" keys.create_alias(CreateAliasRequest {
            alias: format!("alias/{key}"),
            key_id: key,
        });
        "---y-" keys.cancel_key_deletion(CancelKeyDeletionRequest { key_id: key });
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
async fn cancelling_a_deletion_restores_the_earlier_state() {
    let node = TestNode::start().await;
    for state in [KeyState::Enabled, KeyState::Disabled, KeyState::PendingImport] {
        let (key_id, _) = key_in_state(&node, state).await;
        assert!(edit(&node, &key_id, LifecycleEdit::ScheduleDeletion(7)));
        let request = v1::CancelKeyDeletionRequest { key_id: key_id.clone(), ..Default::default() };
        let key = node
            .keys("key-admin")
            .cancel_key_deletion(request)
            .await
            .unwrap()
            .into_inner()
            .key
            .unwrap();
        assert_eq!((key.state(), key.deletion_unix_ms), (state, 0));
        pass_days(&node, 8);
        assert!(!edit(&node, &key_id, LifecycleEdit::Destroy));
    }
}

#[tokio::test]
async fn destruction_waits_for_its_time_and_for_the_confirmation_of_the_latest_hold() {
    let node = TestNode::start().await;
    let (key_id, _) = key_in_state(&node, KeyState::PendingDeletion).await;
    pass_days(&node, 6);
    assert!(!edit(&node, &key_id, LifecycleEdit::Destroy), "a day early");
    let hold = || Hold::load(&*node.control.view(), &()).unwrap().unwrap().id;
    step(&node, DAY_MS + 1);
    let reviewed = hold();
    step(&node, 365 * DAY_MS);
    let mut cluster = node.clusters("operator");
    assert_ne!(
        call!(cluster, confirm_key_deletions, ConfirmKeyDeletionsRequest { hold_id: reviewed }),
        "OK"
    );
    assert!(!edit(&node, &key_id, LifecycleEdit::Destroy), "held");
    assert_eq!(
        call!(cluster, confirm_key_deletions, ConfirmKeyDeletionsRequest { hold_id: hold() }),
        "OK"
    );
    assert!(edit(&node, &key_id, LifecycleEdit::Destroy));
}

#[tokio::test(start_paused = true)]
async fn two_schedulers_acting_as_leader_do_each_task_once() {
    let node = TestNode::start().await;
    let (doomed, _) = key_in_state(&node, KeyState::PendingDeletion).await;
    let rotated = node.key(KeySpec::Aes256).await.key_id;
    assert!(edit(&node, &rotated, LifecycleEdit::SetRotation(Some(3))));
    pass_days(&node, 8);
    for _ in 0..2 {
        tokio::spawn(twinkeep_jobs::background(
            &node.operations,
            NodeId::FIRST,
            &Default::default(),
        ));
    }
    let done = || {
        let records = node.recorded().into_iter();
        let scheduled = records.filter(|record| {
            record.operation.as_str().starts_with("Scheduled") && record.outcome.as_str() == "OK"
        });
        let mut names: Vec<_> =
            scheduled.map(|record| record.operation.as_str().to_owned()).collect();
        names.sort();
        names
    };
    until_value(&done, |names| names.len() >= 2).await;
    // Each scheduler looks once more.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert_eq!(done(), ["ScheduledDeletion", "ScheduledRotation"]);
    assert_eq!(record(&node, &rotated).primary.get(), 2, "missed periods are not made up");
    assert_eq!(record(&node, &doomed).state, twinkeep_core::key::KeyState::Destroyed);
}
