//! Finds the owner of a credential, even if it is revoked or has expired. Only audit records use
//! the result.

use std::fmt::Display;

use twinkeep_audit::Text;
use twinkeep_audit::call::{self, PrincipalKind, Resource};
use twinkeep_core::access_key::AccessKeyId;
use twinkeep_core::credential::CredentialId;
use twinkeep_core::name::CallerName;

use super::authenticate::stored_token;
use super::bearer::Presented;
use super::message::AuditFields;
use super::{Gate, Peer, Principal};
use crate::error::Unauthenticated;
use crate::parse::jwt::Claims;
use crate::state::jwts::{audit_resources, presented_groups};
use crate::state::logins::ShortLived;

const REVOKED: &str = "revoked-credential";

/// What a request has shown about its credential.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Evidence {
    /// The sender has the credential, which is valid.
    Valid,
    /// The sender has the credential, which is revoked or has expired.
    Invalid,
    /// The sender knows the credential's id, which is no secret.
    Unverified,
}

/// A known credential and its owner.
pub(super) struct Holder {
    pub(super) name: CallerName,
    /// The resources that name the credential.
    pub(super) credential: Vec<Resource>,
    pub(super) evidence: Evidence,
    /// The cluster stores and limits all credentials except JWTs and short-lived tokens.
    pub(super) is_unlimited: bool,
}

impl Holder {
    pub(super) fn new(name: &CallerName, is_valid: bool) -> Self {
        let evidence = if is_valid { Evidence::Valid } else { Evidence::Invalid };
        Self { name: name.clone(), credential: Vec::new(), evidence, is_unlimited: false }
    }

    /// Names a short-lived token, and the role or credential behind it.
    pub(super) fn of_short_lived(token: &ShortLived, is_valid: bool) -> Self {
        let credential = token.audit_resources().to_vec();
        Self { credential, is_unlimited: true, ..Self::new(&token.claims.caller, is_valid) }
    }

    pub(super) fn with(mut self, kind: &'static str, id: impl Display) -> Self {
        let mut fields = AuditFields::default();
        fields.detail(kind, id);
        self.credential.append(&mut fields.resources);
        self
    }

    fn revoked_if(self, is_revoked: bool, id: impl Display) -> Self {
        if is_revoked {
            Self { evidence: Evidence::Invalid, ..self.with(REVOKED, id) }
        } else {
            self
        }
    }

    /// Returns the record's principal: `nobody`, with the owner's name, unless the credential is
    /// valid.
    pub(super) fn principal(&self, peer: &Peer) -> call::Principal {
        let kind = if self.evidence == Evidence::Valid {
            PrincipalKind::Caller
        } else {
            PrincipalKind::Nobody
        };
        call::Principal { kind, name: Text::shared(self.name.to_shared()), ..peer.principal(None) }
    }

    /// Names the credential in a record that does not name it yet.
    pub(super) fn annotate(&self, fields: &mut AuditFields) {
        fields.add_missing(&self.credential);
    }
}

impl Gate {
    /// Identifies a peer's credential. `refusal` is the result of its authentication, if that has
    /// failed. A credential counts as unknown if the store cannot be read.
    pub(super) fn holder(&self, peer: &Peer, refusal: Option<&Unauthenticated>) -> Option<Holder> {
        let (records, now_ms) = (&self.caches.records, self.clock.unix_ms());
        Some(match &peer.principal {
            Principal::Anonymous | Principal::Rejected(_) => return None,
            Principal::AccessKey(signed) => {
                Holder::new(&signed.caller, true).with("access-key", &signed.id)
            }
            Principal::ClientKey(signed) => Holder::new(&signed.0.record.access_point, true)
                .with("client-key", signed.0.record.id),
            Principal::Certificate(facts) => {
                let name = peer.caller(self.cluster, facts.not_after_unix).ok()?;
                let id = CredentialId::Certificate(facts.serial);
                let is_valid = facts.valid_at(now_ms / 1000)
                    && records.caller_cas().ok()?.trusts(facts.generation);
                Holder::new(&name, is_valid).revoked_if(*records.is_revoked(id).ok()?, id)
            }
            Principal::Bearer(bearer) if bearer.0.is_short_lived() => {
                let token = super::login::find(&bearer.0, &self.caches).ok()??;
                Holder::of_short_lived(
                    &token,
                    refusal.or(bearer.0.refusal.get()).is_none() && now_ms < token.expires_ms,
                )
                .revoked_if(token.is_revoked, token.id())
            }
            Principal::Bearer(bearer) => {
                let Some(id) = bearer.0.id.map(CredentialId::Token) else {
                    return self.jwt_holder(&bearer.0, refusal);
                };
                let token = stored_token(&bearer.0, id, records).ok()??;
                let details = token.details.as_ref()?;
                Holder::new(&details.caller, now_ms < details.expires_ms)
                    .with("token", id)
                    .revoked_if(token.revoked_ms.is_some(), id)
            }
        })
    }

    fn jwt_holder(&self, bearer: &Presented, refusal: Option<&Unauthenticated>) -> Option<Holder> {
        let refusal = refusal.or(bearer.refusal.get());
        // A forged token does not get a second signature check.
        let is_signed = [Unauthenticated::TokenExpired, Unauthenticated::Offboarded];
        if refusal.is_some_and(|refusal| !is_signed.contains(refusal)) {
            return None;
        }
        let (all, now_ms) = (self.caches.records.jwt_issuers().ok()??, self.clock.unix_ms());
        let holder = |claims: &Claims, credential| {
            *bearer.default_instance.lock() = claims.default_instance;
            let is_valid = refusal.is_none() && now_ms < claims.expires_ms;
            Holder { credential, is_unlimited: true, ..Holder::new(&claims.caller, is_valid) }
        };
        if let Some(known) = self.caches.jwts.known(&bearer.sha256, &all, now_ms) {
            bearer.groups.lock().clone_from(&known.groups);
            return Some(holder(&known.claims, known.audit_resources.clone()));
        }
        let (issuer, mut claims) = self.caches.jwts.identify(&bearer.text, &all)?;
        *bearer.groups.lock() = Some(presented_groups(&issuer, claims.groups.take()));
        Some(holder(&claims, audit_resources(&issuer, &claims)))
    }

    /// Identifies the AccessKey or client key that a request names without an accepted signature.
    /// Revocation deletes the secret or public key, so a revoked key is always unverified.
    pub(super) fn claimed_holder(&self, id: &str) -> Option<Holder> {
        let records = &self.caches.records;
        let (kind, name, is_revoked) = if let Ok(id) = id.parse::<AccessKeyId>() {
            let key = records.access_key(&id).ok()??;
            ("access-key", key.caller.clone(), key.revoked_ms.is_some())
        } else {
            let id = id.parse().ok()?;
            match records.client_key(id).ok()? {
                Some(key) => ("client-key", key.record.access_point.clone(), false),
                None => ("client-key", records.former_access_point(id).ok()??, true),
            }
        };
        let holder = Holder::new(&name, false).with(kind, id).revoked_if(is_revoked, id);
        Some(Holder { evidence: Evidence::Unverified, ..holder.with("signature", "unverified") })
    }
}
