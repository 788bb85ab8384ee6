//! The workload: callers create, use, disable, enable and read keys through any running node. Their
//! responses are recorded for the invariants.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;
use twinkeep_core::access::Permission;
use twinkeep_core::id::{KeyId, KeyVersionNumber, Revision};
use twinkeep_core::key::{KeyEvent, KeyState};
use twinkeep_core::outcome::{Applied, Outcome, Refusal};
use twinkeep_core::record::{Digest, KeyRecord, KeyVersionRecord, Record, Token};
use twinkeep_core::replication::Durability;
use twinkeep_core::state::Read;
use twinkeep_raft::{Freshness, Node, ProposeError};
use twinkeep_state::command::{Command, Proposal};
use twinkeep_storage::StateDb;
use twinkeep_testkit::history::keys::{KeyCall, Operation, Response};
use twinkeep_testkit::records::create_key;

use crate::world::{PendingReply, World, proposal, signed};

/// How many callers there are.
const CALLERS: usize = 4;
/// Longest pause of a caller.
const PAUSE_MAX_MS: u64 = 60;
/// How long a caller waits for a write and its revocation barrier.
const TIMEOUT: Duration = Duration::from_secs(6);
/// Most keys of a simulation.
const KEYS_MAX: u8 = 200;
/// The keys that forgers try to create: without a signature, and with one from another incarnation.
pub(crate) const UNSIGNED: u8 = 255;
pub(crate) const OF_ANOTHER_INCARNATION: u8 = 252;
/// The key id that a node generates for a duplicate of a completed creation.
pub(crate) const SECOND: u8 = 251;
/// One in so many creations with a token arrives once more after it was done.
const ARRIVES_AGAIN_ONE_IN: u32 = 4;

/// Returns the key that goes by a number.
pub(crate) fn key(number: u8) -> KeyId {
    KeyId::from_bytes([number; 16])
}

/// Returns whether a key that is disabled stays so. The others are enabled again.
fn stays_disabled(number: u8) -> bool {
    number % 2 == 1
}

/// What callers know of a key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Known {
    /// The durability in the response to its creation.
    pub(crate) acknowledged: Option<Option<Durability>>,
    /// Since when it is permanently disabled, effective everywhere.
    pub(crate) disabled: Option<Duration>,
    /// All calls about it that took effect or may have.
    pub(crate) calls: Vec<KeyCall>,
}

/// A node's reply to a call.
enum Reply {
    /// The write was applied, or the read succeeded.
    Response {
        response: Response,
        durability: Option<Durability>,
        /// Whether the revocation is effective everywhere.
        is_everywhere: bool,
    },
    /// A key was used, or not.
    Used(bool),
    /// Certainly nothing was changed.
    Nothing,
    /// The outcome is unknown.
    Unknown,
}

/// A call that has no response yet.
struct Pending {
    number: u8,
    /// The call's sequence number among all events, and its time.
    called: (u64, Duration),
    /// `None` for the use of a key.
    operation: Option<Operation>,
    /// The proposal to resend if the outcome is unknown.
    again: Option<Proposal>,
    /// Whether it was sent before. It may then have been applied, whatever the last attempt
    /// reports.
    is_repeated: bool,
    asked: PendingReply<Reply>,
}

/// An event that the invariants check.
#[derive(Debug)]
pub(crate) enum Event {
    /// A new key was acknowledged.
    Acknowledged(u8),
    /// A key was used for a call that was sent at a moment.
    Used(u8, Duration),
    /// A key was said to be disabled everywhere, from a revision on.
    Disabled(u8, Revision),
}

struct Caller {
    pending: Option<Pending>,
    next: Duration,
}

pub(crate) struct Load {
    callers: Vec<Caller>,
    pub(crate) keys: BTreeMap<u8, Known>,
    /// Calls and responses so far: their sequence number.
    events: u64,
    /// Calls that completed.
    pub(crate) answered: u64,
}

impl Load {
    pub(crate) fn new(now: Duration) -> Self {
        let caller = |_| Caller { pending: None, next: now };
        let (keys, events, answered) = Default::default();
        Self { callers: (0..CALLERS).map(caller).collect(), keys, events, answered }
    }

    /// Returns whether no call is pending.
    pub(crate) fn is_idle(&self) -> bool {
        self.callers.iter().all(|caller| caller.pending.is_none())
    }

    /// Collects the responses that have arrived, and starts the next call of each caller whose
    /// pause is over.
    pub(crate) fn step(&mut self, world: &mut World, is_open: bool) -> Vec<Event> {
        let mut events = Vec::new();
        for number in 0..self.callers.len() {
            if let Some(mut pending) = self.callers[number].pending.take() {
                let reply = match pending.asked.try_recv() {
                    Ok(reply) => reply,
                    // The node died, so the outcome is unknown.
                    Err(TryRecvError::Closed) => Reply::Unknown,
                    Err(TryRecvError::Empty) => {
                        self.callers[number].pending = Some(pending);
                        continue;
                    }
                };
                let reply = match reply {
                    // An earlier attempt may have done it.
                    Reply::Nothing if pending.is_repeated => Reply::Unknown,
                    reply => reply,
                };
                if matches!(reply, Reply::Unknown) && pending.send_again(world) {
                    self.callers[number].pending = Some(pending);
                    continue;
                }
                events.extend(self.record(world, &pending, reply));
                let pause = Duration::from_millis(world.random.random_range(0..PAUSE_MAX_MS));
                self.callers[number].next = world.now + pause;
            } else if is_open && self.callers[number].next <= world.now {
                self.callers[number].pending = self.call(world);
            }
        }
        events
    }

    /// Calls a node that is up; `None` when there is none.
    fn call(&mut self, world: &mut World) -> Option<Pending> {
        let node = random_data_node(world)?;
        let count = u8::try_from(self.keys.len()).expect("there are few");
        let wish = world.random.random_range(0..20);
        if count == 0 || (wish < 5 && count < KEYS_MAX) {
            self.keys.insert(count + 1, Known::default());
            return Some(self.change(world, node, count + 1, Operation::Create));
        }
        let number = world.random.random_range(1..=count);
        let state = Arc::clone(&world.running[&node].state);
        let seen = KeyRecord::load(&state.latest(), &key(number)).expect("the state can be read");
        let move_on = seen.map(|key| (key.state, key.revision)).and_then(|(state, revision)| {
            let event = match state {
                KeyState::Enabled => KeyEvent::Disable,
                _ if stays_disabled(number) => return None,
                _ => KeyEvent::Enable,
            };
            Some(Operation::Move(event, revision))
        });
        match (wish, move_on) {
            // A caller that does not know the outcome of a creation retries it.
            (5, _) => Some(self.change(world, node, number, Operation::Create)),
            (6..9, Some(operation)) => Some(self.change(world, node, number, operation)),
            (9..13, _) => {
                let asked = world.ask(node, |node| read(node, state, key(number)));
                Some(self.pending(world, number, Some(Operation::Read), asked))
            }
            _ => {
                let work = Duration::from_millis(world.random.random_range(0..4));
                let asked = world.ask(node, |node| use_key(node, state, key(number), work));
                Some(self.pending(world, number, None, asked))
            }
        }
    }

    fn change(
        &mut self,
        world: &mut World,
        node: u64,
        number: u8,
        operation: Operation,
    ) -> Pending {
        world.note(format_args!("key {number}: {operation:?} through node {node}"));
        let key = key(number);
        let command = match operation {
            Operation::Create => create_key(number),
            Operation::Move(event, expected) => Command::MoveKey { key, event, expected },
            Operation::Read => unreachable!("a read changes nothing"),
        };
        // Callers without a token do not retry after an unknown outcome.
        let token = world.random.random::<bool>().then(|| Token {
            token: world.random.random(),
            operation: Permission::CreateKey,
            digest: Digest([number; 32]),
        });
        let proposal = proposal(command, token);
        let again = proposal.token.is_some().then(|| proposal.clone());
        let asked = world.ask(node, |node| change(node, proposal));
        Pending { again, ..self.pending(world, number, Some(operation), asked) }
    }

    fn pending(
        &mut self,
        world: &World,
        number: u8,
        operation: Option<Operation>,
        asked: PendingReply<Reply>,
    ) -> Pending {
        self.events += 1;
        let (called, again) = ((self.events, world.now), None);
        Pending { number, called, operation, again, is_repeated: false, asked }
    }

    /// Records a caller's response.
    fn record(&mut self, world: &mut World, pending: &Pending, reply: Reply) -> Option<Event> {
        self.events += 1;
        self.answered += 1;
        let Pending { number, called: (place, at), operation, .. } = *pending;
        let known = self.keys.get_mut(&number).expect("it was asked for");
        let Some(operation) = operation else {
            return matches!(reply, Reply::Used(true)).then_some(Event::Used(number, at));
        };
        let (response, durability, is_everywhere) = match reply {
            Reply::Response { response, durability, is_everywhere } => {
                (response, durability, is_everywhere)
            }
            Reply::Used(_) | Reply::Nothing => return None,
            Reply::Unknown => {
                world.note(format_args!("key {number}: nobody knows what became of {operation:?}"));
                known.calls.push(KeyCall { called: place, returned: None, operation });
                return None;
            }
        };
        let returned = Some((self.events, response));
        known.calls.push(KeyCall { called: place, returned, operation });
        if operation != Operation::Read {
            world.note(format_args!("key {number}: {response:?}, {durability:?}, {is_everywhere}"));
        }
        match (operation, response) {
            (Operation::Create, Response::State(..)) => {
                known.acknowledged = Some(durability);
                pending.arrive_again(world);
                Some(Event::Acknowledged(number))
            }
            (Operation::Move(..), Response::State(KeyState::Disabled, revision))
                if is_everywhere =>
            {
                known.disabled = stays_disabled(number).then_some(world.now);
                Some(Event::Disabled(number, revision))
            }
            _ => None,
        }
    }
}

impl Pending {
    /// Resends a write through any running node. Returns `false` if the write has no token or no
    /// node is up.
    fn send_again(&mut self, world: &mut World) -> bool {
        let Some((proposal, node)) = self.again.clone().zip(random_data_node(world)) else {
            return false;
        };
        world.note(format_args!("key {}: the same again through node {node}", self.number));
        let pause = Duration::from_millis(world.random.random_range(0..PAUSE_MAX_MS));
        self.asked = world.ask(node, |node| async move {
            tokio::time::sleep(pause).await;
            change(node, proposal).await
        });
        self.is_repeated = true;
        true
    }

    /// Sometimes delivers a completed creation to another node, as after a lost response. That node
    /// generates another key id, so only the token identifies the duplicate.
    fn arrive_again(&self, world: &mut World) {
        let Some(first) = self.again.clone() else { return };
        if world.random.random_ratio(1, ARRIVES_AGAIN_ONE_IN)
            && let Some(node) = random_data_node(world)
        {
            world.note(format_args!("key {}: its creation reaches node {node} too", self.number));
            let second = Proposal { command: create_key(SECOND), ..first };
            // The result is checked at the end.
            drop(world.ask(node, |node| change(node, second)));
        }
    }
}

/// Returns a node that is up and serves.
fn random_data_node(world: &mut World) -> Option<u64> {
    let up: Vec<u64> = world.running.keys().copied().filter(|node| *node != 5).collect();
    up.get(world.random.random_range(0..up.len().max(1))).copied()
}

/// Changes a key, and waits for the revocation barrier after a state change.
async fn change(node: Node, proposal: Proposal) -> Reply {
    let deadline = Instant::now() + TIMEOUT;
    let is_move = matches!(proposal.command, Command::MoveKey { .. });
    let batch = signed(node.id(), vec![proposal]).to_bytes().into();
    let done = match node.propose(batch, deadline).await {
        Ok(done) => done,
        Err(ProposeError::Timeout) => return Reply::Unknown,
        Err(ProposeError::NoLeader | ProposeError::NotLeader { .. } | ProposeError::Refused(_)) => {
            return Reply::Nothing;
        }
    };
    let response = match done.outcomes.as_slice() {
        [Outcome::Applied(Applied::Key(key))] => Response::State(key.state, key.revision),
        [Outcome::Refused(Refusal::KeyExists(_))] => Response::Exists,
        [Outcome::Refused(Refusal::RevisionMismatch { .. })] => Response::Changed,
        [Outcome::Refused(Refusal::NoKey(_))] => Response::Missing,
        [Outcome::Refused(Refusal::IllegalTransition(_))] => Response::Illegal,
        // The node was removed, and has not learned of it yet.
        [Outcome::Refused(Refusal::Unsigned)] => return Reply::Nothing,
        other => panic!("an outcome that no change of a key has: {other:?}"),
    };
    let is_everywhere = is_move && {
        let laggards = node.revocation_barrier(done.index, deadline).await;
        laggards.is_ok_and(|laggards| laggards.iter().all(|laggard| laggard.lease_left_ms <= 0))
    };
    Reply::Response { response, durability: done.durability, is_everywhere }
}

/// Reads a key's state linearizably.
async fn read(node: Node, state: Arc<StateDb>, key: KeyId) -> Reply {
    let deadline = Instant::now() + TIMEOUT;
    let Ok(index) = node.read_index(deadline).await else { return Reply::Nothing };
    if node.wait_applied(index, deadline).await.is_err() {
        return Reply::Nothing;
    }
    let record = KeyRecord::load(&state.latest(), &key).expect("the state can be read");
    let response = record.map_or(Response::Missing, |key| Response::State(key.state, key.revision));
    Reply::Response { response, durability: None, is_everywhere: false }
}

/// Uses a key as the product does: checks the lease and the state before and after the work.
async fn use_key(node: Node, state: Arc<StateDb>, key: KeyId, work: Duration) -> Reply {
    let is_usable = may_use(&node, &state, key);
    tokio::time::sleep(work).await;
    Reply::Used(is_usable && may_use(&node, &state, key))
}

/// Returns whether a node would use a key at this moment.
pub(crate) fn may_use(node: &Node, state: &StateDb, key: KeyId) -> bool {
    node.freshness() == Freshness::Fresh
        && is_usable(&state.latest(), key, node.replication().usable_up_to())
}

fn is_usable(state: &impl Read, key: KeyId, usable_up_to: u64) -> bool {
    let record = KeyRecord::load(state, &key).expect("the state can be read");
    let version = KeyVersionRecord::load(state, &(key, KeyVersionNumber::FIRST));
    let version = version.expect("the state can be read");
    record.is_some_and(|record| record.state == KeyState::Enabled)
        && version.is_some_and(|version| version.created_index <= usable_up_to)
}
