//! Client configuration.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};

use rustls_pki_types::{CertificateDer, UnixTime};
use tonic::transport::Endpoint;
use tonic::transport::Uri;
use twinkeep_files::input;
use twinkeep_net::Connector;
use twinkeep_pki::Credential;
use twinkeep_pki::credential::CredentialError;
use twinkeep_pki::pem::{self, NotPem};
use twinkeep_pki::tls::{self, ConfigError};
use zeroize::Zeroizing;

use crate::budget::Budget;
use crate::channel::Channel;
use crate::client::{Client, Shared};
use crate::connect::Dialer;
use crate::contexts::parse_instance;
use crate::credentials::{
    self, Credentials, Login, Renewal, Session, Source, Token, TokenCommand, TokenSource,
};
use crate::fence::IncarnationFence;
use crate::latency::Latency;
use crate::metrics::Totals;
use crate::pool::{Dial, Pool};
use crate::{probe, topology};

/// HTTP/2 flow control windows, with room for several 1 MiB responses at once.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;

/// Why a client cannot be built.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// No endpoint was configured.
    #[error("no endpoint was given; give at least one `address:port`")]
    NoEndpoint,
    /// An endpoint is not of the form `host:port`.
    #[error("`{0}` is not an endpoint; write `address:port` or `name:port`")]
    Endpoint(String),
    /// No root certificate was configured, so endpoints cannot be verified.
    #[error("no root certificate was given; give the cluster's endpoint root")]
    NoRoot,
    /// A setting is invalid, or does not suit another setting.
    #[error("cannot use {setting}: {problem}")]
    #[non_exhaustive]
    Invalid {
        /// The setting, such as `the instance`.
        setting: &'static str,
        /// What is wrong, and the remedy.
        problem: String,
    },
    /// A file cannot be read, or the token is malformed.
    #[error("cannot read {path}")]
    Read {
        /// The file, or `the token` if it was given as text.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The root certificates are not valid PEM.
    #[error("the root certificates")]
    Root(#[from] NotPem),
    /// The caller's certificate or private key cannot be used.
    #[error("the caller's certificate and key")]
    Identity(#[from] CredentialError),
    /// The [memory file](Builder::memory_file) cannot be read or parsed.
    #[error(
        "{}: {why}; use another path, or remove the file to reset the client's saved state",
        path.display()
    )]
    Memory {
        /// The file.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// TLS cannot be set up with these certificates.
    #[error("the TLS configuration")]
    Tls(#[from] ConfigError),
}

enum Roots {
    Pem(Vec<u8>),
    File(PathBuf),
}

enum Identity {
    Pem { chain: Vec<u8>, key: Zeroizing<Vec<u8>> },
    Files { chain: PathBuf, key: PathBuf },
}

/// Configures a [`Client`]. Create one with [`Client::builder`].
///
/// At least one endpoint and the root certificates are required.
pub struct Builder {
    endpoints: Vec<(String, Option<String>)>,
    zone: Option<String>,
    roots: Option<Roots>,
    node_keys: Option<Vec<[u8; 32]>>,
    identity: Option<Identity>,
    token: Option<TokenSource>,
    token_program: PathBuf,
    login: Option<Login>,
    renew_certificate: bool,
    defer_credential: bool,
    label: Option<String>,
    instance: Option<String>,
    crypto_deadline: Duration,
    control_deadline: Duration,
    hedge_floor: Duration,
    tcp_timeout: Duration,
    connect_timeout: Duration,
    keep_alive: Duration,
    follow_topology: bool,
    crypto_stream: bool,
    request_ids: bool,
    health_probes: bool,
    memory_file: Option<PathBuf>,
    proxy_for: Option<SocketAddr>,
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            endpoints: Vec::new(),
            zone: None,
            roots: None,
            node_keys: None,
            identity: None,
            token: None,
            token_program: "twinkeep".into(),
            login: None,
            renew_certificate: false,
            defer_credential: false,
            label: None,
            instance: None,
            crypto_deadline: Duration::from_secs(2),
            control_deadline: crate::call::CONTROL_LIMIT,
            hedge_floor: Duration::ZERO,
            tcp_timeout: Duration::from_millis(250),
            connect_timeout: Duration::from_secs(1),
            keep_alive: Duration::from_millis(500),
            follow_topology: true,
            crypto_stream: true,
            request_ids: false,
            health_probes: true,
            memory_file: None,
            proxy_for: None,
        }
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

impl Builder {
    /// Adds a node by its `address:port` or `name:port`, with or without `https://`.
    #[must_use]
    pub fn endpoint(mut self, address: impl Into<String>) -> Self {
        self.endpoints.push((address.into(), None));
        self
    }

    /// Adds a node in a known zone.
    #[must_use]
    pub fn endpoint_in(mut self, zone: impl Into<String>, address: impl Into<String>) -> Self {
        self.endpoints.push((address.into(), Some(zone.into())));
        self
    }

    /// Sets the client's own zone, whose nodes are then preferred. By default, all zones are equal.
    #[must_use]
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.zone = Some(zone.into());
        self
    }

    /// Sets the root certificates that endpoints are verified against, in PEM.
    #[must_use]
    pub fn root(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.roots = Some(Roots::Pem(pem.into()));
        self
    }

    /// Like [`Self::root`], but reads a PEM file.
    #[must_use]
    pub fn root_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.roots = Some(Roots::File(path.into()));
        self
    }

    /// Accepts only nodes that have one of these keys, each the SHA-256 of the
    /// `SubjectPublicKeyInfo` in a node's `node.pem`. Use it to send unseal shares.
    ///
    /// The keys replace every other check of an endpoint: root certificates and the
    /// [memory file](Self::memory_file) are not used. A proxy that terminates TLS is refused.
    #[must_use]
    pub fn node_keys(mut self, keys: Vec<[u8; 32]>) -> Self {
        self.node_keys = Some(keys);
        self
    }

    /// Authenticates with a client certificate chain and private key, in PEM.
    #[must_use]
    pub fn identity(mut self, chain: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        let (chain, key) = (chain.into(), Zeroizing::new(key.into()));
        self.identity = Some(Identity::Pem { chain, key });
        self
    }

    /// Like [`Self::identity`], but reads PEM files, and reloads them every two seconds.
    #[must_use]
    pub fn identity_files(mut self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.identity = Some(Identity::Files { chain: chain.into(), key: key.into() });
        self
    }

    /// Authenticates with a bearer token or a JWT, instead of any configured certificate.
    #[must_use]
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(TokenSource::Text(Zeroizing::new(token.into())));
        self
    }

    /// Like [`Self::token`], but reads a file, and reloads it every two seconds. Use it for a
    /// projected Kubernetes token.
    ///
    /// A file named `*.sign-in` is from `twinkeep login ADDRESS`. The client then gets its tokens
    /// by running `twinkeep token`, from the first call on and before each token expires.
    #[must_use]
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.token = Some(TokenSource::File(path.into()));
        self
    }

    /// Sets the path of the `twinkeep` program for the [file of a sign-in](Self::token_file).
    /// Default: the one on `$PATH`.
    #[must_use]
    pub fn token_program(mut self, path: impl Into<PathBuf>) -> Self {
        self.token_program = path.into();
        self
    }

    /// Signs in with an AppRole or a JWT, instead of using any configured certificate or token.
    ///
    /// From the first call on, a background task renews the token, and signs in again when the
    /// token expires or is refused. If the cluster refuses the login, calls fail at once with
    /// [`Error::Unauthenticated`](crate::Error::Unauthenticated), and the task retries every 15 to
    /// 30 s.
    #[must_use]
    pub fn login(mut self, login: Login) -> Self {
        self.login = Some(login);
        self
    }

    /// Sets whether to renew the certificate of [`Self::identity_files`] after about half of its
    /// lifetime. Default: `false`. The renewal keeps the key and replaces the certificate's file,
    /// whose directory must be writable.
    #[must_use]
    pub fn renew_certificate(mut self, renew: bool) -> Self {
        self.renew_certificate = renew;
        self
    }

    /// Sets whether [`Self::build`] succeeds although the token file or a login's file cannot be
    /// used yet. Calls then fail until it can. Default: `false`.
    #[must_use]
    pub fn defer_credential(mut self, defer: bool) -> Self {
        self.defer_credential = defer;
        self
    }

    /// Names this client in the logs about its credential, for a program that has several.
    #[must_use]
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.label = Some(label.into());
        self
    }

    /// Sets the instance, by name or id, for new keys, secrets, `alias/NAME` and the login, unless
    /// a request names another. Default: the caller's default instances.
    #[must_use]
    pub fn instance(mut self, instance: impl Into<String>) -> Self {
        self.instance = Some(instance.into());
        self
    }

    /// Sets the deadline of cryptographic calls, including retries. Default: 2 s.
    #[must_use]
    pub fn crypto_deadline(mut self, limit: Duration) -> Self {
        self.crypto_deadline = limit;
        self
    }

    /// Sets the deadline of all other calls, including retries. Default: 10 s, and 60 s for a
    /// revocation that waits for an unreachable node.
    #[must_use]
    pub fn control_deadline(mut self, limit: Duration) -> Self {
        self.control_deadline = limit;
        self
    }

    /// Sets the minimum hedge delay: how long to wait for a response before also sending the call
    /// to a second node.
    ///
    /// By default the delay follows observed latency, and is at least 10 ms for cryptographic calls
    /// and 50 ms for others. Raise it if duplicate calls cost more than waiting for an unresponsive
    /// node. A delay longer than a call's deadline disables hedging for that call. A node with a
    /// slow disk can still shed a cryptographic call, which the client then repeats.
    #[must_use]
    pub fn hedge_floor(mut self, delay: Duration) -> Self {
        self.hedge_floor = delay;
        self
    }

    /// Sets the timeouts for the TCP connection, and for the whole connection including the TLS
    /// handshake. Defaults: 250 ms and 1 s.
    #[must_use]
    pub fn connect_timeouts(mut self, tcp: Duration, whole: Duration) -> Self {
        self.tcp_timeout = tcp;
        self.connect_timeout = whole;
        self
    }

    /// Sets both the interval and the timeout of HTTP/2 keep-alive pings. A connection is closed
    /// when a ping times out. Default: 500 ms.
    #[must_use]
    pub fn keep_alive(mut self, interval: Duration) -> Self {
        self.keep_alive = interval;
        self
    }

    /// Sets whether to discover nodes, zones and the leader from the cluster. Default: `true`.
    ///
    /// Discovery needs the permission to watch the topology. Without it, the client uses the
    /// configured endpoints.
    #[must_use]
    pub fn follow_topology(mut self, follow: bool) -> Self {
        self.follow_topology = follow;
        self
    }

    /// Sets whether an error's message ends with its [request id](crate::Error::request_id).
    /// Default: `false`. This is meant for interactive tools, and turns the crypto stream off.
    #[must_use]
    pub fn request_ids(mut self, include: bool) -> Self {
        self.request_ids = include;
        self
    }

    /// Sets whether cryptographic calls share one stream per node, which has a tenth of the
    /// overhead of unary calls. Default: `true`.
    ///
    /// The client detects a proxy that breaks streams and falls back to unary calls. Disable
    /// streams if they are known not to work.
    #[must_use]
    pub fn crypto_stream(mut self, stream: bool) -> Self {
        self.crypto_stream = stream;
        self
    }

    /// Sets whether to probe nodes with `grpc.health.v1`. Default: `true`.
    ///
    /// Ejected nodes are probed until they are healthy. Other nodes are probed about every ten
    /// seconds, which also keeps their connections open. Without probes, an ordinary call tests
    /// whether an ejected node has recovered.
    #[must_use]
    pub fn health_probes(mut self, probes: bool) -> Self {
        self.health_probes = probes;
        self
    }

    /// Stores the cluster's id and newest incarnation in this file, so that a restarted client
    /// still refuses the nodes that a forced recovery left behind. By default they are kept only in
    /// memory.
    ///
    /// The directory must exist and be writable, because a `.lock` file is created next to the
    /// file. Clients of the same cluster may share the file.
    #[must_use]
    pub fn memory_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.memory_file = Some(path.into());
        self
    }

    /// Calls on behalf of a user at this address, which VPC checks, policies and audit records then
    /// use. It is sent by PROXY protocol v2, so every node must list this machine in
    /// `api.trusted-proxies`; other nodes close the connection.
    #[must_use]
    pub fn proxy_for(mut self, user: SocketAddr) -> Self {
        self.proxy_for = Some(user);
        self
    }

    /// Builds the client. Connections are opened on demand.
    ///
    /// # Errors
    /// [`BuildError`] for the first invalid setting.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn build(mut self) -> Result<Client, BuildError> {
        let roots = if self.node_keys.is_some() { Vec::new() } else { self.read_roots()? };
        if let Some(instance) = &self.instance {
            parse_instance(instance).map_err(|remedy| invalid("the instance", remedy))?;
        }
        let credentials = self.credentials()?;
        let credential = credentials.certificate.clone();
        let files = match &self.identity {
            Some(Identity::Files { chain, key }) if credential.is_some() => Some((chain, key)),
            _ => None,
        };
        let renewal = match (self.renew_certificate, files) {
            (false, _) => None,
            (true, Some((chain, key))) => Some(
                Renewal::new(chain, key)
                    .map_err(|source| BuildError::Read { path: chain.clone(), source })?,
            ),
            (true, None) => {
                let remedy = "renew_certificate needs identity_files, and no token or login";
                return Err(invalid("the certificate", remedy));
            }
        };
        let has_files = files.is_some() || credentials.token_file.is_some();
        let fence = Arc::new(self.load_fence()?);
        let config = match self.node_keys.take() {
            Some(keys) => tls::pinned_caller(credential, keys)?,
            None => tls::wary_caller(credential, &roots, Arc::clone(&fence) as _)?,
        };
        let mut connector =
            Connector::new(config, self.connect_timeout).tcp_limit(self.tcp_timeout);
        if self.endpoints.is_empty() {
            return Err(BuildError::NoEndpoint);
        }
        for (address, _) in &mut self.endpoints {
            *address = host_and_port(address).to_owned();
            check_endpoint(address)?;
        }
        // Nodes that are discovered by address are then reached as that instance too.
        let mut hosts =
            self.endpoints.iter().filter_map(|(address, _)| Some(address.rsplit_once(':')?.0));
        if let Some(name) = hosts.next().filter(|first| {
            twinkeep_pki::sni::is_instance_name(first) && hosts.all(|host| host == *first)
        }) {
            connector = connector.server_name(name);
        }
        if let Some(user) = self.proxy_for {
            connector = connector.proxy_for(user);
        }
        let dialer = Dialer::new(connector, self.connect_timeout);
        let dial = dial(dialer, self.keep_alive, Arc::clone(&credentials.token));
        let (streams, probes) = (self.crypto_stream && !self.request_ids, self.health_probes);
        let pool = Pool::new(&self.endpoints, self.zone, streams, probes, dial);
        let pool = pool.map_err(|error| BuildError::Endpoint(error.to_string()))?;
        let shared = Arc::new(Shared {
            pool,
            budget: Budget::full(),
            write_budget: Budget::full(),
            crypto_deadline: self.crypto_deadline,
            control_deadline: self.control_deadline,
            hedge_floor: self.hedge_floor,
            request_ids: self.request_ids,
            credentials,
            instance: self.instance,
            state_index: AtomicU64::new(0),
            crypto_latency: Latency::new(),
            batch_latency: Latency::new(),
            read_latency: Latency::new(),
            write_latency: Latency::new(),
            fence,
            totals: Totals::default(),
            tasks: OnceLock::new(),
        });
        let following = self.follow_topology.then(|| topology::follow(Arc::downgrade(&shared)));
        let watching = probe::watch(Arc::downgrade(&shared), self.health_probes);
        let mut tasks: Vec<_> = following.into_iter().chain([watching]).collect();
        if has_files {
            if self.defer_credential {
                shared.reload();
            }
            let reloading = credentials::follow_files(Arc::downgrade(&shared), renewal);
            tasks.push(tokio::spawn(reloading).abort_handle());
        }
        if let Some(session) = shared.credentials.session.clone() {
            tasks.push(tokio::spawn(session.run(Arc::downgrade(&shared))).abort_handle());
        }
        shared.tasks.get_or_init(|| tasks);
        Ok(Client::new(shared))
    }

    /// Reads the login, or else the token, or else the certificate.
    fn credentials(&mut self) -> Result<Credentials, BuildError> {
        let mut credentials = Credentials { label: self.label.take(), ..Credentials::default() };
        if let Some(mut login) = self.login.take() {
            login.instance = login.instance.or_else(|| self.instance.clone());
            login.check().map_err(|remedy| invalid("the login", &remedy))?;
            if !self.defer_credential {
                login.request().map_err(|problem| invalid("the login", &problem))?;
            }
            credentials.session = Some(Arc::new(Session::new(Source::Login(login))));
        } else if let Some(TokenSource::File(file)) = &self.token
            && credentials::is_sign_in(file)
        {
            let command = TokenCommand { program: self.token_program.clone(), file: file.clone() };
            credentials.session = Some(Arc::new(Session::new(Source::Command(command))));
        } else if let Some(source) = &self.token {
            if let TokenSource::File(path) = source {
                credentials.token_file = Some(path.clone());
            }
            if !self.defer_credential || credentials.token_file.is_none() {
                credentials.token.replace(source.read()?);
            }
        } else {
            if let Some(Identity::Files { chain, key }) = &self.identity
                && self.renew_certificate
            {
                crate::credentials::choose_certificate(chain, key);
            }
            credentials.certificate = self.read_identity()?.map(Arc::new);
        }
        Ok(credentials)
    }

    fn load_fence(&self) -> Result<IncarnationFence, BuildError> {
        let Some(path) = &self.memory_file else { return Ok(IncarnationFence::in_memory()) };
        IncarnationFence::load(path.clone()).map_err(|error| {
            let source = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
            let why = error.to_string() + &source.unwrap_or_default();
            BuildError::Memory { path: path.clone(), why }
        })
    }

    fn read_roots(&self) -> Result<Vec<CertificateDer<'static>>, BuildError> {
        let text = match self.roots.as_ref().ok_or(BuildError::NoRoot)? {
            Roots::Pem(text) => text.clone(),
            Roots::File(path) => {
                let read = input::pem(path, input::TEXT_BYTES_MAX);
                read.map_err(|source| BuildError::Read { path: path.clone(), source })?.to_vec()
            }
        };
        Ok(pem::read_certificates(&text)?)
    }

    fn read_identity(&self) -> Result<Option<Credential>, BuildError> {
        Ok(match &self.identity {
            None => None,
            Some(Identity::Pem { chain, key }) => {
                Some(Credential::from_pem(chain, key, now_unix())?)
            }
            Some(Identity::Files { chain, key }) => {
                Some(Credential::from_files(chain, key, now_unix())?)
            }
        })
    }
}

pub(crate) fn invalid(setting: &'static str, problem: &str) -> BuildError {
    BuildError::Invalid { setting, problem: problem.to_owned() }
}

fn dial(dialer: Dialer, keep_alive: Duration, token: Arc<Token>) -> Dial {
    Box::new(move |address| {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .http2_keep_alive_interval(keep_alive)
            .keep_alive_timeout(keep_alive)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .user_agent(concat!("twinkeep-client/", env!("CARGO_PKG_VERSION")))?;
        Ok(Channel::new(endpoint.connect_with_connector_lazy(dialer.clone()), Some(token.clone())))
    })
}

/// Removes the `https://` and trailing slash of an endpoint that is written as a URL.
pub(crate) fn host_and_port(endpoint: &str) -> &str {
    let endpoint = endpoint.trim();
    match endpoint.split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => {
            rest.strip_suffix('/').unwrap_or(rest)
        }
        _ => endpoint,
    }
}

fn check_endpoint(address: &str) -> Result<(), BuildError> {
    let refused = || BuildError::Endpoint(address.to_owned());
    let uri: Uri = format!("http://{address}").parse().map_err(|_| refused())?;
    let authority = uri.authority().ok_or_else(refused)?;
    // User names, paths and queries are not part of an address.
    let plain = authority.as_str() == address && !address.contains('@');
    if plain && authority.port_u16().is_some_and(|port| port != 0) {
        Ok(())
    } else {
        Err(refused())
    }
}

/// Reads the wall clock, for the validity of certificates.
pub(crate) fn now_unix() -> u64 {
    UnixTime::now().as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_is_a_host_and_a_port_and_nothing_else() {
        for good in ["127.0.1.11:7101", "[::1]:7101", "kms.example:443"] {
            check_endpoint(good).unwrap();
            assert_eq!(host_and_port(&format!("HTTPS://{good}/")), good);
            assert!(check_endpoint(host_and_port(&format!("http://{good}"))).is_err());
        }
        for bad in
            ["", "host", "host:", "host:0", "host:x", "https://host:1", "host:1/x", "u@host:1"]
        {
            assert!(check_endpoint(bad).is_err(), "{bad}");
        }
    }

    #[tokio::test]
    async fn missing_or_invalid_settings_are_reported() {
        let error = Client::builder().build().unwrap_err();
        assert!(matches!(error, BuildError::NoRoot), "{error}");
        let error = Client::builder().root("junk").build().unwrap_err();
        assert!(matches!(error, BuildError::Root(_)), "{error}");
        let error = Client::builder().root_file("/nowhere").build().unwrap_err();
        assert!(error.to_string().contains("/nowhere"), "{error}");
        let error = Client::builder().node_keys(vec![[7; 32]]).build().unwrap_err();
        assert!(matches!(error, BuildError::NoEndpoint), "pins need no root: {error}");
        let error = Client::builder().node_keys(vec![[7; 32]]).instance("?").build().unwrap_err();
        assert!(matches!(error, BuildError::Invalid { setting: "the instance", .. }), "{error}");
    }
}
