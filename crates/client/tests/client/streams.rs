//! Calls over the crypto stream, and what happens when it fails.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use opentelemetry::Context;
use opentelemetry::trace::{
    FutureExt as _, SpanContext, SpanId, TraceContextExt as _, TraceFlags, TraceId, TraceState,
};
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;
use twinkeep_client::{Client, Error, v1};

use crate::fake::{Behavior, Cluster, LONG_HEDGE_DELAY, Node, Streams, count, hello, until};

const TRACE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

fn numbered(number: usize) -> v1::EncryptRequest {
    v1::EncryptRequest { plaintext: number.to_string().into(), ..Default::default() }
}

fn is_response_to(response: &v1::EncryptResponse, number: usize) -> bool {
    response.ciphertext.iter().rev().eq(number.to_string().as_bytes())
}

async fn many(client: &Client, number: usize) {
    let calls = (0..number).map(|number| async move {
        let response = client.encrypt(numbered(number)).await.unwrap();
        assert!(is_response_to(&response, number));
    });
    join_all(calls).await;
}

fn streamed(node: &Node) -> usize {
    node.seen().iter().filter(|call| call.streamed).count()
}

#[tokio::test]
async fn calls_share_one_stream() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let client = cluster.client(&[&node]);
    many(&client, 100).await;
    many(&client, 100).await;
    assert_eq!(streamed(&node), 200);
    assert_eq!(count(&node.counters().opened), 1);
}

#[tokio::test]
async fn calls_are_unary_if_streams_are_disabled() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let client =
        cluster.builder(&[&node]).follow_topology(false).crypto_stream(false).build().unwrap();
    many(&client, 10).await;
    assert_eq!((node.seen().len(), streamed(&node)), (10, 0));
    assert_eq!(count(&node.counters().opened), 0);
}

#[tokio::test]
async fn every_call_has_a_trace_and_the_callers_own_is_kept() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let client = cluster.client(&[&node]);
    client.encrypt(hello()).await.unwrap();
    client.encrypt(hello()).await.unwrap();
    client.with_traceparent(TRACE).encrypt(hello()).await.unwrap();
    client.with_traceparent(TRACE).describe_key(Default::default()).await.unwrap();
    client.with_traceparent("junk\n").encrypt(hello()).await.unwrap();
    let traces: Vec<_> = node.seen().into_iter().map(|call| call.traceparent).collect();
    assert!(traces.iter().all(|trace| trace.len() == 55), "{traces:?}");
    assert_ne!(traces[0], traces[1]);
    assert_eq!((&*traces[2], &*traces[3]), (TRACE, TRACE));
    assert_ne!(traces[4], TRACE);
}

#[tokio::test]
async fn call_in_a_span_of_the_application_belongs_to_it() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let client = cluster.client(&[&node]);
    let span = |sampled| {
        let trace = TraceId::from_hex("4bf92f3577b34da6a3ce929d0e0e4736").unwrap();
        let span = SpanId::from_hex("00f067aa0ba902b7").unwrap();
        let flags = TraceFlags::default().with_sampled(sampled);
        Context::new().with_remote_span_context(SpanContext::new(
            trace,
            span,
            flags,
            false,
            TraceState::NONE,
        ))
    };
    client.encrypt(hello()).with_context(span(true)).await.unwrap();
    client.describe_key(Default::default()).with_context(span(false)).await.unwrap();
    // An explicit `traceparent` takes precedence.
    let other = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let given = client.with_traceparent(other);
    given.encrypt(hello()).with_context(span(true)).await.unwrap();
    client.encrypt(hello()).with_context(Context::new()).await.unwrap();
    let traces: Vec<_> = node.seen().into_iter().map(|call| call.traceparent).collect();
    let not_sampled = TRACE.replace("-01", "-00");
    assert_eq!(traces[..3], [TRACE, &not_sampled, other]);
    assert!(!traces[3].contains("4bf92f35") && traces[3].ends_with("-00"), "{}", traces[3]);
}

#[tokio::test]
async fn out_of_order_responses_reach_their_calls() {
    let cluster = Cluster::new();
    let node = cluster.node();
    node.streams(Streams::Reversed(50));
    many(&cluster.client(&[&node]), 50).await;
}

#[tokio::test]
async fn unsolicited_responses_are_ignored_and_many_end_the_stream() {
    let cluster = Cluster::new();
    let node = cluster.node();
    node.streams(Streams::Twice);
    let client = cluster.client(&[&node]);
    for number in 0..50 {
        let response = client.encrypt(numbered(number)).await.unwrap();
        assert!(is_response_to(&response, number));
    }
    assert!(count(&node.counters().opened) > 1);
}

#[tokio::test]
async fn calls_of_a_broken_stream_move_to_another_node() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.node(), cluster.node());
    // Not all calls go to the local node: a few keep the other zone warm.
    one.streams(Streams::BreakAfter(90));
    let client = cluster.client(&[&one, &two]).with_deadline(Duration::from_secs(10));
    let started = Instant::now();
    many(&client, 100).await;
    assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
    assert!(two.seen().len() >= 100);
}

#[tokio::test]
async fn broken_stream_fails_its_calls_at_once_with_a_retryable_error() {
    let cluster = Cluster::new();
    let mut node = cluster.node();
    node.set_behavior(Behavior::Hang);
    let client = cluster.client(&[&node]).with_deadline(Duration::from_secs(30));
    let calls: Vec<_> = (0..100)
        .map(|number| {
            // Pinned to the node, so that no retry hides the error.
            let client = client.at(&node.address).unwrap();
            tokio::spawn(async move { client.encrypt(numbered(number)).await })
        })
        .collect();
    until("all calls are open", || count(&node.counters().open) == 100).await;
    let killed = Instant::now();
    node.kill();
    for call in calls {
        let error = call.await.unwrap().unwrap_err();
        assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
        assert!(error.is_retryable());
    }
    assert!(killed.elapsed() < Duration::from_secs(5), "{:?}", killed.elapsed());
}

#[tokio::test]
async fn call_to_a_slow_node_is_hedged_through_the_stream_of_the_other_zone() {
    let cluster = Cluster::new();
    let (slow, other) = (cluster.node(), cluster.node());
    let client = cluster.hedging_client(&[&slow, &other], LONG_HEDGE_DELAY);
    many(&client, 10).await;
    slow.set_behavior(Behavior::Hang);
    let hedges = || client.activity().nodes.iter().map(|node| node.hedges).sum::<u64>();
    let before = hedges();
    client.encrypt(hello()).await.unwrap();
    assert!(hedges() > before);
    assert!(other.seen().last().unwrap().streamed);
    until("the slow call is cancelled", || count(&slow.counters().cancelled) == 1).await;
}

#[tokio::test]
async fn refused_stream_falls_back_to_unary_calls_and_is_not_retried_soon() {
    let cluster = Cluster::new();
    for code in [Code::Unimplemented, Code::PermissionDenied, Code::Unknown] {
        let node = cluster.node();
        node.streams(Streams::Refuse(code));
        let client = cluster.client(&[&node]);
        many(&client, 20).await;
        many(&client, 20).await;
        assert_eq!((node.seen().len(), streamed(&node)), (40, 0), "{code:?}");
        assert_eq!(count(&node.counters().opened), 1, "{code:?}");
    }
}

/// A busy node must not count as one whose streams break, or two busy moments would disable streams
/// for a minute.
#[tokio::test]
async fn busy_node_gets_unary_calls_until_its_retry_delay_ends() {
    let cluster = Cluster::new();
    let node = cluster.node();
    node.streams(Streams::Busy(10_000));
    let client = cluster.client(&[&node]);
    many(&client, 20).await;
    many(&client, 20).await;
    assert_eq!((node.seen().len(), streamed(&node)), (40, 0));
    assert_eq!(count(&node.counters().opened), 1);

    // The client tries a stream again after each delay, however often the node is busy.
    let node = cluster.node();
    node.streams(Streams::Busy(100));
    let client = cluster.client(&[&node]);
    let started = Instant::now();
    while count(&node.counters().opened) < 3 {
        assert!(started.elapsed() < Duration::from_secs(10), "it is not asked again");
        many(&client, 1).await;
        sleep(Duration::from_millis(5)).await;
    }
    assert!(started.elapsed() >= Duration::from_millis(200), "{:?}", started.elapsed());
    assert_eq!(streamed(&node), 0);
    node.streams(Streams::Accept);
    while streamed(&node) == 0 {
        assert!(started.elapsed() < Duration::from_secs(10), "its stream is not used");
        many(&client, 1).await;
        sleep(Duration::from_millis(5)).await;
    }

    // Without a retry delay, the client still does not try again at once.
    let node = cluster.node();
    node.streams(Streams::Busy(0));
    let client = cluster.client(&[&node]);
    many(&client, 20).await;
    sleep(Duration::from_millis(300)).await;
    many(&client, 20).await;
    assert_eq!((node.seen().len(), count(&node.counters().opened)), (40, 1));
}

#[tokio::test]
async fn blocked_stream_falls_back_within_the_deadline() {
    let cluster = Cluster::new();
    let node = cluster.node();
    node.streams(Streams::Blocked);
    let client = cluster.client(&[&node]).with_deadline(Duration::from_secs(20));
    let started = Instant::now();
    client.encrypt(hello()).await.unwrap();
    let took = started.elapsed();
    assert!(took < Duration::from_secs(10), "{took:?}");
    many(&client, 20).await;
    assert_eq!(streamed(&node), 0);
    assert_eq!(count(&node.counters().opened), 1);

    // A client that has no other node to try, and whose calls are all waiting.
    let node = cluster.node();
    node.streams(Streams::Blocked);
    let client = cluster.client(&[&node]).with_deadline(Duration::from_secs(20));
    let started = Instant::now();
    many(&client.at(&node.address).unwrap(), 20).await;
    assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
    assert_eq!((node.seen().len(), streamed(&node)), (20, 0));
    assert_eq!(count(&node.counters().opened), 1);
}

/// A first response that takes over a second must not disable streams if unary calls are no faster.
#[tokio::test]
async fn late_first_response_keeps_the_stream_unless_a_unary_call_is_faster() {
    let cluster = Cluster::new();
    let node = cluster.node();
    node.set_behavior(Behavior::Slow(Duration::from_millis(1500)));
    let client = cluster.client(&[&node]).with_deadline(Duration::from_secs(20));
    many(&client, 20).await;
    node.set_behavior(Behavior::Respond);
    many(&client, 20).await;
    // One call was also sent as a unary call.
    assert_eq!((node.seen().len(), streamed(&node)), (41, 40));
    assert_eq!(count(&node.counters().opened), 1);
}

#[tokio::test]
async fn two_streams_that_break_without_a_response_cause_a_fallback() {
    let cluster = Cluster::new();
    let node = cluster.node();
    node.streams(Streams::BreakAfter(1));
    let client = cluster.client(&[&node]).with_deadline(Duration::from_secs(10));
    for _ in 0..3 {
        // Retries go to the same node after a backoff.
        client.encrypt(hello()).await.unwrap();
    }
    assert_eq!((node.seen().len(), streamed(&node)), (3, 0));
    assert_eq!(count(&node.counters().opened), 2);
}

#[tokio::test]
async fn calls_beyond_the_in_flight_limit_wait() {
    let cluster = Cluster::new();
    let node = cluster.node();
    node.set_behavior(Behavior::Hang);
    let client = cluster.client(&[&node]).with_deadline(Duration::from_secs(60));
    let client = client.at(&node.address).unwrap();
    let calls: Vec<_> = (0..600)
        .map(|number| {
            let client = client.clone();
            tokio::spawn(async move { client.encrypt(numbered(number)).await.map(|_| ()) })
        })
        .collect();
    until("the node is full", || count(&node.counters().open) == 256).await;
    sleep(Duration::from_millis(100)).await;
    assert_eq!(count(&node.counters().open_peak), 256);
    // Cancel half of the calls, sent or not. The others continue.
    node.set_behavior(Behavior::Respond);
    calls.iter().step_by(2).for_each(tokio::task::JoinHandle::abort);
    // The calls already on the node will never get a response, so cancel them too.
    sleep(Duration::from_millis(200)).await;
    calls.iter().take(256).for_each(tokio::task::JoinHandle::abort);
    for call in calls.into_iter().skip(256).skip(1).step_by(2) {
        call.await.unwrap().unwrap();
    }
    assert_eq!(count(&node.counters().open_peak), 256);
}

#[tokio::test]
async fn deadline_cancels_the_call_on_the_node() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let client = cluster.patient_client(&[&node]);
    client.encrypt(hello()).await.unwrap();
    node.set_behavior(Behavior::Hang);
    let client = client.with_deadline(Duration::from_millis(200));
    tokio::time::pause();
    let (started, real_start) = (Instant::now(), std::time::Instant::now());
    let (result, ()) = tokio::join!(client.encrypt(hello()), async {
        // The paused clock stands still while this task is busy, however slow the machine is.
        while count(&node.counters().open) == 0 {
            assert!(real_start.elapsed() < Duration::from_secs(60), "the call reaches the node");
            tokio::task::yield_now().await;
        }
    });
    let took = started.elapsed();
    tokio::time::resume();
    assert!(matches!(result, Err(Error::DeadlineExceeded { .. })), "{result:?}");
    assert!((200..=201).contains(&took.as_millis()), "{took:?}");
    until("the call is cancelled", || count(&node.counters().open) == 0).await;
    // A deadline shorter than the hedge delay.
    let client = client.with_deadline(Duration::from_millis(3));
    let error = client.encrypt(hello()).await.unwrap_err();
    assert!(matches!(error, Error::DeadlineExceeded { .. }), "{error:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hundred_thousand_calls_dropped_at_random_leave_nothing_behind() {
    const CALLS: usize = 100_000;
    let cluster = Cluster::new();
    let node = cluster.node();
    let client = cluster.client(&[&node]).with_deadline(Duration::from_secs(30));
    let client = client.at(&node.address).unwrap();
    let tasks = (0..100usize).map(|task| {
        let client = client.clone();
        tokio::spawn(async move {
            for number in 0..CALLS / 100 {
                let call = client.encrypt(numbered(number));
                // Timeouts range from zero to after the response.
                let limit = Duration::from_micros(((task * 7919 + number * 104_729) % 4000) as u64);
                if let Ok(response) = timeout(limit, call).await {
                    assert!(is_response_to(&response.unwrap(), number));
                }
            }
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        task.await.unwrap();
    }
    until("the node has nothing open", || count(&node.counters().open) == 0).await;
    // The client leaked nothing either: calls that never finish can occupy all 256 slots.
    node.set_behavior(Behavior::Hang);
    let calls: Vec<_> = (0..256)
        .map(|number| {
            let client = client.clone();
            tokio::spawn(async move { client.encrypt(numbered(number)).await })
        })
        .collect();
    until("every slot was free", || count(&node.counters().open) == 256).await;
    calls.iter().for_each(tokio::task::JoinHandle::abort);
    assert_eq!(count(&node.counters().opened), 1);
}

#[tokio::test]
async fn dropped_client_closes_its_stream() {
    let cluster = Cluster::new();
    let node = cluster.node();
    node.set_behavior(Behavior::Hang);
    let client = cluster.client(&[&node]);
    let calls: Vec<_> = (0..50)
        .map(|number| {
            let client = client.clone();
            tokio::spawn(async move { client.encrypt(numbered(number)).await })
        })
        .collect();
    until("calls are open", || count(&node.counters().open) == 50).await;
    drop(client);
    calls.iter().for_each(tokio::task::JoinHandle::abort);
    until("the stream ends", || count(&node.counters().closed) == 1).await;
}

#[tokio::test]
async fn busy_node_is_retried_after_its_retry_delay() {
    let cluster = Cluster::new();
    for stream in [true, false] {
        let node = Arc::new(cluster.node());
        let client =
            cluster.builder(&[&node]).follow_topology(false).crypto_stream(stream).build().unwrap();
        let client = client.with_deadline(Duration::from_secs(20));
        node.set_busy(500);
        let freeing = tokio::spawn({
            let node = Arc::clone(&node);
            async move {
                until("the first attempt arrives", || !node.seen().is_empty()).await;
                node.set_behavior(Behavior::Respond);
            }
        });
        let started = Instant::now();
        client.encrypt(hello()).await.unwrap();
        assert!(started.elapsed() >= Duration::from_millis(500), "{:?}", started.elapsed());
        assert_eq!(node.seen().len(), 2);
        freeing.await.unwrap();

        // The retry delay exceeds the deadline, so the error is returned to the caller.
        node.set_busy(60_000);
        let error = client.encrypt(hello()).await.unwrap_err();
        assert_eq!(error.retry_after(), Some(Duration::from_secs(60)), "{error:?}");
        assert!(error.is_retryable());

        // A node that stays busy gets three attempts.
        node.clear_seen();
        node.set_busy(10);
        let error = client.encrypt(hello()).await.unwrap_err();
        assert!(matches!(error, Error::Exhausted { .. }), "{error:?}");
        assert_eq!(node.seen().len(), 3);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_from_many_threads_get_their_own_responses() {
    let cluster = Cluster::new();
    let nodes: Vec<_> = (0..4).map(|_| cluster.node()).collect();
    let client = cluster.client(&nodes.iter().collect::<Vec<_>>());
    let tasks = (0..64usize).map(|task| {
        let client = client.clone();
        tokio::spawn(async move {
            for number in 0..200 {
                let number = task * 1000 + number;
                assert!(is_response_to(&client.encrypt(numbered(number)).await.unwrap(), number));
            }
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        task.await.unwrap();
    }
}

#[tokio::test]
async fn new_certificate_reopens_the_stream_and_pending_calls_finish_on_the_old_one() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let folder = tempfile::tempdir().unwrap();
    let (chain, key) = (folder.path().join("app.pem"), folder.path().join("app.key"));
    let issue = || {
        let (chain_pem, key_pem) = cluster.identity();
        std::fs::write(&chain, chain_pem).unwrap();
        std::fs::write(&key, key_pem).unwrap();
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        std::fs::set_permissions(&key, private).unwrap();
    };
    issue();
    let builder = cluster.bare_builder().follow_topology(false).identity_files(&chain, &key);
    let client = builder.endpoint(&node.address).crypto_deadline(Duration::from_secs(30));
    let client = client.build().unwrap();
    node.set_behavior(Behavior::Slow(Duration::from_millis(300)));
    let open = tokio::spawn({
        let client = client.clone();
        async move { client.encrypt(hello()).await }
    });
    until("a call is open", || count(&node.counters().open) == 1).await;
    issue();
    client.reload_identity().unwrap();
    client.encrypt(hello()).await.unwrap();
    open.await.unwrap().unwrap();
    assert_eq!(count(&node.counters().opened), 2);
    until("the old stream ends", || count(&node.counters().closed) == 1).await;
}

#[tokio::test]
async fn absurd_deadlines_do_no_harm() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let client = cluster.client(&[&node]);
    client.with_deadline(Duration::MAX).encrypt(hello()).await.unwrap();
    client.with_deadline(Duration::MAX).describe_key(Default::default()).await.unwrap();
    let error = client.with_deadline(Duration::ZERO).encrypt(hello()).await;
    assert!(error.is_err() || streamed(&node) > 0);
}
