//! The partial failures, which are injected into Twinkeep and etcd in the same way.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until};
use twinkeep_dev::SyncFault;
use twinkeep_tests::network::{Fault, Network};

/// How long each fault is held.
pub(crate) const HOLD: Duration = Duration::from_secs(10);
/// The size of one write at the start of each fault, so that an entry exceeds a packet.
pub(crate) const LARGE_WRITE_BYTES: usize = 4096;
/// The black hole's limit. It is below the segment size of 1,200 bytes on Twinkeep's peer
/// connections, which would otherwise avoid the fault.
const PACKET_MAX: u16 = 1000;
const LOSS_PERCENT: u8 = 20;
/// 64 kbit/s.
const THROTTLE_BYTES_PER_S: u32 = 8000;

/// A failure that leaves all processes running. Network faults affect only the link between the
/// leader's zone and the other zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum PartialFault {
    LeaderSyncHang,
    /// Each sync of the leader takes 2 s.
    LeaderSyncSlow,
    OtherSyncHang,
    WitnessSyncHang,
    BlackHole,
    /// Packets from the leader's zone are dropped.
    OneWayCut,
    PacketLoss,
    Throttle,
}

/// The parts of a cluster that a fault can hit.
pub(crate) struct Targets<'a> {
    pub(crate) network: &'a Network,
    pub(crate) leader_zone: &'a str,
    pub(crate) other_zone: &'a str,
    /// The directories of the leader, of the other zone's nodes, and of the witness.
    pub(crate) leader: PathBuf,
    pub(crate) others: Vec<PathBuf>,
    pub(crate) witness: PathBuf,
}

/// A fault that was held and lifted.
pub(crate) struct Held {
    pub(crate) began: Instant,
    pub(crate) ended: Instant,
    /// The syncs that it delayed, or the packets that it dropped.
    pub(crate) affected: u64,
}

/// A write, as far as the figures depend on it.
pub(crate) struct Attempt {
    pub(crate) sent: Instant,
    pub(crate) acknowledged: Option<Instant>,
}

impl PartialFault {
    pub(crate) const ALL: [Self; 8] = [
        Self::LeaderSyncHang,
        Self::LeaderSyncSlow,
        Self::OtherSyncHang,
        Self::WitnessSyncHang,
        Self::BlackHole,
        Self::OneWayCut,
        Self::PacketLoss,
        Self::Throttle,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::LeaderSyncHang => "leader-sync-hang",
            Self::LeaderSyncSlow => "leader-sync-slow",
            Self::OtherSyncHang => "other-sync-hang",
            Self::WitnessSyncHang => "witness-sync-hang",
            Self::BlackHole => "black-hole",
            Self::OneWayCut => "one-way-cut",
            Self::PacketLoss => "packet-loss",
            Self::Throttle => "throttle",
        }
    }

    /// Injects the fault, calls `start_large_write`, and lifts the fault after [`HOLD`].
    pub(crate) async fn hold(
        self,
        targets: Targets<'_>,
        start_large_write: impl FnOnce(),
    ) -> anyhow::Result<Held> {
        let Targets { network, leader_zone: from, other_zone: to, leader, others, witness } =
            targets;
        let delay = |folders, delay| SyncFault::inject(folders, delay).map(Some);
        let filter = |fault| network.inject(fault).map(|()| None);
        let began = Instant::now();
        let syncs = match self {
            Self::LeaderSyncHang => delay(vec![leader], SyncFault::HANG),
            Self::LeaderSyncSlow => delay(vec![leader], Duration::from_secs(2)),
            Self::OtherSyncHang => delay(others, SyncFault::HANG),
            Self::WitnessSyncHang => delay(vec![witness], SyncFault::HANG),
            Self::BlackHole => filter(Fault::LargerThan(from, to, PACKET_MAX)),
            Self::OneWayCut => filter(Fault::OneWay(from, to)),
            Self::PacketLoss => filter(Fault::Loss(from, to, LOSS_PERCENT)),
            Self::Throttle => filter(Fault::Throttle(from, to, THROTTLE_BYTES_PER_S)),
        }?;
        start_large_write();
        sleep_until(began + HOLD).await;
        let ended = Instant::now();
        let affected = match syncs {
            Some(syncs) => syncs.lift(),
            None => network.heal()?,
        };
        ensure!(affected > 0, "the fault did not take effect: it hit no sync and no packet");
        Ok(Held { began, ended, affected })
    }
}

impl Held {
    /// Returns the longest time without an acknowledged write; `None` if writes did not resume.
    pub(crate) fn pause(&self, writes: &[Attempt]) -> Option<Duration> {
        let acknowledged = writes.iter().filter_map(|write| Some(write.acknowledged?.into_std()));
        twinkeep_dev::write_pause(acknowledged, (self.began.into_std(), self.ended.into_std()))
    }

    /// Returns the median latency in the second half of the fault, which shows whether writes stay
    /// slow after the pause. A failed write counts as slower than all others.
    pub(crate) fn late_write(&self, writes: &[Attempt]) -> Option<Duration> {
        let half = self.began + HOLD / 2..self.ended;
        let late = writes.iter().filter(|write| half.contains(&write.sent));
        let mut took: Vec<_> = late.map(|write| Some(write.acknowledged? - write.sent)).collect();
        took.sort_unstable_by_key(|took| took.unwrap_or(Duration::MAX));
        *took.get(took.len() / 2)?
    }
}
