//! The snapshot schedule: due times, stale reports and secrets.

use twinkeep_core::audit::{Bucket, Destination};
use twinkeep_core::backup::{
    BackupChange, BackupEdit, BackupLinks, Backups, Failure, LogBackup, LogHead, LogReport, Plan,
    Schedule, Success,
};
use twinkeep_core::id::DestinationId;
use twinkeep_state::apply::signed_ms;
use twinkeep_testkit::records::sealed;

use super::*;

const HOUR_MS: u64 = 3_600_000;

fn set(url: &str, credential: u8) -> BackupEdit {
    let credential = DestinationId::from_bytes([credential; 16]);
    let (kind, owner, row) = Destination::secret_id(credential);
    let bucket = Bucket { url: url.into(), access_key_id: "id".into(), ca_pem: String::new() };
    BackupEdit::Set(
        Plan { bucket, credential, interval_s: 3600, keep: 2, continuous: None },
        Some(Box::new(sealed(kind, owner, row))),
    )
}

fn saved(saved_ms: u64) -> BackupEdit {
    BackupEdit::Saved(Success { name: "name".into(), saved_ms, bytes: 1 })
}

fn command(node: &Node, edit: BackupEdit) -> Command {
    BackupChange { edit, expected: Backups::current(&node.state).unwrap().revision }.into()
}

fn edit(node: &mut Node, edit: BackupEdit) -> Option<Schedule> {
    let command = command(node, edit);
    applied(node, command);
    Backups::current(&node.state).unwrap().schedule
}

fn raised() -> Node {
    let mut node = two_zones();
    applied(&mut node, Command::RaiseVersion { to: version::BACKUPS, expected: Revision::FIRST });
    node
}

#[test]
fn snapshot_is_due_once_per_interval_even_if_clocks_differ() {
    let (mut node, now) = (raised(), 100 * HOUR_MS + 500);
    assert_eq!(edit(&mut node, set("a", 1)).unwrap().due_ms(now), Some(now));
    let schedule = edit(&mut node, saved(now)).unwrap();
    for clock in [now, now - 5000, now + 9 * HOUR_MS] {
        assert_eq!(schedule.due_ms(clock), Some(101 * HOUR_MS));
    }
    // The clock was a day ahead and has been corrected.
    let corrected = now - 24 * HOUR_MS;
    assert_eq!(schedule.due_ms(corrected), Some(corrected));
    assert!(schedule.age_s(corrected) > schedule.plan.age_max_s());
}

#[test]
fn results_belong_to_one_bucket() {
    let mut node = raised();
    edit(&mut node, set("a", 1));
    edit(&mut node, saved(1));
    let failed =
        edit(&mut node, BackupEdit::Failed(Failure { at_ms: 2, message: "down".into() })).unwrap();
    assert!(failed.success.is_some() && failed.failure.is_some());
    assert_eq!(edit(&mut node, saved(3)).unwrap().failure, None);
    assert_eq!(edit(&mut node, set("a", 2)).unwrap().success.unwrap().saved_ms, 3);
    let late = command(&node, saved(4));
    assert_eq!(edit(&mut node, set("b", 3)).unwrap().success, None);
    assert!(matches!(refusal(&mut node, late), Refusal::RevisionMismatch { .. }));
}

#[test]
fn replaced_and_disabled_secrets_are_deleted_and_cannot_be_replayed() {
    let mut node = raised();
    let stored = |node: &Node| {
        [1, 2].map(|n| {
            SealedRecord::load(
                &node.state,
                &Destination::secret_id(DestinationId::from_bytes([n; 16])),
            )
            .unwrap()
            .is_some()
        })
    };
    let first = command(&node, set("a", 1));
    applied(&mut node, first.clone());
    edit(&mut node, set("a", 2));
    assert_eq!(stored(&node), [false, true]);
    assert_eq!(edit(&mut node, BackupEdit::Disable), None);
    refusal(&mut node, first);
    assert_eq!(stored(&node), [false, false]);
}

fn continuous(url: &str, credential: u8) -> BackupEdit {
    let BackupEdit::Set(plan, secret) = set(url, credential) else { unreachable!() };
    BackupEdit::Set(Plan { continuous: Some(true), ..plan }, secret)
}

fn shipped(credential: u8, last: Option<u64>) -> Command {
    let head = last.map(|last| LogHead {
        incarnation: Incarnation::FIRST,
        epoch: Epoch::FIRST,
        start: 0,
        last,
        sha256: [1; 32],
    });
    let backup = LogBackup { head, complete_ms: 1, gap: None, failure: None };
    LogReport { credential: DestinationId::from_bytes([credential; 16]), backup }.into()
}

/// Returns the last shipped index, if the row exists.
fn progress(node: &Node) -> Option<Option<u64>> {
    LogBackup::load(&node.state, &()).unwrap().map(|backup| backup.head.map(|head| head.last))
}

#[test]
fn progress_exists_exactly_while_the_schedule_is_continuous_and_not_paused() {
    let node = &mut secrets::raised(version::CONTINUOUS_BACKUP);
    edit(node, set("a", 1));
    assert_eq!(progress(node), None);
    edit(node, continuous("a", 1));
    let created = LogBackup::load(&node.state, &()).unwrap().unwrap();
    assert_eq!((created.lag_s(START_MS + 3000), created.head), (3, None));
    for (change, expected) in [
        (continuous("a", 1), Some(Some(1))),
        (saved(1), Some(Some(1))),
        (continuous("b", 1), Some(None)),
        (set("a", 1), None),
        (BackupEdit::Disable, None),
    ] {
        edit(node, continuous("a", 1));
        applied(node, shipped(1, Some(1)));
        edit(node, change.clone());
        assert_eq!(progress(node), expected, "{change:?}");
    }

    edit(node, continuous("a", 1));
    applied(node, shipped(1, Some(1)));
    numbering::restored(node);
    assert_eq!(progress(node), None);
    let resume = command(node, continuous("a", 1));
    numbering::apply_in_second_incarnation(node, resume);
    assert_eq!(progress(node), Some(None));
}

#[test]
fn links_need_cluster_version_23_and_outlive_the_schedule_of_their_bucket() {
    let success = Success { name: "name".into(), saved_ms: 1, bytes: 1 };
    let with_receipt = BackupEdit::SavedWithReceipt(success, vec!["receipt".into()]);
    let node = &mut secrets::raised(ClusterVersion(22));
    edit(node, continuous("a", 1));
    applied(node, shipped(1, Some(1)));
    assert_eq!(BackupLinks::load(&node.state, &()).unwrap(), None);

    let node = &mut secrets::raised(version::BACKUP_HISTORY);
    edit(node, continuous("a", 1));
    applied(node, shipped(1, Some(1)));
    applied(node, shipped(1, Some(2)));
    edit(node, with_receipt);
    edit(node, BackupEdit::Disable);
    for (url, count) in [("a", 1), ("b", 0)] {
        let plan = edit(node, set(url, 2)).unwrap().plan;
        let links = BackupLinks::of(&node.state, &plan).unwrap();
        assert_eq!((links.chains.len(), links.objects.len()), (count, count));
        assert!(links.chains.iter().all(|end| end.head.last == 2));
    }
}

#[test]
fn report_that_is_late_or_for_another_plan_changes_nothing() {
    let node = &mut secrets::raised(version::CONTINUOUS_BACKUP);
    assert_eq!(refusal(node, shipped(1, Some(1))), Refusal::StaleLogReport);
    edit(node, continuous("a", 1));
    let before = Backups::current(&node.state).unwrap();
    for last in [None, Some(5), Some(5)] {
        applied(node, shipped(1, last));
    }
    let own_index = node.index + 1;
    for stale in
        [shipped(1, Some(own_index)), shipped(1, Some(4)), shipped(1, None), shipped(2, Some(6))]
    {
        assert_eq!(refusal(node, stale), Refusal::StaleLogReport);
    }
    assert_eq!(Backups::current(&node.state).unwrap(), before);
}

#[test]
fn only_the_reports_of_an_idle_cluster_are_routine() {
    let node = raised();
    for routine in [Command::Clock { unix_ms: 0 }, shipped(1, None), command(&node, saved(1))] {
        assert!(routine.is_routine(), "{routine:?}");
    }
    for change in [create_key(1), command(&node, BackupEdit::Disable)] {
        assert!(!change.is_routine(), "{change:?}");
    }
}

#[test]
fn only_a_trusted_batch_has_a_signing_time() {
    let node = two_zones();
    let time =
        |payload: &[u8]| signed_ms(&node.state, payload, &node.trust(), &RingVerifier).unwrap();
    let batch = |signer, key: &Ed25519KeyPair| node.signed_by(signer, key, vec![]).to_bytes();
    assert_eq!(time(&batch(1, &node.key)), Some(START_MS));
    for untrusted in [batch(1, &pair(9)), batch(3, &node.key), vec![1, 2, 3]] {
        assert_eq!(time(&untrusted), None);
    }
}
