//! The boot handshake's client side: queries peers until this node participates fully.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout};
use twinkeep_core::control::{Guarantee, is_off};
use twinkeep_core::record::NodeRecord;
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_peer_proto::v1 as pb;

use super::disk_state::{Acknowledged, DiskState, Start};
use super::floor::{Verdict, compute_floor};
use super::peer_confirmation::PeerConfirmation;
use super::phase::Phase;
use crate::node::Shared;
use crate::transport::{
    Purpose, acknowledged_in, disk_state_in, membership_in, pins_in, start_out,
};
use crate::types::{Contact, StoredMembership};

/// Pause between two attempts to reach a peer that does not respond.
const RETRY: Duration = Duration::from_millis(20);
/// How often the handshake re-evaluates its progress, such as whether the log has reached the
/// floor.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Pause before a peer that has responded is queried again, while peer confirmation is missing.
const PEER_CONFIRMATION_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node waits for peer or disk confirmation before it logs a warning.
const CONFIRMATION_WARN_AFTER: Duration = Duration::from_secs(2);
/// How long a node waits for a quorum before it logs a warning: peers may be starting too.
const QUORUM_WARN_AFTER: Duration = Duration::from_secs(10);
/// How long a node with a bare quorum waits for more responses. They may never come, since a zone
/// may be lost.
const BARE_QUORUM_WAIT: Duration = Duration::from_secs(1);

/// One peer's response to `AnnounceStart`.
struct PeerResponse {
    node: u64,
    /// The highest start number of this node that the peer knows.
    newest: u64,
    disk_state: DiskState,
    acknowledged: Option<Acknowledged>,
    membership: Option<StoredMembership>,
    /// Whether the peer is a participating data node.
    vouches: bool,
}

/// The responses collected since this start was announced under its current number.
#[derive(Default)]
struct Responses {
    responses: BTreeMap<u64, DiskState>,
    /// Memberships that are newer than this node's own, by the data node that reported them.
    newer: BTreeMap<u64, StoredMembership>,
    /// Since when the responses form a bare quorum with this node.
    bare_quorum_since: Option<Instant>,
    has_used_bare_quorum: bool,
    /// Since when this node has been catching up to its floor without a leader.
    leaderless_since: Option<Instant>,
    peer_confirmation: PeerConfirmation,
}

impl Responses {
    /// Returns the voter sets that must respond.
    fn sets<'a>(&'a self, own: &'a StoredMembership) -> Vec<&'a BTreeSet<u64>> {
        let newer = self.newer.values();
        [own].into_iter().chain(newer).flat_map(|m| m.membership().get_joint_config()).collect()
    }

    /// Returns a voter's address from the first membership that has it. A voter that joined while
    /// this node was down has no record here.
    fn contact(&self, own: &StoredMembership, node: u64) -> Option<Contact> {
        let mut memberships = [own].into_iter().chain(self.newer.values());
        memberships.find_map(|m| m.membership().get_node(&node)).cloned()
    }
}

/// What the handshake is waiting for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Missing {
    Quorum,
    PeerConfirmation,
    DiskConfirmation,
}

/// When the wait began, and which warnings were logged.
struct Wait {
    began: Instant,
    warned: BTreeSet<Missing>,
}

impl Wait {
    /// Logs once what is missing, if the wait has lasted long enough.
    fn warn_once(&mut self, missing: Missing) {
        let (warn_after, reason) = match missing {
            Missing::Quorum => (
                QUORUM_WARN_AFTER,
                "too few of the known voters have responded since it started; start them, or, if \
                 they were replaced while this node was down, remove it and join a new node with \
                 an empty data folder",
            ),
            Missing::PeerConfirmation => (
                CONFIRMATION_WARN_AFTER,
                "no peer confirmation: since it started, it has reached no data node in another \
                 zone and no participating one in its own; start the other zone, or, if that is \
                 lost and the cluster was not recovered without this node, run `twinkeep recover \
                 override --socket <data folder>/admin.sock`",
            ),
            Missing::DiskConfirmation => (
                CONFIRMATION_WARN_AFTER,
                "no peer has confirmed since it started that its disk is not an old copy, so it \
                 serves no keys either; start other nodes, or, if they are lost, no old copy was \
                 restored and the cluster was not recovered without this node, run `twinkeep \
                 recover override --socket <data folder>/admin.sock`",
            ),
        };
        if self.began.elapsed() > warn_after && self.warned.insert(missing) {
            tracing::warn!("this node is not voting: {reason}");
        }
    }
}

impl Shared {
    /// Runs the boot handshake. Returns when this node participates fully or is refused.
    pub(crate) async fn run_boot_handshake(self: Arc<Self>) {
        if let Err(error) = self.announce_until_full().await {
            // A log failure stops the node and is reported there.
            tracing::error!(%error, "the boot handshake failed");
        }
    }

    async fn announce_until_full(&self) -> io::Result<()> {
        let mut wait = Wait { began: Instant::now(), warned: BTreeSet::new() };
        let Some(own) = self.known_membership().await else { return Ok(()) };
        let is_alone = own.membership().voter_ids().all(|node| node == self.me.node.get());
        let known = self.others_known();
        if (is_alone && known.is_empty()) || is_off(Guarantee::BootHandshake) {
            // A node without entries cannot have forgotten any. What peers remember of it arrives
            // with the first heartbeat.
            self.enter(Phase::Full);
            return Ok(());
        }
        // A sole voter needs no quorum. But its disk may predate the promotion of the other nodes,
        // so it queries them.
        let learners = if is_alone { known } else { BTreeSet::new() };
        let mut collected = self.no_responses();
        let mut asked: BTreeSet<u64> = BTreeSet::new();
        let mut asking = FuturesUnordered::new();
        loop {
            for node in voters(&collected.sets(&own)).into_iter().chain(learners.iter().copied()) {
                if node != self.me.node.get() && asked.insert(node) {
                    let contact = collected.contact(&own, node);
                    asking.push(self.announce_with_retry(node, contact, Duration::ZERO));
                }
            }
            let response = tokio::select! {
                Some(response) = asking.next() => Some(response),
                () = sleep(POLL_INTERVAL) => None,
            };
            if let Some(response) = response {
                let own_start = self.boot.ledger.own();
                if let Some(held) = lost_acknowledgement(&response, &own_start) {
                    self.boot.refuse(held, response.node);
                    return Ok(());
                }
                if response.newest > own_start.number {
                    // The peers that responded earlier know a lower start number than the new one.
                    self.boot.ledger.rise_above(response.newest, || self.boot.disk_state());
                    // The newer memberships remain valid.
                    let newer = std::mem::take(&mut collected.newer);
                    (collected, asked) =
                        (Responses { newer, ..self.no_responses() }, BTreeSet::new());
                    asking.clear();
                    continue;
                }
                collected.responses.insert(response.node, response.disk_state);
                if let Some(record) = self.roster.active(response.node).filter(is_data) {
                    collected
                        .peer_confirmation
                        .record_peer(record.placement.zone, response.vouches);
                    // A peer that has just started may have been rolled back together with this
                    // node.
                    if response.vouches {
                        self.boot.confirm_disk();
                    }
                }
                if !self.is_peer_confirmed(&collected, &own) {
                    let contact = collected.contact(&own, response.node);
                    asking.push(self.announce_with_retry(
                        response.node,
                        contact,
                        PEER_CONFIRMATION_INTERVAL,
                    ));
                }
                let is_newer = |m: &StoredMembership| m.log_id() > own.log_id();
                if let Some(newer) = response.membership.filter(is_newer) {
                    collected.newer.insert(response.node, newer);
                }
            }
            if is_alone && collected.newer.is_empty() {
                let have_all_responded =
                    learners.iter().all(|node| collected.responses.contains_key(node));
                if have_all_responded || wait.began.elapsed() > BARE_QUORUM_WAIT {
                    self.enter(Phase::Full);
                    return Ok(());
                }
                continue;
            }
            if self.advance(&mut collected, &own, &mut wait)? {
                return Ok(());
            }
            if self.is_stalled_below_floor(&mut collected) {
                // The peer that set the floor may be gone, and other nodes may be waiting for the
                // same log, so that no node could ever be elected. Query the remaining peers again,
                // as a restart would. The peer confirmation is kept.
                tracing::info!("no leader; repeating the boot handshake");
                // A former sole voter must not consider itself the sole voter again.
                let newer = if is_alone { collected.newer } else { BTreeMap::new() };
                collected = Responses {
                    peer_confirmation: collected.peer_confirmation,
                    newer,
                    ..Responses::default()
                };
                asked.clear();
                asking.clear();
            }
        }
    }

    /// Returns whether this node is catching up to its floor and has had no leader for longer than
    /// an election takes.
    fn is_stalled_below_floor(&self, collected: &mut Responses) -> bool {
        if !self.boot.is_catching_up() || self.leader().is_some() {
            collected.leaderless_since = None;
            return false;
        }
        let since = *collected.leaderless_since.get_or_insert_with(Instant::now);
        since.elapsed() > self.config.timing.handshake_repeat()
    }

    /// Advances the phase according to the responses. Returns whether this node now participates
    /// fully.
    fn advance(
        &self,
        collected: &mut Responses,
        own: &StoredMembership,
        wait: &mut Wait,
    ) -> io::Result<bool> {
        // Wait out the election lease of the leader that this node followed before it restarted.
        if wait.began.elapsed() < self.config.timing.election_max {
            return Ok(false);
        }
        let verdict = compute_floor(collected.sets(own), self.me.node.get(), &collected.responses);
        let floor = match verdict {
            Verdict::TooFew => {
                if self.role == NodeRole::Data && !self.boot.is_disk_confirmed() {
                    wait.warn_once(Missing::DiskConfirmation);
                }
                wait.warn_once(Missing::Quorum);
                return Ok(false);
            }
            Verdict::Enough(floor) => floor,
            Verdict::BareQuorum(floor) => {
                let since = *collected.bare_quorum_since.get_or_insert_with(Instant::now);
                if since.elapsed() < BARE_QUORUM_WAIT {
                    return Ok(false);
                }
                if !std::mem::replace(&mut collected.has_used_bare_quorum, true) {
                    tracing::warn!(
                        "too few peers respond to rule out that this disk is an old copy; if it \
                         was restored from a backup or a VM snapshot, stop this node until the \
                         other nodes are back"
                    );
                }
                floor
            }
        };
        self.boot.confirm_disk();
        if !self.is_peer_confirmed(collected, own) {
            wait.warn_once(Missing::PeerConfirmation);
            return Ok(false);
        }
        let is_full = floor.is_reached_by(&self.boot.disk_state()?);
        self.enter(if is_full { Phase::Full } else { Phase::CatchingUp(floor) });
        Ok(is_full)
    }

    fn no_responses(&self) -> Responses {
        let own = self.roster.active(self.me.node.get()).filter(is_data);
        let peer_confirmation = PeerConfirmation::of(own.map(|record| record.placement.zone));
        Responses { peer_confirmation, ..Responses::default() }
    }

    /// Returns whether peer confirmation is complete, overridden or not required.
    fn is_peer_confirmed(&self, collected: &Responses, own: &StoredMembership) -> bool {
        let voters = voters(&collected.sets(own));
        let records = voters.into_iter().filter_map(|node| self.roster.active(node));
        let zones = records.filter(is_data).map(|record| record.placement.zone).collect();
        collected.peer_confirmation.is_satisfied(&zones)
            || self.boot.has_manual_override()
            || !self.needs_peer_confirmation()
    }

    /// Returns the other nodes that are recorded here and not removed.
    fn others_known(&self) -> BTreeSet<u64> {
        let records = self.roster.records();
        let active = records.values().filter(|record| record.standing != Standing::Removed);
        active.map(|record| record.id.get()).filter(|node| *node != self.me.node.get()).collect()
    }

    fn enter(&self, phase: Phase) {
        if self.boot.enter(phase.clone()) {
            tracing::info!(?phase, after = ?self.opened.elapsed(), "boot handshake");
        }
    }

    /// Returns the newest membership in this node's log; `None` once Raft has stopped.
    async fn known_membership(&self) -> Option<StoredMembership> {
        let read = self.raft.with_raft_state(|state| {
            let effective = state.membership_state.effective();
            StoredMembership::new(*effective.log_id(), effective.membership().clone())
        });
        read.await.ok()
    }

    async fn announce_with_retry(
        &self,
        node: u64,
        contact: Option<Contact>,
        after: Duration,
    ) -> PeerResponse {
        sleep(after).await;
        let peer = self.links.peer(node, contact.as_ref());
        let limit = self.config.timing.handshake_attempt();
        loop {
            if let Ok(Some(response)) = timeout(limit, self.announce(&peer)).await {
                return response;
            }
            sleep(RETRY).await;
        }
    }

    /// Announces this start to a peer. Returns `None` if the response is missing or malformed.
    async fn announce(&self, peer: &crate::transport::Peer) -> Option<PeerResponse> {
        let (mut client, header) = peer.client(Purpose::Votes).ok()?;
        let (node, me) = (peer.node(), self.me.node.get());
        let start = start_out(me, &self.boot.ledger.own());
        let request = pb::AnnounceStartRequest { header: Some(header), start: Some(start) };
        let response = match client.announce_start(request).await {
            Ok(response) => response.into_inner(),
            Err(status) => {
                tracing::debug!(peer = node, %status, "no response to the start announcement");
                return None;
            }
        };
        self.read(node, response)
            .inspect_err(|error| tracing::warn!(peer = node, %error, "malformed response"))
            .ok()
    }

    fn read(
        &self,
        node: u64,
        response: pb::AnnounceStartResponse,
    ) -> Result<PeerResponse, crate::codec::Malformed> {
        let acknowledged = response.acknowledged.map(acknowledged_in).transpose()?;
        let acknowledged = acknowledged.map(|(_, known)| known);
        self.roster.pin(node, &pins_in(response.pins)?);
        // Ignore the witness's membership, so that it cannot make this node wait for voters that do
        // not exist.
        let membership = if self.roster.is_data(node) {
            Some(membership_in(&response.membership, response.membership_log_id)?)
        } else {
            None
        };
        let disk_state = disk_state_in(response.shown)?;
        let (newest, vouches) = (response.newest, response.vouches);
        Ok(PeerResponse { node, newest, disk_state, acknowledged, membership, vouches })
    }
}

fn is_data(record: &NodeRecord) -> bool {
    record.role == NodeRole::Data
}

fn voters(sets: &[&BTreeSet<u64>]) -> BTreeSet<u64> {
    sets.iter().flat_map(|set| set.iter().copied()).collect()
}

/// Returns what this node acknowledged during an earlier start, if its disk lacked that at this
/// start.
fn lost_acknowledgement(response: &PeerResponse, own: &Start) -> Option<DiskState> {
    let known = response.acknowledged?;
    known.is_lost_at(own).then_some(known.held)
}
