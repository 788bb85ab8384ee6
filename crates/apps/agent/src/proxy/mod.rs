//! Forwards the JSON, Alibaba, AWS and Vault APIs to the nodes (ADR 76).
//!
//! | module       | contents                                                    |
//! |--------------|-------------------------------------------------------------|
//! | [`guard`]    | which requests are accepted, and reading their bodies       |
//! | [`classify`] | a request's API, and whether it may be sent more than once  |
//! | [`forward`]  | the attempts of a request, which the Rust client schedules  |
//! | [`timing`]   | how long a request may take                                 |
//! | [`upstream`] | HTTP/2 connections to the nodes, without any credential     |
//! | [`probe`]    | whether any node is ready on its HTTPS port                 |
//! | [`error`]    | the agent's own errors, in each API's format                |

pub(crate) mod classify;
mod config;
mod error;
mod forward;
mod guard;
mod probe;
#[cfg(test)]
mod tests;
mod timing;
mod upstream;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use http::request::Parts;
use http::{Request, Response};
use hyper::body::Incoming;
use parking_lot::Mutex;
use rustls::ServerConfig;
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use twinkeep_client::Client;
use twinkeep_pki::supplied::SuppliedCertificate;

use self::classify::Api;
pub(crate) use self::config::Config;
use self::error::Error;
use self::forward::Forwarder;
use self::guard::Guard;
use self::upstream::Upstream;
use crate::listener::Listener;
use crate::metrics::Exposition;
use crate::module::Module;
use crate::renewal::{check_expiry, left_s};
use crate::socket::UnixSocket;

/// The socket grants no access of its own, so the agent's group may use it.
const SOCKET_MODE: u32 = 0o660;
const WARN_EVERY: Duration = Duration::from_secs(10);
/// The PKCS#11 module sends this header while it cannot read its token file.
const TOKEN_OUTDATED: &str = "x-twinkeep-token-outdated";
const OUTCOMES: [&str; 4] = ["forwarded", "refused", "unavailable", "unknown"];

pub(crate) struct Proxy {
    listeners: Vec<Listener>,
    certificate: Option<Arc<SuppliedCertificate>>,
    connection_permits: Arc<Semaphore>,
    guard: Guard,
    forwarder: Arc<Forwarder>,
    requests: [[AtomicU64; OUTCOMES.len()]; Api::ALL.len()],
    outdated_tokens: AtomicU64,
    last_warning: Mutex<Option<Instant>>,
}

impl Proxy {
    pub(crate) fn new(config: &Config, root: &Path, client: &Client) -> anyhow::Result<Self> {
        let upstream = Upstream::new(config, root, client)?;
        let certificate = certificate(config)?;
        let mut listeners = Vec::new();
        if let Some(address) = config.listen {
            listeners.push(Listener::tcp("proxy.listen", address, None)?);
        }
        if let Some((address, certificate)) = config.tls_listen.zip(certificate.clone()) {
            listeners.push(Listener::tcp("proxy.tls-listen", address, Some(tls(certificate)?))?);
        }
        if let Some(path) = &config.socket {
            listeners.push(Listener::Unix(UnixSocket::bind(path, SOCKET_MODE)?));
        }
        Ok(Self {
            listeners,
            certificate,
            connection_permits: Arc::new(Semaphore::new(config.connections_max.into())),
            guard: Guard::new(&config.hosts),
            forwarder: Arc::new(Forwarder::new(client.clone(), upstream)),
            requests: Default::default(),
            outdated_tokens: AtomicU64::new(0),
            last_warning: Mutex::default(),
        })
    }

    /// Reads the files that [`Self::new`] needs, but does not listen.
    pub(crate) fn check(config: &Config, root: &Path, client: &Client) -> anyhow::Result<()> {
        Upstream::new(config, root, client)?;
        certificate(config)?.map_or(Ok(()), |tls| check_expiry("proxy.tls-certificate", &tls))?;
        config.socket.as_deref().map_or(Ok(()), UnixSocket::check).context("proxy.socket")
    }

    fn certificate_left_s(&self) -> Option<u64> {
        self.certificate.as_ref()?.not_after_unix().map(left_s)
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>, is_tcp: bool) -> Response<Bytes> {
        let (head, body) = request.into_parts();
        let (mut api, has_target) = (Api::of(&head), head.headers.contains_key("x-amz-target"));
        if head.headers.contains_key(TOKEN_OUTDATED) {
            self.outdated_tokens.fetch_add(1, Ordering::Relaxed);
        }
        let result = self.forward(&mut api, head, body, is_tcp).await;
        let outcome = match &result {
            Ok(response) if !response.status().is_server_error() => 0,
            Err(Error::Refused(..)) => 1,
            Ok(_) | Err(Error::Unavailable(_)) => 2,
            Err(Error::OutcomeUnknown(_)) => 3,
        };
        self.requests[api as usize][outcome].fetch_add(1, Ordering::Relaxed);
        if let Err(Error::Unavailable(cause)) = &result {
            let mut last = self.last_warning.lock();
            if last.is_none_or(|last| last.elapsed() > WARN_EVERY) {
                *last = Some(Instant::now());
                tracing::warn!(cause, "requests are failing");
            }
        }
        result.unwrap_or_else(|error| error.into_response(api, has_target))
    }

    async fn forward(
        &self,
        api: &mut Api,
        mut head: Parts,
        body: Incoming,
        is_tcp: bool,
    ) -> Result<Response<Bytes>, Error> {
        let instance = self.guard.admit(&mut head, is_tcp)?;
        let body = self.guard.read(&head, body).await?;
        *api = api.with_body(&head, &body);
        self.forwarder.forward(*api, instance, head, body).await
    }
}

impl Module for Proxy {
    fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let mut serving = Vec::new();
            for listener in &self.listeners {
                let (proxy, is_tcp) = (Arc::clone(&self), matches!(listener, Listener::Tcp(..)));
                let handler = move |request| Arc::clone(&proxy).respond(request, is_tcp).boxed();
                serving.push(listener.serve(&self.connection_permits, Arc::new(handler), &stop));
            }
            tokio::select! {
                _ = join_all(serving) => Ok(()),
                never = self.forwarder.keep_probing() => match never {},
            }
        })
    }

    fn problem(&self) -> Option<String> {
        let expired = "proxy.tls-certificate has expired; replace it and send SIGHUP";
        let expired = (self.certificate_left_s() == Some(0)).then_some(expired);
        let lost = self.listeners.iter().find_map(|listener| match listener {
            Listener::Unix(socket) => socket.problem(),
            Listener::Tcp(..) => None,
        });
        lost.or_else(|| expired.or_else(|| self.forwarder.problem()).map(str::to_owned))
    }

    fn metrics(&self, out: &mut Exposition) {
        out.counter("requests_total", "Requests to the proxy.");
        for (api, counts) in Api::ALL.into_iter().zip(&self.requests) {
            for (outcome, count) in OUTCOMES.into_iter().zip(counts) {
                let labels = [("api", api.name()), ("outcome", outcome)];
                out.sample(&labels, count.load(Ordering::Relaxed));
            }
        }
        out.counter(
            "outdated_token_requests_total",
            "Requests of a PKCS#11 module that cannot read its token file.",
        )
        .sample(&[], self.outdated_tokens.load(Ordering::Relaxed));
        out.gauge("free_connections", "Connections that the proxy can still accept.")
            .sample(&[], self.connection_permits.available_permits());
        if let Some(left_s) = self.certificate_left_s() {
            out.gauge(
                "proxy_certificate_left_seconds",
                "Time until proxy.tls-certificate expires.",
            )
            .sample(&[], left_s);
        }
    }

    fn certificate(&self) -> Option<(&'static str, &SuppliedCertificate)> {
        Some(("proxy.tls-certificate", self.certificate.as_deref()?))
    }
}

fn certificate(config: &Config) -> anyhow::Result<Option<Arc<SuppliedCertificate>>> {
    let files = config.tls_certificate.clone().zip(config.tls_key.clone());
    files
        .map(|(chain, key)| SuppliedCertificate::from_files(chain, key).map(Arc::new))
        .transpose()
        .context("proxy.tls-certificate and proxy.tls-key cannot be used")
}

fn tls(certificate: Arc<SuppliedCertificate>) -> Result<TlsAcceptor, rustls::Error> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(certificate);
    Ok(Arc::new(config).into())
}
