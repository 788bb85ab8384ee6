//! Refuses requests from web pages, and limits the memory of request bodies.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::HOST;
use http::request::Parts;
use http::uri::Authority;
use http::{Method, StatusCode, Uri};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::{Body as _, Incoming};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;
use twinkeep_pki::sni::is_instance_name;

use super::error::Error;
use crate::listener::{is_from_browser, is_loopback};

/// Largest request body, as on the nodes.
pub(super) const BODY_BYTES_MAX: usize = 2 << 20;
/// Most bytes of all larger bodies in progress. The connection limit bounds the small ones.
const BUFFERED_BYTES_MAX: usize = 32 << 20;
const SMALL_BODY_BYTES: u64 = 16 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Guard {
    hosts: Vec<Arc<str>>,
    buffered_bytes: Semaphore,
}

impl Guard {
    pub(super) fn new(hosts: &[String]) -> Self {
        let hosts = hosts.iter().map(|host| host.as_str().into()).collect();
        Self { hosts, buffered_bytes: Semaphore::new(BUFFERED_BYTES_MAX) }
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

    /// Reads a body. Hold the permit for as long as the body.
    pub(super) async fn read(
        &self,
        mut body: Incoming,
    ) -> Result<(Bytes, Option<SemaphorePermit<'_>>), Error> {
        let size = body.size_hint().upper().unwrap_or(u64::MAX).min(BODY_BYTES_MAX as u64);
        let permit = match size {
            0..=SMALL_BODY_BYTES => None,
            _ => self.buffered_bytes.acquire_many(size as u32).await.ok(),
        };
        match timeout(BODY_TIMEOUT, Limited::new(&mut body, BODY_BYTES_MAX).collect()).await {
            Ok(Ok(whole)) => Ok((whole.to_bytes(), permit)),
            Ok(Err(error)) if error.is::<LengthLimitError>() => {
                // Most clients read the response only after sending the whole body.
                let discarding = async { while let Some(Ok(_)) = body.frame().await {} };
                let _ = timeout(BODY_TIMEOUT, discarding).await;
                let why = "the body is over the limit of 2 MiB; split the request";
                Err(Error::Refused(StatusCode::PAYLOAD_TOO_LARGE, why))
            }
            _ => Err(Error::Refused(
                StatusCode::BAD_REQUEST,
                "the body is incomplete or did not arrive within 10 s",
            )),
        }
    }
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
