//! Resolves a call's credential to a caller, and tells later whether it was revoked meanwhile.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use twinkeep_core::access_key::AccessKeyId;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::credential::{Credential, CredentialId, JwtIssuers, Serial};
use twinkeep_core::id::{ClusterId, InstanceId};
use twinkeep_core::login::RoleIdentity;
use twinkeep_core::name::CallerName;
use twinkeep_core::state::Fault;

use super::bearer::Presented;
use super::message::AuditFields;
use super::principal::{Peer, Principal};
use crate::error::{CallError, Unauthenticated};
use crate::parse::jwt::{UNTRUSTED, Unverified};
use crate::ports::Freshness;
use crate::state::Caches;
use crate::state::caller::Caller;
use crate::state::client_key::ParsedClientKey;
use crate::state::jwts::Verified;
use crate::state::logins::ShortLived;
use crate::state::records::{Cached, CallerCas, Records, Stamped};

const UNKNOWN_TOKEN: Unauthenticated =
    Unauthenticated::Signature("the bearer token is unknown or incomplete");
const TWO_CALLERS: Unauthenticated = Unauthenticated::Signature(
    "the request has a client certificate and a token that may belong to another caller; send only \
     one of them",
);

/// A caller who has proven its name.
#[derive(Clone)]
pub(crate) struct Authenticated {
    pub name: CallerName,
    /// When the credential expires.
    pub expires_ms: Option<UnixMs>,
    pub(crate) proof: Proof,
    /// The state of the offboardings in which none blocked it, once that was checked.
    pub(super) cleared: Option<Stamped>,
}

/// The credential, with the state that validated it.
#[derive(Clone)]
pub enum Proof {
    /// Its serial number, whether it is revoked, and its CA.
    Certificate(Serial, Cached<bool>, IssuedBy),
    /// A bearer token.
    Token(Cached<Credential>),
    /// A JWT, and the issuers that were trusted when it was verified.
    Jwt(Arc<Verified>, Cached<JwtIssuers>),
    /// A token from a login, or a child token.
    ShortLived(Arc<ShortLived>),
    /// A request signed with an AccessKey.
    AccessKey(AccessKeyId),
    /// A request signed with a client key.
    ClientKey(Cached<ParsedClientKey>),
}

/// The generation of a certificate's CA, with the state that trusted it.
#[derive(Clone)]
pub struct IssuedBy {
    pub generation: u32,
    /// When the CA signed the certificate.
    pub(super) at_ms: UnixMs,
    trusted: Cached<CallerCas>,
}

impl IssuedBy {
    fn holds(&self, records: &Records) -> Result<bool, Fault> {
        Ok(records.is_current(&self.trusted) || records.caller_cas()?.trusts(self.generation))
    }
}

impl Authenticated {
    pub(super) const fn new(name: CallerName, expires_ms: Option<UnixMs>, proof: Proof) -> Self {
        Self { name, expires_ms, proof, cleared: None }
    }

    pub(super) async fn of(
        peer: &Peer,
        caches: &Caches,
        cluster: ClusterId,
        now_ms: UnixMs,
    ) -> Result<Self, CallError> {
        match Self::without_waiting(peer, caches, cluster, now_ms) {
            Ok(result) => result,
            Err(bearer) => {
                let result = Box::pin(verify_jwt(bearer, caches)).await;
                Self::of_bearer(bearer, result, caches, now_ms)
            }
        }
    }

    /// As [`Self::of`], but returns a JWT that this node has not verified yet, because its issuer's
    /// keys may have to be fetched.
    pub(super) fn without_waiting<'a>(
        peer: &'a Peer,
        caches: &Caches,
        cluster: ClusterId,
        now_ms: UnixMs,
    ) -> Result<Result<Self, CallError>, &'a Presented> {
        let Principal::Bearer(bearer) = &peer.principal else {
            return Ok(Self::of_key_holder(peer, caches, cluster, now_ms));
        };
        let bearer = &*bearer.0;
        if let Some(refusal) = bearer.refusal.get() {
            return Ok(Err(refusal.clone().into()));
        }
        let result = match bearer.id {
            Some(id) => token(bearer, CredentialId::Token(id), &caches.records, now_ms),
            None if bearer.is_short_lived() => {
                super::login::short_lived(bearer, peer, caches, now_ms)
            }
            None => known_jwt(bearer, caches, now_ms).transpose().ok_or(bearer)?,
        };
        Ok(Self::of_bearer(bearer, result, caches, now_ms))
    }

    /// Authenticates a peer whose certificate or signature the front end has verified.
    fn of_key_holder(
        peer: &Peer,
        caches: &Caches,
        cluster: ClusterId,
        now_ms: UnixMs,
    ) -> Result<Self, CallError> {
        let name = peer.caller(cluster, now_ms / 1000)?;
        if let Some(id) = peer.access_key() {
            return Ok(Self::new(name, None, Proof::AccessKey(id.clone())));
        }
        if let Principal::ClientKey(signed) = &peer.principal {
            let expires_ms = Some(signed.0.record.not_after_ms);
            return Ok(Self::new(name, expires_ms, Proof::ClientKey(signed.0.clone())));
        }
        let facts = peer.certificate().ok_or(Unauthenticated::NoCertificate)?;
        let id = CredentialId::Certificate(facts.serial);
        let is_revoked = caches.records.is_revoked(id)?;
        if *is_revoked {
            return Err(Unauthenticated::Revoked(id).into());
        }
        // TLS checked the CA only when the connection was opened.
        let (generation, trusted) = (facts.generation, caches.records.caller_cas()?);
        if !trusted.trusts(generation) {
            return Err(Unauthenticated::RetiredCa.into());
        }
        if let Some(token) = &peer.extra_token {
            check_extra_token(&token.0, &name, caches)?;
        }
        if trusted.other == Some(generation) {
            caches.old_callers.note(generation, facts.serial, &name, now_ms);
        }
        let issued_by = IssuedBy { generation, at_ms: facts.created_ms(), trusted };
        let proof = Proof::Certificate(facts.serial, is_revoked, issued_by);
        Ok(Self::new(name, Some(facts.not_after_unix.saturating_mul(1000)), proof))
    }

    fn of_bearer(
        bearer: &Presented,
        result: Result<Self, CallError>,
        caches: &Caches,
        now_ms: UnixMs,
    ) -> Result<Self, CallError> {
        match result {
            Ok(known) => {
                let left =
                    Duration::from_millis(known.expires_ms.unwrap_or(0).saturating_sub(now_ms));
                bearer.connection.iter().for_each(|connection| connection.keep_for(left));
                bearer.keep();
                Ok(known)
            }
            // The token or its issuer may be newer than this node's state.
            Err(CallError::Unauthenticated(refusal))
                if [UNKNOWN_TOKEN, UNTRUSTED].contains(&refusal)
                    && caches.records.control().freshness() != Freshness::Fresh =>
            {
                Err(Unauthenticated::Unverifiable(
                    "this node does not know the bearer token and has not heard from a leader; \
                     call another node",
                )
                .into())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the instance to which the credential is confined.
    pub(super) fn instance(&self) -> Option<InstanceId> {
        if let Proof::ShortLived(token) = &self.proof { token.claims.instance() } else { None }
    }

    /// Returns the caller with the access that the credential gives it now.
    pub(super) fn access(&self, records: &Records) -> Result<Cached<Caller>, Fault> {
        let groups = match &self.proof {
            Proof::Jwt(verified, _) => verified.groups.as_deref(),
            Proof::ShortLived(token) => token.groups.as_deref(),
            _ => None,
        };
        records.caller_in(&self.name, self.instance(), groups)
    }

    /// Returns the login role of a credential that is confined to an instance.
    pub(super) fn role(&self) -> Option<&RoleIdentity> {
        if let Proof::ShortLived(token) = &self.proof { token.identity.as_ref() } else { None }
    }

    /// Returns the name under which limits count the call.
    pub(super) fn account(&self) -> &CallerName {
        if let Proof::ShortLived(token) = &self.proof { &token.account } else { &self.name }
    }

    /// Tells whether the credential is still accepted, apart from its expiry.
    pub(super) fn holds(&self, records: &Records) -> Result<bool, Fault> {
        if self.is_offboarded(records)? {
            return Ok(false);
        }
        Ok(match &self.proof {
            Proof::Certificate(serial, seen, issued_by) => {
                let id = CredentialId::Certificate(*serial);
                (records.is_current(seen) || !*records.is_revoked(id)?)
                    && issued_by.holds(records)?
            }
            Proof::Token(seen) => {
                records.is_current(seen)
                    || records.token(seen.id)?.is_some_and(|now| now.revoked_ms.is_none())
            }
            Proof::Jwt(verified, seen) => {
                records.is_current(seen)
                    || records.jwt_issuers()?.is_some_and(|now| verified.is_trusted_by(&now))
            }
            Proof::ShortLived(seen) => {
                seen.is_current(records) || {
                    let now = seen.current(records)?;
                    let [before, after] =
                        [seen, &now].map(|token| token.role.as_ref().map(|role| &role.token_cidrs));
                    !now.is_revoked && before == after && seen.identity == now.identity
                }
            }
            Proof::AccessKey(id) => records.active_access_key(id)?.is_some(),
            Proof::ClientKey(seen) => {
                records.is_current(seen) || records.client_key(seen.record.id)?.is_some()
            }
        })
    }

    /// Returns how long the credential of a stream is still valid.
    pub(super) fn time_left(
        &self,
        peer: &Peer,
        cluster: ClusterId,
        now_ms: UnixMs,
    ) -> Result<Duration, Unauthenticated> {
        let left =
            Duration::from_millis(self.expires_ms.unwrap_or(u64::MAX).saturating_sub(now_ms));
        match peer.principal {
            Principal::Bearer(_) if left.is_zero() => Err(Unauthenticated::TokenExpired),
            Principal::Bearer(_) => Ok(left),
            // A certificate is valid through its last second.
            _ => peer
                .caller(cluster, now_ms / 1000)
                .map(|_| left.saturating_add(Duration::from_secs(1))),
        }
    }

    /// Names the credential in the audit record. Certificates and AccessKeys are named there from
    /// the start.
    pub(super) fn annotate(&self, fields: &mut AuditFields) {
        match &self.proof {
            Proof::Token(token) => fields.detail("token", token.id),
            Proof::ShortLived(token) => fields.add_missing(token.audit_resources()),
            Proof::ClientKey(key) => fields.detail("client-key", key.record.id),
            Proof::Jwt(verified, _) => {
                fields.resources.extend_from_slice(&verified.audit_resources)
            }
            Proof::Certificate(..) | Proof::AccessKey(_) => {}
        }
    }
}

/// Refuses a token beside a certificate, unless it is of the same caller or not meant for this
/// cluster, like one that a proxy adds. A JWT's caller is known only after a verification that may
/// wait, so any JWT of a trusted issuer is refused.
fn check_extra_token(
    bearer: &Presented,
    caller: &CallerName,
    caches: &Caches,
) -> Result<(), CallError> {
    let is_harmless = if let Some(id) = bearer.id {
        let token = stored_token(bearer, CredentialId::Token(id), &caches.records)?;
        token.is_some_and(|token| token.details.as_ref().is_some_and(|one| one.caller == *caller))
    } else if bearer.is_short_lived() {
        super::login::find(bearer, caches)?.is_some_and(|token| token.claims.caller == *caller)
    } else if let (Ok(jwt), Some(all)) =
        (Unverified::parse(&bearer.text), caches.records.jwt_issuers()?)
    {
        all.issuers.values().all(|(issuer, _)| issuer.issuer != jwt.issuer())
    } else {
        true
    };
    if is_harmless { Ok(()) } else { Err(TWO_CALLERS.into()) }
}

/// Returns the record of a token whose secret is right. It may be revoked or have expired.
pub(super) fn stored_token(
    bearer: &Presented,
    id: CredentialId,
    records: &Records,
) -> Result<Option<Cached<Credential>>, Fault> {
    Ok(records.token(id)?.filter(|token| {
        let details = token.details.as_ref();
        details.is_some_and(|details| {
            verify_slices_are_equal(&details.sha256.0, &bearer.sha256).is_ok()
        })
    }))
}

fn token(
    bearer: &Presented,
    id: CredentialId,
    records: &Records,
    now_ms: UnixMs,
) -> Result<Authenticated, CallError> {
    let token = stored_token(bearer, id, records)?.ok_or(UNKNOWN_TOKEN)?;
    let details = token.details.as_ref().ok_or(UNKNOWN_TOKEN)?;
    if token.revoked_ms.is_some() {
        return Err(Unauthenticated::Revoked(id).into());
    }
    if details.expires_ms <= now_ms {
        return Err(Unauthenticated::TokenExpired.into());
    }
    Ok(Authenticated::new(details.caller.clone(), Some(details.expires_ms), Proof::Token(token)))
}

fn known_jwt(
    bearer: &Presented,
    caches: &Caches,
    now_ms: UnixMs,
) -> Result<Option<Authenticated>, CallError> {
    let Some(all) = caches.records.jwt_issuers()? else { return Ok(None) };
    let known = caches.jwts.known(&bearer.sha256, &all, now_ms);
    Ok(known.map(|verified| jwt(bearer, verified, all)))
}

async fn verify_jwt(bearer: &Presented, caches: &Caches) -> Result<Authenticated, CallError> {
    let all = caches.records.jwt_issuers()?;
    let (token, all) = (Unverified::parse(&bearer.text)?, all.ok_or(UNTRUSTED)?);
    let verified = caches.jwts.verify(&token, bearer.sha256, &all, &caches.records).await?;
    Ok(jwt(bearer, verified, all))
}

fn jwt(bearer: &Presented, verified: Arc<Verified>, all: Cached<JwtIssuers>) -> Authenticated {
    *bearer.default_instance.lock() = verified.claims.default_instance;
    bearer.groups.lock().clone_from(&verified.groups);
    let (name, expires_ms) = (verified.claims.caller.clone(), verified.claims.expires_ms);
    Authenticated::new(name, Some(expires_ms), Proof::Jwt(verified, all))
}
