//! Receives the browser's redirect on this machine (RFC 8252, 7.3).

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures::StreamExt as _;
use http::{Request, Response, StatusCode, header};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::{Attempt, Error, Provider, Tokens};

const PATH: &str = "/callback";
const WAIT: Duration = Duration::from_secs(10 * 60);
/// Browsers open connections that they never use.
const CONNECTIONS_MAX: usize = 32;
const CONNECTION_TIME: Duration = Duration::from_secs(10);
/// Other programs on this machine may have left many cookies for its address.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// The listener for one sign-in.
pub struct Loopback(TcpListener);

impl Loopback {
    /// The port in the redirect URI. Some providers accept only the one that is registered.
    pub const PORT: u16 = 8250;

    /// Listens on [`Self::PORT`], or on any port if that one is in use.
    ///
    /// # Errors
    /// [`Error::Failed`].
    pub async fn bind() -> Result<Self, Error> {
        let bound = match TcpListener::bind((Ipv4Addr::LOCALHOST, Self::PORT)).await {
            Err(_) => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await,
            bound => bound,
        };
        bound.map(Self).map_err(|why| Error::failed(format!("cannot listen on 127.0.0.1: {why}")))
    }

    /// Signs in with a browser. `open` gets the provider's page.
    ///
    /// # Errors
    /// [`Error`], also if the browser does not return in time.
    pub async fn sign_in(
        self,
        provider: &Provider,
        open: impl FnOnce(&str),
    ) -> Result<Tokens, Error> {
        let uri = format!("http://{}{PATH}", self.0.local_addr().map_err(Error::failed)?);
        let attempt = Attempt::random();
        open(provider.page(&attempt, &uri).await?.as_str());
        let code = timeout(WAIT, self.receive(&attempt.state, provider.issuer())).await;
        let code =
            code.map_err(|_| Error::failed("the browser did not return in 10 minutes"))??;
        provider.redeem(&attempt, &code, &uri).await
    }

    async fn receive(self, state: &str, issuer: &str) -> Result<String, Error> {
        let accept = async |listener: TcpListener| {
            let (stream, _) = listener.accept().await.ok()?;
            Some((stream, listener))
        };
        let codes = futures::stream::unfold(self.0, accept)
            .map(|stream| serve(stream, state, issuer))
            .buffer_unordered(CONNECTIONS_MAX)
            .filter_map(std::future::ready);
        let code = std::pin::pin!(codes).next().await;
        code.unwrap_or_else(|| Err(Error::failed("cannot accept the browser's connection")))
    }
}

/// Responds to one request, and returns its result if it belongs to this attempt.
async fn serve(stream: TcpStream, state: &str, issuer: &str) -> Option<Result<String, Error>> {
    let result = std::sync::OnceLock::new();
    let respond = service_fn(|request: Request<_>| {
        let query = request.uri().query().filter(|_| request.uri().path() == PATH);
        let (status, text) = match code(query.unwrap_or_default(), state, issuer) {
            Some(code) => {
                result.get_or_init(|| code);
                (StatusCode::OK, "You can close this page. The terminal shows the result.")
            }
            None => (StatusCode::NOT_FOUND, "This request belongs to no current sign-in."),
        };
        let mut response = Response::new(text.to_owned());
        *response.status_mut() = status;
        let plain = header::HeaderValue::from_static("text/plain");
        response.headers_mut().insert(header::CONTENT_TYPE, plain);
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let mut server = http1::Builder::new();
    server.keep_alive(false).max_buf_size(REQUEST_BYTES_MAX);
    drop(timeout(CONNECTION_TIME, server.serve_connection(TokioIo::new(stream), respond)).await);
    result.into_inner()
}

/// Returns the authorization code in a redirect's query; `None` if it has another state.
pub(crate) fn code(query: &str, state: &str, issuer: &str) -> Option<Result<String, Error>> {
    let query: HashMap<_, _> = form_urlencoded::parse(query.as_bytes()).collect();
    let value = |name: &str| query.get(name).map(|value| &**value);
    (value("state") == Some(state)).then(|| match (value("error"), value("iss")) {
        // RFC 9207. The code must not reach a server that only forwarded the browser to its issuer.
        (_, Some(other)) if other != issuer => {
            Err(Error::failed(format!("the browser signed in at {other}, and not at {issuer}")))
        }
        (Some(code), _) => Err(Error::refused(code, value("error_description").unwrap_or(""))),
        (None, _) => Ok(value("code").unwrap_or_default().to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[test]
    fn redirect_must_have_this_state_and_issuer() {
        let code = |query| code(query, "s", "https://a");
        assert_eq!(code("code=c&state=s&iss=https%3A%2F%2Fa"), Some(Ok("c".to_owned())));
        assert_eq!([code("code=c"), code("error=e&state=t")], [None, None]);
        assert!(code("code=c&state=s&iss=https://b").unwrap().is_err());
        let refused = code("error=access_denied&error_description=no%0Arole&state=s");
        assert_eq!(refused, Some(Err(Error::refused("access_denied", "no role"))));
    }

    #[tokio::test]
    async fn idle_connections_and_other_requests_do_not_end_the_wait() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let browser = async {
            let _idle = TcpStream::connect(address).await.unwrap();
            for (target, status) in [("/favicon.ico", "404"), ("/callback?code=c&state=s", "200")] {
                let mut stream = TcpStream::connect(address).await.unwrap();
                let request = format!("GET {target} HTTP/1.1\r\nHost: a\r\n\r\n");
                stream.write_all(request.as_bytes()).await.unwrap();
                let mut response = String::new();
                stream.read_to_string(&mut response).await.unwrap();
                assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
            }
        };
        let (code, ()) = tokio::join!(Loopback(listener).receive("s", ""), browser);
        assert_eq!(code.unwrap(), "c");
    }
}
