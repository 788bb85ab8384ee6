//! An HTTP proxy, through which TLS connections are tunneled with `CONNECT`.
//!
//! The request is written here because hyper-util's tunnel drops the bytes that follow the proxy's
//! response, which are a MariaDB server's greeting, and does not report the proxy's status.

use std::fmt;
use std::net::IpAddr;
use std::sync::OnceLock;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, StatusCode, Uri};
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::allow::{is_name, normalized, parse_range};
use crate::client::{AGENT, Error};
use crate::server::{Server, race};

/// Longest wait for the proxy's response.
const TUNNEL_MAX: Duration = Duration::from_secs(10);
/// Most bytes of that response.
const RESPONSE_BYTES_MAX: usize = 8 << 10;

/// The proxy of the connections that have no guard.
static OF_PROCESS: OnceLock<Result<Option<Proxy>, Error>> = OnceLock::new();

/// A proxy, and the hosts that are reached without it. It is displayed as its URL, without a
/// credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy {
    server: Server,
    /// Marked as sensitive, so that `Debug` hides it.
    authorization: Option<HeaderValue>,
    exceptions: Vec<Exception>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Exception {
    /// With its subdomains.
    Domain(String),
    Range(IpNet),
}

/// A setting of a [`Proxy`] that is not valid. It never repeats the text, which may hold a
/// password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidProxy {
    /// The URL.
    #[error("expected http://HOST:PORT")]
    Url,
    /// One of the exceptions.
    #[error("expected domains, addresses or ranges without a port, such as `corp.example`")]
    Exception,
}

impl Proxy {
    /// Parses `http://HOST:PORT`, which may have `USER:PASSWORD@` before the host.
    ///
    /// # Errors
    /// [`InvalidProxy::Url`].
    pub fn parse(url: &str) -> Result<Self, InvalidProxy> {
        let is_plain = |uri: &Uri| {
            uri.scheme_str() == Some("http")
                && uri.port_u16().is_some_and(|port| port != 0)
                && uri.host().is_some_and(|host| !host.is_empty())
                && uri.path() == "/"
                && uri.query().is_none()
        };
        let uri = url.parse().ok().filter(is_plain).ok_or(InvalidProxy::Url)?;
        let proxy =
            Self { server: Server::of_uri(&uri), authorization: None, exceptions: Vec::new() };
        Ok(match uri.authority().and_then(|authority| authority.as_str().rsplit_once('@')) {
            Some((user, _)) => proxy.with_credential(&Vec::from_iter(percent_decode_str(user))),
            None => proxy,
        })
    }

    /// Sends `USER:PASSWORD` with Basic authentication.
    #[must_use]
    pub fn with_credential(self, credential: &[u8]) -> Self {
        let value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(credential)));
        let mut value = value.expect("base64 is valid in a header");
        value.set_sensitive(true);
        Self { authorization: Some(value), ..self }
    }

    /// Adds domains, addresses and ranges that are reached directly.
    ///
    /// # Errors
    /// [`InvalidProxy::Exception`].
    pub fn except<'a>(
        mut self,
        hosts: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self, InvalidProxy> {
        for host in hosts.into_iter().map(str::trim).filter(|host| !host.is_empty()) {
            let domain = normalized(host.trim_start_matches("*.").trim_start_matches('.'));
            self.exceptions.push(match parse_range(host) {
                Some(range) => Exception::Range(range),
                None if is_name(&domain) => Exception::Domain(domain),
                None => return Err(InvalidProxy::Exception),
            });
        }
        Ok(self)
    }

    /// Returns the proxy of the connections that have no guard: that of [`Self::use_in_process`],
    /// or else that of `TWINKEEP_HTTPS_PROXY` and `TWINKEEP_NO_PROXY`.
    ///
    /// # Errors
    /// [`Error::Proxy`] if a variable is not valid.
    pub fn of_process() -> Result<Option<&'static Self>, Error> {
        let proxy = OF_PROCESS.get_or_init(|| {
            let [url, direct] = ["TWINKEEP_HTTPS_PROXY", "TWINKEEP_NO_PROXY"];
            let read = |name: &str| std::env::var(name).unwrap_or_default();
            let invalid = |name: &str, why: InvalidProxy| Error::Proxy(format!("{name}: {why}"));
            if read(url).is_empty() {
                return Ok(None);
            }
            let proxy = Self::parse(&read(url)).map_err(|why| invalid(url, why))?;
            proxy.except(read(direct).split(',')).map(Some).map_err(|why| invalid(direct, why))
        });
        proxy.as_ref().map(Option::as_ref).map_err(Clone::clone)
    }

    /// Replaces the environment's proxy. It has no effect after the first connection.
    pub fn use_in_process(self) {
        OF_PROCESS.get_or_init(|| Ok(Some(self)));
    }

    /// Tells whether the proxy is for this server. Unencrypted traffic never goes through it.
    #[must_use]
    pub fn serves(&self, server: &Server) -> bool {
        let (name, ip) = (normalized(&server.host), server.bare_host().parse::<IpAddr>().ok());
        let is_excepted = |exception: &Exception| match exception {
            Exception::Range(range) => ip.is_some_and(|ip| range.contains(&ip)),
            Exception::Domain(domain) => name
                .strip_suffix(domain.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.ends_with('.')),
        };
        let is_local = name == "localhost" || ip.is_some_and(|ip| ip.is_loopback());
        server.is_tls && !is_local && !self.exceptions.iter().any(is_excepted)
    }

    /// Returns a connection to `target`, which is `HOST:PORT`.
    pub(crate) async fn tunnel(&self, target: &str) -> Result<TcpStream, Error> {
        let failed = |why: &dyn fmt::Display| {
            Error::Connection(format!("cannot reach {target} through the proxy {self}: {why}"))
        };
        let addresses = self.server.addresses().await.map_err(|error| failed(&error))?;
        let mut stream = race(addresses).await.map_err(|error| failed(&error))?;
        let response = timeout(TUNNEL_MAX, self.request(&mut stream, target)).await;
        let response = response.map_err(|_| failed(&Error::Timeout(TUNNEL_MAX)))?;
        let refused = |why: &str| Error::Proxy(format!("the proxy {self} {why}"));
        match response.map_err(|error| failed(&error))? {
            Some(status) if status.is_success() => Ok(stream),
            Some(status) if crate::is_transient(status) => Err(failed(&status)),
            Some(StatusCode::PROXY_AUTHENTICATION_REQUIRED) => Err(refused(
                "needs a valid user and password (HTTP 407); set `outbound.proxy-credential-file` \
                 on a node, or put them in TWINKEEP_HTTPS_PROXY for a command",
            )),
            Some(status) => Err(refused(&format!(
                "refuses to connect to {target} ({status}); allow that host and port in the proxy"
            ))),
            None => Err(refused("does not respond in HTTP; check its port")),
        }
    }

    /// Returns the status of the final response if that is HTTP, and reads no byte beyond its head.
    async fn request(
        &self,
        stream: &mut TcpStream,
        target: &str,
    ) -> std::io::Result<Option<StatusCode>> {
        let mut request =
            format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\nUser-Agent: {AGENT}\r\n");
        if let Some(value) = self.authorization.as_ref().and_then(|value| value.to_str().ok()) {
            request.extend(["Proxy-Authorization: ", value, "\r\n"]);
        }
        stream.write_all((request + "\r\n").as_bytes()).await?;
        let mut head = Vec::new();
        for _ in 0..RESPONSE_BYTES_MAX {
            head.push(stream.read_u8().await?);
            // A line may end without a carriage return (RFC 9112, section 2.2).
            if head.ends_with(b"\n\r\n") || head.ends_with(b"\n\n") {
                match status(&head) {
                    Some(interim) if interim.is_informational() => head.clear(),
                    last => return Ok(last),
                }
            }
        }
        Ok(None)
    }
}

/// Returns the status of a complete response head.
fn status(head: &[u8]) -> Option<StatusCode> {
    let mut headers = [httparse::EMPTY_HEADER; 64];
    let mut response = httparse::Response::new(&mut headers);
    response.parse(head).ok().filter(httparse::Status::is_complete)?;
    StatusCode::from_u16(response.code?).ok()
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}", self.server)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::net::TcpListener;
    use tokio::task::JoinHandle;

    use super::*;
    use crate::{AllowList, Denied, Guard};

    /// Starts a proxy that forwards nothing. The task returns the request that it got.
    async fn start(response: &'static str, rules: &[&str]) -> (Guard, JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://ann:p%40ss@{}", listener.local_addr().unwrap());
        let task = tokio::spawn(async move {
            let ((mut stream, _), mut head) = (listener.accept().await.unwrap(), Vec::new());
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(response.as_bytes()).await.unwrap();
            String::from_utf8(head).unwrap()
        });
        let rules = rules.iter().map(|rule| rule.parse().unwrap()).collect();
        let proxy = Some(Proxy::parse(&url).unwrap());
        (Guard::new(AllowList { rules, proxy, ..AllowList::default() }), task)
    }

    async fn dial(guard: &Guard, address: &str) -> Result<TcpStream, Error> {
        Server::of_address(address).unwrap().dial(Some(guard)).await
    }

    #[tokio::test]
    async fn listed_name_is_tunneled_without_dns_and_keeps_the_servers_greeting() {
        let (guard, proxy) = start("HTTP/1.0 200 OK\r\n\r\nhello", &["db.invalid:3306"]).await;
        let mut greeting = String::new();
        let mut stream = dial(&guard, "db.invalid:3306").await.unwrap();
        stream.read_to_string(&mut greeting).await.unwrap();
        assert_eq!(greeting, "hello");
        let request = proxy.await.unwrap();
        assert!(request.starts_with("CONNECT db.invalid:3306 HTTP/1.1\r\n"), "{request}");
        assert!(request.contains("Proxy-Authorization: Basic YW5uOnBAc3M=\r\n"), "{request}");
        assert!(!format!("{guard:?}").contains("YW5u"));
    }

    #[tokio::test]
    async fn tunnel_opens_after_an_interim_response_or_bare_line_feeds() {
        for response in [
            "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\n\r\nhello",
            "HTTP/1.0 200 OK\nProxy-agent: x\n\nhello",
            "HTTP/1.0 200 OK\n\r\nhello",
        ] {
            let (guard, _proxy) = start(response, &["db.invalid:3306"]).await;
            let mut greeting = String::new();
            let mut stream = dial(&guard, "db.invalid:3306").await.unwrap();
            stream.read_to_string(&mut greeting).await.unwrap();
            assert_eq!(greeting, "hello", "{response}");
        }
    }

    #[tokio::test]
    async fn allow_list_applies_through_the_proxy() {
        let (guard, _proxy) = start("", &["a.invalid:443", "203.0.113.0/24:8443"]).await;
        let check = async |address: &str| Server::of_address(address).unwrap().check(&guard).await;
        assert_eq!((check("a.invalid").await, check("203.0.113.7:8443").await), (Ok(()), Ok(())));
        for address in ["b.invalid:443", "a.invalid:444", "198.51.100.7:8443"] {
            assert_eq!(check(address).await, Err(Denied::NotListed(address.to_owned()).into()));
        }
    }

    #[test]
    fn proxy_gets_only_a_plain_name_under_a_listed_suffix() {
        let rules = vec!["*.a.invalid:443".parse().unwrap()];
        let proxy = Proxy::parse("http://proxy.invalid:3128").ok();
        let list = AllowList { rules, proxy, ..AllowList::default() };
        for (host, expected) in [("my_b.a.invalid.", true), ("b.invalid;.a.invalid", false)] {
            let server = Server::of_address(host).unwrap();
            assert_eq!(list.proxy_for_name(&server).is_some(), expected, "{host}");
        }
    }

    #[tokio::test]
    async fn refusal_of_the_proxy_names_its_cause_and_no_password() {
        for (response, words, is_transient) in [
            ("HTTP/1.1 407 X\r\n\r\n", "proxy-credential-file", false),
            ("HTTP/1.1 403 X\r\n\r\n", "refuses to connect to a.invalid:443", false),
            ("HTTP/1.1 503 X\r\n\r\n", "503", true),
            ("SSH-2.0\r\n\r\n", "check its port", false),
            ("", "through the proxy", true),
        ] {
            let (guard, _proxy) = start(response, &["a.invalid:443"]).await;
            let error = dial(&guard, "a.invalid").await.unwrap_err();
            assert_eq!(error.is_transient(), is_transient, "{error}");
            assert!(error.to_string().contains(words) && !error.to_string().contains("ann:"));
        }
    }

    #[test]
    fn exceptions_loopback_and_cleartext_bypass_the_proxy() {
        let proxy = Proxy::parse("http://proxy:3128/").unwrap();
        assert_eq!(proxy.clone().except(["corp.example:443"]), Err(InvalidProxy::Exception));
        let proxy = proxy.except([".Corp.example", " 10.0.0.0/8", ""]).unwrap();
        for (url, expected) in [
            ("https://s3.example", true),
            ("https://notcorp.example", true),
            ("https://corp.example", false),
            ("https://a.corp.example.", false),
            ("https://10.1.2.3", false),
            ("https://localhost", false),
            ("https://[::1]", false),
            ("http://s3.example", false),
        ] {
            assert_eq!(proxy.serves(&Server::of_url(url).unwrap()), expected, "{url}");
        }
        for wrong in ["proxy:3128", "https://proxy:3128", "http://proxy", "http://proxy:1/a"] {
            assert_eq!(Proxy::parse(wrong), Err(InvalidProxy::Url), "{wrong}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            failure_persistence: None,
            ..Default::default()
        })]

        #[test]
        fn proxy_is_shown_without_its_credential(
            url in "http://([a-c:@%4]{0,6}@)?[x-z.]{1,5}:[0-9]{1,5}/?",
        ) {
            if let Ok(proxy) = Proxy::parse(&url) {
                let shown = Proxy::parse(&proxy.to_string());
                prop_assert_eq!(shown, Ok(Proxy { authorization: None, ..proxy }));
            }
        }
    }
}
