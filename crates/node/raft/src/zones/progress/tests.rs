use super::*;

const TICK: Duration = Duration::from_millis(25);
const SECOND: Duration = Duration::from_secs(1);
const LIMIT: Duration = Timing::DEFAULT.progress_limit;
/// The other voters of a 1+1+1 cluster.
const ZONE: u64 = 2;
const WITNESS: u64 = 3;

/// A leader that appends an entry of 100 bytes at each poll.
struct Leader {
    monitor: ProgressMonitor,
    sample: Sample,
    now: Instant,
}

impl Leader {
    /// Returns a leader whose cluster has been healthy for a second.
    fn new() -> Self {
        let (now, voter) = (Instant::now(), VoterSample::default());
        let voters = BTreeMap::from([(ZONE, voter), (WITNESS, voter)]);
        let sample = Sample { has_committed_own: true, voters, ..Sample::default() };
        let monitor = ProgressMonitor::new(&Config::default(), now);
        let mut leader = Self { monitor, sample, now };
        assert_eq!(leader.run(SECOND, |_, _| {}), None);
        leader
    }

    /// Polls once. `fault` gets the previous sample, and changes that of a healthy cluster.
    fn poll(&mut self, fault: impl Fn(&Sample, &mut Sample)) -> Option<Stall> {
        self.now += TICK;
        let index = Some(self.sample.appended.unwrap_or(100) + 1);
        let voter = VoterSample { matched: index, silent_for: Some(TICK), ..Default::default() };
        let mut next = Sample {
            has_quorum: true,
            slack: Duration::ZERO,
            appended: index,
            appended_bytes: self.sample.appended_bytes + 100,
            committed: index,
            has_committed_own: true,
            synced: index,
            applied: index,
            applied_elsewhere: index,
            voters: BTreeMap::from([(ZONE, voter), (WITNESS, voter)]),
        };
        fault(&self.sample, &mut next);
        self.sample = next;
        self.monitor.poll(&self.sample, self.now)
    }

    /// Polls for some time, or until the leader stalls.
    fn run(&mut self, time: Duration, fault: impl Fn(&Sample, &mut Sample)) -> Option<Stall> {
        (0..time.as_millis() / TICK.as_millis()).find_map(|_| self.poll(&fault))
    }

    fn zone(&self) -> Progress {
        self.monitor.voters[&ZONE].progress
    }

    fn waits_for_zone(&self) -> bool {
        self.monitor.voters[&ZONE].wait_left > Some(Duration::ZERO)
    }
}

fn zone(sample: &mut Sample) -> &mut VoterSample {
    sample.voters.get_mut(&ZONE).unwrap()
}

fn zone_is_stuck(before: &Sample, next: &mut Sample) {
    zone(next).matched = before.voters[&ZONE].matched;
}

/// Returns a fault that keeps the zone some time behind.
fn zone_is_behind_by(ms: u64) -> impl Fn(&Sample, &mut Sample) {
    move |before, next| {
        let matched = next.appended.map(|last| last - ms / 25);
        zone(next).matched = matched.max(before.voters[&ZONE].matched);
    }
}

fn own_disk_hangs(before: &Sample, next: &mut Sample) {
    (next.synced, next.applied) = (before.synced, before.applied);
}

fn nothing_commits(before: &Sample, next: &mut Sample) {
    (next.committed, next.applied) = (before.committed, before.applied);
    next.applied_elsewhere = before.applied;
    next.voters = before.voters.clone();
}

#[test]
fn voter_is_left_out_at_the_limit_whatever_its_heartbeats_say() {
    let mut leader = Leader::new();
    assert_eq!(leader.zone(), Progress::KeepingUp);
    assert_eq!(leader.run(LIMIT, zone_is_stuck), None);
    assert_eq!(leader.zone(), Progress::Lagging);
    assert_eq!(leader.run(2 * TICK, zone_is_stuck), None);
    assert_eq!(leader.zone(), Progress::LeftOut);
    assert_eq!(leader.monitor.voters[&WITNESS].progress, Progress::KeepingUp);
}

#[test]
fn voter_returns_once_it_has_kept_up_for_a_while() {
    let mut leader = Leader::new();
    leader.run(2 * LIMIT, zone_is_stuck);
    leader.run(10 * SECOND, zone_is_behind_by(1_500));
    leader.run(LAG_MEMORY - TICK, |_, _| {});
    assert_eq!(leader.zone(), Progress::LeftOut);
    leader.poll(|_, _| {});
    assert_eq!(leader.zone(), Progress::KeepingUp);
}

#[test]
fn voter_that_was_down_returns_as_soon_as_it_has_caught_up() {
    let mut leader = Leader::new();
    leader.run(10 * SECOND, |before, next| {
        *zone(next) = VoterSample { silent_for: Some(SILENCE_MAX), ..before.voters[&ZONE] };
    });
    leader.run(SECOND / 2, zone_is_stuck);
    assert_eq!(leader.zone(), Progress::LeftOut);
    leader.poll(|_, _| {});
    assert_eq!(leader.zone(), Progress::KeepingUp);
}

#[test]
fn slow_voter_stays_in_the_gate_and_is_reported() {
    for (ms, progress) in [(700, Progress::KeepingUp), (1_900, Progress::Lagging)] {
        let mut leader = Leader::new();
        assert_eq!(leader.run(10 * SECOND, zone_is_behind_by(ms)), None);
        assert_eq!(leader.zone(), progress);
        assert!(leader.monitor.voters[&ZONE].is_slow());
        assert!(!leader.monitor.voters[&WITNESS].is_slow() && !leader.monitor.own.is_slow());
        leader.run(10 * SECOND, |_, _| {});
        assert!(!leader.monitor.voters[&ZONE].is_slow());
    }
}

#[test]
fn nobody_is_blamed_when_every_disk_is_slow() {
    let mut leader = Leader::new();
    // A commit takes 3 s, and the leader and the zone need 1.9 s more.
    let slow = |before: &Sample, next: &mut Sample| {
        let ago = |ms: u64| next.appended.map(|last| last.saturating_sub(ms / 25));
        let (committed, late) = (ago(3_000).max(before.committed), ago(4_900).max(before.synced));
        (next.committed, next.synced, next.applied) = (committed, late, late);
        next.voters.values_mut().for_each(|voter| voter.matched = committed);
        zone(next).matched = late;
    };
    assert_eq!(leader.run(60 * SECOND, slow), None);
    assert_eq!(leader.zone(), Progress::KeepingUp);
    assert!(!leader.monitor.is_commit_late);
}

#[test]
fn leader_stays_while_every_disk_hangs_and_when_its_own_returns_first() {
    let mut leader = Leader::new();
    let all_hang = |before: &Sample, next: &mut Sample| {
        nothing_commits(before, next);
        own_disk_hangs(before, next);
    };
    assert_eq!(leader.run(60 * SECOND, all_hang), None);
    assert!(leader.monitor.is_commit_late);
    assert_eq!(leader.run(SECOND, nothing_commits), None);
}

#[test]
fn large_entries_extend_the_limit_by_at_most_one_message() {
    let mut leader = Leader::new();
    leader.poll(|before, next| {
        zone_is_stuck(before, next);
        next.appended_bytes += 100 << 20;
    });
    leader.run(LIMIT + 4 * SECOND - TICK, zone_is_stuck);
    assert_eq!(leader.zone(), Progress::Lagging);
    leader.poll(zone_is_stuck);
    assert_eq!(leader.zone(), Progress::LeftOut);
}

#[test]
fn time_in_a_pause_or_without_a_quorum_does_not_count() {
    let mut leader = Leader::new();
    let fault = |before: &Sample, next: &mut Sample| {
        zone_is_stuck(before, next);
        own_disk_hangs(before, next);
    };
    leader.poll(fault);
    leader.now += 60 * SECOND;
    assert_eq!(leader.poll(fault), None);
    let stalled = leader.run(60 * SECOND, |before, next| {
        fault(before, next);
        next.has_quorum = false;
    });
    assert_eq!((stalled, leader.zone()), (None, Progress::KeepingUp));
}

#[test]
fn leader_stalls_when_its_disk_lacks_a_committed_entry() {
    let mut leader = Leader::new();
    assert_eq!(leader.run(16 * TICK, own_disk_hangs), None);
    assert_eq!(leader.run(2 * TICK, own_disk_hangs), Some(Stall::Sync));
}

#[test]
fn surprise_is_waited_for_briefly_also_after_an_outage() {
    let mut leader = Leader::new();
    for _ in 0..2 {
        leader.run(10 * TICK, zone_is_stuck);
        assert!(leader.waits_for_zone());
        leader.run(2 * TICK, zone_is_stuck);
        assert!(!leader.waits_for_zone());
        leader.run(2 * LIMIT, zone_is_stuck);
        leader.poll(|_, _| {});
    }
}

#[test]
fn steadily_slow_voter_is_waited_for_again() {
    for ms in [400, 1_400] {
        let mut leader = Leader::new();
        leader.run(2 * SECOND, zone_is_behind_by(ms));
        for _ in 0..200 {
            leader.poll(zone_is_behind_by(ms));
            assert!(leader.waits_for_zone(), "{ms} ms");
        }
    }
}

#[test]
fn idle_leader_forgets_one_delay_but_not_a_slow_disk() {
    for has_slow_disk in [false, true] {
        let mut leader = Leader::new();
        leader.run(32 * TICK, zone_is_stuck);
        leader.poll(|_, _| {});
        leader.run(LATENESS_MEMORY, |before, next| {
            *next = before.clone();
            zone(next).has_slow_disk = has_slow_disk;
        });
        leader.run(20 * TICK, |before, next| {
            zone_is_stuck(before, next);
            zone(next).has_slow_disk = has_slow_disk;
        });
        assert_eq!(leader.waits_for_zone(), has_slow_disk);
    }
}

#[test]
fn links_are_suspected_only_briefly_even_if_that_costs_the_quorum() {
    let mut leader = Leader::new();
    let suspicions = [4 * TICK, 2 * TICK, LIMIT].map(|time| {
        leader.run(time, |before, next| {
            nothing_commits(before, next);
            next.has_quorum = time != LIMIT;
        });
        leader.monitor.suspects_links
    });
    assert_eq!(suspicions, [false, true, false]);
}

#[test]
fn leader_stalls_when_it_alone_applies_nothing() {
    let stuck = |before: &Sample, next: &mut Sample| next.applied = before.applied;
    assert_eq!(Leader::new().run(LIMIT + SECOND, stuck), Some(Stall::Apply));
    let everywhere = |before: &Sample, next: &mut Sample| {
        (next.applied, next.applied_elsewhere) = (before.applied, before.applied);
    };
    assert_eq!(Leader::new().run(60 * SECOND, everywhere), None);
}

#[test]
fn leader_stalls_when_a_responding_majority_commits_nothing() {
    let mut leader = Leader::new();
    assert_eq!(leader.run(LIMIT + COMMIT_GRACE, nothing_commits), None);
    assert_eq!(leader.run(4 * TICK, nothing_commits), Some(Stall::Commit));
}

#[test]
fn leader_waits_while_the_voter_that_it_needs_catches_up() {
    let mut leader = Leader::new();
    leader.run(100 * SECOND, zone_is_stuck);
    let snapshot = |before: &Sample, next: &mut Sample| {
        nothing_commits(before, next);
        zone(next).gets_snapshot = true;
    };
    assert_eq!(leader.run(20 * SECOND, snapshot), None);
    let entries = |before: &Sample, next: &mut Sample| {
        nothing_commits(before, next);
        zone(next).gets_snapshot = false;
        zone(next).matched = zone(next).matched.map(|matched| matched + 1);
    };
    assert_eq!(leader.run(20 * SECOND, entries), None);
    assert_eq!(leader.run(10 * SECOND, nothing_commits), Some(Stall::Commit));
}

#[test]
fn endless_snapshot_does_not_hide_a_stalled_commit() {
    let snapshot = |before: &Sample, next: &mut Sample| {
        nothing_commits(before, next);
        zone(next).gets_snapshot = true;
    };
    assert_eq!(Leader::new().run(CATCH_UP_MAX + 6 * SECOND, snapshot), Some(Stall::Commit));
    // Among five voters, that voter and the leader are no majority.
    let mut leader = Leader::new();
    let stuck = leader.sample.voters[&WITNESS];
    leader.sample.voters.extend([(4, stuck), (5, stuck)]);
    assert_eq!(leader.run(6 * SECOND, snapshot), Some(Stall::Commit));
}
