//! Chooses the agent for a job.

use std::sync::Arc;

use tokio::time::timeout_at;
use twinkeep_crypto::Call;

use crate::endpoint::Endpoint;
use crate::fault::{Fault, Kind};
use crate::link::Link;
use crate::wire::{Job, JobOutput};

/// Most endpoints that one job is sent to.
const TRIES_MAX: usize = 2;

pub(crate) enum Route {
    /// The agent of a survey, which nobody restarts and whose keys go with it.
    Visit(Arc<Link>),
    /// The first endpoint that serves.
    Supervised(Vec<Endpoint>),
}

impl Route {
    pub(crate) async fn submit(&self, call: Call, job: &Job) -> Result<JobOutput, Fault> {
        let asking = async {
            match self {
                Self::Visit(link) => link.submit_for(call, job).await,
                Self::Supervised(endpoints) => in_order(endpoints, call, job).await,
            }
        };
        call.remaining().map_err(|late| Kind::Late.fault(late))?;
        timeout_at(call.deadline().into(), asking).await.map_err(|late| Kind::Late.fault(late))?
    }
}

async fn in_order(endpoints: &[Endpoint], call: Call, job: &Job) -> Result<JobOutput, Fault> {
    // Another HSM may not show yet what the first one has made, and would make a second key of the
    // same id.
    let mut tries = if job.is_heavy() { 1 } else { TRIES_MAX };
    let mut first = None;
    for endpoint in endpoints {
        let fault = match endpoint.agent().await {
            Err(down) => down,
            Ok(agent) => match agent.submit(call, job).await {
                Err(fault) if tries > 1 && may_fail_over(fault.kind) => {
                    tries -= 1;
                    fault
                }
                result => return result,
            },
        };
        first.get_or_insert(fault);
    }
    Err(first.unwrap_or_else(no_endpoint))
}

const fn may_fail_over(kind: Kind) -> bool {
    kind.is_miss() || matches!(kind, Kind::Device | Kind::Isolated | Kind::Throttled)
}

pub(crate) fn no_endpoint() -> Fault {
    Kind::Device.fault("the instance names no endpoint for this node's zone")
}
