//! Maps a path to its RPC, runs the RPC, and audits each request that ends without a call.
//!
//! A handler is compiled for each RPC of `CryptoService`. All other RPCs share two handlers, which
//! pass messages on as protobuf bytes.

use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use tonic::{Code, Status};
use twinkeep_api::{EncodedRpc, EncodedStreamRpc, Operations, Rpc};
use twinkeep_core::id::RequestId;
use twinkeep_net::budget::{Account, RequestBody};
use twinkeep_pipeline::{Failure, FrontEnd, Peer, RequestAudit, RequestContext};
use twinkeep_proto::v1;
use twinkeep_proto::v1::method::{self, Method};

use crate::headers::Headers;
use crate::request::{EncodedRequest, Messages, decode, single};
use crate::response::{EncodedResponse, ResponseBody};
use crate::status::status;
use crate::stream;

/// What a server stream reads ahead: a thousand audit records, or some chunks of a snapshot.
const READ_AHEAD_BYTES: usize = 1 << 20;

type Outcome = Result<(RequestId, ResponseBody), Refusal>;
type Running<'a> = BoxFuture<'a, Outcome>;

/// Why a request failed.
pub(crate) enum Refusal {
    /// The pipeline has failed its call, and audited that.
    Call(Box<Failure>),
    /// It did not become a call.
    Request(Status),
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Self::Call(Box::new(failure))
    }
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        Self::Request(status)
    }
}

/// One public RPC.
pub(crate) struct Route {
    pub(crate) name: &'static str,
    handler: Handler,
}

enum Handler {
    Typed(for<'a> fn(&'a Call<'a>, RequestBody) -> Running<'a>),
    Unary(EncodedRpc),
    Stream(EncodedStreamRpc),
}

/// Lists the handlers of `CryptoService`.
macro_rules! forward {
    (
        {}
        unary { $(
            $(#[$doc:meta])*
            $call:ident $name:ident $method:ident $request:ident $response:ident
            $audit:ident $retry:ident;
        )* }
        batch { $(
            $(#[$b_doc:meta])*
            $b_call:ident $b_name:ident $b_method:ident $b_request:ident $b_response:ident
            $result:ident $module:ident;
        )* }
        stream {}
    ) => {
        fn crypto_handlers() -> Vec<(Method, Handler)> {
            vec![
                (method::CRYPTO_STREAM, Handler::Typed(crypto_stream)),
                $((method::$method, Handler::Typed(typed::<v1::$request>)),)*
                $((method::$b_method, Handler::Typed(typed::<v1::$b_request>)),)*
            ]
        }
    };
}

twinkeep_proto::crypto_service_rpcs!(forward {});

/// Returns all public RPCs by path.
pub(crate) fn routes() -> HashMap<&'static str, Route> {
    let unary = EncodedRpc::all().map(|rpc| (rpc.method, Handler::Unary(rpc)));
    let streams = EncodedStreamRpc::all().map(|rpc| (rpc.method, Handler::Stream(rpc)));
    // The typed handlers come last, and so replace the encoded ones.
    let all = unary.chain(streams).chain(crypto_handlers());
    all.map(|(method, handler)| (method.path, Route { name: method.name, handler })).collect()
}

/// A request to the public API, without its body.
pub(crate) struct Call<'a> {
    pub(crate) operations: &'a Operations,
    /// `None` if the path is unknown.
    pub(crate) route: Option<&'a Route>,
    pub(crate) peer: &'a Arc<Peer>,
    pub(crate) account: &'a Arc<Account>,
    pub(crate) headers: Headers<'a>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) waited: Duration,
}

impl Call<'_> {
    pub(crate) async fn run(&self, body: RequestBody) -> Outcome {
        let outcome = match self.start(body) {
            Ok(running) => running.await,
            Err(status) => Err(status.into()),
        };
        let Err(Refusal::Request(status)) = outcome else { return outcome };
        Box::pin(self.audit_refusal(status.code())).await;
        Err(status.into())
    }

    fn start(&self, body: RequestBody) -> Result<Running<'_>, Status> {
        let route = self.route.ok_or_else(|| Status::unimplemented(""))?;
        self.headers.check_encoding()?;
        Ok(match &route.handler {
            Handler::Typed(start) => start(self, body),
            Handler::Unary(rpc) => Box::pin(unary(self, rpc, body)),
            Handler::Stream(rpc) => Box::pin(server_stream(self, rpc, body)),
        })
    }

    async fn audit_refusal(&self, code: Code) {
        let name = self.route.map(|route| route.name);
        let request = RequestAudit::of_peer(FrontEnd::Grpc, Arc::clone(self.peer), name);
        self.operations.gate().audit_request(&request, code).await;
    }

    fn context(&self) -> RequestContext {
        RequestContext::new(Arc::clone(self.peer), FrontEnd::Grpc, self.timeout, self.waited)
            .with_may_shed(self.headers.may_shed())
            .with_trace(self.headers.traceparent().map(str::to_owned))
    }
}

fn typed<'a, R: Rpc>(call: &'a Call<'a>, body: RequestBody) -> Running<'a> {
    Box::pin(async move {
        let (request, _read): (R, _) = single(body, call.account, call.timeout).await?;
        let (id, response) = call.operations.call(call.context(), request).await?;
        Ok((id, ResponseBody::unary(&response)))
    })
}

fn crypto_stream<'a>(call: &'a Call<'a>, body: RequestBody) -> Running<'a> {
    Box::pin(async move {
        call.account.room().await;
        let messages = Messages::new(body, call.account);
        let opened = stream::open(call.operations, call.context(), messages).await;
        opened.map(|(id, driver)| (id, ResponseBody::stream(driver))).map_err(Refusal::from)
    })
}

async fn unary(call: &Call<'_>, rpc: &EncodedRpc, body: RequestBody) -> Outcome {
    let (EncodedRequest(request), mut charge) = single(body, call.account, call.timeout).await?;
    let start = |request| rpc.call(call.operations, call.context(), request);
    let running = decode(&mut charge, request, start)?;
    let (id, response) = running.await?;
    Ok((id, ResponseBody::unary(&EncodedResponse(response))))
}

async fn server_stream(call: &Call<'_>, rpc: &EncodedStreamRpc, body: RequestBody) -> Outcome {
    let (EncodedRequest(request), mut charge) = single(body, call.account, call.timeout).await?;
    // Every client watches the topology, and that stream reads nothing ahead.
    if rpc.method != method::WATCH_TOPOLOGY {
        charge.grow(READ_AHEAD_BYTES);
    }
    let open = |request| rpc.open(call.operations, call.context(), request);
    let opening = decode(&mut charge, request, open)?;
    let (id, responses) = opening.await?;
    let responses = responses.map_ok(move |response| {
        let _held_by_the_stream = &charge;
        EncodedResponse(response)
    });
    Ok((id, ResponseBody::stream(responses.map_err(status))))
}
