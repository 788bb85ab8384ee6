use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc;
use futures::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Body, Frame};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::request::REFUSABLE_BYTES;
use super::socket::EXCESS_TIMEOUT;
use super::*;

const MIB: usize = 1 << 20;
const MOMENT: Duration = Duration::from_millis(1);

fn unauthenticated(budget: &Budget) -> Arc<Account> {
    budget.account(Some(ConnectInfo::unauthenticated()), 4096)
}

type Chunk = Result<Frame<Bytes>, Infallible>;

/// An HTTP/2 request whose body does not end.
struct Upload {
    sender: mpsc::UnboundedSender<Chunk>,
    body: RequestBody<StreamBody<mpsc::UnboundedReceiver<Chunk>>>,
}

impl Upload {
    fn new(account: &Arc<Account>) -> Self {
        let (sender, chunks) = mpsc::unbounded();
        let (mut head, ()) = http::Request::new(()).into_parts();
        head.version = http::Version::HTTP_2;
        Self { sender, body: account.admit(&mut head, StreamBody::new(chunks)) }
    }

    fn request(&self) -> &OpenRequest {
        self.body.open_request().unwrap()
    }

    /// Receives `len` bytes of the body, and then waits for more until the socket fails.
    fn receive(&self, account: &Arc<Account>, len: usize) -> JoinHandle<io::Result<()>> {
        let (account, sender) = (Arc::clone(account), self.sender.clone());
        tokio::spawn(async move {
            let (silent, _open) = duplex(1);
            let wire = tokio::io::repeat(0).take(len as u64).chain(silent);
            let (mut socket, mut buffer) = (Metered::new(wire, &account), [0; 512]);
            let reading = async {
                loop {
                    let len = socket.read(&mut buffer).await?;
                    let _ = sender.unbounded_send(Ok(Frame::data(buffer[..len].to_vec().into())));
                }
            };
            account.drive(reading).await
        })
    }
}

/// As [`Upload::receive`], for a request that stays open and unread.
fn receive(account: &Arc<Account>, len: usize) -> JoinHandle<io::Result<()>> {
    let upload = Upload::new(account);
    let receiving = upload.receive(account, len);
    tokio::spawn(async move {
        let _open = upload;
        receiving.await.unwrap()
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
async fn connection_that_outgrows_its_slot_is_not_read_until_its_deadline() {
    let (account, started) = (unauthenticated(&Budget::for_callers()), Instant::now());
    let reader = receive(&account, 2 * SLOT_BYTES);
    sleep(EXCESS_TIMEOUT - MOMENT).await;
    assert!((SLOT_BYTES..SLOT_BYTES + 1024).contains(&account.held_bytes()));
    reader.await.unwrap().unwrap_err();
    assert_eq!(started.elapsed().as_secs(), EXCESS_TIMEOUT.as_secs());
}

#[tokio::test(start_paused = true)]
async fn waiting_connection_resumes_when_it_is_authenticated_or_its_requests_end() {
    let budget = Budget::for_callers();
    let _all_slots = budget.slots.try_acquire_many(SLOTS as u32).unwrap();
    let [first, second] = [(); 2].map(|()| unauthenticated(&budget));
    let (request, len) = (Upload::new(&second), 3 * ALLOWANCE_BYTES / 2);
    let readers = [receive(&first, len), request.receive(&second, len)];
    sleep(MOMENT).await;
    assert!(first.held_bytes() > ALLOWANCE_BYTES && second.held_bytes() > ALLOWANCE_BYTES);
    first.info.as_ref().unwrap().set_authenticated();
    drop(request);
    sleep(2 * EXCESS_TIMEOUT).await;
    assert!(!readers.iter().any(JoinHandle::is_finished));
    assert_eq!(second.held_bytes(), 0);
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
async fn small_frames_leave_their_queue_at_once_and_cost_only_their_bytes() {
    let account = unauthenticated(&Budget::for_callers());
    let (mut upload, buffer) = (Upload::new(&account), Bytes::from(vec![7; 7000]));
    for at in 0..buffer.len() {
        upload.sender.unbounded_send(Ok(Frame::data(buffer.slice(at..=at)))).unwrap();
    }
    account.drive(async {}).await;
    assert!(buffer.is_unique());
    assert_eq!(account.held_bytes(), buffer.len());
    account.info.as_ref().unwrap().set_authenticated();
    upload.sender.unbounded_send(Ok(Frame::data("end".into()))).unwrap();
    drop(upload.sender);
    let whole = (&mut upload.body).collect().await.unwrap().to_bytes();
    assert_eq!(whole, [&buffer[..], b"end"].concat());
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
async fn discarded_body_needs_no_slot_while_another_request_is_open() {
    let budget = Budget::for_callers();
    let _all_slots = budget.slots.try_acquire_many(SLOTS as u32).unwrap();
    let account = unauthenticated(&budget);
    let (mut upload, _other) = (Upload::new(&account), Upload::new(&account));
    let _reader = upload.receive(&account, 2 * SLOT_BYTES);
    sleep(MOMENT).await;
    upload.request().discard_body();
    let mut drained = 0;
    while drained < 2 * SLOT_BYTES {
        drained += upload.body.frame().await.unwrap().unwrap().into_data().unwrap().len();
    }
    assert_eq!(account.held_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn large_body_with_an_invalid_credential_fails_instead_of_its_connection() {
    for (len, waited) in [(2 * SLOT_BYTES, Duration::ZERO), (MIB, EXCESS_TIMEOUT / 2)] {
        let (account, started) = (unauthenticated(&Budget::for_callers()), Instant::now());
        let [large, mut small] = [(); 2].map(|()| {
            let upload = Upload::new(&account);
            upload.request().refuse_under_pressure(|| "refused".into());
            upload
        });
        small.sender.unbounded_send(Ok(Frame::data(vec![0; REFUSABLE_BYTES - 1].into()))).unwrap();
        let reader = large.receive(&account, len);
        assert_eq!(large.body.collect().await.unwrap_err().to_string(), "refused");
        assert_eq!(started.elapsed().as_secs(), waited.as_secs());
        assert!((&mut small.body).collect().now_or_never().is_none());
        sleep(2 * EXCESS_TIMEOUT).await;
        assert!(!reader.is_finished());
    }
}

#[test]
fn trailers_leave_their_queue_after_the_body_has_lost_its_reader() {
    let account = unauthenticated(&Budget::for_callers());
    let Upload { sender, body } = Upload::new(&account);
    let request = Arc::clone(body.open_request().unwrap());
    drop(body);
    let data = Bytes::from(vec![0; 1024]);
    let value = http::HeaderValue::from_static("value");
    let trailers = [(http::header::VIA, value)].into_iter().collect();
    for frame in [Frame::data(data.clone()), Frame::trailers(trailers)] {
        sender.unbounded_send(Ok(frame)).expect("h2 queues the trailers of a closed body");
    }
    request.receive();
    assert!(data.is_unique() && sender.is_empty());
    assert_eq!(account.held_bytes(), 0);
}

#[test]
fn open_requests_use_the_ports_memory_before_the_allowance_and_return_both() {
    let budget = Budget::for_callers();
    let account = unauthenticated(&budget);
    let mut uploads: Vec<_> = (0..128).map(|_| Upload::new(&account)).collect();
    assert_eq!(account.held_bytes(), 0);
    let rest = budget.head_bytes.available_permits();
    let rest = budget.head_bytes.try_acquire_many(rest as u32).unwrap();
    uploads.push(Upload::new(&account));
    assert_eq!(account.held_bytes(), 4096 + "/".len());
    drop((uploads, rest));
    assert_eq!((account.held_bytes(), budget.head_bytes.available_permits()), (0, HEAD_BYTES));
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
