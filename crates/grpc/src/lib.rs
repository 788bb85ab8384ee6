//! The gRPC front end, which forwards every RPC to [`Operations`].
//!
//! The server code is compiled for each RPC of `CryptoService`, in `service.rs`. All other RPCs
//! share one service over encoded messages, in `encoded.rs`.

pub mod arrival;
mod context;
mod encoded;
pub mod health;
mod service;
mod status;
mod stream;

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic_reflection::server::Builder;
use twinkeep_api::{EncodedRpc, EncodedStreamRpc, Operations};
use twinkeep_pki::Incoming;
use twinkeep_proto::v1;
use twinkeep_proto::v1::method::{self, Method};

use self::service::{Handler, PathService};

/// Lists the handlers of `CryptoService`.
macro_rules! forward {
    (
        {}
        unary { $($(#[$doc:meta])* $call:ident $name:ident $method:ident $request:ident $response:ident $audit:ident $retry:ident;)* }
        batch { $($(#[$b_doc:meta])* $b_call:ident $b_name:ident $b_method:ident $b_request:ident $b_response:ident $result:ident $module:ident;)* }
        stream {}
    ) => {
        fn crypto_handlers() -> Vec<(Method, Handler)> {
            vec![
                (method::CRYPTO_STREAM, Handler::CRYPTO_STREAM),
                $((method::$method, Handler::typed::<v1::$request>()),)*
                $((method::$b_method, Handler::typed::<v1::$b_request>()),)*
            ]
        }
    };
}

twinkeep_proto::crypto_service_rpcs!(forward {});

/// Returns the services as routes for [`serve`]. The server adds health and
/// reflection.
#[must_use]
pub fn routes(operations: &Arc<Operations>) -> Routes {
    let service = |name, handler| PathService { operations: Arc::clone(operations), name, handler };
    let unary = EncodedRpc::all().map(|rpc| (rpc.method, Handler::Unary(rpc)));
    let streams = EncodedStreamRpc::all().map(|rpc| (rpc.method, Handler::Stream(rpc)));
    let encoded = unary.chain(streams).filter(|(one, _)| one.service != method::ENCRYPT.service);
    let mut router =
        Routes::default().into_axum_router().fallback_service(service(None, Handler::Unknown));
    for (method, handler) in encoded.chain(crypto_handlers()) {
        router = router.route_service(method.path, service(Some(method.name), handler));
    }
    router.into()
}

/// Adds gRPC reflection (v1 and v1alpha, as older clients ask) for the public services and health.
/// Peer services are not in it.
#[must_use]
pub fn reflection(routes: Routes) -> Routes {
    let builder = || {
        Builder::configure()
            .register_encoded_file_descriptor_set(twinkeep_proto::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let v1 = builder().build_v1().expect("our own descriptors decode");
    let v1alpha = builder().build_v1alpha().expect("our own descriptors decode");
    routes.add_service(v1).add_service(v1alpha)
}

/// Serves TLS connections. With `stop`, it finishes the calls in progress once that is cancelled.
///
/// The client port and the peer port both use this, and it is neither generic nor `async`, so that
/// the HTTP/2 server is compiled once, in this crate.
pub fn serve(
    settings: Server,
    routes: Routes,
    incoming: Incoming,
    stop: Option<CancellationToken>,
) -> BoxFuture<'static, Result<(), tonic::transport::Error>> {
    let server = settings.layer(arrival::Arrivals).add_routes(routes);
    match stop {
        Some(stop) => {
            Box::pin(server.serve_with_incoming_shutdown(incoming, stop.cancelled_owned()))
        }
        None => Box::pin(server.serve_with_incoming(incoming)),
    }
}
