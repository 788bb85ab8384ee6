//! Serves the requests of one connection: finds each request's sender, queue time and timeout.
//!
//! The queue time lasts from reading a call's headers to the first poll of its task. The time that
//! the caller takes to send the body does not count.
//!
//! An overloaded thread runs calls in arrival order, so the wait grows with the queue. Most of the
//! backlog never reaches the node: a connection has a bounded number of open calls, and flow
//! control holds the caller back at no cost. The remainder, which comes from many connections at
//! once, is refused before any work once it has waited for
//! [`QUEUE_TIME_MAX`](twinkeep_pipeline::limits::QUEUE_TIME_MAX). By then the caller has usually
//! stopped waiting, and it can try another node. Control calls are never shed, so that an operator
//! can still reach an overloaded node.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use futures::future::BoxFuture;
use http::header::{ALLOW, HeaderValue};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::{Status, TimeoutExpired};
use tower::ServiceExt as _;
use tracing::Instrument as _;
use twinkeep_net::ConnectInfo;
use twinkeep_net::budget::{Account, ChargedBody, Metered, RequestBody};
use twinkeep_pipeline::{FrontEnd, Peer, RequestAudit};

use crate::handler::{Call, Refusal};
use crate::headers::Headers;
use crate::request::Reframed;
use crate::response::{self, ResponseBody};
use crate::server::Server;
use crate::status::LastFailure;

/// The memory of an open call without its headers and message: its task and HTTP/2 stream.
const CALL_BYTES: usize = 3 << 10;

/// What the requests of a connection share.
pub struct Connection {
    server: Arc<Server>,
    peer: Arc<Peer>,
    tls: Option<ConnectInfo>,
    account: Arc<Account>,
    last_failure: LastFailure,
}

impl Connection {
    /// Describes a connection from `peer`, whose certificate the transport has verified.
    #[must_use]
    pub fn new(server: Arc<Server>, peer: Peer, tls: Option<ConnectInfo>) -> Arc<Self> {
        let account = server.budget.account(tls.clone());
        Arc::new(Self {
            server,
            peer: Arc::new(Peer { account: Some(Arc::clone(&account)), ..peer }),
            tls,
            account,
            last_failure: LastFailure::default(),
        })
    }

    /// Serves requests until `stop` is cancelled, and then finishes those in progress.
    pub async fn serve<S>(self: Arc<Self>, socket: S, stop: CancellationToken)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        self.authenticate(&self.peer).await;
        let account = Arc::clone(&self.account);
        let http2 = self.server.http2();
        let socket = TokioIo::new(Metered::new(socket, &account));
        let service = service_fn(move |request| Arc::clone(&self).respond(request));
        let mut serving = pin!(http2.serve_connection(socket, service));
        let ended = match stop.run_until_cancelled(account.drive(serving.as_mut())).await {
            Some(ended) => ended,
            None => {
                serving.as_mut().graceful_shutdown();
                account.drive(serving).await
            }
        };
        if let Some(Err(error)) = ended {
            tracing::debug!(error = &error as &dyn std::error::Error, "a gRPC connection failed");
        }
    }

    /// Serves a request that has just arrived. Dropping the future cancels the call.
    pub fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> impl Future<Output = Result<Response<ChargedBody<ResponseBody>>, Infallible>> + Send {
        let arrived = Instant::now();
        let (mut head, body) = request.into_parts();
        let (charge, body) = self.account.admit(&mut head, body, CALL_BYTES);
        let span = self.server.span(&head);
        let responding = async move {
            let headers = Headers::read(&head.headers);
            if let Some(refusal) = headers.check_protocol(&head.method) {
                let response = Box::pin(self.refuse(&head, &headers, refusal)).await;
                return Ok(response.map(|body| ChargedBody::new(body, charge)));
            }
            let timeout = headers.timeout();
            let deadline = timeout.map(|timeout| arrived + timeout);
            let response = if let Some((operations, route)) = self.server.route(head.uri.path()) {
                let waited = arrived.elapsed();
                let peer = &self.sender(headers.authorization());
                if headers.authorization().is_some() && !self.account.is_authenticated() {
                    Box::pin(self.authenticate(peer)).await;
                }
                let account = &self.account;
                let call = Call { operations, route, peer, account, headers, timeout, waited };
                let outcome = until(deadline, pin!(call.run(body))).await;
                outcome.map(|(id, body)| {
                    // A login has its credential in the body.
                    self.tls.iter().for_each(ConnectInfo::set_authenticated);
                    response::accepted(head.headers, id, body)
                })
            } else {
                until(deadline, self.call_generated(head, body)).await.map_err(Refusal::from)
            };
            let response = response.unwrap_or_else(|refusal| match refusal {
                Refusal::Call(failure) => self.last_failure.response(*failure),
                Refusal::Request(status) => status.into_http(),
            });
            Ok(response.map(|body| ChargedBody::new(body, charge)))
        };
        responding.instrument(span)
    }

    /// Gives the connection its caller's memory, if the sender has a valid credential.
    async fn authenticate(&self, sender: &Peer) {
        if let Some(tls) = &self.tls
            && self.server.admits(sender).await
        {
            tls.set_authenticated();
        }
    }

    /// Refuses a request that is not gRPC. Its client would take the HTTP status 200 for success.
    async fn refuse(
        &self,
        head: &Parts,
        headers: &Headers<'_>,
        (http_status, message): (StatusCode, &str),
    ) -> Response<ResponseBody> {
        let status = Status::internal(message);
        if let Some((operations, route)) = self.server.route(head.uri.path()) {
            let peer = self.sender(headers.authorization());
            let request = RequestAudit::of_peer(FrontEnd::Grpc, peer, route.map(|rpc| rpc.name));
            operations.gate().audit_request(&request, status.code()).await;
        }
        let mut response = status.into_http();
        *response.status_mut() = http_status;
        if http_status == StatusCode::METHOD_NOT_ALLOWED {
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("POST"));
        }
        response
    }

    fn sender(&self, authorization: Option<&[u8]>) -> Arc<Peer> {
        if authorization.is_none() {
            return Arc::clone(&self.peer);
        }
        Arc::new(Peer::clone(&self.peer).with_authorization(authorization, self.tls.as_ref()))
    }

    /// Passes a request to a generated server, which finds the sender in the request's extensions.
    fn call_generated(
        &self,
        mut head: Parts,
        body: RequestBody,
    ) -> BoxFuture<'static, Result<Response<ResponseBody>, Status>> {
        if let Some(tls) = &self.tls {
            head.extensions.insert(tls.clone());
        }
        let body = Reframed::new(body, &self.account, self.server.generated_bytes_max);
        let responding = self.server.generated.clone().oneshot(Request::from_parts(head, body));
        let account = Arc::clone(&self.account);
        Box::pin(async move {
            account.room().await;
            let Ok(response) = responding.await;
            Ok(response.map(ResponseBody::from))
        })
    }
}

/// Cancels `work` at the caller's deadline. The pipeline's own deadline is earlier, so this mainly
/// ends requests whose body does not arrive.
async fn until<T, E: From<Status>>(
    deadline: Option<Instant>,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let Some(deadline) = deadline else { return work.await };
    timeout_at(deadline, work)
        .await
        .map_err(|_| Status::cancelled(TimeoutExpired(()).to_string()))?
}
