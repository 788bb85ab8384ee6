use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use http_body_util::StreamBody;
use hyper::body::{Body, Frame};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex, repeat};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::socket::EXCESS_TIMEOUT;
use super::*;

const MIB: usize = 1 << 20;
const MOMENT: Duration = Duration::from_millis(1);

fn unauthenticated(budget: &Budget) -> Arc<Account> {
    budget.account(Some(ConnectInfo::unauthenticated()), 4096)
}

/// Receives `len` bytes, and then waits for more until the socket fails.
fn receive(account: &Arc<Account>, len: usize) -> JoinHandle<io::Result<u64>> {
    let account = Arc::clone(account);
    tokio::spawn(async move {
        let (silent, _open) = duplex(1);
        let mut socket = Metered::new(repeat(0).take(len as u64).chain(silent), &account);
        account.drive(tokio::io::copy(&mut socket, &mut tokio::io::sink())).await
    })
}

#[test]
fn connection_cannot_reserve_more_than_its_share_nor_a_port_more_than_its_budget() {
    let budget = Budget::new(3 * MIB, 2 * MIB);
    let [first, second] = [(); 2].map(|()| budget.account(None, 0));
    let message = attach("text".into(), first.reserve(2 * MIB).now_or_never().unwrap());
    assert!(first.reserve(1).now_or_never().is_none());
    assert!(second.reserve(MIB).now_or_never().is_some());
    let slice = message.slice(1..);
    drop(message);
    assert!(second.reserve(MIB + 1).now_or_never().is_none());
    drop(slice);
    assert!(second.reserve(usize::MAX).now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn unauthenticated_connections_share_a_few_slots_until_their_deadline() {
    let (budget, started) = (Budget::for_callers(), Instant::now());
    let accounts: Vec<_> = (0..2 * SLOTS).map(|_| unauthenticated(&budget)).collect();
    let readers: Vec<_> = accounts.iter().map(|account| receive(account, MIB)).collect();
    let modest = receive(&unauthenticated(&budget), ALLOWANCE_BYTES);
    sleep(MOMENT).await;
    let mut held: Vec<_> = accounts.iter().map(|account| account.held_bytes()).collect();
    held.sort_unstable();
    assert!(held[SLOTS - 1] < ALLOWANCE_BYTES + 1024 && held[SLOTS] == MIB, "{held:?}");
    for reader in readers {
        assert_eq!(reader.await.unwrap().unwrap_err().kind(), ErrorKind::QuotaExceeded);
    }
    assert_eq!(started.elapsed().as_secs(), EXCESS_TIMEOUT.as_secs());
    assert!(!modest.is_finished());
    assert_eq!(budget.slots.available_permits(), SLOTS);
}

#[tokio::test(start_paused = true)]
async fn connection_that_outgrows_its_slot_is_closed_at_once() {
    let started = Instant::now();
    receive(&unauthenticated(&Budget::for_callers()), 2 * SLOT_BYTES).await.unwrap().unwrap_err();
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn waiting_connection_resumes_when_it_is_authenticated_or_its_requests_end() {
    let budget = Budget::for_callers();
    let _all_slots = budget.slots.try_acquire_many(SLOTS as u32).unwrap();
    let [first, second] = [(); 2].map(|()| unauthenticated(&budget));
    let request = second.open_request();
    let readers = [&first, &second].map(|account| receive(account, 3 * ALLOWANCE_BYTES / 2));
    sleep(MOMENT).await;
    assert!(first.held_bytes() > ALLOWANCE_BYTES && second.held_bytes() > ALLOWANCE_BYTES);
    first.info.as_ref().unwrap().set_authenticated();
    drop(request);
    sleep(2 * EXCESS_TIMEOUT).await;
    assert!(!readers.iter().any(JoinHandle::is_finished));
    assert!((ALLOWANCE_BYTES / 2..ALLOWANCE_BYTES).contains(&second.held_bytes()));
}

#[tokio::test(start_paused = true)]
async fn unauthenticated_client_that_does_not_read_is_not_read() {
    let account = unauthenticated(&Budget::for_callers());
    let (mut client, socket) = duplex(1);
    let mut socket = Metered::new(socket, &account);
    client.write_u8(7).await.unwrap();
    assert!(socket.write_all(b"ab").now_or_never().is_none());
    assert!(account.drive(socket.read_u8()).now_or_never().is_none());
    client.read_u8().await.unwrap();
    socket.write_all(b"b").await.unwrap();
    assert_eq!(account.drive(socket.read_u8()).await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn connection_with_many_small_frames_is_not_read_even_with_a_slot() {
    let (account, started) = (unauthenticated(&Budget::for_callers()), Instant::now());
    let wire = frames::tests::wire(&[(0, 1); 7000]);
    let mut socket = Metered::new(&wire[..], &account);
    account.drive(tokio::io::copy(&mut socket, &mut tokio::io::sink())).await.unwrap_err();
    assert_eq!(started.elapsed().as_secs(), EXCESS_TIMEOUT.as_secs());
    assert!(account.data_frames.load(Relaxed) < DATA_FRAMES_MAX + 32);
}

#[tokio::test(start_paused = true)]
async fn waiting_connection_gets_another_slot_when_it_names_a_signer() {
    let budget = Budget::for_callers();
    let _all_slots = budget.slots.try_acquire_many(SLOTS as u32).unwrap();
    let account = unauthenticated(&budget);
    let _reader = receive(&account, MIB);
    sleep(MOMENT).await;
    assert!(account.held_bytes() < MIB);
    account.info.as_ref().unwrap().set_named_signer();
    sleep(MOMENT).await;
    assert_eq!(account.held_bytes(), MIB);
}

#[tokio::test(start_paused = true)]
async fn discarded_chunk_is_refunded_only_if_no_other_request_can_hold_its_buffer() {
    let account = unauthenticated(&Budget::for_callers());
    let (_draining, other) = (account.open_request(), account.open_request());
    let _reader = receive(&account, 8);
    sleep(MOMENT).await;
    account.discard("data".into());
    assert_eq!(account.received_bytes.load(Relaxed), 8);
    drop(other);
    account.discard("data".into());
    assert_eq!(account.received_bytes.load(Relaxed), 4);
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
