//! One endpoint of an HSM cluster, and the task that supervises it.
//!
//! ```text
//!           agent started, logged in, probe passed
//! starting ───────────────► serving ◄─────────────┐ after a pause the same
//!     │                        │ crash, hang,     │ again, with a new agent
//!     └──────────► down ◄──────┘ breaker, probe   │
//!                    └────────────────────────────┘
//! ```
//!
//! A serving agent that cannot see a key is replaced by one that can, without downtime (ADR 25).
//!
//! No caller's call is used to test whether an endpoint is back. No caller's call logs in either,
//! because it could be cancelled halfway.

mod agent;
mod misses;
mod supervisor;

use std::sync::Arc;

use tokio::sync::watch;
use twinkeep_core::name::EndpointName;
use twinkeep_crypto::hsm::{EndpointStatus, Serving};

use self::agent::Agent;
pub(crate) use self::supervisor::Supervisor;
use crate::fault::{Fault, Kind};

pub(crate) struct Endpoint {
    name: EndpointName,
    state: watch::Receiver<State>,
}

enum State {
    Starting,
    Serving(Arc<Agent>, Serving),
    Down(Fault),
}

impl Endpoint {
    /// Returns the agent, or at once why there is none. Only the very first one is waited for.
    pub(crate) async fn agent(&self) -> Result<Arc<Agent>, Fault> {
        if self.is_starting() {
            // Fails where the supervisor is gone, which leaves it down.
            let _ = self.state.clone().wait_for(|state| !matches!(state, State::Starting)).await;
        }
        self.serving().map(|(agent, _)| agent)
    }

    pub(crate) fn is_starting(&self) -> bool {
        matches!(*self.state.borrow(), State::Starting)
    }

    pub(crate) fn status(&self) -> EndpointStatus {
        let serving = self
            .serving()
            .map(|(agent, probed)| Serving { sessions: agent.link.workers(), ..probed })
            .map_err(|fault| fault.text);
        EndpointStatus { name: self.name.clone(), serving }
    }

    fn serving(&self) -> Result<(Arc<Agent>, Serving), Fault> {
        match &*self.state.borrow() {
            State::Starting => Err(Kind::Device.fault("the agent is starting")),
            State::Serving(agent, _) if agent.link.is_stalled() => {
                Err(Kind::Device.fault("the agent does not respond"))
            }
            State::Serving(agent, serving) => Ok((Arc::clone(agent), *serving)),
            State::Down(fault) => Err(fault.clone()),
        }
    }
}
