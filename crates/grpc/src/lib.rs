//! The gRPC front end, which forwards every RPC to [`Operations`].
//!
//! `CryptoService` uses tonic's generated server, which is compiled for each RPC. All other RPCs
//! share one service over encoded messages, in `encoded.rs`.

pub mod arrival;
mod context;
mod encoded;
pub mod health;
mod status;
mod stream;

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};
use tonic_reflection::server::Builder;
use twinkeep_api::Operations;
use twinkeep_pipeline::limits::REQUEST_BYTES_MAX;
use twinkeep_pki::Incoming;
use twinkeep_proto::v1;
use twinkeep_proto::v1::crypto_service_server::{CryptoService, CryptoServiceServer};
use twinkeep_proto::v1::method::ENCRYPT;

use self::context::split;
use self::encoded::EncodedService;
use self::status::respond;

struct Crypto(Arc<Operations>);

/// Implements `CryptoService`.
macro_rules! forward {
    (
        {}
        unary { $($(#[$doc:meta])* $call:ident $name:ident $method:ident $request:ident $response:ident $audit:ident $retry:ident;)* }
        batch { $($(#[$b_doc:meta])* $b_call:ident $b_name:ident $b_method:ident $b_request:ident $b_response:ident $result:ident $module:ident;)* }
        stream {}
    ) => {
        #[tonic::async_trait]
        impl CryptoService for Crypto {
            type CryptoStreamStream = stream::Driver;

            async fn crypto_stream(&self, request: Request<Streaming<v1::CryptoStreamRequest>>) -> Result<Response<stream::Driver>, Status> {
                stream::open(&self.0, request).await
            }

            $(async fn $call(&self, request: Request<v1::$request>) -> Result<Response<v1::$response>, Status> {
                let (context, message) = split(request);
                respond(self.0.call(context, message).await)
            })*

            $(async fn $b_call(&self, request: Request<v1::$b_request>) -> Result<Response<v1::$b_response>, Status> {
                let (context, message) = split(request);
                respond(self.0.call(context, message).await)
            })*
        }
    };
}

twinkeep_proto::crypto_service_rpcs!(forward {});

/// Returns the services as routes for [`serve`]. The server adds health and
/// reflection.
#[must_use]
pub fn routes(operations: &Arc<Operations>) -> Routes {
    let crypto = CryptoServiceServer::new(Crypto(Arc::clone(operations)));
    let mut router =
        Routes::new(crypto.max_decoding_message_size(REQUEST_BYTES_MAX)).into_axum_router();
    for (method, service) in EncodedService::all(operations) {
        if method.service != ENCRYPT.service {
            router = router.route_service(method.path, service);
        }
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
