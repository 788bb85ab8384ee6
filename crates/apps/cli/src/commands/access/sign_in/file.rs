//! The file of a person's sign-in: the provider, and the tokens from it.
//!
//! It is replaced atomically, so readers need no lock. Every writer holds the lock from reading the
//! refresh token to storing the next one, because a provider that sees a replaced refresh token
//! again may end the whole sign-in.

use std::fs::{File, OpenOptions, TryLockError};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use serde::{Deserialize, Serialize};
use twinkeep_client::Error;
use twinkeep_files::input;
use twinkeep_oidc::{Provider, Registration, Tokens};
use zeroize::Zeroizing;

use crate::ui::exit::Advice;
use crate::ui::output::{replace, shown};
use crate::ui::parse::now_ms;

/// Above the time that another command can wait for the provider.
const LOCK_WAIT: Duration = Duration::from_secs(30);
const LOCK_PAUSE: Duration = Duration::from_millis(20);

#[derive(Deserialize, Serialize)]
pub(super) struct SignIn {
    pub(super) issuer: String,
    pub(super) client_id: String,
    pub(super) scopes: Vec<String>,
    pub(super) public_secret: String,
    /// The provider's CAs; empty for the system's.
    pub(super) ca_pem: String,
    /// `None` after `twinkeep logout`.
    pub(super) session: Option<Session>,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Session {
    pub(super) id_token: String,
    pub(super) expires_unix: u64,
    /// When to try to get the next ID token.
    refresh_unix: u64,
    pub(super) refresh_token: Option<String>,
}

impl Session {
    pub(super) fn new(tokens: &Tokens) -> Self {
        Self {
            id_token: tokens.id_token.as_str().to_owned(),
            expires_unix: tokens.expires_unix,
            refresh_unix: now().midpoint(tokens.expires_unix),
            refresh_token: tokens.refresh_token.as_ref().map(|token| token.as_str().to_owned()),
        }
    }

    pub(super) fn seconds_left(&self) -> u64 {
        self.expires_unix.saturating_sub(now())
    }

    fn is_due(&self) -> bool {
        self.refresh_token.is_some() && self.refresh_unix <= now()
    }
}

impl SignIn {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let text = input::text(path).with_context(|| format!("cannot read {}", shown(path)))?;
        // The cause could quote a token.
        serde_json::from_str(&Zeroizing::new(text)).ok().with_context(|| {
            format!("{} is damaged; sign in again with `twinkeep login`", shown(path))
        })
    }

    /// Writes several lines, which no older client would send to a node as a token.
    pub(super) fn write(&self, lock: &Lock) -> anyhow::Result<()> {
        replace(&lock.path, &Zeroizing::new(serde_json::to_vec_pretty(self)?), 0o600)
    }

    pub(super) fn provider(&self) -> anyhow::Result<Provider> {
        let secret = Some(self.public_secret.clone()).filter(|secret| !secret.is_empty());
        let registration = Registration {
            issuer: self.issuer.clone(),
            client_id: self.client_id.clone(),
            client_secret: secret.map(Zeroizing::new),
            scopes: self.scopes.clone(),
        };
        Provider::new(registration, &self.ca_pem).context("--oidc-ca")
    }

    /// Returns a valid session. It refreshes an ID token that is past half of its lifetime.
    pub(super) async fn current(path: &Path) -> anyhow::Result<Session> {
        let (mut this, mut refreshed) = (Self::read(path)?, Ok(()));
        if this.session.as_ref().is_some_and(Session::is_due) {
            let lock = Lock::take(path).await?;
            this = Self::read(path)?;
            refreshed = this.refresh_if_due(&lock).await;
        }
        let problem = match (this.session, refreshed) {
            (Some(session), refreshed) if session.seconds_left() > 0 => {
                if let Err(error) = refreshed {
                    eprintln!("twinkeep: warning: {error:#}");
                }
                return Ok(session);
            }
            (_, Err(error)) => return Err(error),
            (Some(_), _) => "your sign-in has expired, or this machine's clock is wrong",
            (None, _) => "you have signed out",
        };
        bail!(Error::Unauthenticated(format!("{problem}; run `twinkeep login`").into()))
    }

    async fn refresh_if_due(&mut self, lock: &Lock) -> anyhow::Result<()> {
        let Some(session) = self.session.as_mut().filter(|one| one.is_due()) else { return Ok(()) };
        let mut token = session.refresh_token.clone().unwrap_or_default();
        // While the token is valid, other commands need not wait for a provider that is down. This
        // also shows that the next refresh token can be stored.
        session.refresh_unix = now().midpoint(session.expires_unix);
        self.write(lock)?;
        let tokens = self.provider()?.refresh(&mut token).await;
        self.store(token, tokens, lock)
    }

    /// Stores the result of a refresh. Even a failed one may have replaced the refresh token.
    fn store(
        &mut self,
        refresh_token: String,
        tokens: Result<Tokens, twinkeep_oidc::Error>,
        lock: &Lock,
    ) -> anyhow::Result<()> {
        if let Some(session) = &mut self.session {
            if let Ok(tokens) = &tokens {
                *session = Session::new(tokens);
            }
            session.refresh_token = Some(refresh_token);
        }
        self.write(lock)?;
        tokens.map(drop).map_err(failure("cannot renew your sign-in"))
    }
}

/// The right to change the file of a sign-in.
pub(super) struct Lock {
    path: PathBuf,
    _file: File,
}

impl Lock {
    pub(super) async fn take(path: &Path) -> anyhow::Result<Self> {
        let (name, started) = (path.with_added_extension("lock"), Instant::now());
        let problem = || format!("cannot lock {}", shown(&name));
        let file = OpenOptions::new().append(true).create(true).mode(0o600).open(&name);
        let file = file.with_context(problem)?;
        while let Err(error) = file.try_lock() {
            if !matches!(error, TryLockError::WouldBlock) || started.elapsed() > LOCK_WAIT {
                return Err(error).with_context(problem);
            }
            tokio::time::sleep(LOCK_PAUSE).await;
        }
        Ok(Self { path: path.to_owned(), _file: file })
    }
}

/// Gives a provider's error its exit code, which tells the client libraries whether to wait.
pub(super) fn failure(what: &'static str) -> impl Fn(twinkeep_oidc::Error) -> anyhow::Error {
    move |error| {
        let message = error.to_string().trim_end().into();
        let (error, hint) = match error {
            twinkeep_oidc::Error::Failed(_) => (
                Error::Unavailable {
                    message,
                    attempts: 1,
                    outcome: twinkeep_client::Outcome::NotDone,
                },
                "check that this machine reaches the identity provider; if that has a private CA, \
                 pass it with `twinkeep login --oidc-ca FILE`",
            ),
            _ => (
                Error::Unauthenticated(message),
                "run `twinkeep login`; if that fails, an admin can compare the provider's settings \
                 with docs/guides/single-sign-on.md",
            ),
        };
        anyhow::Error::from(error).context(Advice { what, hint })
    }
}

fn now() -> u64 {
    now_ms() / 1000
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// Stores a sign-in at a provider that cannot be used, with a token that is due for a refresh.
    async fn stored(path: &Path, expires_unix: u64) {
        let (id_token, refresh_token) = ("id".to_owned(), Some("hunter2".to_owned()));
        let sign_in = SignIn {
            issuer: "no URL".to_owned(),
            client_id: "kms".to_owned(),
            scopes: Vec::new(),
            public_secret: String::new(),
            ca_pem: String::new(),
            session: Some(Session { id_token, expires_unix, refresh_unix: 0, refresh_token }),
        };
        sign_in.write(&Lock::take(path).await.unwrap()).unwrap();
    }

    #[tokio::test]
    async fn valid_token_is_used_while_the_provider_fails() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.sign-in");
        stored(&path, now() + 600).await;
        assert_eq!(SignIn::current(&path).await.unwrap().id_token, "id");
        assert!(!SignIn::read(&path).unwrap().session.unwrap().is_due());
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);

        stored(&path, now()).await;
        let error = SignIn::current(&path).await.err().unwrap();
        assert!(error.downcast_ref::<Error>().unwrap().is_retryable(), "{error:#}");
        assert!(SignIn::read(&path).unwrap().session.unwrap().is_due());
    }

    #[test]
    fn damaged_file_is_not_quoted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, r#"{"session": "hunter2"}"#).unwrap();
        let error = format!("{:#}", SignIn::read(file.path()).err().unwrap());
        assert!(error.contains("is damaged") && !error.contains("hunter2"), "{error}");
    }

    #[tokio::test]
    async fn new_refresh_token_is_stored_without_a_usable_id_token() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.sign-in");
        stored(&path, now()).await;
        let lock = Lock::take(&path).await.unwrap();
        let tokens = Err(twinkeep_oidc::Error::WrongClaim("aud"));
        assert!(SignIn::read(&path).unwrap().store("next".to_owned(), tokens, &lock).is_err());
        let session = SignIn::read(&path).unwrap().session.unwrap();
        assert_eq!(session.refresh_token.as_deref(), Some("next"));
    }
}
