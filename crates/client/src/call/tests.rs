//! Tests of the retry policy against scripted nodes, on Tokio's paused clock.

mod shedding;

use std::collections::BTreeMap;
use std::io;
use std::marker::Send;
use std::sync::OnceLock;

use parking_lot::Mutex;
use proptest::prelude::*;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};
use tonic::transport::Endpoint;
use tonic::{Code, ConnectError};
use twinkeep_proto::metadata;
use twinkeep_proto::v1::ErrorReason;

use super::*;
use crate::budget::Budget;
use crate::error::{Outcome, with_retry_after};
use crate::fence::IncarnationFence;
use crate::latency::Latency;
use crate::message::Unserved;
use crate::metrics::Totals;
use crate::pool::Pool;

const MS: Duration = Duration::from_millis(1);
const NAMES: [&str; 4] = ["a1:1", "a2:1", "b1:1", "b2:1"];

/// How a scripted node treats an attempt, and after what delay.
#[derive(Debug, Clone, PartialEq)]
enum Behavior {
    Respond(Duration),
    /// Responds at once, and leaves this many batch items unserved.
    Unserved(usize),
    /// Responds at once from stale state.
    Stale,
    /// Fails at once, like a node whose HSM is unavailable.
    Degraded,
    /// Has a slow disk: sheds the attempt at once if it may, and otherwise responds after the
    /// delay.
    SlowDisk(Duration),
    /// Sheds the attempt at once.
    Sheds,
    /// Fails at once with `UNAVAILABLE` and this reason, and guarantees that nothing was changed.
    Refuses(ErrorReason),
    Hang,
    /// Fails at once with `RATE_LIMITED` and a delay of 250 ms.
    RateLimited,
    /// The connection cannot be established.
    Unreachable(Duration),
    /// The connection broke.
    Breaks(Duration),
    Fails(Duration, Code),
    /// Fails, and guarantees that nothing was changed.
    FailsNotDone(Duration, Code),
    /// Fails with a leader hint.
    Hints(Duration, &'static str),
    /// Responds at the given time or after the given delay, whichever is later.
    RespondAt(Instant, Duration),
}

/// A response: the number of unserved items, and the age of its state in milliseconds.
#[derive(Debug, PartialEq)]
struct FakeResponse(usize, u64);

impl ResponseMessage for FakeResponse {
    fn state_index(&self) -> u64 {
        0
    }

    fn state_age_ms(&self) -> Option<u64> {
        Some(self.1)
    }

    fn unserved(&self) -> Option<Unserved> {
        let status = Status::unavailable("sealed");
        (self.0 > 0).then_some(Unserved { items: self.0, partly: self.0 < 100, status })
    }
}

/// One attempt as its node saw it.
#[derive(Debug, Clone)]
struct Attempt {
    node: String,
    at: Instant,
    behavior: Behavior,
}

type Script = dyn Fn(&str, Instant) -> Behavior + Send + Sync;

/// Four nodes in two zones, and a client in zone a.
struct Sim {
    shared: Shared,
    script: Box<Script>,
    seen: Mutex<Vec<Attempt>>,
}

impl Sim {
    fn new(script: impl Fn(&str, Instant) -> Behavior + Send + Sync + 'static) -> Arc<Self> {
        Self::with_nodes(&NAMES, script)
    }

    /// Like `new`, with the given nodes. The first letter of a name is the node's zone.
    fn with_nodes(
        names: &[&str],
        script: impl Fn(&str, Instant) -> Behavior + Send + Sync + 'static,
    ) -> Arc<Self> {
        let placed = |name: &&str| ((*name).to_owned(), Some(name[..1].to_owned()));
        let given: Vec<_> = names.iter().map(placed).collect();
        let dial = |address: &str| {
            Ok(crate::channel::Channel::new(
                Endpoint::from_shared(format!("http://{address}"))?.connect_lazy(),
                None,
            ))
        };
        let pool = Pool::new(&given, Some("a".into()), false, false, Box::new(dial)).unwrap();
        let shared = Shared {
            pool,
            budget: Budget::full(),
            write_budget: Budget::full(),
            crypto_deadline: Duration::from_secs(2),
            control_deadline: Duration::from_secs(10),
            hedge_floor: Duration::ZERO,
            request_ids: false,
            credentials: Default::default(),
            instance: None,
            state_index: Default::default(),
            crypto_latency: Latency::new(),
            batch_latency: Latency::new(),
            read_latency: Latency::new(),
            write_latency: Latency::new(),
            fence: Arc::new(IncarnationFence::in_memory()),
            totals: Totals::default(),
            tasks: OnceLock::new(),
        };
        Arc::new(Self { shared, script: Box::new(script), seen: Mutex::default() })
    }

    async fn call(self: &Arc<Self>, safety: Safety) -> Result<FakeResponse, Error> {
        let limit = if safety.crypto() { 2000 * MS } else { 10_000 * MS };
        self.call_within(safety, limit).await.1
    }

    /// Makes a call, and returns its attempts along with its result.
    async fn call_within(
        self: &Arc<Self>,
        safety: Safety,
        limit: Duration,
    ) -> (Vec<Attempt>, Result<FakeResponse, Error>) {
        let own = Arc::new(Mutex::new(Vec::new()));
        let (sim, log) = (Arc::clone(self), Arc::clone(&own));
        let send = move |node: &Arc<Node>, _: Duration, may_shed: bool| {
            let (node, at) = (node.address.clone(), Instant::now());
            let behavior = match (sim.script)(&node, at) {
                Behavior::SlowDisk(_) if may_shed => Behavior::Sheds,
                behavior => behavior,
            };
            let seen = Attempt { node, at, behavior: behavior.clone() };
            log.lock().push(seen.clone());
            sim.seen.lock().push(seen);
            play(behavior).boxed()
        };
        let options =
            CallOptions { safety, limit, is_default_limit: true, pinned: None, needs_login: true };
        let (started, first_attempt) = (Instant::now(), FirstAttempt::NotStarted);
        let result = call(&self.shared, &options, started, first_attempt, &send, &|_| Ok(())).await;
        let own = own.lock().clone();
        (own, result)
    }

    fn node(&self, name: &str) -> Arc<Node> {
        self.shared.pool.at(name).unwrap()
    }
}

async fn play(behavior: Behavior) -> Result<FakeResponse, Status> {
    match behavior {
        Behavior::Sheds => {
            let reason = ErrorReason::NodeSlow;
            Err(crate::reason::status(Code::Unavailable, reason, "slow"))
        }
        Behavior::Respond(after) | Behavior::SlowDisk(after) => {
            sleep(after).await;
            Ok(FakeResponse(0, 0))
        }
        Behavior::Unserved(items) => Ok(FakeResponse(items, 0)),
        Behavior::Stale => Ok(FakeResponse(0, 6_500)),
        Behavior::Degraded => Err(with_retry_after(Status::unavailable("no HSM"), 100)),
        Behavior::RateLimited => {
            let reason = ErrorReason::RateLimited;
            let status = crate::reason::status(Code::ResourceExhausted, reason, "too fast");
            Err(with_retry_after(status, 250))
        }
        Behavior::RespondAt(at, after) => {
            sleep_until(at.max(Instant::now() + after)).await;
            Ok(FakeResponse(0, 0))
        }
        Behavior::Refuses(reason) => {
            let mut status = crate::reason::status(Code::Unavailable, reason, "run the remedy");
            status.metadata_mut().insert(metadata::NOT_DONE, "1".parse().unwrap());
            Err(status)
        }
        Behavior::Hang => std::future::pending().await,
        Behavior::Unreachable(after) => {
            sleep(after).await;
            let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
            Err(Status::from_error(Box::new(ConnectError(Box::new(refused)))))
        }
        Behavior::Breaks(after) => {
            sleep(after).await;
            Err(Status::from_error(Box::new(io::Error::from(io::ErrorKind::ConnectionReset))))
        }
        Behavior::Fails(after, code) => {
            sleep(after).await;
            Err(Status::new(code, "no"))
        }
        Behavior::FailsNotDone(after, code) => {
            sleep(after).await;
            let mut status = Status::new(code, "no majority");
            status.metadata_mut().insert(metadata::NOT_DONE, "1".parse().unwrap());
            Err(status)
        }
        Behavior::Hints(after, leader) => {
            sleep(after).await;
            let mut status = Status::unavailable("ask the leader");
            status.metadata_mut().insert(metadata::NOT_DONE, "1".parse().unwrap());
            status.metadata_mut().insert(metadata::LEADER, leader.parse().unwrap());
            Err(status)
        }
    }
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

/// Starts calls at a fixed rate without waiting for earlier ones. Returns each call's start and
/// duration.
async fn open_loop(
    sim: &Arc<Sim>,
    safety: Safety,
    every: Duration,
    calls: u32,
) -> Vec<(Instant, Duration)> {
    let mut tasks = JoinSet::new();
    for _ in 0..calls {
        let sim = Arc::clone(sim);
        tasks.spawn(async move {
            let started = Instant::now();
            sim.call(safety).await.map_err(|error| format!("{error:?}")).unwrap();
            (started, started.elapsed())
        });
        sleep(every).await;
    }
    tasks.join_all().await
}

fn at(mut times: Vec<Duration>, permille: usize) -> Duration {
    times.sort_unstable();
    times[(times.len() * permille / 1000).min(times.len() - 1)]
}

/// 1,000 calls a second, while the local zone is unresponsive from the first second to the third.
#[tokio::test(start_paused = true)]
async fn unresponsive_zone_delays_a_few_calls_by_ten_milliseconds() {
    let start = Instant::now() + 1000 * MS;
    let end = start + 2000 * MS;
    let sim = Sim::new(move |node, now| match node.starts_with('a') && now >= start && now < end {
        true => Behavior::Hang,
        false => Behavior::Respond(MS),
    });
    let calls = open_loop(&sim, Safety::Crypto, MS, 12_000).await;
    let slow: Vec<_> = calls.iter().filter(|(_, took)| *took > 2 * MS).collect();
    let longest = calls.iter().map(|(_, took)| *took).max().unwrap();
    let p999 = at(calls.iter().map(|(_, took)| *took).collect(), 999);
    println!("{} calls were slow, p99.9 {p999:?}, the longest {longest:?}", slow.len());
    assert!(longest <= 15 * MS, "{longest:?}");
    // Calls are slow until each node has lost three hedges, and once for each later trial call.
    assert!(slow.len() <= 40, "{}", slow.len());
    let activity = ["a1:1", "a2:1"].map(|name| sim.node(name).activity(Instant::now()));
    assert!(activity.iter().all(|node| node.ejections == 1 && !node.is_ejected), "{activity:?}");
    assert!(sim.shared.budget.left() > 1400, "{}", sim.shared.budget.left());
}

#[tokio::test(start_paused = true)]
async fn rate_limited_call_of_any_kind_waits_until_it_is_admitted() {
    for safety in [Safety::Read, Safety::Repeatable, Safety::Once] {
        let admitted = Instant::now() + 3000 * MS;
        let sim = Sim::new(move |_, now| match now < admitted {
            true => Behavior::RateLimited,
            false => Behavior::Respond(MS),
        });
        let (attempts, result) = sim.call_within(safety, 10_000 * MS).await;
        assert!(result.is_ok() && attempts.len() > 8, "{safety:?}: {result:?} {attempts:?}");
        assert!(attempts.windows(2).all(|two| two[1].at - two[0].at >= 250 * MS), "{attempts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn write_that_stays_rate_limited_fails_before_its_deadline_as_not_done() {
    let (sim, started) = (Sim::new(|_, _| Behavior::RateLimited), Instant::now());
    let error = sim.call(Safety::Once).await.unwrap_err();
    assert_eq!((error.retry_after(), error.outcome()), (Some(250 * MS), Outcome::NotDone));
    assert!((9000 * MS..10_000 * MS).contains(&started.elapsed()), "{:?}", started.elapsed());
}

/// Zone a is partitioned. It keeps serving from stale state, including keys disabled since.
#[tokio::test(start_paused = true)]
async fn stale_zone_is_called_once_per_node_until_the_other_zone_is_lost() {
    let lost = Instant::now() + 1000 * MS;
    let sim = Sim::new(move |node, now| match node.starts_with('a') {
        true => Behavior::Stale,
        false if now < lost => Behavior::Respond(MS),
        false => Behavior::Unreachable(MS),
    });
    let calls = open_loop(&sim, Safety::Crypto, MS, 2000).await;
    let late = calls.iter().filter(|(started, _)| *started >= lost).count();
    let seen = sim.seen.lock();
    let stale = seen.iter().filter(|seen| seen.behavior == Behavior::Stale);
    assert!(late > 0);
    assert_eq!(stale.count(), 2 + late);
}

#[tokio::test(start_paused = true)]
async fn node_without_its_hsm_is_tried_once_a_second_until_it_recovers() {
    let back = Instant::now() + 2500 * MS;
    let sim = Sim::new(move |node, now| match node.starts_with('a') && now < back {
        true => Behavior::Degraded,
        false => Behavior::Respond(MS),
    });
    open_loop(&sim, Safety::Crypto, 2 * MS, 2000).await;
    let seen = sim.seen.lock();
    assert_eq!(seen.iter().filter(|seen| seen.behavior == Behavior::Degraded).count(), 2 * 3);
    // A few keep the other zone warm.
    let local = seen.iter().rev().take(200).filter(|seen| seen.node.starts_with('a')).count();
    assert!(local >= 180, "{local}");
}

/// Measures the delay that the client's own backoff adds to writes, beyond the moment when the
/// cluster has a leader again. The surviving zone holds each write until then.
#[tokio::test(start_paused = true)]
async fn unresponsive_leader_delays_writes_by_little_more_than_the_election() {
    let mut worst = Duration::ZERO;
    for shift in 0..40u32 {
        let lost = Instant::now() + 1500 * MS + shift * 3 * MS;
        let elected = lost + 550 * MS;
        let sim = Sim::new(move |node, now| match node.starts_with('a') {
            true if now >= lost => Behavior::Hang,
            _ if now >= lost => Behavior::RespondAt(elected + 5 * MS, 5 * MS),
            _ => Behavior::Respond(5 * MS),
        });
        sim.shared.pool.set_leader("a1:1").unwrap();
        // The other zone's topology stream, which reports changes within 200 ms.
        let learning = {
            let sim = Arc::clone(&sim);
            async move {
                sleep_until(elected + 200 * MS).await;
                sim.shared.pool.set_leader("b1:1").unwrap();
            }
        };
        let learning = tokio::spawn(learning);
        let calls = open_loop(&sim, Safety::Repeatable, 9 * MS, 500).await;
        learning.await.unwrap();
        for (started, took) in calls {
            let needed = if started + 5 * MS < lost {
                5 * MS
            } else {
                elected.saturating_duration_since(started) + 5 * MS
            };
            worst = worst.max(took.saturating_sub(needed));
        }
        assert!(sim.shared.budget.left() == 1500, "writes spent the budget of crypto calls");
    }
    println!("the client delayed a write by at most {worst:?}");
    assert!(worst <= 60 * MS, "{worst:?}");
}

/// No leader hints arrive: the client knows no leader, and its local zone is unresponsive.
#[tokio::test(start_paused = true)]
async fn write_without_a_known_leader_leaves_an_unresponsive_zone() {
    let sim = Sim::new(|node, _| match node.starts_with('a') {
        true => Behavior::Hang,
        false => Behavior::Respond(5 * MS),
    });
    let calls = open_loop(&sim, Safety::Repeatable, 200 * MS, 50).await;
    assert!(calls.iter().all(|(_, took)| *took <= 60 * MS), "{calls:?}");
    // The unresponsive nodes are retried only occasionally.
    let quick = calls.iter().filter(|(_, took)| *took <= 6 * MS).count();
    assert!(quick >= 30, "{quick} of 50");
}

/// The leader's zone is partitioned from its peers but reachable by callers. The other zone fails a
/// write once, with a hint to that leader. Unless the client tries the other zone again, the write
/// times out although the majority has long since elected a leader.
#[tokio::test(start_paused = true)]
async fn write_leaves_a_partitioned_zone_after_failing_in_the_other() {
    let many = ["a1:1", "a2:1", "a3:1", "a4:1", "a5:1", "b1:1", "b2:1"];
    for names in [&["b1:1"][..], &["a1:1", "b1:1"], &NAMES, &many] {
        let (noticed, elected) = (Instant::now() + 120 * MS, Instant::now() + 550 * MS);
        let sim = Sim::with_nodes(names, move |node, now| match node.starts_with('a') {
            true => Behavior::Hang,
            false if now < noticed => Behavior::Hints(noticed - now, "a1:1"),
            false => Behavior::RespondAt(elected, 5 * MS),
        });
        let (seen, result) = sim.call_within(Safety::Repeatable, 10_000 * MS).await;
        assert!(result.is_ok() && Instant::now() <= elected + 10 * MS, "{names:?}: {seen:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn hint_is_followed_at_once_even_after_all_nodes_were_tried() {
    let elected = Instant::now() + 400 * MS;
    let sim = Sim::new(move |node, now| match node {
        "b2:1" if now >= elected => Behavior::Respond(MS),
        _ if now >= elected => Behavior::Hints(MS, "b2:1"),
        _ => Behavior::FailsNotDone(MS, Code::Unavailable),
    });
    let (seen, result) = sim.call_within(Safety::Repeatable, 10_000 * MS).await;
    result.unwrap();
    let late = Instant::now() - elected;
    assert!(late <= 90 * MS, "{late:?}");
    assert!(seen.len() <= 25, "{} attempts in 0.4 s", seen.len());
    assert_eq!(seen.last().unwrap().node, "b2:1");
}

#[tokio::test(start_paused = true)]
async fn idempotent_write_is_retried_after_a_concurrent_change() {
    use ErrorReason::{ConcurrentChange, RevisionMismatch};

    for (safety, reason, conflicts, expected) in [
        (Safety::Repeatable, ConcurrentChange, 5, (6, None)),
        (Safety::Laborious, ConcurrentChange, 1, (2, None)),
        (Safety::Repeatable, ConcurrentChange, 99, (10, Some(ConcurrentChange))),
        (Safety::Repeatable, RevisionMismatch, 1, (1, Some(RevisionMismatch))),
        (Safety::Once, ConcurrentChange, 1, (1, Some(ConcurrentChange))),
    ] {
        let (sim, attempts) = (Sim::new(|_, _| Behavior::Hang), Arc::new(Mutex::new(0)));
        let count = Arc::clone(&attempts);
        let send = move |_: &Arc<Node>, _: Duration, _: bool| {
            *count.lock() += 1;
            let conflict = crate::reason::status(Code::Aborted, reason, "conflict");
            let result =
                if *count.lock() > conflicts { Ok(FakeResponse(0, 0)) } else { Err(conflict) };
            std::future::ready(result).boxed()
        };
        let options = CallOptions {
            safety,
            limit: 10_000 * MS,
            is_default_limit: true,
            pinned: None,
            needs_login: true,
        };
        let result =
            call(&sim.shared, &options, Instant::now(), FirstAttempt::NotStarted, &send, &|_| {
                Ok(())
            })
            .await;
        assert_eq!((*attempts.lock(), result.err().map(|error| error.reason().unwrap())), expected);
    }
}

/// Removing the leader is such a write: every other node only returns a leader hint.
#[tokio::test(start_paused = true)]
async fn once_write_follows_a_hint_marked_not_done() {
    let sim = Sim::new(|node, _| match node {
        "b2:1" => Behavior::Respond(MS),
        _ => Behavior::Hints(MS, "b2:1"),
    });
    let (seen, result) = sim.call_within(Safety::Once, 10_000 * MS).await;
    result.unwrap();
    assert_eq!((seen.len(), seen.last().unwrap().node.as_str()), (2, "b2:1"), "{seen:?}");
}

/// Without a quorum, one node reports that, and the others are unreachable. The report must reach
/// the caller whichever node was tried last.
#[tokio::test(start_paused = true)]
async fn node_error_is_reported_in_preference_to_a_connection_error() {
    let sim = Sim::new(|node, _| match node {
        "a1:1" => Behavior::FailsNotDone(MS, Code::Unavailable),
        _ => Behavior::Unreachable(MS),
    });
    for limit in 1000..1010 {
        let (_, result) = sim.call_within(Safety::Repeatable, limit * MS).await;
        let Err(Error::DeadlineExceeded { message, outcome, .. }) = result else {
            panic!("{result:?}")
        };
        assert_eq!(outcome, Outcome::NotDone);
        assert!(message.contains("no majority") && !message.contains("refused"), "{message}");
    }
}

#[tokio::test(start_paused = true)]
async fn refusal_moves_a_call_to_the_next_node_and_is_reported_if_all_refuse() {
    let refuses = || Behavior::Refuses(ErrorReason::Sealed);
    for safety in [Safety::Crypto, Safety::Repeatable, Safety::Once] {
        let sim = Sim::new(move |node, _| match node {
            "a1:1" | "a2:1" => refuses(),
            _ => Behavior::Respond(MS),
        });
        sim.call_within(safety, 1000 * MS).await.1.unwrap();
        let sim = Sim::new(move |_, _| refuses());
        let error = sim.call_within(safety, 1000 * MS).await.1.unwrap_err();
        assert_eq!(error.reason(), Some(ErrorReason::Sealed), "{error}");
        assert_eq!(error.outcome(), Outcome::NotDone);
        assert!(error.to_string().contains("run the remedy"), "{error}");
    }
}

/// The hedge time may pass during a backoff. The next attempt must not be hedged before it can
/// respond.
#[tokio::test(start_paused = true)]
async fn attempt_after_a_backoff_gets_the_full_hedge_delay() {
    let start = Instant::now() + 300 * MS;
    let sim = Sim::new(move |_, now| match now >= start {
        true => Behavior::Respond(5 * MS),
        false => Behavior::FailsNotDone(MS, Code::Unavailable),
    });
    sim.call(Safety::Repeatable).await.unwrap();
    let activity = NAMES.map(|name| sim.node(name).activity(Instant::now()));
    assert!(activity.iter().all(|node| node.hedges == 0), "{activity:?}");
}

#[tokio::test(start_paused = true)]
async fn writes_that_are_slow_eject_no_node() {
    // Every write takes a second on every node: a zone is lost but not yet marked unavailable.
    let sim = Sim::new(|_, _| Behavior::Respond(1000 * MS));
    sim.shared.pool.set_leader("a1:1").unwrap();
    open_loop(&sim, Safety::Repeatable, 20 * MS, 100).await;
    for name in NAMES {
        assert_eq!(sim.node(name).activity(Instant::now()).ejections, 0, "{name}");
    }
    let per_call = sim.seen.lock().len() / 100;
    assert!(per_call <= 3, "{per_call} attempts for each");
}

#[tokio::test(start_paused = true)]
async fn hedge_delay_adapts_to_slow_writes() {
    let sim = Sim::new(|_, _| Behavior::Respond(120 * MS));
    sim.shared.pool.set_leader("a1:1").unwrap();
    open_loop(&sim, Safety::Repeatable, 50 * MS, 100).await;
    sim.seen.lock().clear();
    open_loop(&sim, Safety::Repeatable, 50 * MS, 100).await;
    assert_eq!(sim.seen.lock().len(), 100);
}

/// On cold connections a write is hedged before its first response. If one attempt is rejected and
/// the other is rejected just after it, the outcome must be `NotDone`, not `Unknown`.
#[tokio::test(start_paused = true)]
async fn write_rejected_on_every_attempt_is_not_done() {
    let sim = Sim::new(|node, _| match node.starts_with('a') {
        true => Behavior::Fails(200 * MS, Code::NotFound),
        false => Behavior::Fails(100 * MS, Code::NotFound),
    });
    let (seen, result) = sim.call_within(Safety::Repeatable, 10_000 * MS).await;
    assert!(seen.len() > 1, "{seen:?}");
    let error = result.expect_err("all refuse it");
    assert!(matches!(error, Error::NotFound(_)), "{error:?}");
    assert_eq!(error.outcome(), Outcome::NotDone);
}

/// On busy nodes, the second refusal over a quota came after the client had stopped waiting.
#[tokio::test(start_paused = true)]
async fn write_over_quota_is_not_done_however_slow_its_other_attempt_is() {
    let sim = Sim::new(|node, _| match node.starts_with('a') {
        true => Behavior::Fails(8000 * MS, Code::ResourceExhausted),
        false => Behavior::Fails(100 * MS, Code::ResourceExhausted),
    });
    let (seen, result) = sim.call_within(Safety::Repeatable, 10_000 * MS).await;
    assert!(seen.len() > 1, "{seen:?}");
    assert!(matches!(result, Err(Error::Exhausted { .. })), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn write_succeeds_on_one_node_after_another_rejected_it() {
    let sim = Sim::new(|node, _| match node.starts_with('a') {
        true => Behavior::Respond(250 * MS),
        false => Behavior::Fails(100 * MS, Code::NotFound),
    });
    sim.call(Safety::Repeatable).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn rejected_write_is_unknown_if_another_attempt_outlasts_the_deadline() {
    let sim = Sim::new(|node, _| match node.starts_with('a') {
        true => Behavior::Hang,
        false => Behavior::Fails(100 * MS, Code::NotFound),
    });
    let started = Instant::now();
    let (seen, result) = sim.call_within(Safety::Repeatable, 10_000 * MS).await;
    assert!((10_000 * MS..10_002 * MS).contains(&started.elapsed()), "{seen:?}");
    assert_eq!(result.err().map(|error| error.outcome()), Some(Outcome::Unknown));
}

/// The leader's zone is cut off: the leader fails the write, and its neighbor holds it.
#[tokio::test(start_paused = true)]
async fn rejected_write_with_an_unknown_outcome_does_not_wait_for_a_partitioned_node() {
    // The leader fails before the rejection, or after it.
    for leader_fails in [250 * MS, 1000 * MS] {
        let sim = Sim::with_nodes(&["a1:1", "a2:1", "b1:1"], move |node, _| match node {
            "a1:1" => Behavior::Fails(leader_fails, Code::Unavailable),
            "a2:1" => Behavior::Hang,
            _ => Behavior::Fails(700 * MS, Code::NotFound),
        });
        sim.shared.pool.set_leader("a1:1").unwrap();
        let started = Instant::now();
        let (seen, result) = sim.call_within(Safety::Repeatable, 10_000 * MS).await;
        assert!(seen.iter().any(|seen| seen.behavior == Behavior::Hang), "{seen:?}");
        assert!(started.elapsed() < 2000 * MS, "{seen:?}");
        assert_eq!(result.err().map(|error| error.outcome()), Some(Outcome::Unknown));
    }
}

#[tokio::test(start_paused = true)]
async fn brown_out_is_not_amplified() {
    // Every node fails every call.
    let sim = Sim::new(|_, _| Behavior::Fails(MS, Code::Unavailable));
    for _ in 0..5000 {
        let error = sim.call(Safety::Crypto).await.expect_err("it is refused");
        assert!(error.is_retryable());
    }
    // The budget allows 1,500 extra attempts, and nothing refills it.
    assert_eq!(sim.seen.lock().len(), 6500);
    assert!(sim.shared.totals.budget_refusals.read() >= 4000);
    assert_eq!(sim.shared.totals.failed_calls.read(), 5000);
}

#[tokio::test(start_paused = true)]
async fn node_slower_than_the_others_is_avoided() {
    let sim = Sim::new(|node, _| match node {
        "a1:1" => Behavior::Respond(100 * MS),
        _ => Behavior::Respond(MS),
    });
    let calls = open_loop(&sim, Safety::Crypto, MS, 10_000).await;
    let longest = calls.iter().map(|(_, took)| *took).max().unwrap();
    assert!(longest <= 15 * MS, "{longest:?}");
    let slow = sim.node("a1:1").activity(Instant::now());
    // At most 0.1 s worth of calls, including trial calls, because the node never recovers.
    assert!(slow.attempts <= 100 && slow.hedges_won == 0, "{slow:?}");
}

/// The streams of two nodes carry 512 calls, which all break at once. The budget must cover them.
#[tokio::test(start_paused = true)]
async fn zone_failure_with_a_thousand_calls_in_flight_fails_none() {
    let dies = Instant::now() + 100 * MS;
    let sim = Sim::new(move |node, now| match node.starts_with('a') {
        true if now < dies => Behavior::Breaks(dies - now),
        true => Behavior::Unreachable(MS),
        false => Behavior::Respond(MS),
    });
    // Teach the client a high latency, so that no call is hedged before the zone fails.
    (0..100).for_each(|_| sim.shared.crypto_latency.record(200 * MS));
    let calls = open_loop(&sim, Safety::Crypto, MS / 20, 1000).await;
    assert!(calls.iter().all(|(_, took)| *took < 110 * MS));
    assert!(sim.shared.budget.left() >= 500, "{}", sim.shared.budget.left());
}

#[tokio::test(start_paused = true)]
async fn node_that_flaps_fails_no_call() {
    let start = Instant::now();
    let sim = Sim::new(move |node, now| {
        let phase = (now - start).as_millis() / 40 % 4;
        match (node, phase) {
            ("a1:1", 0) => Behavior::Hang,
            ("a1:1", 1) => Behavior::Unreachable(MS),
            ("a1:1", 2) => Behavior::Breaks(3 * MS),
            _ => Behavior::Respond(MS),
        }
    });
    let calls = open_loop(&sim, Safety::Crypto, MS, 10_000).await;
    let longest = calls.iter().map(|(_, took)| *took).max().unwrap();
    assert!(longest <= 30 * MS, "{longest:?}");
    let slow = calls.iter().filter(|(_, took)| *took > 2 * MS).count();
    println!("{slow} of 10000 calls were slow, the longest {longest:?}");
    assert!(slow <= 300, "{slow}");
}

#[tokio::test(start_paused = true)]
async fn retries_and_hedges_are_counted() {
    let sim = Sim::new(|node, _| match node {
        "a1:1" => Behavior::Hang,
        "a2:1" => Behavior::Fails(MS, Code::Unavailable),
        _ => Behavior::Respond(MS),
    });
    for _ in 0..4 {
        sim.call(Safety::Crypto).await.unwrap();
    }
    let remote: Vec<_> = ["b1:1", "b2:1"].map(|n| sim.node(n).activity(Instant::now())).into();
    let sum = |what: fn(&crate::NodeActivity) -> u64| remote.iter().map(what).sum::<u64>();
    let local = sim.node("a1:1").activity(Instant::now());
    assert_eq!((sum(|n| n.hedges), sum(|n| n.hedges_won)), (2, 2));
    assert_eq!(sum(|n| n.retries), 2);
    assert_eq!((local.attempts, local.out_hedged, local.failures), (2, 2, 2));
}

/// A node's behaviors for successive attempts, with or without non-retryable errors.
fn behaviors(non_retryable_too: bool) -> impl Strategy<Value = Vec<Behavior>> {
    let time = (0u32..40).prop_map(|ms| ms * MS);
    let codes = [
        Code::Unavailable,
        Code::Aborted,
        Code::Internal,
        Code::DataLoss,
        Code::PermissionDenied,
        Code::ResourceExhausted,
    ];
    let codes = codes[..if non_retryable_too { codes.len() } else { 1 }].to_vec();
    let behavior = prop_oneof![
        3 => time.clone().prop_map(Behavior::Respond),
        1 => Just(Behavior::Hang),
        1 => time.clone().prop_map(Behavior::Unreachable),
        1 => time.clone().prop_map(Behavior::Breaks),
        1 => (time.clone(), prop::sample::select(codes))
            .prop_map(|(time, code)| Behavior::Fails(time, code)),
        1 => time.clone().prop_map(|time| Behavior::FailsNotDone(time, Code::Unavailable)),
        1 => (time, prop::sample::select(NAMES.to_vec()))
            .prop_map(|(t, name)| Behavior::Hints(t, name)),
    ];
    prop::collection::vec(behavior, 1..6)
}

#[tokio::test(start_paused = true)]
async fn batch_that_a_node_leaves_unserved_goes_to_another() {
    let sim = Sim::new(|node, _| match node {
        "b1:1" | "b2:1" => Behavior::Respond(MS),
        _ => Behavior::Unserved(100),
    });
    let (seen, response) = sim.call_within(Safety::Batch, 2000 * MS).await;
    assert_eq!((response.unwrap(), seen.len()), (FakeResponse(0, 0), 2), "{seen:?}");
    // If no node serves every item, the best partial response is returned.
    let left = Mutex::new(vec![7, 3, 5]);
    let sim = Sim::new(move |_, _| Behavior::Unserved(left.lock().pop().unwrap()));
    let (seen, response) = sim.call_within(Safety::Batch, 2000 * MS).await;
    assert_eq!((response.unwrap(), seen.len()), (FakeResponse(3, 0), 3), "{seen:?}");
}

fn safeties() -> impl Strategy<Value = Safety> {
    use Safety::{Batch, Crypto, Laborious, Once, Read, Repeatable};
    prop::sample::select(vec![Batch, Crypto, Laborious, Once, Read, Repeatable])
}

/// Returns whether an attempt with this behavior may have changed something.
fn may_have_acted(behavior: &Behavior) -> bool {
    match behavior {
        Behavior::Respond(_)
        | Behavior::Unserved(_)
        | Behavior::Stale
        | Behavior::SlowDisk(_)
        | Behavior::RespondAt(..)
        | Behavior::Hang
        | Behavior::Breaks(_) => true,
        Behavior::Degraded
        | Behavior::RateLimited
        | Behavior::Sheds
        | Behavior::Refuses(_)
        | Behavior::Unreachable(_)
        | Behavior::FailsNotDone(..)
        | Behavior::Hints(..) => false,
        Behavior::Fails(_, code) => matches!(code, Code::Unavailable | Code::Internal),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    /// Whatever the nodes do, a call ends by its deadline and stays within its attempt limit. A
    /// `Once` call is not resent after it may have taken effect, and `NotDone` is never reported
    /// wrongly.
    #[test]
    fn no_node_can_make_a_call_break_its_rules(
        behaviors in prop::collection::vec(behaviors(true), 4..=4),
        safety in safeties(),
        limit in 20u32..800,
    ) {
        let runtime = runtime();
        let _guard = runtime.enter();
        let counts = Mutex::new(BTreeMap::<String, usize>::new());
        let script = move |node: &str, _: Instant| {
            let mut counts = counts.lock();
            let count = counts.entry(node.to_owned()).or_default();
            let own = &behaviors[NAMES.iter().position(|name| *name == node).unwrap()];
            let behavior = own[*count % own.len()].clone();
            *count += 1;
            behavior
        };
        let sim = runtime.block_on(async { Sim::new(script) });
        let (started, seen, result, took) = runtime.block_on(async {
            let started = Instant::now();
            let (seen, result) = sim.call_within(safety, limit * MS).await;
            (started, seen, result, started.elapsed())
        });
        prop_assert!(took <= limit * MS + MS, "{took:?}");
        let sent = seen.iter().filter(|seen| !matches!(seen.behavior, Behavior::Unreachable(_)));
        if !safety.writes() {
            prop_assert!(sent.count() <= 3, "{seen:?}");
        }
        prop_assert!(
            seen.len() <= 12 + 3 * limit as usize / 10,
            "a storm: {} attempts",
            seen.len()
        );
        if safety == Safety::Once {
            let acted = seen.iter().position(|seen| may_have_acted(&seen.behavior));
            prop_assert!(acted.is_none_or(|acted| acted == seen.len() - 1), "{seen:?}");
        }
        // No node gets a second attempt while its first is in flight.
        for (index, one) in seen.iter().enumerate() {
            let again = seen[..index].iter().filter(|other| other.node == one.node);
            for other in again {
                prop_assert!(other.behavior != Behavior::Hang, "{seen:?}");
            }
        }
        match result {
            Ok(_) => {}
            Err(error) if error.outcome() == Outcome::NotDone && safety.writes() => {
                let acted = seen.iter().find(|seen| may_have_acted(&seen.behavior));
                prop_assert!(acted.is_none(), "{error:?} after {seen:?}");
            }
            Err(_) => {}
        }
        prop_assert!(seen.iter().all(|seen| seen.at >= started));
    }

    /// Whatever one zone does, short of non-retryable errors, the other zone responds promptly.
    #[test]
    fn one_good_zone_is_enough(
        local in behaviors(false),
        remote in behaviors(false),
        good_is_local: bool,
        delay in 0u32..4,
    ) {
        let runtime = runtime();
        let _guard = runtime.enter();
        let counts = Mutex::new(BTreeMap::<String, usize>::new());
        let script = move |node: &str, _: Instant| {
            if node.starts_with('a') == good_is_local {
                return Behavior::Respond(delay * MS);
            }
            let mut counts = counts.lock();
            let count = counts.entry(node.to_owned()).or_default();
            *count += 1;
            let own = if node.contains('1') { &local } else { &remote };
            own[*count % own.len()].clone()
        };
        let sim = runtime.block_on(async { Sim::new(script) });
        for _ in 0..20 {
            let hedge = sim.shared.hedge_after(Safety::Crypto);
            let (seen, result, took) = runtime.block_on(async {
                let started = Instant::now();
                let (seen, result) = sim.call_within(Safety::Crypto, 2000 * MS).await;
                (seen, result, started.elapsed())
            });
            prop_assert!(result.is_ok(), "{:?} after {seen:?}", result.err());
            // A hedge may come 2 x p95 after the first attempt, and attempts of the bad zone take
            // up to 40 ms.
            prop_assert!(took <= hedge + delay * MS + 2 * MS, "{took:?} {hedge:?}: {seen:?}");
        }
    }
}

#[test]
fn revocation_that_is_not_in_force_is_repeated_beyond_the_default_deadline() {
    runtime().block_on(async {
        let in_force = Instant::now() + 31_000 * MS;
        let sim = Sim::new(move |_, at| match at < in_force {
            true => Behavior::Refuses(ErrorReason::NotInForce),
            false => Behavior::Respond(MS),
        });
        sim.call(Safety::Repeatable).await.map(drop).unwrap();
    });
}
