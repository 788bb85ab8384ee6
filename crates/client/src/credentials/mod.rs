//! Keeps the caller's credential valid: reloads its files, renews its certificate, or signs in.
//!
//! A failure never replaces a working credential. It is logged, counted and shown by
//! [`Client::activity`] until the next success.

mod login;
mod renewal;
mod session;
mod sign_in;
mod token;

use std::error::Error;
use std::iter::successors;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tonic::codegen::http::HeaderValue;
use twinkeep_pki::Credential;
use twinkeep_pki::credential::CredentialError;
use zeroize::Zeroizing;

pub use self::login::Login;
pub use self::renewal::preferred_certificate;
pub(crate) use self::renewal::{Renewal, choose_certificate};
pub(crate) use self::session::{Session, Source};
pub(crate) use self::sign_in::TokenCommand;
pub use self::sign_in::{SIGN_IN_EXTENSION, is_sign_in};
pub(crate) use self::token::{Token, TokenSource};
use crate::builder::now_unix;
use crate::client::{Client, Shared};
use crate::metrics::Counter;

/// How often a token file or a certificate is read again.
const RELOAD_EVERY: Duration = Duration::from_secs(2);

/// The caller's credential, and the failures to keep it valid.
#[derive(Default)]
pub(crate) struct Credentials {
    /// Names the client in logs.
    pub(crate) label: Option<String>,
    pub(crate) certificate: Option<Arc<Credential>>,
    pub(crate) token: Arc<Token>,
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) session: Option<Arc<Session>>,
    pub(crate) reloads: Failures,
    pub(crate) renewals: Failures,
    pub(crate) logins: Failures,
}

impl Credentials {
    pub(crate) fn problem(&self) -> Option<String> {
        [&self.reloads, &self.renewals, &self.logins].iter().find_map(|one| one.last.lock().clone())
    }
}

/// The failures of one background job.
#[derive(Default)]
pub(crate) struct Failures {
    pub(crate) count: Counter,
    /// The problem of the last attempt, if it failed.
    last: Mutex<Option<String>>,
}

impl Failures {
    /// Records a failure, and returns whether it differs from the last one.
    fn add(&self, problem: &str) -> bool {
        self.count.add();
        self.last.lock().replace(problem.to_owned()).as_deref() != Some(problem)
    }

    /// Records a success, and returns whether the last attempt had failed.
    fn clear(&self) -> bool {
        self.last.lock().take().is_some()
    }
}

impl Client {
    /// Reloads the files given to [`Builder::identity_files`](crate::Builder::identity_files) now.
    /// Later calls use new connections with the new certificate; calls in flight finish on the old
    /// connections.
    ///
    /// # Errors
    /// [`CredentialError`] if the files cannot be used. The old certificate then stays in use.
    pub fn reload_identity(&self) -> Result<(), CredentialError> {
        if !self.shared.reload_certificate()? {
            self.shared.pool.redial();
        }
        Ok(())
    }

    /// Reads the credential's files now, and retries a failed login without its backoff. Call this
    /// on SIGHUP. Failures are logged, and shown by [`Self::activity`].
    pub fn reload_credential(&self) {
        let Credentials { session, logins, .. } = &self.shared.credentials;
        self.shared.reload();
        if let Some(session) = session.as_ref().filter(|_| logins.last.lock().is_some()) {
            session.hurry();
        }
    }

    /// Waits until the client's [login](crate::Builder::login) has a valid token other than
    /// `known`, and returns that token, for example to share it with another program. Without a
    /// login, this never returns.
    pub async fn next_login_token(&self, known: &str) -> Zeroizing<String> {
        match &self.shared.credentials.session {
            Some(session) => session.next_token(known).await,
            None => std::future::pending().await,
        }
    }
}

impl Shared {
    /// Reads the token file or the certificate again. A lasting failure is logged once.
    pub(crate) fn reload(&self) {
        let Credentials { label, reloads, token_file, .. } = &self.credentials;
        let result = match token_file {
            Some(path) => match TokenSource::File(path.clone()).read() {
                Ok(header) => {
                    self.use_token(header);
                    Ok(())
                }
                Err(error) => Err(with_causes(&error)),
            },
            None => match self.reload_certificate() {
                Ok(_) | Err(CredentialError::NoFiles) => Ok(()),
                // Its text has the current time, and would differ at each attempt.
                Err(CredentialError::Validity { .. }) => {
                    Err("the certificate file has expired or is not valid yet".to_owned())
                }
                Err(error) => Err(with_causes(&error)),
            },
        };
        let client = label.as_deref();
        match result {
            Ok(()) if reloads.clear() => tracing::info!(client, "the credential is readable again"),
            Err(error) if reloads.add(&error) => {
                tracing::warn!(client, error, "cannot load the credential; keeping any earlier one")
            }
            _ => {}
        }
    }

    /// Returns whether the files held a new certificate, which later calls then use.
    fn reload_certificate(&self) -> Result<bool, CredentialError> {
        let Credentials { label, certificate, renewals, .. } = &self.credentials;
        let certificate = certificate.as_ref().ok_or(CredentialError::NoFiles)?;
        let old = certificate.facts();
        let new = certificate.reload(now_unix())?;
        if new != old {
            self.pool.redial();
            renewals.clear();
            let (client, expires_unix) = (label.as_deref(), new.not_after_unix);
            tracing::info!(client, expires_unix, "loaded a new certificate");
        }
        Ok(new != old)
    }

    /// Returns whether the token is a new one.
    fn use_token(&self, header: HeaderValue) -> bool {
        let is_new = self.credentials.token.replace(header);
        if is_new {
            // A stream keeps the token that it was opened with.
            self.pool.renew_streams();
        }
        is_new
    }
}

/// Reloads the credential's files, and renews the certificate, until the client is dropped.
pub(crate) async fn follow_files(shared: Weak<Shared>, mut renewal: Option<Renewal>) {
    loop {
        tokio::time::sleep(RELOAD_EVERY).await;
        let Some(shared) = shared.upgrade() else { return };
        shared.reload();
        if let Some(renewal) = &mut renewal {
            Box::pin(renewal.renew_if_due(&Client::new(shared).any_state())).await;
        }
    }
}

fn with_causes(error: &(dyn Error + 'static)) -> String {
    let causes = successors(Some(error), |&cause| cause.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
