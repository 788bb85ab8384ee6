//! Sign-in codes and sessions. Both are kept in memory only, under their SHA-256.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};
use twinkeep_client::{Builder, Client, v1};
use zeroize::Zeroizing;

use crate::problem::Problem;
use crate::shares::{Groups, displaced};
use crate::view::Block;

pub(crate) const LIFETIME: Duration = Duration::from_secs(8 * 3600);
const IDLE_MAX: Duration = Duration::from_secs(30 * 60);
const CODE_LIFETIME: Duration = Duration::from_secs(10 * 60);
const CODES_MAX: usize = 16;
const SESSIONS_MAX: usize = 128;
const SESSIONS_OF_CALLER_MAX: usize = 8;

/// Returns 256 random bits in hex.
pub(crate) fn random() -> String {
    let mut bytes = [0; 32];
    SystemRandom::new().fill(&mut bytes).expect("the kernel supplies random bytes");
    hex::encode(bytes)
}

fn hashed(secret: &str) -> Vec<u8> {
    digest(&SHA256, secret.as_bytes()).as_ref().to_vec()
}

/// A time on both clocks: the steady one stops while a laptop sleeps, and the wall clock can be set
/// back.
#[derive(Clone, Copy)]
struct Moment(tokio::time::Instant, u64);

impl Moment {
    fn now() -> Self {
        Self(tokio::time::Instant::now(), crate::view::now_ms())
    }

    fn elapsed(self) -> Duration {
        self.0.elapsed().max(Duration::from_millis(crate::view::now_ms().saturating_sub(self.1)))
    }
}

/// A session's connection to one cluster.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) client: Client,
    pub(crate) identity: Arc<v1::GetCallerIdentityResponse>,
}

impl Connection {
    pub(crate) async fn open(builder: Builder) -> Result<Self, Problem> {
        Self::identify(build(builder.follow_topology(true))?).await
    }

    pub(crate) async fn identify(client: Client) -> Result<Self, Problem> {
        let brief = client.with_deadline(Duration::from_secs(4));
        let identity = Arc::new(brief.get_caller_identity(Default::default()).await?);
        Ok(Self { client, identity })
    }
}

/// Builds a client with timeouts for interactive use.
pub(crate) fn build(builder: Builder) -> Result<Client, Problem> {
    // People can wait: a hedged call would show twice in the audit log.
    let builder = builder.crypto_stream(false).hedge_floor(Duration::from_millis(500));
    let builder =
        builder.keep_alive(Duration::from_secs(3)).crypto_deadline(Duration::from_secs(10));
    let builder = builder.connect_timeouts(Duration::from_secs(1), Duration::from_secs(3));
    builder.build().map_err(|error| Problem::unavailable(causes(&error)))
}

fn causes(error: &dyn std::error::Error) -> String {
    error
        .source()
        .map_or_else(|| error.to_string(), |source| format!("{error}: {}", causes(source)))
}

/// What a team member signed in with.
pub(crate) struct Login {
    pub(crate) token: Zeroizing<String>,
    pub(crate) peer: SocketAddr,
    /// The session ends then, even if no node is reachable to refuse the token.
    pub(crate) expires_ms: Option<u64>,
}

pub(crate) struct Session {
    key: Vec<u8>,
    /// The caller of a team session.
    owner: String,
    /// As of the sign-in.
    groups: Groups,
    pub(crate) login: Option<Login>,
    address: IpAddr,
    started: Moment,
    used: Mutex<Moment>,
    pub(crate) csrf: String,
    /// By context.
    pub(crate) connections: Mutex<HashMap<String, Connection>>,
    /// The instance that a page was last opened for.
    pub(crate) instance: Mutex<String>,
    /// The result of the last action, for the next page.
    pub(crate) notice: Mutex<Option<Block>>,
}

impl Session {
    fn is_valid(&self) -> bool {
        let expires_ms = self.login.as_ref().and_then(|login| login.expires_ms);
        expires_ms.is_none_or(|end| crate::view::now_ms() < end)
            && self.started.elapsed() < LIFETIME
            && self.used.lock().elapsed() < IDLE_MAX
    }

    /// Restarts the idle timer.
    pub(crate) fn touch(&self) {
        *self.used.lock() = Moment::now();
    }
}

/// Both lists are oldest first.
#[derive(Default)]
pub(crate) struct Sessions {
    codes: Mutex<Vec<(Vec<u8>, Moment)>>,
    open: Mutex<Vec<Arc<Session>>>,
}

impl Sessions {
    pub(crate) fn new_code(&self) -> String {
        let (code, mut codes) = (random(), self.codes.lock());
        if codes.len() == CODES_MAX {
            codes.remove(0);
        }
        codes.push((hashed(&code), Moment::now()));
        code
    }

    pub(crate) fn redeem(&self, code: &str) -> bool {
        let (wanted, mut codes) = (hashed(code), self.codes.lock());
        let found = codes.iter().position(|(key, _)| *key == wanted);
        found.is_some_and(|index| codes.remove(index).1.elapsed() < CODE_LIFETIME)
    }

    /// Returns a new session and its cookie. At a limit, it replaces the caller's oldest session
    /// or one that [`displaced`] selects.
    pub(crate) fn start(
        &self,
        identity: &v1::GetCallerIdentityResponse,
        address: IpAddr,
        login: Option<Login>,
    ) -> Result<(Arc<Session>, String), Problem> {
        self.remove_expired();
        let (owner, groups) = (identity.caller.as_str(), Groups::of(identity));
        let mut open = self.open.lock();
        let own: Vec<_> = (0..open.len()).filter(|index| open[*index].owner == owner).collect();
        if own.len() == SESSIONS_OF_CALLER_MAX {
            open.remove(own[0]);
        }
        if open.len() == SESSIONS_MAX {
            let full = || Problem::unavailable(t!("sign-in-sessions-full", count = SESSIONS_MAX));
            let all: Vec<_> = open.iter().map(|one| &one.groups).collect();
            let index = displaced(&all, &groups).ok_or_else(full)?;
            open.remove(index);
        }
        let cookie = random();
        let session = Arc::new(Session {
            key: hashed(&cookie),
            owner: owner.to_owned(),
            groups,
            login,
            address,
            started: Moment::now(),
            used: Mutex::new(Moment::now()),
            csrf: random(),
            connections: Mutex::default(),
            instance: Mutex::default(),
            notice: Mutex::default(),
        });
        open.push(Arc::clone(&session));
        Ok((session, cookie))
    }

    /// A session is bound to its address, which the nodes check VPCs against.
    pub(crate) fn find(&self, cookie: &str, address: IpAddr) -> Option<Arc<Session>> {
        let (key, open) = (hashed(cookie), self.open.lock());
        open.iter().find(|one| one.key == key && one.address == address && one.is_valid()).cloned()
    }

    pub(crate) fn end(&self, session: &Session) {
        self.open.lock().retain(|one| one.key != session.key);
    }

    pub(crate) fn remove_expired(&self) {
        self.open.lock().retain(|one| one.is_valid());
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    /// Returns a caller with a role in each scope: an instance, or `""` for the cluster.
    fn caller(name: impl ToString, scopes: &[&str]) -> v1::GetCallerIdentityResponse {
        let grant = |scope: &&str| v1::Grant { instance_id: (*scope).into(), ..Default::default() };
        let grants = scopes.iter().map(grant).collect();
        v1::GetCallerIdentityResponse { caller: name.to_string(), grants, ..Default::default() }
    }

    #[test]
    fn neither_strangers_nor_a_tenant_can_lock_others_out() {
        for crowd in [&[][..], &["a"]] {
            let sessions = Sessions::default();
            let start = |identity| sessions.start(&identity, HERE, None).map(|started| started.1);
            let flood = || (0..200).filter(|n| start(caller(n, crowd)).is_ok()).count();
            // The crowd's admin has granted bob a role too.
            let mut cookies = vec![start(caller("bob", &["a", "b"])).unwrap()];
            assert_eq!(flood(), SESSIONS_MAX - 1);
            for n in 0..30 {
                cookies.push(start(caller(format!("operator-{n}"), &[""])).unwrap());
                cookies.push(start(caller(format!("tenant-{n}"), &["b"])).unwrap());
            }
            assert_eq!(flood(), 0);
            assert!(cookies.iter().all(|cookie| sessions.find(cookie, HERE).is_some()));
            assert_eq!(sessions.open.lock().len(), SESSIONS_MAX);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn code_works_once_and_expires() {
        let sessions = Sessions::default();
        let (first, second) = (sessions.new_code(), sessions.new_code());
        assert!(!sessions.redeem(""));
        assert!(sessions.redeem(&first));
        assert!(!sessions.redeem(&first));
        advance(CODE_LIFETIME).await;
        assert!(!sessions.redeem(&second));
    }

    #[tokio::test(start_paused = true)]
    async fn session_expires_when_idle_and_when_old() {
        let sessions = Sessions::default();
        let [idle, busy] =
            [(); 2].map(|()| sessions.start(&caller("ann", &[]), HERE, None).unwrap().1);
        assert!(sessions.find(&busy, [127, 0, 0, 2].into()).is_none());
        for quarter in 0..32 {
            sessions.find(&busy, HERE).unwrap().touch();
            assert_eq!(sessions.find(&idle, HERE).is_some(), quarter < 2);
            advance(Duration::from_secs(900)).await;
        }
        assert!(sessions.find(&busy, HERE).is_none());
    }

    #[test]
    fn session_ends_with_its_token() {
        let (sessions, now_ms) = (Sessions::default(), crate::view::now_ms());
        for (expires_ms, is_valid) in [(Some(now_ms), false), (Some(u64::MAX), true), (None, true)]
        {
            let login = Login { token: Zeroizing::default(), peer: (HERE, 1).into(), expires_ms };
            let cookie = sessions.start(&caller("ann", &[]), HERE, Some(login)).unwrap().1;
            assert_eq!(sessions.find(&cookie, HERE).is_some(), is_valid);
        }
    }

    #[test]
    fn caller_without_access_displaces_only_its_own_sessions() {
        let sessions = Sessions::default();
        let ann = sessions.start(&caller("ann", &[]), HERE, None).unwrap().1;
        let eve: Vec<_> =
            (0..200).map(|_| sessions.start(&caller("eve", &[]), HERE, None).unwrap().1).collect();
        assert_eq!(eve.iter().filter_map(|cookie| sessions.find(cookie, HERE)).count(), 8);
        let others = (0..200).filter(|name| sessions.start(&caller(name, &[]), HERE, None).is_ok());
        assert_eq!(others.count(), SESSIONS_MAX - 9);
        assert!(sessions.find(&ann, HERE).is_some());
    }
}
