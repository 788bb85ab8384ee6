//! Checks that a power cut at any moment loses no acknowledged vote or entry. A real log runs on a
//! file system that loses or tears unsynced writes.
//!
//! Oracle: changes reach the disk in order, so after a crash the log must equal its state after
//! *some* change at or after the last acknowledged one. A log that fails to open is also a
//! violation, because writes are only torn here, never corrupted.
//!
//! `TWINKEEP_SEEDS` sets how many seeds run (default 20, or 200 in the full tier), `TWINKEEP_SEED`
//! runs one alone. Without FUSE the tests report that they were skipped.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod workload;

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use twinkeep_core::id::{ClusterId, NodeId};
use twinkeep_storage::state::Applied;
use twinkeep_storage::{Identity, LogDb, SnapshotStore, StateDb};
use twinkeep_testkit::crashfs::CrashFs;

use twinkeep_testkit::tier;
use workload::{OpenLog, Run, Violation};

const CONTROL_SEEDS: u64 = 24;
/// Number of power cuts per disk. The log is reopened and written to between cuts.
const CUTS_PER_SEED: usize = 4;
/// Number of seeds that run in parallel.
const THREADS: u64 = 2;
const OWN: Identity = Identity { cluster: ClusterId::from_bytes([7; 16]), node: NodeId::FIRST };

#[test]
fn no_vote_and_no_acknowledged_entry_is_lost() {
    if !has_fuse() {
        return;
    }
    let outcome = run_all(tier::sized(20, 200), LogDb::open);
    outcome.violations.iter().for_each(|violation| eprintln!("{violation}"));
    println!("{} power cuts, {} acknowledged changes", outcome.cuts, outcome.acknowledged);
    assert!(outcome.violations.is_empty(), "{} seeds lost something", outcome.violations.len());
    assert!(outcome.acknowledged > outcome.cuts, "the workload hardly got anywhere");
}

/// The negative control: the same test must fail on a log that does not sync.
#[test]
fn log_without_sync_is_caught() {
    if !has_fuse() {
        return;
    }
    let Outcome { violations, .. } = run_all(CONTROL_SEEDS, LogDb::danger_open_unsynced);
    let lost = violations.iter().filter(|violation| violation.is_loss()).count();
    println!("without sync {lost} seeds lost something, {} were refused", violations.len() - lost);
    let example = violations.iter().find(|violation| violation.is_loss());
    println!("for example {}", example.expect("a log without sync lost nothing"));
}

/// Found by `make chaos`, seed 1. A checkpoint was moved out of a work folder, a power cut left it
/// in both places, and the next start deleted the work folder together with the snapshot's files.
/// The log was already purged, so the node never started again.
#[test]
fn snapshot_survives_a_power_cut_and_restart() {
    if !has_fuse() {
        return;
    }
    for seed in 0..8 {
        let mut disk = CrashFs::mount().unwrap();
        let snapshots = disk.path().join("snapshots");
        let open = || SnapshotStore::open(&snapshots, OWN.cluster).unwrap();
        let sign = |_: &[u8]| Ok::<_, std::io::Error>(vec![0; 64]);
        open().build(&first_state(&disk), OWN, 1, sign).unwrap();
        disk.crash(seed).unwrap();
        assert!(open().latest().is_some_and(|kept| kept.verify().is_ok()), "seed {seed}");
    }
}

/// Found by `make chaos`, seed 2. The directory entry of a node's first state folder was never
/// synced, and a power cut removed the folder long after the log had been purged.
#[test]
fn flushed_state_survives_a_power_cut() {
    if !has_fuse() {
        return;
    }
    for seed in 0..8 {
        let mut disk = CrashFs::mount().unwrap();
        first_state(&disk).flush().unwrap();
        disk.crash(seed).unwrap();
        let state = StateDb::open(&disk.path().join("state"), OWN).unwrap();
        assert!(state.applied().unwrap().is_some(), "seed {seed}");
    }
}

/// Creates a state, and applies one entry.
fn first_state(disk: &CrashFs) -> StateDb {
    let state = StateDb::open(&disk.path().join("state"), OWN).unwrap();
    state.commit(state.begin(), &Applied { index: 1, meta: Vec::new() }).unwrap();
    state
}

/// Returns whether FUSE is available, and reports the skip if not.
fn has_fuse() -> bool {
    let Err(error) = CrashFs::mount() else { return true };
    println!("skipped: power cuts need FUSE (install fuse3 and allow /dev/fuse): {error}");
    false
}

#[derive(Default)]
struct Outcome {
    cuts: usize,
    acknowledged: usize,
    violations: Vec<Violation>,
}

/// Runs all seeds.
fn run_all(seeds: u64, open: OpenLog) -> Outcome {
    let number = |name| std::env::var(name).ok().map(|text| text.parse().expect("a number"));
    let (first, count) = match number("TWINKEEP_SEED") {
        Some(seed) => (seed, 1),
        None => (0, number("TWINKEEP_SEEDS").unwrap_or(seeds)),
    };
    let next = AtomicU64::new(first);
    let outcome = Mutex::new(Outcome::default());
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + count {
                return;
            }
            let result = Run::new(seed, open).cut_power(CUTS_PER_SEED);
            let mut outcome = outcome.lock().unwrap();
            outcome.cuts += CUTS_PER_SEED;
            match result {
                Ok(acknowledged) => outcome.acknowledged += acknowledged,
                Err(violation) => outcome.violations.push(violation),
            }
        }
    };
    std::thread::scope(|scope| (0..THREADS).for_each(|_| drop(scope.spawn(work))));
    outcome.into_inner().unwrap()
}
