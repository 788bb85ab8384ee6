//! The `Hello` calls that keep a peer's channels warm, and what the peer reports in them.

use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use twinkeep_core::health::Report;
use twinkeep_core::machine::Machine;
use twinkeep_core::record::ClusterVersion;
use twinkeep_core::timing::TimingProfile;
use twinkeep_peer_proto::v1 as pb;

use super::peer::NoChannel;
use super::{Peer, Purpose, wire};
use crate::types::LogId;

/// The pauses between `Hello` calls on the channels that are kept warm. They vary, so that a peer
/// that is paused periodically is not always called while it runs.
const HELLO_INTERVALS_MS: [u64; 5] = [1000, 860, 940, 790, 900];
/// How soon a channel that failed is tried again.
const HELLO_RETRY: Duration = Duration::from_millis(200);

/// A peer's last `Hello` response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerInfo {
    /// When the response arrived.
    pub at: Instant,
    /// The shortest round-trip time of the latest calls; zero until there are enough.
    pub round_trip: Duration,
    /// How far the peer's wall clock is ahead of ours, in milliseconds; half the round trip is
    /// taken off.
    pub clock_ahead_ms: i64,
    /// Our wall clock when the response arrived.
    pub own_unix_ms: u64,
    /// The last entry that it has applied.
    pub applied_index: Option<u64>,
    /// The newest snapshot that it can serve.
    pub snapshot: Option<LogId>,
    /// Version of its software.
    pub version: String,
    /// Whether it is sealed.
    pub is_sealed: bool,
    /// Whether it resigned as leader and has not proven itself since.
    pub is_on_probation: bool,
    /// The newest cluster version that its software understands.
    pub cluster_version_max: ClusterVersion,
    /// The timing profile that it started with.
    pub timing_profile: TimingProfile,
    /// Its disk and certificate status, if it reports one.
    pub machine: Option<Machine>,
    /// What it has [published](crate::Node::publish).
    pub report: bytes::Bytes,
    /// The results of its probes.
    pub health: Report,
}

impl PeerInfo {
    /// Accounts for a step of our wall clock since the reading. Otherwise a clock that has just
    /// jumped would seem confirmed by its peers until they are read again.
    pub(super) fn adjusted(mut self, now_ms: u64) -> Self {
        const STEP_MS_MIN: u64 = 1_000;
        let elapsed_ms = u64::try_from(self.at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let step_ms =
            now_ms.wrapping_sub(self.own_unix_ms.saturating_add(elapsed_ms)).cast_signed();
        if step_ms.unsigned_abs() >= STEP_MS_MIN {
            self.clock_ahead_ms = self.clock_ahead_ms.saturating_sub(step_ms);
        }
        self
    }
}

impl Peer {
    /// Sends `Hello` over one channel and stores the response.
    pub(crate) async fn hello(
        &self,
        purpose: Purpose,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let (mut client, header) = self.client(purpose)?;
        let links = self.links.upgrade().ok_or(NoChannel::Stopping)?;
        let sent = Instant::now();
        let addresses = links.roster.addresses().announcement();
        let node_records = Some(links.roster.records().len() as u64);
        let (header, padding) = (Some(header), bytes::Bytes::new());
        let call = client.hello(pb::HelloRequest { header, addresses, node_records, padding });
        let response = timeout(links.timing.connect, call).await??.into_inner();
        let (at, now_ms) = (Instant::now(), links.clock.unix_ms());
        links.roster.pin(self.node, &wire::pins_in(response.pins)?);
        links.take_watermark(self.node, response.watermark);
        let travelled = u64::try_from((at - sent).as_millis() / 2).unwrap_or(u64::MAX);
        let theirs = response.unix_ms.saturating_add(travelled);
        let round_trip = self.round_trips.lock().add(at - sent);
        *self.reading.lock() = Some(PeerInfo {
            at,
            round_trip,
            clock_ahead_ms: theirs.cast_signed().saturating_sub(now_ms.cast_signed()),
            own_unix_ms: now_ms,
            applied_index: response.applied_index,
            snapshot: response.snapshot.map(wire::log_id_in).transpose()?,
            version: response.version,
            is_sealed: response.sealed,
            is_on_probation: response.on_probation,
            cluster_version_max: ClusterVersion(response.cluster_version_max),
            timing_profile: response.timing_profile.parse().unwrap_or_default(),
            machine: response.machine.map(wire::machine_in),
            report: response.report,
            health: response.health.map(wire::health_in).unwrap_or_default(),
        });
        Ok(())
    }
}

/// Opens a peer's warm channels, and keeps them open until the peer is dropped.
pub(super) async fn keep_warm(peer: Weak<Peer>) {
    // Whether the last round succeeded on every channel; `None` before the first round.
    let mut reached = None;
    let (mut channels, mut intervals_ms) = (Purpose::KEPT_WARM, HELLO_INTERVALS_MS);
    while let Some(peer) = peer.upgrade() {
        // Every node sends `Hello` to every other, which is quadratic, so a learner's channels
        // alternate.
        channels.rotate_left(1);
        let alternate = reached == Some(true) && peer.has_learner_at_an_end();
        let due = if alternate { &channels[..1] } else { &channels[..] };
        let results = join_all(due.iter().map(|purpose| peer.hello(*purpose))).await;
        let failure = results.into_iter().find_map(Result::err);
        peer.history.lock().note_round(failure.is_none(), Instant::now());
        let node = peer.node;
        drop(peer);
        match &failure {
            Some(error) if reached != Some(false) => {
                tracing::warn!(peer = node, %error, "peer cannot be reached");
            }
            None if reached == Some(false) => {
                tracing::info!(peer = node, "peer is reachable again")
            }
            _ => {}
        }
        let pause = match failure {
            Some(_) => HELLO_RETRY,
            // This round included connection setup, so measure the round-trip time again at once.
            None if reached != Some(true) => Duration::ZERO,
            None => {
                intervals_ms.rotate_left(1);
                Duration::from_millis(intervals_ms[0])
            }
        };
        reached = Some(failure.is_none());
        sleep(pause).await;
    }
}
