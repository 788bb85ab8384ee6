//! Checks short-lived tokens against the replicated state, and caches the results.

use std::sync::{Arc, OnceLock};

use aws_lc_rs::digest::{SHA256, digest};
use twinkeep_audit::call::Resource;
use twinkeep_core::access_key::AccessKey;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::credential::{Credential, CredentialId, JwtIssuers, Offboarding};
use twinkeep_core::groups::TokenGroups;
use twinkeep_core::id::TokenId;
use twinkeep_core::login::{
    Claims, LoginRole, Method, RoleIdentity, RoleSettings, SecretId, Source, TokenState, Via,
    mac_key_id,
};
use twinkeep_core::name::{CallerName, IssuerName};
use twinkeep_core::record::stamp::Stamp;
use twinkeep_core::record::{Digest, Record, RestoreRecord};
use twinkeep_core::state::{Fault, Read, RowMark};

use crate::error::CallError;
use crate::parse::jwt::{keeps_key, rules_hash};
use crate::parse::login_token::MacKey;
use crate::ports::{ControlPlane, KeyCustody};
use crate::state::audit_detail::add;
use crate::state::budget;
use crate::state::cache::Bounded;
use crate::state::caller::{PresentedGroups, account};
use crate::state::records::{Cached, Records, Stamped};
use crate::state::tenant::Tenant;

/// Room for about 20,000 tokens.
const CACHE_BYTES: usize = 32 << 20;

/// An authentic short-lived token, and what the state says about it.
#[derive(Debug)]
pub struct ShortLived {
    /// What it says.
    pub claims: Claims,
    /// When it expires, with its extensions.
    pub expires_ms: UnixMs,
    /// The time that no renewal can pass now.
    pub limit_ms: UnixMs,
    /// Whether it, a parent or the credential behind it is revoked.
    pub is_revoked: bool,
    /// Its role, unless that is revoked.
    pub role: Option<RoleSettings>,
    /// Its role as key policies see it, if that belongs to an instance.
    pub(crate) identity: Option<RoleIdentity>,
    /// The name under which limits count its calls.
    pub(crate) account: CallerName,
    /// For a JWT role, its issuer. The token does not list the groups.
    pub(crate) groups: Option<Arc<PresentedGroups>>,
    /// The rows that the other fields depend on.
    rows: Vec<Stamped>,
    audit_resources: OnceLock<Vec<Resource>>,
}

impl ShortLived {
    /// Looks up the state of authentic claims.
    pub fn of(claims: Claims, records: &Records) -> Result<Self, Fault> {
        let mut reader = Reader { control: &**records.control(), records, rows: Vec::new() };
        let (mut is_valid, role) = reader.source(&claims.source)?;
        is_valid &= !reader.may_be_offboarded(&claims, role.as_ref())?;
        let (mut is_revoked, mut limit_ms) = (!is_valid, 0);
        let mut expires_ms = claims.max_ms.unwrap_or(UnixMs::MAX);
        for link in claims.parents.iter().chain([&claims.own]) {
            let state = reader.load::<TokenState>(&link.id)?;
            is_revoked |= state.as_ref().is_some_and(|state| state.is_revoked);
            limit_ms = expires_ms;
            expires_ms = limit_ms.min(state.map_or(link.expires_ms, |state| state.expires_ms));
        }
        let account = account(&claims.caller, claims.instance());
        let identity = match (&claims.source, &role) {
            (Source::Role { key, version, .. }, Some(role)) => {
                RoleIdentity::of(key, version.0, role)
            }
            _ => None,
        };
        let groups = role.as_ref().and_then(|role| match &role.method {
            Method::Jwt(jwt) => Some(TokenGroups { issuer: jwt.issuer.clone(), groups: None }),
            _ => None,
        });
        let (rows, audit_resources) = (reader.rows, OnceLock::new());
        Ok(Self {
            claims,
            expires_ms,
            limit_ms,
            is_revoked,
            role,
            identity,
            account,
            groups: groups.map(PresentedGroups::of),
            rows,
            audit_resources,
        })
    }

    /// Returns its id.
    pub const fn id(&self) -> TokenId {
        self.claims.own.id
    }

    /// Returns the resources that name it in audit records, with the role or credential behind it.
    pub(crate) fn audit_resources(&self) -> &[Resource] {
        self.audit_resources.get_or_init(|| {
            let mut all = Vec::new();
            add(&mut all, "token", self.id());
            self.claims.aws_session.iter().for_each(|name| add(&mut all, "aws-session", name));
            match &self.claims.source {
                Source::Role { key, .. } => {
                    add(&mut all, "login-role", key);
                    let issuer = self.groups.as_ref().map(|groups| &groups.token.issuer);
                    issuer.iter().for_each(|issuer| add(&mut all, "jwt-issuer", issuer));
                }
                Source::Token { id, .. } => add(&mut all, "parent-token", id),
                Source::Jwt { issuer, .. } => add(&mut all, "jwt-issuer", &issuer.0),
            }
            if let Some(holder) = &self.claims.holder {
                add(&mut all, "jwt-subject", &holder.subject);
                holder.display_name.iter().for_each(|name| add(&mut all, "display-name", name));
            }
            all
        })
    }

    /// Returns it as the state is now.
    pub fn current(self: &Arc<Self>, records: &Records) -> Result<Arc<Self>, Fault> {
        match self.is_current(records) {
            true => Ok(Arc::clone(self)),
            false => Self::of(self.claims.clone(), records).map(Arc::new),
        }
    }

    pub(crate) fn is_current(&self, records: &Records) -> bool {
        self.rows.iter().all(|row| row.holds(&**records.control()))
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let role = self.role.as_ref().and_then(|role| minicbor::to_vec(role).ok());
        let holder = self.claims.holder.as_ref().map(|it| 1536 + budget::names_bytes(&it.names));
        1344 + role.map_or(0, |bytes| 2 * bytes.len()) + holder.unwrap_or(0)
    }
}

/// Reads records, and notes their rows.
struct Reader<'a> {
    control: &'a dyn ControlPlane,
    records: &'a Records,
    rows: Vec<Stamped>,
}

impl Reader<'_> {
    fn load<R: Record>(&mut self, id: &R::Id) -> Result<Option<R>, Fault> {
        self.rows.push(Stamped::now(self.control, RowMark::of(R::TABLE, &R::row(id))));
        R::load(&*self.control.view(), id)
    }

    /// Returns all issuers, unless this one is deleted or has lost the key.
    fn issuers_with(
        &mut self,
        name: &IssuerName,
        stored_key: Option<Digest>,
    ) -> Result<Option<Cached<JwtIssuers>>, Fault> {
        self.rows.push(Stamped::now(
            self.control,
            RowMark::of(JwtIssuers::TABLE, &JwtIssuers::row(&())),
        ));
        let all = self.records.jwt_issuers()?;
        Ok(all
            .filter(|all| all.issuers.get(name).is_some_and(|(one, _)| keeps_key(one, stored_key))))
    }

    /// Tells whether a token may lack a name of its holder, and is from the JWT of an issuer at
    /// which someone was offboarded since.
    fn may_be_offboarded(
        &mut self,
        claims: &Claims,
        role: Option<&RoleSettings>,
    ) -> Result<bool, Fault> {
        let issuer = match (&claims.source, role.map(|role| &role.method)) {
            (Source::Jwt { issuer: (issuer, ..), .. }, _) => issuer,
            (_, Some(Method::Jwt(jwt))) => &jwt.issuer,
            _ => return Ok(false),
        };
        self.rows.push(Stamped::now(self.control, Offboarding::mark()));
        let last_ms = Stamp::Offboarded.get(&*self.control.view(), issuer)?;
        let (Some(last_ms), Some(holder)) = (last_ms, &claims.holder) else {
            return Ok(last_ms.is_some());
        };
        // A child has its parent's names, so its own age says nothing.
        if claims.parents.is_empty() && claims.issued_ms > last_ms {
            return Ok(false);
        }
        let Some(all) = self.records.jwt_issuers()? else { return Ok(true) };
        Ok(all.issuers.get(issuer).is_none_or(|(one, _)| rules_hash(&all, one) != holder.rules))
    }

    /// Returns whether the credential behind a token is valid, and its role.
    fn source(&mut self, source: &Source) -> Result<(bool, Option<RoleSettings>), Fault> {
        let (key, version, via) = match source {
            Source::Role { key, version, via } => (key, version, via),
            Source::Token { id, .. } => {
                let token = self.load::<Credential>(&CredentialId::Token(*id))?;
                return Ok((token.is_some_and(|token| token.revoked_ms.is_none()), None));
            }
            Source::Jwt { issuer: (name, rule, digest), stored_key, .. } => {
                let Some(all) = self.issuers_with(name, *stored_key)? else {
                    return Ok((false, None));
                };
                return Ok((
                    rule_digest(&*self.control.view(), &all, name, *rule)? == *digest,
                    None,
                ));
            }
        };
        let role =
            self.load::<LoginRole>(key)?.filter(|role| (role.id, role.generation) == *version);
        let is_valid = match (via, role.as_ref().map(|role| &role.settings.method)) {
            (Via::Secret(accessor, id), Some(Method::AppRole(_))) => self
                .load::<SecretId>(&(key.clone(), *accessor))?
                .is_some_and(|secret| secret.id == *id),
            (Via::Jwt(trust_ms, stored_key), Some(Method::Jwt(jwt))) => {
                // That time changes only together with the issuers' row.
                self.issuers_with(&jwt.issuer, *stored_key)?.is_some()
                    && JwtIssuers::trust_changed_ms(&*self.control.view(), &jwt.issuer)?
                        == *trust_ms
            }
            (Via::AccessKey(id), Some(Method::Callers(_))) => {
                self.rows.push(Stamped::now(self.control, Offboarding::mark()));
                match self.load::<AccessKey>(id)?.filter(|key| key.revoked_ms.is_none()) {
                    Some(key) => !Offboarding::blocks(&*self.control.view(), &key.caller)?,
                    None => false,
                }
            }
            _ => false,
        };
        Ok((is_valid, role.map(|role| role.settings)))
    }
}

/// Digests what decides the caller of a JWT that matches an issuer's rule. Later rules do not.
pub fn rule_digest(
    state: &dyn Read,
    all: &JwtIssuers,
    name: &IssuerName,
    rule: usize,
) -> Result<Digest, Fault> {
    let decisive =
        all.issuers.get(name).map(|(one, _)| (one.trust(), &one.audiences, one.rules.get(..=rule)));
    let bytes = minicbor::to_vec((decisive, JwtIssuers::trust_changed_ms(state, name)?))
        .expect("writing to memory cannot fail");
    Ok(Digest(digest(&SHA256, &bytes).as_ref().try_into().expect("SHA-256 gives 32 bytes")))
}

/// Opens the MAC key; `None` if there is none yet. It is never cached, so a seal leaves no copy.
pub fn mac_key(custody: &dyn KeyCustody, records: &Records) -> Result<Option<MacKey>, CallError> {
    let secret = custody.open_access_key(&*records.control().view(), &mac_key_id())?;
    let Some(secret) = secret else { return Ok(None) };
    let restore = RestoreRecord::load(&*records.control().view(), &())?.map(|restore| restore.id);
    Ok(Some(MacKey::new(secret.danger_expose(), records.incarnation()?, restore)))
}

/// The tokens that were used lately.
pub(crate) struct Logins {
    pub(crate) custody: Arc<dyn KeyCustody>,
    /// By the token's SHA-256.
    known: Bounded<[u8; 32], Arc<ShortLived>>,
}

impl Logins {
    pub(crate) fn new(custody: Arc<dyn KeyCustody>) -> Self {
        let bytes = |token: &Arc<ShortLived>| token.heap_bytes();
        Self { custody, known: Bounded::with_budget("short_lived_tokens", CACHE_BYTES, bytes) }
    }

    /// Returns an authentic token, even if it is revoked or has expired.
    pub(crate) fn find(
        &self,
        text: &str,
        sha256: &[u8; 32],
        records: &Records,
    ) -> Result<Option<Arc<ShortLived>>, CallError> {
        let claims = match self.known.get(sha256) {
            Some(known) if known.is_current(records) => return Ok(Some(known)),
            _ => mac_key(&*self.custody, records)?.and_then(|key| key.verify(text)),
        };
        let Some(claims) = claims else { return Ok(None) };
        let token = Arc::new(ShortLived::of(claims, records)?);
        self.known.insert(*sha256, Arc::clone(&token), Tenant::of(token.claims.tenant()));
        Ok(Some(token))
    }
}
