//! Refuses requests from web pages, and limits the memory of request bodies.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, HOST};
use http::request::Parts;
use http::uri::Authority;
use http::{Method, StatusCode, Uri};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use twinkeep_net::budget::{BodyError, BodyLimits, read_body};
use twinkeep_pki::sni::is_instance_name;

use super::error::Error;
use crate::listener::{is_from_browser, is_loopback};

/// Largest request body, as on the nodes.
pub(super) const BODY_BYTES_MAX: usize = 2 << 20;
/// Most bytes of all larger bodies in progress. The connection limit bounds the small ones.
const BUFFERED_BYTES_MAX: usize = 32 << 20;
/// The same for requests without a credential, which must not take the room of the others.
const ANONYMOUS_BYTES_MAX: usize = 4 << 20;
const SMALL_BODY_BYTES: usize = 16 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Guard {
    hosts: Vec<Arc<str>>,
    buffered_bytes: Arc<Semaphore>,
    anonymous_bytes: Arc<Semaphore>,
}

impl Guard {
    pub(super) fn new(hosts: &[String]) -> Self {
        let hosts = hosts.iter().map(|host| host.as_str().into()).collect();
        Self {
            hosts,
            buffered_bytes: Arc::new(Semaphore::new(BUFFERED_BYTES_MAX)),
            anonymous_bytes: Arc::new(Semaphore::new(ANONYMOUS_BYTES_MAX)),
        }
    }

    /// Checks a request, and makes its URI absolute for HTTP/2. Returns the host if it is an
    /// instance's name, because nodes select the instance by the TLS server name.
    pub(super) fn admit(&self, head: &mut Parts, is_tcp: bool) -> Result<Option<Arc<str>>, Error> {
        if is_from_browser(&head.headers) {
            let why =
                "requests from web pages are refused; send no Origin or Sec-Fetch-Site header";
            return Err(Error::Refused(StatusCode::FORBIDDEN, why));
        }
        head.uri = absolute_uri(head).ok_or(Error::Refused(
            StatusCode::BAD_REQUEST,
            "send a path and one Host header; set the agent as the endpoint, not as an HTTP proxy",
        ))?;
        let host = head.uri.host().unwrap_or_default();
        match self.hosts.iter().find(|known| known.eq_ignore_ascii_case(host)) {
            Some(known) => Ok(is_instance_name(known).then(|| Arc::clone(known))),
            // A page can rebind its own name to loopback, but cannot reach a Unix socket.
            None if is_loopback(host) || !is_tcp && !is_instance_name(host) => Ok(None),
            None => Err(Error::Refused(
                StatusCode::MISDIRECTED_REQUEST,
                "the Host header is not localhost or a loopback address; add it to proxy.hosts",
            )),
        }
    }

    /// Reads a body. A large one holds its share of the memory until it is dropped.
    pub(super) async fn read(&self, head: &Parts, mut body: Incoming) -> Result<Bytes, Error> {
        let is_anonymous = !has_credential(head);
        let room = if is_anonymous { &self.anonymous_bytes } else { &self.buffered_bytes };
        // A body that announces its size waits before its buffers have grown.
        let is_large = body.size_hint().lower() > SMALL_BODY_BYTES as u64;
        let small_bytes = if is_large { 0 } else { SMALL_BODY_BYTES };
        let limits = BodyLimits { bytes_max: BODY_BYTES_MAX, small_bytes, timeout: BODY_TIMEOUT };
        let reading =
            read_body(&mut body, limits, |len| Arc::clone(room).acquire_many_owned(len as u32));
        let read = match is_anonymous {
            // Its time includes the wait for room, so that it cannot keep its connection.
            true => timeout(BODY_TIMEOUT, reading).await.unwrap_or(Err(BodyError::TimedOut)),
            false => reading.await,
        };
        match read {
            Ok(whole) => Ok(whole),
            Err(BodyError::TooLarge) => {
                // Most clients read the response only after sending the whole body.
                let discarding = async { while let Some(Ok(_)) = body.frame().await {} };
                let _ = timeout(BODY_TIMEOUT, discarding).await;
                let why = "the body is over the limit of 2 MiB; split the request";
                Err(Error::Refused(StatusCode::PAYLOAD_TOO_LARGE, why))
            }
            Err(BodyError::Incomplete | BodyError::TimedOut) => Err(Error::Refused(
                StatusCode::BAD_REQUEST,
                "the body is incomplete or did not arrive within 10 s",
            )),
        }
    }
}

/// Tells whether the head of a request has a token or a signature. Only a node can check it.
fn has_credential(head: &Parts) -> bool {
    head.headers.contains_key(AUTHORIZATION)
        || head.headers.contains_key("x-vault-token")
        || head.uri.query().is_some_and(|query| query.contains("Signature="))
}

fn absolute_uri(head: &Parts) -> Option<Uri> {
    let mut hosts = head.headers.get_all(HOST).iter();
    let host = Authority::try_from(hosts.next()?.as_bytes()).ok()?;
    let is_plain = hosts.next().is_none()
        && head.method != Method::CONNECT
        && head.uri.authority().is_none()
        && head.uri.path().starts_with('/');
    let path = head.uri.path_and_query().filter(|_| is_plain)?.clone();
    Uri::builder().scheme("https").authority(host).path_and_query(path).build().ok()
}
