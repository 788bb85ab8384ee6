//! Serves `/metrics`, `/healthz` and `/readyz`.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::header::{CONTENT_TYPE, HOST};
use http::uri::Authority;
use http::{HeaderValue, Request, Response, StatusCode};
use hyper::body::Incoming;
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use twinkeep_client::Client;

use crate::listener::{Listener, is_from_browser, is_loopback};
use crate::metrics::Exposition;
use crate::module::Module;

const CONNECTIONS_MAX: usize = 64;

/// The `[monitoring]` section.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    pub(crate) listen: SocketAddr,
}

pub(crate) struct Monitoring {
    listener: Listener,
    is_on_loopback: bool,
    client: Client,
    modules: Vec<Arc<dyn Module>>,
}

impl Monitoring {
    pub(crate) fn new(
        config: &Config,
        client: &Client,
        modules: Vec<Arc<dyn Module>>,
    ) -> anyhow::Result<Self> {
        let listener = Listener::tcp("monitoring.listen", config.listen, None)?;
        let is_on_loopback = config.listen.ip().is_loopback();
        Ok(Self { listener, is_on_loopback, client: client.clone(), modules })
    }

    fn respond(&self, request: &Request<Incoming>) -> Response<Bytes> {
        let host = request.headers().get(HOST).map(|host| Authority::try_from(host.as_bytes()));
        let is_other_host =
            host.is_some_and(|host| !host.is_ok_and(|host| is_loopback(host.host())));
        let (status, text) = match request.uri().path() {
            _ if is_from_browser(request.headers()) => {
                (StatusCode::FORBIDDEN, "the agent refuses requests from browsers\n".to_owned())
            }
            _ if self.is_on_loopback && is_other_host => (
                StatusCode::MISDIRECTED_REQUEST,
                "use localhost or a loopback address\n".to_owned(),
            ),
            "/healthz" => (StatusCode::OK, "ok\n".to_owned()),
            "/readyz" => {
                let problems: Vec<_> =
                    self.modules.iter().filter_map(|module| module.problem()).collect();
                match problems.is_empty() {
                    true => (StatusCode::OK, "ready\n".to_owned()),
                    false => (StatusCode::SERVICE_UNAVAILABLE, problems.join("\n") + "\n"),
                }
            }
            "/metrics" => {
                let mut out = Exposition::default();
                self.modules.iter().for_each(|module| module.metrics(&mut out));
                (StatusCode::OK, out.text + &self.client.activity().prometheus())
            }
            _ => (StatusCode::NOT_FOUND, "use /metrics, /healthz or /readyz\n".to_owned()),
        };
        let mut response = Response::new(Bytes::from(text));
        *response.status_mut() = status;
        let plain = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
        response.headers_mut().insert(CONTENT_TYPE, plain);
        response
    }
}

impl Module for Monitoring {
    fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        let monitoring = Arc::clone(&self);
        let handler = Arc::new(move |request| ready(monitoring.respond(&request)).boxed());
        Box::pin(async move {
            self.listener.serve(&Arc::new(Semaphore::new(CONNECTIONS_MAX)), handler, &stop).await;
            Ok(())
        })
    }
}
