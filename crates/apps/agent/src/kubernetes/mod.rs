//! Kubernetes' KMS v2 plug-in, on a Unix socket whose mode is its only access control.

mod history;
mod service;

#[allow(unreachable_pub, clippy::all, reason = "generated code")]
mod v2 {
    include!(concat!(env!("OUT_DIR"), "/v2.rs"));
}

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::BoxFuture;
use serde::Deserialize;
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use twinkeep_client::Client;
use twinkeep_core::id::KeyId;

use self::history::History;
use self::service::Service;
use self::v2::key_management_service_server::KeyManagementServiceServer;
use crate::metrics::Exposition;
use crate::module::Module;
use crate::socket::UnixSocket;

const REQUEST_BYTES_MAX: usize = 64 << 10;
const CALLS_PER_CONNECTION_MAX: u32 = 128;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The section `[kubernetes]`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Config {
    pub(crate) socket: PathBuf,
    key: String,
    /// Other keys whose objects stay readable, around a change of `key`.
    #[serde(default)]
    decrypt_keys: Vec<String>,
    pub(crate) state_file: PathBuf,
}

impl Config {
    pub(crate) fn resolve(&mut self, dir: &Path) {
        self.socket = dir.join(&self.socket);
        self.state_file = dir.join(&self.state_file);
    }

    pub(crate) fn check(&self) -> anyhow::Result<()> {
        for (setting, keys) in
            [("key", std::slice::from_ref(&self.key)), ("decrypt-keys", &self.decrypt_keys[..])]
        {
            ensure!(
                keys.iter().all(|key| key.parse::<KeyId>().is_ok()),
                "kubernetes.{setting}: give the key's id (key-…), which `twinkeep key describe` \
                 prints"
            );
        }
        Ok(())
    }
}

pub(crate) struct Plugin {
    socket: UnixSocket,
    service: Arc<Service>,
}

impl Plugin {
    pub(crate) fn new(config: &Config, client: &Client) -> anyhow::Result<Self> {
        // Bound first, so that a second agent stops before it touches the state file.
        let socket = UnixSocket::bind(&config.socket, 0o600).context("kubernetes.socket")?;
        Ok(Self { socket, service: Arc::new(Service::new(config, client)?) })
    }

    /// Checks the paths without writing to them.
    pub(crate) fn check(config: &Config) -> anyhow::Result<()> {
        UnixSocket::check(&config.socket).context("kubernetes.socket")?;
        History::read(&config.state_file).map(drop).context("kubernetes.state-file")
    }

    /// Does not rely on the API server's Status calls, which stop while the API server is down.
    async fn keep_checking(&self) -> Infallible {
        let attempt = || async {
            self.service.round_trip().await.inspect_err(|error| {
                tracing::warn!(error = format!("{error:#}"), "cannot use kubernetes.key");
            })
        };
        self.service.check.repeat(attempt).await
    }

    async fn accept(&self) -> UnixStream {
        loop {
            match self.socket.accept().await {
                Ok(stream) => return stream,
                Err(error) => tracing::warn!(%error, "cannot accept a connection from Kubernetes"),
            }
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
        }
    }
}

impl Module for Plugin {
    fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        let service = KeyManagementServiceServer::from_arc(Arc::clone(&self.service))
            .max_decoding_message_size(REQUEST_BYTES_MAX);
        let connections = futures::stream::unfold(Arc::clone(&self), |plugin| async move {
            Some((Ok::<_, Infallible>(plugin.accept().await), plugin))
        });
        let server = Server::builder()
            .max_concurrent_streams(CALLS_PER_CONNECTION_MAX)
            .http2_max_pending_accept_reset_streams(Some(twinkeep_net::http2::EARLY_RESETS_MAX))
            .add_service(service)
            .serve_with_incoming_shutdown(connections, stop.cancelled_owned());
        Box::pin(async move {
            tokio::select! {
                served = server => Ok(served?),
                never = self.keep_checking() => match never {},
            }
        })
    }

    fn problem(&self) -> Option<String> {
        let problem = "kubernetes.key has not passed its check; see the agent's log";
        self.socket.problem().or_else(|| (!self.service.check.passes()).then(|| problem.to_owned()))
    }

    fn metrics(&self, out: &mut Exposition) {
        out.counter("kubernetes_calls_total", "Calls of the KMS v2 plug-in.");
        out.sample(&[("outcome", "ok")], self.service.successes.load(Relaxed));
        out.sample(&[("outcome", "error")], self.service.failures.load(Relaxed));
    }

    fn reload(&self) {
        self.service.check.reload();
    }
}
