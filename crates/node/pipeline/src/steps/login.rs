//! Authenticates logins and short-lived tokens, and limits what those can do (ADR 96).

use std::net::IpAddr;
use std::sync::Arc;

use twinkeep_core::access::{Role, Scope};
use twinkeep_core::clock::UnixMs;
use twinkeep_core::credential::{CredentialId, JwtIssuers};
use twinkeep_core::id::InstanceId;
use twinkeep_core::login::{
    AuthMount, Claims, DeletedRole, JwtHolder, JwtRole, Link, LoginRole, Method, RoleKey, SecretId,
    Selector, Source, Via, admits,
};
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{Binding, Record as _};
use twinkeep_core::tenancy::BindingEdit;
use twinkeep_proto::v1;
use twinkeep_state::command::Command;

use super::audit::PendingRecord;
use super::authenticate::{Authenticated, Proof};
use super::bearer::Presented;
use super::holder::{Evidence, Holder};
use super::trails::Attribution;
use super::{AdmittedCall, Gate, Peer, Principal, aws_session};
use crate::error::{CallError, Invalid, Unauthenticated};
use crate::parse::jwt::{UNTRUSTED, Unverified};
use crate::parse::reference::InstanceRef;
use crate::parse::{field, login_token};
use crate::ports::Freshness;
use crate::state::Caches;
use crate::state::jwts::add_labels;
use crate::state::logins::{ShortLived, mac_key};
use crate::state::records::Records;

/// One error for every cause, so that a stranger learns nothing about roles.
pub const INVALID_SECRET_ID: Unauthenticated = Unauthenticated::Signature(
    "invalid role or secret ID: one is unknown on this mount, or the secret id was revoked, has \
     expired or is used up; check them, and name the instance (VAULT_NAMESPACE or --instance)",
);
const INVALID_JWT: Unauthenticated = Unauthenticated::Signature(
    "the role is unknown on this mount, or does not accept the JWT's issuer, audience, claims or \
     age; check them, and name the instance (VAULT_NAMESPACE or --instance). The login's audit \
     record has the cause",
);
const INVALID_WEB_IDENTITY: Unauthenticated = Unauthenticated::Signature(
    "the role does not exist in this account, or does not accept the JWT's issuer, audience, \
     claims or age; see `twinkeep access login-role describe sts/NAME`. The login's audit record \
     has the cause",
);
const UNKNOWN: Unauthenticated = Unauthenticated::Signature(
    "the token is damaged, belongs to another cluster, or predates a restore or recovery; sign in \
     again",
);
const OTHER_ADDRESS: Unauthenticated = Unauthenticated::Signature(
    "the source address is outside the CIDRs of the login role or secret id",
);
const OTHER_ENDPOINT: Unauthenticated =
    Unauthenticated::Signature("the token belongs to another instance than this endpoint");

/// What the proof in a login has shown.
struct Proven {
    via: Via,
    /// When the token must expire with its JWT.
    until_ms: Option<UnixMs>,
    holder: Option<JwtHolder>,
}

impl Proven {
    const fn of(via: Via) -> Self {
        Self { via, until_ms: None, holder: None }
    }
}

/// Returns a refusal, unless the credential may be newer than this node's state.
pub(super) fn unless_stale(refusal: Unauthenticated, records: &Records) -> CallError {
    match records.control().freshness() {
        Freshness::Fresh => refusal.into(),
        Freshness::Stale { .. } => Unauthenticated::Unverifiable(
            "this node does not accept the credential and has not heard from a leader; call \
             another node",
        )
        .into(),
    }
}

pub(super) fn source(peer: &Peer) -> Option<IpAddr> {
    peer.remote.map(|remote| remote.ip().to_canonical())
}

/// Finds an authentic token, and confines its peer to the token's instance.
pub(super) fn find(
    bearer: &Presented,
    caches: &Caches,
) -> Result<Option<Arc<ShortLived>>, CallError> {
    let token = caches.logins.find(&bearer.text, &bearer.sha256, &caches.records)?;
    if let Some(ShortLived { claims, groups, .. }) = token.as_deref() {
        bearer.groups.lock().clone_from(groups);
        bearer.instance.get_or_init(|| claims.instance());
        if let Source::Jwt { default_instance, .. } = claims.source {
            *bearer.default_instance.lock() = default_instance;
        }
    }
    Ok(token)
}

/// Authenticates a call with a short-lived token.
pub(super) fn short_lived(
    bearer: &Presented,
    peer: &Peer,
    caches: &Caches,
    now_ms: UnixMs,
) -> Result<Authenticated, CallError> {
    let token = find(bearer, caches)?.ok_or_else(|| unless_stale(UNKNOWN, &caches.records))?;
    if token.claims.max_ms.is_some_and(|max_ms| max_ms <= now_ms) {
        return Err(Unauthenticated::TokenExpired.into());
    }
    if token.expires_ms <= now_ms {
        return Err(unless_stale(Unauthenticated::TokenExpired, &caches.records));
    }
    accept(token, peer, &caches.records)
}

fn accept(
    token: Arc<ShortLived>,
    peer: &Peer,
    records: &Records,
) -> Result<Authenticated, CallError> {
    if token.is_revoked {
        return Err(unless_stale(
            Unauthenticated::Revoked(CredentialId::Token(token.id())),
            records,
        ));
    }
    if token.role.as_ref().is_some_and(|role| !admits(&role.token_cidrs, source(peer))) {
        return Err(OTHER_ADDRESS.into());
    }
    if token.claims.instance().zip(peer.instance).is_some_and(|(own, endpoint)| own != endpoint) {
        return Err(OTHER_ENDPOINT.into());
    }
    let (name, expires_ms) = (token.claims.caller.clone(), token.expires_ms);
    Ok(Authenticated::new(name, Some(expires_ms), Proof::ShortLived(token)))
}

impl Gate {
    /// Returns the role that a login selects, without checking its proof.
    pub fn login_role(&self, request: &v1::LoginRequest, peer: &Peer) -> Option<LoginRole> {
        role_of(request, peer, &self.caches.records).ok()?
    }

    /// Tells whether a login selects a role that accepts its JWT.
    pub async fn role_accepts_jwt(&self, request: &v1::LoginRequest, peer: &Peer) -> bool {
        let method = self.login_role(request, peer).map(|role| role.settings.method);
        let (Some(Method::Jwt(role)), Ok(jwt), Ok(Some(all))) =
            (method, Unverified::parse(&request.jwt), self.caches.records.jwt_issuers())
        else {
            return false;
        };
        let signed = self.caches.jwts.verify_for(&jwt, &role.issuer, &all).await;
        signed.is_ok_and(|signed| signed.check_role(&role, self.clock.unix_ms()).is_ok())
    }

    /// Tells whether a login would write, because its secret id has a use count.
    pub fn is_counted_login(&self, request: &v1::LoginRequest, peer: &Peer) -> bool {
        let records = &self.caches.records;
        let secret = self.login_role(request, peer).and_then(|role| {
            let key = mac_key(&*self.caches.logins.custody, records).ok()??;
            let id = (role.key, key.accessor(role.id, &request.secret_id));
            SecretId::load(&*records.control().view(), &id).ok()?
        });
        secret.is_some_and(|secret| secret.uses_left.is_some())
    }

    /// Checks the proof in a login. The call then runs with the token that it will return.
    pub(super) async fn log_in(
        &self,
        request: &v1::LoginRequest,
        record: &PendingRecord,
    ) -> Result<Authenticated, CallError> {
        let (records, peer) = (&self.caches.records, &*record.peer);
        let session = request.aws_session.as_ref();
        let (role, Proven { via, until_ms, holder }) = match (&peer.principal, session) {
            (Principal::AccessKey(signed), Some(_)) => {
                record.set_principal(peer.principal(Some(&signed.caller)));
                let role = role_of(request, peer, records)?;
                if role.is_none() {
                    note_missing_role(request, record, records)?;
                }
                let (role, via) = aws_session::assume(role, signed, record, records)?;
                note_role(record, &role.key, &role.settings.caller);
                record.annotate(|fields| fields.detail("source-caller", &signed.caller));
                (role, Proven::of(via))
            }
            _ => self.check_proof(request, record).await?,
        };
        let (aws_session, session_s) =
            session.map(|wanted| aws_session::terms(wanted, &role)).transpose()?.unzip();
        let (LoginRole { key, id, generation, settings, .. }, issued_ms) =
            (role, self.clock.unix_ms());
        let [ttl_s, max_ttl_s] = session_s.map_or([settings.ttl_s, settings.max_ttl_s], |s| [s; 2]);
        let after = |seconds: u32| issued_ms + u64::from(seconds) * 1000;
        let max_ms = (max_ttl_s != 0).then(|| after(max_ttl_s)).into_iter().chain(until_ms).min();
        let expires_ms = after(ttl_s).min(max_ms.unwrap_or(UnixMs::MAX));
        let claims = Claims {
            own: Link { id: login_token::new_id(self.cluster)?, expires_ms },
            caller: settings.caller,
            source: Source::Role { key, version: (id, generation), via },
            issued_ms,
            max_ms,
            parents: Vec::new(),
            aws_session,
            holder,
        };
        accept(Arc::new(ShortLived::of(claims, records)?), peer, records)
    }

    /// Finds the role of a login, and checks the secret id or JWT.
    async fn check_proof(
        &self,
        request: &v1::LoginRequest,
        record: &PendingRecord,
    ) -> Result<(LoginRole, Proven), CallError> {
        let (records, peer) = (&self.caches.records, &*record.peer);
        let key = mac_key(&*self.caches.logins.custody, records)?;
        let jwt = Some(request.jwt.trim())
            .filter(|jwt| !jwt.is_empty())
            .map(Unverified::parse)
            .transpose()?;
        let refusal = match (&jwt, &request.aws_session) {
            (None, _) => INVALID_SECRET_ID,
            // Its sender knows this anyway, and it does not depend on the role.
            (Some(jwt), _) if jwt.is_untimely(self.clock.unix_ms()) => {
                Unauthenticated::TokenExpired
            }
            (Some(_), None) => INVALID_JWT,
            (Some(_), Some(_)) => INVALID_WEB_IDENTITY,
        };
        let unknown = || match &refusal {
            Unauthenticated::TokenExpired => refusal.clone().into(),
            _ => unless_stale(refusal.clone(), records),
        };
        let Some((role, key)) = role_of(request, peer, records)?.zip(key) else {
            note_missing_role(request, record, records)?;
            if let Some(jwt) = &jwt {
                self.check_keys_load(jwt).await?;
            }
            return Err(unknown());
        };
        note_role(record, &role.key, &role.settings.caller);
        let proven = match (&role.settings.method, &jwt) {
            (Method::AppRole(app), None) => {
                let accessor = key.accessor(role.id, &request.secret_id);
                let secret =
                    SecretId::load(&*records.control().view(), &(role.key.clone(), accessor))?;
                record.annotate(|fields| fields.detail("secret-id", accessor));
                let secret = secret
                    .filter(|secret| secret.is_valid(self.clock.unix_ms()))
                    .ok_or_else(unknown)?;
                if !admits(&app.secret_cidrs, source(peer)) || !admits(&secret.cidrs, source(peer))
                {
                    return Err(OTHER_ADDRESS.into());
                }
                Proven::of(Via::Secret(accessor, secret.id))
            }
            (Method::Jwt(wanted), Some(jwt)) => {
                drop(key);
                self.check_jwt(wanted, jwt, record).await?.ok_or_else(unknown)?
            }
            _ => return Err(unknown()),
        };
        Ok((role, proven))
    }

    /// Fails as a login to a role of the JWT's issuer would, if the issuer's keys cannot be loaded.
    async fn check_keys_load(&self, jwt: &Unverified<'_>) -> Result<(), CallError> {
        let Some(all) = self.caches.records.jwt_issuers()? else { return Ok(()) };
        for name in all.issuers.keys() {
            match self.caches.jwts.verify_for(jwt, name, &all).await {
                Err(refusal) if refusal != UNTRUSTED => return Err(refusal.into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns `None` unless the role accepts the JWT. Only the audit record says why not, because
    /// anyone may have a JWT from a public issuer.
    async fn check_jwt(
        &self,
        role: &JwtRole,
        jwt: &Unverified<'_>,
        record: &PendingRecord,
    ) -> Result<Option<Proven>, CallError> {
        let records = &self.caches.records;
        // First, so that an issuer that is replaced meanwhile gives a token that is already
        // revoked.
        let trust_ms = JwtIssuers::trust_changed_ms(&*records.control().view(), &role.issuer)?;
        let Some(all) = records.jwt_issuers()? else { return Ok(None) };
        let refused = |cause: Unauthenticated| {
            record.annotate(|fields| fields.detail("login-refusal", cause));
            Ok(None)
        };
        let signed = match self.caches.jwts.verify_for(jwt, &role.issuer, &all).await {
            Err(refusal) if refusal == UNTRUSTED => return refused(refusal),
            result => result?,
        };
        record.annotate(|fields| {
            fields.detail("jwt-issuer", &role.issuer);
            fields.detail("jwt-subject", signed.subject());
            add_labels(&mut fields.resources, &signed.labels());
        });
        match signed.check_role(role, self.clock.unix_ms()) {
            Ok(until_ms) => {
                let until_ms = (role.expires_with_jwt || signed.is_extended()).then_some(until_ms);
                let via = Via::Jwt(trust_ms, signed.stored_key);
                Ok(Some(Proven { via, until_ms, holder: Some(signed.holder(&all)) }))
            }
            Err(cause) => refused(cause),
        }
    }
}

fn role_of(
    request: &v1::LoginRequest,
    peer: &Peer,
    records: &Records,
) -> Result<Option<LoginRole>, CallError> {
    let (Some(scope), mount, selector) = selected(request, peer, records)? else { return Ok(None) };
    Ok(LoginRole::find(&*records.control().view(), scope, &mount, &selector)?)
}

/// Returns where a login looks for its role. The scope is `None` for an unknown instance name.
fn selected(
    request: &v1::LoginRequest,
    peer: &Peer,
    records: &Records,
) -> Result<(Option<InstanceId>, AuthMount, Selector), CallError> {
    let given = [&request.role_id, &request.secret_id, &request.role, &request.jwt];
    let (selector, default) = match given.map(|text| !text.trim().is_empty()) {
        [true, true, false, false] => {
            (Selector::Id(field::parse("role_id", &request.role_id)?), "approle")
        }
        [false, false, true, has_jwt] if has_jwt || peer.access_key().is_some() => {
            (Selector::Name(field::parse("role", &request.role)?), "jwt")
        }
        _ => {
            return Err(Invalid::Missing {
                field: "the proof",
                hint: "give role_id and secret_id, or role and jwt",
            }
            .into());
        }
    };
    let mount: AuthMount =
        field::parse("mount", if request.mount.is_empty() { default } else { &request.mount })?;
    let scope = match field::optional("instance_id", &request.instance_id)? {
        None => peer.instance.or(Some(InstanceId::CLUSTER)),
        Some(InstanceRef::Id(id)) => Some(id),
        Some(InstanceRef::Name(name)) => records.instance_named(&name)?,
    };
    Ok((scope, mount, selector))
}

/// Records the mount of a login that finds no role, and the role if it was deleted lately.
fn note_missing_role(
    request: &v1::LoginRequest,
    record: &PendingRecord,
    records: &Records,
) -> Result<(), CallError> {
    let (scope, mount, selector) = selected(request, &record.peer, records)?;
    let find = |scope| DeletedRole::find(&*records.control().view(), scope, &mount, &selector);
    let deleted = scope.map(find).transpose()?.flatten();
    record.annotate(|fields| fields.detail("login-mount", &mount));
    match deleted {
        // The record belongs to the caller of the AccessKey.
        Some(role) if record.peer.access_key().is_some() => {
            record.annotate(|fields| fields.detail("login-role", &role.key));
        }
        Some(role) => note_role(record, &role.key, &role.caller),
        None => return Ok(()),
    }
    record.annotate(|fields| fields.detail("login-refusal", "the role was deleted"));
    Ok(())
}

/// Puts a login in its role's trail. If it is refused, it has the role's own budget of records.
fn note_role(record: &PendingRecord, role: &RoleKey, caller: &CallerName) {
    let holder = Holder::new(caller, false).with("login-role", role);
    record.annotate(|fields| {
        fields.instance = Some(role.instance);
        holder.annotate(fields);
    });
    let holder = Holder { evidence: Evidence::Unverified, ..holder };
    record.set_attribution(Attribution { holder, foreign: Vec::new() });
}

impl AdmittedCall {
    /// Refuses a confined token's write if `apply` would credit its caller with roles from outside
    /// the instance.
    pub(super) fn check_actor(&self, command: &Command) -> Result<(), CallError> {
        if self.authenticated.instance().is_none() || matches!(command, Command::Login(_)) {
            return Ok(());
        }
        // An empty new binding counts against any instance that its creator administers.
        let creates_empty_binding = match command {
            Command::Binding(change) if matches!(change.edit, BindingEdit::Revoke(_)) => {
                Binding::load(&*self.records().control().view(), &change.caller)?.is_none()
            }
            _ => false,
        };
        let whole = self.records().caller(self.caller())?;
        let mut outside =
            whole.binding.grants.iter().filter(|grant| !self.binding().grants.contains(grant));
        if outside.any(|grant| {
            grant.scope == Scope::Cluster || grant.role == Role::Admin && creates_empty_binding
        }) {
            return Err(CallError::NeedsMoreAccess(
                "this login role's caller has roles outside the instance, so its tokens cannot \
                 make this change; give the role a caller of its own",
            ));
        }
        Ok(())
    }
}
