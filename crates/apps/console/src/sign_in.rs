//! Signing in with a link, a token or single sign-on, and signing out.

use std::net::SocketAddr;
use std::sync::Arc;

use askama::Template;
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode, header};
use hyper::body::Incoming;
use twinkeep_client::Builder;
use twinkeep_client::v1::ErrorReason;
use twinkeep_core::credential::BEARER_BYTES_MAX;

use crate::dispatch::{html, redirect};
use crate::guard::{self, Response};
use crate::input::Input;
use crate::problem::{Problem, Result};
use crate::session::{Connection, LIFETIME, Login, Session};
use crate::sso::{self, Provider};
use crate::view::sentence;
use crate::{Console, Mode};

const FORM_BYTES_MAX: usize = 2 * BEARER_BYTES_MAX;
const CALLBACK: &str = "/sign-in/callback";
const ATTEMPT_COOKIE: &str = "__Host-twinkeep-sso";

#[derive(Template, Default)]
#[template(path = "sign-in.html")]
struct SignIn {
    is_team: bool,
    has_provider: bool,
    error: Option<String>,
    /// Where a user who has just signed in goes.
    next: Option<String>,
}

/// A new session, and the value of its cookie.
type Started = (Arc<Session>, String);

pub(crate) fn refused(message: impl Into<String>) -> Problem {
    Problem::new(StatusCode::UNAUTHORIZED, message)
}

fn cookies(parts: &Parts, wanted: &str) -> Vec<String> {
    let header = parts.headers.get(header::COOKIE).map(HeaderValue::as_bytes);
    let header = String::from_utf8_lossy(header.unwrap_or_default());
    let all = header.split(';').filter_map(|cookie| cookie.trim().split_once('='));
    all.filter(|(name, _)| *name == wanted).map(|(_, value)| value.to_owned()).collect()
}

/// `Lax`, because the browser must send it when it returns from the provider's site.
fn attempt_cookie(value: &str, seconds: u64) -> String {
    format!("{ATTEMPT_COOKIE}={value}; Max-Age={seconds}; HttpOnly; SameSite=Lax; Path=/; Secure")
}

impl Console {
    pub(crate) async fn sign_in(
        &self,
        parts: &Parts,
        body: &mut Incoming,
        peer: SocketAddr,
    ) -> Result<Response> {
        let page = SignIn {
            is_team: self.mode != Mode::Personal,
            has_provider: self.provider.is_some(),
            ..SignIn::default()
        };
        let outcome = match (&parts.method, parts.uri.path(), &self.provider) {
            (&Method::POST, "/sign-in", _) => self.submit(parts, body, peer).await,
            (&Method::GET, "/sign-in/sso", Some(provider)) => {
                self.start_sso(provider, parts, peer).await
            }
            (&Method::GET, CALLBACK, Some(provider)) => {
                self.finish_sso(provider, parts, peer).await
            }
            _ => html(StatusCode::OK, &page),
        };
        outcome.or_else(|problem| {
            html(problem.status, &SignIn { error: Some(sentence(&problem.message)), ..page })
        })
    }

    pub(crate) fn sign_out(&self, parts: &Parts, session: &Session) -> Response {
        self.sessions.end(session);
        redirect(parts, "/sign-in", Some(&self.cookie("", 0)))
    }

    pub(crate) fn session(&self, parts: &Parts, peer: SocketAddr) -> Option<Arc<Session>> {
        cookies(parts, self.cookie_name())
            .iter()
            .find_map(|value| self.sessions.find(value, peer.ip()))
    }

    /// Describes a user's client. A team console never uses the context's own credential.
    pub(crate) fn builder(&self, context: &str, login: Option<&Login>) -> Result<Builder> {
        let builder = self.clusters.builder(context);
        let Mode::Team { proxy_protocol } = self.mode else {
            return builder.map_err(Problem::unavailable);
        };
        let login = login.ok_or_else(|| refused(t!("sign-in-session-ended")))?;
        let builder = builder.map_err(|error| {
            tracing::error!(%error, "the context cannot be loaded");
            Problem::unavailable(t!("sign-in-no-configuration"))
        })?;
        let builder = if proxy_protocol { builder.proxy_for(login.peer) } else { builder };
        Ok(builder.token(login.token.as_str()))
    }

    async fn submit(
        &self,
        parts: &Parts,
        body: &mut Incoming,
        peer: SocketAddr,
    ) -> Result<Response> {
        let form = Input::parse(&guard::body(body, FORM_BYTES_MAX).await?)?;
        form.check_repeats(|_| false)?;
        let credential = form.text("credential");
        let (session, value) = if self.mode != Mode::Personal {
            self.count_attempt(peer)?;
            self.authenticate(credential, peer).await?
        } else if self.sessions.redeem(credential.rsplit('#').next().unwrap_or_default()) {
            self.sessions.start(&Default::default(), peer.ip(), None)?
        } else {
            return Err(refused(t!("sign-in-link-used")));
        };
        self.end_earlier_session(parts, peer);
        Ok(redirect(parts, &self.home(&session)?, Some(&self.cookie(&value, LIFETIME.as_secs()))))
    }

    async fn start_sso(
        &self,
        provider: &Provider,
        parts: &Parts,
        peer: SocketAddr,
    ) -> Result<Response> {
        self.count_attempt(peer)?;
        let (url, value) = provider.start(&self.redirect_uri()).await?;
        // The callback comes from another site, and so without the session's cookie.
        self.end_earlier_session(parts, peer);
        Ok(redirect(
            parts,
            url.as_str(),
            Some(&attempt_cookie(&value, sso::attempt::LIFETIME.as_secs())),
        ))
    }

    async fn finish_sso(
        &self,
        provider: &Provider,
        parts: &Parts,
        peer: SocketAddr,
    ) -> Result<Response> {
        let query = Input::parse(parts.uri.query().unwrap_or_default().as_bytes())?;
        let cookie = cookies(parts, ATTEMPT_COOKIE).pop().unwrap_or_default();
        let attempt = provider.resume(&cookie, query.raw("state"))?;
        query.check_repeats(|_| false)?;
        self.count_attempt(peer)?;
        if query.has("error") {
            let (code, description) = (query.raw("error"), query.raw("error_description"));
            sso::log_refusal(code, description);
            return Err(sso::refusal(code, description));
        }
        let token = provider.redeem(&attempt, query.raw("code"), &self.redirect_uri()).await?;
        let (session, value) = self.authenticate(token, peer).await?;
        // A redirect would continue the provider's navigation, which carries no Strict cookie.
        let page = SignIn { next: Some(self.home(&session)?), ..SignIn::default() };
        let mut response = html(StatusCode::OK, &page)?;
        for cookie in [self.cookie(&value, LIFETIME.as_secs()), attempt_cookie("", 0)] {
            response
                .headers_mut()
                .append(header::SET_COOKIE, cookie.parse().expect("cookies are ASCII"));
        }
        Ok(response)
    }

    /// Starts a team session if a node accepts the token. Sealed nodes can authenticate too.
    async fn authenticate(&self, token: String, peer: SocketAddr) -> Result<Started> {
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(refused(t!("sign-in-token-malformed")));
        }
        if token.len() > BEARER_BYTES_MAX {
            return Err(refused(t!("sign-in-token-long")));
        }
        let mut login = Login { token: token.into(), peer, expires_ms: None };
        let context = self.clusters.contexts().into_iter().next().unwrap_or_default();
        let connection = Connection::open(self.builder(&context, Some(&login))?).await;
        let connection = connection.map_err(|problem| self.explain(problem))?;
        login.expires_ms = Some(connection.identity.expires_unix_ms).filter(|end| *end > 0);
        let started = self.sessions.start(&connection.identity, peer.ip(), Some(login))?;
        started.0.connections.lock().insert(context, connection);
        Ok(started)
    }

    /// Says why a sign-in failed, without telling strangers the nodes' addresses.
    fn explain(&self, problem: Problem) -> Problem {
        if problem.reason == Some(ErrorReason::StaleState) {
            return Problem::unavailable(t!("sign-in-no-quorum"));
        }
        if let Some(reason) = problem.reason {
            return match (problem.status, problem.message.split_once(": ")) {
                // The client puts the node's address before the node's message.
                (StatusCode::UNAUTHORIZED, Some((_, message))) => refused(message),
                (StatusCode::FORBIDDEN, _) => problem,
                (status, _) => {
                    tracing::error!(error = problem.message, "a sign-in failed");
                    let code = reason.as_str_name().trim_start_matches("ERROR_REASON_");
                    Problem::new(status, t!("sign-in-failed", code = code))
                }
            };
        }
        tracing::error!(error = problem.message, "a sign-in reached no node");
        Problem::unavailable(match self.mode {
            Mode::Team { proxy_protocol: true } => t!("sign-in-no-node-or-trust"),
            _ => t!("sign-in-no-node"),
        })
    }

    fn count_attempt(&self, peer: SocketAddr) -> Result<()> {
        let allowed = self.sign_ins.check_key(&peer.ip());
        allowed.map_err(|_| Problem::new(StatusCode::TOO_MANY_REQUESTS, t!("sign-in-too-many")))
    }

    fn end_earlier_session(&self, parts: &Parts, peer: SocketAddr) {
        if let Some(earlier) = self.session(parts, peer) {
            self.sessions.end(&earlier);
        }
    }

    fn redirect_uri(&self) -> String {
        format!("{}{CALLBACK}", self.origin)
    }

    const fn cookie_name(&self) -> &'static str {
        match self.mode {
            Mode::Personal => "twinkeep",
            Mode::Team { .. } => "__Host-twinkeep",
        }
    }

    fn cookie(&self, value: &str, seconds: u64) -> String {
        let scope = if self.mode == Mode::Personal { &self.root } else { "/; Secure" };
        format!(
            "{}={value}; Max-Age={seconds}; HttpOnly; SameSite=Strict; Path={scope}",
            self.cookie_name()
        )
    }
}
