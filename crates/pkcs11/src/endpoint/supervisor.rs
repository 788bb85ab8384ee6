//! The task that starts an endpoint's agents, logs them in and probes them.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::sleep;
use twinkeep_core::name::EndpointName;
use twinkeep_crypto::random;

use super::{Agent, Endpoint, State};
use crate::breaker::Backoff;
use crate::config::Target;
use crate::fault::{Fault, Kind};
use crate::link::Link;
use crate::login::Credential;
use crate::wire::Known;

/// Keeps an agent running for an endpoint.
pub(crate) struct Supervisor {
    name: EndpointName,
    target: Target,
    known: Known,
    credential: Arc<Credential>,
    state: watch::Sender<State>,
}

impl Supervisor {
    pub(crate) fn new(
        name: &EndpointName,
        target: &Target,
        known: &Known,
        credential: &Arc<Credential>,
    ) -> (Endpoint, Self) {
        let (state, seen) = watch::channel(State::Starting);
        let supervisor = Self {
            name: name.clone(),
            target: target.clone(),
            known: known.clone(),
            credential: Arc::clone(credential),
            state,
        };
        (Endpoint { name: name.clone(), state: seen }, supervisor)
    }

    /// Runs until it is dropped, which ends the agent.
    pub(crate) async fn run(self) {
        let mut backoff = Backoff::default();
        loop {
            let (fault, served) = match self.start().await {
                Ok(agent) => {
                    let began = Instant::now();
                    let fault = tokio::select! {
                        why = agent.link.ended() => why,
                        Err(why) = self.tend(&agent) => why,
                    };
                    (fault, began.elapsed())
                }
                Err(fault) => (fault, Duration::ZERO),
            };
            tracing::warn!(instance = %self.target.instance, endpoint = %self.name, %fault, "an HSM endpoint does not serve");
            self.credential.note(&fault);
            self.go_down(if fault.kind == Kind::Credential {
                fault
            } else {
                Kind::Device.fault(fault)
            });
            let chance = random::bytes(1).map_or(0, |byte| byte[0]);
            sleep(backoff.after(served, chance)).await;
        }
    }

    async fn start(&self) -> Result<Arc<Agent>, Fault> {
        self.credential.check_usable().await?;
        let installation = &self.target.installation;
        let config = installation.endpoint(&self.name)?;
        let domain_checked = config.check_domain(&self.target.security_domain)?;
        let link = Link::start(&installation.agent, config, Some(self.known.clone())).await?;
        self.credential.log_in(&link).await?;
        let agent = Arc::new(Agent::new(link, domain_checked));
        let serving = agent.probe().await?;
        self.state.send_replace(State::Serving(Arc::clone(&agent), serving));
        tracing::info!(instance = %self.target.instance, endpoint = %self.name, agent = serving.agent_pid, "an HSM endpoint serves");
        Ok(agent)
    }

    /// Probes, and logs in where that was lost, until either fails.
    async fn tend(&self, agent: &Arc<Agent>) -> Result<Infallible, Fault> {
        let mut login = agent.login.subscribe();
        loop {
            let was_lost = tokio::select! {
                _ = login.wait_for(|login| login % 2 == 1) => true,
                () = agent.until_probe_is_due() => false,
            };
            if was_lost {
                self.credential.log_in(&agent.link).await?;
                agent.login.send_modify(|login| *login += 1);
            }
            match agent.probe().await {
                Ok(serving) => {
                    drop(self.state.send_replace(State::Serving(Arc::clone(agent), serving)))
                }
                Err(fault) if fault.kind == Kind::LoggedOut && !was_lost => {
                    agent.login.send_modify(|login| *login |= 1)
                }
                // A busy token is not a broken one, and any caller can keep it busy.
                Err(fault) if fault.kind == Kind::Throttled => {}
                Err(fault) => return Err(fault),
            }
        }
    }

    fn go_down(&self, why: Fault) {
        if let State::Serving(agent, _) = self.state.send_replace(State::Down(why.clone())) {
            agent.link.end(why);
        }
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.go_down(Kind::Device.fault("the connection was closed"));
    }
}
