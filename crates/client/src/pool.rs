//! The nodes that this client knows, and which one to call next.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::call::ATTEMPTS_MAX;
use crate::channel::Channel;
use crate::node::{HealthStatus, Node, PoolEvents};
use crate::spill::{LocalZone, Route, route};
use crate::stream::{IN_FLIGHT_MAX, StreamManager};

/// Maximum number of known nodes. Real clusters are far smaller.
const NODES_MAX: usize = 256;

/// The pick counter wraps here. Nodes chosen just after the wrap look long unused, which is
/// harmless.
const SEQUENCE_WRAP: usize = 1 << 30;

/// Creates the channel to an address. It connects on first use.
pub(crate) type Dial = Box<dyn Fn(&str) -> Result<Channel, tonic::transport::Error> + Send + Sync>;

/// All nodes.
pub(crate) struct Pool {
    members: RwLock<Members>,
    dial: Dial,
    /// The zone that this client is in.
    zone: Option<Arc<str>>,
    /// Whether crypto calls share one stream per node.
    streams: bool,
    /// Whether health probes are enabled.
    probes: bool,
    sequence: AtomicUsize,
    events: PoolEvents,
}

#[derive(Default)]
struct Members {
    nodes: Vec<Arc<Node>>,
    /// How many of the nodes were configured. They come first, and are never removed.
    configured: usize,
    leader: Option<Arc<Node>>,
}

/// Which nodes a pick should avoid.
#[derive(Default)]
pub(crate) struct Avoid {
    /// Nodes that were tried.
    pub(crate) tried: Vec<Arc<Node>>,
    /// Whether to prefer a zone that none of the tried nodes is in.
    pub(crate) zones: bool,
    /// Whether to avoid nodes that recently left a write without a timely response.
    pub(crate) suspected: bool,
}

/// A node that was picked, and why.
pub(crate) struct Pick {
    pub(crate) node: Arc<Node>,
    route: Route,
}

impl Pick {
    /// Counts a spilled or warming call, and returns the node.
    pub(crate) fn take(self) -> Arc<Node> {
        let counters = &self.node.counters;
        match self.route {
            Route::Spill if !self.node.is_local() => counters.spilled.add(),
            Route::Warm if !self.node.is_local() => counters.warming.add(),
            Route::Local | Route::Spill | Route::Warm => {}
        }
        self.node
    }
}

impl Avoid {
    fn zone_is_degraded(&self, node: &Node, now: Instant) -> bool {
        self.tried.iter().any(|tried| tried.is_degraded(now) && tried.zone() == node.zone())
    }

    fn node(&self, node: &Arc<Node>) -> bool {
        self.tried.iter().any(|tried| Arc::ptr_eq(tried, node))
    }

    fn zone(&self, node: &Arc<Node>) -> bool {
        let mut zones = self.tried.iter().filter_map(|node| node.zone());
        self.zones && zones.any(|tried| node.is_in(&tried))
    }
}

impl Pool {
    /// Creates a pool of the configured nodes, each an address and a zone.
    pub(crate) fn new(
        configured: &[(String, Option<String>)],
        zone: Option<String>,
        streams: bool,
        probes: bool,
        dial: Dial,
    ) -> Result<Self, tonic::transport::Error> {
        let zone: Option<Arc<str>> = zone.map(Arc::from);
        let events = Arc::new(watch::Sender::new(0));
        let members = RwLock::default();
        let pool =
            Self { members, dial, zone, streams, probes, sequence: AtomicUsize::new(0), events };
        let nodes = configured.iter().map(|(address, zone)| pool.node(address, zone.as_deref()));
        let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
        *pool.members.write() = Members { configured: nodes.len(), nodes, ..Members::default() };
        Ok(pool)
    }

    fn node(
        &self,
        address: &str,
        zone: Option<&str>,
    ) -> Result<Arc<Node>, tonic::transport::Error> {
        let (channel, stream_manager) =
            ((self.dial)(address)?, self.streams.then(StreamManager::default));
        let local = zone.is_some_and(|zone| self.is_local(zone));
        let (address, zone, events) =
            (address.to_owned(), zone.map(Arc::from), self.events.clone());
        Ok(Arc::new(Node::new(address, zone, local, channel, stream_manager, events, self.probes)))
    }

    fn is_local(&self, zone: &str) -> bool {
        self.zone.as_deref() == Some(zone)
    }

    /// Picks a node with [`Self::pick`], and counts the call's route.
    pub(crate) fn choose(&self, avoid: &Avoid, now: Instant) -> Option<Arc<Node>> {
        self.pick(avoid, now).map(Pick::take)
    }

    /// Picks the node to call among those not yet tried. The criteria, in order:
    ///
    /// 1. healthy before ejected;
    /// 2. listed in the topology before unlisted;
    /// 3. fresh state before stale state;
    /// 4. an available HSM before an unavailable one, and then a node that is not slow;
    /// 5. for a later attempt, a zone that was not tried;
    /// 6. a zone that is not drained;
    /// 7. the local zone, unless [`crate::spill`] routes a first attempt elsewhere;
    /// 8. the fewest calls in flight, and round-robin among equals.
    pub(crate) fn pick(&self, avoid: &Avoid, now: Instant) -> Option<Pick> {
        let members = self.members.read();
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed) % SEQUENCE_WRAP;
        let route =
            if avoid.tried.is_empty() { self.route(&members, sequence, now) } else { Route::Local };
        // The third attempt is the last for most calls. If a whole zone is unresponsive, that
        // attempt must leave the zone, even for a stale node.
        let fresh_first = avoid.tried.len() + 1 < ATTEMPTS_MAX as usize;
        let rank = |node: &&Arc<Node>| {
            let misplaced = self.zone.is_some() && node.is_local() != (route == Route::Local);
            // One trial call may test a node whose ejection has expired; `enter` ejects it for the
            // rest.
            let bad = node.status_at(now) == HealthStatus::Ejected
                || (avoid.suspected && node.is_suspected(now));
            // Spend a last attempt on a node that was slow, rather than in the zone whose HSM has
            // just failed this call.
            let bad = bad || (!fresh_first && avoid.zone_is_degraded(node, now));
            let slow = node.is_slow(now);
            let impaired = fresh_first.then(|| (node.is_stale(now), node.is_degraded(now), slow));
            let unlisted = node.is_unlisted();
            // A drained zone still takes the calls that spill over.
            let draining = node.is_draining() && route != Route::Spill;
            let last = node.last_pick.load(Ordering::Relaxed);
            let load = (node.in_flight(), last);
            (bad, unlisted, impaired, avoid.zone(node), slow, draining, misplaced, load)
        };
        let node = members.nodes.iter().filter(|node| !avoid.node(node)).min_by_key(rank)?;
        node.last_pick.store(sequence + 1, Ordering::Relaxed);
        Some(Pick { node: Arc::clone(node), route })
    }

    /// Decides where the next call goes first, from the capacity of the local zone.
    fn route(&self, members: &Members, sequence: usize, now: Instant) -> Route {
        if self.zone.is_none() {
            return Route::Local;
        }
        let (mut local, mut has_healthy_remote) = (LocalZone::default(), false);
        for node in members.nodes.iter().filter(|node| !node.is_unlisted()) {
            let healthy = node.status_at(now) != HealthStatus::Ejected
                && !node.is_stale(now)
                && !node.is_slow(now);
            if !node.is_local() {
                has_healthy_remote |= healthy;
                continue;
            }
            let room =
                healthy && usize::try_from(node.in_flight()).is_ok_and(|n| n < IN_FLIGHT_MAX);
            local.all += 1;
            local.healthy += u64::from(healthy);
            local.with_capacity += u64::from(room);
        }
        if has_healthy_remote { route(sequence, local) } else { Route::Local }
    }

    /// Returns all nodes.
    pub(crate) fn nodes(&self) -> Vec<Arc<Node>> {
        self.members.read().nodes.clone()
    }

    /// Subscribes to ejections and additions of nodes.
    pub(crate) fn events(&self) -> watch::Receiver<u64> {
        self.events.subscribe()
    }

    /// Switches later calls to new connections. Calls in flight finish on the old ones.
    pub(crate) fn redial(&self) {
        for node in &self.members.read().nodes {
            match (self.dial)(&node.address) {
                Ok(channel) => node.renew(channel),
                Err(error) => {
                    tracing::debug!(node.address, %error, "cannot reconnect to a known address")
                }
            }
        }
    }

    /// Makes later crypto calls open new streams. Calls in flight finish on the old ones.
    pub(crate) fn renew_streams(&self) {
        let members = self.members.read();
        members
            .nodes
            .iter()
            .filter_map(|node| node.stream_manager())
            .for_each(StreamManager::renew);
    }

    /// Returns the known leader, unless it recently failed or was unresponsive. Any other node
    /// forwards writes, and waits for an election if necessary.
    pub(crate) fn leader(&self, now: Instant) -> Option<Arc<Node>> {
        let leader = self.members.read().leader.clone();
        leader
            .filter(|node| node.status_at(now) != HealthStatus::Ejected && !node.is_suspected(now))
    }

    /// Forgets the leader, if it is still this node.
    pub(crate) fn forget_leader(&self, node: &Arc<Node>) {
        let mut members = self.members.write();
        if members.leader.as_ref().is_some_and(|leader| Arc::ptr_eq(leader, node)) {
            members.leader = None;
        }
    }

    /// Records the leader's address, adding it to the pool if it is new.
    pub(crate) fn set_leader(&self, address: &str) -> Option<Arc<Node>> {
        let mut members = self.members.write();
        let leader = self.find_or_add(&mut members, address, None)?;
        members.leader = Some(Arc::clone(&leader));
        Some(leader)
    }

    /// Returns the node with this address, adding it if necessary.
    pub(crate) fn at(&self, address: &str) -> Option<Arc<Node>> {
        self.find_or_add(&mut self.members.write(), address, None)
    }

    pub(crate) fn len(&self) -> usize {
        self.members.read().nodes.len()
    }

    /// Applies the cluster's topology: each node's address and zone, and the leader's address.
    ///
    /// Configured nodes are kept, so that a stale topology never leaves the client without nodes. A
    /// configured address that the topology omits is most likely a host name for a listed node, so
    /// it is called only if no other node is healthy.
    pub(crate) fn learn(&self, view: &[(String, String)], leader: Option<&str>) {
        let mut members = self.members.write();
        let configured = members.configured;
        let mut index = 0;
        members.nodes.retain(|node| {
            index += 1;
            index <= configured || view.iter().any(|(address, _)| *address == node.address)
        });
        for node in &members.nodes[..configured] {
            node.set_listed(view.iter().any(|(address, _)| *address == node.address));
        }
        for (address, zone) in view {
            if let Some(node) = self.find_or_add(&mut members, address, Some(zone)) {
                node.learn_zone(zone, self.is_local(zone));
            }
        }
        members.leader = leader.and_then(|address| self.find_or_add(&mut members, address, None));
    }

    fn find_or_add(
        &self,
        members: &mut Members,
        address: &str,
        zone: Option<&str>,
    ) -> Option<Arc<Node>> {
        if let Some(node) = members.nodes.iter().find(|node| node.address == address) {
            return Some(Arc::clone(node));
        }
        if members.nodes.len() >= NODES_MAX {
            return None;
        }
        let node = self.node(address, zone).inspect_err(
            |error| tracing::debug!(address, %error, "the cluster reported an invalid address"),
        );
        let node = node.ok()?;
        members.nodes.push(Arc::clone(&node));
        self.events.send_modify(|count| *count = count.wrapping_add(1));
        Some(node)
    }
}

#[cfg(test)]
mod tests {
    use tonic::transport::Endpoint;
    use twinkeep_proto::v1;

    use super::*;
    use crate::topology::learn;

    fn pool(zone: Option<&str>) -> Pool {
        let configured = [("a1", "a"), ("a2", "a"), ("b1", "b"), ("b2", "b")]
            .map(|(name, zone)| (format!("{name}:1"), Some(zone.to_owned())));
        let dial = |address: &str| {
            Ok(crate::channel::Channel::new(
                Endpoint::from_shared(format!("http://{address}"))?.connect_lazy(),
                None,
            ))
        };
        Pool::new(&configured, zone.map(str::to_owned), true, false, Box::new(dial)).unwrap()
    }

    fn names(pool: &Pool, count: usize) -> Vec<String> {
        (0..count)
            .map(|_| pool.choose(&Avoid::default(), Instant::now()).unwrap().address.clone())
            .collect()
    }

    #[tokio::test]
    async fn local_nodes_are_called_round_robin() {
        let mut names = names(&pool(Some("b")), 100);
        let first = names.iter().filter(|name| *name == "b1:1").count();
        assert!((25..=75).contains(&first), "{first}");
        names.retain(|name| name.starts_with('a'));
        assert_eq!(names.len(), 1, "one call in 64 keeps the other zone warm: {names:?}");
    }

    #[tokio::test]
    async fn remote_nodes_are_kept_warm_round_robin() {
        let names = names(&pool(Some("b")), 6400);
        for remote in ["a1:1", "a2:1"] {
            assert_eq!(names.iter().filter(|name| *name == remote).count(), 50);
        }
    }

    #[tokio::test]
    async fn zone_that_lost_a_node_spills_30_percent_of_its_calls() {
        let pool = pool(Some("a"));
        pool.at("a1:1").unwrap().unreachable();
        let names = names(&pool, 1000);
        let local = names.iter().filter(|name| *name == "a2:1").count();
        assert!((670..=710).contains(&local), "{local}");
        let remote = |name| pool.at(name).unwrap().counters.spilled.read();
        assert!(
            remote("b1:1") > 100 && remote("b2:1") > 100 && remote("b1:1") + remote("b2:1") <= 310
        );
        // If no remote node is healthy, all calls stay local.
        ["b1:1", "b2:1"].iter().for_each(|name| pool.at(name).unwrap().unreachable());
        assert!(self::names(&pool, 100).iter().all(|name| name == "a2:1"));
    }

    #[tokio::test]
    async fn zone_whose_nodes_are_full_spills_over() {
        let pool = pool(Some("a"));
        let (one, two) = (pool.at("a1:1").unwrap(), pool.at("a2:1").unwrap());
        let now = Instant::now();
        let mut open: Vec<_> =
            (0..IN_FLIGHT_MAX).flat_map(|_| [one.enter(now), two.enter(now)]).collect();
        assert!(names(&pool, 10).iter().all(|name| name.starts_with('b')));
        open.pop();
        assert_eq!(names(&pool, 1), ["a2:1"]);
    }

    #[tokio::test(start_paused = true)]
    async fn stale_node_is_avoided_until_it_is_fresh_or_the_mark_expires() {
        let pool = pool(Some("a"));
        let note = |name: &str, age_ms| pool.at(name).unwrap().record_state_age(Some(age_ms));
        note("a1:1", 6_500);
        // Calls spill over to protect the other local node, as they do after an ejection.
        let called = names(&pool, 1000);
        let local = called.iter().filter(|name| *name == "a2:1").count();
        assert!((670..=710).contains(&local), "{local}");
        assert!(called.iter().all(|name| name != "a1:1"));
        note("a2:1", 6_500);
        assert!(names(&pool, 100).iter().all(|name| name.starts_with('b')));
        // If no node is fresh, calls stay local.
        ["b1:1", "b2:1"].iter().for_each(|name| note(name, 6_500));
        assert!(names(&pool, 100).iter().all(|name| name.starts_with('a')));
        note("a1:1", 0);
        assert!(names(&pool, 100).iter().all(|name| name == "a1:1"));
        tokio::time::advance(std::time::Duration::from_secs(5)).await;
        assert!(names(&pool, 2).iter().any(|name| name == "a2:1"));
    }

    #[tokio::test]
    async fn second_attempt_stays_with_fresh_nodes_and_the_third_leaves_their_zone() {
        let pool = pool(Some("b"));
        let view =
            ["a1", "a2", "b1", "b2", "b3"].map(|name| (format!("{name}:1"), name[..1].to_owned()));
        pool.learn(&view, None);
        ["a1:1", "a2:1"]
            .iter()
            .for_each(|name| pool.at(name).unwrap().record_state_age(Some(6_500)));
        let mut avoid = Avoid { zones: true, ..Avoid::default() };
        for zone in ["b", "b", "a"] {
            let node = pool.choose(&avoid, Instant::now()).unwrap();
            assert!(node.is_in(zone), "{} after {} others", node.address, avoid.tried.len());
            avoid.tried.push(node);
        }
    }

    #[tokio::test]
    async fn drained_zone_is_called_last_even_if_local() {
        for zone in [None, Some("a")] {
            let pool = pool(zone);
            let drain = |drained: &str| {
                let endpoints = ["a1", "a2", "b1", "b2"].map(|name| v1::Endpoint {
                    address: format!("{name}:1"),
                    zone: name[..1].to_owned(),
                    draining: name.starts_with(drained),
                    ..Default::default()
                });
                let endpoints = endpoints.into();
                learn(&pool, &v1::WatchTopologyResponse { endpoints, ..Default::default() });
            };
            for (drained, other) in [("a", 'b'), ("b", 'a')] {
                drain(drained);
                assert!(names(&pool, 100).iter().all(|name| name.starts_with(other)), "{zone:?}");
            }
            // A drained zone still serves if there is no other.
            ["a1:1", "a2:1"].iter().for_each(|name| pool.at(name).unwrap().unreachable());
            assert!(names(&pool, 100).iter().all(|name| name.starts_with('b')));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn writes_avoid_a_suspected_or_ejected_leader_until_it_responds() {
        let pool = pool(Some("a"));
        let now = Instant::now;
        let is_led = |by: &str| pool.leader(now()).is_some_and(|leader| leader.address == by);
        let leader = pool.set_leader("a1:1").unwrap();
        assert!(is_led("a1:1"));
        leader.suspect(now());
        assert!(pool.leader(now()).is_none());
        let change = Avoid { suspected: true, ..Avoid::default() };
        let chosen = || pool.choose(&change, now()).unwrap().address.clone();
        assert!((0..10).all(|_| chosen() == "a2:1"));
        // Crypto calls ignore the suspicion.
        assert!(names(&pool, 10).iter().any(|name| name == "a1:1"));
        leader.succeeded();
        assert!(is_led("a1:1"));
        leader.suspect(now());
        tokio::time::advance(std::time::Duration::from_secs(1)).await;
        assert!(is_led("a1:1"));
        leader.unreachable();
        assert!(pool.leader(now()).is_none());
        leader.succeeded();
        assert!(is_led("a1:1"));
    }

    #[tokio::test]
    async fn topology_adds_and_removes_nodes_but_keeps_configured_ones() {
        let pool = pool(None);
        let view = |names: &[&str]| -> Vec<_> {
            names.iter().map(|name| (format!("{name}:1"), "c".to_owned())).collect()
        };
        pool.learn(&view(&["c1", "c2"]), Some("c1:1"));
        assert_eq!(pool.len(), 6);
        assert_eq!(pool.leader(Instant::now()).unwrap().address, "c1:1");
        pool.learn(&view(&["c2"]), None);
        assert_eq!(pool.len(), 5);
        assert!(pool.leader(Instant::now()).is_none());
        pool.learn(&view(&["a1"]), None);
        assert_eq!(pool.len(), 4);
        assert_eq!(pool.at("a1:1").unwrap().zone().as_deref(), Some("c"));
    }

    /// Nodes are configured by host name and listed by IP address. A retry after an unresponsive
    /// zone must not go to the same zone under another name.
    #[tokio::test]
    async fn node_configured_by_host_name_is_not_used_as_a_second_node() {
        let dial = |address: &str| {
            Ok(crate::channel::Channel::new(
                Endpoint::from_shared(format!("http://{address}"))?.connect_lazy(),
                None,
            ))
        };
        let configured = ["kms-a1:1", "kms-a2:1"].map(|name| (name.to_owned(), None));
        let pool = Pool::new(&configured, None, true, false, Box::new(dial)).unwrap();
        assert_eq!(names(&pool, 1).len(), 1, "they are all that is known");
        let view = [("a1:1", "a"), ("a2:1", "a"), ("b1:1", "b"), ("b2:1", "b")]
            .map(|(address, zone)| (address.to_owned(), zone.to_owned()));
        pool.learn(&view, None);
        assert!(names(&pool, 100).iter().all(|name| !name.starts_with("kms-")));
        let tried = vec![pool.at("a1:1").unwrap()];
        let second = pool.choose(&Avoid { tried, zones: true, suspected: false }, Instant::now());
        assert!(second.unwrap().is_in("b"));
        for name in ["a1:1", "a2:1", "b1:1", "b2:1"] {
            pool.at(name).unwrap().unreachable();
        }
        assert!(names(&pool, 1)[0].starts_with("kms-"), "the listed addresses may be unreachable");
    }

    #[tokio::test]
    async fn number_of_nodes_is_bounded() {
        let pool = pool(None);
        let view: Vec<_> = (0..1000).map(|n| (format!("n{n}:1"), "z".to_owned())).collect();
        pool.learn(&view, None);
        assert_eq!(pool.len(), NODES_MAX);
        assert!(pool.set_leader("another:1").is_none());
    }
}
