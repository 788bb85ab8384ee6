//! Keeps a client signed in, by the rules of `docs/adr/0109-clients-keep-themselves-signed-in.md`.
//!
//! One task makes all logins and renewals. Calls only wait for a token, or report that a node
//! refused it. Times are monotonic, so the host's clock need not agree with the cluster's.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tonic::codegen::http::HeaderValue;
use twinkeep_proto::v1;
use zeroize::Zeroizing;

use super::{Credentials, Login, TokenCommand, token};
use crate::builder::now_unix;
use crate::client::{Client, Shared};
use crate::error::{Error, Outcome};
use crate::jitter::{between, jitter};
use crate::safety::Safety;

/// The deadline of a login or renewal.
const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_UNAVAILABLE_MAX: Duration = Duration::from_secs(2);
const PAUSE_REFUSED_MAX: Duration = Duration::from_secs(30);
/// A restore ends the tokens of all clients at once.
const SPREAD: Duration = Duration::from_millis(250);
/// How often the task looks for a jump of the wall clock, and the smallest jump that counts.
const CLOCK_CHECK: Duration = Duration::from_secs(2);

/// Where a session gets its tokens.
pub(crate) enum Source {
    Login(Login),
    Command(TokenCommand),
}

pub(crate) struct Session {
    source: Source,
    state: watch::Sender<State>,
}

struct State {
    token: Option<Issued>,
    /// Why the last attempt failed.
    error: Option<Error>,
    /// When the next attempt starts; `None` until the first call.
    due: Option<Instant>,
    /// A refused token starts no attempt before this time.
    not_before: Instant,
    backoff: Duration,
}

#[derive(Clone)]
struct Issued {
    text: Arc<Zeroizing<String>>,
    header: HeaderValue,
    /// Calls that started earlier may have sent another token.
    in_use_since: Instant,
    expires: Instant,
    expires_unix_ms: u64,
}

impl State {
    fn valid_token(&self) -> Option<&Issued> {
        self.token.as_ref().filter(|token| Instant::now() < token.expires)
    }

    /// Schedules the next attempt after a failed one, and returns the pause.
    fn back_off(&mut self, error: Error) -> Duration {
        let (now, mut pause) = (Instant::now(), self.backoff);
        self.backoff = (pause * 2).min(PAUSE_REFUSED_MAX);
        if is_temporary(&error) {
            pause = pause.min(PAUSE_UNAVAILABLE_MAX);
        }
        if let Some(token) = self.valid_token() {
            // A secret id that is used up leaves only renewals, so try again before the expiry.
            pause = pause.min(((token.expires - now) / 2).max(PAUSE_MIN));
        }
        pause = jitter(pause).max(error.retry_after().unwrap_or_default().min(PAUSE_REFUSED_MAX));
        (self.error, self.due, self.not_before) = (Some(error), Some(now + pause), now + pause);
        pause
    }
}

impl Session {
    pub(crate) fn new(source: Source) -> Self {
        let not_before = Instant::now();
        let state = State { token: None, error: None, due: None, not_before, backoff: PAUSE_MIN };
        Self { source, state: watch::Sender::new(state) }
    }

    pub(crate) fn has_token(&self) -> bool {
        self.state.borrow().valid_token().is_some()
    }

    /// Waits for a valid token. Fails at once if the cluster has refused the last login.
    pub(crate) async fn until_signed_in(
        &self,
        started: Instant,
        limit: Duration,
    ) -> Result<(), Error> {
        if self.has_token() {
            return Ok(());
        }
        let mut changes = self.start();
        let is_decided = |state: &State| {
            state.valid_token().is_some() || state.error.as_ref().is_some_and(|e| !is_temporary(e))
        };
        drop(timeout_at(started + limit, changes.wait_for(is_decided)).await);
        let cause = |error: &Error| error.reworded(format!("cannot sign in: {error}"));
        let state = changes.borrow();
        let message = match &state.error {
            _ if state.valid_token().is_some() => return Ok(()),
            Some(error @ Error::CertificateRefused { .. }) => return Err(error.clone()),
            // Whatever its code was: `NotFound`, for example, would seem to concern the call.
            Some(error) if !is_temporary(error) => {
                return Err(Error::Unauthenticated(cause(error)));
            }
            Some(error) => cause(error),
            None => "cannot sign in: no node has responded yet".into(),
        };
        Err(Error::DeadlineExceeded { limit, message, outcome: Outcome::NotDone })
    }

    pub(super) async fn next_token(&self, known: &str) -> Zeroizing<String> {
        let mut changes = self.start();
        loop {
            let text = changes.borrow_and_update().valid_token().map(|one| Arc::clone(&one.text));
            if let Some(text) = text.filter(|text| text.as_str() != known) {
                return Zeroizing::clone(&text);
            }
            changes.changed().await.expect("the session holds the sender");
        }
    }

    /// Discards the token of a refused call that was sent at this time, unless it was replaced.
    pub(crate) fn reject(&self, sent: Instant) {
        self.state.send_if_modified(|state| {
            let is_current = state.token.take_if(|token| token.in_use_since <= sent).is_some();
            if is_current {
                state.due = Some(soon().max(state.not_before));
            }
            is_current
        });
    }

    /// Starts the next attempt now, because the token or the login's files may have changed.
    pub(crate) fn hurry(&self) {
        self.state.send_modify(|state| state.due = state.due.map(|due| due.min(soon())));
    }

    /// Starts the first login if necessary, and subscribes to its results.
    fn start(&self) -> watch::Receiver<State> {
        self.state.send_if_modified(|state| {
            let is_first = state.due.is_none();
            state.due.get_or_insert_with(Instant::now);
            is_first
        });
        self.state.subscribe()
    }

    /// Makes logins and renewals until the client is dropped.
    pub(crate) async fn run(self: Arc<Self>, shared: Weak<Shared>) {
        loop {
            self.until_due().await;
            let Some(shared) = shared.upgrade() else { return };
            let client = Client::new(shared).any_state().without_login();
            let result = match &self.source {
                Source::Login(login) => match self.renew(&client).await {
                    Some(token) => Ok(token),
                    None => Self::sign_in(login, &client).await,
                },
                Source::Command(command) => self.ask(command).await,
            };
            let Credentials { label, logins, .. } = &client.shared.credentials;
            match result {
                Ok(token) => {
                    logins.clear();
                    self.install(&client.shared, token);
                }
                Err(error) => {
                    logins.add(&format!("cannot sign in: {error}"));
                    let mut pause = PAUSE_MIN;
                    self.state.send_modify(|state| pause = state.back_off(error.clone()));
                    tracing::warn!(client = label.as_deref(), %error, ?pause, "cannot sign in");
                }
            }
        }
    }

    async fn until_due(&self) {
        let mut changes = self.state.subscribe();
        loop {
            let due = changes.borrow_and_update().due;
            let (before, before_unix) = (Instant::now(), now_unix());
            let wake = match due {
                Some(due) if due <= before => return,
                Some(due) => due.min(before + CLOCK_CHECK),
                None => before + CLOCK_CHECK,
            };
            let _ = timeout_at(wake, changes.changed()).await;
            // The monotonic clock stands still while a machine is suspended, but tokens age.
            if now_unix() > before_unix + (before.elapsed() + CLOCK_CHECK).as_secs() {
                self.hurry();
            }
        }
    }

    /// Returns the token if its expiry was extended.
    async fn renew(&self, client: &Client) -> Option<Issued> {
        let (token, now) = (self.state.borrow().valid_token().cloned()?, Instant::now());
        // The other half of the time is for a login.
        let client = client.with_deadline(TIMEOUT.min((token.expires - now) / 2));
        let details = match client.renew_own_token(Default::default()).await {
            Ok(response) => response.details?,
            Err(error) => {
                // Only the login that follows tells whether this is a problem.
                let client = client.shared.credentials.label.as_deref();
                tracing::debug!(client, %error, "cannot renew the token");
                if error.is_unauthenticated() {
                    self.reject(now);
                }
                return None;
            }
        };
        let expires_unix_ms = details.expires_unix_ms;
        let gain_ms = expires_unix_ms.checked_sub(token.expires_unix_ms).filter(|ms| *ms > 0)?;
        // If the cluster's clock has jumped ahead, the gain includes the jump.
        let latest = Instant::now() + Duration::from_secs(details.ttl_s.into());
        let extended = token.expires.checked_add(Duration::from_millis(gain_ms));
        Some(Issued { expires: extended.unwrap_or(latest).min(latest), expires_unix_ms, ..token })
    }

    async fn ask(&self, command: &TokenCommand) -> Result<Issued, Error> {
        let printed = command.run().await?;
        let (text, now) = (Zeroizing::new(printed.token), Instant::now());
        let header = token::header(&text).ok_or_else(|| {
            Error::Unauthenticated("the ID token is over 16 KiB, or is not a JWT".into())
        })?;
        Ok(Issued {
            text: Arc::new(text),
            header,
            in_use_since: self.state.borrow().token.as_ref().map_or(now, |old| old.in_use_since),
            expires: now + Duration::from_secs(printed.expires_in_s.into()),
            expires_unix_ms: 0,
        })
    }

    async fn sign_in(login: &Login, client: &Client) -> Result<Issued, Error> {
        let request = login.request().map_err(|problem| Error::Unauthenticated(problem.into()))?;
        // `Client::login` is never repeated, so a silent node would fail the waiting calls.
        let client = client.with_deadline(TIMEOUT);
        let response = client.control(|_| Safety::Repeatable, request, v1::method::LOGIN.path);
        let response = response.await?;
        let text = Zeroizing::new(response.token);
        let (header, details) = token::header(&text).zip(response.details).ok_or_else(|| {
            let message = "the login's response has no token".into();
            Error::Internal { message, outcome: Outcome::NotDone }
        })?;
        let (client, now) = (client.shared.credentials.label.as_deref(), Instant::now());
        tracing::info!(client, caller = details.caller, token = details.id, "signed in");
        Ok(Issued {
            text: Arc::new(text),
            header,
            in_use_since: now,
            expires: now + Duration::from_secs(details.ttl_s.into()),
            expires_unix_ms: details.expires_unix_ms,
        })
    }

    fn install(&self, shared: &Shared, mut token: Issued) {
        let is_new = shared.use_token(token.header.clone());
        let now = Instant::now();
        if is_new {
            token.in_use_since = now;
        }
        let (left, not_before) = (token.expires - now, now + jitter(PAUSE_MIN));
        let due = Some(not_before.max(now + between(left / 5 * 2, left / 5 * 3)));
        let token = Some(token);
        self.state.send_replace(State { token, error: None, due, not_before, backoff: PAUSE_MIN });
    }
}

fn soon() -> Instant {
    Instant::now() + between(Duration::ZERO, SPREAD)
}

/// Tells whether a failed login says nothing about the credential, so that calls should wait.
fn is_temporary(error: &Error) -> bool {
    error.is_retryable() || matches!(error, Error::Exhausted { .. } | Error::Internal { .. })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session_with_token(left: Duration) -> Session {
        let (session, now) = (Session::new(Source::Login(Login::default())), Instant::now());
        let token = Issued {
            text: Arc::default(),
            header: HeaderValue::from_static(""),
            in_use_since: now,
            expires: now + left,
            expires_unix_ms: 1,
        };
        session.state.send_modify(|state| state.token = Some(token));
        session
    }

    fn unavailable() -> Error {
        Error::Unavailable { message: "no leader".into(), attempts: 1, outcome: Outcome::NotDone }
    }

    /// Returns the pause after the tenth failure.
    fn fail_often(session: &Session, error: &Error) -> Duration {
        let mut pause = Duration::ZERO;
        for _ in 0..10 {
            session.state.send_modify(|state| pause = state.back_off(error.clone()));
        }
        pause
    }

    #[tokio::test(start_paused = true)]
    async fn pause_depends_on_the_error_and_on_the_time_that_the_token_has_left() {
        let retry_after = Some(Duration::from_secs(3600));
        for (left_s, error, most_s) in [
            (0, Error::Unauthenticated("".into()), 30),
            (0, unavailable(), 2),
            (8, Error::Unauthenticated("".into()), 4),
            (0, Error::Exhausted { message: "".into(), retry_after }, 30),
        ] {
            let pause = fail_often(&session_with_token(Duration::from_secs(left_s)), &error);
            let most = Duration::from_secs(most_s);
            assert!((most / 2..=most).contains(&pause), "{error:?}: {pause:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn call_waits_through_an_outage_but_not_after_a_refusal() {
        let (session, started) = (session_with_token(Duration::ZERO), Instant::now());
        fail_often(&session, &Error::NotFound("no such instance".into()));
        let error = session.until_signed_in(started, TIMEOUT).await.unwrap_err();
        assert!(matches!(error, Error::Unauthenticated(_)) && started.elapsed().is_zero());

        fail_often(&session, &unavailable());
        let error = session.until_signed_in(started, TIMEOUT).await.unwrap_err();
        assert!(error.is_retryable() && started.elapsed() >= TIMEOUT);
        assert!(error.to_string().contains("cannot sign in: no leader"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_refusal_of_the_current_token_discards_it() {
        let earlier = Instant::now();
        tokio::time::advance(PAUSE_MIN).await;
        let session = session_with_token(TIMEOUT);
        fail_often(&session, &Error::Unauthenticated("the secret id is used up".into()));
        session.reject(earlier);
        session.until_signed_in(earlier, TIMEOUT).await.unwrap();
        session.reject(Instant::now());
        assert!(!session.has_token());
    }
}
