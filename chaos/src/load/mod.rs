//! The main workload. The history records every call.
//!
//! | caller | calls | shows |
//! |---|---|---|
//! | an application in each zone | encrypts and decrypts with one key that is never changed | what users of the library notice |
//! | a probe for each data node | encrypts with the newest keys, enabled or not | what each node serves to a client that reaches it |
//! | three admins | create, disable, enable and describe a few keys concurrently | whether writes are linearizable |

mod admin;
mod agent;
mod app;
pub(crate) mod backup;
mod final_read;
mod users;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use twinkeep_client::{Client, Error, v1};

pub(crate) use self::agent::Agents;
pub(crate) use self::app::{App, caller_in, pinned, with_all_nodes};
pub(crate) use self::final_read::close;
use crate::history::{Call, CallKind, Caller, Event, Micros, ObservedKey, Outcome, Recorder};
use crate::plan::{Node, Zone};

const ADMINS: u8 = 3;
/// Deadline of a write: a disable may have to wait for a freshness lease to expire.
const CHANGE_MAX: Duration = Duration::from_secs(4);
/// Deadline of a probe's call.
const PROBE_MAX: Duration = Duration::from_secs(1);
/// How much of an error's text is kept, in characters.
const ERROR_CHARS_MAX: usize = 160;

/// The running workload.
pub(crate) struct Load {
    pub(crate) shared: Arc<Shared>,
    callers: Mutex<JoinSet<()>>,
}

/// State that the callers share.
pub(crate) struct Shared {
    history: Arc<Recorder>,
    /// The applications' key, which has the instance's grace period.
    pub(crate) steady_key: String,
    /// The admins' keys as last seen, oldest first. They are `fail_closed`.
    keys: Mutex<Vec<ObservedKey>>,
    /// The highest state index that an admin has seen.
    state_index: AtomicU64,
    ciphertexts: Mutex<Vec<Ciphertext>>,
    /// For each node, the send time of the last probe that it served.
    served: [AtomicU64; Node::ALL.len()],
    serial: AtomicU64,
    is_over: AtomicBool,
}

/// A ciphertext that a node returned.
#[derive(Clone)]
struct Ciphertext {
    /// Its plaintext, big-endian.
    serial: u64,
    bytes: Bytes,
}

impl Load {
    pub(crate) async fn start(
        app: &App,
        history: Arc<Recorder>,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let first = app.everywhere().build()?;
        let request = v1::CreateKeyRequest {
            instance_id: crate::testbed::main_instance(),
            spec: v1::KeySpec::Aes256.into(),
            ..Default::default()
        };
        let key = first.create_key(request).await?.key.context("the response has no key")?;
        let shared = Arc::new(Shared {
            history,
            steady_key: key.key_id,
            keys: Mutex::default(),
            state_index: first.state_index().into(),
            ciphertexts: Mutex::default(),
            served: Default::default(),
            serial: AtomicU64::new(0),
            is_over: AtomicBool::new(false),
        });
        let mut seeds = StdRng::seed_from_u64(seed);
        let mut own = || (Arc::clone(&shared), StdRng::from_rng(&mut seeds));
        let in_zone = |zone: Zone| app.everywhere().zone(zone.to_string());
        let mut callers = JoinSet::new();
        for zone in Zone::DATA {
            let ((shared, random), client) = (own(), in_zone(zone).build()?);
            client.require_state_index(first.state_index());
            callers.spawn(users::application(shared, random, client, zone));
        }
        for node in Node::DATA {
            let ((shared, random), client) = (own(), app.at(node)?);
            callers.spawn(users::probe(shared, random, client.with_deadline(PROBE_MAX), node));
        }
        for (number, zone) in (0..ADMINS).zip(Zone::DATA.into_iter().cycle()) {
            let ((shared, random), client) =
                (own(), in_zone(zone).control_deadline(CHANGE_MAX).build()?);
            callers.spawn(admin::work(shared, random, client, number));
        }
        Ok(Self { shared, callers: Mutex::new(callers) })
    }

    /// Waits until every call that was sent has returned.
    pub(crate) async fn stop(&self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        let callers = std::mem::take(&mut *self.callers.lock());
        callers.join_all().await;
    }
}

impl Shared {
    /// Tells whether a node has served a probe that was sent after `since`.
    pub(crate) fn has_served(&self, node: Node, since: Micros) -> bool {
        self.served[node as usize].load(Ordering::Relaxed) > since
    }

    fn is_running(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed)
    }

    /// Runs a call that has not started yet, and records it.
    async fn record(
        &self,
        caller: Caller,
        ask: CallKind,
        call: impl Future<Output = Result<Outcome, Error>>,
    ) -> Outcome {
        let sent = self.history.now();
        let outcome = call.await.unwrap_or_else(|error| outcome_of(&ask, &error));
        let returned = self.history.now();
        if let (Caller::Probe(node), false) = (caller, outcome.is_failure()) {
            self.served[node as usize].fetch_max(sent, Ordering::Relaxed);
        }
        self.history.add(&Event::Call(Call {
            caller,
            sent,
            returned,
            ask,
            outcome: outcome.clone(),
        }));
        outcome
    }

    /// Exchanges state indexes between a client and the other admins.
    fn share_state(&self, client: &Client) {
        client.require_state_index(
            self.state_index.fetch_max(client.state_index(), Ordering::Relaxed),
        );
    }
}

fn outcome_of(ask: &CallKind, error: &Error) -> Outcome {
    let why = || error.to_string().chars().take(ERROR_CHARS_MAX).collect();
    match (ask, error) {
        (CallKind::Flip { .. }, Error::Aborted(_)) => Outcome::Changed,
        (
            CallKind::Encrypt { .. },
            Error::Precondition(_) | Error::NotFound(_) | Error::Denied(_),
        ) => Outcome::Unusable,
        (CallKind::Describe { .. } | CallKind::Flip { .. }, Error::NotFound(_))
        | (CallKind::Decrypt, Error::Invalid(_) | Error::NotFound(_)) => Outcome::Wrong(why()),
        _ if error.outcome() == twinkeep_client::Outcome::Unknown => Outcome::Unknown(why()),
        _ => Outcome::Failed(why()),
    }
}

fn seen(key: v1::Key) -> ObservedKey {
    let is_enabled = key.state() == v1::KeyState::Enabled;
    ObservedKey { id: key.key_id, token: key.description, revision: key.revision, is_enabled }
}
