//! The gRPC protocol as a client sees it on the wire.

use std::convert::Infallible;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::HeaderMap;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::ServiceExt as _;
use twinkeep_grpc::{Connection, Server};
use twinkeep_pipeline::Peer;
use twinkeep_pipeline::limits::{QUEUE_TIME_MAX, REQUEST_BYTES_MAX};
use twinkeep_proto::v1::method::{CRYPTO_STREAM, DESCRIBE_KEY, ENCRYPT, TAIL_AUDIT};
use twinkeep_proto::{metadata, v1};

use crate::node::{TestNode, principal};

/// A client's preface, with empty SETTINGS.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const RST_STREAM: u8 = 3;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

struct Response {
    headers: HeaderMap,
    code: Code,
    body: Bytes,
}

async fn send(node: &TestNode, path: &str, headers: &[(&str, &str)], body: Body) -> Response {
    let request = http::Request::post(path).header("content-type", "application/grpc");
    let request =
        headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let response = node.channel_as("key-user").oneshot(request.body(body).unwrap()).await.unwrap();
    let (head, body) = response.into_parts();
    assert_eq!(head.status, 200);
    assert_eq!(head.headers["content-type"], "application/grpc");
    let body = body.collect().await.unwrap();
    let code = Status::from_header_map(body.trailers().unwrap_or(&head.headers)).unwrap().code();
    Response { headers: head.headers, code, body: body.to_bytes() }
}

fn body(chunks: impl futures::Stream<Item = Vec<u8>> + Send + 'static) -> Body {
    let frames = chunks.map(|chunk| Ok::<_, Infallible>(Frame::data(Bytes::from(chunk))));
    Body::new(StreamBody::new(frames))
}

fn whole(bytes: &[u8]) -> Body {
    body(stream::iter([bytes.to_vec()]))
}

fn prefix(len: usize) -> Vec<u8> {
    [&[0][..], &u32::try_from(len).unwrap().to_be_bytes()].concat()
}

async fn encrypt_request(node: &TestNode) -> Vec<u8> {
    let key_id = node.key(v1::KeySpec::Aes256).await.key_id;
    let request = v1::EncryptRequest { key_id, plaintext: "text".into(), ..Default::default() };
    [prefix(request.encoded_len()), request.encode_to_vec()].concat()
}

#[tokio::test]
async fn split_request_gets_one_message_and_none_of_its_own_headers() {
    let node = TestNode::start().await;
    let chunks: Vec<_> = encrypt_request(&node).await.chunks(3).map(<[u8]>::to_vec).collect();
    let headers = [("grpc-encoding", "identity"), ("x-private", "a"), ("x-private", "b")];
    let response = send(&node, ENCRYPT.path, &headers, body(stream::iter(chunks))).await;
    assert_eq!(response.code, Code::Ok);
    let names: Vec<_> = response.headers.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, [metadata::REQUEST_ID, "content-type", "date"]);
    let (head, message) = response.body.split_at(5);
    assert_eq!(head, prefix(message.len()));
    assert!(!v1::EncryptResponse::decode(message).unwrap().ciphertext.is_empty());
}

#[tokio::test]
async fn malformed_frames_are_refused_and_audited_by_every_kind_of_rpc() {
    let cases: [(&[u8], Code); 7] = [
        (b"\x01\0\0\0\0", Code::Internal),
        (b"\x02\0\0\0\0", Code::Internal),
        (b"\0\0", Code::Internal),
        (b"\0\0\0\0\x02\x08", Code::Internal),
        (b"\0\0\0\0\x01\xff", Code::Internal),
        (&prefix(REQUEST_BYTES_MAX), Code::Internal),
        (&prefix(REQUEST_BYTES_MAX + 1), Code::OutOfRange),
    ];
    for method in [ENCRYPT, DESCRIBE_KEY, TAIL_AUDIT, CRYPTO_STREAM] {
        let node = TestNode::start().await;
        for (bytes, code) in cases {
            let response = send(&node, method.path, &[], whole(bytes)).await;
            assert_eq!(
                (response.code, response.body.len()),
                (code, 0),
                "{} {bytes:?}",
                method.name
            );
        }
        let gzip = send(&node, method.path, &[("grpc-encoding", "gzip")], Body::empty()).await;
        assert_eq!(gzip.code, Code::Unimplemented);
        assert_eq!(gzip.headers["grpc-accept-encoding"], "identity");

        node.operations.flush_refusals();
        let records = node.recorded();
        for outcome in ["INTERNAL", "OUT_OF_RANGE", "UNIMPLEMENTED"] {
            let is_audited = records.iter().any(|record| record.outcome.as_str() == outcome);
            assert!(is_audited, "{} {outcome}", method.name);
        }
    }
}

#[tokio::test]
async fn unary_call_runs_once_and_only_if_its_whole_body_is_valid() {
    let node = TestNode::start().await;
    let request = encrypt_request(&node).await;
    let cases = [
        (Vec::new(), Code::Internal),
        ([&request[..], b"\0"].concat(), Code::Internal),
        ([&request[..], b"\0\0\0\0\x01\xff"].concat(), Code::Internal),
        (request.repeat(2), Code::Internal),
        ([&request[..], &prefix(0)].concat(), Code::Internal),
        (request, Code::Ok),
    ];
    for (bytes, code) in cases {
        assert_eq!(send(&node, ENCRYPT.path, &[], whole(&bytes)).await.code, code, "{bytes:?}");
    }
    let mut records = node.recorded();
    records.retain(|call| call.operation.as_str() == "Encrypt" && call.outcome.as_str() == "OK");
    assert_eq!(records.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn wait_for_the_body_is_not_queue_time() {
    let node = TestNode::start().await;
    let request = encrypt_request(&node).await;
    let late = stream::once(async move {
        tokio::time::sleep(QUEUE_TIME_MAX * 5 / 4).await;
        request
    });
    assert_eq!(send(&node, ENCRYPT.path, &[], body(late)).await.code, Code::Ok);
}

/// Returns the client's end of a connection, and the task that serves it.
fn connect(node: &TestNode, stop: &CancellationToken) -> (DuplexStream, JoinHandle<()>) {
    let (client, socket) = duplex(4096);
    let server = Server::for_callers(node.operations.clone()).into();
    let peer = Peer { principal: principal("key-user"), ..Peer::default() };
    (client, tokio::spawn(Connection::new(server, peer, None).serve(socket, stop.clone())))
}

/// Unlike tonic's client, this one neither enforces timeouts nor reconnects.
async fn plain_client(socket: DuplexStream) -> SendRequest<Body> {
    let (client, connection) =
        http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await.unwrap();
    tokio::spawn(connection);
    client
}

fn encrypt_within(timeout: &str, body: Body) -> http::Request<Body> {
    let request = http::Request::post(format!("http://node{}", ENCRYPT.path));
    let request = request.header("content-type", "application/grpc");
    request.header("grpc-timeout", timeout).body(body).unwrap()
}

#[tokio::test(start_paused = true)]
async fn server_ends_an_unfinished_request_at_its_deadline() {
    let node = TestNode::start().await;
    let mut client = plain_client(connect(&node, &node.stop).0).await;
    let response =
        client.send_request(encrypt_within("10m", body(stream::pending()))).await.unwrap();
    assert_eq!(Status::from_header_map(response.headers()).unwrap().code(), Code::Cancelled);
}

#[tokio::test(start_paused = true)]
async fn unfinished_request_ends_after_a_minute_whatever_its_deadline() {
    let node = TestNode::start().await;
    let mut client = plain_client(connect(&node, &node.stop).0).await;
    let started = tokio::time::Instant::now();
    let response =
        client.send_request(encrypt_within("2M", body(stream::pending()))).await.unwrap();
    assert_eq!(Status::from_header_map(response.headers()).unwrap().code(), Code::DeadlineExceeded);
    assert_eq!(started.elapsed().as_secs(), 60);
}

#[tokio::test]
async fn request_that_is_not_grpc_gets_an_http_error_and_is_audited() {
    let node = TestNode::start().await;
    let mut client = plain_client(connect(&node, &node.stop).0).await;
    let message = encrypt_request(&node).await;
    for (method, content_type, status) in [
        ("GET", "application/grpc", 405),
        ("POST", "text/plain", 415),
        ("POST", "application/grpc+proto", 200),
    ] {
        let mut request = encrypt_within("1M", whole(&message));
        *request.method_mut() = method.parse().unwrap();
        request.headers_mut().insert("content-type", content_type.parse().unwrap());
        let response = client.send_request(request).await.unwrap();
        assert_eq!(response.status(), status, "{method} {content_type}");
    }
    node.operations.flush_refusals();
    let mut records = node.recorded();
    records.retain(|call| call.operation.as_str() == "Encrypt");
    assert_eq!(records.iter().filter(|call| call.outcome.as_str() == "OK").count(), 1);
    assert!(records.iter().any(|call| call.outcome.as_str() == "INTERNAL"));
}

#[tokio::test]
async fn shutdown_refuses_new_calls_and_finishes_the_open_one() {
    let (node, stop) = (TestNode::start().await, CancellationToken::new());
    let (socket, serving) = connect(&node, &stop);
    let mut client = plain_client(socket).await;
    let (release, held) = oneshot::channel();
    let held = body(stream::once(async { held.await.unwrap() }));
    let open = client.send_request(encrypt_within("1M", held));
    // Requests arrive in order, so the server then has the open call.
    client.send_request(encrypt_within("1M", Body::empty())).await.unwrap();

    stop.cancel();
    while client.send_request(encrypt_within("1M", Body::empty())).await.is_ok() {}
    assert!(!serving.is_finished());
    release.send(encrypt_request(&node).await).unwrap();
    let response = open.await.unwrap().into_body().collect().await.unwrap();
    assert_eq!(response.trailers().unwrap()["grpc-status"], "0");
    serving.await.unwrap();
}

/// Returns the type and the payload of the next frame.
async fn read_frame(socket: &mut (impl AsyncRead + Unpin)) -> (u8, Vec<u8>) {
    let mut head = [0_u8; 9];
    socket.read_exact(&mut head).await.unwrap();
    let mut payload = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
    socket.read_exact(&mut payload).await.unwrap();
    (head[3], payload)
}

#[tokio::test]
async fn each_port_announces_its_limits() {
    let node = TestNode::start().await;
    for (server, streams, metadata_bytes, window_bytes) in [
        (Server::for_callers(node.operations.clone()), 128, 32 << 10, 256 << 20),
        (Server::for_peers(Default::default(), 0), 16_384, 16 << 10, (1 << 31) - 1),
    ] {
        let (mut client, socket) = duplex(4096);
        let connection = Connection::new(server.into(), Peer::default(), None);
        tokio::spawn(connection.serve(socket, node.stop.clone()));
        client.write_all(PREFACE).await.unwrap();
        // A server starts with a SETTINGS frame (RFC 9113, 6.5).
        let (_, settings) = read_frame(&mut client).await;
        for (id, value) in [(3, streams), (6, metadata_bytes)] {
            let setting = [&[0, id][..], &u32::to_be_bytes(value)].concat();
            assert!(settings.chunks(6).any(|one| one == setting), "{id}: {settings:?}");
        }
        let increment = loop {
            if let (WINDOW_UPDATE, increment) = read_frame(&mut client).await {
                break increment;
            }
        };
        assert_eq!(increment, u32::to_be_bytes(window_bytes - 65_535));
    }
}

#[tokio::test]
async fn connection_is_closed_after_100_000_stream_errors() {
    let node = TestNode::start().await;
    let (mut socket, _) = connect(&node, &node.stop);
    socket.write_all(PREFACE).await.unwrap();
    for errors in 0..=100_000_u32 {
        // The only header is `:path`.
        let request = [&[0, 0, 1, 1, 5][..], &(2 * errors + 1).to_be_bytes(), &[0x84]].concat();
        socket.write_all(&request).await.unwrap();
        let kind = loop {
            if let (kind @ (RST_STREAM | GOAWAY), _) = read_frame(&mut socket).await {
                break kind;
            }
        };
        assert_eq!(kind == GOAWAY, errors == 100_000, "after {errors} errors");
    }
}
