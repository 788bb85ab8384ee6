//! SetTimingProfile.

use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::ClusterRecord;
use twinkeep_core::timing::TimingProfile;
use twinkeep_pipeline::change::Done;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::{AdmittedCall, Handle, deadline, operation as op};
use twinkeep_proto::v1;
use twinkeep_state::command::Command;

use super::Cluster;
use crate::handlers::convert;

impl Handle<op::SetTimingProfile> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::SetTimingProfileRequest,
    ) -> Result<v1::SetTimingProfileResponse, CallError> {
        call.on_cluster()?;
        let to = request
            .profile
            .parse::<TimingProfile>()
            .map_err(|error| Invalid::Text { field: "profile", problem: error.to_string() })?;
        self.changes.still_allowed(call).await?;
        let control = self.changes.control();
        control.catch_up(call.deadline()).await?;
        let (from, reached) = loop {
            let cluster = self.changes.cluster()?;
            let from = cluster.timing_profile();
            if from == to {
                break (from, control.acknowledged(call.deadline()).await?);
            }
            if !request.force {
                self.check_timing(&cluster, to)?;
            }
            let command = Command::SetTimingProfile { to, expected: cluster.revision };
            match self.changes.propose(call, None, command).await? {
                Done::Refused(Refusal::RevisionMismatch { .. }, reached)
                    if deadline::now() < call.deadline() =>
                {
                    call.audit_record().retried();
                    self.changes.caught_up(call, reached).await?;
                }
                done => {
                    let (_, reached) = done.applied()?;
                    tracing::warn!(%from, %to, "the timing profile has changed; restart each node");
                    break (from, reached);
                }
            }
        };
        Ok(v1::SetTimingProfileResponse {
            previous_profile: from.to_string(),
            profile: to.to_string(),
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

impl Cluster {
    /// Refuses a profile under which a failover would outlast the freshness lease, or a member
    /// would be cut off.
    fn check_timing(&self, cluster: &ClusterRecord, to: TimingProfile) -> Result<(), CallError> {
        if cluster.freshness_lease() < to.freshness_lease_min() {
            return Err(CallError::UnsuitableTiming(format!(
                "the freshness lease is {} ms, and {to} needs {} ms to keep fail-closed keys \
                 usable during a failover",
                cluster.freshness_lease().as_millis(),
                to.freshness_lease_min().as_millis()
            )));
        }
        let limit = to.round_trip_max();
        if limit < cluster.timing_profile().round_trip_max()
            && let Some(peer) =
                self.cluster.diagnose().peers.iter().max_by_key(|peer| peer.round_trip)
            && peer.round_trip > limit
        {
            return Err(CallError::UnsuitableTiming(format!(
                "the last round trip to node {} took {} ms, and {to} allows {} ms, so move that \
                 node closer first",
                peer.node,
                peer.round_trip.as_millis(),
                limit.as_millis()
            )));
        }
        Ok(())
    }
}
