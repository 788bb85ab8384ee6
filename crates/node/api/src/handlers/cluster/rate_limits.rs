//! SetRateLimits.

use twinkeep_core::rate_limit::{RateLimits, RateLimitsRecord};
use twinkeep_core::record::Record as _;
use twinkeep_core::state::{Fault, Read};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;
use twinkeep_state::command::Command;

use super::Cluster;
use crate::handlers::convert;

impl Handle<op::SetRateLimits> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::SetRateLimitsRequest,
    ) -> Result<v1::SetRateLimitsResponse, CallError> {
        call.on_cluster()?;
        let token = self.changes.token(call, request)?;
        let command = || -> Result<Command, CallError> {
            let stored = RateLimitsRecord::load(&*self.changes.control().view(), &())?;
            let now = stored.as_ref().map(|stored| stored.limits).unwrap_or_default();
            let to = RateLimits {
                instance_writes: request.instance_writes_per_s.unwrap_or(now.instance_writes),
                instance_reads: request.instance_reads_per_s.unwrap_or(now.instance_reads),
                caller_writes: request.caller_writes_per_s.unwrap_or(now.caller_writes),
                caller_reads: request.caller_reads_per_s.unwrap_or(now.caller_reads),
            };
            Ok(Command::SetRateLimits { to, expected: stored.map(|stored| stored.revision) })
        };
        let (_, reached) = self.changes.propose_on_latest(call, token, &command).await?;
        let rate_limits = current(&*self.changes.control().view())?;
        Ok(v1::SetRateLimitsResponse {
            rate_limits,
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

/// Returns the limits, unless they were never set.
pub(in crate::handlers) fn current(
    state: &(impl Read + ?Sized),
) -> Result<Option<v1::RateLimits>, Fault> {
    let stored = RateLimitsRecord::load(state, &())?;
    Ok(stored.map(|RateLimitsRecord { limits, .. }| v1::RateLimits {
        instance_writes_per_s: limits.instance_writes,
        instance_reads_per_s: limits.instance_reads,
        caller_writes_per_s: limits.caller_writes,
        caller_reads_per_s: limits.caller_reads,
    }))
}
