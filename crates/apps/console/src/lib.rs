//! The web console: pages rendered on the server, over the Rust client.
//!
//! The console holds no keys and decides no access. Each page makes its calls as the signed-in
//! caller.
//!
//! A request passes `server` (connections), `guard` (Host, Origin, size), `dispatch` (session and
//! CSRF token) and one function in `pages`. Pages describe their content with the types in `view`,
//! whose templates do all the escaping.

// First, so that every other module sees `t!`.
#[macro_use]
mod i18n;

mod dispatch;
pub mod formats;
mod guard;
pub mod health;
mod input;
mod need;
pub mod overwrite;
mod pages;
mod problem;
mod request;
mod server;
mod session;
mod shares;
mod sign_in;
pub mod sso;
mod view;

use std::net::IpAddr;

use futures::future::BoxFuture;
use governor::clock::DefaultClock;
use governor::state::keyed::HashMapStateStore;
use governor::{Quota, RateLimiter};
pub use guard::Origin;
pub use input::fuzz;
pub use server::tls;
use twinkeep_client::{Builder, Client};

use crate::session::Sessions;

/// Sign-in attempts from one address.
const SIGN_INS: Quota = Quota::per_minute(std::num::NonZero::new(20).expect("not zero"));

/// The clusters that a console shows. The CLI supplies them from its contexts.
pub trait Clusters: Send + Sync + 'static {
    /// Returns the names of the contexts, the default first.
    fn contexts(&self) -> Vec<String>;

    /// Describes a context's client.
    ///
    /// # Errors
    /// What is wrong with the context, for the user.
    fn builder(&self, context: &str) -> Result<Builder, String>;

    /// Runs the checks of `twinkeep doctor`.
    fn health<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<health::Health, String>>;
}

/// Whom a console serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// One person, who signs in with a link and acts as each context's caller.
    Personal,
    /// A team. Users sign in with their own tokens, which replace the first context's credential.
    Team {
        /// Whether nodes are told each user's address.
        proxy_protocol: bool,
    },
}

/// A console and its sessions.
pub struct Console {
    mode: Mode,
    origin: Origin,
    clusters: Box<dyn Clusters>,
    sessions: Sessions,
    provider: Option<sso::Provider>,
    sign_ins: RateLimiter<IpAddr, HashMapStateStore<IpAddr>, DefaultClock>,
    /// The path of all pages and of the cookie. Browsers send a cookie to every port of a host, so
    /// on loopback the path is random: another local user's server cannot ask for it.
    root: String,
}

impl Console {
    /// Creates a console that browsers reach at `origin`.
    #[must_use]
    pub fn new(mode: Mode, origin: Origin, clusters: impl Clusters) -> Self {
        let root = match mode {
            Mode::Personal => format!("/{}/", &session::random()[..16]),
            Mode::Team { .. } => "/ui/".to_owned(),
        };
        let (sessions, sign_ins) = (Sessions::default(), RateLimiter::hashmap(SIGN_INS));
        Self {
            mode,
            origin,
            clusters: Box::new(clusters),
            sessions,
            provider: None,
            sign_ins,
            root,
        }
    }

    /// Offers single sign-on beside tokens. A personal console ignores the provider.
    #[must_use]
    pub fn with_provider(self, provider: Option<sso::Provider>) -> Self {
        Self { provider: provider.filter(|_| self.mode != Mode::Personal), ..self }
    }

    /// Returns where to sign in. A personal console's link works once, within ten minutes.
    #[must_use]
    pub fn link(&self) -> String {
        match self.mode {
            // A fragment reaches no log, and a link preview does not use it up.
            Mode::Personal => format!("{}/sign-in#{}", self.origin, self.sessions.new_code()),
            Mode::Team { .. } => format!("{}/", self.origin),
        }
    }
}
