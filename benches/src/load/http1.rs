//! The closed loop over HTTP/1.1: one call at a time on each connection, as curl, wrk and most
//! SDKs send them.

use std::io::Write as _;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use super::closed::Call;
use super::tally::Tally;
use super::wire::CallError;
use crate::servers::Server;

pub(crate) type Connection = Either<TlsStream<TcpStream>, TcpStream>;

pub(crate) async fn connect(server: &Server, count: usize) -> anyhow::Result<Vec<Connection>> {
    let connector = server.tls.clone().map(Arc::unwrap_or_clone).map(|mut config| {
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        TlsConnector::from(Arc::new(config))
    });
    let open = |_| async {
        let tcp = TcpStream::connect(server.address).await?;
        tcp.set_nodelay(true)?;
        let Some(connector) = &connector else { return Ok(Either::Right(tcp)) };
        connector.connect(server.address.ip().into(), tcp).await.map(Either::Left)
    };
    Ok(try_join_all((0..count).map(open)).await?)
}

/// Sends the call's first frame on every connection until the window is over.
pub(crate) async fn run(
    connections: Vec<Connection>,
    server: &Server,
    call: &Call,
    tally: &Tally<'_>,
) -> anyhow::Result<()> {
    let mut head = Request::post(call.method).header(CONTENT_TYPE, "application/json").body(())?;
    head.headers_mut().extend(server.authorization.clone().map(|value| (AUTHORIZATION, value)));
    let (host, body) = (server.address.to_string(), &call.frames[0]);
    let same = encode(&head, &host, body)?;
    let (host, same) = (&host, &same);
    let lane = |mut connection: Connection| async move {
        let mut response = Vec::with_capacity(8 << 10);
        while !tally.window().is_over() {
            let own = call.heads.as_ref().map(|heads| encode(&heads.next()?, host, body));
            let (own, sent) = (own.transpose()?, Instant::now());
            connection.write_all(own.as_ref().unwrap_or(same)).await?;
            connection.flush().await?;
            response.clear();
            while !is_complete(&response)? {
                ensure!(connection.read_buf(&mut response).await? > 0, "the connection was closed");
            }
            let refused = call.refusal.and_then(|refusal| refusal(&response));
            let refused = refused.map(|(code, message)| CallError::Refused { code, message });
            tally.note(sent, sent, refused.map_or(Ok(()), Err))?;
        }
        anyhow::Ok(())
    };
    try_join_all(connections.into_iter().map(lane)).await.map(drop)
}

fn encode(head: &Request<()>, host: &str, body: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut out = Vec::with_capacity(body.len() + 4096);
    let path = head.uri().path_and_query().context("the request has no path")?;
    write!(out, "{} {path} HTTP/1.1\r\nhost: {host}\r\n", head.method())?;
    for (name, value) in head.headers().iter().filter(|(name, _)| *name != HOST) {
        write!(out, "{name}: {}\r\n", value.to_str()?)?;
    }
    write!(out, "content-length: {}\r\n\r\n", body.len())?;
    out.extend_from_slice(body);
    Ok(out)
}

/// Tells whether a whole response has arrived. Fails unless its status is 200.
fn is_complete(received: &[u8]) -> anyhow::Result<bool> {
    let Some(end) = received.windows(4).position(|bytes| bytes == b"\r\n\r\n") else {
        return Ok(false);
    };
    ensure!(received.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(received));
    let head = std::str::from_utf8(&received[..end])?;
    let header = |wanted: &str| {
        let mut headers = head.lines().filter_map(|line| line.split_once(": "));
        headers.find_map(|(name, value)| name.eq_ignore_ascii_case(wanted).then_some(value))
    };
    match header("content-length") {
        Some(length) => Ok(received.len() >= end + 4 + length.parse::<usize>()?),
        None => {
            ensure!(header("transfer-encoding") == Some("chunked"), "no content-length");
            // The bodies are JSON, in which the last chunk's bytes do not occur.
            Ok(received.ends_with(b"\r\n0\r\n\r\n"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_successful_response_counts() {
        for whole in [
            &b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nx: y\r\n\r\n{}"[..],
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n",
        ] {
            assert!((0..whole.len()).all(|len| !is_complete(&whole[..len]).unwrap()));
            assert!(is_complete(whole).unwrap());
        }
        assert!(is_complete(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n").is_err());
    }
}
