//! Judges the link to one peer, for [`twinkeep_core::health`]. Raft does not use the result.
//!
//! The evidence is the `Hello` calls on Raft's own connections, and padded `Hello` calls that show
//! whether large messages pass. Those have a separate connection: in an MTU black hole they would
//! block the small messages behind them.

use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};
use twinkeep_core::health::LinkFault;
use twinkeep_peer_proto::v1 as pb;

use super::{Peer, Purpose};
use crate::timing::Timing;

/// The padding of a probe's request and of its response: several packets.
pub(super) const PADDING: &[u8] = &[0; 4096];
/// The pause between probes. Links are quadratic in number, so those of learners get fewer.
const INTERVAL: Duration = Duration::from_secs(5);
const LEARNER_INTERVAL: Duration = Duration::from_secs(30);
/// The pause before the first probe, and after one that failed or was late.
const RETRY: Duration = Duration::from_secs(1);
/// A link is down once its calls have failed for this long, or this many probes in a row.
const DOWN_AFTER: Duration = Duration::from_secs(2);
const FAILED_PROBES_MIN: u8 = 2;
/// A link is unstable after this many late probes in a row.
const LATE_PROBES_MIN: u8 = 3;
/// It is also unstable after this many outages within the window, until it has worked for a while.
const OUTAGES_MIN: usize = 4;
const OUTAGE_WINDOW: Duration = Duration::from_secs(30);
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// The result of a padded call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Passed,
    Late,
    Failed,
}

/// The recent results of calls to one peer.
#[derive(Debug, Default)]
pub(super) struct LinkHistory {
    failing_since: Option<Instant>,
    /// When the latest outages began, newest first.
    outages: [Option<Instant>; OUTAGES_MIN],
    unstable_until: Option<Instant>,
    failed_probes: u8,
    /// Includes the failed probes.
    late_probes: u8,
}

impl LinkHistory {
    /// Records whether a round of `Hello` calls succeeded.
    pub(super) fn note_round(&mut self, succeeded: bool, now: Instant) {
        if succeeded {
            if self.failing_since.take().is_some_and(|since| now - since >= DOWN_AFTER) {
                // The outage explains these failures.
                (self.failed_probes, self.late_probes) = (0, 0);
            }
        } else if self.failing_since.is_none() {
            self.failing_since = Some(now);
            self.outages.rotate_right(1);
            self.outages[0] = Some(now);
            if self.outages[OUTAGES_MIN - 1].is_some_and(|oldest| now - oldest <= OUTAGE_WINDOW) {
                self.unstable_until = Some(now + STABLE_AFTER);
            }
        }
    }

    fn note_probe(&mut self, outcome: Outcome) {
        let count = |before: u8, counts| if counts { before.saturating_add(1) } else { 0 };
        self.failed_probes = count(self.failed_probes, outcome == Outcome::Failed);
        self.late_probes = count(self.late_probes, outcome != Outcome::Passed);
    }

    pub(super) fn fault(&self, now: Instant) -> Option<LinkFault> {
        if self.failing_since.is_some_and(|since| now - since >= DOWN_AFTER)
            || self.failed_probes >= FAILED_PROBES_MIN
        {
            return Some(LinkFault::Down);
        }
        (self.late_probes >= LATE_PROBES_MIN || self.unstable_until > Some(now))
            .then_some(LinkFault::Unstable)
    }
}

/// Probes a peer until it is dropped.
pub(super) async fn run(peer: Weak<Peer>, timing: Timing) {
    let mut pause = RETRY;
    loop {
        sleep(pause).await;
        let Some(peer) = peer.upgrade() else { return };
        if peer.history.lock().failing_since.is_some() {
            continue;
        }
        let outcome = probe(&peer, &timing).await;
        peer.history.lock().note_probe(outcome);
        pause = match outcome {
            Outcome::Passed if peer.has_learner_at_an_end() => LEARNER_INTERVAL,
            Outcome::Passed => INTERVAL,
            Outcome::Late | Outcome::Failed => RETRY,
        };
    }
}

async fn probe(peer: &Peer, timing: &Timing) -> Outcome {
    let Ok((mut client, header)) = peer.client(Purpose::Probes) else { return Outcome::Failed };
    let padding = Bytes::from_static(PADDING);
    let request = pb::HelloRequest { header: Some(header), padding, ..Default::default() };
    let sent = Instant::now();
    match timeout(timing.connect, client.hello(request)).await {
        Ok(Ok(_)) if sent.elapsed() <= 2 * timing.exchange => Outcome::Passed,
        Ok(Ok(_)) => Outcome::Late,
        Ok(Err(_)) | Err(_) => Outcome::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn link_is_down_during_a_lasting_outage_and_up_right_after_it() {
        let (mut link, now) = (LinkHistory::default(), Instant::now());
        link.note_round(false, now);
        assert_eq!(link.fault(now + SECOND), None);
        [Outcome::Failed; 2].into_iter().for_each(|outcome| link.note_probe(outcome));
        assert_eq!(link.fault(now + DOWN_AFTER), Some(LinkFault::Down));
        link.note_round(true, now + DOWN_AFTER);
        assert_eq!(link.fault(now + DOWN_AFTER), None);
    }

    #[test]
    fn repeated_outages_are_unstable_until_they_stop() {
        let (mut link, start) = (LinkHistory::default(), Instant::now());
        let mut outage = |second: u32| {
            let now = start + second * SECOND;
            link.note_round(false, now);
            link.note_round(true, now);
            (link.fault(now), link.fault(now + STABLE_AFTER))
        };
        assert_eq!([0, 20, 40, 45].map(&mut outage), [(None, None); 4]);
        assert_eq!(outage(50), (Some(LinkFault::Unstable), None));
    }

    #[test]
    fn large_messages_are_judged_while_small_ones_pass() {
        let (mut link, now) = (LinkHistory::default(), Instant::now());
        let faults = [Outcome::Late, Outcome::Failed, Outcome::Late, Outcome::Failed]
            .into_iter()
            .chain([Outcome::Failed, Outcome::Passed])
            .map(|outcome| {
                link.note_round(true, now);
                link.note_probe(outcome);
                link.fault(now)
            });
        let (unstable, down) = (Some(LinkFault::Unstable), Some(LinkFault::Down));
        assert_eq!(faults.collect::<Vec<_>>(), [None, None, unstable, unstable, down, None]);
    }
}
