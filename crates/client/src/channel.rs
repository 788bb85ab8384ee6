//! A connection to one node, and the bearer token that its requests carry.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::RwLock;
use tokio::task::AbortHandle;
use tonic::body::Body;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderValue, Request};
use tonic::transport;
use tower::Service;
use twinkeep_core::credential::BEARER_BYTES_MAX;
use twinkeep_files::input;
use zeroize::Zeroizing;

use crate::builder::BuildError;
use crate::client::Shared;

/// How often a token file is read again.
const RELOAD_EVERY: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(crate) struct Channel {
    inner: transport::Channel,
    token: Option<Arc<Token>>,
}

impl Channel {
    pub(crate) const fn new(inner: transport::Channel, token: Option<Arc<Token>>) -> Self {
        Self { inner, token }
    }
}

impl Service<Request<Body>> for Channel {
    type Response = <transport::Channel as Service<Request<Body>>>::Response;
    type Error = transport::Error;
    type Future = <transport::Channel as Service<Request<Body>>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(token) = &self.token {
            request.headers_mut().insert(AUTHORIZATION, token.0.read().clone());
        }
        self.inner.call(request)
    }
}

/// Where a token comes from.
pub(crate) enum TokenSource {
    Text(Zeroizing<String>),
    File(PathBuf),
}

/// The value of the `authorization` header.
#[derive(Debug)]
pub(crate) struct Token(RwLock<HeaderValue>);

impl TokenSource {
    pub(crate) fn read(&self) -> Result<Token, BuildError> {
        let text = match self {
            Self::Text(text) => text.clone(),
            Self::File(path) => input::secret(path).map_err(|source| {
                let is_token = path
                    .to_str()
                    .is_some_and(|text| text.starts_with("tkt_") || text.starts_with("eyJ"));
                BuildError::Read {
                    path: if is_token {
                        "the token file (give its path, not the token)".into()
                    } else {
                        path.clone()
                    },
                    source,
                }
            })?,
        };
        let text = input::without_bom(&text).trim();
        let is_token = (1..=BEARER_BYTES_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_graphic());
        let header = HeaderValue::from_str(&Zeroizing::new(format!("Bearer {text}")))
            .ok()
            .filter(|_| is_token);
        let mut header = header.ok_or_else(|| BuildError::Read {
            path: if let Self::File(path) = self { path.clone() } else { "the token".into() },
            source: io::Error::new(
                io::ErrorKind::InvalidData,
                "expected one token of at most 16 KiB, and nothing else",
            ),
        })?;
        header.set_sensitive(true);
        Ok(Token(RwLock::new(header)))
    }

    /// Reloads a token file periodically, because Kubernetes replaces it before the token expires.
    pub(crate) fn follow(self, token: Arc<Token>, shared: Weak<Shared>) -> Option<AbortHandle> {
        let Self::File(_) = self else { return None };
        let following = async move {
            loop {
                tokio::time::sleep(RELOAD_EVERY).await;
                let Some(shared) = shared.upgrade() else { return };
                // If the file is only partly written, keep the old token.
                let Ok(new) = self.read().map(|new| new.0.into_inner()) else { continue };
                if std::mem::replace(&mut *token.0.write(), new.clone()) != new {
                    // A stream keeps the token that it was opened with.
                    shared.pool.redial();
                }
            }
        };
        Some(tokio::spawn(following).abort_handle())
    }
}
