//! The three calls of KMS v2.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use anyhow::Context as _;
use bytes::Bytes;
use tokio::sync::Mutex;
use tonic::{Code, Request, Response, Status};
use twinkeep_client::{Client, Error, v1};
use twinkeep_envelope::ciphertext::Header;

use super::history::{History, is_id_of};
use super::v2::key_management_service_server::KeyManagementService;
use super::{Config, v2};
use crate::check::Check;

/// Kubernetes sends 32 bytes, and stores ciphertexts of at most 1,024.
const PLAINTEXT_BYTES_MAX: usize = 512;

pub(super) struct Service {
    /// Ignores the client's state index, so that any node with the key's version can serve.
    client: Client,
    key: String,
    decrypt_keys: Vec<String>,
    state_file: PathBuf,
    state: Arc<Mutex<State>>,
    pub(super) check: Check,
    pub(super) successes: AtomicU64,
    pub(super) failures: AtomicU64,
}

struct State {
    history: History,
    is_saved: bool,
}

impl State {
    /// A full disk must not stop Kubernetes, so a failure is left for the next call to retry.
    async fn save(&mut self, path: &Path) {
        let saved = self.history.save(path).await;
        self.is_saved = saved.is_ok();
        if let Err(error) = saved {
            tracing::warn!(error = format!("{error:#}"), "cannot save kubernetes.state-file");
        }
    }
}

impl Service {
    pub(super) fn new(config: &Config, client: &Client) -> anyhow::Result<Self> {
        let history = History::load(&config.state_file).context("kubernetes.state-file")?;
        Ok(Self {
            client: client.any_state(),
            key: config.key.clone(),
            decrypt_keys: config.decrypt_keys.clone(),
            state_file: config.state_file.clone(),
            state: Arc::new(Mutex::new(State { history, is_saved: true })),
            check: Check::default(),
            successes: AtomicU64::new(0),
            failures: AtomicU64::new(0),
        })
    }

    /// Shows the key's state and both permissions, and needs no other permission.
    pub(super) async fn round_trip(&self) -> anyhow::Result<v2::StatusResponse> {
        let v2::EncryptResponse { ciphertext, key_id } = self.wrap("status".into()).await?;
        self.unwrap(v2::DecryptRequest { ciphertext, key_id: key_id.clone() }).await?;
        Ok(v2::StatusResponse { version: "v2".to_owned(), healthz: "ok".to_owned(), key_id })
    }

    async fn wrap(&self, plaintext: Bytes) -> anyhow::Result<v2::EncryptResponse> {
        if plaintext.len() > PLAINTEXT_BYTES_MAX {
            return Err(Error::Invalid(
                format!("plaintext: send at most {PLAINTEXT_BYTES_MAX} bytes").into(),
            )
            .into());
        }
        let request = v1::EncryptRequest {
            key_id: self.key.clone(),
            plaintext,
            encryption_context: encryption_context(),
            ..Default::default()
        };
        let mut response = self.client.encrypt(request.clone()).await?;
        let (expected, min_state_index) = {
            let history = &self.state.lock().await.history;
            (history.expected_version(&self.key), history.state_index)
        };
        if version_of(&response.ciphertext).is_some_and(|(_, version)| version < expected) {
            // The node may lag, and the index finds one that does not. Otherwise the older version
            // must do: an API server that starts decrypts nothing until Encrypt succeeds.
            let request = v1::EncryptRequest { min_state_index, ..request };
            response = self.client.encrypt(request).await.unwrap_or(response);
        }
        self.report(response).await
    }

    /// Adds the `key_id`, and stores a new one before Kubernetes can see it.
    async fn report(&self, response: v1::EncryptResponse) -> anyhow::Result<v2::EncryptResponse> {
        let v1::EncryptResponse { ciphertext, state_index, .. } = response;
        let (key, version) =
            version_of(&ciphertext).context("kubernetes.key: use a key of spec AES_256")?;
        let mut state = Arc::clone(&self.state).lock_owned().await;
        if version < state.history.expected_version(&key) {
            tracing::warn!(
                key,
                version,
                "using an older key version; after a restore, rewrite all Secrets before an API \
                 server restarts"
            );
        }
        let is_new = state.history.advance(&key, version, state_index);
        let key_id = state.history.key_id();
        if is_new {
            tracing::info!(key_id, "reporting a new key_id to Kubernetes");
        }
        if is_new || !state.is_saved {
            // The task keeps the lock until the file is written, even if the caller gives up.
            let path = self.state_file.clone();
            tokio::spawn(async move { state.save(&path).await }).await?;
        }
        Ok(v2::EncryptResponse { ciphertext, key_id })
    }

    /// Accepts only the configured keys: the agent's caller may also use another cluster's key.
    async fn unwrap(&self, request: v2::DecryptRequest) -> anyhow::Result<v2::DecryptResponse> {
        let v2::DecryptRequest { ciphertext, key_id } = request;
        let Some((key, _)) =
            version_of(&ciphertext).filter(|(key, version)| is_id_of(&key_id, key, *version))
        else {
            let problem = "key_id: send the key_id and ciphertext of one Encrypt response";
            return Err(Error::Invalid(problem.into()).into());
        };
        if key != self.key && !self.decrypt_keys.contains(&key) {
            let problem = format!(
                "{key} is not the agent's kubernetes.key; if this Kubernetes cluster uses it, add \
                 it to kubernetes.decrypt-keys"
            );
            return Err(Error::Denied(problem.into()).into());
        }
        let encryption_context = encryption_context();
        let request = v1::DecryptRequest { ciphertext, encryption_context, ..Default::default() };
        Ok(v2::DecryptResponse { plaintext: self.client.decrypt(request).await?.plaintext })
    }

    fn respond<T>(&self, call: &str, result: anyhow::Result<T>) -> Result<Response<T>, Status> {
        let counter = if result.is_ok() { &self.successes } else { &self.failures };
        counter.fetch_add(1, Relaxed);
        result.map(Response::new).map_err(|error| {
            let code = match error.downcast_ref::<Error>() {
                Some(Error::Invalid(_)) => Code::InvalidArgument,
                Some(Error::Denied(_)) => Code::PermissionDenied,
                Some(error) if error.is_retryable() => Code::Unavailable,
                _ => Code::FailedPrecondition,
            };
            if code != Code::InvalidArgument {
                self.check.call_failed();
            }
            let error = format!("{error:#}");
            tracing::warn!(call, error, "a call from Kubernetes failed");
            Status::new(code, error)
        })
    }
}

#[tonic::async_trait]
impl KeyManagementService for Service {
    async fn status(
        &self,
        _: Request<v2::StatusRequest>,
    ) -> Result<Response<v2::StatusResponse>, Status> {
        let result = self.round_trip().await;
        self.check.record(&result);
        self.respond("Status", result)
    }

    async fn encrypt(
        &self,
        request: Request<v2::EncryptRequest>,
    ) -> Result<Response<v2::EncryptResponse>, Status> {
        self.respond("Encrypt", self.wrap(request.into_inner().plaintext).await)
    }

    async fn decrypt(
        &self,
        request: Request<v2::DecryptRequest>,
    ) -> Result<Response<v2::DecryptResponse>, Status> {
        self.respond("Decrypt", self.unwrap(request.into_inner()).await)
    }
}

/// Keeps the socket from decrypting other applications' data. Stored objects depend on this pair.
fn encryption_context() -> Vec<v1::ContextPair> {
    vec![v1::ContextPair { key: "purpose".to_owned(), value: "kubernetes-kms-v2".to_owned() }]
}

/// Returns the key and version from a ciphertext's header, which decryption authenticates.
fn version_of(ciphertext: &[u8]) -> Option<(String, u32)> {
    let header = Header::parse(ciphertext).ok()?;
    let version = header.version().ok()?.get();
    Some((header.key().to_string(), version))
}
