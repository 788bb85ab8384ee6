//! After a switch of the root key, new and lagging nodes catch up from a snapshot.

use ring::signature::Ed25519KeyPair;
use twinkeep_core::admission::Approval;
use twinkeep_core::clock::Clock as _;
use twinkeep_core::id::{Epoch, Incarnation, InstanceId, Revision};
use twinkeep_core::outcome::{Outcome, Refusal};
use twinkeep_core::record::{
    ClusterRecord, CommandKey, Digest, Operator, Record as _, RecordKind, SealId, SealKind,
    SealRecord, SealedBlob, SealedRecord,
};
use twinkeep_core::root::{
    Files, Group, Handout, Handover, Member, NewKeys, RootChange, RootOrder, Staged, Starter,
};
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_raft::CommandSigner as _;
use twinkeep_state::command::Command;

use crate::support::{
    CLUSTER, Cluster, KEY, NEXT_KEY, OPERATOR, UNKNOWN_KEY, config, public, signed, soon,
};

fn sign(key: &Ed25519KeyPair, message: &[u8]) -> [u8; 64] {
    key.sign(message).as_ref().try_into().unwrap()
}

fn approval(name: &str, key: &Ed25519KeyPair, message: &[u8]) -> Approval {
    Approval { operator: name.parse().unwrap(), signature: sign(key, message) }
}

fn order(cluster: &Cluster) -> RootOrder {
    let state = cluster.running[&1].state.latest();
    let record = ClusterRecord::load(&state, &()).unwrap().unwrap();
    let operators = Group::operators_of(&record);
    let holder = Operator {
        name: "holder".parse().unwrap(),
        recipient: "age1holder".to_owned(),
        signing_key: public(&UNKNOWN_KEY),
    };
    RootOrder {
        cluster: CLUSTER,
        incarnation: Incarnation::FIRST,
        number: 1,
        from: record.command_keys[0].clone(),
        approvers: operators.clone(),
        holders: Some(Group { threshold: 2, members: vec![operators.members[0].clone(), holder] }),
        operators,
        hsm_seal: false,
        members: Member::all(&state).unwrap(),
        expires_ms: cluster.machines[&1].wall_clock.unix_ms() + 3_600_000,
        compromised: None,
    }
}

/// Switches to [`NEXT_KEY`] through node 1.
async fn rotate(cluster: &Cluster) {
    let order = order(cluster);
    let to = CommandKey { epoch: Epoch::new(2).unwrap(), public: public(&NEXT_KEY) };
    let keys = NewKeys {
        command_key: to.clone(),
        audit_key: [2; 32],
        former_audit_key: [1; 32],
        files_sha256: Digest([0; 32]),
    };
    let confirmed = order.confirmation(&keys);
    let confirmations = vec![
        approval("operator", &OPERATOR, &confirmed),
        approval("holder", &UNKNOWN_KEY, &confirmed),
    ];
    let record = |kind, key: &[u8]| SealedRecord {
        kind,
        instance: InstanceId::CLUSTER,
        record_key: key.to_vec(),
        revision: Revision::FIRST,
        schema: 1,
        blob: SealedBlob::from_envelope(vec![0; 64]),
    };
    let (id, kind) = (SealId([2; 8]), SealKind::Shamir { threshold: 2, shares: 2 });
    let staged = Staged {
        approvals: vec![approval("operator", &OPERATOR, &order.message())],
        handout: Handout { order, keys, files: Files { bundle: String::new(), shares: vec![] } },
        starter: Starter { name: "admin".parse().unwrap(), key: None },
        seals: vec![SealRecord { id, kind, kcv: [0; 8] }],
        sealed: vec![
            record(RecordKind::RootKey, &id.0),
            record(RecordKind::EpochKey, &2_u32.to_be_bytes()),
        ],
        reset: None,
    };
    let handover = Handover { signature: sign(&KEY, &Handover::message(CLUSTER, &to)), to };
    for change in [
        RootChange::Stage { staged: Box::new(staged), replaces: None },
        RootChange::Switch { handover, confirmations },
    ] {
        cluster.apply(1, vec![Command::Root(Box::new(change))]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn joiner_with_a_later_key_waits_for_a_snapshot() {
    let mut cluster = Cluster::new(config());
    cluster.bootstrap().await;
    cluster.join(2, "a", NodeRole::Data).await;
    cluster.all_applied(cluster.tick(1).await).await;
    // While this node is down, erasure does not purge the log for minutes.
    cluster.kill(2);
    rotate(&cluster).await;
    let old = signed(&KEY, 1, vec![Command::Clock { unix_ms: 1 }]);
    let refused = cluster.node(1).propose(old, soon()).await.unwrap();
    assert_eq!(refused.outcomes, [Outcome::Refused(Refusal::Unsigned)]);

    cluster.machine(3, "a", NodeRole::Data);
    cluster.machines.get_mut(&3).unwrap().pinned_key = public(&NEXT_KEY);
    cluster.admit(3).await;
    cluster.start(3).await;
    cluster.all_applied(cluster.tick(1).await).await;
    // This one knows only the first key, and follows the handover.
    cluster.start(2).await;
    cluster.all_applied(cluster.tick(1).await).await;
    for number in [2, 3] {
        let machine = &cluster.machines[&number];
        assert!(machine.folder.join("state/db-00000002").exists(), "{number} got no snapshot");
        assert_eq!(machine.test_signer.epoch(), Epoch::new(2).ok());
        assert_eq!(cluster.node(number).roster().records(), cluster.node(1).roster().records());
    }
    // Both steps need these nodes, which accept an approval that is signed with the new key.
    cluster.set_standings(&[2, 3], Standing::Voter).await;
    cluster.wait_reconciled().await;
    cluster.all_applied(cluster.tick(3).await).await;
}
