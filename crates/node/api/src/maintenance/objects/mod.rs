//! Key material in HSMs: creating and destroying objects, and counting their encryptions.

mod counter;
mod counts;
mod factory;

use twinkeep_core::outcome::{Applied, Outcome};
use twinkeep_pipeline::deadline;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::DEADLINE_DEFAULT;
use twinkeep_pipeline::ports::Ports;
use twinkeep_state::command::{Command, Proposal};

pub use self::counter::EncryptionCounter;
pub(crate) use self::counter::{may_exist_elsewhere, next_version};
pub use self::factory::{ObjectFactory, Pending, WORK_MAX};

/// Commits a change on behalf of the cluster, and waits until this node has applied it.
pub async fn propose(ports: &Ports, change: impl Into<Command>) -> Result<Applied, CallError> {
    let deadline = deadline::after(DEADLINE_DEFAULT);
    let proposal = Proposal::new(None, change.into());
    let committed = ports.control.propose(proposal, deadline).await?;
    ports.control.wait_applied(committed.reached.index, deadline).await?;
    match committed.outcome {
        Outcome::Applied(applied) => Ok(applied),
        Outcome::Refused(refusal) => Err(refusal.into()),
    }
}
