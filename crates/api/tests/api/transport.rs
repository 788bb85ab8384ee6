//! The gRPC protocol as a client sees it on the wire.

use std::convert::Infallible;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::HeaderMap;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::ServiceExt as _;
use twinkeep_pipeline::limits::{QUEUE_TIME_MAX, REQUEST_BYTES_MAX};
use twinkeep_proto::v1::method::{CRYPTO_STREAM, DESCRIBE_KEY, ENCRYPT, TAIL_AUDIT};
use twinkeep_proto::{metadata, v1};

use crate::node::{TestNode, serve_connection};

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
        (request.repeat(2), Code::Ok),
    ];
    for (bytes, code) in cases {
        assert_eq!(send(&node, ENCRYPT.path, &[], whole(&bytes)).await.code, code, "{bytes:?}");
    }
    let mut records = node.recorded();
    records.retain(|call| call.operation.as_str() == "Encrypt" && call.outcome.as_str() == "OK");
    assert_eq!(records.len(), 1);
}

#[tokio::test]
async fn wait_for_the_body_is_not_queue_time() {
    let node = TestNode::start().await;
    let request = encrypt_request(&node).await;
    let late = stream::once(async move {
        tokio::time::sleep(QUEUE_TIME_MAX * 5 / 4).await;
        request
    });
    assert_eq!(send(&node, ENCRYPT.path, &[], body(late)).await.code, Code::Ok);
}

#[tokio::test]
async fn server_ends_an_unfinished_request_at_its_deadline() {
    let node = TestNode::start().await;
    // tonic's client would enforce the timeout itself.
    let (client, server) = tokio::io::duplex(4096);
    let grpc = twinkeep_grpc::Server::for_callers(node.operations.clone());
    serve_connection(grpc.into(), server, None);
    let client = TokioIo::new(client);
    let connecting = hyper::client::conn::http2::handshake(TokioExecutor::new(), client);
    let (mut sender, connection) = connecting.await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::post(format!("http://node{}", ENCRYPT.path));
    let request = request.header("grpc-timeout", "10m").body(body(stream::pending())).unwrap();
    let response = sender.send_request(request).await.unwrap();
    assert_eq!(Status::from_header_map(response.headers()).unwrap().code(), Code::Cancelled);
}
