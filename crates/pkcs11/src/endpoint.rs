//! One way to an HSM cluster, and the task that supervises it.
//!
//! ```text
//!           agent started, logged in, probe passed
//! starting ───────────────► serving ◄─────────────┐ after a pause the same
//!     │                        │ crash, hang,     │ again, with a new agent
//!     └──────────► down ◄──────┘ breaker, probe   │
//!                    └────────────────────────────┘
//! ```
//!
//! No caller's call is spent on finding out whether an endpoint is back, and none logs in: it could be dropped halfway.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use twinkeep_core::name::EndpointName;
use twinkeep_crypto::hsm::{EndpointStatus, Serving};
use twinkeep_crypto::{Call, random};

use crate::breaker::{Backoff, Breaker};
use crate::config::Target;
use crate::fault::{Fault, Kind};
use crate::link::Link;
use crate::login::Credential;
use crate::metrics;
use crate::wire::{Answer, Job, Known};

const PROBE_EVERY: Duration = Duration::from_secs(10);
/// The same while ciphertexts do not open, which any caller can bring about.
const PROBE_IN_DOUBT_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct Endpoint {
    name: EndpointName,
    state: watch::Receiver<State>,
}

enum State {
    Starting,
    Serving(Arc<Agent>, Serving),
    Down(Fault),
}

/// An agent that has logged in.
pub(crate) struct Agent {
    link: Link,
    domain_checked: bool,
    breaker: Mutex<Breaker>,
    /// Goes up by one when the login is found lost, and again when it is back: even while it holds.
    login: watch::Sender<u64>,
    /// A ciphertext has not opened. Mostly it was garbage, but the token may be the one that damages them.
    doubt: Notify,
}

/// Keeps an agent running for an endpoint.
pub(crate) struct Supervisor {
    name: EndpointName,
    target: Target,
    known: Known,
    credential: Arc<Credential>,
    state: watch::Sender<State>,
}

impl Endpoint {
    pub(crate) fn new(
        name: &EndpointName,
        target: &Target,
        known: &Known,
        credential: &Arc<Credential>,
    ) -> (Self, Supervisor) {
        let (state, seen) = watch::channel(State::Starting);
        let supervisor = Supervisor {
            name: name.clone(),
            target: target.clone(),
            known: known.clone(),
            credential: Arc::clone(credential),
            state,
        };
        (Self { name: name.clone(), state: seen }, supervisor)
    }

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
                Err(Kind::Device.fault("the agent does not answer"))
            }
            State::Serving(agent, serving) => Ok((Arc::clone(agent), *serving)),
            State::Down(fault) => Err(fault.clone()),
        }
    }
}

impl Agent {
    /// Has a job done, after a new login if it takes one, and holds what comes of it against the breaker.
    pub(crate) async fn ask(&self, call: Call, job: &Job) -> Result<Answer, Fault> {
        let login = *self.login.borrow();
        let mut result = self.link.ask_for(call, job).await;
        if result.as_ref().is_err_and(|fault| fault.kind == Kind::LoggedOut) {
            self.login_after(login).await?;
            result = self.link.ask_for(call, job).await;
        }
        self.count(result.as_ref().err());
        result
    }

    /// Waits for a later login than the one that a job was sent under. However many ask, there is one.
    async fn login_after(&self, sent_under: u64) -> Result<(), Fault> {
        let lost = sent_under | 1;
        self.login.send_modify(|login| *login = lost.max(*login));
        let mut login = self.login.subscribe();
        tokio::select! {
            _ = login.wait_for(|login| *login > lost) => Ok(()),
            why = self.link.ended() => Err(why),
        }
    }

    fn count(&self, fault: Option<&Fault>) {
        let failed = fault.is_some_and(|fault| fault.kind == Kind::Device);
        let opens = self.breaker.lock().opens(failed, Instant::now());
        let Some(fault) = fault else { return };
        if fault.kind == Kind::Data {
            self.doubt.notify_one();
        }
        // A refusal is counted once, by the credential.
        if fault.kind != Kind::Credential {
            metrics::fault(fault.kind);
        }
        if opens || fault.kind == Kind::Credential {
            self.link.end(fault.clone());
        }
    }

    async fn until_probe_is_due(&self) {
        sleep(PROBE_IN_DOUBT_EVERY).await;
        // Due either way.
        let _ = timeout(PROBE_EVERY - PROBE_IN_DOUBT_EVERY, self.doubt.notified()).await;
    }

    async fn probe(&self) -> Result<Serving, Fault> {
        let began = Instant::now();
        self.link.ask(&Job::Probe).await?;
        let latency = began.elapsed();
        metrics::probed(latency);
        Ok(Serving {
            agent_pid: self.link.pid,
            sessions: self.link.workers(),
            latency,
            domain_checked: self.domain_checked,
        })
    }
}

impl Supervisor {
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
        let breaker = Mutex::new(Breaker::closed(Instant::now()));
        let agent = Arc::new(Agent {
            link,
            domain_checked,
            breaker,
            login: watch::Sender::new(0),
            doubt: Notify::new(),
        });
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
