//! Adds up what a node's connections hold, and closes connections that exceed a share.
//!
//! The connection that is closed belongs to the caller, and the instance, that holds the most.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::hash::Hash;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use twinkeep_core::name::CallerName;

use super::account::{Account, STALL_TIMEOUT, UNIT_BYTES};

const MIB: usize = 1 << 20;
/// A caller's 1,024 calls can have 256 MiB in their flow control windows while they wait.
pub(super) const CALLER: Sizes = Sizes { messages: 32 * MIB, short: 64 * MIB, max: 320 * MIB };
pub(super) const INSTANCE: Sizes = Sizes { messages: 64 * MIB, short: 128 * MIB, max: 384 * MIB };
/// All connections without an owner. One connection's first calls fit, whatever their size.
pub(super) const UNKNOWN: Sizes = Sizes { messages: 0, short: 0, max: 96 * MIB };
/// More than an instance and the unknown senders together.
pub(super) const NODE_BYTES_MAX: usize = 512 * MIB;
/// Callers or instances that are remembered before those without a connection are forgotten.
const OWNERS_KEPT: usize = 16_384;

/// Why a connection was closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// It did not read its responses.
    Stalled,
    /// The connections without a valid credential held too much.
    Unauthenticated,
    /// Its caller held too much.
    Caller,
    /// The callers of its instance held too much.
    Instance,
    /// All callers held too much.
    Node,
    /// The port was full, and its instance had the most connections.
    Connections,
}

/// What a ledger reports, for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// All connections now hold this many bytes.
    Held(usize),
    /// A connection was closed.
    Closed(Limit),
}

/// The memory of all calls to one node.
pub struct Ledger {
    state: Mutex<State>,
    unknown: Arc<Owner>,
    ids: AtomicU64,
    observer: Box<dyn Fn(Event) + Send + Sync>,
}

#[derive(Default)]
struct State {
    held_bytes: usize,
    /// The connections that hold at least one unit, by the id of their account.
    entries: BTreeMap<u64, Entry>,
    owners: HashMap<(u64, CallerName), Weak<Owner>>,
    instances: HashMap<u64, Weak<Share>>,
}

struct Entry {
    account: Arc<Account>,
    owner: Arc<Owner>,
    bytes: usize,
    since: Instant,
}

/// A caller, or all unknown senders.
pub(super) struct Owner {
    name: Option<CallerName>,
    own: Share,
    instance: Arc<Share>,
}

/// The limits of a share, in bytes.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    /// What large messages may reserve.
    pub(super) messages: usize,
    /// From here on, the owner is short of memory.
    pub(super) short: usize,
    pub(super) max: usize,
}

struct Share {
    sizes: Sizes,
    /// Changed only under the ledger's lock.
    held_bytes: AtomicUsize,
    message_bytes: Arc<Semaphore>,
}

impl Ledger {
    /// Returns an empty ledger. It calls `observer` under its lock.
    pub fn new(observer: impl Fn(Event) + Send + Sync + 'static) -> Arc<Self> {
        let (own, instance) = (Share::new(UNKNOWN), Arc::new(Share::new(UNKNOWN)));
        Arc::new(Self {
            state: Mutex::default(),
            unknown: Arc::new(Owner { name: None, own, instance }),
            ids: AtomicU64::new(0),
            observer: Box::new(observer),
        })
    }

    pub(super) fn next_id(&self) -> u64 {
        self.ids.fetch_add(1, Relaxed)
    }

    pub(super) fn owner(&self, caller: &CallerName, instance: u64) -> Arc<Owner> {
        let State { owners, instances, .. } = &mut *self.state.lock();
        find_or_insert(owners, (instance, caller.clone()), || Owner {
            name: Some(caller.clone()),
            own: Share::new(CALLER),
            instance: find_or_insert(instances, instance, || Share::new(INSTANCE)),
        })
    }

    /// Updates the entry of a connection, and enforces the limits.
    pub(super) fn book(&self, account: &Arc<Account>) {
        let mut state = self.state.lock();
        let since = state.remove(account.id).map_or_else(Instant::now, |entry| entry.since);
        let bytes = account.held_bytes.load(Relaxed) / UNIT_BYTES * UNIT_BYTES;
        account.booked_bytes.store(bytes, Relaxed);
        if bytes > 0 && !account.is_closed() {
            let owner = account.owner.get().unwrap_or(&self.unknown);
            state.insert(Entry {
                account: Arc::clone(account),
                owner: Arc::clone(owner),
                bytes,
                since,
            });
            while let Some((largest, limit)) = state.excess(owner) {
                self.close_locked(&mut state, &largest, limit);
            }
        }
        (self.observer)(Event::Held(state.held_bytes));
    }

    /// Tells whether a connection may hold `bytes` more. Closes it if they exceed a share, unless
    /// another caller holds more of that share.
    pub(super) fn admit(&self, account: &Account, bytes: usize) -> bool {
        let owner = account.owner.get().unwrap_or(&self.unknown);
        let holds_more = |other: &Entry| {
            Arc::ptr_eq(&other.owner.instance, &owner.instance)
                && other.owner.own.held() > owner.own.held() + bytes
        };
        if let Some(limit) = owner.exceeded_with(bytes).filter(|_| !account.is_closed())
            && (limit != Limit::Instance || !self.state.lock().entries.values().any(holds_more))
        {
            self.close(account, limit);
        }
        !account.is_closed()
    }

    pub(super) fn close(&self, account: &Account, limit: Limit) {
        let mut state = self.state.lock();
        self.close_locked(&mut state, account, limit);
        (self.observer)(Event::Held(state.held_bytes));
    }

    fn close_locked(&self, state: &mut State, account: &Account, limit: Limit) {
        account.close();
        let held_bytes = state.remove(account.id).map(|entry| entry.bytes);
        (self.observer)(Event::Closed(limit));
        let remote = account.info.as_ref().map(|info| tracing::field::display(info.remote()));
        match account.owner.get().and_then(|owner| owner.name.as_ref()) {
            Some(caller) => {
                tracing::warn!(%caller, remote, held_bytes, "closed a connection: {limit}");
            }
            None => tracing::debug!(remote, held_bytes, "closed a connection: {limit}"),
        }
    }
}

impl fmt::Debug for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ledger").finish_non_exhaustive()
    }
}

impl State {
    fn insert(&mut self, entry: Entry) {
        self.held_bytes += entry.bytes;
        for share in entry.owner.shares() {
            share.held_bytes.fetch_add(entry.bytes, Relaxed);
        }
        self.entries.insert(entry.account.id, entry);
    }

    fn remove(&mut self, id: u64) -> Option<Entry> {
        let entry = self.entries.remove(&id)?;
        self.held_bytes -= entry.bytes;
        for share in entry.owner.shares() {
            share.held_bytes.fetch_sub(entry.bytes, Relaxed);
        }
        Some(entry)
    }

    /// Returns a limit that `owner` exceeds, and the connection to close for it.
    fn excess(&self, owner: &Arc<Owner>) -> Option<(Arc<Account>, Limit)> {
        let of_node = (self.held_bytes > NODE_BYTES_MAX).then_some(Limit::Node);
        let limit = owner.exceeded_with(0).or(of_node)?;
        let counts = |entry: &&Entry| match limit {
            Limit::Node => true,
            Limit::Instance => Arc::ptr_eq(&entry.owner.instance, &owner.instance),
            Limit::Caller | Limit::Unauthenticated | Limit::Stalled | Limit::Connections => {
                Arc::ptr_eq(&entry.owner, owner)
            }
        };
        let now = Instant::now();
        let largest = self.entries.values().filter(counts).max_by_key(|entry| entry.rank(now))?;
        Some((Arc::clone(&largest.account), limit))
    }
}

impl Entry {
    /// Among unknown senders, the age counts too: a real client soon presents its credential,
    /// however large its first calls are.
    fn rank(&self, now: Instant) -> (usize, usize, u128) {
        let age_us = if self.owner.name.is_none() { (now - self.since).as_micros() } else { 0 };
        (self.owner.instance.held(), self.owner.own.held(), self.bytes as u128 * (age_us + 1))
    }
}

impl Owner {
    pub(super) fn is_short(&self) -> bool {
        self.shares().iter().any(|share| share.held() >= share.sizes.short)
    }

    /// Returns the share that this owner would exceed with `bytes` more.
    fn exceeded_with(&self, bytes: usize) -> Option<Limit> {
        match self.shares().map(|share| share.held() + bytes > share.sizes.max) {
            [true, _] if self.name.is_none() => Some(Limit::Unauthenticated),
            [true, _] => Some(Limit::Caller),
            [_, true] => Some(Limit::Instance),
            _ => None,
        }
    }

    /// Returns a number that the callers of one instance share.
    pub(super) fn instance_key(&self) -> usize {
        Arc::as_ptr(&self.instance).addr()
    }

    pub(super) fn message_pools(&self) -> [Arc<Semaphore>; 2] {
        self.shares().map(|share| Arc::clone(&share.message_bytes))
    }

    fn shares(&self) -> [&Share; 2] {
        [&self.own, &self.instance]
    }
}

impl Share {
    fn new(sizes: Sizes) -> Self {
        let message_bytes = Arc::new(Semaphore::new(sizes.messages));
        Self { sizes, held_bytes: AtomicUsize::new(0), message_bytes }
    }

    fn held(&self) -> usize {
        self.held_bytes.load(Relaxed)
    }
}

impl Limit {
    /// All limits.
    pub const ALL: [Self; 6] = [
        Self::Stalled,
        Self::Unauthenticated,
        Self::Caller,
        Self::Instance,
        Self::Node,
        Self::Connections,
    ];

    /// Returns the label in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Stalled => "stalled",
            Self::Unauthenticated => "unauthenticated",
            Self::Caller => "caller",
            Self::Instance => "instance",
            Self::Node => "node",
            Self::Connections => "connections",
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (holder, bytes_max) = match self {
            Self::Stalled => {
                let seconds = STALL_TIMEOUT.as_secs();
                return write!(f, "it read no response for {seconds} s; read or cancel each call");
            }
            Self::Connections => {
                return f.write_str(
                    "the port is full, and its instance has the most connections; reuse \
                     connections, or raise connections-max",
                );
            }
            Self::Unauthenticated => ("unauthenticated connections", UNKNOWN.max),
            Self::Caller => ("its caller", CALLER.max),
            Self::Instance => ("its instance", INSTANCE.max),
            Self::Node => ("this node", NODE_BYTES_MAX),
        };
        write!(
            f,
            "the calls of {holder} hold over {} MiB; read responses promptly, and send fewer large \
             calls at a time",
            bytes_max / MIB
        )
    }
}

fn find_or_insert<K: Eq + Hash, T>(
    map: &mut HashMap<K, Weak<T>>,
    key: K,
    new: impl FnOnce() -> T,
) -> Arc<T> {
    map.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
        if map.len() >= OWNERS_KEPT {
            map.retain(|_, value| value.strong_count() > 0);
        }
        let value = Arc::new(new());
        map.insert(key, Arc::downgrade(&value));
        value
    })
}
