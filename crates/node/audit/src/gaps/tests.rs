//! Ordinary events raise no alarm. `tests/audit/gaps.rs` has the alarms.

use std::fs;

use twinkeep_core::audit::Retention;
use twinkeep_core::id::NodeId;

use super::*;
use crate::segment;
use crate::testing::{
    LogDirectory, ManualClock, TestSigner, append_durably, close, directory, identity, large_call,
    open, options,
};
use crate::{Log, verify};

/// Writes about nine segments, and prunes the older ones.
fn fill_and_prune(log: &Log) {
    (0..100).for_each(|n| append_durably(log, large_call(n)));
    let limits = Retention { max_bytes: Some(600_000), max_age_s: None };
    let mut retainer = log.retainer();
    while retainer.step(limits, 0, &TestSigner(1), |wanted| wanted).unwrap().has_more {}
}

fn assert_no_gap(directory: &LogDirectory) {
    let log = open(directory.path()).unwrap();
    assert_eq!(log.status().segments_lost, 0);
    close(log);
    let report = verify(directory.path(), None).unwrap();
    assert!(report.is_intact(), "{report}");
}

/// A power cut leaves an old or torn head file, and release 0.2.0 does not update it.
#[test]
fn outdated_or_damaged_head_file_and_retention_are_no_gap() {
    let directory = directory();
    let log = open(directory.path()).unwrap();
    let old = fs::read(directory.head_file()).unwrap();
    fill_and_prune(&log);
    assert_eq!(log.status().segments_lost, 0);
    drop(log);
    assert!(directory.path().join("pruned").exists());
    assert_no_gap(&directory);
    for bytes in [&old[..], &old[..50], &[0xff; 200][..], &[][..]] {
        fs::write(directory.head_file(), bytes).unwrap();
        assert!(verify(directory.path(), None).unwrap().is_intact());
        assert_no_gap(&directory);
    }
}

#[test]
fn head_from_before_a_recovery_is_no_gap() {
    let directory = directory();
    close(open(directory.path()).unwrap());
    fs::remove_dir_all(directory.path()).unwrap();
    let recovered = Identity { node: NodeId::new(9).unwrap(), ..identity() };
    let clock = Arc::new(ManualClock::default());
    let log = Log::open(directory.path(), recovered, &options(), clock).unwrap();
    assert_eq!((log.status().segments_lost, log.status().head.sequence), (0, 1));
}

#[test]
fn acknowledged_gap_is_not_reported_again_after_pruning() {
    let directory = directory();
    let log = open(directory.path()).unwrap();
    (0..40).for_each(|n| append_durably(&log, large_call(n)));
    fs::remove_file(directory.path().join(segment::file_name(1))).unwrap();
    fill_and_prune(&log);
    assert_eq!(log.status().segments_lost, 1);
    close(log);
    let list = directory.path().with_extension("gaps");
    assert_eq!(
        fs::read_to_string(&list).unwrap(),
        "2023-11-14T22:13:20Z audit segments are missing: 1 in total\n"
    );
    fs::remove_file(list).unwrap();
    assert_eq!(open(directory.path()).unwrap().status().segments_lost, 0);
}
