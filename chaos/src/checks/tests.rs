//! A small valid history, and for each rule a modification that violates it.

use std::collections::BTreeMap;

use twinkeep_tests::writes::{Resumed, WriteKind};

use super::*;
use crate::history::{
    Backup, Call, CallKind, Caller, Captured, Chain, Ended, Listed, Login, ObservedKey, Opened,
    Outcome, Promise, Restored, RootRotation, RootState, Round, SecretRotations, Workload,
    ZoneLoss, is_enabled_at,
};
use crate::plan::{Node, Zone};

/// Indexes into the valid history's calls.
const CREATE: usize = 0;
const FIRST_USE: usize = 1;
const DISABLE: usize = 2;
const REFUSED_USE: usize = 3;
const REPETITION: usize = 4;
const LOST_RACE: usize = 5;
const ENABLE: usize = 7;
const LATER_USE: usize = 8;
const DESCRIBE: usize = 9;

fn key(revision: u64) -> ObservedKey {
    ObservedKey {
        id: "key".into(),
        token: "create".into(),
        revision,
        is_enabled: is_enabled_at(revision),
    }
}

fn ciphertext(drawn: &str) -> Outcome {
    Outcome::Ciphertext { salt: format!("salt {drawn}"), iv: format!("iv {drawn}") }
}

fn root_rotation() -> RootRotation {
    let state = RootState { label: "2-new".into(), is_sealed: false, is_rewrapping: false };
    RootRotation {
        at: 40,
        old_label: "1-old".into(),
        new_label: Ok(state.label.clone()),
        is_switched_during_faults: true,
        nodes: Node::DATA.map(|node| (node, Ok(state.clone()))).into(),
    }
}

fn complete_backup() -> Backup {
    let keys = BTreeMap::from([("key".to_owned(), 3)]);
    let opened = Opened { at: 110, right: 1, wrong: Vec::new() };
    Backup {
        at: 110,
        acknowledged_index: 70,
        keys: keys.clone(),
        chain: Chain { last_index: 70, findings: Vec::new(), gaps: vec!["a rotation".into()] },
        restored: Ok(Restored { keys, opened }),
    }
}

fn login() -> Login {
    Login {
        at: 20,
        node: Node::B2,
        version: 2,
        requested: 3,
        error: None,
        is_served_after_failure: false,
    }
}

fn good() -> History {
    let flip =
        |expected, token: &str| CallKind::Flip { key: "key".into(), expected, token: token.into() };
    let (encrypt, admin, probe) =
        (CallKind::Encrypt { key: "key".into() }, Caller::Admin(0), Caller::Probe(Node::B1));
    let calls = [
        (admin, CallKind::Create { token: "create".into() }, Outcome::Key(key(1))),
        (Caller::Library(Zone::A), encrypt.clone(), ciphertext("1")),
        (admin, flip(1, "disable"), Outcome::Revoked(key(2))),
        (probe, encrypt.clone(), Outcome::Unusable),
        (admin, flip(1, "disable"), Outcome::Revoked(key(2))),
        (Caller::Admin(1), flip(1, "late"), Outcome::Changed),
        (probe, encrypt.clone(), Outcome::Unusable),
        (admin, flip(2, "enable"), Outcome::Unknown("no answer".into())),
        (probe, encrypt, ciphertext("2")),
        (admin, CallKind::Describe { key: "key".into() }, Outcome::Key(key(3))),
    ];
    let call = |((caller, ask, outcome), number): (_, Micros)| Call {
        caller,
        sent: 10 * number,
        returned: 10 * number + 5,
        ask,
        outcome,
    };
    History {
        calls: calls.into_iter().zip(0..).map(call).collect(),
        rounds: vec![Round { began: 0, mended: 50, whole: Ok(60), is_zone_loss_alone: true }],
        zone_losses: vec![ZoneLoss {
            at: 0,
            writes: vec![Resumed { kind: WriteKind::TagKey, took_ms: Ok(600.0) }],
        }],
        ends: vec![Ended {
            at: 9,
            node: Node::W,
            status: "exit status: 1".into(),
            said: "twinkeepd: full".into(),
            has_reason: true,
        }],
        promises: vec![Promise { at: 9, what: "it heals".into(), broken: None }],
        listed: Node::DATA.map(|node| Listed { at: 100, node, keys: vec![key(3)] }).into(),
        opened: Some(Opened { at: 100, right: 2, wrong: Vec::new() }),
        captured: Some(Captured {
            interfaces: vec!["eth0".into()],
            outside: 0,
            inside: Some(1000),
        }),
        started: vec![Workload::Backup, Workload::Database],
        root_rotations: vec![root_rotation()],
        backup: Some(complete_backup()),
        logins: vec![login()],
        secret_rotations: Some(SecretRotations {
            at: 100,
            requested: 4,
            versions: Node::DATA.map(|node| (node, Ok(4))).into(),
            status: String::new(),
        }),
        ..tenant::tests::valid()
    }
}

/// Returns the rules that the valid history violates after a modification.
pub(super) fn broken_by(change: impl FnOnce(&mut History)) -> Vec<&'static str> {
    let mut history = good();
    change(&mut history);
    check_history(&history)
        .into_iter()
        .filter(|verdict| !verdict.violations.is_empty())
        .map(|verdict| verdict.name)
        .collect()
}

#[test]
fn valid_history_passes_every_check_and_gives_each_a_case() {
    for verdict in check_history(&good()) {
        assert!(verdict.cases > 0 && verdict.violations.is_empty(), "{verdict:?}");
        let docs = include_str!("../../../docs/internals/verification.md");
        assert!(docs.contains(&format!("| `{}` |", verdict.name)));
    }
}

#[test]
fn two_winners_of_one_revision_are_a_violation() {
    assert_eq!(
        broken_by(|history| history.calls[LOST_RACE].outcome = Outcome::Key(key(2))),
        ["linearizable"]
    );
}

#[test]
fn change_applied_after_a_not_done_error_is_a_violation() {
    assert!(
        broken_by(|history| history.calls[ENABLE].outcome = Outcome::Failed(String::new()))
            .contains(&"linearizable")
    );
    assert!(
        broken_by(|history| history.calls[CREATE].outcome = Outcome::Failed(String::new()))
            .contains(&"idempotent")
    );
}

#[test]
fn lost_key_and_lost_change_are_violations() {
    assert_eq!(broken_by(|history| history.listed[2].keys.clear()), ["durable"]);
    assert_eq!(
        broken_by(|history| history.listed.iter_mut().for_each(|listed| listed.keys[0] = key(2))),
        ["durable"]
    );
}

#[test]
fn run_that_was_cut_off_does_not_pass() {
    assert_eq!(
        broken_by(|history| (history.listed, history.opened) = (Vec::new(), None)),
        ["durable", "decryptable"]
    );
}

#[test]
fn use_of_a_disabled_key_is_a_violation_only_after_an_effective_disable() {
    let used = |history: &mut History| {
        history.calls[REFUSED_USE].outcome = ciphertext("3");
        history.opened.as_mut().unwrap().right += 1;
    };
    assert_eq!(broken_by(used), ["revoked"]);
    let early = broken_by(|history| {
        used(history);
        history.calls[REFUSED_USE].sent = history.calls[DISABLE].returned - 1;
    });
    let pending = broken_by(|history| {
        used(history);
        history.calls[DISABLE].outcome = Outcome::Key(key(2));
    });
    assert!(early.is_empty() && pending.is_empty());
}

#[test]
fn run_whose_probes_never_met_a_disabled_key_does_not_pass() {
    let unmet =
        |history: &mut History| history.calls.retain(|call| call.outcome != Outcome::Unusable);
    assert_eq!(broken_by(unmet), ["revoked"]);
    let unanswered = |history: &mut History| {
        let refused = history.calls.iter_mut().filter(|call| call.outcome == Outcome::Unusable);
        refused.for_each(|call| call.outcome = Outcome::Failed(String::new()));
    };
    assert_eq!(broken_by(unanswered), ["revoked"]);
}

#[test]
fn run_in_which_no_disabled_key_was_ever_usable_does_not_pass() {
    let never_used = |history: &mut History| {
        history.calls.retain(|call| !matches!(call.outcome, Outcome::Ciphertext { .. }));
        history.opened.as_mut().unwrap().right = 0;
    };
    assert!(broken_by(never_used).contains(&"revoked"));
}

#[test]
fn temporarily_missing_key_and_one_failed_decryption_are_violations() {
    let wrong = Outcome::Wrong(String::new());
    assert_eq!(broken_by(|history| history.calls[DESCRIBE].outcome = wrong.clone()), ["monotonic"]);
    let unopened = |history: &mut History| {
        let call = &mut history.calls[DESCRIBE];
        (call.caller, call.ask, call.outcome) =
            (Caller::Library(Zone::A), CallKind::Decrypt, wrong);
    };
    assert_eq!(broken_by(unopened), ["decryptable"]);
}

#[test]
fn token_with_two_responses_or_two_keys_is_a_violation() {
    assert_eq!(
        broken_by(|history| history.calls[REPETITION].outcome = Outcome::Changed),
        ["idempotent"]
    );
    let twin = ObservedKey { id: "twin".into(), ..key(1) };
    assert_eq!(
        broken_by(|history| history
            .listed
            .iter_mut()
            .for_each(|listed| listed.keys.push(twin.clone()))),
        ["idempotent"]
    );
}

#[test]
fn decreasing_revision_is_a_violation() {
    assert_eq!(
        broken_by(|history| history.calls[DESCRIBE].outcome = Outcome::Key(key(1))),
        ["monotonic"]
    );
}

#[test]
fn undecryptable_ciphertext_and_repeated_salt_are_violations() {
    assert_eq!(broken_by(|history| history.opened.as_mut().unwrap().right = 1), ["decryptable"]);
    assert_eq!(broken_by(|history| history.calls[LATER_USE].outcome = ciphertext("1")), ["unique"]);
}

#[test]
fn failed_call_counts_only_when_a_lost_zone_is_the_only_fault() {
    let failed = |history: &mut History, is_alone| {
        history.calls[FIRST_USE].outcome = Outcome::Failed(String::new());
        history.opened.as_mut().unwrap().right -= 1;
        history.rounds[0].is_zone_loss_alone = is_alone;
    };
    assert_eq!(broken_by(|history| failed(history, true)), ["available"]);
    assert!(broken_by(|history| failed(history, false)).is_empty());
}

#[test]
fn write_that_never_resumes_is_a_violation_and_a_late_one_is_not() {
    let broken = |took_ms| broken_by(|history| history.zone_losses[0].writes[0].took_ms = took_ms);
    assert_eq!(broken(Err("TagKey failed".into())), ["resumed"]);
    assert!(broken(Ok(5000.0)).is_empty());
}

#[test]
fn failures_recorded_by_the_run_are_violations() {
    assert_eq!(broken_by(|history| history.rounds[0].whole = Err(String::new())), ["whole"]);
    assert_eq!(broken_by(|history| history.ends[0].has_reason = false), ["ends"]);
    assert_eq!(
        broken_by(|history| history.ends[0].status = "signal: 6 (SIGABRT)".into()),
        ["ends"]
    );
    assert_eq!(broken_by(|history| history.promises[0].broken = Some(String::new())), ["promises"]);
    assert_eq!(broken_by(|history| history.captured.as_mut().unwrap().outside = 1), ["contained"]);
    assert_eq!(
        broken_by(|history| history.captured.as_mut().unwrap().inside = Some(0)),
        ["contained"]
    );
}

#[test]
fn failed_call_through_an_agent_in_a_zone_loss_is_a_violation() {
    let failed = |history: &mut History| {
        let call = &mut history.calls[FIRST_USE];
        (call.caller, call.outcome) = (Caller::Agent(Zone::A), Outcome::Failed(String::new()));
        history.opened.as_mut().unwrap().right -= 1;
    };
    assert_eq!(broken_by(failed), ["available"]);
}

#[test]
fn incomplete_root_rotation_and_node_without_the_new_key_are_violations() {
    let changes: [fn(&mut RootRotation); 7] = [
        |rotation| rotation.new_label = Err("its state is Rewrapping".into()),
        |rotation| rotation.old_label = "2-new".into(),
        |rotation| rotation.nodes[1].1.as_mut().unwrap().is_sealed = true,
        |rotation| rotation.nodes[1].1.as_mut().unwrap().is_rewrapping = true,
        |rotation| rotation.nodes[1].1.as_mut().unwrap().label = "1-old".into(),
        |rotation| rotation.nodes[1].1 = Err("connection refused".into()),
        |rotation| rotation.nodes.truncate(3),
    ];
    for change in changes {
        assert_eq!(broken_by(|history| change(&mut history.root_rotations[0])), ["root"]);
    }
}

#[test]
fn damaged_or_short_backup_and_incomplete_restore_are_violations() {
    let changes: [fn(&mut Backup); 7] = [
        |backup| backup.chain.findings.push("an object is missing".into()),
        |backup| backup.chain.last_index -= 1,
        |backup| backup.restored = Err("the backup is damaged".into()),
        |backup| backup.restored.as_mut().unwrap().keys.clear(),
        |backup| *backup.restored.as_mut().unwrap().keys.get_mut("key").unwrap() -= 1,
        |backup| backup.restored.as_mut().unwrap().opened.wrong.push("ciphertext 1".into()),
        |backup| backup.restored.as_mut().unwrap().opened.right = 0,
    ];
    for change in changes {
        assert_eq!(broken_by(|history| change(history.backup.as_mut().unwrap())), ["backup"]);
    }
}

#[test]
fn failed_login_is_a_violation_unless_two_rotations_may_have_overtaken_it() {
    let broken = |requested: u64, is_served_after_failure: bool| {
        let error = Some("password authentication failed".to_owned());
        let failed = Login { requested, error, is_served_after_failure, ..login() };
        broken_by(|history| history.logins.push(failed))
    };
    assert_eq!(broken(3, false), ["database"]);
    assert_eq!(broken(4, true), ["database"]);
    assert!(broken(4, false).is_empty());
}

#[test]
fn stalled_or_repeated_secret_rotation_is_a_violation() {
    for version in [Ok(3), Ok(5), Err("no response".to_owned())] {
        let broken =
            broken_by(|history| history.secret_rotations.as_mut().unwrap().versions[2].1 = version);
        assert_eq!(broken, ["database"]);
    }
}

#[test]
fn workload_without_results_passes_only_if_it_did_not_start() {
    let without_results = |history: &mut History| {
        (history.backup, history.secret_rotations) = (None, None);
    };
    assert_eq!(broken_by(without_results), ["backup", "database"]);
    assert_eq!(broken_by(|history| history.logins.clear()), ["database"]);
    let not_started = broken_by(|history| {
        without_results(history);
        history.started.clear();
    });
    assert!(not_started.is_empty());
}
