//! Checks a request's session and CSRF token, and takes it to its page.

use std::net::SocketAddr;

use askama::Template;
use http::request::Parts;
use http::{Method, StatusCode};
use hyper::body::Incoming;
use subtle::ConstantTimeEq as _;
use tokio::time::Instant;

use crate::guard::{self, Response, response};
use crate::input::Input;
use crate::problem::{Problem, Result};
use crate::request::{Reply, Request};
use crate::session::{Connection, Session};
use crate::view::{Layout, Page, assets, sentence};
use crate::{Console, Mode, pages};

/// A secret of 64 KiB fits, even if every byte is escaped.
const FORM_BYTES_MAX: usize = 512 << 10;
/// Set by the script: `poll` for a refresh, `submit` for a form.
const SCRIPT: &str = "twinkeep-request";
/// What a cluster reports until an admin names its region.
const UNNAMED_REGION: &str = "local";

pub(crate) fn html(status: StatusCode, page: &impl Template) -> Result<Response> {
    let text = page
        .render()
        .map_err(|error| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    Ok(response(status, &[("content-type", "text/html; charset=utf-8")], text))
}

/// The script navigates by itself; `fetch` would follow a redirect and use up the notice.
pub(crate) fn redirect(parts: &Parts, to: &str, cookie: Option<&str>) -> Response {
    let status = if parts.headers.contains_key(SCRIPT) {
        StatusCode::NO_CONTENT
    } else {
        StatusCode::SEE_OTHER
    };
    let headers: Vec<_> =
        [("location", to)].into_iter().chain(cookie.map(|cookie| ("set-cookie", cookie))).collect();
    response(status, &headers, "")
}

impl Console {
    pub(crate) async fn dispatch(
        &self,
        request: http::Request<Incoming>,
        peer: SocketAddr,
    ) -> Response {
        let (started, (parts, mut body)) = (Instant::now(), request.into_parts());
        let outcome = self.route(&parts, &mut body, peer).await;
        guard::drain(body, started).await;
        let response = outcome.unwrap_or_else(|problem| {
            response(
                problem.status,
                &[("content-type", "text/plain; charset=utf-8")],
                problem.message,
            )
        });
        self.origin.with_hsts(response)
    }

    async fn route(
        &self,
        parts: &Parts,
        body: &mut Incoming,
        peer: SocketAddr,
    ) -> Result<Response> {
        self.origin.check(parts)?;
        let (path, is_post) = (parts.uri.path(), parts.method == Method::POST);
        if let Some(asset) = assets::find(path) {
            return Ok(asset);
        }
        if path.starts_with("/sign-in") {
            return self.sign_in(parts, body, peer).await;
        }
        let session = match self.session(parts, peer) {
            Some(session) => session,
            None if is_post => {
                let message = t!("sign-in-session-ended");
                return Err(Problem::new(StatusCode::UNAUTHORIZED, message));
            }
            None => return Ok(redirect(parts, "/sign-in", None)),
        };
        let mut form = Input::default();
        if is_post {
            form = Input::parse(&guard::body(body, FORM_BYTES_MAX).await?)?;
            if !bool::from(form.raw("csrf").as_bytes().ct_eq(session.csrf.as_bytes())) {
                return Err(Problem::new(StatusCode::FORBIDDEN, t!("sign-in-old-form")));
            }
        }
        let contexts = self.contexts(&session);
        let place = path.strip_prefix(&self.root).and_then(|rest| rest.split_once('/'));
        match place.filter(|(context, _)| contexts.iter().any(|known| known == context)) {
            None => Ok(redirect(parts, &self.home(&session)?, None)),
            Some((_, "sign-out")) if is_post => Ok(self.sign_out(parts, &session)),
            Some(place) => self.page(parts, &session, place, form, &contexts).await,
        }
    }

    async fn page(
        &self,
        parts: &Parts,
        session: &Session,
        (context, path): (&str, &str),
        form: Input,
        contexts: &[String],
    ) -> Result<Response> {
        let is_poll = parts.headers.get(SCRIPT).is_some_and(|value| value == "poll");
        if !is_poll {
            session.touch();
        }
        let connection = self.connect(session, context).await;
        let base = format!("{}{context}/", self.root);
        let here = parts.uri.path_and_query().map_or("", |here| here.as_str());
        let reply = match &connection {
            Ok(Connection { client, identity }) => {
                let query = Input::parse(parts.uri.query().unwrap_or_default().as_bytes())?;
                query.check_repeats(|_| false)?;
                let (clusters, is_post) = (&*self.clusters, parts.method == Method::POST);
                if !["", "*"].contains(&query.raw("instance")) && !is_poll {
                    *session.instance.lock() = query.text("instance");
                }
                let last_instance = session.instance.lock().clone();
                let request = Request {
                    client,
                    identity,
                    clusters,
                    last_instance,
                    csrf: &session.csrf,
                    here: here.strip_prefix(&base).unwrap_or_default(),
                    query,
                    form,
                    is_post,
                    builder: &|| self.builder(context, session.login.as_ref()),
                };
                let single_zone_writes = client.single_zone_writes();
                match pages::route(path, &request).await {
                    Ok(Reply::Done(next, notice)) => {
                        let is_single_zone = client.single_zone_writes() > single_zone_writes;
                        let notice =
                            pages::durability::with_warning(&request, *notice, is_single_zone)
                                .await;
                        Ok(Reply::Done(next, Box::new(notice)))
                    }
                    Ok(Reply::Page(mut page)) => {
                        page.add_display_names(client).await;
                        Ok(Reply::Page(page))
                    }
                    reply => reply.map_err(|problem| request.located(problem)),
                }
            }
            Err(problem)
                if problem.status == StatusCode::UNAUTHORIZED && self.mode != Mode::Personal =>
            {
                return Ok(self.sign_out(parts, session));
            }
            Err(problem) => Err(problem.clone()),
        };
        let page = match reply {
            Ok(Reply::Page(page)) => *page,
            Ok(Reply::Done(next, notice)) => {
                *session.notice.lock() = Some(*notice);
                return Ok(redirect(parts, &(base + &next), None));
            }
            Ok(Reply::File { name, media_type, content }) => {
                let name =
                    name.replace(|c: char| !c.is_ascii_alphanumeric() && !".-".contains(c), "_");
                let disposition = format!("attachment; filename=\"{name}\"");
                return Ok(response(
                    StatusCode::OK,
                    &[("content-type", media_type), ("content-disposition", &disposition)],
                    content,
                ));
            }
            // The script shows the text, and leaves the page and what was typed in place.
            Err(problem) if parts.headers.contains_key(SCRIPT) => {
                return Err(Problem::new(problem.status, sentence(&problem.message)));
            }
            Err(problem) => Page::failed(&problem),
        };
        let layout = Layout {
            // The script shows only part of a response, so it would lose the notice.
            notice: if parts.headers.contains_key(SCRIPT) {
                None
            } else {
                session.notice.lock().take()
            },
            caller: connection.as_ref().map_or("", |connection| {
                match connection.identity.display_name.as_str() {
                    "" => connection.identity.caller.as_str(),
                    name => name,
                }
            }),
            region: connection.as_ref().map_or("", |connection| {
                match connection.identity.region.as_str() {
                    UNNAMED_REGION => "",
                    region => region,
                }
            }),
            section: path.split('/').next().unwrap_or_default(),
            here,
            csrf: &session.csrf,
            base: &base,
            context,
            contexts,
            page: &page,
        };
        html(page.status, &layout)
    }

    /// Returns the connection with the caller's current roles.
    async fn connect(&self, session: &Session, context: &str) -> Result<Connection> {
        let known = session.connections.lock().get(context).cloned();
        let connection = match (known, self.mode) {
            (Some(known), _) => match Connection::identify(known.client.clone()).await {
                // The overview is needed most when nodes are sealed or have no leader.
                Err(problem) if problem.status == StatusCode::SERVICE_UNAVAILABLE => Ok(known),
                result => result,
            },
            (None, Mode::Personal) => Connection::open(self.builder(context, None)?).await,
            (None, Mode::Team { .. }) => Err(Problem::no_page()),
        };
        match &connection {
            Ok(connection) => {
                session.connections.lock().insert(context.to_owned(), connection.clone())
            }
            // The next request reads the credential's files again.
            Err(_) if self.mode == Mode::Personal => session.connections.lock().remove(context),
            Err(_) => None,
        };
        connection
    }

    fn contexts(&self, session: &Session) -> Vec<String> {
        match self.mode {
            Mode::Personal => self.clusters.contexts(),
            Mode::Team { .. } => session.connections.lock().keys().cloned().collect(),
        }
    }

    pub(crate) fn home(&self, session: &Session) -> Result<String> {
        let first = self.contexts(session).into_iter().next().ok_or_else(Problem::no_page)?;
        Ok(format!("{}{first}/", self.root))
    }
}
