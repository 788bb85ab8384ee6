//! Segments that are removed or cut right before a restart.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use twinkeep_audit::{Finding, Log, Options, SEGMENT_BYTES_MIN, verify};

use crate::support;

fn open(path: &Path) -> Log {
    let options = Options {
        segment_bytes: SEGMENT_BYTES_MIN,
        reserve_bytes: SEGMENT_BYTES_MIN,
        ..Options::default()
    };
    let clock = Arc::new(support::SteadyClock::default());
    Log::open(path, support::identity(), &options, clock).expect("the log opens")
}

fn segments(path: &Path) -> Vec<PathBuf> {
    let numbered = (1..).map(|number: u64| path.join(format!("segment-{number:020}")));
    numbered.take_while(|segment| segment.exists()).collect()
}

#[test]
fn records_removed_from_a_stopped_log_are_reported_until_acknowledged() {
    type Change = fn(&Path, &[PathBuf]);
    let changes: [(&str, Change); 5] = [
        ("all segments", |_, all| all.iter().for_each(|one| fs::remove_file(one).unwrap())),
        ("the directory", |path, _| fs::remove_dir_all(path).unwrap()),
        ("the newest segment", |_, all| fs::remove_file(all.last().unwrap()).unwrap()),
        ("the oldest segment", |_, all| fs::remove_file(&all[0]).unwrap()),
        ("the end of the newest segment", |_, all| {
            let file = fs::OpenOptions::new().write(true).open(all.last().unwrap()).unwrap();
            file.set_len(100).unwrap();
        }),
    ];
    for (removed, change) in changes {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("audit");
        let log = open(&path);
        (0..1500).for_each(|n| drop(log.append(support::call(n)).unwrap()));
        let head = log.close().unwrap();
        drop(log);
        let all = segments(&path);
        assert!(all.len() >= 3, "{all:?}");
        change(&path, &all);
        assert!(!verify(&path, None).is_ok_and(|report| report.is_intact()), "{removed}");

        for _ in 0..2 {
            let log = open(&path);
            assert!(log.status().segments_lost > 0, "{removed}");
            // No sequence is used twice, and readers get past the gap.
            let (mut tail, newest) = (log.tail(1), log.status().head.sequence);
            assert!(newest > head.sequence, "{removed}");
            while !tail.read(usize::MAX).unwrap().is_empty() {}
            assert_eq!(tail.next_sequence(), newest + 1, "{removed}");
            log.close().unwrap();
        }
        fs::remove_file(parent.path().join("audit.gaps")).unwrap();
        let log = open(&path);
        assert_eq!(log.status().segments_lost, 0, "{removed}");
        let findings = verify(&path, None).unwrap().findings;
        assert!(
            matches!(findings[..], [Finding::MissingSegments { .. }]),
            "{removed}: {findings:?}"
        );
    }
}

#[test]
fn gap_found_at_shutdown_is_reported_by_the_next_run() {
    let parent = tempfile::tempdir().unwrap();
    let path = parent.path().join("audit");
    let log = open(&path);
    fs::rename(&segments(&path)[0], parent.path().join("moved")).unwrap();
    log.close().unwrap();
    drop(log);
    assert!(open(&path).status().segments_lost > 0);
}
