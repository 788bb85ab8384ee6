//! SetClusterClock.

use std::time::Duration;

use twinkeep_core::clock::{SKEW_MAX_MS, Utc, now_ms};
use twinkeep_core::record::{NodeRecord, Record as _};
use twinkeep_core::topology::NodeRole;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::ports::Diagnosis;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;
use twinkeep_state::command::Command;

use super::Cluster;
use crate::handlers::convert;

/// An older reading of a peer's clock is ignored.
const READING_AGE_MAX: Duration = Duration::from_secs(5);

impl Handle<op::SetClusterClock> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        _: &v1::SetClusterClockRequest,
    ) -> Result<v1::SetClusterClockResponse, CallError> {
        call.on_cluster()?;
        self.changes.still_allowed(call).await?;
        let control = self.changes.control();
        control.catch_up(call.deadline()).await?;
        let mut reached = control.acknowledged(call.deadline()).await?;
        let from_unix_ms = now_ms(&*control.view())?;
        let machine = self.cluster.diagnose();
        let mut to_unix_ms = from_unix_ms;
        if from_unix_ms > machine.unix_ms.saturating_add(SKEW_MAX_MS) {
            self.check_agreement(&machine)?;
            to_unix_ms = machine.unix_ms;
            let command = Command::SetClock { unix_ms: to_unix_ms, expected_ms: from_unix_ms };
            (_, reached) = self.changes.propose(call, None, command).await?.applied()?;
            tracing::warn!(
                from = %Utc(from_unix_ms),
                to = %Utc(to_unix_ms),
                "the replicated clock was set back"
            );
        }
        Ok(v1::SetClusterClockResponse {
            from_unix_ms,
            to_unix_ms,
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

impl Cluster {
    /// Refuses while another data node's clock differs from this one. A clock that is behind would
    /// revive expired orders.
    fn check_agreement(&self, machine: &Diagnosis) -> Result<(), CallError> {
        for peer in machine.peers.iter().filter(|peer| peer.read_ago <= READING_AGE_MAX) {
            let record = NodeRecord::load(&*self.changes.control().view(), &peer.node)?;
            let apart_ms = peer.clock_ahead_ms.unsigned_abs();
            if apart_ms > SKEW_MAX_MS && record.is_some_and(|record| record.role == NodeRole::Data)
            {
                return Err(CallError::ClocksDisagree {
                    node: peer.node,
                    seconds: apart_ms / 1000,
                });
            }
        }
        Ok(())
    }
}
