//! The boot handshake's checks on incoming Raft messages: whether the sender knows all starts, and
//! whether this node may respond yet ([`crate::boot`]).

use bytes::Bytes;
use openraft::raft::{VoteRequest, VoteResponse};
use tonic::{Code, Status};
use twinkeep_core::control::{Guarantee, is_off};
use twinkeep_core::topology::NodeRole;
use twinkeep_peer_proto::v1 as pb;

use super::admission::malformed;
use super::server::PeerServer;
use super::wire;
use crate::boot::{NotParticipating, StaleStarts};
use crate::types::{TypeConfig, Vote};

/// The ledger's generation when a message was admitted. A response may be sent only while the
/// generation is unchanged.
#[derive(Clone, Copy, Debug)]
#[must_use = "a response is valid only if no new start became known since"]
pub(super) struct StartsGeneration(u64);

impl PeerServer {
    /// Merges the starts in a Raft message's header, and checks that the sender knows all that this
    /// node knows.
    ///
    /// # Errors
    /// `ABORTED`, with this node's starts as details, if the sender lacks one.
    pub(super) fn check_starts(
        &self,
        header: Option<&pb::Header>,
    ) -> Result<StartsGeneration, Status> {
        let starts = header.map(|header| &header.starts).filter(|starts| !starts.is_empty());
        let ledger = &self.shared.boot.ledger;
        let starts = starts.ok_or_else(|| self.stale_starts(StaleStarts))?;
        loop {
            let generation = ledger.generation();
            if *starts != ledger.encoded_starts() {
                let theirs = wire::starts_in(starts).map_err(|e| malformed(e.to_string()))?;
                self.shared
                    .boot
                    .compare(&theirs)
                    .map_err(|stale_starts| self.stale_starts(stale_starts))?;
            }
            // If the merge added starts, compare again under the new generation.
            if ledger.generation() == generation {
                return Ok(StartsGeneration(generation));
            }
        }
    }

    /// Checks again before a response is sent. A node that announced a start in the meantime was
    /// given the earlier disk state, so the sender must know of that start before it counts the
    /// response.
    ///
    /// # Errors
    /// As [`Self::check_starts`].
    pub(super) fn recheck_starts(&self, starts_generation: StartsGeneration) -> Result<(), Status> {
        let unchanged = self.shared.boot.ledger.generation() == starts_generation.0;
        if unchanged || is_off(Guarantee::BootHandshake) {
            Ok(())
        } else {
            Err(self.stale_starts(StaleStarts))
        }
    }

    fn stale_starts(&self, stale_starts: StaleStarts) -> Status {
        let starts: Bytes = self.shared.boot.ledger.encoded_starts();
        Status::with_details(Code::Aborted, stale_starts.to_string(), starts)
    }

    /// Returns the floor's vote if the leader is below it.
    pub(super) fn leader_below(&self, vote: &Vote) -> Result<Option<Vote>, Status> {
        self.shared.boot.check_leader(vote).map_err(not_participating)
    }

    /// Returns the rejection for a candidate that is below the floor.
    pub(super) fn candidate_below(
        &self,
        asked: &VoteRequest<TypeConfig>,
    ) -> Result<Option<VoteResponse<TypeConfig>>, Status> {
        self.shared.boot.check_candidate(asked).map_err(not_participating)
    }

    /// Records the acknowledgements that a leader reports. Stops this node if they show that its
    /// disk is an older copy.
    pub(super) fn remember(
        &self,
        from: u64,
        reported: Vec<pb::Acknowledged>,
    ) -> Result<(), Status> {
        // Ignore the witness, which is not trusted and leads only briefly.
        if reported.is_empty() || !self.shared.roster.is_data(from) {
            return Ok(());
        }
        let reported: Result<Vec<_>, _> = reported.into_iter().map(wire::acknowledged_in).collect();
        let reported = reported.map_err(|e| malformed(e.to_string()))?;
        match self.shared.boot.ledger.remember(reported) {
            None => Ok(()),
            Some(held) => {
                self.shared.boot.refuse(held, from);
                Err(not_participating(NotParticipating))
            }
        }
    }

    /// Records a start that a peer announces, and responds with what this node knows.
    pub(super) fn announced(
        &self,
        from: u64,
        start: Option<pb::Start>,
    ) -> Result<pb::AnnounceStartResponse, Status> {
        let start = start.ok_or_else(|| malformed("the start is missing"))?;
        let (node, start) = wire::start_in(start).map_err(|e| malformed(e.to_string()))?;
        if node != from {
            return Err(malformed("the start is another node's"));
        }
        let boot = &self.shared.boot;
        // Record the start before reading the disk. A response sent after this point requires its
        // receiver to know of the start, and whatever was acknowledged before is on the disk.
        boot.ledger.note_start(node, start);
        let disk_state = boot.disk_state().map_err(|error| {
            tracing::error!(%error, "the log cannot be read");
            Status::internal("the log cannot be read")
        })?;
        let known = boot.ledger.remembered(node);
        let (membership, membership_log_id) = self.shared.effective_membership();
        Ok(pb::AnnounceStartResponse {
            newest: boot.ledger.newest(node),
            shown: Some(wire::disk_state_out(&disk_state)),
            acknowledged: known.map(|known| wire::acknowledged_out(node, &known)),
            membership,
            membership_log_id,
            vouches: self.shared.role == NodeRole::Data && boot.is_participating(),
            pins: self.shared.roster.as_pins().iter().map(wire::pin_out).collect(),
        })
    }
}

fn not_participating(not_participating: NotParticipating) -> Status {
    Status::unavailable(not_participating.to_string())
}
