//! Searches each model, and checks that it finds a counterexample without each safeguard.

use twinkeep_core::timing::TimingProfile;
use twinkeep_model::Node::{A1, A2, B1, B2, W};
use twinkeep_model::{
    Barrier, Boot, Gate, KeyPolicy, LostZone, Node, Nodes, Outage, Report, Safeguard, SyncLease,
    Watermark, Zone,
};
use twinkeep_raft::Timing;

const GATE: Gate =
    Gate { voters: Nodes::ALL, change_to: None, entries: 4, elections: 1, without: None };
const SYNC_LEASE: SyncLease = SyncLease { timing: Timing::DEFAULT, without: None };

const LEASE_KEPT: &str = "writes wait for a zone that has a sync lease";
const WRITE_KEPT: &str = "the next leader has every acknowledged write";

fn change(from: &[Node], to: &[Node]) -> Gate {
    let [voters, to] = [from, to].map(|nodes| Nodes::of(nodes.iter().copied()));
    Gate { voters, change_to: Some(to), entries: 6, ..GATE }
}

#[track_caller]
fn assert_holds(report: Report) {
    println!("{report}");
    assert!(report.violations.is_empty(), "an invariant is violated");
    assert!(report.unreached.is_empty(), "never reached: {:?}", report.unreached);
}

#[track_caller]
fn assert_violates(report: Report, invariant: &str) {
    println!("{report}");
    assert!(report.violations.contains_key(invariant), "no counterexample to: {invariant}");
}

#[test]
fn gate_holds_with_five_voters() {
    assert_holds(GATE.check());
}

#[test]
fn gate_holds_with_three_voters() {
    assert_holds(Gate { voters: Nodes::of([A1, B1, W]), entries: 6, elections: 2, ..GATE }.check());
}

#[test]
fn gate_holds_while_a_zone_is_added() {
    assert_holds(Gate { entries: 7, ..change(&[A1], &[A1, B1, W]) }.check());
}

#[test]
fn gate_holds_while_a_follower_is_replaced() {
    assert_holds(change(&[A1, B1, W], &[A1, B2, W]).check());
}

#[test]
fn gate_holds_while_the_leader_is_replaced() {
    assert_holds(change(&[A1, B1, W], &[A2, B1, W]).check());
}

#[test]
fn gate_holds_while_a_zone_is_removed() {
    assert_holds(change(&[A1, B1, W], &[A1]).check());
}

#[test]
fn sync_leases_expire_in_time() {
    for profile in [TimingProfile::Default, TimingProfile::WideArea] {
        assert_holds(SyncLease { timing: Timing::of(profile), ..SYNC_LEASE }.check());
    }
}

#[test]
fn lying_witness_makes_no_key_usable() {
    assert_holds(Watermark { without: None }.check());
}

#[test]
fn revoked_key_is_never_used() {
    for key in [KeyPolicy::FailClosed, KeyPolicy::Grace] {
        assert_holds(Barrier { key, without: None }.check());
    }
}

#[test]
fn old_disk_loses_no_write() {
    for outage in [Outage::None, Outage::ZoneLoss(Zone::A)] {
        assert_holds(Boot { outage, without: None }.check());
    }
}

#[test]
fn lost_zone_stays_out_after_a_recovery() {
    assert_holds(LostZone { without: None }.check());
}

mod negative_controls {
    use super::*;

    #[test]
    fn gate_needs_each_safeguard() {
        let replace = change(&[A1, B1, W], &[A1, B2, W]);
        let remove = change(&[A1, B1, W], &[A1]);
        let complete = "a zone with a sync lease has every acknowledged write";
        for (gate, safeguard, invariant) in [
            (GATE, Safeguard::LeasedZone, complete),
            (remove, Safeguard::LeasedZone, complete),
            (GATE, Safeguard::CompleteZone, complete),
            (GATE, Safeguard::FirstEntry, complete),
            (GATE, Safeguard::Gate, "a write is as durable as its response says"),
            (replace, Safeguard::JointMembership, "a leader has every committed entry"),
            (replace, Safeguard::MembershipApproval, "followers refuse the witness's membership"),
        ] {
            println!("without {safeguard:?}:");
            assert_violates(Gate { without: Some(safeguard), ..gate }.check(), invariant);
        }
    }

    #[test]
    fn sync_lease_needs_each_safeguard() {
        for safeguard in [Safeguard::SyncLease, Safeguard::TransferWait, Safeguard::ConfirmedLeader]
        {
            println!("without {safeguard:?}:");
            let report = SyncLease { without: Some(safeguard), ..SYNC_LEASE }.check();
            assert_violates(report, LEASE_KEPT);
        }
    }

    #[test]
    fn watermark_needs_each_safeguard() {
        let released = "a usable key was released by a data leader";
        for (safeguard, invariant) in [
            (Safeguard::Marker, released),
            (Safeguard::WatermarkSender, released),
            (Safeguard::WatermarkLog, released),
            (Safeguard::DataCopies, "only SINGLE_ZONE relies on the witness"),
        ] {
            println!("without {safeguard:?}:");
            assert_violates(Watermark { without: Some(safeguard) }.check(), invariant);
        }
    }

    #[test]
    fn barrier_needs_each_safeguard() {
        for (key, safeguard) in [
            (KeyPolicy::FailClosed, Safeguard::FreshnessLease),
            (KeyPolicy::FailClosed, Safeguard::NewLeadersWait),
            (KeyPolicy::FailClosed, Safeguard::SecondCheck),
            (KeyPolicy::FailClosed, Safeguard::VoteOrder),
            (KeyPolicy::FailClosed, Safeguard::ReturnTicket),
            (KeyPolicy::Grace, Safeguard::DiskConfirmation),
            (KeyPolicy::Grace, Safeguard::BarrierSync),
        ] {
            println!("without {safeguard:?}:");
            let report = Barrier { key, without: Some(safeguard) }.check();
            assert_violates(report, "no call uses the key after effective_everywhere");
        }
    }

    #[test]
    fn old_disk_needs_each_safeguard() {
        for safeguard in [Safeguard::BootHandshake, Safeguard::StartCheck] {
            println!("without {safeguard:?}:");
            assert_violates(
                Boot { outage: Outage::None, without: Some(safeguard) }.check(),
                WRITE_KEPT,
            );
        }
    }

    #[test]
    fn recovery_needs_peer_confirmation() {
        let report = LostZone { without: Some(Safeguard::PeerConfirmation) }.check();
        assert_violates(report, "the lost side has no quorum after a recovery");
    }
}

/// Counterexamples with all safeguards on. `docs/internals/model.md` describes them.
mod known_limits {
    use super::*;

    #[test]
    fn old_disk_with_only_outdated_peers_loses_a_write() {
        for outage in [Outage::Partition, Outage::ZoneLoss(Zone::B)] {
            assert_violates(Boot { outage, without: None }.check(), WRITE_KEPT);
        }
    }
}
