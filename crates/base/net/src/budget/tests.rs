use std::convert::Infallible;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures::channel::mpsc;
use futures::future::pending;
use futures::{FutureExt as _, StreamExt as _, stream};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Body, Frame};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio::time::{Instant, advance, sleep, timeout};

use super::account::{STALL_TIMEOUT, STALLED_BYTES, UNSENT_BYTES_MAX, UNSENT_BYTES_MIN};
use super::backlog::{Backlog, Data, FRAME_BYTES, Reads};
use super::ledger::{CALLER, INSTANCE, NODE_BYTES_MAX, UNKNOWN};
use super::*;
use crate::ConnectInfo;

const MIB: usize = 1 << 20;

/// A port, and what its ledger has reported.
struct Port {
    budget: Budget,
    events: Arc<Mutex<Vec<Event>>>,
}

impl Port {
    fn new() -> Self {
        let events = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&events);
        let ledger = Ledger::new(move |event| log.lock().push(event));
        Self { budget: Budget::for_callers(&ledger), events }
    }

    fn unknown(&self) -> Arc<Account> {
        self.budget.account(Some(ConnectInfo::unauthenticated()))
    }

    fn connect(&self, caller: &str, instance: u64) -> Arc<Account> {
        let account = self.budget.account(None);
        account.set_owner(&caller.parse().unwrap(), instance);
        account
    }

    fn closed(&self) -> Vec<Limit> {
        let limit = |event: &Event| if let Event::Closed(one) = event { Some(*one) } else { None };
        self.events.lock().iter().filter_map(limit).collect()
    }

    fn assert_empty(&self) {
        assert_eq!(self.events.lock().last(), Some(&Event::Held(0)));
    }
}

/// Returns a response that hyper has passed to h2.
fn unsent(account: &Arc<Account>, len: usize) -> Chunk {
    let mut body = ChargedBody::new(Full::new(Bytes::from(vec![0; len])), account.charge(0));
    body.frame().now_or_never().unwrap().unwrap().unwrap().into_data().ok().unwrap()
}

fn is_closed(charge: &Charge) -> bool {
    charge.account().drive(async {}).now_or_never().unwrap().is_none()
}

#[test]
fn connection_cannot_reserve_more_than_its_share_nor_a_port_more_than_its_budget() {
    let budget = Budget::new(3 * MIB, 2 * MIB);
    let [first, second] = [(); 2].map(|()| budget.account(None));
    let message = attach("text".into(), first.reserve(2 * MIB).now_or_never().unwrap());
    assert!(first.reserve(1).now_or_never().is_none());
    assert!(second.reserve(MIB).now_or_never().is_some());
    let slice = message.slice(1..);
    drop(message);
    assert!(second.reserve(MIB + 1).now_or_never().is_none());
    drop(slice);
    assert!(second.reserve(usize::MAX).now_or_never().is_some());
}

#[test]
fn stalled_messages_delay_no_other_caller_or_instance() {
    let port = Port::new();
    let reserve =
        |account: Arc<Account>| Some((account.reserve(16 * MIB).now_or_never()?, account));
    let fill = |caller| (0..20).map_while(|_| reserve(port.connect(caller, 1))).collect::<Vec<_>>();
    let strangers: Vec<_> = (0..20).map(|_| reserve(port.unknown()).unwrap()).collect();
    let held = ["first", "second", "third"].map(fill);
    assert_eq!(held.each_ref().map(Vec::len), [2, 2, 0]);
    assert!(reserve(port.connect("other", 2)).is_some());
    drop(strangers);
}

#[test]
fn small_calls_do_not_reach_the_ledger() {
    let port = Port::new();
    let account = port.connect("app", 1);
    port.events.lock().clear();
    for _ in 0..100 {
        account.room().now_or_never().unwrap();
        drop((account.charge(4096), unsent(&account, 1024)));
    }
    assert_eq!(*port.events.lock(), []);
}

#[test]
fn calls_wait_for_unread_responses_of_their_own_connection_only() {
    let port = Port::new();
    let [first, second] = [(); 2].map(|()| port.connect("app", 1));
    let mut response = unsent(&first, UNSENT_BYTES_MAX);
    let mut waiting = Box::pin(first.room());
    response.advance(UNSENT_BYTES_MAX - 1);
    assert!((&mut waiting).now_or_never().is_none());
    assert!(second.room().now_or_never().is_some());
    drop(response);
    assert!(waiting.now_or_never().is_some());
    port.assert_empty();
}

#[test]
fn owner_that_is_short_of_memory_gets_one_large_response_at_a_time() {
    for (caller, instance, bytes, waits) in [
        ("app", 1, CALLER.short, true),
        ("neighbour", 1, CALLER.short, false),
        ("neighbour", 1, INSTANCE.short, true),
        ("other", 2, CALLER.max, false),
    ] {
        let port = Port::new();
        let (account, _held) =
            (port.connect("app", 1), port.connect(caller, instance).charge(bytes));
        account.room().now_or_never().unwrap();
        let _response = unsent(&account, UNSENT_BYTES_MIN);
        assert_eq!(account.room().now_or_never().is_none(), waits, "{caller}");
    }
}

#[test]
fn batches_wait_for_expected_responses_and_single_calls_do_not() {
    let account = Port::new().connect("app", 1);
    let running = account.expect_response(UNSENT_BYTES_MAX).now_or_never().unwrap();
    let mut waiting = Box::pin(account.expect_response(1));
    assert!((&mut waiting).now_or_never().is_none());
    assert!(account.room().now_or_never().is_some());
    drop(running);
    assert!(waiting.now_or_never().is_some());
}

#[test]
fn each_limit_closes_the_largest_connection_of_the_largest_holder() {
    let (port, mut held) = (Port::new(), Vec::new());
    let mut hold = |caller, instance, mib| {
        held.push(port.connect(caller, instance).charge(mib * MIB));
        held.iter().enumerate().filter(|(_, one)| is_closed(one)).map(|(at, _)| at).collect()
    };
    assert_eq!([CALLER.max, INSTANCE.max, NODE_BYTES_MAX], [320, 384, 512].map(|mib| mib * MIB));
    let steps: [(_, _, _, &[usize]); 9] = [
        ("other", 2, 125, &[]),
        ("greedy", 1, 120, &[]),
        ("greedy", 1, 110, &[]),
        ("greedy", 1, 100, &[1]),
        ("neighbour", 1, 170, &[1]),
        ("neighbour", 1, 5, &[1, 2]),
        ("third", 3, 100, &[1, 2]),
        ("third", 3, 20, &[1, 2, 4]),
        ("greedy", 1, 1, &[1, 2, 4]),
    ];
    for (caller, instance, mib, expected) in steps {
        let closed: Vec<_> = hold(caller, instance, mib);
        assert_eq!(closed, expected);
    }
    assert_eq!(port.closed(), [Limit::Caller, Limit::Instance, Limit::Node]);
    assert!(held[1].account().room().now_or_never().is_none());
    drop(held);
    port.assert_empty();
}

#[tokio::test(start_paused = true)]
async fn flood_without_credentials_loses_its_own_connections_to_large_first_calls() {
    let port = Port::new();
    let flood: Vec<_> = (0..UNKNOWN.max / MIB).map(|_| port.unknown().charge(MIB)).collect();
    advance(Duration::from_secs(1)).await;
    let first_calls = port.unknown().charge(48 * MIB);
    assert_eq!(port.closed(), [Limit::Unauthenticated; 48]);
    first_calls.account().set_owner(&"app".parse().unwrap(), 1);
    advance(Duration::from_secs(1)).await;
    let more = port.unknown().charge(48 * MIB);
    assert!(!is_closed(&first_calls) && port.closed().len() == 48);
    drop((flood, first_calls, more));
    port.assert_empty();
}

#[tokio::test(start_paused = true)]
async fn stalled_reader_is_closed_but_not_a_slow_reader_or_one_paused_stream() {
    for (len, other_bytes, reads, is_closed) in [
        (STALLED_BYTES, 0, false, true),
        (STALLED_BYTES, 0, true, false),
        (MIB, 0, false, false),
        (MIB, CALLER.short, false, true),
    ] {
        let port = Port::new();
        let (account, _held) = (port.connect("app", 1), port.connect("app", 1).charge(other_bytes));
        let mut response = unsent(&account, len);
        let client = async {
            loop {
                sleep(STALL_TIMEOUT / 3).await;
                response.advance(reads.into());
            }
        };
        let started = Instant::now();
        let ended: Result<Option<()>, _> = timeout(10 * STALL_TIMEOUT, account.drive(client)).await;
        assert_eq!(ended.is_ok(), is_closed);
        assert_eq!(started.elapsed() < 2 * STALL_TIMEOUT, is_closed);
        assert_eq!(port.closed().contains(&Limit::Stalled), is_closed);
    }
}

#[tokio::test(start_paused = true)]
async fn peer_is_never_closed_or_paused() {
    let account = Budget::new(MIB, MIB).account(None);
    let _held = (account.charge(2 * NODE_BYTES_MAX), unsent(&account, UNSENT_BYTES_MAX));
    account.room().now_or_never().unwrap();
    timeout(10 * STALL_TIMEOUT, account.drive(pending::<()>())).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn unauthenticated_client_that_does_not_read_is_not_read() {
    let account = Port::new().unknown();
    let (mut client, socket) = duplex(1);
    let mut socket = Metered::new(socket, &account);
    client.write_u8(7).await.unwrap();
    assert!(socket.write_all(b"ab").now_or_never().is_none());
    assert!(account.drive(socket.read_u8()).now_or_never().is_none());
    client.read_u8().await.unwrap();
    socket.write_all(b"b").await.unwrap();
    assert_eq!(account.drive(socket.read_u8()).await.unwrap().unwrap(), 7);
}

#[test]
fn queued_frames_cost_the_read_buffers_that_they_keep() {
    const LARGE: usize = 16 << 10;
    let (reads, mut backlog) = (Reads::default(), Backlog::default());
    reads.unread_bodies.store(1, Relaxed);
    // Frames of one byte, and large frames of another stream, which is read.
    let mut burst = |small: usize, large: usize| {
        let data = Data { frames: small + large, bytes: small + large * LARGE };
        backlog.receive(data.bytes + 9 * data.frames, data);
        reads.frames.fetch_add(large, Relaxed);
        reads.bytes.fetch_add(large * LARGE, Relaxed);
        backlog.update(&reads)
    };
    let dense = burst(1000, 0);
    assert_eq!(dense, 1000 * (10 + FRAME_BYTES));
    assert!((0..1000).all(|_| burst(0, 4) == dense + 4 * FRAME_BYTES));
    let together = (0..100).map(|_| burst(1, 1)).last().unwrap();
    assert!(together > dense + 100 * LARGE);
    let apart = (0..100).map(|_| burst(0, 1).max(burst(1, 0))).last().unwrap();
    assert!(apart > together + 100 * LARGE);
    reads.frames.fetch_add(1200, Relaxed);
    reads.bytes.fetch_add(1200, Relaxed);
    assert_eq!(backlog.update(&reads), 1200 * FRAME_BYTES, "the queue does not shrink");
}

#[test]
fn body_is_unread_from_each_arrival_until_it_is_read_dry() {
    let account = Port::new().connect("app", 1);
    let (sender, chunks) = mpsc::unbounded();
    let send = || sender.unbounded_send(Ok::<_, Infallible>(Frame::data(Bytes::from("data"))));
    let (mut head, ()) = http::Request::new(()).into_parts();
    head.version = http::Version::HTTP_2;
    let (_, mut body) = account.admit(&mut head, StreamBody::new(chunks), 0);
    let Reads { unread_bodies, frames, .. } = &account.reads;
    let state = || (unread_bodies.load(Relaxed), frames.load(Relaxed));
    for read in 0..2 {
        assert_eq!(state(), (1, read));
        assert!(body.frame().now_or_never().is_none());
        assert_eq!(state(), (0, read));
        send().unwrap();
        assert_eq!(state(), (1, read));
        body.frame().now_or_never().unwrap();
    }
    send().unwrap();
    drop(body);
    assert_eq!(state(), (0, 3));
}

/// Returns a body whose chunks of four bytes arrive one second apart.
fn slow_body(chunks: usize) -> impl Body<Data = Bytes> + Unpin {
    let chunks = stream::repeat(Bytes::from("data")).take(chunks).then(|chunk| async {
        sleep(Duration::from_secs(1)).await;
        Ok::<_, Infallible>(Frame::data(chunk))
    });
    StreamBody::new(chunks.boxed())
}

#[tokio::test(start_paused = true)]
async fn only_a_large_body_reserves_and_its_wait_is_not_the_senders_time() {
    let timeout = Duration::from_millis(5500);
    for (chunks, bytes_max, expected, waits) in [
        (2, 100, Ok(8), false),
        (5, 20, Ok(20), true),
        (5, 19, Err(BodyError::TooLarge), true),
        (6, 100, Err(BodyError::TimedOut), true),
    ] {
        let (limits, started) = (BodyLimits { bytes_max, small_bytes: 8, timeout }, Instant::now());
        let read = read_body(&mut slow_body(chunks), limits, |len| {
            assert_eq!(len, bytes_max);
            sleep(Duration::from_secs(60))
        })
        .await;
        assert_eq!(read.map(|body| body.len()), expected);
        assert_eq!(started.elapsed().as_secs() >= 60, waits);
    }
}

#[tokio::test]
async fn stranger_is_cut_off_at_its_first_trailers() {
    let headers = [0, 0, 0, 1, 4, 0, 0, 0, 1];
    let wire = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &headers, &headers].concat();
    let port = Port::new();
    for (account, is_read) in [(port.unknown(), false), (port.connect("ann", 1), true)] {
        let mut socket = Metered::new(&wire[..], &account);
        assert_eq!(socket.read(&mut [0; 64]).await.is_ok(), is_read);
    }
}

#[tokio::test]
async fn decoded_request_beyond_a_share_closes_its_connection_unless_another_caller_holds_more() {
    let port = Port::new();
    let [first, second, modest] = ["first", "second", "modest"].map(|name| port.connect(name, 1));
    let (mut larger, _smaller) = (first.charge(200 * MIB), second.charge(INSTANCE.max - 200 * MIB));
    assert!(!larger.grow_or_close(MIB) && first.is_closed());

    let first = port.connect("first", 1);
    let waiting = pin!(pending::<()>());
    let mut detached = pin!(first.charge(200 * MIB).drive(|| 0, waiting));
    assert_eq!(detached.as_mut().now_or_never(), None);
    assert!(modest.charge(0).grow_or_close(MIB) && first.is_closed() && !second.is_closed());
    assert_eq!(detached.now_or_never(), Some(None));
}
