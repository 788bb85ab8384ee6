//! The key sets of JWT issuers, and the tokens that were verified lately.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use metrics::counter;
use parking_lot::Mutex;
use twinkeep_audit::call::Resource;
use twinkeep_core::clock::{Clock, UnixMs};
use twinkeep_core::credential::{JwtIssuer, JwtIssuers, KeySource};
use twinkeep_core::groups::TokenGroups;
use twinkeep_core::id::Revision;
use twinkeep_core::login::JwtHolder;
use twinkeep_core::name::{CallerName, IssuerName};
use twinkeep_core::people::Person;
use twinkeep_files::text::plain;
use twinkeep_outbound::{Client, Guard, Limits, is_transient, trusting};

use crate::error::Unauthenticated;
use crate::metrics::JWKS_FETCHES_TOTAL;
use crate::parse::jwt::{
    Claims, KEY_SET_BYTES_MAX, KeySet, Labels, Signed, UNTRUSTED, Unverified, subject_name,
};
use crate::state::audit_detail::add;
use crate::state::budget;
use crate::state::cache::Bounded;
use crate::state::caller::PresentedGroups;
use crate::state::people::SeenPeople;
use crate::state::records::Records;

/// The memory of a verified token without its groups and texts, and of all tokens.
const VERIFIED_BYTES: usize = 256;
const CACHE_BYTES: usize = 96 << 20;
/// How long a token's signature is not checked again.
const VERIFIED_MS: u64 = 60_000;
/// How long a fetched key set is used before it is fetched again.
const REFRESH_MS: u64 = 5 * 60_000;
/// How long it is used while its server is unreachable.
const KEPT_MS: u64 = 24 * 3_600_000;
/// The least time between two fetches, whatever tokens arrive.
const RETRY_MS: u64 = 10_000;
/// How long a token that an older key set can verify waits for the new one.
const REFRESH_WAIT: Duration = Duration::from_millis(500);
/// Most calls that wait for key sets. They are not authenticated yet, and each holds a permit of
/// the audit log.
const WAITERS_MAX: usize = 256;
/// How long stored keys are reported as outdated after they failed to verify a token.
const OUTDATED_MS: u64 = 24 * 3_600_000;
const NO_KEYS: Unauthenticated = Unauthenticated::Unverifiable(
    "this node cannot load the keys of the JWT's issuer; its log says why",
);
const FETCH: Limits = Limits { time: Duration::from_secs(3), response_bytes: KEY_SET_BYTES_MAX };

/// A token whose issuer's signature was verified.
#[derive(Debug)]
pub struct Verified {
    /// The token's claims.
    pub claims: Claims,
    /// Whom it was issued to.
    pub holder: JwtHolder,
    /// The issuer whose key verified it.
    pub issuer: IssuerName,
    /// Its name in audit records.
    pub(crate) audit_resources: Vec<Resource>,
    /// Its groups, if the issuer has a groups claim.
    pub(crate) groups: Option<Arc<PresentedGroups>>,
    revision: Revision,
    checked_ms: UnixMs,
}

/// Leaves out the groups that cannot be named, since they have neither an Allow nor a Deny.
pub(crate) fn presented_groups(
    issuer: &IssuerName,
    names: Option<Vec<String>>,
) -> Arc<PresentedGroups> {
    let groups = names.map(|names| {
        let named = names.iter().filter_map(|name| CallerName::of_group(issuer, name));
        Vec::from_iter(BTreeSet::from_iter(named))
    });
    PresentedGroups::of(TokenGroups { issuer: issuer.clone(), groups })
}

/// Returns the resources that name a JWT in audit records.
pub(crate) fn audit_resources(issuer: &IssuerName, claims: &Claims) -> Vec<Resource> {
    let mut all = Vec::new();
    add(&mut all, "jwt-issuer", issuer);
    add(&mut all, "jwt-subject", &claims.subject);
    add_labels(&mut all, &claims.labels);
    all
}

pub(crate) fn add_labels(resources: &mut Vec<Resource>, labels: &Labels) {
    labels.display_name.iter().for_each(|name| add(resources, "display-name", name));
    labels.claims.iter().for_each(|claim| add(resources, "jwt-claim", claim));
}

impl Verified {
    /// Describes its holder, unless the issuer selects nothing to show, or the rule gives all its
    /// tokens one caller.
    fn person(&self, issuer: &JwtIssuer) -> Option<Person> {
        let has_details = issuer.display_claim.is_some() || issuer.groups_claim.is_some();
        let is_personal = issuer.rules.get(self.claims.rule)?.caller.contains('{');
        (has_details && is_personal).then(|| {
            let name = self.claims.labels.display_name.clone().unwrap_or_default();
            let groups = self.groups.as_ref().map(|groups| &groups.token);
            let Claims { caller, subject, .. } = &self.claims;
            Person {
                subject_name: (!subject.is_empty())
                    .then(|| subject_name(&self.issuer, issuer, subject)),
                ..Person::new(caller.clone(), self.issuer.clone(), name, groups)
            }
        })
    }

    /// Tells whether its issuer is unchanged.
    pub(crate) fn is_trusted_by(&self, all: &JwtIssuers) -> bool {
        all.issuers.get(&self.issuer).is_some_and(|(_, revision)| *revision == self.revision)
    }
}

#[derive(Clone, Default)]
struct Loaded {
    keys: Option<(Arc<KeySet>, UnixMs)>,
    tried_ms: Option<UnixMs>,
    failed: bool,
    /// When stored keys last failed to verify an unexpired token.
    outdated_ms: Option<UnixMs>,
}

impl Loaded {
    fn may_try(&self, now_ms: UnixMs) -> bool {
        self.tried_ms.is_none_or(|tried_ms| now_ms.abs_diff(tried_ms) >= RETRY_MS)
    }

    fn younger_than(&self, age_ms: u64, now_ms: UnixMs) -> Option<Arc<KeySet>> {
        self.keys
            .clone()
            .filter(|(_, at_ms)| now_ms.abs_diff(*at_ms) < age_ms)
            .map(|(keys, _)| keys)
    }
}

/// The keys of one revision of an issuer.
#[derive(Default)]
struct Slot {
    loading: tokio::sync::Mutex<()>,
    loaded: Mutex<Loaded>,
}

pub(crate) struct Jwts {
    guard: Arc<Guard>,
    clock: Arc<dyn Clock>,
    waiters: Arc<tokio::sync::Semaphore>,
    slots: Mutex<HashMap<(IssuerName, Revision), Arc<Slot>>>,
    /// By the token's SHA-256.
    verified: Bounded<[u8; 32], Arc<Verified>>,
    pub(super) people: SeenPeople,
}

impl Jwts {
    pub(crate) fn new(guard: Arc<Guard>, clock: Arc<dyn Clock>) -> Self {
        // Registered at zero, so that an alert sees the first failure as an increase.
        for outcome in ["done", "failed"] {
            counter!(JWKS_FETCHES_TOTAL, "outcome" => outcome).increment(0);
        }
        Self {
            guard,
            clock,
            waiters: Arc::new(tokio::sync::Semaphore::new(WAITERS_MAX)),
            slots: Mutex::default(),
            people: SeenPeople::default(),
            verified: Bounded::with_budget("jwts", CACHE_BYTES, |one: &Arc<Verified>| {
                let groups = one.groups.iter().filter_map(|it| it.token.groups.as_deref());
                VERIFIED_BYTES
                    + 896 * one.audit_resources.len()
                    + budget::names_bytes(&one.holder.names)
                    + groups.map(budget::names_bytes).sum::<usize>()
            }),
        }
    }

    /// Returns the cached result for a token that needs no new verification.
    pub(crate) fn known(
        &self,
        sha256: &[u8; 32],
        all: &JwtIssuers,
        now_ms: UnixMs,
    ) -> Option<Arc<Verified>> {
        let holds = |known: &Arc<Verified>| {
            now_ms < known.claims.expires_ms
                && now_ms.abs_diff(known.checked_ms) < VERIFIED_MS
                && known.is_trusted_by(all)
        };
        self.verified.get(sha256).filter(holds)
    }

    /// Verifies a token against each issuer that has its `iss`. Several Kubernetes clusters may
    /// have the same.
    pub(crate) async fn verify(
        &self,
        token: &Unverified<'_>,
        sha256: [u8; 32],
        all: &JwtIssuers,
        records: &Records,
    ) -> Result<Arc<Verified>, Unauthenticated> {
        let mut refusal = UNTRUSTED;
        for (name, (issuer, revision)) in
            all.issuers.iter().filter(|(_, (issuer, _))| issuer.issuer == token.issuer())
        {
            let keys = self.keys(self.slot(name, *revision, all), name, issuer, token).await;
            let keys = keys.ok_or(NO_KEYS);
            let checked_ms = self.clock.unix_ms();
            let signed = keys.and_then(|keys| token.signed_by(issuer, &keys));
            match signed.and_then(|signed| Ok((signed.by_rules(checked_ms)?, signed.holder(all)))) {
                Ok((mut claims, holder)) => {
                    let groups = issuer.groups_claim.as_ref();
                    let verified = Arc::new(Verified {
                        groups: groups.map(|_| presented_groups(name, claims.groups.take())),
                        audit_resources: audit_resources(name, &claims),
                        claims,
                        holder,
                        issuer: name.clone(),
                        revision: *revision,
                        checked_ms,
                    });
                    if let Some(person) = verified.person(issuer) {
                        self.people.note(person);
                    }
                    let tenant = records.tenant_of(&verified.claims.caller);
                    self.verified.insert(sha256, Arc::clone(&verified), tenant);
                    return Ok(verified);
                }
                Err(error) if refusal == UNTRUSTED => refusal = error,
                Err(_) => {}
            }
        }
        if refusal == UNTRUSTED {
            all.issuers.keys().for_each(|name| self.note_untrusted(token, name, all));
        }
        Err(refusal)
    }

    /// Verifies the signature of a login's token. The result is not cached: the issuer's rules may
    /// refuse a token that a role accepts.
    pub(crate) async fn verify_for<'a>(
        &self,
        token: &Unverified<'_>,
        name: &IssuerName,
        all: &'a JwtIssuers,
    ) -> Result<Signed<'a>, Unauthenticated> {
        let (issuer, revision) = all
            .issuers
            .get(name)
            .filter(|(one, _)| one.issuer == token.issuer())
            .ok_or(UNTRUSTED)?;
        let keys = self.keys(self.slot(name, *revision, all), name, issuer, token).await;
        let keys = keys.ok_or(NO_KEYS)?;
        token.signed_by(issuer, &keys).inspect_err(|_| self.note_untrusted(token, name, all))
    }

    /// Anyone can send such a token, so nothing of it is kept.
    fn note_untrusted(&self, token: &Unverified<'_>, name: &IssuerName, all: &JwtIssuers) {
        let now_ms = self.clock.unix_ms();
        if let Some((issuer, revision)) = all.issuers.get(name)
            && issuer.issuer == token.issuer()
            && matches!(issuer.keys, KeySource::Static(_))
            && token.last_valid_ms().is_some_and(|last_ms| last_ms >= now_ms)
        {
            self.slot(name, *revision, all).loaded.lock().outdated_ms = Some(now_ms);
        }
    }

    /// Returns the issuers whose stored keys have lately failed to verify a token, and when.
    pub(crate) fn outdated(&self, all: &JwtIssuers) -> Vec<(IssuerName, UnixMs)> {
        let now_ms = self.clock.unix_ms();
        let outdated = all.issuers.iter().filter_map(|(name, (_, revision))| {
            let at_ms = self.slot(name, *revision, all).loaded.lock().outdated_ms?;
            (now_ms.abs_diff(at_ms) < OUTDATED_MS).then(|| (name.clone(), at_ms))
        });
        outdated.collect()
    }

    /// Returns the issuer and claims of a token that may have expired, for an audit record. It
    /// uses only keys that are loaded, and authenticates nobody.
    pub(crate) fn identify(&self, text: &str, all: &JwtIssuers) -> Option<(IssuerName, Claims)> {
        let token = Unverified::parse(text).ok()?;
        let at_ms = token.last_valid_ms()?;
        let mut issuers = all.issuers.iter().filter(|(_, (one, _))| one.issuer == token.issuer());
        issuers.find_map(|(name, (issuer, revision))| {
            let (keys, _) = self.slot(name, *revision, all).loaded.lock().keys.clone()?;
            Some((name.clone(), token.verify(issuer, &keys, at_ms).ok()?))
        })
    }

    fn slot(&self, name: &IssuerName, revision: Revision, all: &JwtIssuers) -> Arc<Slot> {
        let mut slots = self.slots.lock();
        slots.retain(|(name, revision), _| {
            all.issuers.get(name).is_some_and(|(_, now)| now == revision)
        });
        Arc::clone(slots.entry((name.clone(), revision)).or_default())
    }

    async fn keys(
        &self,
        slot: Arc<Slot>,
        name: &IssuerName,
        issuer: &JwtIssuer,
        token: &Unverified<'_>,
    ) -> Option<Arc<KeySet>> {
        let (before, now_ms) = (slot.loaded.lock().clone(), self.clock.unix_ms());
        let has_key = |age_ms| {
            before.younger_than(age_ms, now_ms).is_some_and(|keys| keys.has_key_for(token))
        };
        if !has_key(REFRESH_MS)
            && before.may_try(now_ms)
            && let Ok(waiter) = Arc::clone(&self.waiters).try_acquire_owned()
        {
            let (slot, name, issuer) = (Arc::clone(&slot), name.clone(), issuer.clone());
            let (guard, clock) = (Arc::clone(&self.guard), Arc::clone(&self.clock));
            // In a task, so that a caller cannot cancel it by disconnecting and start another.
            let loading = tokio::spawn(async move {
                let (_waiter, _only_one) = (waiter, slot.loading.lock().await);
                if !slot.loaded.lock().may_try(clock.unix_ms()) {
                    return;
                }
                let keys = load(guard, &issuer).await;
                let keys = keys
                    .inspect_err(|error| {
                        tracing::warn!(
                            issuer = %name,
                            error,
                            "cannot load the keys of a JWT issuer"
                        )
                    })
                    .ok();
                let (mut loaded, now_ms) = (slot.loaded.lock(), clock.unix_ms());
                (loaded.tried_ms, loaded.failed) = (Some(now_ms), keys.is_none());
                loaded.keys = keys.map(|keys| (Arc::new(keys), now_ms)).or(loaded.keys.take());
            });
            // A server that is known to be down delays no call that the cached keys can verify.
            match has_key(KEPT_MS) {
                true if before.failed => {}
                true => drop(tokio::time::timeout(REFRESH_WAIT, loading).await),
                false => drop(loading.await),
            }
        }
        slot.loaded.lock().younger_than(KEPT_MS, self.clock.unix_ms())
    }
}

/// Reads or fetches an issuer's keys.
pub async fn load(guard: Arc<Guard>, issuer: &JwtIssuer) -> Result<KeySet, String> {
    let url = match &issuer.keys {
        KeySource::Static(json) => return KeySet::parse(json.as_bytes()),
        KeySource::Url(url) => Some(url.clone()),
        KeySource::Discovery => None,
    };
    let fetch = async {
        let client =
            Client::new(Some(guard), trusting(&issuer.ca_pem).map_err(|error| error.to_string())?);
        let url = match url {
            Some(url) => url,
            None => discover(&client, &issuer.issuer).await?,
        };
        KeySet::parse(&get(&client, &url).await?)
    };
    let keys = fetch.await;
    counter!(JWKS_FETCHES_TOTAL, "outcome" => if keys.is_ok() { "done" } else { "failed" })
        .increment(1);
    keys.map_err(|problem| plain(&problem))
}

async fn discover(client: &Client, issuer: &str) -> Result<String, String> {
    let body =
        get(client, &format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')))
            .await?;
    let configuration: serde_json::Value =
        twinkeep_files::json::from_slice(&body).unwrap_or_default();
    let url = configuration["jwks_uri"].as_str().filter(|_| configuration["issuer"] == issuer);
    Ok(url
        .ok_or(
            "the OpenID configuration has no `jwks_uri`, or its `issuer` differs; check for a \
             trailing slash",
        )?
        .to_owned())
}

/// Parses an HTTPS URL without credentials.
pub fn https_url(text: &str) -> Result<http::Uri, &'static str> {
    let is_plain = |uri: &http::Uri| {
        text.len() <= 2048
            && uri.scheme_str() == Some("https")
            && uri.authority().is_some_and(|host| !host.as_str().contains('@'))
    };
    text.parse()
        .ok()
        .filter(is_plain)
        .ok_or("keys are fetched only from an https:// URL without a user name")
}

async fn get(client: &Client, url: &str) -> Result<Bytes, String> {
    let uri = https_url(url)?;
    let request = http::Request::get(&uri).body(Bytes::new()).map_err(|error| error.to_string())?;
    let response = Box::pin(client.send_with_retries(request, FETCH)).await;
    let response = response.map_err(|error| format!("{uri}: {error}"))?;
    match response.status() {
        http::StatusCode::OK => Ok(response.into_body()),
        status if is_transient(status) => Err(format!("{uri} returned {status}; try again later")),
        status => Err(format!(
            "{uri} returned {status}; it must be readable without credentials or redirects, or \
             give the key set itself"
        )),
    }
}
